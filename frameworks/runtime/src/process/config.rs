//! Validated process configuration: the listen address, client authentication, and the connection
//! to the masters.

use super::flag_values::{BasicCredentials, MasterSource, Password, read_secret};
use crate::api;
use anyhow::{Context as _, Result};
use serde_json::json;
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tepui_operator_api::Api;
use tepui_scheduler_api::Credentials;
use tepui_service::{
    auth::{self, BasicAuthenticator, Realm},
    flags::StartupInfo,
    observability::system::{default_hostname, detect_own_ip},
    reload::{Reloadable, Reloader},
    security::{
        accounts::AuthConfig,
        tls::{self, ListenerTls},
    },
    startup_errors::StartupErrors,
    zookeeper::LeaderDetector,
};
use tepui_tls::Client;

/// Timeout for reading the leading master from ZooKeeper. The lookup is retried after it expires.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(10);

/// The flags that both scheduler binaries have in common.
#[derive(Debug, Clone)]
pub struct ProcessFlags {
    /// `--master`
    pub master: MasterSource,
    /// `--hostname`
    pub hostname: Option<String>,
    /// `--http_address`
    pub http_address: Option<IpAddr>,
    /// `--http_port`
    pub http_port: u16,
    /// `--http_credentials`
    pub http_credentials: Option<BasicCredentials>,
    /// `--http_realm`
    pub http_realm: String,
    /// `--credentials`
    pub credentials: Option<PathBuf>,
    /// `--mesos_authentication`
    pub mesos_authentication: Option<bool>,
    /// `--mesos_authentication_principal`
    pub mesos_authentication_principal: Option<String>,
    /// `--mesos_authentication_secret`
    pub mesos_authentication_secret: Option<Password>,
    /// `--mesos_authentication_secret_file`
    pub mesos_authentication_secret_file: Option<PathBuf>,
}

/// The configuration derived from [`ProcessFlags`], validated once at startup.
#[derive(Debug, Clone)]
pub struct ProcessConfig {
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The credentials with which this scheduler authenticates to the masters.
    pub credentials: Option<Credentials>,
    /// TLS settings for the HTTP port; `None` means plaintext.
    pub tls: Option<ListenerTls>,
    /// TLS settings for connections to the masters and to this scheduler's other processes.
    pub client_tls: Option<Client>,
    /// Authenticates HTTP clients.
    pub authority: Reloadable<BasicAuthenticator>,
    /// Reloads certificates and credentials when their files change.
    pub reload: Reloader,
    /// The HTTP Basic realm, which browsers show in their password prompt.
    pub realm: String,
    master: MasterSource,
    hostname: Option<String>,
}

impl ProcessConfig {
    /// Validates the flags. An invalid value is recorded in `errors` and replaced by a default.
    pub fn from_flags(
        flags: ProcessFlags,
        start: &StartupInfo,
        errors: &mut StartupErrors,
    ) -> ProcessConfig {
        let reload = Reloader::default();
        let tls = tls::listener_config(&start.common, &reload);
        let client_tls = tls::client_config(&start.common);
        let authority = build_authority(&flags, start, &reload);
        let authority =
            errors.unwrap_or(authority, Reloadable::fixed(BasicAuthenticator::disabled()));
        let address = api::listen_address(flags.http_address, &authority.current());
        ProcessConfig {
            listen: SocketAddr::new(address, flags.http_port),
            credentials: errors.unwrap_or(mesos_credentials(&flags), None),
            tls: errors.unwrap_or(tls, None),
            client_tls: errors.unwrap_or(client_tls, None),
            authority,
            reload,
            realm: flags.http_realm,
            master: flags.master,
            hostname: flags.hostname,
        }
    }

    /// Returns the masters' `host:port` addresses. With a `zk://` URL, waits until ZooKeeper names
    /// a leader.
    pub async fn resolve_masters(&self) -> Vec<String> {
        let url = match &self.master {
            MasterSource::Addresses(masters) => return masters.clone(),
            MasterSource::ZooKeeper(url) => url,
        };
        let mut detector = LeaderDetector::start(url.clone(), ZOOKEEPER_TIMEOUT);
        loop {
            if let Some(leader) = detector.leader() {
                return vec![leader];
            }
            tracing::info!(%url, "waiting for a master to be published in ZooKeeper");
            tepui_systemd::notify_ready();
            detector.changed().await;
        }
    }

    /// Creates a client for the masters' operator API that uses this scheduler's credentials.
    ///
    /// # Errors
    /// The HTTP client cannot be created.
    pub fn operator_client(&self, masters: &[String]) -> Result<Api> {
        crate::operator_client(masters, self.client_tls.as_ref(), self.credentials.as_ref())
    }

    /// Returns the `host:port` at which other processes reach this one, given the address it is
    /// bound to.
    pub fn advertised_address(&self, bound: SocketAddr) -> String {
        let host = match (&self.hostname, bound.ip().is_unspecified()) {
            (Some(name), _) => name.clone(),
            (None, false) => bound.ip().to_string(),
            (None, true) => {
                let masters = match &self.master {
                    MasterSource::Addresses(masters) => masters.clone(),
                    MasterSource::ZooKeeper(url) => url.servers().to_vec(),
                };
                let ip = detect_own_ip(&masters).unwrap_or(IpAddr::from([127, 0, 0, 1]));
                default_hostname(ip, false)
            }
        };
        if host.contains(':') {
            format!("[{host}]:{}", bound.port())
        } else {
            format!("{host}:{}", bound.port())
        }
    }
}

/// Builds the authenticator for HTTP clients. If any account is configured, authentication is
/// required.
fn build_authority(
    flags: &ProcessFlags,
    start: &StartupInfo,
    reload: &Reloader,
) -> Result<Reloadable<BasicAuthenticator>> {
    match (&flags.http_credentials, &flags.credentials) {
        (Some(_), Some(_)) => {
            anyhow::bail!("--http_credentials and --credentials are mutually exclusive")
        }
        (Some(BasicCredentials { principal, secret }), None) => {
            let single_account =
                json!({"credentials": [{"principal": principal, "secret": secret.0}]});
            let single_account = auth::Credentials::parse(&single_account.to_string())
                .context("--http_credentials")?;
            let authority = BasicAuthenticator::new(single_account)
                .require(Realm::ReadOnly, true)
                .require(Realm::ReadWrite, true);
            Ok(Reloadable::fixed(authority))
        }
        (None, path) => {
            let realms = [Realm::ReadOnly, Realm::ReadWrite].map(|it| (("credentials", &None), it));
            let accounts = AuthConfig::new(("credentials", path), &realms);
            let accounts = accounts.with_client_certs(tls::client_cert_mode(&start.common));
            Ok(accounts.load_live(reload)?)
        }
    }
}

/// Returns the credentials for authenticating to the masters.
fn mesos_credentials(flags: &ProcessFlags) -> Result<Option<Credentials>> {
    if flags.mesos_authentication == Some(false) {
        return Ok(None);
    }
    let inline_secret = flags.mesos_authentication_secret.as_ref();
    let file = flags.mesos_authentication_secret_file.as_ref();
    let secret = read_secret(inline_secret, file).map_err(anyhow::Error::from_boxed)?;
    match (flags.mesos_authentication_principal.clone(), secret) {
        (Some(principal), Some(secret)) => Ok(Some(Credentials { principal, secret })),
        (None, Some(_)) => {
            anyhow::bail!("a Mesos authentication secret requires --mesos_authentication_principal")
        }
        (_, None) if flags.mesos_authentication == Some(true) => {
            anyhow::bail!("--mesos_authentication requires --mesos_authentication_secret_file")
        }
        (_, None) => Ok(None),
    }
}
