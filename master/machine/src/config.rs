//! What an operator sets, as the machine needs it: durations, limits, who the
//! master is. Names follow the Mesos flags.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_allocator::AllocatorOptions;
use tepui_auth::acls::Authorizer;
use tepui_model::role::Role;
use tepui_model::wire;

/// Settings of one machine. Equal on every master of a cluster where they decide
/// replicated facts; nothing depends on it for safety.
#[derive(Clone, Debug)]
pub struct MachineConfig {
    /// Cluster id given to a state that has none yet (`FormCluster`).
    pub cluster_id: String,
    /// Of this master's store: one more than the state's after a restoration or recovery.
    pub incarnation: u64,
    /// What SUBSCRIBED and GET_MASTER say about this master; `id` is replaced by
    /// the master id of the birth.
    pub master_info: wire::MasterInfo,
    /// Between two HEARTBEAT events of a subscription; 15 s.
    pub heartbeat_interval: Duration,
    /// `--agent_ping_timeout`: between two pings of an agent; 15 s.
    pub agent_ping_timeout: Duration,
    /// `--max_agent_ping_timeouts`: pings without an answer until unreachable; 5.
    pub max_agent_ping_timeouts: u32,
    /// `--agent_reregister_timeout`: how long a disconnected agent may stay away; 10 min.
    pub agent_reregister_timeout: Duration,
    /// `--offer_timeout`: age at which an offer is rescinded; `None` = never.
    pub offer_timeout: Option<Duration>,
    /// `--preemption`: which roles may preempt and be preempted; none by default.
    pub preemption: PreemptionConfig,
    /// `--root_submissions`: frameworks and tasks may run as root; true.
    pub root_submissions: bool,
    /// `--acls` and `--operators`; [`Input::Rules`](crate::input::Input::Rules) replaces them.
    pub authorizer: Arc<Authorizer>,
    /// `--roles`: when set, the only roles that frameworks may subscribe to.
    pub roles: Option<BTreeSet<String>>,
    /// `--require_agent_domain`: agents without a domain are refused.
    pub require_agent_domain: bool,
    /// The allocator's settings, `allocation_interval` among them.
    pub allocator: AllocatorOptions,
    /// Steps of work (agent and client pairs) of one slice of an allocation cycle;
    /// about 1 ms.
    pub allocation_budget: u32,
    /// Tasks of a framework that is removed that end in one step.
    pub task_removals_per_step: usize,
    /// `--max_operator_event_stream_subscribers` and the like stay in the shell;
    /// this bounds the tasks that one explicit RECONCILE may name.
    pub max_reconcile_tasks: usize,
    /// `--state_quota`: what one principal's variables and leases may hold in the state service.
    pub state_quota: StateQuota,
}

/// Bytes that principals may have in the state service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateQuota {
    /// Of each principal that is not named.
    pub default_bytes: u64,
    /// By principal.
    pub by_principal: BTreeMap<String, u64>,
}

impl StateQuota {
    /// What a principal may have; the empty name is that of all who have no account.
    pub fn limit_for(&self, principal: &str) -> u64 {
        self.by_principal
            .get(principal)
            .copied()
            .unwrap_or(self.default_bytes)
    }
}

impl From<u64> for StateQuota {
    /// The same for everybody.
    fn from(default_bytes: u64) -> StateQuota {
        StateQuota {
            default_bytes,
            by_principal: BTreeMap::new(),
        }
    }
}

/// Who may take resources from whom by having tasks killed; see `docs/decisions/0008-preemption.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreemptionConfig {
    /// By role; a setting holds for the roles below it that have none of their own. Roles
    /// without one neither preempt nor are preempted.
    pub roles: BTreeMap<String, RolePriority>,
    /// How long victims have to end.
    pub grace_period: Duration,
}

/// How important a role is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolePriority {
    /// Higher is more important; a role takes from lower ones alone.
    pub priority: i64,
    /// What its frameworks REQUEST may be taken from others.
    pub preempts: bool,
    /// Its tasks may be killed for more important ones.
    pub preemptible: bool,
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
    /// The setting of the role or of the nearest role around it.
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
            offer_timeout: None,
            preemption: PreemptionConfig::default(),
            root_submissions: true,
            authorizer: Arc::default(),
            roles: None,
            require_agent_domain: false,
            allocator: AllocatorOptions::default(),
            allocation_budget: 20_000,
            task_removals_per_step: 500,
            max_reconcile_tasks: 1_000_000,
            // Both schedulers of ours, where they have no accounts, and others.
            state_quota: (192 << 20).into(),
        }
    }
}

impl MachineConfig {
    /// Time without a ping after which an agent gives a master up:
    /// `agent_ping_timeout` times `max_agent_ping_timeouts` (75 s).
    pub fn total_ping_timeout(&self) -> Duration {
        self.agent_ping_timeout * self.max_agent_ping_timeouts
    }

    /// Where clients reach this master: `host:port`.
    pub fn client_address(&self) -> String {
        let info = &self.master_info;
        match info.hostname().contains(':') {
            // An IPv6 address in place of a name.
            true => format!("[{}]:{}", info.hostname(), info.port),
            false => format!("{}:{}", info.hostname(), info.port),
        }
    }
}
