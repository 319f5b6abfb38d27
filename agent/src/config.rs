//! What the flags mean, checked once at the start.

use crate::{flag_values::Reconfiguration, flags::Flags, resources, shell::detector::Detector};
use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_agent_machine::{
    Options,
    input::Intervals,
    model::{Resources, wire},
};
use tepui_containerizer::{
    self as containerizer,
    cgroups::devices::{Access, Device},
};
use tepui_server::{
    accounts::Accounts,
    auth::{
        Authority, Realm,
        acls::{Operators, Rules},
        credential,
    },
    flags::{Parsed, Start, value::Secret},
    named,
    startup_errors::Problems,
    proto::mesos::v1::DeviceWhitelist,
    reload::{Live, Reload},
    acl_file,
    system::{is_local, own_hostname, own_ip},
    tls::{self, Tls},
    version,
};

/// Names of `mesos.v1.AgentInfo.Capability.Type` that this agent has.
pub(crate) const CAPABILITIES: &[&str] = &[
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
    // Ours.
    "TEPUI_CUSTOM_EXECUTOR",
];

/// Everything that the agent needs to start.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Where to listen.
    pub(crate) listen: SocketAddr,
    /// Absolute path of the folder for sandboxes and state.
    pub(crate) work_dir: PathBuf,
    /// Where masters are looked for.
    pub(crate) masters: Detector,
    /// `Authorization` for the masters.
    pub(crate) authorization: Live<Option<String>>,
    /// What is read again when its files change.
    pub(crate) reload: Reload,
    /// How the agent's own port speaks TLS, if it does.
    pub(crate) tls: Option<Tls>,
    /// Who has signed the certificates of masters and agents.
    pub(crate) tls_ca_file: Option<PathBuf>,
    /// How masters are spoken to; in clear text without.
    pub(crate) to_masters: Option<tepui_tls::Client>,
    /// Who is admitted.
    pub(crate) authority: Live<Authority>,
    /// What the flags say of that.
    pub(crate) accounts: Accounts,
    /// Who may do what.
    pub(crate) rules: Live<Rules>,
    /// Resources as started with.
    pub(crate) resources: Resources,
    /// Between two estimates.
    pub(crate) estimate_interval: Duration,
    /// Between two looks at the disk.
    pub(crate) disk_watch: Duration,
    /// The agent's own flags.
    pub(crate) flags: Flags,
    /// How it was started, beside them.
    pub(crate) start: Start,
}

/// Who this agent is, once its port is known.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    /// Where others reach it.
    pub(crate) address: SocketAddr,
    /// The name told to masters.
    pub(crate) hostname: String,
}

/// The header of `--credential`.
fn authorization(flags: &Flags) -> Result<Option<String>> {
    let Some(path) = &flags.credential else {
        return Ok(None);
    };
    let shown = path.display();
    let text = std::fs::read_to_string(path)
        .with_context(|| format!("--credential: {shown} cannot be read"))?;
    let (principal, secret) =
        credential(&text).with_context(|| format!("--credential: {shown}"))?;
    let pair = BASE64_STANDARD.encode(format!("{principal}:{secret}"));
    Ok(Some(format!("Basic {pair}")))
}

/// Returns whether the agent works in the subdirectory `tepui`. It does so in the work directory of a
/// Mesos agent, whose sandboxes it would otherwise garbage-collect. Release 1bcbccf used such a
/// directory directly; an agent whose only checkpoints are there stays, or it would lose its tasks.
fn uses_subdirectory(work_dir: &Path) -> bool {
    let has = |path: &str| work_dir.join(path).exists();
    has("meta/slaves") && (has("tepui/meta/checkpoint.log") || !has("meta/checkpoint.log"))
}

/// An address of documentation, to which nothing is sent.
const ELSEWHERE: &str = "192.0.2.1:9";

/// Absolute path of `--work_dir`, which is made unless the flags are only to be checked.
fn work_dir(given: Option<&Path>, only_check: bool) -> Result<PathBuf> {
    let mut folder = given.context("--work_dir is required")?.to_owned();
    if uses_subdirectory(&folder) {
        folder.push("tepui");
    }
    let shown = folder.display().to_string();
    if only_check {
        return std::path::absolute(folder).with_context(|| format!("--work_dir: {shown}"));
    }
    // Tasks reach their sandboxes through it.
    tepui_beneath::shared_folder(&folder)
        .with_context(|| format!("--work_dir: {shown} cannot be made"))?;
    folder
        .canonicalize()
        .with_context(|| format!("--work_dir: {shown}"))
}

impl Settings {
    /// Checks how the flags go together; makes the work folder. What is wrong is written down, and
    /// replaced by something that lets the search for more go on: with problems the settings are
    /// good for nothing else.
    pub(crate) fn read(parsed: Parsed<Flags>, wrong: &mut Problems) -> Settings {
        let Parsed {
            flags,
            mut start,
            problems,
        } = parsed;
        for problem in problems {
            wrong.check(Err(problem));
        }
        // It is taken, and changes nothing.
        let _ = flags.strict;
        let work_dir = work_dir(flags.work_dir.as_deref(), start.common.check);
        let work_dir = wrong.or(work_dir, PathBuf::new());
        let masters = flags.master.as_deref().context("--master is required");
        let masters = masters.and_then(|it| Detector::parse(it, flags.zk_session_timeout));
        // The disk is that of the nearest folder that there is.
        let disk = work_dir.ancestors().find(|it| it.exists());
        let resources = resources::total(
            flags.resources.as_deref(),
            &flags.default_role,
            disk.unwrap_or(Path::new("/")),
        );
        let accounts = Accounts::new(
            named!(flags.http_credentials),
            &[
                (named!(flags.authenticate_http_readonly), Realm::ReadOnly),
                (named!(flags.authenticate_http_readwrite), Realm::ReadWrite),
            ],
        );
        let accounts = accounts.certified(tls::asked(&start.common));
        accounts.show(&mut start.shown);
        let reload = Reload::default();
        let tls = tls::port(&start.common, &reload);
        let to_masters = tls::client(&start.common);
        let (own, files) = (flags.clone(), flags.credential.iter().cloned().collect());
        let authorization = reload.live("--credential", files, move || authorization(&own));
        let authority = accounts.live(&reload);
        let rules = acl_file::live(flags.acls.as_ref(), Operators::Everybody, &reload);
        Settings {
            listen: SocketAddr::new(flags.ip, flags.port),
            masters: wrong.or(masters, Detector::Named(Vec::new())),
            authorization: wrong.or(authorization, Live::fixed(None)),
            authority: wrong.or(authority, Live::fixed(Authority::open())),
            accounts,
            tls: wrong.or(tls, None),
            tls_ca_file: start.common.tls_ca_file.clone(),
            to_masters: wrong.or(to_masters, None),
            rules: wrong.or(rules, Live::fixed(Rules::default())),
            reload,
            resources: wrong.or(resources, Resources::default()),
            // A zero would look without end.
            estimate_interval: flags
                .oversubscribed_resources_interval
                .max(Duration::from_millis(100)),
            // As above.
            disk_watch: flags.disk_watch_interval.max(Duration::from_millis(100)),
            work_dir,
            flags,
            start,
        }
    }

    /// Where masters find it. An agent that comes back from elsewhere is another one to them, and its tasks end: so it is
    /// where it was, as long as the machine has that address, whichever masters there are and whether names are served.
    fn own_ip(&self) -> IpAddr {
        let file = self.work_dir.join("address");
        let known = std::fs::read_to_string(&file).ok();
        let known = known.and_then(|it| it.trim().parse::<IpAddr>().ok());
        if let Some(known) = known.filter(|it| is_local(*it) && !it.is_loopback()) {
            return known;
        }
        // Without masters that can be asked for, the way to anybody else.
        let found = own_ip(&self.masters.routes()).or_else(|| own_ip(&[ELSEWHERE.to_owned()]));
        let found = found.unwrap_or(Ipv4Addr::LOCALHOST.into());
        if !found.is_loopback() {
            self.remember("address", &found.to_string());
        }
        found
    }

    /// The same for its name, which depends on whether names are served at its start.
    fn own_hostname(&self, told: IpAddr) -> String {
        let is_advertised = self.flags.advertise_ip.is_some();
        let name = own_hostname(told, is_advertised);
        if !is_advertised {
            return name;
        }
        let known = std::fs::read_to_string(self.work_dir.join("hostname")).unwrap_or_default();
        let possible = [told.to_string(), own_hostname(told, false)];
        if possible.contains(&known) {
            return known;
        }
        self.remember("hostname", &name);
        name
    }

    fn remember(&self, file: &str, text: &str) {
        if let Err(error) = std::fs::write(self.work_dir.join(file), text) {
            tracing::warn!(%error, file, "who this agent is cannot be written down");
        }
    }

    /// Who this agent is, now that its port is known.
    pub(crate) fn at(&self, bound: SocketAddr) -> Identity {
        let flags = &self.flags;
        let told = flags
            .advertise_ip
            .unwrap_or_else(|| match bound.ip().is_unspecified() {
                true => self.own_ip(),
                false => bound.ip(),
            });
        let address = SocketAddr::new(told, flags.advertise_port.unwrap_or(bound.port()));
        let hostname = match &flags.hostname {
            Some(name) => name.clone(),
            None if bound.ip().is_unspecified() && flags.hostname_lookup => self.own_hostname(told),
            None => told.to_string(),
        };
        Identity { address, hostname }
    }

    /// What the machine is started with.
    pub(crate) fn options(&self, identity: &Identity) -> Options {
        let info = wire::AgentInfo {
            hostname: identity.hostname.clone(),
            port: Some(identity.address.port().into()),
            resources: self.resources.to_wire(),
            attributes: self.flags.attributes.0.to_wire(),
            domain: self.flags.domain.clone(),
            ..Default::default()
        };
        Options {
            info,
            address: identity.address.to_string(),
            version: version::MESOS.to_owned(),
            capabilities: CAPABILITIES.iter().map(|it| (*it).to_owned()).collect(),
            boot_id: boot_id(),
            pid: std::process::id(),
            intervals: Intervals {
                // A zero would register without end.
                registration_backoff: self
                    .flags
                    .registration_backoff_factor
                    .max(Duration::from_millis(10)),
                executor_registration: self.flags.executor_registration_timeout,
                executor_reregistration: self.flags.executor_reregistration_timeout,
                executor_shutdown: self.flags.executor_shutdown_grace_period,
                ..Intervals::default()
            },
            measured: resources::measured(self.flags.resources.as_deref()),
            reconfiguration_additive: self.flags.reconfiguration_policy
                == Reconfiguration::Additive,
        }
    }

    /// Whether what tasks need to run is there, as far as it was asked for.
    ///
    /// # Errors
    /// It is not.
    pub(crate) fn programs(&self) -> Result<()> {
        let flags = &self.flags;
        docker_config(flags.docker_config.as_ref())?;
        devices(flags.allowed_devices.as_ref())?;
        if flags.containerizers.process && !flags.containerizers.docker_optional {
            shim(flags.launcher_dir.as_deref())?;
        }
        Ok(())
    }

    /// Disks beside that of the work folder on which tasks have volumes.
    fn disks(&self) -> Vec<PathBuf> {
        let disks = self.resources.iter().filter_map(|it| it.disk.as_ref());
        let sources = disks.filter_map(|it| it.source.as_ref());
        let roots = sources.filter_map(|it| Some(self.work_dir.join(it.root()?)));
        let roots: BTreeSet<PathBuf> = roots.collect();
        roots.into_iter().collect()
    }

    /// The containerizer's settings.
    ///
    /// # Errors
    /// The folder of its state cannot be made, or the shim is nowhere.
    pub(crate) fn containerizer(&self, identity: &Identity) -> Result<containerizer::Config> {
        let flags = &self.flags;
        let wanted = flags.containerizers;
        let (runtime_dir, in_memory) = match &flags.runtime_dir {
            // Where one of Mesos has its own.
            Some(folder) if !folder.join("containers").exists() => {
                (claim(folder.clone(), &self.work_dir)?, false)
            }
            _ => (self.work_dir.join("runtime"), true),
        };
        let owner = containerizer::ownership_label::of(&self.work_dir)?;
        let mut config = containerizer::Config::new(runtime_dir, owner);
        config.legacy_owner = containerizer::ownership_label::read_legacy(&self.work_dir)?;
        config.in_memory = in_memory;
        config.hostname = Some(identity.hostname.clone());
        let enable_cfs = flags.cgroups_enable_cfs;
        config.docker = match wanted.docker {
            true => Some(containerizer::DockerConfig {
                socket: flags.docker_socket.clone(),
                sandbox_directory: flags.sandbox_directory.clone(),
                registry_config: docker_config(flags.docker_config.as_ref())?,
                login: std::env::home_dir().map(|it| it.join(".docker/config.json")),
                enable_cfs,
                kill_orphans: flags.docker_kill_orphans,
                ..Default::default()
            }),
            false => None,
        };
        let shim = match wanted.process {
            true => match shim(flags.launcher_dir.as_deref()) {
                Ok(shim) => Some(shim),
                // Docker alone may do, when nobody asked for more; if not, the containerizer says
                // what is in the way of processes.
                Err(error) if wanted.docker_optional => {
                    tracing::warn!(
                        problem = format!("{error:#}"),
                        "looking for tepui-shim in PATH"
                    );
                    Some("tepui-shim".into())
                }
                Err(error) => return Err(error),
            },
            false => None,
        };
        let devices = devices(flags.allowed_devices.as_ref())?;
        config.process = shim.map(|shim| containerizer::ProcessConfig {
            shim,
            cgroups_hierarchy: Some(flags.cgroups_hierarchy.clone()),
            cgroups_root: flags.cgroups_root.clone(),
            enable_cfs,
            limit_swap: flags.cgroups_limit_swap,
            devices,
            switch_user: flags.switch_user,
            disks: self.disks(),
            ..Default::default()
        });
        let home = &flags.frameworks_home;
        config.frameworks_home = (!home.is_empty()).then(|| home.into());
        if flags.enforce_container_disk_quota {
            config.disk_watch = Some(flags.container_disk_watch_interval);
        }
        Ok(config)
    }
}

/// What `--allowed_devices` names.
///
/// # Errors
/// A device is not there, or its entry allows nothing.
fn devices(list: Option<&DeviceWhitelist>) -> Result<Vec<Device>> {
    let entries = list.iter().flat_map(|it| &it.allowed_devices).enumerate();
    let devices = entries.map(|(at, entry)| {
        let problem = |what: &str| format!("--allowed_devices: allowed_devices[{at}].{what}");
        let (device, access) = (&entry.device, &entry.access);
        let access = Access {
            read: access.read(),
            write: access.write(),
            mknod: access.mknod(),
        };
        let is_any = access != Access::default();
        ensure!(is_any, problem("access: say read, write or both"));
        if let Some(path) = &device.path {
            let found = Device::of_node(Path::new(path), access);
            return found.with_context(|| problem(&format!("device.path: {path}")));
        }
        let number = device.number.as_ref();
        let number = number.with_context(|| problem("device: say its path or its number"))?;
        let part = |number: u64| u32::try_from(number).with_context(|| problem("device.number"));
        Ok(Device {
            // As with Mesos, only a path tells of a block device.
            is_block: false,
            major: part(number.major_number)?,
            minor: Some(part(number.minor_number)?),
            access,
        })
    });
    devices.collect()
}

/// Makes a `--runtime_dir` ours: an agent ends what it finds there and does not know, so two of
/// them must never share one.
///
/// # Errors
/// It is another agent's.
fn claim(folder: PathBuf, work_dir: &Path) -> Result<PathBuf> {
    let problem = || format!("--runtime_dir: {}", folder.display());
    std::fs::create_dir_all(&folder).with_context(problem)?;
    let file = folder.join("work_dir");
    let owner = std::fs::read(&file).unwrap_or_default();
    let owner = Path::new(OsStr::from_bytes(&owner));
    ensure!(
        owner == work_dir || !owner.is_absolute() || !owner.exists(),
        "--runtime_dir: {} belongs to the agent with --work_dir={}; give each agent its own",
        folder.display(),
        owner.display()
    );
    std::fs::write(&file, work_dir.as_os_str().as_bytes()).with_context(problem)?;
    Ok(folder)
}

/// `--docker_config`: the JSON itself, or a path of a file with it.
fn docker_config(given: Option<&Secret>) -> Result<Option<String>> {
    match given.map(|it| it.0.as_str()) {
        None => Ok(None),
        Some(text) if text.trim_start().starts_with('{') => Ok(Some(text.to_owned())),
        Some(path) => std::fs::read_to_string(path)
            .map(Some)
            .with_context(|| format!("--docker_config: {path} cannot be read")),
    }
}

/// Where `tepui-shim` is: in the folder of `--launcher_dir`, or beside this program. The flag may
/// come from an installation of Mesos, and name the folder of its programs.
fn shim(folder: Option<&Path>) -> Result<PathBuf> {
    const NAME: &str = "tepui-shim";
    let program = std::env::current_exe().context("the path of this program")?;
    // Test programs lie a folder below the others.
    let beside = program.ancestors().skip(1).take(2);
    let mut candidates = folder.into_iter().chain(beside).map(|it| it.join(NAME));
    let found = candidates.find(|it| it.is_file()).with_context(|| {
        let named = folder.map(|it| format!("in --launcher_dir={} nor ", it.display()));
        format!(
            "{NAME} is not {}beside {}: name its folder with --launcher_dir, or run tasks as \
             containers alone, with --containerizers=docker",
            named.unwrap_or_default(),
            program.display()
        )
    })?;
    if let Some(folder) = folder.filter(|it| !found.starts_with(it)) {
        let folder = folder.display().to_string();
        let found = found.display().to_string();
        tracing::warn!(
            folder,
            found,
            "--launcher_dir has no {NAME}: another one is taken"
        );
    }
    found.canonicalize().context("--launcher_dir")
}

/// Changes with every boot of the machine.
fn boot_id() -> String {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::TABLE;

    fn settings(arguments: &[&str]) -> Result<Settings, String> {
        let folder = tempfile::tempdir().unwrap();
        let work_dir = format!("--work_dir={}", folder.path().display());
        let mut all = vec![work_dir.as_str()];
        all.extend_from_slice(arguments);
        let parsed = TABLE.parse(all, [], None).unwrap();
        let mut wrong = Problems::default();
        let settings = Settings::read(parsed, &mut wrong);
        let finished = wrong.finish().map_err(|error| error.to_string());
        finished.map(|()| settings)
    }

    #[test]
    fn who_the_agent_is() {
        let settings = settings(&["--master=127.0.0.1:5050", "--advertise_port=99"]).unwrap();
        let identity = settings.at("127.0.0.1:5051".parse().unwrap());
        assert_eq!(identity.address.to_string(), "127.0.0.1:99");
        assert_eq!(identity.hostname, "127.0.0.1");
        let everywhere = settings.at("0.0.0.0:5051".parse().unwrap());
        assert_eq!(everywhere.address.ip(), Ipv4Addr::LOCALHOST);
    }

    fn create_file(path: &Path, content: &str) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[test]
    fn the_containerizer_gets_the_legacy_owner() {
        let folder = tempfile::tempdir().unwrap();
        create_file(&folder.path().join("meta/owner"), "5f0e-11");
        let settings = Settings {
            work_dir: folder.path().to_owned(),
            ..settings(&["--master=127.0.0.1:5050", "--containerizers=docker"]).unwrap()
        };
        let identity = settings.at("127.0.0.1:5051".parse().unwrap());
        let config = settings.containerizer(&identity).unwrap();
        assert_eq!(config.legacy_owner.as_deref(), Some("5f0e-11"));
    }

    #[test]
    fn in_a_mesos_work_dir_the_agent_stays_with_its_checkpoints() {
        let folder = tempfile::tempdir().unwrap();
        let top = folder.path().canonicalize().unwrap();
        for (file, expected) in [
            ("meta/slaves/latest", top.join("tepui")),
            ("meta/checkpoint.log", top.clone()),
            ("tepui/meta/checkpoint.log", top.join("tepui")),
        ] {
            create_file(&top.join(file), "");
            assert_eq!(work_dir(Some(&top), false).unwrap(), expected, "{file}");
        }
    }

    #[test]
    fn a_runtime_dir_has_one_agent() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let (ours, theirs) = (at("ours"), at("theirs"));
        std::fs::create_dir(&ours).unwrap();
        std::fs::create_dir(&theirs).unwrap();
        for _ in 0..2 {
            assert_eq!(claim(at("run"), &ours).unwrap(), at("run"));
        }
        let error = claim(at("run"), &theirs).unwrap_err().to_string();
        assert!(error.contains(ours.to_str().unwrap()), "{error}");
        // An agent that moved, or was given up.
        std::fs::remove_dir(&ours).unwrap();
        claim(at("run"), &theirs).unwrap();
    }

    #[test]
    fn flags_that_cannot_be_used_are_named() {
        for (flag, name) in [
            ("--master=zk://x", "--master"),
            ("--master=x/y", "--master"),
            ("--ip=x", "--ip"),
            ("--port=70000", "--port"),
            ("--resources=cpus", "--resources"),
            ("--attributes=x", "--attributes"),
            ("--containerizers=rkt", "--containerizers"),
            ("--recover=x", "--recover"),
            ("--reconfiguration_policy=x", "--reconfiguration_policy"),
            ("--gc_disk_headroom=2", "--gc_disk_headroom"),
            ("--domain={", "--domain"),
            (
                "--executor_environment_variables=[]",
                "--executor_environment_variables",
            ),
            ("--credential=/nowhere", "--credential"),
            ("--authenticate_http_readonly", "--http_credentials"),
            ("--isolation=linux/seccomp", "--isolation"),
        ] {
            let mut all = vec![flag];
            if !flag.starts_with("--master") {
                all.push("--master=127.0.0.1:5050");
            }
            let error = settings(&all).unwrap_err();
            assert!(error.contains(name), "{flag}: {error}");
        }
    }
}
