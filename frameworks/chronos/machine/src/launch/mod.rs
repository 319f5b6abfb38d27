//! Builds the `TaskInfo` for a run from its job and the matched offer.

mod batch;
mod chunk;
mod command;
mod container;
mod task_id;

pub(crate) use chunk::plan_chunk;
pub(crate) use task_id::{format_task_id, is_task_id};

use crate::{
    ChronosSettings, Job,
    runs::{MAX_OUTPUT_TAIL_BYTES, RunOverrides},
};
use tepui_framework_machine::{
    Timestamp, gang,
    offer_matching::{OfferRemainder, PortRequest, ResourceRequirements},
};
use tepui_model::{
    Role, Scalar,
    label::LAST_OUTPUT,
    wire::{self, CommandInfo, ExecutorId, ExecutorInfo, Label, Labels, TaskId, TaskInfo},
};
use tepui_workload::{
    constraint::Constraint, request::PRIORITY_LABEL, results, runtimes::RuntimeNeed,
};

/// The inputs for launching one attempt of a run.
pub(crate) struct RunLaunch<'a> {
    /// The job to run.
    pub job: &'a Job,
    /// Per-run overrides of arguments and environment.
    pub overrides: &'a RunOverrides,
    /// The index within an array or gang.
    pub index: Option<u32>,
    /// The ID of the task.
    pub task_id: &'a str,
    /// The timestamp in the task ID or, for all members of a run alike, in the run's ID.
    pub run_time: Timestamp,
    /// Number of earlier failed attempts.
    pub attempt_number: u32,
    /// The runs of the job's `inputs`.
    pub inputs: Vec<results::InputRun>,
    /// The offer that the task is launched on.
    pub offer: &'a OfferRemainder,
    /// The resources taken from the offer.
    pub resources: Vec<wire::Resource>,
    /// The host port for each port mapping of the container, in order.
    pub ports: Vec<Option<u16>>,
    /// The scheduler's configuration.
    pub settings: &'a ChronosSettings,
}

/// Returns the resource requirements and placement constraints of a job's runs.
pub(crate) fn requirements(
    job: &Job,
    settings: &ChronosSettings,
) -> (ResourceRequirements, Vec<Constraint>) {
    let resources = job.resources(&settings.defaults);
    // An amount that `Scalar` cannot represent becomes the maximum, which no agent has.
    let amount = |name, value| Scalar::from_f64(name, value).unwrap_or(Scalar::MAX);
    let role = job.role.as_ref().unwrap_or(&settings.role);
    let demand = ResourceRequirements {
        cpus: amount("cpus", resources.cpus),
        mem: amount("mem", resources.mem),
        disk: amount("disk", resources.disk),
        gpus: Scalar::from_units(resources.gpus.into()),
        scalars: job.hardware.scalars(),
        may_waste_gpus: true,
        networks: job
            .container
            .iter()
            .flat_map(|it| {
                it.network_infos
                    .iter()
                    .map(|it| &it.name)
                    .chain(&it.network_name)
            })
            .cloned()
            .collect(),
        runtime: runtime_need(job),
        ..ResourceRequirements::new(Role::from(role.as_str()))
    };
    let mappings = job.container.iter().flat_map(container::all_port_mappings);
    let ports = mappings.map(|it| match it.host_port {
        0 => PortRequest::Any,
        port => PortRequest::Exactly(port),
    });
    let gang_ports = job.gang.map_or(0, |it| gang::port_count(it.mpi));
    let demand = ResourceRequirements {
        ports: ports.chain(vec![PortRequest::Any; gang_ports]).collect(),
        ..demand
    };
    let constraints = job
        .constraints
        .iter()
        .flat_map(|it| it.to_marathon_constraints());
    (
        demand,
        constraints.chain(job.hardware.constraints()).collect(),
    )
}

fn runtime_need(job: &Job) -> RuntimeNeed {
    let with_image = job
        .container
        .clone()
        .filter(|given| !given.image.is_empty());
    with_image.map_or(RuntimeNeed::Nothing, |given| {
        RuntimeNeed::of(&container::build_container_info(given, &[]))
    })
}

/// Returns the parts of a job's tasks that a team's settings restrict, so that they can be checked
/// before it is stored.
pub(crate) fn sample_task(job: &Job) -> TaskInfo {
    let container = job.container.clone();
    let container = container.map(|it| container::build_container_info(it, &[]));
    TaskInfo {
        command: Some(CommandInfo {
            user: Some(job.run_as_user.clone()).filter(|it| !it.is_empty()),
            ..CommandInfo::default()
        }),
        container: container::with_files(container, &job.files),
        labels: Some(Labels {
            labels: Vec::from_iter(job.submission.as_deref().and_then(batch::person_label)),
        }),
        ..TaskInfo::default()
    }
}

/// Builds the task for a LAUNCH operation.
pub(crate) fn build_task_info(launch: RunLaunch<'_>) -> TaskInfo {
    let job = launch.job;
    let container = job.container.as_ref();
    let container = container.map(|it| container::build_container_info(it.clone(), &launch.ports));
    let container = container::with_files(container, &job.files);
    let task = TaskInfo {
        name: format!("{}{}", tepui_workload::owner::JOB_TASK_PREFIX, job.name),
        task_id: TaskId {
            value: launch.task_id.to_owned(),
        },
        agent_id: launch.offer.agent_id.clone(),
        ..TaskInfo::default()
    };
    let priority = (job.priority != 0).then(|| Label {
        key: PRIORITY_LABEL.to_owned(),
        value: Some(job.priority.to_string()),
    });
    let owner = (!job.owner.is_empty()).then(|| Label {
        key: "tepui.owner".to_owned(),
        value: Some(job.owner.clone()),
    });
    let labels = [
        owner,
        priority,
        results::outputs_label(&job.outputs),
        results::inputs_label(&launch.inputs),
        job.submission.as_deref().and_then(batch::person_label),
    ];
    let labels: Vec<Label> = labels.into_iter().flatten().collect();
    if job.executor.is_empty() {
        let data = job.task_info_data.as_bytes().to_vec();
        let last_output = Label {
            key: LAST_OUTPUT.to_owned(),
            value: Some(MAX_OUTPUT_TAIL_BYTES.to_string()),
        };
        let mut task = TaskInfo {
            labels: Some(Labels {
                labels: [last_output].into_iter().chain(labels).collect(),
            }),
            command: Some(command::build_command_info(&launch)),
            container,
            data: (!data.is_empty()).then(|| data.into()),
            ..task
        };
        if let Some(submission) = &job.submission {
            batch::prepare(&mut task, &launch, submission);
        }
        task.resources = launch.resources;
        return task;
    }
    // A custom executor receives `executorFlags|command` as task data, unless the job sets
    // `taskInfoData`.
    let data = if job.task_info_data.is_empty() {
        format!("{}|{}", job.executor_flags, job.command)
    } else {
        job.task_info_data.clone()
    };
    TaskInfo {
        executor: Some(ExecutorInfo {
            executor_id: ExecutorId {
                // One executor per task, so that an executor is never reused for another job.
                value: launch.task_id.to_owned(),
            },
            command: Some(CommandInfo {
                value: Some(job.executor.clone()),
                ..command::base_command_info(&launch)
            }),
            container,
            ..ExecutorInfo::default()
        }),
        labels: (!labels.is_empty()).then_some(Labels { labels }),
        data: Some(data.into_bytes().into()),
        resources: launch.resources,
        ..task
    }
}
