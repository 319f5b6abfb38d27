//! Global options, and the [`Context`] that every command receives: masters, credentials, TLS
//! settings and output format.

use crate::{
    address,
    contexts::{self, SavedContext},
    credentials::CredentialOptions,
    exit_code::FailureKind,
    known_masters::KnownMasters,
    sessions::SessionFile,
    tls,
};
use anyhow::{Context as _, Result};
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_scheduler_api::{Credentials, Tls, state, v1};
use tepui_zookeeper::{LeaderDetector, ZkUrl};

/// Environment variable for `--master`.
const MASTER_ENV: &str = "TEPUI_MASTER";
/// Master address used when none is configured.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";
/// Timeout for looking up the leader in ZooKeeper.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(10);

/// Authentication and TLS options, shared by all client programs of masters and agents.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConnectionOptions {
    /// The principal and its secret.
    #[command(flatten)]
    pub account: CredentialOptions,
    /// The certificate files.
    #[command(flatten)]
    pub tls: tls::TlsOptions,
}

impl ConnectionOptions {
    /// Creates a context for `masters`, which has the format of `tepui --master`.
    ///
    /// # Errors
    /// An address, the credentials or a file is invalid, or no leader is published in ZooKeeper.
    pub async fn connect(self, masters: &str) -> Result<Context> {
        let global = GlobalOptions {
            master: Some(masters.to_owned()),
            access: self,
            ..GlobalOptions::default()
        };
        global.resolve_without_session(None).await
    }
}

/// Options accepted by every command.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalOptions {
    /// Comma-separated master addresses. One master is enough; listing more allows failover when
    /// one is down. Also accepts zk://[USER:PASSWORD@]HOST:PORT,.../PATH to find the leader in
    /// ZooKeeper, or file://PATH to read the value from a file (default: from the context,
    /// otherwise 127.0.0.1:5050)
    #[arg(long, global = true, env = MASTER_ENV, value_name = "HOST:PORT,...")]
    pub master: Option<String>,
    /// Name of the saved context to use (see `tepui context list`)
    #[arg(long, global = true, env = "TEPUI_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// Authentication and TLS.
    #[command(flatten)]
    pub access: ConnectionOptions,
    /// Print output as JSON; later releases may add fields but never remove them
    #[arg(long, global = true)]
    pub json: bool,
    /// Skip confirmation prompts
    #[arg(short, long, global = true)]
    pub yes: bool,
}

impl GlobalOptions {
    /// Creates a context without masters, for commands that work offline or start their own
    /// cluster.
    pub fn without_cluster(self) -> Result<Context> {
        let secret = std::env::var("TEPUI_SECRET").ok();
        Ok(Context {
            credentials: self.access.account.credentials(secret)?,
            tls: self.access.tls.client_config()?,
            json: self.json,
            yes: self.yes,
            ..Context::default()
        })
    }

    /// Resolves the options into a context. Flags take precedence over environment variables, and
    /// those over a saved context. A saved context's credentials are sent only to its own masters.
    /// Without other credentials, it uses the session of `tepui login`. `secret` is the value of a
    /// command's `--secret` flag.
    pub async fn resolve(self, secret: Option<String>) -> Result<Context> {
        let mut context = self.resolve_without_session(secret).await?;
        context.credentials = context.credentials.or_else(|| context.session.load());
        Ok(context)
    }

    /// Like [`GlobalOptions::resolve`], for a daemon, which would outlive a person's session.
    pub async fn resolve_without_session(mut self, secret: Option<String>) -> Result<Context> {
        self.context = self.context.filter(|it| !it.is_empty());
        let explicit = std::env::var(MASTER_ENV).ok();
        // `TEPUI_MASTER` is ignored if it is empty or if a context is selected by name.
        let overrides_context = self.context.is_none() || self.master != explicit;
        let is_empty = self.master.as_deref() == Some("") && explicit.as_deref() == Some("");
        self.master = self.master.filter(|_| overrides_context && !is_empty);
        let secret = secret.or_else(|| std::env::var("TEPUI_SECRET").ok());
        let saved = match self.master {
            Some(_) => None,
            None => contexts::load()?.select(self.context.as_deref())?,
        };
        let saved = saved.unwrap_or_default();
        let addresses = self.master.unwrap_or(if saved.masters.is_empty() {
            DEFAULT_MASTER.to_owned()
        } else {
            saved.masters.clone()
        });
        let credentials = match self.access.account.credentials(secret)? {
            Some(explicit) => Some(explicit),
            None => saved_credentials(&saved).await?,
        };
        let tls = match self.access.tls.client_config()? {
            Some(explicit) => Some(explicit),
            None => tls::TlsOptions::from_context(&saved).client_config()?,
        };
        let known_masters = match &saved.ca_file {
            Some(ca_file) => KnownMasters::of_context(&addresses, ca_file),
            None => KnownMasters::default(),
        };
        Ok(Context {
            master: known_masters.after(resolve_masters(&addresses, tls.as_ref()).await?),
            known_masters,
            credentials,
            tls,
            json: self.json,
            yes: self.yes,
            confirm: saved.confirm,
            services: saved.services,
            jobs: saved.jobs,
            session: SessionFile::for_masters(&addresses),
        })
    }
}

/// Returns the credentials of a saved context, running its `secret_command`.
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

/// Resolves a `--master` value to comma-separated addresses. For a `zk://` URL, looks up the leader
/// in ZooKeeper.
async fn resolve_masters(addresses: &str, tls: Option<&Tls>) -> Result<String> {
    let addresses = match addresses.trim().strip_prefix("file://") {
        Some(path) => {
            let text = tepui_text_file::read(path.as_ref()).with_context(|| {
                FailureKind::Usage.with_message(format!("cannot read --master=file://{path}"))
            })?;
            let lines =
                tepui_text_file::value_lines(&text).map(|(_, line)| line.trim_end_matches(','));
            lines.collect::<Vec<_>>().join(",")
        }
        None => addresses.to_owned(),
    };
    let addresses = addresses.trim();
    if addresses.starts_with("zk://") {
        let leader = leader_from_zookeeper(addresses).await;
        return leader.context(FailureKind::NoMaster.with_message("--master"));
    }
    tls::check_https_has_ca(addresses, tls)?;
    Ok(address::parse_masters(addresses)?.join(","))
}

/// Returns the `host:port` of the leading master, as published at a `zk://` URL.
async fn leader_from_zookeeper(url: &str) -> Result<String> {
    let url = ZkUrl::parse(url)?;
    let mut detector = LeaderDetector::start(url.clone(), ZOOKEEPER_TIMEOUT);
    let lookup = async {
        loop {
            if let Some(leader) = detector.leader() {
                return leader;
            }
            detector.changed().await;
        }
    };
    let leader = tokio::time::timeout(ZOOKEEPER_TIMEOUT, lookup).await;
    leader.with_context(|| format!("no leading master is published in ZooKeeper at {url}"))
}

/// Connection and output settings passed to every command.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// Comma-separated master addresses (`host:port`).
    pub master: String,
    /// Credentials to authenticate with.
    pub credentials: Option<Credentials>,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// Whether to print JSON.
    pub json: bool,
    /// Whether to skip all confirmation prompts.
    pub yes: bool,
    /// Whether every change to the cluster requires confirmation.
    pub confirm: bool,
    /// The service scheduler's address in the saved context.
    pub services: Option<String>,
    /// The job scheduler's address in the saved context.
    pub jobs: Option<String>,
    /// Where `tepui login` keeps its session with these masters.
    pub session: SessionFile,
    /// Where the masters that the cluster names are kept.
    pub known_masters: KnownMasters,
}

impl Context {
    /// Creates a context for masters (`host:port`) that use neither TLS nor authentication.
    pub fn insecure(masters: &[String]) -> Context {
        Context {
            master: masters.join(","),
            ..Context::default()
        }
    }

    /// Returns the master addresses (`host:port`).
    pub fn masters(&self) -> Vec<String> {
        let parts = self.master.split(',').map(str::trim);
        parts
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// Returns an HTTP client for the masters and their agents.
    ///
    /// # Errors
    /// A certificate file is unusable.
    pub fn api(&self) -> Result<Api> {
        let known = self.known_masters.clone();
        Ok((self.api_for(self.masters())?).on_masters(move |it| known.save(it)))
    }

    /// Returns an HTTP client for other servers (`host:port`), with the same credentials and TLS
    /// settings.
    ///
    /// # Errors
    /// See [`Context::api`].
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

    /// Returns the options for a client of the state service.
    pub fn state_options(&self) -> state::Options {
        let mut options = state::Options::new(self.masters());
        options.tls.clone_from(&self.tls);
        match &self.credentials {
            Some(credentials) => options.credentials(&credentials.principal, &credentials.secret),
            None => options,
        }
    }

    /// Returns the connections that the DNS server, the Consul bridge and the load balancer use.
    pub fn cluster(&self) -> Result<tepui_discovery::Cluster> {
        Ok(tepui_discovery::Cluster {
            api: self.api()?,
            state: self.state_options(),
            zookeeper: None,
            found_masters: Default::default(),
        })
    }

    /// Returns the options for subscribing `framework` to these masters.
    pub fn scheduler_options(&self, framework: v1::FrameworkInfo) -> tepui_scheduler_api::Options {
        let mut options = tepui_scheduler_api::Options::new(self.masters(), framework);
        options.tls.clone_from(&self.tls);
        if let Some(Credentials { principal, secret }) = &self.credentials {
            options = options.credentials(principal, secret);
            // Only the masters know the principal of a provider's token.
            (options.framework.principal).take_if(|_| tepui_auth::teams::secrets::is_jwt(secret));
        }
        options
    }
}
