//! The end that is connected to.

use crate::{Error, Result, authorities, certificates, key, key_pair_error, provider};
use rustls::{ServerConfig, pki_types::CertificateDer, server::WebPkiClientVerifier};
use std::{path::PathBuf, sync::Arc};

/// Whether clients have to show a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// They are not asked.
    #[default]
    No,
    /// They may; one that is shown has to be right.
    Optional,
    /// Nobody gets in without.
    Required,
}

/// What a server shows, and what it asks for: PEM files.
#[derive(Debug, Clone)]
pub struct Server {
    /// Its certificate, and those between it and the authority.
    pub certificate: PathBuf,
    /// The certificate's key.
    pub key: PathBuf,
    /// Whether clients are asked for theirs.
    pub asked: ClientAuth,
    /// Who signs those of clients.
    pub authorities: Option<PathBuf>,
}

impl Server {
    /// The files that it is made of.
    pub fn files(&self) -> Vec<PathBuf> {
        let identity = [&self.certificate, &self.key];
        identity
            .into_iter()
            .chain(&self.authorities)
            .cloned()
            .collect()
    }

    /// The settings for connections that speak HTTP/2 or HTTP/1.1.
    ///
    /// # Errors
    /// A file cannot be used, or clients are asked for certificates that nobody can judge.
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

/// The common name (CN) of whom a certificate is for.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}
