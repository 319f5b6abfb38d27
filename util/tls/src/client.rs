//! Client-side TLS configuration.

use crate::{
    Result, provider,
    reloading::{CaFile, KeyPairFiles, Reloading},
};
use rustls::ClientConfig;
use std::path::{Path, PathBuf};

/// The CAs that a client trusts, and its optional client certificate.
///
/// The files are read for each connection, so a renewed certificate takes effect with the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    ca_file: PathBuf,
    identity: Option<(PathBuf, PathBuf)>,
}

impl Client {
    /// Creates a client that accepts a server certificate if it is signed by a CA in the PEM file
    /// `authorities` and matches the host name or IP address being connected to.
    pub fn new(authorities: impl Into<PathBuf>) -> Client {
        Client {
            ca_file: authorities.into(),
            identity: None,
        }
    }

    /// Returns the path of the CA file.
    pub fn authorities(&self) -> &Path {
        &self.ca_file
    }

    /// Sets the client certificate to present to servers that request one.
    #[must_use]
    pub fn with_client_cert(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Client {
        self.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Builds a rustls config that offers the ALPN `protocols`. The config reads the files again for
    /// each full handshake, and keeps their last valid contents while they are invalid.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub fn settings(&self, protocols: &[&str]) -> Result<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            // The verifier is rustls' own, built from the current file.
            .dangerous()
            .with_custom_certificate_verifier(Reloading::new(CaFile(self.ca_file.clone()))?);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert_file, key_file)) => {
                let files = KeyPairFiles(cert_file.clone(), key_file.clone());
                builder.with_client_cert_resolver(Reloading::new(files)?)
            }
        };
        config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
        Ok(config)
    }
}
