//! Where a process listens, whom it lets in, and how it meets the masters.

use super::flag_values::{Account, Masters, Password, secret};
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
use tepui_server::{
    accounts::Accounts,
    auth::{self, Authority, Realm},
    flags::Start,
    startup_errors::Problems,
    reload::{Live, Reload},
    system::{own_hostname, own_ip},
    tls::{self, Tls},
    zookeeper::Detector,
};
use tepui_tls::Client;

/// How long ZooKeeper may take to name a leader; then it is asked on.
const PUBLISHED: Duration = Duration::from_secs(10);

/// What flags say of it, by their names.
#[derive(Debug, Clone)]
pub struct Asked {
    /// `--master`
    pub master: Masters,
    /// `--hostname`
    pub hostname: Option<String>,
    /// `--http_address`
    pub http_address: Option<IpAddr>,
    /// `--http_port`
    pub http_port: u16,
    /// `--http_credentials`
    pub http_credentials: Option<Account>,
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

/// What follows from these flags, checked once at the start.
#[derive(Debug, Clone)]
pub struct Surroundings {
    /// Where to listen.
    pub listen: SocketAddr,
    /// Who this scheduler is to the masters.
    pub credentials: Option<Credentials>,
    /// How clients are spoken to; in clear text without.
    pub tls: Option<Tls>,
    /// How masters, and other processes of this scheduler, are spoken to.
    pub client: Option<Client>,
    /// Who is admitted.
    pub authority: Live<Authority>,
    /// What is read again when its files change.
    pub reload: Reload,
    /// What browsers call this place when they ask for a password.
    pub realm: String,
    master: Masters,
    hostname: Option<String>,
}

impl Surroundings {
    /// What cannot be used is written down, and replaced.
    pub fn read(asked: Asked, start: &Start, wrong: &mut Problems) -> Surroundings {
        let reload = Reload::default();
        let tls = tls::port(&start.common, &reload);
        let client = tls::client(&start.common);
        let authority = authority(&asked, start, &reload);
        let authority = wrong.or(authority, Live::fixed(Authority::open()));
        let address = api::address(asked.http_address, &authority.now());
        Surroundings {
            listen: SocketAddr::new(address, asked.http_port),
            credentials: wrong.or(credentials(&asked), None),
            tls: wrong.or(tls, None),
            client: wrong.or(client, None),
            authority,
            reload,
            realm: asked.http_realm,
            master: asked.master,
            hostname: asked.hostname,
        }
    }

    /// `host:port` of masters; ZooKeeper is asked until it names one.
    pub async fn masters(&self) -> Vec<String> {
        let url = match &self.master {
            Masters::Named(masters) => return masters.clone(),
            Masters::Published(url) => url,
        };
        let mut detector = Detector::start(url.clone(), PUBLISHED);
        loop {
            if let Some(leader) = detector.leader() {
                return vec![leader];
            }
            tracing::info!(%url, "waiting for a master that is published in ZooKeeper");
            detector.changed().await;
        }
    }

    /// What is asked of masters beside offers, as who this scheduler is to them.
    ///
    /// # Errors
    /// No connection could ever be made.
    pub fn cluster(&self, masters: &[String]) -> Result<Api> {
        let mut cluster = Api::new(masters)?;
        if let Some(tls) = &self.client {
            cluster = cluster.tls(tls)?;
        }
        Ok(match &self.credentials {
            Some(it) => cluster.credentials(&it.principal, &it.secret),
            None => cluster,
        })
    }

    /// `host:port` at which others reach this process, that is bound to `bound`.
    pub fn node(&self, bound: SocketAddr) -> String {
        let host = match (&self.hostname, bound.ip().is_unspecified()) {
            (Some(name), _) => name.clone(),
            (None, false) => bound.ip().to_string(),
            (None, true) => {
                let masters = match &self.master {
                    Masters::Named(masters) => masters.clone(),
                    Masters::Published(url) => url.servers().to_vec(),
                };
                let told = own_ip(&masters).unwrap_or(IpAddr::from([127, 0, 0, 1]));
                own_hostname(told, false)
            }
        };
        match host.contains(':') {
            true => format!("[{host}]:{}", bound.port()),
            false => format!("{host}:{}", bound.port()),
        }
    }
}

/// Who may use this scheduler. With any account nobody else may.
fn authority(asked: &Asked, start: &Start, reload: &Reload) -> Result<Live<Authority>> {
    match (&asked.http_credentials, &asked.credentials) {
        (Some(_), Some(_)) => {
            anyhow::bail!("--http_credentials and --credentials: give one of them")
        }
        (Some(Account { principal, secret }), None) => {
            let one = json!({"credentials": [{"principal": principal, "secret": secret.0}]});
            let one = auth::Credentials::parse(&one.to_string()).context("--http_credentials")?;
            let authority = Authority::with(one)
                .require(Realm::ReadOnly, true)
                .require(Realm::ReadWrite, true);
            Ok(Live::fixed(authority))
        }
        (None, path) => {
            let realms = [Realm::ReadOnly, Realm::ReadWrite].map(|it| (("credentials", &None), it));
            let accounts = Accounts::new(("credentials", path), &realms);
            let accounts = accounts.certified(tls::asked(&start.common));
            Ok(accounts.live(reload)?)
        }
    }
}

/// What masters are shown.
fn credentials(asked: &Asked) -> Result<Option<Credentials>> {
    if asked.mesos_authentication == Some(false) {
        return Ok(None);
    }
    let given = asked.mesos_authentication_secret.as_ref();
    let file = asked.mesos_authentication_secret_file.as_ref();
    let secret = secret(given, file).map_err(anyhow::Error::from_boxed)?;
    match (asked.mesos_authentication_principal.clone(), secret) {
        (Some(principal), Some(secret)) => Ok(Some(Credentials { principal, secret })),
        (None, Some(_)) => {
            anyhow::bail!("the secret is of nobody: --mesos_authentication_principal says of whom")
        }
        (_, None) if asked.mesos_authentication == Some(true) => {
            anyhow::bail!("--mesos_authentication needs --mesos_authentication_secret_file")
        }
        (_, None) => Ok(None),
    }
}
