//! Configuration derived from the flags, validated once at startup.

use crate::{
    api,
    flag_values::{
        AcceptedRolesDefault, Compatibility, DeprecatedFeature, EnforceRole, GpuScheduling,
    },
    flags::{FLAG_TABLE, Flags},
};
use anyhow::Result;
use axum::Router;
use http::HeaderName;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_framework_runtime::process::{
    ProcessConfig, ProcessFlags, SchedulerProgram, ServerContext,
    flag_values::{Millis, Seconds},
};
use tepui_marathon_machine::{MarathonScheduler, Settings, api::ServerInfo};
use tepui_service::{
    flags::{FlagTable, ParsedFlags, StartupInfo},
    observability::version,
    startup_errors::StartupErrors,
};

/// The validated configuration of `tepui-marathon`.
#[derive(Debug, Clone)]
pub(crate) struct MarathonConfig {
    /// Listen address, TLS, authentication and master connection.
    pub(crate) process: ProcessConfig,
    /// The flags specific to `tepui-marathon`.
    pub(crate) flags: Flags,
    /// Startup information, such as common and ignored flags.
    pub(crate) startup: StartupInfo,
}

impl SchedulerProgram for MarathonConfig {
    type Flags = Flags;
    type Scheduler = MarathonScheduler;

    const FLAG_TABLE: FlagTable<Flags> = FLAG_TABLE;
    const CONFIG_DIR: &'static str = "/etc/tepui-marathon";
    const VIA_HEADER: HeaderName = HeaderName::from_static("x-marathon-via");

    fn from_flags(parsed: ParsedFlags<Flags>, errors: &mut StartupErrors) -> MarathonConfig {
        let ParsedFlags {
            flags,
            startup,
            errors: flag_errors,
        } = parsed;
        for error in flag_errors {
            errors.check(Err(error));
        }
        if flags.local_port_min > flags.local_port_max {
            errors.add(
                "--local_port_min is greater than --local_port_max, so no service port could be \
                 assigned",
            );
        }
        let process_flags = ProcessFlags {
            master: flags.master.clone(),
            hostname: flags.hostname.clone(),
            http_address: flags.http_address,
            http_port: flags.http_port,
            http_credentials: flags.http_credentials.clone(),
            http_realm: flags.http_realm.clone(),
            credentials: flags.credentials.clone(),
            mesos_authentication: flags.mesos_authentication,
            mesos_authentication_principal: flags.mesos_authentication_principal.clone(),
            mesos_authentication_secret: flags.mesos_authentication_secret.clone(),
            mesos_authentication_secret_file: flags.mesos_authentication_secret_file.clone(),
        };
        MarathonConfig {
            process: ProcessConfig::from_flags(process_flags, &startup, errors),
            flags,
            startup,
        }
    }

    fn startup_info(&self) -> &StartupInfo {
        &self.startup
    }

    fn process_config(&self) -> &ProcessConfig {
        &self.process
    }

    fn framework_name(&self) -> &str {
        &self.flags.framework_name
    }

    fn settings(&self, url: &str) -> Settings {
        let flags = &self.flags;
        let principal = self.process.credentials.as_ref();
        let principal = principal.map(|it| it.principal.clone());
        let default_roles = flags.default_accepted_resource_roles.clone();
        let unreserved =
            flags.accepted_resource_roles_default_behavior == AcceptedRolesDefault::Unreserved;
        let unreserved = unreserved.then(|| vec!["*".to_owned()]);
        let to_usize = |it: u64| usize::try_from(it).unwrap_or(usize::MAX);
        Settings {
            framework_name: flags.framework_name.clone(),
            role: flags.mesos_role.clone(),
            user: flags.mesos_user.clone().unwrap_or_else(current_user_name),
            principal: flags.mesos_authentication_principal.clone().or(principal),
            webui_url: flags.webui_url.clone().unwrap_or_else(|| url.to_owned()),
            failover_timeout: flags.failover_timeout.0,
            features: flags.enable_features.iter().cloned().collect(),
            default_accepted_roles: default_roles.or(unreserved).map(BTreeSet::from_iter),
            default_network: flags.default_network_name.clone(),
            bridge_name: flags.mesos_bridge_name.clone(),
            env_prefix: flags.env_vars_prefix.clone(),
            service_ports: flags.local_port_min..=flags.local_port_max,
            max_apps: flags.max_apps.map(to_usize),
            max_instances: flags.max_instances,
            state_quota: flags.state_quota.0,
            max_instances_per_offer: flags.max_instances_per_offer.map(|it| to_usize(it.max(1))),
            max_versions: to_usize(flags.zk_max_versions),
            draining_window: flags.maintenance_mode.then_some(flags.draining_seconds.0),
            min_ready: flags.min_ready_seconds.0,
            drain_timeout: flags.lb_drain_timeout.0,
            unrestricted_gpus: flags.gpu_scheduling_behavior != GpuScheduling::Restricted,
            decline_duration: flags.decline_offer_duration.0,
            placement: flags.placement.0,
            revive_interval: flags.min_revive_offers_interval.0,
            launch_timeouts: (
                flags.task_launch_confirm_timeout.0,
                flags.task_launch_timeout.0,
            ),
            kill_retry_timeout: flags.kill_retry_timeout.0,
            reconcile_interval: flags.reconciliation_interval.0,
            expunge_interval: flags.task_lost_expunge_interval.0,
            new_groups_enforce_role: flags.new_group_enforce_role == EnforceRole::Top,
            lenient_roles: flags.compatibility == Compatibility::Lenient,
        }
    }

    fn build_router(self, context: ServerContext<MarathonScheduler>) -> Result<Router> {
        Ok(api::router(&self, context))
    }
}

impl MarathonConfig {
    /// Returns the build and configuration details that API responses report.
    pub(crate) fn server_info(&self, settings: &Settings, node: &str) -> ServerInfo {
        let is_enabled = |feature| self.flags.deprecated_features.0.contains(&feature);
        ServerInfo {
            build: format!("tepui-{}", version::TEPUI),
            flags: self.startup.display_values.clone(),
            config: self.config_json(settings, node),
            plain_text_tasks: is_enabled(DeprecatedFeature::TextPlainTasks),
            heavy_events: is_enabled(DeprecatedFeature::ApiHeavyEvents),
        }
    }

    /// Returns the configuration for `/v2/info`. Clients expect exactly these keys, so settings
    /// that do not apply to Tepui have Marathon's defaults.
    fn config_json(&self, settings: &Settings, node: &str) -> Value {
        let flags = &self.flags;
        let host = node.rsplit_once(':').map_or(node, |it| it.0);
        let millis = |it: Millis| u64::try_from(it.0.as_millis()).unwrap_or(u64::MAX);
        let Seconds(failover) = flags.failover_timeout;
        json!({
            "marathon_config": {
                "access_control_allow_origin": null,
                "checkpoint": true,
                "decline_offer_duration": millis(flags.decline_offer_duration),
                "default_network_name": flags.default_network_name,
                "env_vars_prefix": flags.env_vars_prefix,
                "executor": "//cmd",
                "failover_timeout": failover.as_secs(),
                "features": flags.enable_features,
                "framework_name": flags.framework_name,
                "ha": true,
                "hostname": host,
                "launch_token": 100,
                "launch_token_refresh_interval": 30000,
                "leader_proxy_connection_timeout_ms": 5000,
                "leader_proxy_read_timeout_ms": 10000,
                "local_port_max": flags.local_port_max,
                "local_port_min": flags.local_port_min,
                "maintenance_mode": flags.maintenance_mode,
                "master": self.startup.display_values.get("master"),
                "max_instances_per_offer": flags.max_instances_per_offer.unwrap_or(5),
                "mesos_bridge_name": flags.mesos_bridge_name,
                "mesos_heartbeat_failure_threshold": 5,
                "mesos_heartbeat_interval": 15000,
                "mesos_leader_ui_url": flags.mesos_leader_ui_url,
                "mesos_role": flags.mesos_role,
                "mesos_user": settings.user,
                "min_revive_offers_interval": millis(flags.min_revive_offers_interval),
                "new_group_enforce_role": match flags.new_group_enforce_role {
                    EnforceRole::Off => "Off",
                    EnforceRole::Top => "Top",
                },
                "offer_matching_timeout": 3000,
                "on_elected_prepare_timeout": 180_000,
                "reconciliation_initial_delay": 15000,
                "reconciliation_interval": millis(flags.reconciliation_interval),
                "scale_apps_initial_delay": 15000,
                "scale_apps_interval": 300_000,
                "store_cache": true,
                "task_launch_confirm_timeout": millis(flags.task_launch_confirm_timeout),
                "task_launch_timeout": millis(flags.task_launch_timeout),
                "task_lost_expunge_initial_delay": 300_000,
                "task_lost_expunge_interval": millis(flags.task_lost_expunge_interval),
                "task_reservation_timeout": 20000,
                "webui_url": flags.webui_url,
            },
            "zookeeper_config": {
                "zk": "",
                "zk_compression": true,
                "zk_compression_threshold": 65536,
                "zk_connection_timeout": 10000,
                "zk_max_node_size": 1_024_000,
                "zk_max_versions": flags.zk_max_versions,
                "zk_session_timeout": 10000,
                "zk_timeout": 10000,
            },
            "http_config": {"http_port": self.process.listen.port(), "https_port": 8443},
        })
    }
}

/// Returns the state machine's settings for a command line, without starting anything.
pub(crate) fn settings_from_flags(flags: impl Iterator<Item = String>) -> Result<Settings> {
    let parsed = FLAG_TABLE.parse(flags, [], None)?;
    let mut errors = StartupErrors::default();
    let config = MarathonConfig::from_flags(parsed, &mut errors);
    errors.finish()?;
    Ok(config.settings(""))
}

/// Returns the name of the user that runs this process, or the UID if it has no name.
fn current_user_name() -> String {
    let uid = rustix::process::getuid().as_raw().to_string();
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let user_name = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1) == Some(&uid)).then(|| name.to_owned())
    });
    user_name.unwrap_or(uid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn parse_config(flags: &[&str]) -> Result<MarathonConfig, String> {
        let parsed = FLAG_TABLE.parse(flags.iter().copied(), [], None).unwrap();
        let mut errors = StartupErrors::default();
        let config = MarathonConfig::from_flags(parsed, &mut errors);
        errors
            .finish()
            .map(|()| config)
            .map_err(|it| it.to_string())
    }

    /// Without authentication, anyone who can connect could run services.
    #[test]
    fn listens_on_loopback_unless_authentication_is_configured() {
        let listen = |flags: &[&str]| parse_config(flags).unwrap().process.listen.to_string();
        assert_eq!(listen(&[]), "127.0.0.1:8080");
        assert_eq!(listen(&["--http_credentials=a:b"]), "0.0.0.0:8080");
        assert_eq!(listen(&["--http_address=0.0.0.0"]), "0.0.0.0:8080");
        let config = parse_config(&["--http_credentials=ann:secret"]).unwrap();
        let authority = config.process.authority.current();
        assert!(authority.credentials().verify("ann", "secret"));
        assert_eq!(config.startup.display_values["http_credentials"], "ann:***");
    }

    #[test]
    fn invalid_flag_combinations_are_reported() {
        for (flags, expected) in [
            (
                &["--mesos_authentication_secret=x"][..],
                "secret requires --mesos_authentication_principal",
            ),
            (
                &["--mesos_authentication"],
                "requires --mesos_authentication_secret_file",
            ),
            (
                &["--local_port_min=2", "--local_port_max=1"],
                "no service port",
            ),
            (
                &["--http_credentials=a:b", "--credentials=/x"],
                "mutually exclusive",
            ),
            (&["--plugin_dir=/x"], "plugins are not supported"),
            (&["--disable_checkpoint"], "survive an agent restart"),
        ] {
            let error = parse_config(flags).err().unwrap_or_default();
            assert!(error.contains(expected), "{flags:?}: {error}");
        }
    }

    /// Uses flags that are common in Marathon installations.
    #[test]
    fn typical_marathon_command_line_is_accepted() {
        let config = parse_config(&[
            "--master=zk://10.0.0.1:2181/mesos",
            "--zk=zk://10.0.0.1:2181/marathon",
            "--event_stream_max_outstanding_messages=50",
            "--task_launch_timeout=600000",
            "--enable_features=secrets,gpu_resources",
            "--disable_ha",
        ]);
        let config = config.unwrap();
        let settings = config.settings("http://a:8080");
        assert_eq!(settings.launch_timeouts.1, Duration::from_secs(600));
        assert!(settings.features.contains("secrets"));
        let info = config.server_info(&settings, "a:8080").config;
        assert_eq!(info["marathon_config"]["hostname"], "a");
        assert_eq!(
            config.startup.ignored.len(),
            3,
            "{:?}",
            config.startup.ignored
        );
    }
}
