//! The systemd units of a host's components, and their configuration files.

use super::files::{self, Readers, identity_file};
use anyhow::{Context as _, Result, ensure};
use std::process::Command;
use tepui_service::auth::hosts::{Host, Role};

/// The unit that renews the certificates.
pub(super) const RENEWAL_UNIT: &str = "tepui-host";

/// The commands find the servers and their state by these flags' values.
const FIXED_AGENT_FLAGS: [&str; 2] = ["advertise_ip", "work_dir"];
const FIXED_MASTER_FLAGS: [&str; 7] = [
    "advertise_port",
    "hostname",
    "join",
    "peers",
    "port",
    "raft_advertise",
    "raft_port",
];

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
const ALL: [Unit; 6] = [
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

/// A value of `--flag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExtraFlag {
    pub(super) unit: Unit,
    name: String,
    value: String,
}

impl ExtraFlag {
    pub(super) fn parse(text: &str) -> Result<ExtraFlag, String> {
        let parts = text.split_once('=').and_then(|(key, value)| {
            let (server, name) = key.split_once('.')?;
            let unit = ALL.into_iter().find(|it| it.role.name() == server)?;
            let is_name = name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || it == '_');
            (is_name && !name.is_empty()).then_some((unit, name, value))
        });
        let (unit, name, value) = parts.ok_or(
            "expected SERVER.FLAG=VALUE, where SERVER is master, marathon, chronos, dns, agent or lb",
        )?;
        let is_fixed = match unit.role {
            Role::Master => FIXED_MASTER_FLAGS.contains(&name) || FIXED_AGENT_FLAGS.contains(&name),
            Role::Agent => FIXED_AGENT_FLAGS.contains(&name),
            _ => false,
        };
        if is_fixed {
            return Err(format!(
                "`tepui init` and `join` depend on {name}, so it cannot be changed"
            ));
        }
        let is_special = |it: char| it.is_whitespace() || it.is_control() || "\"'\\$".contains(it);
        if !unit.has_flag_files() && value.contains(is_special) {
            let file = unit.config_path();
            return Err(format!(
                "put a value with spaces, quotes, \\ or $ into {file} afterwards"
            ));
        }
        let (name, value) = (name.to_owned(), value.to_owned());
        Ok(ExtraFlag { unit, name, value })
    }

    /// Returns an error message if the server does not know this flag. Once written, a misspelled
    /// flag's file would keep the server from starting, even after the command is corrected.
    pub(super) fn name_error(&self) -> Option<String> {
        let (server, flag) = (self.unit.role.name(), format!("--{}", self.name));
        let program = std::env::args().next();
        let program = program.filter(|_| self.unit.has_flag_files())?;
        let check = ["server", server, &format!("{flag}="), "--check"];
        let output = Command::new(program).args(check).output().ok()?;
        let errors = String::from_utf8_lossy(&output.stdout);
        let unknown = format!("unknown flag {flag}");
        let mut lines = errors.lines().map(str::trim);
        let line = lines.find(|it| it.starts_with(&unknown))?;
        Some(format!("--flag: {server}: {line}"))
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
    fn has_flag_files(self) -> bool {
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

    /// Chooses the runtime of a new agent, unless the operator has said how it runs containers.
    fn image_runtime(self, extra: &[&ExtraFlag]) -> Option<(&'static str, String)> {
        let is_set = |name: &str| {
            extra.iter().any(|it| it.name == name)
                || files::exists(&format!("{}/{name}", self.config_path()))
        };
        // Only an agent that was configured before has `work_dir`.
        let is_native = self.role == Role::Agent
            && !["work_dir", "containerizers", "docker_socket"]
                .into_iter()
                .any(is_set)
            && tepui_agent::should_run_images_natively(files::AGENT_WORK_DIR.as_ref());
        is_native.then(|| ("image_runtime", "native".to_owned()))
    }

    fn environment(self, host: &Host, extra: &[&ExtraFlag]) -> String {
        let mut text = String::new();
        for (name, value) in self.connection_flags() {
            text += &format!("TEPUI_{}={value}\n", name.to_uppercase());
        }
        let own = self.own_flags(host);
        let own = own.iter().map(|it| (it.0, &it.1));
        let own = own.filter(|it| extra.iter().all(|given| given.name != it.0));
        let flags = own.chain(extra.iter().map(|it| (&*it.name, &it.value)));
        let flags = flags.map(|(name, value)| {
            if value.is_empty() {
                format!("--{name}")
            } else {
                format!("--{name}={value}")
            }
        });
        text + &format!("TEPUI_FLAGS=\"{}\"\n", Vec::from_iter(flags).join(" "))
    }

    /// Writes the configuration that is missing, and `extra`. Returns whether anything changed.
    pub(super) fn configure(self, host: &Host, extra: &[ExtraFlag]) -> Result<bool> {
        let extra = Vec::from_iter(extra.iter().filter(|it| it.unit == self));
        let path = self.config_path();
        if !self.has_flag_files() {
            return if files::exists(&path) && extra.is_empty() {
                Ok(false)
            } else {
                files::write(&path, &self.environment(host, &extra), Readers::Everyone)
            };
        }
        let readers = match self.role {
            Role::Agent => Readers::Root,
            _ => Readers::Unit(self.name),
        };
        if self != MASTER {
            // An unused account closes the port until the server has the teams' users.
            let account = || Ok(format!("unused {}\n", files::random_secret()));
            files::read_or_create(&self.accounts_file(), readers, account)?;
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
        for ExtraFlag { name, value, .. } in extra {
            // It may hold a password.
            has_changed |= files::write(&format!("{path}/{name}"), &format!("{value}\n"), readers)?;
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

/// Stops the tasks of an agent that was cut off when its host was removed. They outlive its unit.
fn stop_tasks() -> Result<()> {
    let program = std::env::args().next().context("the program has no name")?;
    let work_dir = format!("--work_dir={}", files::AGENT_WORK_DIR);
    // In a unit of its own, which has none of this one's restrictions.
    let cleanup = [
        "--quiet",
        "--wait",
        &program,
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
    use tepui_service::auth::hosts::HostComponent;

    #[test]
    fn an_extra_flag_replaces_a_default_and_stays_one_word() {
        let host = Host {
            name: "h".into(),
            address: [10, 0, 0, 1].into(),
            names: Default::default(),
            components: [HostComponent::Balancer].into(),
        };
        let extra = ["lb.group=inner", "lb.http2="].map(|it| ExtraFlag::parse(it).unwrap());
        let text = of(&host)[0].environment(&host, &Vec::from_iter(&extra));
        assert!(
            text.ends_with("TEPUI_FLAGS=\"--group=inner --http2\"\n"),
            "{text}"
        );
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
