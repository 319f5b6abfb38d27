//! Reads and checks a certificate with its chain and key.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use tepui_https::{Certificate, Private};
use tokio_rustls::rustls::{
    self,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};
use x509_parser::extensions::GeneralName;

const MAX_BYTES: usize = 64 << 10;
const MAX_HOSTS: usize = 250;
const MAX_ISSUER_CHARS: usize = 100;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PemError {
    #[error("expected at most {} KB", MAX_BYTES >> 10)]
    TooLarge,
    #[error(
        "expected a complete certificate in PEM, which starts with -----BEGIN CERTIFICATE-----"
    )]
    NoCertificate,
    #[error("it has no private key in PEM without a passphrase; add the key's file")]
    NoKey,
    #[error(
        "the key does not belong to the first certificate; put the host's own certificate before its chain"
    )]
    OtherKey,
    #[error("expected a key for RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519")]
    WeakKey,
    #[error("expected a certificate for 1 to {MAX_HOSTS} host names")]
    Hosts,
}

/// Returns a host name or a wildcard in lowercase, if it is one.
pub(super) fn host_name(text: &str) -> Option<String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let mut labels = text.strip_prefix("*.").unwrap_or(text).split('.');
    let is_valid =
        text.len() <= 253 && labels.all(|label| !label.is_empty() && label.chars().all(is_allowed));
    is_valid.then(|| text.to_ascii_lowercase())
}

fn encode(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}

/// Returns the certificate of a text, without whatever else that holds.
pub(super) fn read(text: &str) -> Result<Certificate, PemError> {
    if text.len() > MAX_BYTES {
        return Err(PemError::TooLarge);
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|_| PemError::NoCertificate)?;
    let parsed = chain
        .iter()
        .map(|der| x509_parser::parse_x509_certificate(der).ok());
    let parsed: Option<Vec<_>> = parsed.collect();
    let (_, own) = parsed
        .iter()
        .flatten()
        .next()
        .ok_or(PemError::NoCertificate)?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| PemError::NoKey)?;
    let key_label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let pem = chain
        .iter()
        .map(|der| encode("CERTIFICATE", der))
        .chain([encode(key_label, key.secret_der())]);
    let pem = Private(pem.collect());
    match CertifiedKey::from_der(chain.clone(), key, &tepui_tls::provider()) {
        Ok(_) => {}
        Err(rustls::Error::InconsistentKeys(_)) => return Err(PemError::OtherKey),
        Err(rustls::Error::InvalidCertificate(_)) => return Err(PemError::NoCertificate),
        Err(_) => return Err(PemError::WeakKey),
    }
    let alternatives = own
        .subject_alternative_name()
        .map_err(|_| PemError::Hosts)?;
    let mut hosts = Vec::new();
    for name in alternatives
        .iter()
        .flat_map(|extension| &extension.value.general_names)
    {
        if let GeneralName::DNSName(name) = name {
            hosts.push(host_name(name).ok_or(PemError::Hosts)?);
        }
    }
    // HAProxy serves a certificate for its common names too.
    for name in own.subject().iter_common_name() {
        let name = host_name(name.as_str().map_err(|_| PemError::Hosts)?);
        hosts.extend(name.filter(|name| !hosts.contains(name)));
    }
    if hosts.is_empty() || hosts.len() > MAX_HOSTS {
        return Err(PemError::Hosts);
    }
    let issuer = own
        .issuer()
        .iter_common_name()
        .find_map(|name| name.as_str().ok())
        .unwrap_or_default();
    let seconds =
        |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or_default();
    Ok(Certificate {
        hosts,
        issuer: issuer
            .chars()
            .filter(|letter| !letter.is_control())
            .take(MAX_ISSUER_CHARS)
            .collect(),
        not_before: seconds(own.validity().not_before),
        not_after: seconds(own.validity().not_after),
        directory: None,
        pem,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make(common_name: &str) -> (String, String) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut settings = rcgen::CertificateParams::new(["Shop.example.org".to_owned()]).unwrap();
        settings
            .distinguished_name
            .push(rcgen::DnType::CommonName, common_name);
        (
            settings.self_signed(&key).unwrap().pem(),
            key.serialize_pem(),
        )
    }

    #[test]
    fn every_name_that_a_balancer_would_serve_counts() {
        let (certificate, key) = make("bank.example.org");
        let read = read(&format!("a comment\r\n{key}{certificate}")).unwrap();
        assert_eq!(read.hosts, ["shop.example.org", "bank.example.org"]);
        assert_eq!(read.pem.0, certificate + &key);
    }

    #[test]
    fn each_mistake_has_its_own_error() {
        let ((certificate, key), (other, _)) = (make("A Shop"), make("A CA"));
        for (text, error) in [
            (key.clone(), PemError::NoCertificate),
            (certificate.clone(), PemError::NoKey),
            (format!("{other}{certificate}{key}"), PemError::OtherKey),
            (
                format!("{key}{certificate}{}", &other[..200]),
                PemError::NoCertificate,
            ),
            (" ".repeat(MAX_BYTES + 1), PemError::TooLarge),
        ] {
            assert_eq!(read(&text), Err(error));
        }
    }
}
