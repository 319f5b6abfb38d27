//! The task of a run: its job in its place, as agents understand it.

mod command;
mod container;
mod task_id;

pub(crate) use task_id::{format_task_id, is_task_id};

use crate::{
    ChronosSettings, Job,
    runs::{MAX_OUTPUT_TAIL_BYTES, RunOverrides},
};
use tepui_driver_machine::{
    Timestamp,
    constraint::Constraint,
    offer_matching::{OfferRemainder, PortRequest, ResourceRequirements},
};
use tepui_model::{
    Role, Scalar,
    label::LAST_OUTPUT,
    wire::{self, CommandInfo, ExecutorId, ExecutorInfo, Label, Labels, TaskId, TaskInfo},
};

/// A run that has found its place.
pub(crate) struct RunLaunch<'a> {
    /// What it runs.
    pub job: &'a Job,
    /// Beside what the job says.
    pub overrides: &'a RunOverrides,
    /// Names its task.
    pub task_id: &'a str,
    /// The time in that name.
    pub task_timestamp: Timestamp,
    /// How many attempts have failed before.
    pub attempt_number: u32,
    /// Where.
    pub offer: &'a OfferRemainder,
    /// What it was given of the agent.
    pub resources: Vec<wire::Resource>,
    /// For each port mapping of its container, in order.
    pub ports: Vec<Option<u16>>,
    /// Flags.
    pub settings: &'a ChronosSettings,
}

/// What a run needs of an agent, and which agents will do.
pub(crate) fn requirements(
    job: &Job,
    settings: &ChronosSettings,
) -> (ResourceRequirements, Vec<Constraint>) {
    let resources = job.resources(&settings.defaults);
    // What an agent could never have is more than any has.
    let amount = |name, value| Scalar::from_f64(name, value).unwrap_or(Scalar::MAX);
    let role = job.role.as_ref().unwrap_or(&settings.role);
    let demand = ResourceRequirements {
        cpus: amount("cpus", resources.cpus),
        mem: amount("mem", resources.mem),
        disk: amount("disk", resources.disk),
        gpus: Scalar::from_units(resources.gpus.into()),
        ..ResourceRequirements::new(Role::from(role.as_str()))
    };
    let mappings = job.container.iter().flat_map(container::all_port_mappings);
    let ports = mappings.map(|it| match it.host_port {
        0 => PortRequest::Any,
        port => PortRequest::Exactly(port),
    });
    let demand = ResourceRequirements {
        ports: ports.collect(),
        ..demand
    };
    let constraints = job
        .constraints
        .iter()
        .flat_map(|it| it.to_marathon_constraints());
    (demand, constraints.collect())
}

/// The task, ready for LAUNCH.
pub(crate) fn build_task_info(launch: RunLaunch<'_>) -> TaskInfo {
    let job = launch.job;
    let container = job.container.as_ref();
    let container = container.map(|it| container::build_container_info(it.clone(), &launch.ports));
    let task = TaskInfo {
        name: format!("ChronosTask:{}", job.name),
        task_id: TaskId {
            value: launch.task_id.to_owned(),
        },
        agent_id: launch.offer.agent_id.clone(),
        ..TaskInfo::default()
    };
    if job.executor.is_empty() {
        let data = job.task_info_data.as_bytes().to_vec();
        let last_output = Label {
            key: LAST_OUTPUT.to_owned(),
            value: Some(MAX_OUTPUT_TAIL_BYTES.to_string()),
        };
        return TaskInfo {
            labels: Some(Labels {
                labels: vec![last_output],
            }),
            command: Some(command::build_command_info(&launch)),
            container,
            data: (!data.is_empty()).then(|| data.into()),
            resources: launch.resources,
            ..task
        };
    }
    // An executor of its own gets the command as data, behind its flags, unless the job has data for it.
    let data = match job.task_info_data.is_empty() {
        true => format!("{}|{}", job.executor_flags, job.command),
        false => job.task_info_data.clone(),
    };
    TaskInfo {
        executor: Some(ExecutorInfo {
            executor_id: ExecutorId {
                // One for each task: none is told to run what another job needs.
                value: launch.task_id.to_owned(),
            },
            command: Some(CommandInfo {
                value: Some(job.executor.clone()),
                ..command::base_command_info(&launch)
            }),
            container,
            ..ExecutorInfo::default()
        }),
        data: Some(data.into_bytes().into()),
        resources: launch.resources,
        ..task
    }
}
