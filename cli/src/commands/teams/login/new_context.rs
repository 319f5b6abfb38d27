//! Makes a context from the masters' addresses and the hash of their CA.

use crate::{
    context::GlobalOptions,
    contexts::{self, SavedContext},
    exit_code::FailureKind,
    tls::TlsOptions,
};
use anyhow::{Context as _, Result, anyhow, ensure};
use serde::Deserialize;
use std::time::Duration;
use tepui_operator_api::Api;

const CA_PATH: &str = "/tepui/v1/hosts/ca";
const HASH_DIGITS: usize = 32;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The response to [`CA_PATH`].
#[derive(Deserialize)]
struct ClusterCa {
    certificates: String,
    hash: String,
}

pub(super) fn parse_hash(text: &str) -> Result<String, String> {
    if text.len() == HASH_DIGITS && text.chars().all(|digit| digit.is_ascii_hexdigit()) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(format!(
            "expected {HASH_DIGITS} hexadecimal digits; `tepui context share` prints the whole command"
        ))
    }
}

/// Returns the command that gives another computer a context for `masters`.
pub(crate) async fn login_command(api: &Api, masters: &str) -> Result<String> {
    let ca = ClusterCa::deserialize(api.master(CA_PATH, &[]).await?)?;
    Ok(format!("tepui login {masters} --ca_hash {}", ca.hash))
}

/// A context that is saved once the user has signed in.
pub(super) struct NewContext {
    name: String,
    saved: SavedContext,
}

impl NewContext {
    /// Fetches and stores the CA. A context of the same name and masters keeps its other settings.
    pub(super) async fn fetch(name: Option<String>, masters: &str, hash: &str) -> Result<Self> {
        let addresses = tepui_cli_connection::parse_masters(masters)?;
        let first_host = || Some(addresses.first()?.rsplit_once(':')?.0.to_owned());
        let name = name.filter(|name| !name.is_empty()).or_else(first_host);
        let name = name.unwrap_or_default();
        let mut saved = contexts::load()?.all.remove(&name).unwrap_or_default();
        let mut known = tepui_cli_connection::parse_masters(&saved.masters)
            .into_iter()
            .flatten();
        ensure!(
            saved.masters.is_empty() || known.any(|master| addresses.contains(&master)),
            FailureKind::Usage.error(format!(
                "the context {name} has other masters: choose a name with --context, or run `tepui \
                 context delete {name}`"
            ))
        );
        let ca = fetch_ca(&addresses, hash).await?;
        saved.masters = addresses.join(",");
        saved.ca_file = Some(contexts::save_ca(hash, &ca.certificates)?);
        // They would be used in place of the session.
        (saved.principal, saved.secret_command) = (None, None);
        Ok(NewContext { name, saved })
    }

    /// Directs the command to its masters.
    pub(super) fn select(&self, global: &mut GlobalOptions) {
        global.master = Some(self.saved.masters.clone());
        global.access.tls = TlsOptions {
            ca: self.saved.ca_file.clone(),
            ..TlsOptions::default()
        };
    }

    /// Saves it as the current context, and returns its name.
    pub(super) fn save(self) -> Result<String> {
        contexts::save(&self.name, &self.saved)?;
        contexts::set_current(&self.name)?;
        crate::commands::context::warn_about_env_overrides();
        Ok(self.name)
    }
}

/// Asks the masters in turn, and trusts only one whose certificate is from the CA with this hash.
async fn fetch_ca(masters: &[String], hash: &str) -> Result<ClusterCa> {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tepui_certificates::pinned_client(hash)?)
        .timeout(REQUEST_TIMEOUT)
        .https_only(true)
        .no_proxy()
        .build()?;
    let mut failure = anyhow!("no master is given");
    for master in masters {
        match client
            .get(format!("https://{master}{CA_PATH}"))
            .send()
            .await
        {
            Ok(response) => {
                let ca = async { response.error_for_status()?.json().await };
                let remedy = || format!("master {master} does not give its CA; upgrade it");
                return ca.await.with_context(remedy);
            }
            Err(error)
                if tepui_tls::is_tls_failure(&error) && !tepui_tls::is_wrong_name(&error) =>
            {
                return Err(anyhow!(error.without_url()).context(format!(
                    "{master} is no master of the cluster with this --ca_hash: check the address, \
                     the hash and this computer's clock"
                )));
            }
            Err(error) => {
                failure = anyhow!(tepui_operator_api::Error::Unreachable {
                    masters: master.clone(),
                    source: Some(error.without_url()),
                });
            }
        }
    }
    Err(failure)
}
