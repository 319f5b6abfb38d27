//! The row types of the lists. They combine data that is parsed once per record with current totals
//! and connection state.

use super::amounts::{AllocationTotals, ColumnAmounts};
use crate::{
    agent_reports::{AgentUsage, MeasuredUsage},
    records,
    view::{
        AgentConnection, FrameworkConnection,
        authorization::{user_of_framework, user_of_task},
    },
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::{
    Role,
    label::DETACHED,
    truncate::{MAX_NAME, truncate_str},
    wire,
};
use tepui_protocol::log;
use tepui_state::{AgentRecord, TaskRecord, TaskStatusView};

/// A failover timeout of a year or more is treated as unlimited.
const UNLIMITED_FAILOVER_SECS: f64 = 365.0 * 86_400.0;

/// An active or completed task. The values that most queries read from every task are stored
/// inline.
#[derive(Debug, Clone)]
pub(crate) struct TaskRow {
    pub(crate) record: Arc<TaskRecord>,
    /// The user that the task runs as, if the task specifies one.
    pub(super) user: Option<Arc<str>>,
    /// All resources allocated to the task, including revocable ones.
    pub(crate) allocated: ColumnAmounts,
    /// When the task entered its current state.
    pub(crate) since: f64,
    /// The state shown to users, as a protobuf `TaskState` value.
    pub(crate) state: i32,
    /// The interner slots of the task's agent and framework.
    pub(super) agent_slot: u32,
    pub(super) framework_slot: u32,
}

impl TaskRow {
    pub(super) fn new(record: &Arc<TaskRecord>, agent_slot: u32, framework_slot: u32) -> TaskRow {
        let last_status = record.last_status();
        TaskRow {
            user: user_of_task(record.info_payload()).map(Into::into),
            allocated: ColumnAmounts::from_resources(&record.resources(), |_| true),
            since: last_status.map_or(record.wall_launched, |it| it.timestamp),
            state: displayed_state(record),
            agent_slot,
            framework_slot,
            record: record.clone(),
        }
    }

    /// Returns the task's latest status.
    pub(crate) fn last_status(&self) -> Option<TaskStatusView<'_>> {
        self.record.last_status()
    }
}

/// Returns the state shown to users, which is TASK_UNREACHABLE while the task is marked
/// unreachable.
pub(super) fn displayed_state(record: &TaskRecord) -> i32 {
    if record.unreachable {
        wire::TaskState::TaskUnreachable as i32
    } else {
        record.state
    }
}

/// An agent's record, with the values parsed from its `AgentInfo` and total resources.
#[derive(Debug, Clone)]
pub(crate) struct ParsedAgentInfo {
    pub(crate) record: Arc<AgentRecord>,
    pub(crate) host: Arc<str>,
    pub(crate) attributes: Arc<[(Box<str>, Box<str>)]>,
    /// Region and zone.
    pub(crate) domain: Option<(Arc<str>, Arc<str>)>,
    pub(super) total: ColumnAmounts,
    /// Reserved resources by role.
    pub(super) reserved: Arc<[(Box<str>, ColumnAmounts)]>,
}

impl ParsedAgentInfo {
    /// Reuses the values in `previous` if possible: the record changes with every command, but the
    /// parsed parts rarely do.
    pub(super) fn new(
        record: &Arc<AgentRecord>,
        previous: Option<&ParsedAgentInfo>,
    ) -> ParsedAgentInfo {
        let is_unchanged = |it: &AgentRecord| {
            it.info_payload == record.info_payload
                && it.total_cache_key() == record.total_cache_key()
        };
        match previous.filter(|it| is_unchanged(&it.record)) {
            Some(unchanged) => ParsedAgentInfo {
                record: record.clone(),
                ..unchanged.clone()
            },
            None => ParsedAgentInfo::parse(record),
        }
    }

    fn parse(record: &Arc<AgentRecord>) -> ParsedAgentInfo {
        let info = records::decode_agent_info(record);
        let mut reserved: BTreeMap<&str, ColumnAmounts> = BTreeMap::new();
        let total = record.total();
        for it in &total {
            if let Some(innermost) = it.reservations.last() {
                let amounts = ColumnAmounts::from_resources(std::slice::from_ref(it), |_| true);
                *reserved.entry(innermost.role()).or_default() += amounts;
            }
        }
        let domain = info.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        ParsedAgentInfo {
            host: info.hostname.as_str().into(),
            attributes: records::attributes_as_strings(&info.attributes).into(),
            domain: domain.map(|it| {
                let (region, zone) = (it.region.name.as_str(), it.zone.name.as_str());
                (region.into(), zone.into())
            }),
            total: ColumnAmounts::from_resources(&total, |_| true),
            reserved: reserved
                .into_iter()
                .map(|(role, sum)| (role.into(), sum))
                .collect(),
            record: record.clone(),
        }
    }
}

/// An agent with its resource totals and task count.
#[derive(Debug)]
pub(crate) struct AgentRow {
    pub(crate) info: Arc<ParsedAgentInfo>,
    /// The name under which its host has joined.
    pub(crate) host_name: Option<Box<str>>,
    pub(crate) link: Option<AgentConnection>,
    pub(crate) conditions: tepui_master_machine::AgentConditions,
    pub(crate) total: ColumnAmounts,
    pub(crate) reserved: ColumnAmounts,
    pub(crate) used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    /// Number of tasks that hold resources.
    pub(crate) tasks: usize,
    /// The agent's Tepui version, while it is connected.
    pub(crate) version: Option<Arc<str>>,
    /// Whether the agent is connected, and its API is unauthenticated beyond loopback.
    pub(crate) is_open: bool,
    /// The agent's latest usage report.
    pub(crate) usage: Option<Arc<AgentUsage>>,
}

impl AgentRow {
    /// Returns what messages call the agent.
    pub(crate) fn display_name(&self) -> &str {
        self.host_name.as_deref().unwrap_or(&self.info.host)
    }

    /// Returns the value of the `state` field.
    pub(crate) fn state(&self) -> &'static str {
        let record = &self.info.record;
        match log::AgentState::try_from(record.state) {
            Ok(log::AgentState::Unreachable) => "unreachable",
            Ok(log::AgentState::Gone) => "gone",
            _ => match (&record.drain, self.link) {
                // The agent was registered with a previous leader and has not reregistered yet.
                (_, None) => "recovering",
                (_, Some(link)) if !link.connected => "disconnected",
                _ if record.is_draining() => "draining",
                (Some(_), _) => "drained",
                _ if record.deactivated => "deactivated",
                (_, Some(link)) if !link.active => "inactive",
                _ => "active",
            },
        }
    }

    /// Returns whether tasks can currently be launched on this agent.
    pub(crate) fn is_schedulable(&self) -> bool {
        self.state() == "active"
    }

    /// Returns the unallocated resources, including those in outstanding offers.
    pub(crate) fn free(&self) -> ColumnAmounts {
        self.total.saturating_sub(&self.used)
    }
}

/// A framework's record, with the values parsed from its `FrameworkInfo`.
#[derive(Debug, Clone)]
pub(crate) struct ParsedFrameworkInfo {
    pub(crate) record: Arc<log::Framework>,
    pub(crate) name: Box<str>,
    pub(crate) user: String,
    pub(crate) host: Box<str>,
    pub(crate) url: Box<str>,
    pub(crate) failover_timeout: f64,
    /// Whether the framework has disconnected and left its tasks to the master.
    pub(crate) is_detached: bool,
    pub(crate) roles: Vec<Role>,
}

impl ParsedFrameworkInfo {
    pub(super) fn new(record: &Arc<log::Framework>) -> ParsedFrameworkInfo {
        let info = records::decode_framework_info(record);
        // Truncated because these strings are repeated in the row of each of the framework's tasks.
        let truncate = |text: &str| truncate_str(text, MAX_NAME).into_owned();
        let mut labels = info.labels.iter().flat_map(|it| &it.labels);
        ParsedFrameworkInfo {
            name: truncate(&info.name).into(),
            user: truncate(&user_of_framework(record)),
            host: truncate(info.hostname()).into(),
            url: info.webui_url().into(),
            failover_timeout: info.failover_timeout(),
            is_detached: record.disconnected_at_ns.is_some() && labels.any(|it| it.key == DETACHED),
            roles: records::subscribed_roles(record),
            record: record.clone(),
        }
    }
}

/// A framework with its resource totals and task counts.
#[derive(Debug, Clone)]
pub(crate) struct FrameworkRow {
    pub(crate) info: Arc<ParsedFrameworkInfo>,
    pub(crate) link: FrameworkConnection,
    pub(crate) recovered: bool,
    pub(crate) used: ColumnAmounts,
    pub(crate) offered: ColumnAmounts,
    pub(crate) offers: usize,
    /// The summed actual usage of the tasks that have a measurement.
    pub(crate) measured: MeasuredUsage,
    /// Task counts by state, including retained completed tasks.
    pub(crate) tasks: BTreeMap<i32, usize>,
}

impl FrameworkRow {
    /// Returns the value of the `state` field.
    pub(crate) fn state(&self) -> &'static str {
        match &self.link {
            _ if self.info.record.completed => "completed",
            _ if self.info.is_detached => "detached",
            _ if self.recovered => "recovering",
            link if !link.connected => "disconnected",
            link if !link.active => "inactive",
            _ => "active",
        }
    }

    /// Returns when a disconnected framework's failover timeout expires and its tasks are killed,
    /// in seconds since the epoch. Returns `None` if the timeout is unlimited.
    pub(crate) fn failover_deadline(&self) -> Option<f64> {
        let since = self.info.record.wall_disconnected?;
        let timeout = Some(self.info.failover_timeout).filter(|it| *it < UNLIMITED_FAILOVER_SECS);
        timeout
            .filter(|_| self.state() == "disconnected")
            .map(|it| since + it)
    }
}

/// A role, with totals that include its descendants.
#[derive(Debug, Default)]
pub(crate) struct RoleRow {
    pub(crate) name: Box<str>,
    /// Number of framework subscriptions to this role or a descendant.
    pub(crate) frameworks: usize,
    /// Number of those subscriptions that are active and not suppressed.
    pub(crate) waiting: usize,
    pub(crate) totals: AllocationTotals,
    pub(crate) weight: Option<u64>,
    pub(crate) quota: Option<Arc<wire::quota::QuotaConfig>>,
}

impl RoleRow {
    /// Adds the counts and totals of `other`, which is this role or a descendant.
    pub(super) fn add_totals(&mut self, other: &RoleRow) {
        self.frameworks += other.frameworks;
        self.waiting += other.waiting;
        self.totals.update(&other.totals, true);
    }
}
