//! TLS configuration: builds rustls configs for a [`Server`] and a [`Client`] from PEM files.
//! Callers manage their own sockets, but all clients connect in the same way, so `stream` and
//! `grpc` do that for them. Clients of servers outside the cluster use [`Trust`].
//!
//! # Invariants
//!
//! - An error in reading a file names that file. The caller adds the flag that specified it.
//! - Private keys never appear in errors or logs.
//! - A peer's certificate is always verified against trusted ones. There is no option to skip
//!   verification.

mod client;
mod deprecated;
#[cfg(feature = "grpc")]
pub mod grpc;
mod pem_file;
mod reloading;
mod server;
#[cfg(feature = "grpc")]
pub mod stream;
mod trust;

pub use client::Client;
pub use rustls::{ClientConfig, ServerConfig};
pub use server::{ClientAuth, Server, common_name};
pub use trust::Trust;

#[doc(hidden)]
pub use deprecated::*;

use rustls::{
    RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject},
    server::{VerifierBuilderError, WebPkiClientVerifier},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// An error in the TLS configuration or its files.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file cannot be read or is not in PEM format.
    #[error("{}: {cause}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The underlying error. It is part of the message, so it is not also the source.
        cause: pem::Error,
    },
    /// The PEM file contains no certificate.
    #[error("{} contains no certificate", .0.display())]
    NoCertificate(PathBuf),
    /// A CA certificate cannot be used as a trust anchor.
    #[error("invalid CA certificate")]
    Authority(#[source] rustls::Error),
    /// The private key belongs to a different certificate.
    #[error("the private key does not match the certificate")]
    Key(#[source] rustls::Error),
    /// The private key has an unsupported type, or lacks its public part, as those written by
    /// Java's keytool do.
    #[error(
        "unsupported private key: expected RSA, Ed25519, or P-256 or P-384 including the public \
         key; add a missing public key with `openssl ec -in KEY -out NEW`"
    )]
    UnusableKey(#[source] rustls::Error),
    /// Client authentication is enabled, but no CA file is configured.
    #[error("cannot verify client certificates without a CA file")]
    NoAuthorities,
    /// The server responded in plaintext.
    #[error("the server does not speak TLS")]
    ClearText,
    /// No client certificate verifier can be built from the CA certificates.
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    /// Rustls rejected the configuration.
    #[error(transparent)]
    Settings(#[from] rustls::Error),
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Classifies an error from loading a certificate and its private key.
fn key_pair_error(error: rustls::Error) -> Error {
    match error {
        rustls::Error::InconsistentKeys(_) => Error::Key(error),
        rustls::Error::General(_) => Error::UnusableKey(error),
        _ => Error::Settings(error),
    }
}

/// Returns the cryptography of all of Tepui's TLS connections.
#[allow(
    deprecated,
    reason = "`ring` has no post-quantum key exchange, but the rest of Tepui uses it too"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Installs `ring` as the process-wide crypto provider for HTTP clients. Idempotent: the first
/// provider that a process installs stays in effect.
pub fn install_crypto() {
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}

/// Returns whether a connection failed because the server responded with something other than TLS.
pub fn is_clear_text(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::{Error::InvalidMessage, InvalidMessage::InvalidContentType};
    matches!(tls_cause(error), Some(InvalidMessage(InvalidContentType)))
}

/// Returns whether a connection failed in TLS, as when either side rejects the other's certificate.
pub fn is_tls_failure(error: &(dyn std::error::Error + 'static)) -> bool {
    tls_cause(error).is_some()
}

/// Returns whether a connection failed because nothing trusted vouches for the server's certificate.
pub fn is_unknown_issuer(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::{CertificateError::UnknownIssuer, Error::InvalidCertificate};
    matches!(tls_cause(error), Some(InvalidCertificate(UnknownIssuer)))
}

/// Returns whether a connection failed because the server's certificate is for other names.
pub fn is_wrong_name(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(
        tls_cause(error),
        Some(rustls::Error::InvalidCertificate(
            NotValidForName | NotValidForNameContext { .. }
        ))
    )
}

fn tls_cause<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(cause) = error.downcast_ref() {
        return Some(cause);
    }
    // `io::Error::source` skips the wrapped error, so unwrap it explicitly.
    let inner = error.downcast_ref::<std::io::Error>();
    match inner.and_then(std::io::Error::get_ref) {
        Some(inner) => tls_cause(inner),
        None => tls_cause(error.source()?),
    }
}

fn read_error(path: &Path) -> impl Fn(pem::Error) -> Error {
    |cause| Error::Unreadable {
        path: path.to_owned(),
        cause,
    }
}

/// Reads the certificates in a PEM file.
///
/// # Errors
/// Fails if the file cannot be read or contains no certificate.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let certificates = pem_file::read(path)
        .and_then(|pem| {
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()
        })
        .map_err(read_error(path))?;
    if certificates.is_empty() {
        Err(Error::NoCertificate(path.to_owned()))
    } else {
        Ok(certificates)
    }
}

/// Reads the private key in a PEM file.
///
/// # Errors
/// Fails if the file cannot be read or contains no key.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    pem_file::read(path)
        .and_then(|pem| pem_file::private_key(&pem))
        .map_err(read_error(path))
}

/// Reads the CA certificates in a PEM file into a root store.
///
/// # Errors
/// Fails if the file cannot be read or a certificate is invalid.
pub fn authorities(path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for root in certificates(path)? {
        roots.add(root).map_err(Error::Authority)?;
    }
    Ok(roots)
}

/// Builds the server and client configs for mutual TLS over HTTP/2, between peers that trust the
/// same CAs.
///
/// # Errors
/// [`Error::Key`] if the key does not match the certificate, and [`Error::UnusableKey`] if it
/// cannot be used for signing.
pub fn mutual(
    certificates: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: RootCertStore,
) -> Result<(Arc<ServerConfig>, Arc<ClientConfig>)> {
    let roots = Arc::new(authorities);
    let provider = provider();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates.clone(), key.clone_key())
        .map_err(key_pair_error)?;
    server.alpn_protocols = vec![b"h2".to_vec()];
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(certificates, key)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(server), Arc::new(client)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    /// A P-256 private key without its public part.
    const KEY_WITHOUT_PUBLIC_PART: &str = "-----BEGIN PRIVATE KEY-----
MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCDi/w9Vmv6QDqFs564X
SKCVpayTonTFjm0PIXNrGPS4nQ==
-----END PRIVATE KEY-----
";

    #[test]
    fn reads_common_name_and_rejects_invalid_server_files() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        for name in ["one", "other"] {
            let key = KeyPair::generate().unwrap();
            let mut params = CertificateParams::new(Vec::new()).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            std::fs::write(file(name), params.self_signed(&key).unwrap().pem()).unwrap();
            std::fs::write(file(&format!("{name}-key")), key.serialize_pem()).unwrap();
            let chain = certificates(&file(name)).unwrap();
            assert_eq!(common_name(&chain[0]).as_deref(), Some(name));
        }
        std::fs::write(file("half-a-key"), KEY_WITHOUT_PUBLIC_PART).unwrap();
        let server = |key: &str, client_auth| Server {
            certificate: file("one"),
            key: file(key),
            asked: client_auth,
            authorities: None,
        };
        assert!(server("one-key", ClientAuth::No).settings().is_ok());
        for (server, expected) in [
            (
                server("other-key", ClientAuth::No),
                "does not match the certificate",
            ),
            (server("half-a-key", ClientAuth::No), "`openssl ec -in KEY"),
            (server("one-key", ClientAuth::Optional), "without a CA file"),
            (server("none", ClientAuth::No), "none: "),
            (server("one", ClientAuth::No), "one: "),
        ] {
            let error = server.settings().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
