//! Configuration of the state machine: timeouts, limits and the master's identity. Names follow the
//! Mesos flags.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tepui_allocator::AllocatorOptions;
use tepui_auth::acls::Authorizer;
use tepui_model::id::Principal;
use tepui_model::role::Role;
use tepui_model::wire;

/// Settings of the state machine. Those that affect replicated state should be equal on all masters
/// of a cluster, but safety does not depend on it.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    /// Cluster ID assigned to a state that has none yet (`FormCluster`).
    pub cluster_id: String,
    /// Incarnation of this master's store. After a restore or disaster recovery it is one higher
    /// than the state's.
    pub incarnation: u64,
    /// Describes this master in SUBSCRIBED and GET_MASTER. `id` is replaced by the term's master
    /// ID.
    pub master_info: wire::MasterInfo,
    /// Interval between HEARTBEAT events on a subscription. Default: 15 s.
    pub heartbeat_interval: Duration,
    /// `--agent_ping_timeout`: interval between pings of an agent. Default: 15 s.
    pub agent_ping_timeout: Duration,
    /// `--max_agent_ping_timeouts`: number of unanswered pings after which an agent is unreachable.
    /// Default: 5.
    pub max_agent_ping_timeouts: u32,
    /// `--agent_reregister_timeout`: how long a disconnected agent has to re-register. Default: 10
    /// min.
    pub agent_reregister_timeout: Duration,
    /// `--agent_removal_rate_limit`, as the minimum time between marking two agents unreachable.
    /// Default: zero.
    pub agent_removal_interval: Duration,
    /// `--recovery_agent_removal_limit`: while a higher percentage of the agents has not
    /// re-registered in this term, none of them is marked unreachable. Default: 100.
    pub recovery_agent_removal_percent: f64,
    /// `--max_executors_per_agent`: number of executors at which an agent is no longer offered.
    pub max_executors_per_agent: Option<usize>,
    /// `--offer_timeout`: age at which an offer is rescinded; `None` means never.
    pub offer_timeout: Option<Duration>,
    /// `--idle_offer_timeout`: age at which an offer is rescinded for a framework that has none.
    /// Zero means that idle offers are never rescinded. Default: 10 s.
    pub idle_offer_timeout: Duration,
    /// `--preemption`: which roles may preempt or be preempted. Default: none.
    pub preemption: PreemptionConfig,
    /// `--root_submissions`: whether frameworks and tasks may run as root. Default: true.
    pub root_submissions: bool,
    /// The ACLs from `--acls` and `--operators`. Replaced at run time by
    /// [`MasterInput::UpdateAcls`](crate::input::MasterInput::UpdateAcls).
    pub authorizer: Arc<Authorizer>,
    /// `--roles`: if set, the only roles that frameworks may subscribe to.
    pub roles: Option<BTreeSet<String>>,
    /// `--require_agent_domain`: whether agents without a fault domain are rejected.
    pub require_agent_domain: bool,
    /// Allocator settings, including `allocation_interval`.
    pub allocator: AllocatorOptions,
    /// Number of (agent, allocator client) pairs examined per slice of an allocation cycle; about 1
    /// ms of work.
    pub allocation_budget: u32,
    /// Number of agents on a shortlist. A cluster of at most twice as many has no shortlists.
    pub shortlist_size: usize,
    /// Number of tasks terminated per step while a framework is being removed.
    pub task_removals_per_step: usize,
    /// Maximum number of tasks in one explicit RECONCILE. Limits such as
    /// `--max_operator_event_stream_subscribers` are enforced by the I/O shell.
    pub max_reconcile_tasks: usize,
    /// `--network_pool`.
    pub network_pool: tepui_network::Pool,
    /// `--strict_shares`.
    pub strict_shares: bool,
    /// The resolvers of this host. An automatic network would hide them, if it had their addresses.
    pub name_servers: Vec<core::net::Ipv4Addr>,
    /// `--state_quota`: size limit for each principal's variables and leases in the state service.
    pub state_quota: StateQuota,
    /// Where secret references are looked up.
    pub secret_store: SecretStore,
}

/// The Marathon whose records in the state service are the cluster's secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretStore {
    /// `--secret_store_principal`, or `None` if frameworks do not authenticate and so share one
    /// namespace.
    pub principal: Option<Principal>,
    /// `--secret_store_framework`.
    pub framework_name: String,
}

/// Per-principal storage quota of the state service, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateQuota {
    /// Quota of principals not listed in `by_principal`.
    pub default_bytes: u64,
    /// Quotas of individual principals.
    pub by_principal: BTreeMap<String, u64>,
}

impl StateQuota {
    /// Returns a principal's quota. The empty name stands for all unauthenticated clients.
    pub fn limit_for(&self, principal: &str) -> u64 {
        self.by_principal
            .get(principal)
            .copied()
            .unwrap_or(self.default_bytes)
    }
}

impl From<u64> for StateQuota {
    /// Gives every principal the same quota.
    fn from(default_bytes: u64) -> StateQuota {
        StateQuota {
            default_bytes,
            by_principal: BTreeMap::new(),
        }
    }
}

/// Which roles may reclaim resources by having other roles' tasks killed; see
/// `docs/internals/decisions/0008-preemption.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreemptionConfig {
    /// Settings by role. Sub-roles without their own setting inherit it. Roles without any neither
    /// preempt nor are preempted.
    pub roles: BTreeMap<String, RolePriority>,
    /// Time that preempted tasks have to terminate.
    pub grace_period: Duration,
}

/// Preemption settings of a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RolePriority {
    /// Higher values are more important. A role preempts only roles of lower priority.
    pub priority: i64,
    /// Whether a REQUEST by this role's frameworks may preempt other tasks.
    pub preempts: bool,
    /// Whether this role's tasks may be killed for roles of higher priority.
    pub preemptible: bool,
    /// Whether this role's work may preempt the role's own tasks of a lower `priority`.
    pub by_priority: bool,
    /// Whether this role's unused guarantee is offered to the roles that it may preempt.
    pub lends: bool,
}

/// The longest grace period of victims, in seconds.
pub const MAX_GRACE_SECONDS: f64 = 86_400.0;

/// Preemption settings that take precedence over those of the flag, or a change to them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PreemptionOverrides {
    /// Time that preempted tasks have to terminate.
    pub grace_seconds: Option<f64>,
    /// Settings by role. In a change, `None` removes a role's.
    pub roles: BTreeMap<String, Option<RolePriority>>,
}

impl Default for PreemptionConfig {
    fn default() -> PreemptionConfig {
        PreemptionConfig {
            roles: BTreeMap::new(),
            grace_period: Duration::from_secs(30),
        }
    }
}

impl PreemptionConfig {
    /// Returns the setting of the role, or of its nearest ancestor that has one.
    pub fn priority_for(&self, role: &Role) -> Option<&RolePriority> {
        let mut name = role.as_str();
        loop {
            if let Some(priority) = self.roles.get(name) {
                return Some(priority);
            }
            name = &name[..name.rfind('/')?];
        }
    }
}

impl Default for MachineConfig {
    fn default() -> MachineConfig {
        MachineConfig {
            cluster_id: String::new(),
            incarnation: 1,
            master_info: wire::MasterInfo::default(),
            heartbeat_interval: Duration::from_secs(15),
            agent_ping_timeout: Duration::from_secs(15),
            max_agent_ping_timeouts: 5,
            agent_reregister_timeout: Duration::from_secs(600),
            agent_removal_interval: Duration::ZERO,
            recovery_agent_removal_percent: 100.0,
            max_executors_per_agent: None,
            offer_timeout: None,
            idle_offer_timeout: Duration::from_secs(10),
            preemption: PreemptionConfig::default(),
            root_submissions: true,
            authorizer: Arc::default(),
            roles: None,
            require_agent_domain: false,
            allocator: AllocatorOptions::default(),
            allocation_budget: 20_000,
            shortlist_size: 64,
            task_removals_per_step: 500,
            max_reconcile_tasks: 1_000_000,
            network_pool: tepui_network::Pool::default(),
            strict_shares: false,
            name_servers: Vec::new(),
            // Enough for both built-in schedulers plus other clients when all are unauthenticated
            // and share one quota.
            state_quota: (192 << 20).into(),
            secret_store: SecretStore {
                principal: None,
                framework_name: "marathon".to_owned(),
            },
        }
    }
}

impl MachineConfig {
    /// Returns how long an agent waits for a ping before it considers the master lost:
    /// `agent_ping_timeout` times `max_agent_ping_timeouts` (75 s by default).
    pub fn total_ping_timeout(&self) -> Duration {
        self.agent_ping_timeout * self.max_agent_ping_timeouts
    }

    /// Returns the `host:port` at which clients reach this master.
    pub fn client_address(&self) -> String {
        let info = &self.master_info;
        if info.hostname().contains(':') {
            // The host name is an IPv6 address.
            format!("[{}]:{}", info.hostname(), info.port)
        } else {
            format!("{}:{}", info.hostname(), info.port)
        }
    }
}
