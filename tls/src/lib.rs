//! How our connections get TLS: files in, settings of rustls out, for a [`Server`] and a [`Client`].
//! Sockets are their owners' business, but for those of clients, which are all alike (`stream`, `grpc`).
//!
//! # Invariants
//!
//! - An error names the file that cannot be used; which flag named that file is for the caller to say.
//! - A secret key is in no error and no log.
//! - Who does not know the other end's authority speaks to nobody: there is no switch for that.

mod client;
#[cfg(feature = "grpc")]
pub mod grpc;
mod server;
#[cfg(feature = "grpc")]
pub mod stream;

pub use client::Client;
pub use rustls::{ClientConfig, ServerConfig};
pub use server::{ClientAuth, Server, common_name};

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

/// Why a file, or what it says, cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// It cannot be read, or is no PEM file.
    #[error("{}: {cause}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong; said already, so no source.
        cause: pem::Error,
    },
    /// A PEM file without what is looked for.
    #[error("{} contains no certificate", .0.display())]
    NoCertificate(PathBuf),
    /// An authority that nothing can be checked against.
    #[error("invalid CA certificate")]
    Authority(#[source] rustls::Error),
    /// A key that belongs to another certificate.
    #[error("the private key does not match the certificate")]
    Key(#[source] rustls::Error),
    /// A key of a kind that is not known, or one that is not whole, as Java's keytool writes them.
    #[error(
        "unsupported private key: expected RSA, Ed25519, or P-256 or P-384 including the public \
         key; add a missing public key with `openssl ec -in KEY -out NEW`"
    )]
    UnusableKey(#[source] rustls::Error),
    /// Certificates of clients are asked for, and there is nothing to check them against.
    #[error("cannot verify client certificates without a CA file")]
    NoAuthorities,
    /// The server speaks something else.
    #[error("the server does not speak TLS")]
    ClearText,
    /// Nobody could be checked against these authorities.
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    /// The settings do not go together.
    #[error(transparent)]
    Settings(#[from] rustls::Error),
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a certificate and a key cannot be shown.
fn key_pair_error(error: rustls::Error) -> Error {
    match error {
        rustls::Error::InconsistentKeys(_) => Error::Key(error),
        rustls::Error::General(_) => Error::UnusableKey(error),
        _ => Error::Settings(error),
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Makes the cryptography known that clients of HTTP use. The first one of a process stays: calling
/// this again changes nothing.
pub fn install_crypto() {
    let _ = ring::default_provider().install_default();
}

/// Whether a connection did not come about because the server answered in another language than TLS.
pub fn is_clear_text(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::{Error::InvalidMessage, InvalidMessage::InvalidContentType};
    if let Some(InvalidMessage(InvalidContentType)) = error.downcast_ref() {
        return true;
    }
    // What an error of I/O holds is not among its sources.
    let inner = error.downcast_ref::<std::io::Error>();
    match inner.and_then(std::io::Error::get_ref) {
        Some(inner) => is_clear_text(inner),
        None => error.source().is_some_and(is_clear_text),
    }
}

fn read_error(path: &Path) -> impl Fn(pem::Error) -> Error {
    |cause| Error::Unreadable {
        path: path.to_owned(),
        cause,
    }
}

/// The certificates in a PEM file, at least one.
///
/// # Errors
/// There is none, or the file cannot be read.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(read_error(path))?;
    match certificates.is_empty() {
        true => Err(Error::NoCertificate(path.to_owned())),
        false => Ok(certificates),
    }
}

/// The secret key in a PEM file.
///
/// # Errors
/// There is none, or the file cannot be read.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_file(path).map_err(read_error(path))
}

/// The authorities in a PEM file, which sign the certificates of others.
///
/// # Errors
/// One cannot be used, or the file cannot be read.
pub fn authorities(path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for root in certificates(path)? {
        roots.add(root).map_err(Error::Authority)?;
    }
    Ok(roots)
}

/// Settings of both ends, for peers that show each other certificates of the same authorities and
/// then speak HTTP/2.
///
/// # Errors
/// [`Error::Key`] when key and certificate do not belong together, [`Error::UnusableKey`] when nothing can
/// be signed with that key.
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

    /// Of P-256, without its public part.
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
