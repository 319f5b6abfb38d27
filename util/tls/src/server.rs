//! Server-side TLS configuration.

use crate::{Error, Result, authorities, certificates, key, key_pair_error, provider};
use rustls::{ServerConfig, pki_types::CertificateDer, server::WebPkiClientVerifier};
use std::{path::PathBuf, sync::Arc};

/// Whether a server requests client certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    No,
    /// A certificate is optional, but must be valid if presented.
    Optional,
    /// A valid certificate is required.
    Required,
}

/// A server's PEM files and client authentication mode.
#[derive(Debug, Clone)]
pub struct Server {
    /// The certificate chain: the server's certificate and any intermediates.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
    /// Whether client certificates are requested.
    pub asked: ClientAuth,
    /// The CAs that sign client certificates.
    pub authorities: Option<PathBuf>,
}

impl Server {
    /// Returns the paths of all configured files.
    pub fn files(&self) -> Vec<PathBuf> {
        let identity = [&self.certificate, &self.key];
        identity
            .into_iter()
            .chain(&self.authorities)
            .cloned()
            .collect()
    }

    /// Builds a rustls config that offers HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if client certificates are requested without a
    /// CA file.
    pub fn settings(&self) -> Result<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?;
        let builder = match self.asked {
            ClientAuth::No => builder.with_no_client_auth(),
            client_auth => {
                let roots = self.authorities.as_deref().ok_or(Error::NoAuthorities)?;
                let roots = Arc::new(authorities(roots)?);
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
                builder.with_client_cert_verifier(match client_auth {
                    ClientAuth::Optional => verifier.allow_unauthenticated().build()?,
                    _ => verifier.build()?,
                })
            }
        };
        let mut config = builder
            .with_single_cert(certificates(&self.certificate)?, key(&self.key)?)
            .map_err(key_pair_error)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// Returns the common name (CN) of a certificate's subject.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}
