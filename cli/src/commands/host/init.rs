//! `tepui init`: starts the first host of a new cluster, or of a restored one.

use super::{
    address, defaults,
    files::{self, Readers},
    firewall,
    identity::{self, Identity, MASTER_PORT},
    renewal, servers, settings,
    setup::{self, SetupOptions, wait_for},
    token,
    units::{self, CHRONOS, MARATHON, MASTER},
};
use crate::{
    Context,
    commands::{archive, network, rows},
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
use tepui_service::auth::hosts::{Authority, HostComponent, Role, settings::Settings};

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
    /// Start the cluster again from this backup, or from the newest in this archive, with this host as its
    /// only master
    #[arg(long, value_name = "FILE|URL")]
    restore: Option<PathBuf>,
    /// With an archive to restore from, a part of the name of a cluster or of a backup in it
    #[arg(long, value_name = "NAME", requires = "restore")]
    backup: Option<String>,
    /// With --restore, a copy of the masters' /etc/tepui/encryption.keys, if this host lacks it
    #[arg(
        long = "encryption_key_file",
        alias = "encryption-key-file",
        value_name = "FILE"
    )]
    #[arg(requires = "restore")]
    encryption_key_file: Option<PathBuf>,
    #[command(flatten)]
    bucket: archive::BucketOptions,
}

impl InitOptions {
    /// Downloads the backup if `--restore` names an archive.
    async fn download_backup(&self) -> Result<Option<tempfile::NamedTempFile>> {
        let url = match &self.restore {
            Some(path) if path.is_dir() => std::path::absolute(path)?,
            Some(url) if url.to_string_lossy().contains("://") => url.clone(),
            _ => {
                let message = "--backup: --restore names a file, not an archive";
                ensure!(self.backup.is_none(), FailureKind::Usage.error(message));
                return self.bucket.require_unused().map(|()| None);
            }
        };
        let location = self.bucket.locate(&url.to_string_lossy())?;
        archive::backups::download(&location, self.backup.as_deref())
            .await
            .map(Some)
    }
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
        "this host has joined a cluster already; to start a new one, run `tepui host reset` first"
    );
    let probes = address::DEFAULT_ROUTE_PROBES.map(str::to_owned);
    let mut identity = options.setup.check_host(&components, &probes)?;
    let message = "--components: the first host must run a master";
    ensure!(identity.host.is_master(), FailureKind::Usage.error(message));
    if identity.cluster_id.is_none() && !options.setup.has_address() {
        address::warn_if_public(identity.host.address);
    }
    let is_new = identity.cluster_id.is_none() && options.restore.is_none();
    let mut settings = if is_new {
        defaults::settings()
    } else {
        Settings::new()
    };
    settings.extend(options.setup.shareable_flags());

    let downloaded = options.download_backup().await?;
    let backup = downloaded
        .as_ref()
        .map(|file| file.path())
        .or(options.restore.as_deref());
    let lock = identity::lock()?;
    let own = [identity.address(MASTER_PORT)];
    let authority = match (backup, identity::read_authority()?) {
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
    let first_settings = is_new.then_some(&settings);
    options.setup.configure(&identity.host, first_settings)?;
    firewall::warn(&identity.host);
    setup::start(&[MASTER])?;
    register(&identity, &authority).await?;
    let api = identity::operator_context(&own, None).api()?;
    if is_new {
        settings::store(&api, &settings).await?;
        if let Err(error) = defaults::create_network(&api, &[identity.host.address]).await {
            eprintln!("tepui: warning: the cluster has no virtual network: {error:#}");
        }
    } else {
        share_flags(&api, &settings).await?;
    }
    // This gives the host its cluster's ID, so the steps above are repeated until it has succeeded.
    renewal::renew_once(&mut identity, None, None).await?;
    drop((lock, downloaded));

    setup::start(&units::of(&identity.host))?;
    setup::finish(&identity.host)?;
    wait_until_ready(&api, &identity).await?;
    if is_new && defaults::find_network(&api).await?.is_some() {
        let network = network::wait_for_agents(&api, defaults::NETWORK).await?;
        eprintln!("tepui: the virtual network {}", network::summary(&network));
    }
    print_summary(context, &api, &own[0]).await?;
    Ok(ExitCode::SUCCESS)
}

/// Makes the flags of a repeated command settings of the cluster, and says what the other hosts need.
async fn share_flags(api: &Api, flags: &Settings) -> Result<()> {
    if flags.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = flags.keys().map(String::as_str).collect();
    let names = names.join(", ");
    match settings::store(api, flags).await {
        Ok(true) if rows(&super::fetch(api).await?, "hosts").len() > 1 => {
            eprintln!(
                "tepui: this host uses {names} now; for the others, run `tepui host upgrade`"
            );
        }
        Ok(_) => {}
        Err(error) => eprintln!("tepui: warning: only this host uses {names}: {error:#}"),
    }
    Ok(())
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
        "--restore: the backup is of cluster {cluster_id}, and this host belongs to another; run \
         `tepui host reset` first"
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
    servers::mark_outdated(&[MARATHON, CHRONOS])?;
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
    // Hashing takes seconds on a busy host, and after a timeout the password would be lost.
    let patient = api
        .clone()
        .read_timeout(std::time::Duration::from_secs(30))?;
    patient.post(TEAMS_UPDATE, &change).await?;
    Ok(Some(password))
}

async fn wait_until_ready(api: &Api, identity: &Identity) -> Result<()> {
    for unit in [MARATHON, CHRONOS] {
        setup::wait_for_scheduler(api, unit).await?;
    }
    if identity.host.components.contains(&HostComponent::Agent) {
        setup::wait_for_agent(api, &identity.host).await?;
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
    let login = crate::commands::teams::login_command(api, master).await? + " --user operator";
    // Last, so that no failure hides it.
    let password = set_first_password(api).await?;
    let console = format!("https://{master}");
    let password_text = match &password {
        Some(password) => format!("{password}    (shown only once)"),
        None => "as before; `tepui user password operator` sets another".to_owned(),
    };
    let text = format!(
        "The cluster is up.\n\n  Console   {console}    (its CA is {})\n  User      operator\n  \
         Password  {password_text}\n\nTo operate it from another computer, run this there:\n\n  {login}\n\n\
         Copy {} to a safe place: backups cannot be read without it.\n\n\
         For 24 hours, these commands add hosts. Run the first on two more for high availability.\n{lines}",
        files::CA,
        files::ENCRYPTION_KEYS
    );
    let result = json!({"console": console, "user": "operator", "password": password, "login": login, "join": commands});
    if context.json {
        output::print_result(context, &result, "")
    } else {
        Ok(output::print_line(format_args!("{text}"))?)
    }
}
