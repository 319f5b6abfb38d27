//! The top-level fields of an app as submitted: their types, parsers and defaults.

use super::{
    KILL_SELECTIONS, ParseLimits, UNHEALTHY_STRATEGIES, autoscale, checks, container, extensions,
    fetch_parser, is_valid_executor, network_parser, parse_env_value, parse_executor_resources,
    parse_ip_address, parse_priority, parse_residency, parse_resource_limits, parse_secret,
    parse_unreachable_strategy, parse_upgrade_strategy, parse_version, parse_version_info,
    port_definition_parser,
};
use crate::{
    PathId, Version,
    definition::{
        App, Autoscale, EnvValue, ExecutorResources, FetchUri, KillSelection, LaunchBackoffConfig,
        Network, PortDefinition, PreDeploy, ReadinessCheck, ResourceLimits, Route,
        UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy, VersionInfo,
        build::{DEFAULT_CPUS, DEFAULT_MEM},
        draft::{
            CheckDraft, ContainerDraft, HealthCheckDraft, LegacyIpAddress, LimitsDraft,
            VolumeKindDraft,
        },
        json::{
            ObjectParser, ParseResult, boolean, bounded_list, integer, list, map_of,
            non_empty_string, non_negative_int, number, one_of, string, string_matching,
        },
    },
};
use std::collections::BTreeMap;
use tepui_framework_machine::files::ConfigFile;
use tepui_workload::hardware::HardwareNeeds;

/// Defines [`AppDraft`] from a list of fields, making each one optional.
macro_rules! draft {
    ($($(#[$about:meta])* $field:ident: $type:ty,)*) => {
        /// The submitted fields of an app. See [`App`] for those not documented here.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub(crate) struct AppDraft {
            $($(#[$about])* pub $field: Option<$type>,)*
        }

        impl AppDraft {
            /// Merges two drafts, taking from `other` the fields that are unset in `self`.
            pub fn with_fallback(self, other: AppDraft) -> AppDraft {
                AppDraft { $($field: self.$field.or(other.$field),)* }
            }
        }
    };
}

draft! {
    id: String,
    cmd: String,
    args: Vec<String>,
    user: String,
    env: BTreeMap<String, EnvValue>,
    instances: u32,
    daemon: bool,
    priority: i32,
    autoscale: Autoscale,
    stateful: bool,
    short_names: bool,
    files: Vec<ConfigFile>,
    pre_deploy: PreDeploy,
    routes: Vec<Route>,
    cpus: f64,
    mem: f64,
    disk: f64,
    gpus: u32,
    cores: u32,
    gpu_model: String,
    gpu_memory: u32,
    custom_resources: BTreeMap<String, f64>,
    resource_limits: LimitsDraft,
    executor: String,
    executor_resources: ExecutorResources,
    constraints: Vec<Vec<String>>,
    accepted_resource_roles: Vec<String>,
    role: String,
    fetch: Vec<FetchUri>,
    /// Legacy form of `fetch`; the file name determines how each URI is handled.
    uris: Vec<String>,
    networks: Vec<Network>,
    /// Legacy IP-per-task settings.
    ip_address: LegacyIpAddress,
    /// Legacy form of `port_definitions`: unnamed service ports.
    ports: Vec<i32>,
    port_definitions: Vec<PortDefinition>,
    require_ports: bool,
    container: ContainerDraft,
    backoff_seconds: u32,
    backoff_factor: f64,
    max_launch_delay_seconds: u32,
    health_checks: Vec<HealthCheckDraft>,
    readiness_checks: Vec<ReadinessCheck>,
    check: CheckDraft,
    kill_grace_seconds: u32,
    dependencies: Vec<String>,
    upgrade: UpgradeStrategy,
    unreachable: UnreachableStrategy,
    unhealthy: UnhealthyStrategy,
    kill_selection: KillSelection,
    labels: BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
    /// Marks the app as resident. The field's contents are discarded.
    residency: (),
    tty: bool,
    /// The version to roll back to. Ignored in a complete definition.
    version: Version,
    /// Read-only for clients; used only in stored records.
    version_info: VersionInfo,
}

pub(super) fn parse_app_fields(
    mut fields: ObjectParser,
    id: Option<String>,
    limits: &ParseLimits,
) -> ParseResult<AppDraft> {
    let mut draft = AppDraft {
        id,
        cmd: fields.optional("cmd", non_empty_string),
        args: fields.optional("args", list(string)),
        user: fields.optional("user", string),
        env: fields.optional("env", map_of(parse_env_value)),
        instances: fields.optional("instances", non_negative_int),
        daemon: fields.optional("daemon", boolean),
        priority: parse_priority(&mut fields),
        autoscale: fields.optional("autoscale", |value| {
            autoscale::parse_autoscale(value, limits)
        }),
        stateful: fields.optional("stateful", boolean),
        short_names: fields.optional("shortNames", boolean),
        files: fields.optional("files", |it| extensions::parse_files(it, limits)),
        pre_deploy: fields.optional("preDeploy", |it| {
            extensions::parse_pre_deploy(it, false, limits)
        }),
        routes: fields.optional("routes", |it| extensions::parse_routes(it, limits)),
        cpus: fields.optional("cpus", number(0.0)),
        mem: fields.optional("mem", number(0.0)),
        disk: fields.optional("disk", number(0.0)),
        gpus: fields.optional("gpus", non_negative_int),
        // As for `priority`, clients may have a meaning of their own for it.
        cores: (fields.optional("cores", |value| Ok(non_negative_int(value).ok()))).flatten(),
        gpu_model: fields.optional("gpuModel", string),
        gpu_memory: fields.optional("gpuMemory", non_negative_int),
        custom_resources: fields.optional("customResources", map_of(number(0.0))),
        resource_limits: fields.optional("resourceLimits", parse_resource_limits),
        executor: fields.optional(
            "executor",
            string_matching(is_valid_executor, "empty, //cmd, or a path"),
        ),
        executor_resources: fields.optional("executorResources", parse_executor_resources),
        constraints: fields.optional(
            "constraints",
            bounded_list(limits.max_constraints, list(string)),
        ),
        accepted_resource_roles: fields.optional("acceptedResourceRoles", list(string)),
        role: fields.optional("role", non_empty_string),
        fetch: fields.optional("fetch", list(fetch_parser(limits.allow_any_name))),
        uris: fields.optional("uris", list(string)),
        networks: fields.optional("networks", list(network_parser(limits.allow_any_name))),
        ip_address: fields.optional("ipAddress", parse_ip_address),
        ports: fields.optional(
            "ports",
            bounded_list(limits.max_ports, integer(i32::MIN.into(), i32::MAX.into())),
        ),
        port_definitions: fields.optional(
            "portDefinitions",
            bounded_list(
                limits.max_ports,
                port_definition_parser(limits.max_port_number),
            ),
        ),
        require_ports: fields.optional("requirePorts", boolean),
        container: fields.optional("container", container::container_parser(limits)),
        backoff_seconds: fields.optional("backoffSeconds", non_negative_int),
        backoff_factor: fields.optional("backoffFactor", number(1.0)),
        max_launch_delay_seconds: fields.optional("maxLaunchDelaySeconds", non_negative_int),
        health_checks: fields.optional(
            "healthChecks",
            bounded_list(limits.max_health_checks, checks::parse_health_check),
        ),
        readiness_checks: fields.optional("readinessChecks", list(checks::parse_readiness_check)),
        check: fields.optional("check", checks::parse_check),
        kill_grace_seconds: fields.optional("taskKillGracePeriodSeconds", non_negative_int),
        dependencies: fields.optional("dependencies", list(string)),
        upgrade: None,
        unreachable: fields.optional("unreachableStrategy", parse_unreachable_strategy),
        unhealthy: fields.optional("unhealthyStrategy", one_of(UNHEALTHY_STRATEGIES)),
        kill_selection: fields.optional("killSelection", one_of(KILL_SELECTIONS)),
        labels: fields.optional("labels", map_of(string)),
        secrets: fields.optional("secrets", map_of(parse_secret)),
        residency: fields.optional("residency", parse_residency),
        tty: fields.optional("tty", boolean),
        version: fields.optional("version", parse_version),
        version_info: fields.optional("versionInfo", parse_version_info),
    };
    let default = draft.default_upgrade();
    draft.upgrade = fields.optional("upgradeStrategy", |it| {
        parse_upgrade_strategy(it, default, limits)
    });
    fields.finish(draft)
}

impl AppDraft {
    /// Returns the upgrade strategy of an app that specifies none.
    pub(in crate::definition) fn default_upgrade(&self) -> UpgradeStrategy {
        use VolumeKindDraft::{Csi, Driver, Persistent};
        let mut volumes = self.container.iter().flat_map(|it| &it.volumes);
        let holds_data =
            volumes.any(|it| matches!(it.kind, Persistent { .. } | Driver { .. } | Csi(_)));
        if holds_data || self.stateful == Some(true) {
            UpgradeStrategy::resident_default()
        } else {
            UpgradeStrategy::default()
        }
    }

    /// An update removes one of these fields with 0 or an empty text.
    pub(in crate::definition) fn hardware(&self) -> HardwareNeeds {
        HardwareNeeds {
            cores: self.cores.filter(|count| *count > 0),
            gpu_model: self.gpu_model.clone().filter(|model| !model.is_empty()),
            gpu_memory: self.gpu_memory.filter(|size| *size > 0),
            custom_resources: self.custom_resources.clone().unwrap_or_default(),
        }
    }

    /// Returns an app with the fields that need only a default.
    pub(in crate::definition) fn into_plain_fields(self) -> App {
        let hardware = self.hardware();
        App {
            id: PathId::new(self.id.as_deref().unwrap_or("/")),
            cmd: self.cmd,
            args: self.args.unwrap_or_default(),
            user: self.user,
            env: self.env.unwrap_or_default(),
            instances: self.instances.unwrap_or(1),
            daemon: self.daemon.unwrap_or_default(),
            priority: self.priority.unwrap_or_default(),
            autoscale: self.autoscale,
            stateful: self.stateful.unwrap_or_default(),
            short_names: self.short_names,
            files: self.files.unwrap_or_default(),
            pre_deploy: self.pre_deploy,
            routes: self.routes.unwrap_or_default(),
            cpus: self.cpus.unwrap_or(DEFAULT_CPUS),
            mem: self.mem.unwrap_or(DEFAULT_MEM),
            disk: self.disk.unwrap_or_default(),
            gpus: self.gpus.unwrap_or_default(),
            hardware,
            resource_limits: self.resource_limits.map(|limits| ResourceLimits {
                cpus: limits.cpus.and_then(Result::ok),
                mem: limits.mem.and_then(Result::ok),
            }),
            executor: self.executor.unwrap_or_default(),
            executor_resources: self.executor_resources,
            accepted_resource_roles: self.accepted_resource_roles,
            role: self.role.unwrap_or_default(),
            fetch: self.fetch.unwrap_or_default(),
            backoff: LaunchBackoffConfig {
                seconds: self.backoff_seconds.unwrap_or(1),
                factor: self.backoff_factor.unwrap_or(1.15),
                max_seconds: self.max_launch_delay_seconds.unwrap_or(300),
            },
            readiness_checks: self.readiness_checks.unwrap_or_default(),
            kill_grace_seconds: self.kill_grace_seconds,
            unhealthy: self.unhealthy.unwrap_or_default(),
            kill_selection: self.kill_selection.unwrap_or_default(),
            labels: self.labels.unwrap_or_default(),
            secrets: self.secrets.unwrap_or_default(),
            tty: self.tty,
            pod: None,
            version: Version::default(),
            version_info: VersionInfo::default(),
            // `build_app` sets these, which it has to convert or to derive from others.
            constraints: Vec::new(),
            require_ports: false,
            port_definitions: None,
            networks: Vec::new(),
            container: None,
            health_checks: Vec::new(),
            check: None,
            dependencies: Vec::new(),
            upgrade: UpgradeStrategy::default(),
            unreachable: UnreachableStrategy::Disabled,
        }
    }
}
