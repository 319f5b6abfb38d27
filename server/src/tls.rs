//! What the flags say of TLS: for the port that everybody comes to, and for connections to masters.

use crate::{
    flags::{CommonFlags, FlagValue, FlagValueError},
    reload::{Reloadable, Reloader},
};
use std::path::PathBuf;
use tepui_tls::{Client, ClientAuth, Server, ServerConfig};

/// Why TLS cannot be spoken; each names the flag.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Half of what is needed.
    #[error("--{given} requires --{missing}")]
    MissingFlag {
        /// What there is.
        given: &'static str,
        /// What there is not.
        missing: &'static str,
    },
    /// Masters could be anybody.
    #[error(
        "--tls_cert_file requires --tls_ca_file: the masters' certificates are always verified \
         against that CA"
    )]
    MissingCaFile,
    /// A file is not what it should be.
    #[error("cannot load --tls_cert_file, --tls_key_file or --tls_ca_file")]
    InvalidFiles(#[source] tepui_tls::Error),
}

impl FlagValue for ClientAuth {
    fn parse(text: &str) -> Result<ClientAuth, FlagValueError> {
        match text {
            // As Mesos' variables have it.
            "none" | "false" | "0" => Ok(ClientAuth::No),
            "optional" => Ok(ClientAuth::Optional),
            "required" | "true" | "1" => Ok(ClientAuth::Required),
            _ => Err(format!("invalid value {text:?}: expected none, optional or required").into()),
        }
    }
}

/// How a port speaks TLS.
#[derive(Debug, Clone)]
pub struct ListenerTls {
    /// For the next connection.
    pub(crate) config: Reloadable<ServerConfig>,
    /// Those that speak none are served as well.
    pub(crate) allows_plaintext: bool,
}

impl ListenerTls {
    /// Whether clients may speak clear text as well.
    pub fn allows_plaintext(&self) -> bool {
        self.allows_plaintext
    }
}

/// How the addresses of a port begin.
pub fn scheme(tls: Option<&ListenerTls>) -> &'static str {
    match tls {
        Some(_) => "https",
        None => "http",
    }
}

/// The certificate that is shown, and its key, unless TLS is switched off.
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

/// Whether clients of the port are asked for certificates.
pub fn client_cert_mode(flags: &CommonFlags) -> ClientAuth {
    match flags.tls {
        Some(false) => ClientAuth::No,
        _ => flags.tls_client_certs,
    }
}

/// TLS for the port; nothing when it speaks clear text alone.
///
/// # Errors
/// The flags do not go together, or a file cannot be used.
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
    let read = move || server.settings().map_err(Error::InvalidFiles);
    Ok(Some(ListenerTls {
        config: reloader.watch("--tls_cert_file", files, read)?,
        allows_plaintext: flags.tls_support_downgrade,
    }))
}

/// TLS for connections to masters; nothing when they are made in clear text.
///
/// # Errors
/// The flags do not go together, or a file cannot be used.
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
    // Said now, and not at the first connection.
    client.settings(&[]).map_err(Error::InvalidFiles)?;
    Ok(Some(client))
}
