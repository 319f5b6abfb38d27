//! What a leadership is started with: the flags that decide something.

use std::{collections::BTreeSet, time::Duration};

/// See `--help` of `tepui-marathon` for each; names and defaults are Marathon's.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `--framework_name`
    pub framework_name: String,
    /// `--mesos_role`
    pub role: String,
    /// `--mesos_user`
    pub user: String,
    /// `--mesos_authentication_principal`
    pub principal: Option<String>,
    /// `--hostname`, with the port: where people find us.
    pub webui_url: String,
    /// `--failover_timeout`
    pub failover_timeout: Duration,
    /// `--enable_features`: `gpu_resources`, `external_volumes`, `secrets`, ...
    pub features: BTreeSet<String>,
    /// `--default_accepted_resource_roles`
    pub default_accepted_roles: Option<BTreeSet<String>>,
    /// `--default_network_name`
    pub default_network: Option<String>,
    /// `--mesos_bridge_name`: an old `ipAddress` with this name asks for the bridge.
    pub bridge_name: String,
    /// `--env_vars_prefix`
    pub env_prefix: Option<String>,
    /// `--local_port_min` and `_max`: service ports that are assigned.
    pub service_ports: std::ops::RangeInclusive<u16>,
    /// `--max_apps`
    pub max_apps: Option<usize>,
    /// `--max_instances`: of all apps together. Each that waits is something in memory, and a row once it runs.
    pub max_instances: u64,
    /// `--max_instances_per_offer`; without, an agent gets its share of all that wait.
    pub max_instances_per_offer: Option<usize>,
    /// `--zk_max_versions`: so many versions of each app are kept.
    pub max_versions: usize,
    /// `--draining_seconds`: machines that are taken down within this time get nothing new; `None`
    /// with `--disable_maintenance_mode`.
    pub draining_window: Option<Duration>,
    /// `--gpu_scheduling_behavior unrestricted`: agents with graphics processors run anything.
    pub unrestricted_gpus: bool,
    /// `--decline_offer_duration`
    pub decline_duration: Duration,
    /// `--min_revive_offers_interval`
    pub revive_interval: Duration,
    /// `--task_launch_confirm_timeout` and `--task_launch_timeout`
    pub launch_timeouts: (Duration, Duration),
    /// `--kill_retry_timeout`
    pub kill_retry_timeout: Duration,
    /// `--reconciliation_interval`
    pub reconcile_interval: Duration,
    /// `--task_lost_expunge_interval`
    pub expunge_interval: Duration,
    /// `--state_quota`: bytes that the masters keep for this scheduler.
    pub state_quota: u64,
    /// `--new_group_enforce_role top`: new top level groups give their apps their name as role.
    pub new_groups_enforce_role: bool,
    /// `--compatibility 1.8`: roles are taken as they were before 1.9.
    pub lenient_roles: bool,
}

impl Default for Settings {
    /// As without any flags.
    fn default() -> Settings {
        let seconds = Duration::from_secs;
        Settings {
            framework_name: "marathon".into(),
            role: "*".into(),
            user: "root".into(),
            principal: None,
            webui_url: "http://localhost:8080".into(),
            failover_timeout: seconds(604_800),
            features: BTreeSet::new(),
            default_accepted_roles: None,
            default_network: None,
            bridge_name: "mesos-bridge".into(),
            env_prefix: None,
            service_ports: 10_000..=20_000,
            max_apps: None,
            max_instances: 100_000,
            state_quota: 64 << 20,
            max_instances_per_offer: None,
            max_versions: 50,
            draining_window: Some(Duration::ZERO),
            unrestricted_gpus: false,
            decline_duration: seconds(120),
            revive_interval: seconds(5),
            launch_timeouts: (seconds(300), seconds(300)),
            kill_retry_timeout: seconds(30),
            reconcile_interval: seconds(600),
            expunge_interval: seconds(30),
            new_groups_enforce_role: false,
            lenient_roles: false,
        }
    }
}
