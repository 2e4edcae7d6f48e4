//! The settings `ca_file` and `server_name`, which the clients for protocols share.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use deposed_core::{EndpointConfig, SettingError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The certificates that a client trusts, and the name that it expects in a server's.
#[derive(Clone)]
pub(super) struct Tls {
    /// The contents of `ca_file`.
    #[cfg_attr(not(any(feature = "mysql", feature = "redis")), expect(dead_code))]
    pub(super) ca_pem: Vec<u8>,
    #[cfg_attr(not(any(feature = "postgres", feature = "redis")), expect(dead_code))]
    pub(super) config: Arc<rustls::ClientConfig>,
    pub(super) server_name: Option<String>,
}

impl Tls {
    /// Reads the settings. Without a `ca_file`, a client does not use TLS.
    pub(super) fn of(config: &EndpointConfig) -> Result<Option<Self>, SettingError> {
        let Some(path) = config.optional("ca_file") else { return Ok(None) };
        let read = || -> Result<Self, Box<dyn Error>> {
            let ca_pem = std::fs::read(path)?;
            let mut roots = rustls::RootCertStore::empty();
            for certificate in CertificateDer::pem_slice_iter(&ca_pem) {
                roots.add(certificate?)?;
            }
            if roots.is_empty() {
                return Err("it has no certificate in PEM".into());
            }
            #[allow(
                deprecated,
                reason = "ring is the provider that the other clients already link"
            )]
            let provider = rustls::crypto::ring::default_provider();
            // Some drivers take no configuration, and use the provider of the process.
            let _ = provider.clone().install_default();
            let client = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_no_client_auth();
            let server_name = config.optional("server_name").map(String::from);
            Ok(Self { ca_pem, config: Arc::new(client), server_name })
        };
        read()
            .map(Some)
            .map_err(|error| SettingError::unusable("ca_file", format!("{path}: {error}")))
    }

    /// Returns the name that the certificate of the server at `addr` must have.
    pub(super) fn name_of(&self, addr: SocketAddr) -> String {
        self.server_name.clone().unwrap_or_else(|| addr.ip().to_string())
    }
}
