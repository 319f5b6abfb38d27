//! When the certificates in a server's files expire.

use crate::{flags::CommonFlags, observability::system, startup_errors::StartupErrors};
use std::path::Path;
use tepui_auth::hosts::CERTIFICATE_PREFIX;

/// A file of certificates, with the flag that names it.
#[derive(Debug, Clone, Copy)]
pub enum CertificateFile<'a> {
    /// The server's own certificate, with its chain.
    Own(&'static str, &'a Path),
    /// The CAs that it trusts.
    Trusted(&'static str, &'a Path),
}

/// When a file stops working.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// In seconds since the epoch.
    pub at: i64,
    /// Whether the cluster renews it.
    pub is_managed: bool,
}

impl<'a> CertificateFile<'a> {
    /// Returns the files that the flags common to all servers name.
    pub fn of(flags: &'a CommonFlags) -> Vec<CertificateFile<'a>> {
        let own = flags.tls_cert_file.iter();
        let own = own.map(|it| CertificateFile::Own("tls_cert_file", it));
        let trusted = flags.tls_ca_file.iter();
        let trusted = trusted.map(|it| CertificateFile::Trusted("tls_ca_file", it));
        let all = own.chain(trusted);
        all.filter(|_| flags.tls != Some(false)).collect()
    }

    /// Returns `None` for an invalid file, which is reported when it is loaded.
    pub fn expiry(self) -> Option<Expiry> {
        let (CertificateFile::Own(_, path) | CertificateFile::Trusted(_, path)) = self;
        let certificates = tepui_tls::certificates(path).ok()?;
        let mut expiries = certificates.iter().filter_map(|it| {
            let (_, parsed) = x509_parser::parse_x509_certificate(it).ok()?;
            let name = tepui_tls::common_name(it).unwrap_or_default();
            Some(Expiry {
                at: parsed.validity().not_after.timestamp(),
                is_managed: name.starts_with(CERTIFICATE_PREFIX),
            })
        });
        // A chain or a bundle may hold expired certificates that are not used.
        match self {
            CertificateFile::Own(..) => expiries.next(),
            CertificateFile::Trusted(..) => expiries.max_by_key(|it| it.at),
        }
    }
}

/// Records an error of `--check` for each file that has expired. A server starts all the same, and
/// loads the file when it is renewed.
pub fn check_expiry(files: &[CertificateFile<'_>], errors: &mut StartupErrors) {
    for file in files {
        let (CertificateFile::Own(flag, path) | CertificateFile::Trusted(flag, path)) = file;
        if file
            .expiry()
            .is_some_and(|it| it.at as f64 <= system::now())
        {
            let path = path.display();
            errors.add(format!(
                "--{flag}: the certificate in {path} has expired; renew it"
            ));
        }
    }
}
