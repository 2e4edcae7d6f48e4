//! Delivers the message of each night to a chat service.

use std::fs;
use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::nightly::{Night, Triage};
use deposed_report::dashboard::notifications;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::night::SuiteDir;
use crate::run_dir::write;

/// The last messages about an execution that arrived.
const SENT: &str = "notification.sent";
/// The number of nights for which a message that did not arrive is tried again.
const RETRY_NIGHTS: usize = 30;

/// A Slack-compatible webhook. Its URL is a credential, which errors never show.
pub(crate) struct Webhook<'a>(pub(crate) &'a str);

/// The reason why a message did not arrive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PostError {
    #[error("http status: {0}")]
    Refused(u16),
    #[error("{0}")]
    Unreachable(String),
}

impl Webhook<'_> {
    /// Posts the message of each untold night that is over, oldest first, and marks it as told. One that
    /// fails is tried again next time, and holds up no other. `base` is the place of the results.
    pub(crate) fn tell(
        &self,
        dirs: &[SuiteDir],
        nights: &mut [Night],
        base: &str,
    ) -> anyhow::Result<()> {
        let mut failure = None;
        let last = nights.len().saturating_sub(1);
        for (position, dir) in dirs.iter().enumerate().skip(last.saturating_sub(RETRY_NIGHTS)) {
            // Each attempt at a service that is down takes half a minute.
            let is_futile = matches!(failure, Some(PostError::Unreachable(_))) && position < last;
            if !nights[position].is_untold || nights[position].in_progress || is_futile {
                continue;
            }
            let triage = Triage::new(&nights[..=position]).expect("there is a night");
            match self.post_once(dir, &notifications(&triage, base)) {
                Ok(()) => nights[position].is_untold = false,
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(()), |error| Err(anyhow!("{error}; the next execution will try again")))
    }

    /// Posts a night's messages. A resumed night may have sent the very same before, and an earlier attempt the first few.
    fn post_once(&self, dir: &SuiteDir, messages: &[String]) -> Result<(), PostError> {
        let sent = dir.path.join(SENT);
        let earlier = fs::read_to_string(&sent).unwrap_or_default();
        let mut so_far = String::new();
        for message in messages {
            so_far += message;
            if !earlier.starts_with(&so_far) {
                self.post(message)?;
                let _ = write(&sent, &so_far);
            }
        }
        // If this fails, the message is repeated, which is the lesser harm.
        let _ = dir.mark_told();
        Ok(())
    }

    /// Posts one message, trying twice.
    pub(crate) fn post(&self, text: &str) -> Result<(), PostError> {
        #[allow(deprecated, reason = "ring is the provider that the store clients already link")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider.into())
            .root_certs(authorities())
            .build();
        let config = ureq::config::Config::builder()
            .tls_config(tls)
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(15)));
        // A redirect would repeat the request without its body.
        let agent = config.max_redirects(0).build().new_agent();
        let body = serde_json::json!({ "text": text }).to_string();
        let post = || match agent.post(self.0).content_type("application/json").send(&body) {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(PostError::Refused(response.status().as_u16())),
            Err(error) => Err(PostError::Unreachable(error.to_string().replace(self.0, "the URL"))),
        };
        post().or_else(|_| {
            std::thread::sleep(Duration::from_secs(1));
            post()
        })
    }
}

/// Returns the certificate authorities of this machine or, if it has none, those of browsers.
fn authorities() -> RootCerts {
    let found = rustls_native_certs::load_native_certs().certs;
    let own = Vec::from_iter(found.iter().map(|der| Certificate::from_der(der).to_owned()));
    if own.is_empty() { RootCerts::WebPki } else { own.into() }
}
