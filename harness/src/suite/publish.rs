//! Writes the summaries and the dashboard, and delivers notifications.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use chrono::Utc;
use deposed_analysis::nightly::{Night, Triage, reopen_known_issues};
use deposed_report::dashboard::{dashboard, junit, markdown, metrics};

use super::dir::{SUITES_DIR, SuiteDir, write, write_json};
use crate::Failure;
use crate::run_dir::io_failure;

const UNSENT: &str = "notification.unsent";
const SENT: &str = "notification.sent";

/// The nights of all suites in a results directory.
pub(crate) struct Archive {
    /// By suite, oldest first.
    nights: BTreeMap<String, Vec<Night>>,
}

impl Archive {
    /// Reads all executions.
    pub(crate) fn load(results: &Path, warn: &dyn Fn(&str)) -> Self {
        let mut nights: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for dir in SuiteDir::all(&results.join(SUITES_DIR), warn) {
            nights.entry(dir.manifest.name.clone()).or_default().push(dir.night());
        }
        nights.values_mut().for_each(|nights| reopen_known_issues(nights));
        Self { nights }
    }

    pub(crate) fn triage(&self) -> Vec<Triage<'_>> {
        self.nights.values().filter_map(|nights| Triage::new(nights)).collect()
    }

    /// Returns the nights of an execution's suite up to the execution itself.
    pub(crate) fn nights_until(&self, dir: &SuiteDir) -> Vec<Night> {
        let all = self.nights.get(&dir.manifest.name).into_iter().flatten();
        let earlier = all.filter(|night| night.started < dir.manifest.started);
        let mut nights: Vec<_> = earlier.cloned().collect();
        nights.push(dir.night());
        reopen_known_issues(&mut nights);
        nights
    }
}

/// Writes the dashboard and returns its path, or `None` if there is nothing to show.
pub(crate) fn write_dashboard(
    results: &Path,
    warn: &dyn Fn(&str),
) -> Result<Option<PathBuf>, Failure> {
    // Without the lock, a slow writer could replace a newer page with what it read earlier. The
    // page is still worth writing on a file system that cannot lock a directory.
    let _lock = File::open(results.join(SUITES_DIR)).and_then(|dir| dir.lock().map(|()| dir));
    let (path, archive) = (results.join("dashboard.html"), Archive::load(results, warn));
    match &archive.triage()[..] {
        [] => Ok(None),
        suites => write(&path, &dashboard(suites, Utc::now())).map(|()| Some(path)),
    }
}

/// Writes the summaries of the execution in `dir`, which is the latest night of `triage`.
pub(crate) fn write_summaries(dir: &SuiteDir, triage: &Triage<'_>) -> Result<(), Failure> {
    write(&dir.path.join("metrics.prom"), &metrics(triage))?;
    write_json(&dir.path.join("summary.json"), triage.latest)?;
    write(&dir.path.join("summary.md"), &markdown(triage))?;
    write(&dir.path.join("junit.xml"), &junit(triage))
}

/// A Slack-compatible webhook. Its URL is a credential, which errors never show.
pub(crate) struct Webhook<'a>(pub(crate) &'a str);

impl Webhook<'_> {
    /// Queues the message of an execution, and posts all of its suite's queued messages in order.
    /// After a failure, the rest stay queued. A message that cannot be queued is posted directly.
    pub(crate) fn notify(&self, dir: &SuiteDir, text: Option<String>) -> anyhow::Result<()> {
        let sent = fs::read_to_string(dir.path.join(SENT)).ok();
        let new = text.filter(|text| sent.as_ref() != Some(text));
        if let Some(text) = new.filter(|text| write(&dir.path.join(UNSENT), text).is_err()) {
            self.post(&text)?;
        }
        for night in SuiteDir::all(dir.path.parent().unwrap_or(&dir.path), &|_| {}) {
            let queued = night.path.join(UNSENT);
            let Ok(text) = fs::read_to_string(&queued) else { continue };
            self.post(&text).map_err(|error| {
                anyhow!("{error}; the message will be sent after the next execution")
            })?;
            fs::rename(&queued, queued.with_file_name(SENT))
                .map_err(io_failure("rename", &queued))?;
        }
        Ok(())
    }

    /// Posts one message, trying twice.
    pub(crate) fn post(&self, text: &str) -> anyhow::Result<()> {
        #[allow(deprecated, reason = "ring is the provider that the store clients already link")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = ureq::tls::TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider.into())
            .build();
        let config = ureq::config::Config::builder()
            .tls_config(tls)
            .timeout_global(Some(Duration::from_secs(15)));
        // A redirect would repeat the request without its body.
        let agent = config.max_redirects(0).build().new_agent();
        let body = serde_json::json!({ "text": text }).to_string();
        let post = || agent.post(self.0).content_type("application/json").send(&body);
        let response = post().or_else(|_| {
            std::thread::sleep(Duration::from_secs(1));
            post()
        });
        let response =
            response.map_err(|error| anyhow!(error.to_string().replace(self.0, "the URL")))?;
        anyhow::ensure!(response.status().is_success(), "http status: {}", response.status());
        Ok(())
    }
}
