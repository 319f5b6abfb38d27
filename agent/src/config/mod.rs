//! Agent settings, derived from the flags and validated once at startup.

mod containers;

use crate::{
    checkpoint, first_start,
    flags::AgentFlags,
    image_flags, isolation_flags,
    overrides::Overrides,
    own_cgroup::{OwnCgroup, ResourceLimits, TaskPlacement},
    resources,
    shell::detector::MasterDetector,
};
use anyhow::{Context, Result, anyhow, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_agent_machine::{
    AgentOptions, DeparturePolicy,
    input::AgentTimeouts,
    model::{Resources, attribute::Attributes, time::WallTime, wire},
};
use tepui_containerizer as containerizer;
use tepui_protocol::link;
use tepui_service::{
    auth::{
        BasicAuthenticator, Realm,
        acls::{Authorizer, EnforcedBy, OperatorSet},
        parse_credential,
    },
    flags::{ParsedFlags, StartupInfo},
    named,
    observability::{
        system::{default_hostname, detect_own_ip, is_local},
        version,
    },
    reload::{Reloadable, Reloader},
    security::{
        accounts::AuthConfig,
        acl_file,
        tls::{self, ListenerTls},
    },
    startup_errors::StartupErrors,
    text_file,
};
use tokio::sync::Notify;

/// The agent's capabilities, as names of `mesos.v1.AgentInfo.Capability.Type`.
pub(crate) const CAPABILITIES: &[&str] = &[
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
    // Tepui-specific.
    "TEPUI_CUSTOM_EXECUTOR",
    "TEPUI_DEFAULT_EXECUTOR",
];

/// Validated startup configuration of the agent.
#[derive(Debug, Clone)]
pub(crate) struct AgentSettings {
    /// Listen address.
    pub(crate) listen: SocketAddr,
    /// Absolute path of the directory for sandboxes and state.
    pub(crate) work_dir: PathBuf,
    /// How masters are discovered.
    pub(crate) masters: MasterDetector,
    /// Value of the `Authorization` header sent to masters.
    pub(crate) authorization: Reloadable<Option<String>>,
    /// Reloads settings when their files change.
    pub(crate) reload: Reloader,
    /// TLS configuration of the listener, if enabled.
    pub(crate) tls: Option<ListenerTls>,
    /// CA file that verifies the certificates of masters and agents.
    pub(crate) tls_ca_file: Option<PathBuf>,
    /// TLS configuration for connections to masters; plaintext if `None`.
    pub(crate) master_tls: Option<tepui_tls::Client>,
    /// Whether other hosts can use the agent API, which runs commands, without authentication.
    pub(crate) is_open: bool,
    /// Authenticates HTTP clients.
    pub(crate) authenticator: Reloadable<BasicAuthenticator>,
    /// The authentication settings from the flags.
    pub(crate) auth_config: AuthConfig,
    /// The ACLs from `--acls`.
    pub(crate) authorizer: Reloadable<Authorizer>,
    /// Total resources at startup.
    pub(crate) resources: Resources,
    /// Attributes at startup.
    pub(crate) attributes: Attributes,
    /// What `tepui agent set` has changed in those two.
    pub(crate) overrides: Overrides,
    /// Asks the process to restart the agent, if it can.
    pub(crate) restart: Option<Arc<Notify>>,
    /// Whether process tasks stay in the agent's own cgroup.
    inherits_cgroup: bool,
    /// Defaults and limits for the isolation of tasks.
    isolation: containerizer::IsolationConfig,
    /// The host's GPUs and cores.
    pub(crate) hardware: crate::hardware::HostHardware,
    /// Whether the agent has GPUs that no flag declares.
    has_detected_gpus: bool,
    /// Settings of the `network/ports` isolator, if it is enabled.
    port_watch: Option<containerizer::PortWatchConfig>,
    /// Interval between oversubscription estimates.
    pub(crate) estimate_interval: Duration,
    /// Interval between disk usage checks.
    pub(crate) disk_watch_interval: Duration,
    /// Agent-specific flags.
    pub(crate) flags: AgentFlags,
    /// Flags common to all binaries, and other startup information.
    pub(crate) startup_info: StartupInfo,
}

/// The agent's advertised address and host name, known once its port is bound.
#[derive(Debug, Clone)]
pub(crate) struct AgentIdentity {
    /// Address at which masters and frameworks reach the agent.
    pub(crate) address: SocketAddr,
    /// Host name reported to masters.
    pub(crate) hostname: String,
}

/// Builds the `Authorization` header from `--credential`.
fn authorization_header(flags: &AgentFlags) -> Result<Option<String>> {
    let Some(path) = &flags.credential else {
        return Ok(None);
    };
    let display_path = path.display();
    let text = text_file::read(path)
        .with_context(|| format!("--credential: cannot read {display_path}"))?;
    let (principal, secret) =
        parse_credential(&text).with_context(|| format!("--credential: {display_path}"))?;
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

/// A documentation address (TEST-NET-1), used only to look up the default route. Nothing is sent to
/// it.
const ROUTE_PROBE_ADDR: &str = "192.0.2.1:9";

/// Returns the absolute path of `--work_dir`, and creates the directory unless `check_only` is set.
fn resolve_work_dir(flag_value: Option<&Path>, check_only: bool) -> Result<PathBuf> {
    let mut dir = flag_value.context("--work_dir is required")?.to_owned();
    if uses_subdirectory(&dir) {
        dir.push("tepui");
    }
    let display_path = dir.display().to_string();
    if check_only {
        return std::path::absolute(dir).with_context(|| format!("--work_dir: {display_path}"));
    }
    // Tasks must be able to traverse it to reach their sandboxes.
    tepui_safe_fs::create_shared_dir(&dir)
        .with_context(|| format!("--work_dir: cannot create {display_path}"))?;
    dir.canonicalize()
        .with_context(|| format!("--work_dir: {display_path}"))
}

/// Resolves `--cgroups_inherit`, and rejects the flags that need a cgroup for each task.
fn inherits_cgroup(flags: &AgentFlags) -> Result<bool> {
    let has_root = flags.cgroups_root.is_some();
    let is_slurm_job = || OwnCgroup::read(&flags.cgroups_hierarchy).is_slurm_job();
    let inherits = flags.cgroups_inherit;
    let inherits = inherits.unwrap_or_else(|| !has_root && is_slurm_job());
    for (flag, is_set) in [
        ("cgroups_root", &has_root),
        named!(flags.cgroups_enable_cfs),
        named!(flags.cgroups_limit_swap),
    ] {
        ensure!(
            !(inherits && flags.containerizers.process && *is_set),
            "--{flag}: tasks have no cgroups of their own with --cgroups_inherit, the default in a \
             Slurm job; remove the flag, or set --cgroups_inherit=false"
        );
    }
    Ok(inherits)
}

impl AgentSettings {
    /// Validates the flags and creates the work directory. Invalid values are recorded in `errors`
    /// and replaced by placeholders, so that all errors are reported at once. If there are errors,
    /// the result must not be used to start an agent.
    pub(crate) fn from_flags(
        parsed: ParsedFlags<AgentFlags>,
        errors: &mut StartupErrors,
    ) -> AgentSettings {
        AgentSettings::build(parsed, None, errors)
    }

    /// Returns the settings of the same flags with other overrides, or else with the saved ones.
    ///
    /// # Errors
    /// They are invalid together.
    pub(crate) fn with_overrides(&self, overrides: Option<Overrides>) -> Result<AgentSettings> {
        let parsed = ParsedFlags {
            flags: self.flags.clone(),
            startup: self.startup_info.clone(),
            errors: Vec::new(),
        };
        let mut errors = StartupErrors::default();
        let settings = AgentSettings::build(parsed, overrides, &mut errors);
        errors.finish()?;
        Ok(settings)
    }

    fn build(
        parsed: ParsedFlags<AgentFlags>,
        overrides: Option<Overrides>,
        errors: &mut StartupErrors,
    ) -> AgentSettings {
        let ParsedFlags {
            flags,
            startup: mut startup_info,
            errors: parse_errors,
        } = parsed;
        for error in parse_errors {
            errors.check(Err(error));
        }
        // `--strict` is accepted but has no effect.
        let _ = flags.strict;
        // The flag parser has already run the command and set `flags.ip`.
        let _ = flags.ip_discovery_command;
        let work_dir = resolve_work_dir(flags.work_dir.as_deref(), startup_info.common.check);
        let work_dir = errors.unwrap_or(work_dir, PathBuf::new());
        let masters = flags.master.as_ref().context("--master is required");
        let masters = masters.and_then(|it| MasterDetector::parse(&it.0, flags.zk_session_timeout));
        // The work directory may not exist yet, so measure the disk of its nearest existing
        // ancestor.
        let disk = work_dir.ancestors().find(|it| it.exists());
        let resources = resources::total_resources(
            Some(&flags.resources.0),
            &flags.default_role,
            disk.unwrap_or(Path::new("/")),
            ResourceLimits::default(),
        );
        let hardware = crate::hardware::HostHardware::detect(&flags);
        let resources = resources.and_then(|total| hardware.complete(total, &flags));
        // `--check` may run as a user who cannot read the work directory.
        let is_readable =
            work_dir.is_absolute() && std::fs::read_dir(work_dir.join("meta")).is_ok();
        let overrides = match overrides {
            None if is_readable => Overrides::load(&work_dir, &flags),
            given => Ok(given.unwrap_or_default()),
        };
        let overrides = errors.unwrap_or(overrides, Overrides::default());
        let resources =
            resources.and_then(|it| overrides.apply_to_resources(it, &flags.default_role));
        let attributes = overrides.apply_to_attributes(&hardware.describe(&flags));
        for (flag, value) in [named!(flags.idle_timeout), named!(flags.lifetime)] {
            if value.is_some_and(|it| it < Duration::from_secs(1)) {
                errors.check(Err(anyhow!(
                    "--{flag}: must be at least 1secs; omit the flag to disable it"
                )));
            }
        }
        if let (Some(devices), Ok(resources)) = (&flags.nvidia_gpu_devices, &resources) {
            errors.check(devices.check_count(resources));
        }
        let isolators = startup_info.accepted_values.get("isolation");
        let isolators = isolators.map_or("", |it| it);
        let has_detected_gpus = resources.as_ref().is_ok_and(|it| it.gpus().is_some())
            && !resources::listed_names(&flags.resources.0)
                .iter()
                .any(|it| it == "gpus")
            && !overrides.has_resource("gpus")
            && flags.nvidia_gpu_devices.is_none()
            && !isolators.contains("gpu/nvidia");
        let port_watch = resources.as_ref().map_or(Ok(None), |it| {
            isolation_flags::port_watch_config(&flags, isolators, it)
        });
        let port_watch = errors.unwrap_or(port_watch, None);
        let isolation = isolation_flags::isolation_config(&flags, isolators);
        let isolation = errors.unwrap_or(isolation, Default::default());
        let inherits_cgroup = errors.unwrap_or(inherits_cgroup(&flags), false);
        let auth_config = AuthConfig::new(
            named!(flags.http_credentials),
            &[
                (named!(flags.authenticate_http_readonly), Realm::ReadOnly),
                (named!(flags.authenticate_http_readwrite), Realm::ReadWrite),
            ],
        );
        let auth_config =
            auth_config.with_client_certs(tls::client_cert_mode(&startup_info.common));
        auth_config.add_effective_flags(&mut startup_info.display_values);
        let warnings = &mut startup_info.warnings;
        warnings.extend(
            flags
                .attributes
                .warnings()
                .chain(flags.resources.warnings()),
        );
        warnings.extend(
            flags
                .acls
                .iter()
                .flat_map(|acls| acls.warnings(EnforcedBy::Agent)),
        );
        errors.check(image_flags::validate(&flags));
        warnings.extend(image_flags::warnings(&flags));
        warnings.extend(flags.image_gc_config.iter().filter_map(|it| it.warning()));
        let is_open =
            !flags.ip.to_canonical().is_loopback() && !auth_config.requires_auth(Realm::ReadWrite);
        if is_open {
            // `docker/entrypoint.sh` looks for "the agent is open" in the output of `--check`.
            warnings.push(format!(
                "--ip={}: the agent is open: its API, which runs commands on this host, requires no \
                 authentication; set --http_credentials and --authenticate_http_readwrite",
                flags.ip
            ));
        }
        let reload = Reloader::default();
        let tls = tls::listener_config(&startup_info.common, &reload);
        let master_tls = tls::client_config(&startup_info.common);
        let (flags_copy, files) = (flags.clone(), flags.credential.iter().cloned().collect());
        let authorization = reload.watch("--credential", files, move || {
            authorization_header(&flags_copy)
        });
        let authenticator = auth_config.load_live(&reload);
        let authorizer = acl_file::load(
            flags.acls.as_ref(),
            EnforcedBy::Agent,
            OperatorSet::All,
            &reload,
        );
        AgentSettings {
            listen: SocketAddr::new(flags.ip, flags.port),
            masters: errors.unwrap_or(masters, MasterDetector::Static(Vec::new())),
            authorization: errors.unwrap_or(authorization, Reloadable::fixed(None)),
            authenticator: errors.unwrap_or(
                authenticator,
                Reloadable::fixed(BasicAuthenticator::disabled()),
            ),
            auth_config,
            is_open,
            tls: errors.unwrap_or(tls, None),
            tls_ca_file: startup_info.common.tls_ca_file.clone(),
            master_tls: errors.unwrap_or(master_tls, None),
            authorizer: errors.unwrap_or(authorizer, Reloadable::fixed(Authorizer::default())),
            reload,
            resources: errors.unwrap_or(resources, Resources::default()),
            attributes: errors.unwrap_or(attributes, Attributes::default()),
            overrides,
            restart: None,
            inherits_cgroup,
            isolation,
            hardware,
            has_detected_gpus,
            port_watch,
            // A zero interval would busy-loop.
            estimate_interval: flags
                .oversubscribed_resources_interval
                .max(Duration::from_millis(100)),
            // A zero interval would busy-loop.
            disk_watch_interval: flags.disk_watch_interval.max(Duration::from_millis(100)),
            work_dir,
            flags,
            startup_info,
        }
    }

    /// Lowers the detected resources to the limits of the agent's cgroup. `records` are the agent's
    /// checkpoints.
    ///
    /// # Errors
    /// Fails if the limits cannot be saved or loaded.
    pub(crate) fn apply_cgroup_limits(&mut self, records: &[link::Record]) -> Result<()> {
        let flags = &self.flags;
        let can_use_docker = rustix::fs::access(&flags.docker_socket, rustix::fs::Access::WRITE_OK);
        let placement = if self.inherits_cgroup {
            TaskPlacement::default()
        } else {
            TaskPlacement {
                docker: flags.containerizers.docker && can_use_docker.is_ok(),
                own_cgroups: containerizer::users::is_root(),
            }
        };
        let detect = || OwnCgroup::read(&flags.cgroups_hierarchy).limits(placement);
        let limits = first_start::resource_limits(&self.work_dir, records, detect)?;
        if limits != ResourceLimits::default() {
            tracing::info!(
                cpus = limits.cpus,
                mem = limits.memory_mb,
                "detecting resources within the limits of the agent's cgroup; --resources \
                 overrides them"
            );
            let (text, role) = (Some(flags.resources.0.as_str()), &flags.default_role);
            let total = resources::total_resources(text, role, &self.work_dir, limits)?;
            let total = self.hardware.complete(total, &self.flags)?;
            self.resources = self.overrides.apply_to_resources(total, role)?;
        }
        Ok(())
    }

    /// Checks the resources and attributes against the checkpoints, even of a running agent.
    ///
    /// # Errors
    /// Names what may not change.
    pub(crate) fn check_reconfiguration(&mut self) -> Result<()> {
        let records = checkpoint::peek(&self.work_dir);
        if !first_start::has_id(&records) {
            return Ok(());
        }
        self.apply_cgroup_limits(&records)?;
        let options = self.machine_options(&AgentIdentity {
            address: self.listen,
            hostname: String::new(),
        });
        tepui_agent_machine::check_reconfiguration(&records, options).map_err(anyhow::Error::msg)
    }

    /// Returns when the agent leaves on its own. A new lifetime starts `now`.
    ///
    /// # Errors
    /// Fails if the lifetime cannot be saved or loaded.
    pub(crate) fn departure_policy(&self, now: WallTime) -> Result<DeparturePolicy> {
        Ok(DeparturePolicy {
            lifetime: first_start::lifetime(&self.work_dir, self.flags.lifetime, now)?,
            idle_timeout: self.flags.idle_timeout,
            ephemeral: self.flags.ephemeral,
        })
    }

    /// Returns the IP address to advertise. Masters treat an agent that returns with another
    /// address as a new one, and its tasks are killed. The saved address is therefore reused as
    /// long as the host still has it, regardless of the current masters and of whether DNS is
    /// available.
    fn resolve_own_ip(&self) -> IpAddr {
        let file = self.work_dir.join("address");
        let saved = std::fs::read_to_string(&file).ok();
        let saved = saved.and_then(|it| it.trim().parse::<IpAddr>().ok());
        if let Some(saved) = saved.filter(|it| is_local(*it) && !it.is_loopback()) {
            return saved;
        }
        // If no master can be resolved, use the source address of the default route.
        let detected = detect_own_ip(&self.masters.route_probe_addresses())
            .or_else(|| detect_own_ip(&[ROUTE_PROBE_ADDR.to_owned()]));
        let detected = detected.unwrap_or(Ipv4Addr::LOCALHOST.into());
        if !detected.is_loopback() {
            self.persist_identity("address", &detected.to_string());
        }
        detected
    }

    /// Returns the host name to advertise. With `--advertise_ip`, the default depends on whether
    /// DNS is available at startup, so the saved name is reused to keep the agent's identity
    /// stable.
    fn resolve_own_hostname(&self, advertised_ip: IpAddr) -> String {
        let is_advertised = self.flags.advertise_ip.is_some();
        let name = default_hostname(advertised_ip, is_advertised);
        if !is_advertised {
            return name;
        }
        let saved = std::fs::read_to_string(self.work_dir.join("hostname")).unwrap_or_default();
        let candidates = [
            advertised_ip.to_string(),
            default_hostname(advertised_ip, false),
        ];
        if candidates.contains(&saved) {
            return saved;
        }
        self.persist_identity("hostname", &name);
        name
    }

    fn persist_identity(&self, file: &str, text: &str) {
        if let Err(error) = std::fs::write(self.work_dir.join(file), text) {
            tracing::warn!(%error, file, "cannot save the agent's address or host name");
        }
    }

    /// Returns the agent's identity, given the address that its listener is bound to.
    pub(crate) fn identity(&self, bound: SocketAddr) -> AgentIdentity {
        let flags = &self.flags;
        let advertised_ip = flags.advertise_ip.unwrap_or_else(|| {
            if bound.ip().is_unspecified() {
                self.resolve_own_ip()
            } else {
                bound.ip()
            }
        });
        let address = SocketAddr::new(advertised_ip, flags.advertise_port.unwrap_or(bound.port()));
        let hostname = match &flags.hostname {
            Some(name) => name.clone(),
            None if bound.ip().is_unspecified() && flags.hostname_lookup => {
                self.resolve_own_hostname(advertised_ip)
            }
            None => advertised_ip.to_string(),
        };
        AgentIdentity { address, hostname }
    }

    /// Returns the options for the state machine.
    pub(crate) fn machine_options(&self, identity: &AgentIdentity) -> AgentOptions {
        let info = wire::AgentInfo {
            hostname: identity.hostname.clone(),
            port: Some(identity.address.port().into()),
            resources: self.resources.to_wire(),
            attributes: self.attributes.to_wire(),
            domain: self.flags.domain.clone(),
            ..Default::default()
        };
        AgentOptions {
            info,
            address: identity.address.to_string(),
            version: version::MESOS.to_owned(),
            capabilities: (CAPABILITIES.iter().copied())
                .chain(self.has_detected_gpus.then_some("TEPUI_DETECTED_GPUS"))
                .map(str::to_owned)
                .collect(),
            boot_id: boot_id(),
            pid: std::process::id(),
            timeouts: AgentTimeouts {
                // A zero backoff would retry registration in a busy loop.
                registration_backoff: self
                    .flags
                    .registration_backoff_factor
                    .max(Duration::from_millis(10)),
                executor_registration: self.flags.executor_registration_timeout,
                executor_reregistration: self.flags.executor_reregistration_timeout,
                executor_shutdown: self.flags.executor_shutdown_grace_period,
                ..AgentTimeouts::default()
            },
            detected_resources: resources::detected_resource_names(Some(&self.flags.resources.0))
                .into_iter()
                .filter(|it| !self.overrides.has_resource(it))
                .collect(),
            detected_attributes: crate::hardware::detected_attributes(&self.flags),
            reconfiguration_policy: self.flags.reconfiguration_policy.0,
        }
    }
}

/// Returns the kernel's boot ID, which changes with every boot of the host.
fn boot_id() -> String {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::{containers::claim_runtime_dir, *};
    use crate::flags::FLAG_TABLE;

    fn parse_settings(arguments: &[&str]) -> Result<AgentSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        let work_dir = format!("--work_dir={}", dir.path().display());
        let mut all = vec![work_dir.as_str()];
        all.extend_from_slice(arguments);
        let parsed = FLAG_TABLE.parse(all, [], None).unwrap();
        let mut errors = StartupErrors::default();
        let settings = AgentSettings::from_flags(parsed, &mut errors);
        let finished = errors.finish().map_err(|error| error.to_string());
        finished.map(|()| settings)
    }

    #[test]
    fn identity_follows_bound_address_and_advertise_flags() {
        let settings = parse_settings(&["--master=127.0.0.1:5050", "--advertise_port=99"]).unwrap();
        let identity = settings.identity("127.0.0.1:5051".parse().unwrap());
        assert_eq!(identity.address.to_string(), "127.0.0.1:99");
        assert_eq!(identity.hostname, "127.0.0.1");
        let wildcard = settings.identity("0.0.0.0:5051".parse().unwrap());
        assert_eq!(wildcard.address.ip(), Ipv4Addr::LOCALHOST);
    }

    #[test]
    fn registry_is_checked_only_for_the_native_runtime() {
        for (value, is_valid) in [("file:///tmp", true), ("", true), ("hdfs://a/b", false)] {
            let registry = format!("--docker_registry={value}");
            let flags = ["--master=127.0.0.1", &registry, "--image_runtime=native"];
            assert!(parse_settings(&flags[..2]).is_ok(), "{value}");
            assert_eq!(parse_settings(&flags).is_ok(), is_valid, "{value}");
        }
    }

    fn create_file(path: &Path, content: &str) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[test]
    fn the_containerizer_gets_the_legacy_owner() {
        let dir = tempfile::tempdir().unwrap();
        create_file(&dir.path().join("meta/owner"), "5f0e-11");
        let settings = AgentSettings {
            work_dir: dir.path().to_owned(),
            ..parse_settings(&["--master=127.0.0.1:5050", "--containerizers=docker"]).unwrap()
        };
        let identity = settings.identity("127.0.0.1:5051".parse().unwrap());
        let config = settings.containerizer_config(&identity).unwrap();
        assert_eq!(config.legacy_owner.as_deref(), Some("5f0e-11"));
    }

    #[test]
    fn mesos_work_dir_uses_subdirectory_unless_checkpoints_are_at_top_level() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        for (file, expected) in [
            ("meta/slaves/latest", top.join("tepui")),
            ("meta/checkpoint.log", top.clone()),
            ("tepui/meta/checkpoint.log", top.join("tepui")),
        ] {
            create_file(&top.join(file), "");
            assert_eq!(
                resolve_work_dir(Some(&top), false).unwrap(),
                expected,
                "{file}"
            );
        }
    }

    #[test]
    fn runtime_dir_cannot_be_shared() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let (first, second) = (path("ours"), path("theirs"));
        std::fs::create_dir(&first).unwrap();
        std::fs::create_dir(&second).unwrap();
        for _ in 0..2 {
            assert_eq!(claim_runtime_dir(path("run"), &first).unwrap(), path("run"));
        }
        let error = claim_runtime_dir(path("run"), &second)
            .unwrap_err()
            .to_string();
        assert!(error.contains(first.to_str().unwrap()), "{error}");
        // The directory can be claimed once its owner's work directory has been moved or deleted.
        std::fs::remove_dir(&first).unwrap();
        claim_runtime_dir(path("run"), &second).unwrap();
    }

    #[test]
    fn inherited_cgroup_excludes_limits_for_each_task() {
        let flags = ["--master=h", "--cgroups_inherit", "--cgroups_enable_cfs"];
        let error = parse_settings(&flags).unwrap_err();
        assert!(error.contains("--cgroups_inherit=false"), "{error}");
    }

    #[test]
    fn one_flag_at_most_selects_the_checked_ports() {
        let checked = |flags: &[&str]| {
            let common = [
                "--master=h",
                "--isolation=network/ports",
                "--resources=ports:[5-6]",
            ];
            let settings = parse_settings(&[&common, flags].concat());
            settings.map(|it| it.port_watch.unwrap().ranges)
        };
        let own = "--check_agent_port_range_only";
        let listed = "--container_ports_isolated_range=[1-2, 8-9]";
        assert_eq!(checked(&[]).unwrap(), [0..=65535]);
        assert_eq!(checked(&[own]).unwrap(), [5..=6]);
        assert_eq!(checked(&[listed]).unwrap(), [1..=2, 8..=9]);
        assert!(checked(&[own, listed]).unwrap_err().contains("remove one"));
    }

    #[test]
    fn errors_name_the_invalid_flag() {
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
            ("--lifetime=0secs", "--lifetime"),
            ("--lifetime=10", "--lifetime"),
            ("--idle_timeout=10ms", "--idle_timeout"),
            (
                "--executor_environment_variables=[]",
                "--executor_environment_variables",
            ),
            ("--credential=/nowhere", "--credential"),
            ("--authenticate_http_readonly", "--http_credentials"),
            ("--isolation=disk/xfs", "--isolation"),
            ("--volume_gid_range=[0-9]", "are reserved"),
            ("--enforce_container_ports", "add network/ports"),
            ("--container_ports_isolated_range=[1-70000]", "up to 65535"),
            ("--container_ports_isolated_range=[2-1]", "expected ranges"),
            ("--seccomp_profile_name=p", "--seccomp_config_dir"),
            ("--seccomp_config_dir=/nowhere", "--seccomp_config_dir"),
            ("--nvidia_gpu_devices=0,0", "listed twice"),
            ("--nvidia_gpu_devices=0,1,2,3,4,5,6,7,8", "add gpus:9"),
            (
                r#"--allowed_capabilities={"capabilities":["FLY"]}"#,
                "capabilities",
            ),
            (
                r#"--default_container_info={"type":"DOCKER"}"#,
                "must be MESOS",
            ),
        ] {
            let mut all = vec![flag];
            if !flag.starts_with("--master") {
                all.push("--master=127.0.0.1:5050");
            }
            let error = parse_settings(&all).unwrap_err();
            assert!(error.contains(name), "{flag}: {error}");
        }
    }
}
