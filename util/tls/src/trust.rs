//! Verifies servers outside the cluster, such as registries and sign-in providers, by the rules that
//! curl and Docker follow: a certificate is valid if a trusted CA has signed it, or if it is itself
//! trusted. Rustls alone refuses the latter if it is marked as a CA, as `openssl req -x509` marks it.

use crate::{Result, provider};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use std::sync::{Arc, Mutex, PoisonError};

type Certificates = Vec<CertificateDer<'static>>;

/// The certificates that an HTTP client trusts.
#[derive(Debug)]
pub struct Trust {
    listed: Roots,
    host: Option<HostRoots>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Trusts the certificates in PEM text, and no others. Returns `None` if the text has none, or
    /// is malformed.
    pub fn only(pem: &str) -> Option<Trust> {
        let parsed: Result<Certificates, _> =
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let listed = parsed.ok().filter(|listed| !listed.is_empty())?;
        Some(Trust::new(listed, None))
    }

    /// Trusts `listed` and the host's certificates. The latter are read again before a server is
    /// refused, so one that is installed later needs no restart.
    pub fn host_and(listed: Vec<CertificateDer<'static>>) -> Trust {
        let load = || rustls_native_certs::load_native_certs().certs;
        Trust::new(listed, Some(HostRoots::new(load)))
    }

    fn new(listed: Certificates, host: Option<HostRoots>) -> Trust {
        Trust {
            listed: Roots::new(listed),
            host,
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// Builds a rustls config that offers HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// Fails if rustls rejects the configuration.
    pub fn settings(self) -> Result<ClientConfig> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// A set of trusted certificates.
#[derive(Debug)]
struct Roots {
    certificates: Certificates,
    anchors: RootCertStore,
}

impl Roots {
    fn new(certificates: Certificates) -> Roots {
        let mut anchors = RootCertStore::empty();
        anchors.add_parsable_certificates(certificates.iter().cloned());
        Roots {
            certificates,
            anchors,
        }
    }

    /// Checks everything but the server's name.
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), rustls::Error> {
        if let Ok((_, fields)) = x509_parser::parse_x509_certificate(certificate) {
            if self.certificates.contains(certificate) {
                return verify_validity(fields.validity(), now);
            }
            if fields.is_ca() {
                // The remedy is to trust it, which rustls' own error does not suggest.
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let (anchors, algorithms) = (&self.anchors, algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&parsed, anchors, intermediates, now, algorithms)
    }
}

fn verify_validity(
    validity: &x509_parser::certificate::Validity,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet.into())
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}

/// The host's certificates as they were last read. There are none until the first handshake.
#[derive(Debug)]
struct HostRoots {
    load: fn() -> Certificates,
    last_read: Mutex<Arc<Roots>>,
}

impl HostRoots {
    fn new(load: fn() -> Certificates) -> HostRoots {
        HostRoots {
            load,
            last_read: Mutex::new(Arc::new(Roots::new(Vec::new()))),
        }
    }

    fn last_read(&self) -> Arc<Roots> {
        let roots = self.last_read.lock();
        roots.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reload(&self) -> Arc<Roots> {
        let roots = Arc::new(Roots::new((self.load)()));
        let last_read = self.last_read.lock();
        *last_read.unwrap_or_else(PoisonError::into_inner) = roots.clone();
        roots
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify =
            |roots: &Roots| roots.verify(certificate, intermediates, now, &self.algorithms);
        if let Err(error) = verify(&self.listed) {
            let Some(host) = &self.host else {
                return Err(error);
            };
            match verify(&host.last_read()).or_else(|_| verify(&host.reload())) {
                // The first error says more if the issuer is a listed one.
                Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                    return Err(error);
                }
                outcome => outcome?,
            }
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};

    const NAME: &str = "registry.test";

    /// The parameters that `openssl req -x509` uses.
    fn ca_params() -> CertificateParams {
        let mut params = CertificateParams::new([NAME.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    fn self_signed(params: &CertificateParams) -> rcgen::Certificate {
        params.self_signed(&KeyPair::generate().unwrap()).unwrap()
    }

    fn verdict(trust: &Trust, certificate: &rcgen::Certificate, name: &str) -> String {
        let name = ServerName::try_from(name).unwrap();
        let now = UnixTime::now();
        match trust.verify_server_cert(certificate.der(), &[], &name, &[], now) {
            Ok(_) => "valid".to_owned(),
            Err(error) => format!("{error:?}"),
        }
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_current_and_for_the_name() {
        let (mut expired, mut early) = (ca_params(), ca_params());
        expired.not_after = date_time_ymd(2001, 1, 1);
        early.not_before = date_time_ymd(3001, 1, 1);
        let [own, other, expired, early] =
            [ca_params(), ca_params(), expired, early].map(|params| self_signed(&params));
        let trust = Trust::only(&(own.pem() + &expired.pem() + &early.pem())).unwrap();
        for (certificate, name, expected) in [
            (&own, NAME, "valid"),
            (&own, "other.test", "NotValidForName"),
            (&other, NAME, "UnknownIssuer"),
            (&expired, NAME, "Expired"),
            (&early, NAME, "NotValidYet"),
        ] {
            let verdict = verdict(&trust, certificate, name);
            assert!(verdict.contains(expected), "{expected}: {verdict}");
        }
        assert!(Trust::only("no certificate").is_none());
    }

    #[test]
    fn a_ca_that_the_host_installs_later_counts_at_once() {
        static INSTALLED: Mutex<Certificates> = Mutex::new(Vec::new());
        let host = HostRoots::new(|| INSTALLED.lock().unwrap().clone());
        let trust = Trust::new(Vec::new(), Some(host));
        let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let ca = ca_params().self_signed(&ca_key).unwrap();
        let server = CertificateParams::new([NAME.to_owned()]).unwrap();
        let issuer = Issuer::new(ca_params(), ca_key);
        let server = server.signed_by(&key, &issuer).unwrap();
        assert!(verdict(&trust, &server, NAME).contains("UnknownIssuer"));
        INSTALLED.lock().unwrap().push(ca.der().clone());
        assert_eq!(verdict(&trust, &server, NAME), "valid");
        assert!(verdict(&trust, &server, "other.test").contains("NotValidForName"));
    }
}
