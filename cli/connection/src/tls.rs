//! TLS options for connecting to masters and agents.

use crate::{contexts::SavedContext, exit_code::FailureKind};
use anyhow::{Context as _, Result};
use clap::builder::TypedValueParser as _;
use std::path::PathBuf;
use tepui_scheduler_api::Tls;

/// TLS options accepted by every command.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct TlsOptions {
    /// CA certificates (PEM) for verifying masters and agents; enables TLS
    #[arg(long = "tls_ca_file", alias = "tls-ca-file", global = true, env = "TEPUI_TLS_CA_FILE",
          value_parser = clap::builder::OsStringValueParser::new().map(PathBuf::from), value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Client certificate (PEM), for masters and agents that require one
    #[arg(long = "tls_cert_file", alias = "tls-cert-file", global = true, env = "TEPUI_TLS_CERT_FILE",
          value_parser = clap::builder::OsStringValueParser::new().map(PathBuf::from), value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Private key (PEM) of the client certificate
    #[arg(long = "tls_key_file", alias = "tls-key-file", global = true, env = "TEPUI_TLS_KEY_FILE",
          value_parser = clap::builder::OsStringValueParser::new().map(PathBuf::from), value_name = "FILE")]
    pub key: Option<PathBuf>,
}

impl TlsOptions {
    /// Returns the TLS options of a saved context.
    pub(crate) fn from_context(saved: &SavedContext) -> TlsOptions {
        TlsOptions {
            ca: saved.ca_file.clone(),
            certificate: saved.cert_file.clone(),
            key: saved.key_file.clone(),
        }
    }

    /// Validates the files and returns the client's TLS settings, or `None` if no CA file is set.
    ///
    /// # Errors
    /// A required file is missing or unusable.
    pub fn client_config(self) -> Result<Option<Tls>> {
        // An empty environment variable counts as unset.
        let is_set = |it: &PathBuf| !it.as_os_str().is_empty();
        let identity = (self.certificate.filter(is_set), self.key.filter(is_set));
        let client = match (self.ca.filter(is_set).map(Tls::new), identity) {
            (client, (None, None)) => client,
            (Some(client), (Some(certificate), Some(key))) => {
                Some(client.with_client_cert(certificate, key))
            }
            _ => {
                let message = "a client certificate requires all of --tls_cert_file, --tls_key_file and \
                     --tls_ca_file";
                return Err(FailureKind::Usage.error(message));
            }
        };
        if let Some(client) = &client {
            let validation = client.settings(&[]).map(drop);
            validation.context(
                FailureKind::Usage.with_message("cannot load the TLS certificate or key files"),
            )?;
        }
        Ok(client)
    }
}

/// Checks that a CA file is configured if any master address uses `https:`.
///
/// # Errors
/// An address uses `https:` and there is no CA file.
pub(crate) fn check_https_has_ca(masters: &str, tls: Option<&Tls>) -> Result<()> {
    let uses_https = masters.to_ascii_lowercase().contains("https:");
    if uses_https && tls.is_none() {
        Err(FailureKind::Usage.error(
            "--master: https requires --tls_ca_file, the CA certificates for verifying the masters",
        ))
    } else {
        Ok(())
    }
}
