//! What every command gets besides its own options: the cluster, the account, how to answer.

use crate::{
    address,
    contexts::{self, SavedContext},
    credentials::CredentialOptions,
    exit_code::FailureKind,
    tls,
};
use anyhow::{Context as _, Result};
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_scheduler_api::{Credentials, Tls, v1};

/// The variable that names masters.
const MASTER_ENV: &str = "TEPUI_MASTER";
/// The master when none is named.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";
/// How long ZooKeeper may take to name a leader.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(10);

/// Who somebody is to masters and agents, and how these are known: options of every program that speaks to any.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConnectionOptions {
    #[command(flatten)]
    pub(crate) account: CredentialOptions,
    #[command(flatten)]
    pub(crate) tls: tls::TlsOptions,
}

impl ConnectionOptions {
    /// The cluster whose masters are named as for `tepui --master`.
    ///
    /// # Errors
    /// A name, an account or a file makes no sense, or ZooKeeper knows of no leader.
    pub async fn connect(self, masters: &str) -> Result<Context> {
        let global = GlobalOptions {
            master: Some(masters.to_owned()),
            access: self,
            ..GlobalOptions::default()
        };
        global.resolve(None).await
    }
}

/// Options of every command.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    /// Comma-separated master addresses. One master is enough; listing more allows failover when
    /// one is down. Also accepts zk://[USER:PASSWORD@]HOST:PORT,.../PATH to find the leader in
    /// ZooKeeper, or file://PATH to read the value from a file (default: from the context,
    /// otherwise 127.0.0.1:5050)
    #[arg(long, global = true, env = MASTER_ENV, value_name = "HOST:PORT,...")]
    pub(crate) master: Option<String>,
    /// Name of the saved context to use (see `tepui context list`)
    #[arg(long, global = true, env = "TEPUI_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    #[command(flatten)]
    pub(crate) access: ConnectionOptions,
    /// Print output as JSON; later releases may add fields but never remove them
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Skip confirmation prompts
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
}

impl GlobalOptions {
    /// Without a cluster, for commands that talk to none or start their own.
    pub(crate) fn without_cluster(self) -> Result<Context> {
        let secret = std::env::var("TEPUI_SECRET").ok();
        Ok(Context {
            master: String::new(),
            credentials: self.access.account.credentials(secret)?,
            tls: self.access.tls.client_config()?,
            json: self.json,
            yes: self.yes,
            confirm: false,
        })
    }

    /// What was said here counts before the environment, and that before a saved context. Its
    /// account goes to its own masters alone. `secret` is that of a command's own option.
    pub(crate) async fn resolve(mut self, secret: Option<String>) -> Result<Context> {
        self.context = self.context.filter(|it| !it.is_empty());
        let explicit = std::env::var(MASTER_ENV).ok();
        // A variable that is set to nothing says nothing, and less than a context that is named.
        let overrides_context = self.context.is_none() || self.master != explicit;
        let is_empty = self.master.as_deref() == Some("") && explicit.as_deref() == Some("");
        self.master = self.master.filter(|_| overrides_context && !is_empty);
        let secret = secret.or_else(|| std::env::var("TEPUI_SECRET").ok());
        let saved = match self.master {
            Some(_) => None,
            None => contexts::load()?.select(self.context.as_deref())?,
        };
        let saved = saved.unwrap_or_default();
        let credentials = match self.access.account.credentials(secret)? {
            Some(explicit) => Some(explicit),
            None => saved_credentials(&saved).await?,
        };
        let tls = match self.access.tls.client_config()? {
            Some(explicit) => Some(explicit),
            None => tls::TlsOptions::from_context(&saved).client_config()?,
        };
        let addresses = self.master.unwrap_or(match saved.masters.is_empty() {
            true => DEFAULT_MASTER.to_owned(),
            false => saved.masters,
        });
        Ok(Context {
            master: resolve_masters(&addresses, tls.as_ref()).await?,
            credentials,
            tls,
            json: self.json,
            yes: self.yes,
            confirm: saved.confirm,
        })
    }
}

/// Of a saved context.
async fn saved_credentials(saved: &SavedContext) -> Result<Option<Credentials>> {
    let Some(principal) = saved.principal.clone() else {
        return Ok(None);
    };
    let secret = saved.run_secret_command().await?.with_context(|| {
        FailureKind::Usage.with_message(format!(
            "the context sets principal {principal:?} but no secret_command"
        ))
    })?;
    Ok(Some(Credentials { principal, secret }))
}

/// Reads masters' addresses; asks ZooKeeper who leads where that knows it.
async fn resolve_masters(addresses: &str, tls: Option<&Tls>) -> Result<String> {
    let addresses = match addresses.trim().strip_prefix("file://") {
        Some(path) => std::fs::read_to_string(path).with_context(|| {
            FailureKind::Usage.with_message(format!("cannot read --master=file://{path}"))
        })?,
        None => addresses.to_owned(),
    };
    let addresses = addresses.trim();
    if addresses.starts_with("zk://") {
        let leader = tepui_master::leader_from_zookeeper(addresses, ZOOKEEPER_TIMEOUT).await;
        return leader.context(FailureKind::NoMaster.with_message("--master"));
    }
    tls::check_https_has_ca(addresses, tls)?;
    Ok(address::parse_masters(addresses)?.join(","))
}

/// What every command gets besides its own options: a cluster, and how it is spoken to.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// `host:port` of the masters, separated by commas.
    pub(crate) master: String,
    /// The account that it asks for.
    pub credentials: Option<Credentials>,
    /// In clear text without.
    pub tls: Option<Tls>,
    pub(crate) json: bool,
    /// That nothing is to be asked.
    pub(crate) yes: bool,
    /// That everything is.
    pub(crate) confirm: bool,
}

impl Context {
    /// Masters, `host:port` each, that speak clear text and ask for no account.
    pub fn insecure(masters: &[String]) -> Context {
        Context {
            master: masters.join(","),
            ..Context::default()
        }
    }

    /// The masters to talk to, `host:port` each.
    pub fn masters(&self) -> Vec<String> {
        let parts = self.master.split(',').map(str::trim);
        parts
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// Their endpoints, and those of their agents.
    ///
    /// # Errors
    /// A file of certificates cannot be used.
    pub fn api(&self) -> Result<Api> {
        self.api_for(self.masters())
    }

    /// Those of others, `host:port` each, who know the same accounts.
    ///
    /// # Errors
    /// As [`Context::api`].
    pub fn api_for(&self, hosts: Vec<String>) -> Result<Api> {
        let mut api = Api::new(hosts)?;
        if let Some(tls) = &self.tls {
            api = api
                .tls(tls)
                .context(FailureKind::Usage.with_message("--tls_ca_file"))?;
        }
        Ok(match &self.credentials {
            Some(credentials) => api.credentials(&credentials.principal, &credentials.secret),
            None => api,
        })
    }

    /// How a framework of ours meets them.
    pub fn scheduler_options(&self, framework: v1::FrameworkInfo) -> tepui_scheduler_api::Options {
        let mut options = tepui_scheduler_api::Options::new(self.masters(), framework);
        options.tls.clone_from(&self.tls);
        match &self.credentials {
            Some(credentials) => options.credentials(&credentials.principal, &credentials.secret),
            None => options,
        }
    }
}
