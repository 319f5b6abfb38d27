//! Scheduler settings: the flags that affect the state machine. They are fixed for a leader term.

use std::{collections::BTreeSet, time::Duration};
use tepui_workload::placement::Placement;

/// Settings of the state machine. Flag names and defaults follow Marathon; see
/// `tepui-marathon --help`.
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
    /// `--webui_url`, or else `--hostname` with the port: the URL of the web UI.
    pub webui_url: String,
    /// `--failover_timeout`
    pub failover_timeout: Duration,
    /// `--enable_features`: `gpu_resources`, `external_volumes`, `secrets`, ...
    pub features: BTreeSet<String>,
    /// `--default_accepted_resource_roles`
    pub default_accepted_roles: Option<BTreeSet<String>>,
    /// `--default_network_name`
    pub default_network: Option<String>,
    /// `--mesos_bridge_name`: a legacy `ipAddress` with this network name selects bridge
    /// networking.
    pub bridge_name: String,
    /// `--env_vars_prefix`
    pub env_prefix: Option<String>,
    /// `--local_port_min` and `--local_port_max`: the range from which service ports are assigned.
    pub service_ports: std::ops::RangeInclusive<u16>,
    /// `--max_apps`
    pub max_apps: Option<usize>,
    /// `--max_instances`: limit for all apps together. Each instance takes memory while it waits,
    /// and a stored record once it runs.
    pub max_instances: u64,
    /// `--max_instances_per_offer`. If `None`, waiting instances are divided evenly among the
    /// agents.
    pub max_instances_per_offer: Option<usize>,
    /// `--zk_max_versions`: number of versions kept per app.
    pub max_versions: usize,
    /// `--draining_seconds`: agents whose maintenance starts within this time get no new tasks.
    /// `None` with `--disable_maintenance_mode`.
    pub draining_window: Option<Duration>,
    /// `--min_ready_seconds`: the default of `upgradeStrategy.minReadySeconds`.
    pub min_ready: Duration,
    /// `--lb_drain_timeout`: the longest that a kill waits for load balancers. Zero turns the wait
    /// off.
    pub drain_timeout: Duration,
    /// `--gpu_scheduling_behavior unrestricted`: agents with GPUs also run apps that need none.
    pub unrestricted_gpus: bool,
    /// `--decline_offer_duration`
    pub decline_duration: Duration,
    /// `--placement`
    pub placement: Placement,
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
    /// `--state_quota`: bytes of state that the masters store for this scheduler.
    pub state_quota: u64,
    /// `--new_group_enforce_role top`: new top-level groups enforce their name as the role of their
    /// apps.
    pub new_groups_enforce_role: bool,
    /// `--compatibility 1.8`: roles are handled as before Marathon 1.9.
    pub lenient_roles: bool,
}

impl Default for Settings {
    /// Returns the settings that apply when no flag is given.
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
            min_ready: seconds(3),
            drain_timeout: seconds(30),
            unrestricted_gpus: false,
            decline_duration: seconds(120),
            placement: Placement::Pack,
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
