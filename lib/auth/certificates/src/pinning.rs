//! Verifies a master by the hash of its CA's key, for a host that has no CA file yet.

use anyhow::Result;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use std::sync::Arc;
use tepui_auth::hosts::{Authority, id_of};

/// Returns the hash that a join token carries.
///
/// # Errors
/// The CA's key is damaged.
pub fn pin(authority: &Authority) -> Result<String> {
    Ok(id_of(&crate::public_key(&authority.cluster.key)?))
}

/// Returns the settings of a client that trusts only the CA with this [`pin`].
///
/// # Errors
/// The TLS library refuses its own defaults.
pub fn pinned_client(pin: &str) -> Result<ClientConfig> {
    let provider = tepui_tls::provider();
    let verifier = PinnedCa {
        pin: pin.to_owned(),
        algorithms: provider.signature_verification_algorithms,
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        // The verifier is rustls' own, with a CA from the server's chain.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

#[derive(Debug)]
struct PinnedCa {
    pin: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedCa {
    fn matches(&self, certificate: &CertificateDer<'_>) -> bool {
        x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, it)| {
            id_of(&hex::encode(&it.public_key().subject_public_key.data)) == self.pin
        })
    }
}

impl ServerCertVerifier for PinnedCa {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots
            .add_parsable_certificates(intermediates.iter().filter(|it| self.matches(it)).cloned());
        let (parsed, all) = (
            ParsedCertificate::try_from(certificate)?,
            self.algorithms.all,
        );
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, all)?;
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
