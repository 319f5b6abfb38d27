//! The systemd units of a host's components, and their configuration files.

use super::{
    config,
    files::{self, Readers, identity_file},
};
use anyhow::{Context as _, Result, ensure};
use clap::{Parser as _, error::ErrorKind};
use std::process::Command;
use tepui_service::auth::hosts::{Host, Role, settings::FlagName};

/// The unit that renews the certificates, writes the cluster's settings and restarts servers.
pub(super) const RENEWAL_UNIT: &str = "tepui-host";

/// A server that a host runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) role: Role,
    pub(super) name: &'static str,
    /// The TCP ports that it listens on by default.
    pub(super) ports: &'static [u16],
}

const fn unit(role: Role, name: &'static str, ports: &'static [u16]) -> Unit {
    Unit { role, name, ports }
}

pub(super) const MASTER: Unit = unit(Role::Master, "tepui-master", &[5050, 5052]);
pub(super) const MARATHON: Unit = unit(Role::Marathon, "tepui-marathon", &[8080]);
pub(super) const CHRONOS: Unit = unit(Role::Chronos, "tepui-chronos", &[4400]);
pub(super) const ALL: [Unit; 6] = [
    MASTER,
    MARATHON,
    CHRONOS,
    unit(Role::Dns, "tepui-dns", &[53, 8123]),
    unit(Role::Agent, "tepui-agent", &[5051]),
    unit(Role::Lb, "tepui-lb", &[80, 443, 9090, 9091]),
];

/// Returns the servers of a host, in the order in which they start.
pub(super) fn of(host: &Host) -> Vec<Unit> {
    let has = |it: &Unit| host.roles().any(|role| role == it.role);
    ALL.into_iter().filter(has).collect()
}

pub(super) fn for_server(role: Role) -> Option<Unit> {
    ALL.into_iter().find(|unit| unit.role == role)
}

/// A value of `--flag`, or one of the cluster's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExtraFlag {
    pub(super) unit: Unit,
    pub(super) name: String,
    pub(super) value: String,
}

impl ExtraFlag {
    pub(super) fn parse(text: &str) -> Result<ExtraFlag> {
        let (name, value) = text.split_once('=').context("expected SERVER.FLAG=VALUE")?;
        let name: FlagName = name.parse()?;
        name.check_value(value)?;
        Ok(ExtraFlag {
            unit: for_server(name.server).context("expected the name of a server")?,
            name: name.flag,
            value: value.to_owned(),
        })
    }

    fn flag_name(&self) -> FlagName {
        FlagName {
            server: self.unit.role,
            flag: self.name.clone(),
        }
    }

    /// Returns `SERVER.FLAG`.
    pub(super) fn setting_name(&self) -> String {
        self.flag_name().to_string()
    }

    fn names_file(&self) -> bool {
        self.value.starts_with('/') || self.value.starts_with("file://")
    }

    /// Returns whether it would work on any host. A file may be missing there.
    pub(super) fn suits_all_hosts(&self) -> bool {
        !self.flag_name().belongs_to_host() && !self.names_file()
    }

    /// Returns an error message if the server does not know this flag or refuses its value. Once
    /// written, it would keep the server from starting, even after the command is corrected.
    pub(super) fn server_error(&self) -> Option<String> {
        let error = if self.unit.has_flag_files() {
            self.error_of_check()
        } else {
            self.error_of_parser()
        };
        error.map(|error| format!("{}: {error}", self.setting_name()))
    }

    fn error_of_check(&self) -> Option<String> {
        let flag = format!("--{}", self.name);
        let mut check = Command::new(std::env::args().next()?);
        check.args(["server", self.unit.role.name(), "--check"]);
        let output = check.arg(format!("{flag}={}", self.value)).output().ok()?;
        let errors = String::from_utf8_lossy(&output.stdout);
        let (unknown, invalid) = (format!("unknown flag {flag}"), format!("{flag}: "));
        // Whether a file, a port or an address is usable depends on the host and the moment.
        let checks_value = self.suits_all_hosts() && !self.moves_ports();
        let mut lines = errors.lines().map(str::trim);
        let line = lines.find(|line| {
            line.starts_with(&unknown) || (checks_value && line.starts_with(&invalid))
        });
        line.map(str::to_owned)
    }

    fn error_of_parser(&self) -> Option<String> {
        let argument = config::argument(&self.name, &self.value);
        let error =
            crate::Cli::try_parse_from(["tepui", self.unit.role.name(), &argument]).err()?;
        // The host's other flags are not given here.
        let message =
            (error.kind() != ErrorKind::MissingRequiredArgument).then(|| error.to_string())?;
        let first_line = message.lines().next()?;
        Some(first_line.trim_start_matches("error: ").to_owned())
    }

    /// Returns whether it may change where its server listens.
    pub(super) fn moves_ports(&self) -> bool {
        ["port", "bind", "listen"]
            .iter()
            .any(|it| self.name.contains(it))
    }
}

type Flags = Vec<(&'static str, String)>;

impl Unit {
    pub(super) fn has_flag_files(self) -> bool {
        !matches!(self.role, Role::Dns | Role::Lb)
    }

    /// Returns its directory of flag files, or else its environment file.
    pub(super) fn config_path(self) -> String {
        if self.has_flag_files() {
            format!("/etc/{}", self.name)
        } else {
            self.environment_file()
        }
    }

    /// Returns the directory that holds its identity in a cluster.
    pub(super) fn state_dir(self) -> Option<&'static str> {
        match self.role {
            Role::Master => Some(files::MASTER_STORE),
            Role::Agent => Some(files::AGENT_STATE),
            _ => None,
        }
    }

    pub(super) fn environment_file(self) -> String {
        format!("/etc/default/{}", self.name)
    }

    /// Says where an operator can have set a flag.
    pub(super) fn places_of(self, flag: &str) -> String {
        let (dir, file) = (self.config_path(), self.environment_file());
        if self.has_flag_files() {
            format!(
                "{dir}/{flag}, and any TEPUI_{} in {file},",
                flag.to_uppercase()
            )
        } else {
            format!("--{flag} from {file}")
        }
    }

    /// Returns who may read its accounts and its flags' files.
    pub(super) fn readers(self) -> Readers {
        match self.role {
            Role::Agent => Readers::Root,
            _ => Readers::Unit(self.name),
        }
    }

    /// Returns the value that [`Unit::configure`] gives a flag.
    pub(super) fn initial_value(self, host: &Host, flag: &str) -> Option<String> {
        let mut flags = self.own_flags(host).into_iter();
        flags
            .find(|(name, _)| *name == flag)
            .map(|(_, value)| value)
    }

    fn accounts_file(self) -> String {
        identity_file(self.role.name(), "accounts")
    }

    /// Returns the flags with which it reaches the masters.
    fn connection_flags(self) -> Flags {
        let masters = (self != MASTER).then(|| ("master", format!("file://{}", files::MASTERS)));
        let tls = [
            ("tls_ca_file", files::CA.to_owned()),
            ("tls_cert_file", identity_file(self.role.name(), "pem")),
            ("tls_key_file", identity_file(self.role.name(), "key")),
        ];
        masters.into_iter().chain(tls).collect()
    }

    fn own_flags(self, host: &Host) -> Flags {
        let (address, accounts) = (&*host.address.to_string(), &*self.accounts_file());
        let any = if host.address.is_ipv4() {
            "0.0.0.0"
        } else {
            "::"
        };
        let [peer_cert, peer_key] = ["pem", "key"].map(|it| identity_file("peer", it));
        let flags: &[(&'static str, &str)] = match self.role {
            Role::Master => &[
                ("ip", any),
                ("advertise_ip", address),
                ("hostname", address),
                ("work_dir", files::MASTER_WORK_DIR),
                ("tls_client_certs", "optional"),
                ("authenticate_agents", "true"),
                ("authenticate_http_frameworks", "true"),
                ("authenticate_http_readonly", "true"),
                ("authenticate_http_readwrite", "true"),
                ("operators", Role::Operator.name()),
                ("gateway_services", "marathon=marathon,chronos=chronos"),
                ("peer_tls_ca_file", &identity_file("peer-ca", "pem")),
                ("peer_tls_cert_file", &peer_cert),
                ("peer_tls_key_file", &peer_key),
                ("encryption_key_file", files::ENCRYPTION_KEYS),
                ("backup_dir", files::BACKUPS),
                ("replace_dead_master_after", "30secs"),
            ],
            Role::Marathon | Role::Chronos => &[
                ("http_address", any),
                ("hostname", address),
                ("credentials", accounts),
                ("mesos_authentication_principal", self.role.name()),
            ],
            Role::Agent => &[
                ("ip", any),
                ("advertise_ip", address),
                ("hostname", address),
                ("work_dir", files::AGENT_WORK_DIR),
                ("http_credentials", accounts),
            ],
            // A resolver of the host may have port 53 on loopback.
            Role::Dns => &[("listen", address)],
            _ => &[("group", "external")],
        };
        flags.iter().map(|it| (it.0, it.1.to_owned())).collect()
    }

    /// Chooses the runtime of a new agent, unless the cluster or the operator says how it runs containers.
    fn image_runtime(self, extra: &[&ExtraFlag]) -> Option<(&'static str, String)> {
        let is_set = |name: &str| {
            extra.iter().any(|it| it.name == name)
                || files::exists(&format!("{}/{name}", self.config_path()))
        };
        // Only an agent that was configured before has `work_dir`.
        let is_native = self.role == Role::Agent
            && ![
                "work_dir",
                "containerizers",
                "docker_socket",
                "image_runtime",
            ]
            .into_iter()
            .any(is_set)
            && tepui_agent::should_run_images_natively(files::AGENT_WORK_DIR.as_ref());
        is_native.then(|| ("image_runtime", "native".to_owned()))
    }

    fn environment(self, host: &Host) -> String {
        let mut text = String::new();
        for (name, value) in self.connection_flags() {
            text += &format!("TEPUI_{}={value}\n", name.to_uppercase());
        }
        let flags = self.own_flags(host).into_iter();
        let flags: Vec<String> = flags
            .map(|(name, value)| config::argument(name, &value))
            .collect();
        text + &format!("TEPUI_FLAGS=\"{}\"\n", flags.join(" "))
    }

    /// Writes the configuration that is missing. `extra` are the flags that will be set as well.
    /// Returns whether anything changed.
    pub(super) fn configure(self, host: &Host, extra: &[ExtraFlag]) -> Result<bool> {
        let extra: Vec<&ExtraFlag> = extra.iter().filter(|flag| flag.unit == self).collect();
        let path = self.config_path();
        if !self.has_flag_files() {
            return Ok(!files::exists(&path)
                && files::write(&path, &self.environment(host), Readers::Everyone)?);
        }
        if self != MASTER {
            // An unused account closes the port until the server has the teams' users.
            let account = || Ok(format!("unused {}\n", files::random_secret()));
            files::read_or_create(&self.accounts_file(), self.readers(), account)?;
        }
        let mut has_changed = false;
        for (name, value) in self
            .connection_flags()
            .into_iter()
            .chain(self.image_runtime(&extra))
            .chain(self.own_flags(host))
        {
            let file = format!("{path}/{name}");
            has_changed |=
                !files::exists(&file) && files::write(&file, &(value + "\n"), Readers::Everyone)?;
        }
        Ok(has_changed)
    }
}

/// Runs `systemctl VERB` on units.
pub(super) fn systemctl(verb: &str, units: &[&str]) -> Result<()> {
    if units.is_empty() {
        return Ok(());
    }
    let done = files::run("systemctl", &[&[verb, "--quiet"], units].concat());
    done.map(drop).with_context(|| {
        let units = units.join(" -u ");
        format!("see `journalctl -u {units}`, correct the cause, and run this command again")
    })
}

pub(super) fn is_active(unit: &str) -> bool {
    files::run("systemctl", &["is-active", unit]).is_ok()
}

/// Checks that systemd runs and has the units, and creates their users if no package has.
pub(super) fn check_installed() -> Result<()> {
    ensure!(
        files::exists("/run/systemd/system"),
        "this host does not run systemd; to try Tepui on it, run `tepui local`"
    );
    files::run("systemctl", &["daemon-reload"])?;
    let found = files::run("systemctl", &["cat", RENEWAL_UNIT]);
    found
        .context("Tepui's systemd units are missing: install its package, or run `make install`")?;
    match files::run("id", &[MASTER.name]) {
        Ok(_) => Ok(()),
        Err(_) => systemctl("start", &["tepui-users"]),
    }
}

/// Kills the tasks of a stopped agent, which outlive its unit, and removes their mounts, interfaces
/// and rules.
pub(super) fn stop_tasks() -> Result<()> {
    let program = std::env::current_exe().context("cannot find this program")?;
    let program = program.to_string_lossy();
    let work_dir = format!("--work_dir={}", files::AGENT_WORK_DIR);
    // In a unit of its own, which has the agent's environment and none of this one's restrictions.
    let cleanup = [
        "--quiet",
        "--wait",
        "--pipe",
        "--collect",
        "--setenv=TEPUI_ELSE_MASTER=127.0.0.1:5050",
        "--property=EnvironmentFile=-/etc/default/tepui-agent",
        program.trim_end_matches(" (deleted)"),
        "server",
        "agent",
        "--recover=cleanup",
        &work_dir,
    ];
    files::run("systemd-run", &cleanup).map(drop)
}

/// Stops the servers of a host that was removed, and deletes its identity. Volumes, backups and the
/// key of the backups stay.
pub(super) fn retire(host: &Host) -> Result<()> {
    let units = of(host);
    let names = Vec::from_iter(units.iter().map(|it| it.name));
    systemctl("disable", &names)?;
    systemctl("stop", &names)?;
    for unit in units {
        if unit.role == Role::Agent
            && files::exists(files::AGENT_STATE)
            && let Err(error) = stop_tasks()
        {
            eprintln!("tepui: cannot stop this host's tasks: {error:#}");
        }
        unit.state_dir()
            .into_iter()
            .try_for_each(files::set_aside)?;
        files::set_aside(&unit.config_path())?;
    }
    systemctl("disable", &[RENEWAL_UNIT])?;
    let removed = std::fs::remove_dir_all(files::IDENTITY_DIR);
    removed.with_context(|| format!("cannot delete {}", files::IDENTITY_DIR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_that_work_anywhere_suit_all_hosts() {
        for (text, expected) in [
            ("lb.vip=10.0.0.100/24", true),
            ("lb.vip_priority=200", false),
            ("lb.ssl_certs=/etc/tepui/certs", false),
            ("agent.attributes=rack:r1", false),
        ] {
            assert_eq!(
                ExtraFlag::parse(text).unwrap().suits_all_hosts(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn the_balancers_parser_judges_its_flags() {
        let error = |text| ExtraFlag::parse(text).unwrap().server_error();
        assert_eq!(error("lb.vip_router_id=7"), None);
        assert!(
            error("lb.vip=nowhere")
                .unwrap()
                .contains("expected an IP address")
        );
        assert!(error("lb.vipp=1").unwrap().contains("unexpected argument"));
    }

    #[test]
    fn an_extra_flag_stays_one_word_and_one_file() {
        for invalid in [
            "lb.name=a\"\nX=y",
            "agent.../x=1",
            "peer.port=1",
            "master.raft_port=1",
            "port=1",
        ] {
            assert!(ExtraFlag::parse(invalid).is_err(), "{invalid}");
        }
        assert!(ExtraFlag::parse("master.backup_command=cp \"$TEPUI_BACKUP\" /mnt").is_ok());
    }
}
