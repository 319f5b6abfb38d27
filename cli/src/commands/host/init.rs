//! `tepui init`: starts the first host of a new cluster, or of a restored one.

use super::{
    files::{self, Readers},
    identity::{self, Identity, MASTER_PORT},
    renewal,
    setup::{self, SetupOptions, wait_for},
    token,
    units::{self, CHRONOS, MARATHON, MASTER},
};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output, time_format,
};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use std::{
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tepui_operator_api::{Api, list, text};
use tepui_service::auth::hosts::{Authority, HostComponent, Role};

/// An unassigned documentation address, which selects the default route. Nothing is sent to it.
const DEFAULT_ROUTE_PROBE: &str = "192.0.2.1:9";
const TEAMS_UPDATE: &str = "/tepui/v1/teams/update";
const PASSWORD_CHARS: usize = 24;

/// Options of `tepui init`.
#[derive(Debug, clap::Args)]
pub(crate) struct InitOptions {
    #[command(flatten)]
    setup: SetupOptions,
    /// How long certificates are valid; hosts renew them after a third of that
    #[arg(
        long = "certificate_lifetime",
        alias = "certificate-lifetime",
        value_name = "TIME"
    )]
    #[arg(default_value = "90d", value_parser = time_format::parse_duration, conflicts_with = "restore")]
    certificate_lifetime: Duration,
    /// Start the cluster again from this backup, with this host as its only master
    #[arg(long, value_name = "FILE")]
    restore: Option<PathBuf>,
    /// With --restore, a copy of the masters' /etc/tepui/encryption.keys, if this host lacks it
    #[arg(
        long = "encryption_key_file",
        alias = "encryption-key-file",
        value_name = "FILE"
    )]
    #[arg(requires = "restore")]
    encryption_key_file: Option<PathBuf>,
}

/// Runs `tepui init`.
pub(crate) async fn run(context: &Context, options: InitOptions) -> Result<ExitCode> {
    let seconds = options.certificate_lifetime.as_secs();
    Authority::check_certificate_seconds(seconds)
        .map_err(|it| FailureKind::Usage.error(format!("--{it}")))?;
    let member = Identity::read()
        .ok()
        .flatten()
        .filter(|it| it.held.generation > 0);
    let all = member
        .as_ref()
        .map_or(HostComponent::ALL.into(), |it| it.host.components.clone());
    let components = options.setup.components_or(all);
    ensure!(
        member.is_none_or(|it| it.host.is_master()) || options.restore.is_some(),
        "this host has joined a cluster already; to start a new one, run `tepui host remove` first"
    );
    let mut identity = options
        .setup
        .check_host(&components, &[DEFAULT_ROUTE_PROBE.to_owned()])?;
    let message = "--components: the first host must run a master";
    ensure!(identity.host.is_master(), FailureKind::Usage.error(message));

    let lock = identity::lock()?;
    let own = [identity.address(MASTER_PORT)];
    let authority = match (&options.restore, identity::read_authority()?) {
        (Some(backup), _) => restore(
            context,
            &mut identity,
            backup,
            options.encryption_key_file.as_deref(),
        )?,
        (None, Some(authority)) => authority,
        (None, None) => {
            tepui_certificates::new_authority(None, seconds, time_format::now() as u64)?
        }
    };
    if identity.cluster_id.is_none() || options.restore.is_some() {
        setup::mark_if_masters_are_new(&identity.host, &own)?;
        identity::write_masters(&own)?;
    }
    let new_key = || Ok(files::random_secret() + "\n");
    files::read_or_create(files::ENCRYPTION_KEYS, Readers::Unit(MASTER.name), new_key)?;
    identity.issue_locally(&authority)?;
    options.setup.configure(&identity.host)?;
    setup::start(&[MASTER])?;
    register(&identity, &authority).await?;
    renewal::renew_once(&mut identity, None).await?;
    drop(lock);

    setup::start(&units::of(&identity.host)[1..])?;
    setup::finish(&identity.host)?;
    let api = identity::operator_context(&own, None).api()?;
    wait_until_ready(&api, &identity).await?;
    print_summary(context, &api, &own[0]).await?;
    Ok(ExitCode::SUCCESS)
}

/// Replaces the master's state with a backup, and returns the CAs to go on with.
fn restore(
    context: &Context,
    identity: &mut Identity,
    backup: &Path,
    key_file: Option<&Path>,
) -> Result<Authority> {
    ensure!(
        key_file.is_some() || files::exists(files::ENCRYPTION_KEYS),
        "--restore needs --encryption_key_file, your copy of the masters' {}",
        files::ENCRYPTION_KEYS
    );
    let key_file = key_file.unwrap_or(files::ENCRYPTION_KEYS.as_ref());
    let (cluster_id, hosts) = tepui_master::offline::read_hosts(backup, Some(key_file))?;
    let Some(restored) = hosts.authority else {
        bail!("--restore: `tepui init` did not start that cluster; use `tepui master restore`");
    };
    ensure!(
        identity
            .cluster_id
            .as_ref()
            .is_none_or(|it| *it == cluster_id),
        "--restore: the backup is of cluster {cluster_id}, and this host belongs to another"
    );
    let masters = identity::read_masters()?;
    let others = masters
        .iter()
        .filter(|it| **it != identity.address(MASTER_PORT));
    let answers = |it: SocketAddr| TcpStream::connect_timeout(&it, Duration::from_secs(2)).is_ok();
    let running = Vec::from_iter(others.filter(|it| it.parse().is_ok_and(answers)).cloned());
    ensure!(
        running.len() * 2 <= masters.len(),
        "the masters {} would go on as a second cluster: run `systemctl stop tepui-master` there",
        running.join(" and ")
    );
    if files::exists(files::MASTER_STORE) {
        confirm::prompt(
            context,
            Impact::Irreversible,
            "Replace this master's state with the backup?",
        )?;
    }

    units::systemctl("stop", &[MASTER.name])?;
    setup::mark_outdated(&[MARATHON, CHRONOS])?;
    // Hosts no longer trust a CA that was replaced after the backup.
    let newer = identity::read_authority()?.filter(|it| it.generation > restored.generation);
    let authority = newer.unwrap_or(restored);
    // From here on, another attempt knows the state as this host's own.
    identity.issue_locally(&authority)?;
    let keys = tepui_text_file::read(key_file)?;
    // The present keys may be the only ones for other backups.
    if files::read(files::ENCRYPTION_KEYS)?.is_some_and(|it| it != keys) {
        files::set_aside(files::ENCRYPTION_KEYS)?;
    }
    files::write(files::ENCRYPTION_KEYS, &keys, Readers::Unit(MASTER.name))?;
    files::set_aside(files::MASTER_STORE)?;
    files::create_dir(files::MASTER_WORK_DIR.as_ref())?;
    let key_file = Some(files::ENCRYPTION_KEYS.as_ref());
    tepui_master::offline::restore(backup, files::MASTER_WORK_DIR.as_ref(), key_file)?;
    Ok(authority)
}

/// Turns teams on and makes this host a member.
async fn register(identity: &Identity, authority: &Authority) -> Result<()> {
    let key = &identity.public_keys()?[&Role::Operator];
    let certificate =
        tepui_certificates::issue_first_operator(authority, key, time_format::now() as u64)?;
    let path = files::identity_file("first-operator", "pem");
    files::write(&path, &certificate, Readers::Root)?;
    let api = identity::operator_context(&[identity.address(MASTER_PORT)], Some(&path)).api()?;
    let enable = async || {
        // Only a leader responds to this.
        api.master("/tepui/v1/hosts", &[]).await?;
        if api.master("/tepui/v1/teams", &[]).await?["enforced"] != true {
            let scheduler = json!({"components": ["scheduler"]});
            let grants = json!({"marathon": scheduler, "chronos": scheduler});
            api.post(TEAMS_UPDATE, &json!({"enable": {"grants": grants}}))
                .await?;
        }
        Ok(Some(()))
    };
    wait_for("the master", MASTER.name, enable).await?;
    let fields = json!({"id": identity.id(), "host": identity.host, "authority": authority});
    super::change(&api, "init", fields).await?;
    std::fs::remove_file(&path).with_context(|| format!("cannot delete {path}"))
}

/// Gives the user `operator` a password and returns it, unless it has one.
async fn set_first_password(api: &Api) -> Result<Option<String>> {
    let name = Role::Operator.name();
    let users = list(api.master("/tepui/v1/teams", &[]).await?, "users")?;
    if users
        .iter()
        .any(|it| it["name"] == name && it["password"] == true)
    {
        return Ok(None);
    }
    let password = files::random_secret()[..PASSWORD_CHARS].to_owned();
    let change = json!({"set_password": {"name": name, "password": password}});
    api.post(TEAMS_UPDATE, &change).await?;
    Ok(Some(password))
}

async fn wait_until_ready(api: &Api, identity: &Identity) -> Result<()> {
    for (unit, path) in [
        (MARATHON, "/v2/deployments"),
        (CHRONOS, "/v1/scheduler/jobs"),
    ] {
        let scheduler = api.service(unit.role.name());
        let answers = async || Ok(Some(scheduler.master(path, &[]).await?));
        wait_for("the scheduler", unit.name, answers).await?;
    }
    if identity.host.components.contains(&HostComponent::Agent) {
        let is_registered = async || {
            let agents = super::remove::agents_at(api, identity.host.address).await?;
            // A backup can list an earlier agent at this address.
            let is_away = |it| {
                matches!(
                    text(it, "state"),
                    "recovering" | "disconnected" | "unreachable"
                )
            };
            Ok(agents.iter().any(|it| !is_away(it)).then_some(()))
        };
        wait_for("the agent", "tepui-agent", is_registered).await?;
    }
    Ok(())
}

async fn print_summary(context: &Context, api: &Api, master: &str) -> Result<()> {
    let (mut commands, mut lines) = (json!({}), String::new());
    for (name, components) in [
        ("master", &HostComponent::ALL[..]),
        ("agent", &[HostComponent::Agent]),
        ("balancer", &[HostComponent::Balancer]),
    ] {
        let created = token::create(api, components, token::DEFAULT_LIFETIME, master).await?;
        lines += &format!("\n  # {name}\n  {}", text(&created, "command"));
        commands[name] = created["command"].clone();
    }
    // Last, so that no failure hides it.
    let password = set_first_password(api).await?;
    let console = format!("https://{master}");
    let password_text = match &password {
        Some(password) => format!("{password}    (shown only once)"),
        None => "as before; `tepui user password operator` sets another".to_owned(),
    };
    let text = format!(
        "The cluster is up.\n\n  Console   {console}    (its CA is {})\n  User      operator\n  \
         Password  {password_text}\n\nCopy {} to a safe place: backups cannot be read without it.\n\n\
         For 24 hours, these commands add hosts. Run the first on two more for high availability.\n{lines}",
        files::CA,
        files::ENCRYPTION_KEYS
    );
    let result =
        json!({"console": console, "user": "operator", "password": password, "join": commands});
    if context.json {
        output::print_result(context, &result, "")
    } else {
        Ok(output::print_line(format_args!("{text}"))?)
    }
}
