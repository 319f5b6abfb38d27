//! Renders the whole cluster state for `/state`, `/state-summary` and GET_STATE.

use super::{agents, frameworks, tasks};
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::{
    auth::acls::Action,
    model::{
        id::{AgentId, FrameworkId},
        time::WallTime,
        wire::{self, TaskState},
    },
};
use tepui_master_query::{
    json::JsonWriter,
    records,
    view::{authorization::AuthorizedView, totals},
};
use tepui_protocol::log;
use tepui_service::proto::json;
use tepui_state::TaskRecord;

/// Describes this master in responses. It is constant within a leader term.
#[derive(Debug, Clone, Default)]
pub(crate) struct MasterIdentity {
    /// The `MasterInfo` sent in SUBSCRIBED. Its `id` is the master ID of the current term.
    pub(crate) info: wire::MasterInfo,
    /// Process start time, in seconds since the Unix epoch.
    pub(crate) start_time: f64,
    /// Start of the leader term, in seconds since the Unix epoch; zero until this master is
    /// elected.
    pub(crate) elected_time: f64,
    /// `--cluster`.
    pub(crate) cluster: Option<String>,
    /// `--log_dir`.
    pub(crate) log_dir: Option<String>,
    /// All flags that have a value, formatted as strings.
    pub(crate) flags: BTreeMap<String, String>,
    /// Version fields as pairs of key and serialized JSON value.
    pub(crate) version: Vec<(String, String)>,
}

/// Converts seconds since the Unix epoch to a v1 API `TimeInfo`.
pub(crate) fn to_time_info(seconds: f64) -> wire::TimeInfo {
    WallTime(seconds).to_wire()
}

/// Renders `/state`.
pub(crate) fn render_state(visible: &AuthorizedView, identity: &MasterIdentity) -> String {
    let (view, info) = (visible.unfiltered(), &identity.info);
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        for (name, value) in &identity.version {
            it.key(name).raw(value);
        }
        it.double_field("start_time", identity.start_time);
        if identity.elected_time > 0.0 {
            it.double_field("elected_time", identity.elected_time);
        }
        it.string_field("id", &info.id);
        it.string_field("pid", info.pid());
        it.string_field("hostname", info.hostname());
        it.array_field("capabilities", |it| {
            for capability in &info.capabilities {
                it.string(capability.r#type().as_str_name());
            }
        });
        let (mut activated, mut deactivated) = (0u32, 0u32);
        for (.., link) in view.registered_agents() {
            if link.active {
                activated += 1;
            } else {
                deactivated += 1;
            }
        }
        let unreachable = log::AgentState::Unreachable as i32;
        let unreachable = view
            .state()
            .agents()
            .filter(|(_, it)| it.state == unreachable)
            .count();
        it.double_field("activated_slaves", f64::from(activated));
        it.double_field("deactivated_slaves", f64::from(deactivated));
        it.double_field("unreachable_slaves", unreachable as f64);
        if let Some(domain) = &info.domain {
            it.key("domain").raw(&json::encode(domain));
        }
        it.string_field("leader", info.pid());
        it.object_field("leader_info", |it| {
            it.string_field("id", &info.id);
            it.string_field("pid", info.pid());
            it.integer_field("port", info.port.into());
            it.string_field("hostname", info.hostname());
            if let Some(domain) = &info.domain {
                it.key("domain").raw(&json::encode(domain));
            }
        });
        if visible.approver.is_allowed(Action::ViewFlags) {
            if let Some(cluster) = &identity.cluster {
                it.string_field("cluster", cluster);
            }
            if let Some(log_dir) = &identity.log_dir {
                it.string_field("log_dir", log_dir);
            }
            it.object_field("flags", |it| {
                for (name, value) in &identity.flags {
                    it.string_field(name, value);
                }
            });
        }
        it.array_field("slaves", |it| {
            for (id, record, link) in view.registered_agents() {
                it.object(|it| {
                    agents::write_agent_fields(
                        it,
                        visible,
                        id,
                        record,
                        link,
                        agents::AgentDetail::Basic,
                    )
                });
            }
        });
        it.array_field("recovered_slaves", |it| {
            for (_, record) in view.recovered_agents() {
                agents::write_recovered_agent(it, record);
            }
        });
        frameworks::write_framework_lists(it, visible, None);
        it.array_field("orphan_tasks", |_| {});
        it.array_field("unregistered_frameworks", |_| {});
    });
    writer.finish()
}

/// The task states that `/state-summary` counts.
const SUMMARY_TASK_STATES: [TaskState; 10] = [
    TaskState::TaskStaging,
    TaskState::TaskStarting,
    TaskState::TaskRunning,
    TaskState::TaskKilling,
    TaskState::TaskFinished,
    TaskState::TaskKilled,
    TaskState::TaskFailed,
    TaskState::TaskLost,
    TaskState::TaskError,
    TaskState::TaskUnreachable,
];

/// Task counts by state, and the frameworks and agents of those tasks.
#[derive(Debug, Default)]
struct TaskStateCounts {
    states: BTreeMap<i32, u64>,
    frameworks: BTreeSet<FrameworkId>,
    agents: BTreeSet<AgentId>,
}

impl TaskStateCounts {
    fn add(&mut self, record: &TaskRecord) {
        *self.states.entry(record.state).or_default() += 1;
        self.frameworks.insert(record.framework_id.clone());
        self.agents.insert(record.agent_id.clone());
    }

    fn write(&self, writer: &mut JsonWriter) {
        for state in SUMMARY_TASK_STATES {
            let count = self.states.get(&(state as i32)).copied().unwrap_or(0);
            writer.integer_field(state.as_str_name(), count);
        }
    }
}

/// Renders `/state-summary`: agents and frameworks with task counts instead of task lists.
pub(crate) fn render_state_summary(visible: &AuthorizedView, identity: &MasterIdentity) -> String {
    let view = visible.unfiltered();
    let mut by_agent: BTreeMap<&str, TaskStateCounts> = BTreeMap::new();
    let mut by_framework: BTreeMap<&str, TaskStateCounts> = BTreeMap::new();
    for (id, record) in visible.frameworks() {
        for record in visible
            .tasks(id, record)
            .chain(visible.completed_tasks(id, record))
        {
            by_agent
                .entry(record.agent_id.as_str())
                .or_default()
                .add(record);
            by_framework
                .entry(record.framework_id.as_str())
                .or_default()
                .add(record);
        }
    }
    let zero_counts = TaskStateCounts::default();
    let mut writer = JsonWriter::new();
    writer.object(|out| {
        out.string_field("hostname", identity.info.hostname());
        if let Some(cluster) = &identity.cluster {
            out.string_field("cluster", cluster);
        }
        out.array_field("slaves", |out| {
            for (id, record, link) in view.registered_agents() {
                let counts = by_agent.get(id.as_str()).unwrap_or(&zero_counts);
                out.object(|out| {
                    agents::write_agent_fields(
                        out,
                        visible,
                        id,
                        record,
                        link,
                        agents::AgentDetail::Basic,
                    );
                    counts.write(out);
                    out.array_field("framework_ids", |out| {
                        counts
                            .frameworks
                            .iter()
                            .for_each(|id| out.string(id.as_str()));
                    });
                });
            }
        });
        out.array_field("frameworks", |out| {
            for (id, record) in visible.frameworks() {
                let counts = by_framework.get(id.as_str()).unwrap_or(&zero_counts);
                out.object(|out| {
                    frameworks::write_summary_fields(
                        out,
                        record,
                        &records::decode_framework_info(record),
                        view.framework_connection(id),
                        frameworks::is_recovered(view, id, record),
                        &totals::framework_totals(view, id),
                    );
                    counts.write(out);
                    out.array_field("slave_ids", |out| {
                        counts.agents.iter().for_each(|id| out.string(id.as_str()));
                    });
                });
            }
        });
    });
    writer.finish()
}

/// Builds the GET_STATE response, which is also the first event of an operator stream.
pub(crate) fn get_state(visible: &AuthorizedView) -> wire::master::response::GetState {
    wire::master::response::GetState {
        get_tasks: Some(tasks::get_tasks(visible)),
        get_executors: Some(frameworks::get_executors(visible)),
        get_frameworks: Some(frameworks::get_frameworks(visible)),
        get_agents: Some(agents::get_agents(visible)),
    }
}
