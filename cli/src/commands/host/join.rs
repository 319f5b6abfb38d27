//! `tepui join`: adds this host to a cluster that `tepui init` has started.

use super::{
    files::{self, Readers},
    firewall,
    identity::{self, Identity},
    servers,
    setup::{self, SetupOptions, wait_for},
    units::{self, CHRONOS, MARATHON, MASTER},
};
use crate::{Context, exit_code::FailureKind, output};
use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::json;
use std::{collections::BTreeSet, process::ExitCode, time::Duration};
use tepui_operator_api::{StatusCode, list, text};
use tepui_service::auth::hosts::{
    Host, HostComponent, component_names,
    protocol::{JoinRequest, Joined, TokenClaims},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `tepui join`.
#[derive(Debug, clap::Args)]
pub(crate) struct JoinOptions {
    /// Address of any master; several are separated by commas
    #[arg(value_name = "IP[:PORT]")]
    masters: String,
    /// Token from `tepui init` or `tepui host token create`
    #[arg(
        long,
        env = "TEPUI_JOIN_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    token: String,
    #[command(flatten)]
    setup: SetupOptions,
}

/// Sends this host's request to join, to masters of the token's CA only.
struct Applicant {
    client: reqwest::Client,
    masters: Vec<String>,
    token: String,
    /// What this token is asked for. The host may run more.
    components: BTreeSet<HostComponent>,
}

impl Applicant {
    async fn send(&self, identity: &Identity) -> Result<Joined> {
        let mut host = Host {
            components: self.components.clone(),
            ..identity.host.clone()
        };
        if !host.is_master() {
            host.names.clear();
        }
        let mut failure = anyhow!("no master is given");
        for master in &self.masters {
            let request = JoinRequest {
                token: self.token.clone(),
                host: host.clone(),
                cluster_id: identity.cluster_id.clone(),
                renewal: identity.renewal(None)?,
            };
            let request = self
                .client
                .post(format!("https://{master}/tepui/v1/hosts/join"))
                .json(&request);
            let response = match request.header("tepui-wait", "10").send().await {
                Ok(response) => response,
                Err(error) => {
                    failure = anyhow!(error.without_url()).context(format!(
                        "{master} is not reachable as a master of the token's cluster: check the \
                         address, the token, this host's clock, and that the master's firewall admits \
                         this host; `tepui init` there prints the commands that open it"
                    ));
                    continue;
                }
            };
            match response.status() {
                StatusCode::OK => return Ok(response.json().await?),
                StatusCode::GONE => {
                    units::retire(&identity.host)?;
                    bail!(
                        "this host was removed, and has now forgotten the cluster: run this command again"
                    );
                }
                status if status.is_client_error() => bail!("{}", response.text().await?.trim()),
                _ => failure = anyhow!("{master}: {}", response.text().await?.trim()),
            }
        }
        Err(failure)
    }
}

/// Runs `tepui join`.
pub(crate) async fn run(context: &Context, options: JoinOptions) -> Result<ExitCode> {
    let token = options.token.trim().to_owned();
    let invalid = "--token: expected a token from `tepui init` or `tepui host token create`";
    let claims = TokenClaims::parse(&token).ok_or_else(|| FailureKind::Usage.error(invalid))?;
    let masters = tepui_cli_connection::parse_masters(&options.masters)?;
    let components = options.setup.components_or(claims.components);
    let mut identity = options.setup.check_host(&components, &masters)?;
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tepui_certificates::pinned_client(&claims.pin)?)
        .local_address(identity.host.address)
        .connect_timeout(Duration::from_secs(5))
        .timeout(REQUEST_TIMEOUT)
        .https_only(true)
        .no_proxy();
    let applicant = Applicant {
        client: client.build()?,
        masters,
        token,
        components,
    };

    let lock = identity::lock()?;
    // The secret comes first, so that a repeated attempt is the same host.
    if Identity::read()?.is_none() {
        identity.save()?;
    }
    // New certificates have any new names.
    identity.held.at = 0;
    let joined = applicant.send(&identity).await?;
    identity.host = joined.host;
    setup::mark_if_masters_are_new(&identity.host, &joined.files.masters)?;
    if identity.host.is_master() {
        let keys = joined
            .encryption_keys
            .context("the leading master has no --encryption_key_file")?;
        // Its state is from before a restore, or from before it was replaced.
        if !joined
            .files
            .raft_addresses
            .iter()
            .any(|it| identity.has_address(it))
        {
            units::systemctl("stop", &[MASTER.name])?;
            files::set_aside(files::MASTER_STORE)?;
            if files::read(files::ENCRYPTION_KEYS)?.is_some_and(|it| it != keys) {
                files::set_aside(files::ENCRYPTION_KEYS)?;
            }
            servers::mark_outdated(&[MARATHON, CHRONOS])?;
        }
        files::read_or_create(files::ENCRYPTION_KEYS, Readers::Unit(MASTER.name), || {
            Ok(keys)
        })?;
    }
    identity.store(&joined.files)?;
    let settings = joined.files.settings.as_ref();
    options.setup.configure(&identity.host, settings)?;
    drop(lock);
    firewall::warn(&identity.host);
    for (name, value) in options.setup.shareable_flags() {
        if settings.and_then(|settings| settings.get(&name)) != Some(&value) {
            eprintln!(
                "tepui: only this host gets {name}; `tepui host settings set` gives it to all"
            );
        }
    }

    setup::start(&units::of(&identity.host))?;
    setup::finish(&identity.host)?;
    wait_until_ready(&applicant, &identity, &joined.files.masters).await?;
    firewall::warn_about_networks(&identity.host);
    let Host {
        name, components, ..
    } = &identity.host;
    let message = format!(
        "{name} has joined, and runs: {}",
        component_names(components, ", ")
    );
    output::print_result(context, &json!(identity.host), &message)?;
    Ok(ExitCode::SUCCESS)
}

async fn wait_until_ready(
    applicant: &Applicant,
    identity: &Identity,
    masters: &[String],
) -> Result<()> {
    if identity.host.is_master() {
        let api = identity::operator_context(masters, None).api()?;
        let votes = async || {
            let mut members = list(api.members().await?, "masters")?.into_iter();
            Ok(members.find(|it| {
                identity.has_address(text(it, "raft_address"))
                    && it["votes"] == true
                    && it["connected"] == true
            }))
        };
        wait_for(
            "this master to vote, for which all masters' firewalls must admit port 5052",
            MASTER.name,
            votes,
        )
        .await?;
    }
    if identity.host.components.contains(&HostComponent::Agent) {
        let is_registered = async || Ok(applicant.send(identity).await?.has_agent.then_some(()));
        wait_for("the agent to register", "tepui-agent", is_registered).await?;
    }
    Ok(())
}
