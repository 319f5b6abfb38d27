//! The steps that `tepui init` and `tepui join` share. Each can be repeated.

use super::{
    address, applied, config, files,
    identity::{self, Identity},
    servers::{self, mark_outdated},
    units::{self, ExtraFlag, Unit},
};
use crate::{contexts, exit_code::FailureKind};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    collections::BTreeSet,
    net::{IpAddr, TcpListener},
    time::Duration,
};
use tepui_operator_api::{Api, text};
use tepui_service::{
    auth::hosts::{Host, HostComponent, Role, settings::Settings},
    http::port_owner,
    observability::system,
};
use tokio::time::Instant;

/// The name of root's context on a master's host.
pub(super) const CONTEXT_NAME: &str = "tepui-host";
/// Covers the transfer of a large state to a new master.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The options that describe this host.
#[derive(Debug, clap::Args)]
pub(super) struct SetupOptions {
    /// What this host runs: master (with both schedulers and DNS), agent and balancer (default: all
    /// of them, or all that the token allows)
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = super::parse_component)]
    components: Vec<HostComponent>,
    /// IP address at which other hosts reach this one (default: that of the route to the cluster)
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Name of this host in `tepui host list` (default: its host name)
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Further DNS names and addresses for the master's certificate, such as a virtual IP
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    names: Vec<String>,
    /// Set a server's flag, such as agent.attributes=rack:r1 or lb.vip=10.0.0.100/24; may be repeated.
    /// `init` makes it a setting of the cluster, unless it describes one host or names a file
    #[arg(long = "flag", value_name = "SERVER.FLAG=VALUE", value_parser = ExtraFlag::parse)]
    flags: Vec<ExtraFlag>,
}

impl SetupOptions {
    /// Returns the components that were asked for.
    pub(super) fn components_or(
        &self,
        default: BTreeSet<HostComponent>,
    ) -> BTreeSet<HostComponent> {
        if self.components.is_empty() {
            default
        } else {
            self.components.iter().copied().collect()
        }
    }

    pub(super) fn has_address(&self) -> bool {
        self.address.is_some()
    }

    /// Returns the values of `--flag` that can be settings of the cluster.
    pub(super) fn shareable_flags(&self) -> Settings {
        let flags = self.flags.iter().filter(|flag| flag.suits_all_hosts());
        flags
            .map(|flag| (flag.setting_name(), flag.value.clone()))
            .collect()
    }

    /// Checks the host, and returns its identity with `components` added. Nothing is saved yet.
    /// `toward` are addresses whose route has the host's own.
    pub(super) fn check_host(
        &self,
        components: &BTreeSet<HostComponent>,
        toward: &[String],
    ) -> Result<Identity> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "run this command as root"
        );
        // The servers' users must be able to pass through the new directories.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        units::check_installed()?;
        let saved = Identity::read()?;
        // Only a host that has certificates has started anything.
        let member = saved
            .as_ref()
            .filter(|it| it.held.generation > 0)
            .map(|it| &it.host);
        let address = self.address.or(member.map(|it| it.address));
        let address = address.or_else(|| address::detect(toward));
        let address = address.context("cannot tell this host's address: pass --address")?;
        if let Some(member) = member.filter(|it| it.address != address) {
            bail!(
                "--address: this host has joined as {0}; run `tepui host remove {0}` or `tepui host \
                 reset` first",
                member.address
            );
        }
        ensure!(
            system::is_local(address),
            "--address: this host does not have {address}"
        );
        let name = self.name.clone().or(member.map(|it| it.name.clone()));
        let mut host = Host {
            name: name.unwrap_or_else(tepui_discovery::host_name),
            address,
            names: self.names.iter().cloned().collect(),
            components: components.clone(),
        };
        if let Some(member) = member {
            host.names.extend(member.names.iter().cloned());
            host.components.extend(&member.components);
        }
        host.validate()
            .map_err(|it| FailureKind::Usage.error(format!("--{it}")))?;

        let (all, running) = (units::of(&host), member.map(units::of).unwrap_or_default());
        if let Some(flag) = self.flags.iter().find(|it| !all.contains(&it.unit)) {
            let message = format!("--flag: this host does not run {}", flag.unit.name);
            return Err(FailureKind::Usage.error(message));
        }
        if let Some(message) = self.flags.iter().find_map(ExtraFlag::server_error) {
            return Err(FailureKind::Usage.error(format!("--flag {message}")));
        }
        let new = all.into_iter().filter(|it| !running.contains(it));
        let problems = Vec::from_iter(new.flat_map(|it| self.problems(it, address)));
        ensure!(
            problems.is_empty(),
            "this host is not ready, and nothing was changed:\n  {}",
            problems.join("\n  ")
        );
        let mut identity = saved.unwrap_or_else(|| Identity::new(host.clone()));
        identity.host = host;
        Ok(identity)
    }

    /// Returns what keeps a new unit from starting, or would mix it with another installation.
    fn problems(&self, unit: Unit, address: IpAddr) -> Vec<String> {
        if units::is_active(unit.name) {
            return vec![format!(
                "{0} runs already: stop it with `systemctl stop {0}`",
                unit.name
            )];
        }
        let paths = [unit.config_path(), unit.environment_file()].into_iter();
        let paths: BTreeSet<_> = paths.chain(unit.state_dir().map(str::to_owned)).collect();
        let paths = paths.into_iter().filter(|it| files::exists(it));
        let problems = paths.map(|path| {
            format!("{path} is of another installation: move it away, or run `tepui host reset`")
        });
        let mut problems: Vec<String> = problems.collect();
        let is_moved = self
            .flags
            .iter()
            .any(|it| it.unit == unit && it.moves_ports());
        for port in unit.ports.iter().filter(|_| !is_moved) {
            let address = (address, *port).into();
            if let Err(error) = TcpListener::bind::<std::net::SocketAddr>(address) {
                let reason = port_owner::describe_bind_error(address, &error);
                problems.push(format!("{}: {reason}", unit.name));
            }
        }
        let has_haproxy =
            || files::exists("/usr/sbin/haproxy") || files::run("haproxy", &["-v"]).is_ok();
        if unit.role == Role::Lb && !has_haproxy() {
            problems.push("the balancer needs the package haproxy: install it, or leave the balancer out with --components".to_owned());
        }
        problems
    }

    /// Writes the configuration of the host's units, and marks those whose files have changed.
    /// `settings` are the cluster's, if they are known; `--flag` overrides them.
    pub(super) fn configure(&self, host: &Host, settings: Option<&Settings>) -> Result<()> {
        if host.is_master() && !files::exists(files::BACKUPS) {
            files::create_dir("/var/lib/tepui".as_ref())?;
            let user = units::MASTER.name;
            files::run(
                "install",
                &["-d", "-m", "700", "-o", user, "-g", user, files::BACKUPS],
            )?;
        }
        let shared = settings.into_iter().flatten();
        let shared =
            shared.filter_map(|(name, value)| ExtraFlag::parse(&format!("{name}={value}")).ok());
        let all_flags: Vec<ExtraFlag> = shared.chain(self.flags.iter().cloned()).collect();
        for unit in units::of(host) {
            if unit.configure(host, &all_flags)? {
                mark_outdated(&[unit])?;
            }
        }
        if let Some(settings) = settings {
            applied::apply(host, settings)?;
        }
        self.flags.iter().try_for_each(set_flag)
    }
}

fn set_flag(ExtraFlag { unit, name, value }: &ExtraFlag) -> Result<()> {
    let is_set = || anyhow::Ok(config::read(*unit, name)?.as_ref() == Some(value));
    if !is_set()? {
        mark_outdated(&[*unit])?;
        config::write(*unit, name, Some(value))?;
    }
    ensure!(
        is_set()?,
        "--flag: {} or a switch in {} overrides {name}; remove that",
        unit.environment_file(),
        unit.config_path()
    );
    Ok(())
}

/// Starts units now and at each boot, and restarts those that have been marked.
pub(super) fn start(wanted: &[Unit]) -> Result<()> {
    let names = |units: &[Unit]| units.iter().map(|unit| unit.name).collect::<Vec<_>>();
    units::systemctl("enable", &names(wanted))?;
    units::systemctl("restart", &names(&servers::with_new_settings(wanted)?))?;
    units::systemctl("start", &names(wanted))
}

/// Starts the renewal of certificates, and gives root on a master's host its context.
pub(super) fn finish(host: &Host) -> Result<()> {
    units::systemctl("enable", &[units::RENEWAL_UNIT])?;
    units::systemctl("restart", &[units::RENEWAL_UNIT])?;
    if !host.is_master() {
        return Ok(());
    }
    let file = |extension| Some(files::identity_file(Role::Operator.name(), extension).into());
    let context = contexts::SavedContext {
        masters: format!("file://{}", files::MASTERS),
        ca_file: Some(files::CA.into()),
        cert_file: file("pem"),
        key_file: file("key"),
        ..Default::default()
    };
    contexts::save(CONTEXT_NAME, &context)?;
    if contexts::load()?.current.as_deref() != Some(CONTEXT_NAME) {
        eprintln!("tepui: to operate this cluster, run `tepui context use {CONTEXT_NAME}`");
    }
    Ok(())
}

/// Marks all units if they know none of `masters`, since they read that file only at startup.
pub(super) fn mark_if_masters_are_new(host: &Host, masters: &[String]) -> Result<()> {
    if identity::read_masters()?
        .iter()
        .any(|it| masters.contains(it))
    {
        Ok(())
    } else {
        mark_outdated(&units::of(host))
    }
}

/// Waits until the leading process of a scheduler responds.
pub(super) async fn wait_for_scheduler(api: &Api, unit: Unit) -> Result<()> {
    let path = match unit.role {
        Role::Marathon => "/v2/deployments",
        _ => "/v1/scheduler/jobs",
    };
    let scheduler = api.service(unit.role.name());
    let answers = async || Ok(Some(scheduler.master(path, &[]).await?));
    wait_for("the scheduler", unit.name, answers)
        .await
        .map(drop)
}

/// Waits until a host's agent is connected to the leader.
pub(super) async fn wait_for_agent(api: &Api, host: &Host) -> Result<()> {
    let is_registered = async || {
        let agents = super::remove::agents_at(api, host.address).await?;
        // A backup can list an earlier agent at this address.
        let mut states = agents.iter().map(|agent| text(agent, "state"));
        let is_here = |state| !matches!(state, "recovering" | "disconnected" | "unreachable");
        Ok(states.any(is_here).then_some(()))
    };
    wait_for(
        &format!("the agent of {}", host.name),
        "tepui-agent",
        is_registered,
    )
    .await
}

/// Repeats `attempt` until it returns a value. `unit` is the one whose log tells why it does not.
pub(super) async fn wait_for<T>(
    what: &str,
    unit: &str,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let (started, mut has_reported) = (Instant::now(), false);
    loop {
        let reason = match attempt().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => String::new(),
            Err(error) => format!(" ({error:#})"),
        };
        let state = format!("waiting for {what}{reason}; see `journalctl -u {unit}`");
        if started.elapsed() > WAIT_TIMEOUT {
            let message = format!("timed out {state}, and run this command again");
            return Err(FailureKind::TimedOut.error(message));
        }
        if started.elapsed() > Duration::from_secs(15)
            && !std::mem::replace(&mut has_reported, true)
        {
            eprintln!("tepui: still {state}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
