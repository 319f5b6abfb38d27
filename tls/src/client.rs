//! The end that connects.

use crate::{Result, authorities, certificates, key, key_pair_error, provider};
use rustls::ClientConfig;
use std::path::{Path, PathBuf};

/// Whom a client believes, and what it shows of itself.
///
/// The files are read for each connection, so a certificate that was renewed is shown from the next
/// one on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    ca_file: PathBuf,
    identity: Option<(PathBuf, PathBuf)>,
}

impl Client {
    /// One that believes whoever has a certificate of these authorities (PEM) for the name or address
    /// that it connects to.
    pub fn new(authorities: impl Into<PathBuf>) -> Client {
        Client {
            ca_file: authorities.into(),
            identity: None,
        }
    }

    /// The file of authorities.
    pub fn authorities(&self) -> &Path {
        &self.ca_file
    }

    /// Shows a certificate to servers that ask for one.
    #[must_use]
    pub fn with_client_cert(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Client {
        self.identity = Some((certificate.into(), key.into()));
        self
    }

    /// The settings for connections that speak one of `protocols`, by their names in ALPN.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn settings(&self, protocols: &[&str]) -> Result<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities(&self.ca_file)?);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert_file, key_file)) => builder
                .with_client_auth_cert(certificates(cert_file)?, key(key_file)?)
                .map_err(key_pair_error)?,
        };
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        Ok(config)
    }
}
