//! Reads a client's CA file and certificate anew for each handshake, so that a rustls config, and
//! the HTTP client built from it, never has to be replaced.

use crate::{Result, authorities, certificates, key, key_pair_error, provider};
use rustls::{
    DigitallySignedStruct, SignatureScheme,
    client::{
        ResolvesClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::CertifiedKey,
};
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

/// Files that yield a value.
pub(crate) trait Source {
    type Value;
    fn load(&self) -> Result<Arc<Self::Value>>;
}

/// A CA file.
#[derive(Debug)]
pub(crate) struct CaFile(pub PathBuf);

impl Source for CaFile {
    type Value = WebPkiServerVerifier;

    fn load(&self) -> Result<Arc<WebPkiServerVerifier>> {
        let roots = Arc::new(authorities(&self.0)?);
        Ok(WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?)
    }
}

/// The files of a certificate and of its key.
#[derive(Debug)]
pub(crate) struct KeyPairFiles(pub PathBuf, pub PathBuf);

impl Source for KeyPairFiles {
    type Value = CertifiedKey;

    fn load(&self) -> Result<Arc<CertifiedKey>> {
        let pair = CertifiedKey::from_der(certificates(&self.0)?, key(&self.1)?, &provider());
        pair.map(Arc::new).map_err(key_pair_error)
    }
}

/// A source, and its last valid value. That stays in use while a file is missing or half written.
#[derive(Debug)]
pub(crate) struct Reloading<S: Source> {
    source: S,
    last_valid: Mutex<Arc<S::Value>>,
}

impl<S: Source> Reloading<S> {
    pub(crate) fn new(source: S) -> Result<Arc<Reloading<S>>> {
        let last_valid = Mutex::new(source.load()?);
        Ok(Arc::new(Reloading { source, last_valid }))
    }

    fn last_valid(&self) -> Arc<S::Value> {
        let value = self.last_valid.lock();
        value.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reload(&self) -> Arc<S::Value> {
        if let Ok(new) = self.source.load() {
            let value = self.last_valid.lock();
            *value.unwrap_or_else(PoisonError::into_inner) = new;
        }
        self.last_valid()
    }
}

impl ServerCertVerifier for Reloading<CaFile> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verifier = self.reload();
        verifier.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let verifier = self.last_valid();
        verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let verifier = self.last_valid();
        verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.last_valid().supported_verify_schemes()
    }
}

impl ResolvesClientCert for Reloading<KeyPairFiles> {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.reload())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::{Client, ClientAuth, ClientConfig, Server, common_name, is_tls_failure};
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use rustls::{ClientConnection, Connection, ServerConnection};
    use std::{fs, io, path::Path, sync::Arc};

    /// Writes the files `NAME.ca`, `NAME.cert` and `NAME.key` of a new CA.
    fn issue(dir: &Path, name: &str) {
        let write = |kind, text| fs::write(dir.join(name).with_extension(kind), text).unwrap();
        let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut ca = CertificateParams::new(Vec::new()).unwrap();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        write("ca", ca.self_signed(&ca_key).unwrap().pem());
        let mut leaf = CertificateParams::new(["localhost".to_owned()]).unwrap();
        leaf.distinguished_name.push(DnType::CommonName, name);
        let leaf = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();
        write("cert", leaf.pem());
        write("key", key.serialize_pem());
    }

    /// Connects in memory to a server of the CA `name`. Returns the client's common name.
    fn handshake(client: &Arc<ClientConfig>, dir: &Path, name: &str) -> io::Result<String> {
        let file = |kind| dir.join(name).with_extension(kind);
        let server = Server {
            certificate: file("cert"),
            key: file("key"),
            asked: ClientAuth::Required,
            authorities: Some(file("ca")),
        };
        let client = ClientConnection::new(client.clone(), "localhost".try_into().unwrap());
        let server = ServerConnection::new(Arc::new(server.settings().unwrap()));
        let mut ends: [Connection; 2] = [client.unwrap().into(), server.unwrap().into()];
        while ends.iter().any(|it| it.is_handshaking()) {
            let mut bytes = Vec::new();
            ends[0].write_tls(&mut bytes)?;
            ends[1].read_tls(&mut &bytes[..])?;
            ends[1].process_new_packets().map_err(io::Error::other)?;
            ends.swap(0, 1);
        }
        let server = ends.iter().find(|it| matches!(it, Connection::Server(_)));
        Ok(common_name(&server.unwrap().peer_certificates().unwrap()[0]).unwrap())
    }

    #[test]
    fn one_config_follows_its_files_and_outlasts_invalid_ones() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let install = |name: &str| {
            for kind in ["ca", "cert", "key"] {
                fs::copy(dir.join(name).with_extension(kind), dir.join(kind)).unwrap();
            }
        };
        issue(dir, "old");
        issue(dir, "new");
        install("old");
        let client =
            Client::new(dir.join("ca")).with_client_cert(dir.join("cert"), dir.join("key"));
        let config = Arc::new(client.settings(&[]).unwrap());
        assert_eq!(handshake(&config, dir, "old").unwrap(), "old");
        assert!(is_tls_failure(&handshake(&config, dir, "new").unwrap_err()));

        install("new");
        assert_eq!(handshake(&config, dir, "new").unwrap(), "new");
        assert!(handshake(&config, dir, "old").is_err());

        fs::write(dir.join("ca"), "").unwrap();
        fs::copy(dir.join("old.key"), dir.join("key")).unwrap();
        assert_eq!(handshake(&config, dir, "new").unwrap(), "new");
        assert!(client.settings(&[]).is_err());
    }
}
