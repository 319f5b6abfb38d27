//! Builds the TLS configuration from the flags, for the listening port and for connections to
//! masters.

use crate::{
    flags::{CommonFlags, FlagValue, FlagValueError},
    reload::{Reloadable, Reloader},
};
use std::path::{Path, PathBuf};
use tepui_tls::{Client, ClientAuth, Server, ServerConfig};

/// Invalid TLS configuration. Each message names the flags involved.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A flag was given without another that it requires.
    #[error("--{given} requires --{missing}")]
    MissingFlag {
        /// The flag that was given.
        given: &'static str,
        /// The flag that is missing.
        missing: &'static str,
    },
    /// There is no CA file with which to verify the masters.
    #[error(
        "--tls_cert_file requires --tls_ca_file: the masters' certificates are always verified \
         against that CA"
    )]
    MissingCaFile,
    /// A certificate, key or CA file is unreadable or invalid.
    #[error("cannot load {0}")]
    InvalidFiles(&'static str, #[source] tepui_tls::Error),
}

/// Attributes a load error to the flag that names the file.
fn file_error(error: tepui_tls::Error, certificate: Option<&Path>, key: Option<&Path>) -> Error {
    use tepui_tls::Error::{Authority, Key, NoCertificate, Unreadable, UnusableKey};
    let flag = match &error {
        Unreadable { path, .. } if key == Some(path.as_path()) => "--tls_key_file",
        Unreadable { path, .. } | NoCertificate(path) if certificate == Some(path.as_path()) => {
            "--tls_cert_file"
        }
        Unreadable { .. } | NoCertificate(_) | Authority(_) => "--tls_ca_file",
        Key(_) | UnusableKey(_) => "--tls_key_file",
        _ => "--tls_cert_file, --tls_key_file or --tls_ca_file",
    };
    Error::InvalidFiles(flag, error)
}

impl FlagValue for ClientAuth {
    fn parse(text: &str) -> Result<ClientAuth, FlagValueError> {
        match text {
            // Booleans are accepted for compatibility with Mesos environment variables.
            "none" | "false" | "0" => Ok(ClientAuth::No),
            "optional" => Ok(ClientAuth::Optional),
            "required" | "true" | "1" => Ok(ClientAuth::Required),
            _ => Err(format!("invalid value {text:?}: expected none, optional or required").into()),
        }
    }
}

/// TLS configuration of a listening port.
#[derive(Debug, Clone)]
pub struct ListenerTls {
    /// Reloadable; a change applies to new connections.
    pub(crate) config: Reloadable<ServerConfig>,
    /// Whether plaintext connections are also accepted.
    pub(crate) allows_plaintext: bool,
}

impl ListenerTls {
    /// Returns whether plaintext connections are also accepted.
    pub fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }
}

/// Returns the URL scheme of a port.
pub fn scheme(tls: Option<&ListenerTls>) -> &'static str {
    match tls {
        Some(_) => "https",
        None => "http",
    }
}

/// Returns the paths of this process's certificate and key, or `None` if TLS is off.
fn cert_and_key(flags: &CommonFlags) -> Result<Option<(PathBuf, PathBuf)>, Error> {
    let missing = |given, missing| Err(Error::MissingFlag { given, missing });
    match (flags.tls, &flags.tls_cert_file, &flags.tls_key_file) {
        (Some(false), _, _) | (None, None, None) => Ok(None),
        (_, Some(certificate), Some(key)) => Ok(Some((certificate.clone(), key.clone()))),
        (_, Some(_), None) => missing("tls_cert_file", "tls_key_file"),
        (_, None, Some(_)) => missing("tls_key_file", "tls_cert_file"),
        (Some(true), None, None) => missing("tls", "tls_cert_file"),
    }
}

/// Returns whether the port requests or requires client certificates.
pub fn client_cert_mode(flags: &CommonFlags) -> ClientAuth {
    match flags.tls {
        Some(false) => ClientAuth::No,
        _ => flags.tls_client_certs,
    }
}

/// Returns the TLS configuration of the listening port, or `None` if it serves only plaintext.
///
/// # Errors
/// The flags are inconsistent, or a file cannot be loaded.
pub fn listener_config(
    flags: &CommonFlags,
    reloader: &Reloader,
) -> Result<Option<ListenerTls>, Error> {
    let client_certs = client_cert_mode(flags);
    let missing = |missing| Error::MissingFlag {
        given: "tls_client_certs",
        missing,
    };
    let Some((certificate, key)) = cert_and_key(flags)? else {
        return match client_certs {
            ClientAuth::No => Ok(None),
            _ => Err(missing("tls_cert_file")),
        };
    };
    if client_certs != ClientAuth::No && flags.tls_ca_file.is_none() {
        return Err(missing("tls_ca_file"));
    }
    let server = Server {
        certificate,
        key,
        asked: client_certs,
        authorities: flags.tls_ca_file.clone(),
    };
    let files = server.files();
    let read = move || {
        let (certificate, key) = (server.certificate.as_path(), server.key.as_path());
        server
            .settings()
            .map_err(|error| file_error(error, Some(certificate), Some(key)))
    };
    Ok(Some(ListenerTls {
        config: reloader.watch("--tls_cert_file", files, read)?,
        allows_plaintext: flags.tls_support_downgrade,
    }))
}

/// Returns the TLS configuration for connections to masters, or `None` if they use plaintext.
///
/// # Errors
/// The flags are inconsistent, or a file cannot be loaded.
pub fn client_config(flags: &CommonFlags) -> Result<Option<Client>, Error> {
    let identity = cert_and_key(flags)?;
    let client = match (flags.tls, &flags.tls_ca_file) {
        (Some(false), _) => return Ok(None),
        (_, None) if identity.is_some() => return Err(Error::MissingCaFile),
        (_, None) => return Ok(None),
        (_, Some(ca_file)) => Client::new(ca_file),
    };
    let client = match identity {
        Some((certificate, key)) => client.with_client_cert(certificate, key),
        None => client,
    };
    // Report invalid files at startup instead of on the first connection.
    let (certificate, key) = (
        flags.tls_cert_file.as_deref(),
        flags.tls_key_file.as_deref(),
    );
    client
        .settings(&[])
        .map_err(|error| file_error(error, certificate, key))?;
    Ok(Some(client))
}
