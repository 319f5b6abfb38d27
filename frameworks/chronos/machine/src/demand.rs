//! What the jobs run and wait for, as reported to the cluster autoscaler.

use crate::{ChronosSettings, Job, graph::JobName, launch, runs::RunState, state::ChronosView};
use tepui_framework_machine::offer_matching::PortRequest;
use tepui_workload::demand::{DemandReport, DrainOutcome, WorkloadDemand};

/// Returns a workload for each job that has a task, or a run that waits only for an offer. The cost
/// does not depend on the number of idle jobs.
pub fn report(view: &ChronosView, settings: &ChronosSettings) -> DemandReport {
    let mut workloads = Vec::new();
    for (name, activity) in &view.activity {
        let ready = view.ready_runs.get(name).copied();
        let ready = ready.filter(|_| view.blocked_reason(name).is_none());
        let (pending, placed) = (ready.unwrap_or(0), agents_of(view, name, activity.running));
        if pending == 0 && placed.is_empty() {
            continue;
        }
        // The last tasks of a deleted job have no definition.
        let job = view.state.jobs.get(name);
        let gang = job.and_then(|it| it.gang).filter(|_| pending > 0);
        let workload = WorkloadDemand {
            name: name.to_string(),
            pending: gang.map_or(pending, |it| it.count),
            on_drain: DrainOutcome::Finishes,
            ..job.map(|it| shape_of(it, settings)).unwrap_or_default()
        };
        // Each waiting gang is a workload of its own.
        let further_gangs = gang.map_or(0, |_| pending - 1);
        workloads.extend((0..further_gangs).map(|_| workload.clone()));
        workloads.push(WorkloadDemand { placed, ..workload });
    }
    DemandReport { workloads }
}

/// Returns the agent of each task of a job that holds resources. `running` is its number of active
/// and reporting runs, which ends the search before the job's finished runs.
fn agents_of(view: &ChronosView, job: &JobName, running: u32) -> Vec<String> {
    let runs = view.state.runs_of(job).rev();
    let runs = runs.filter(|it| matches!(it.state, RunState::Active | RunState::Reporting));
    let runs = runs.take(running as usize);
    let runs = runs.flat_map(|it| view.state.members_of(&it.id).chain([it]));
    let runs = runs.filter(|it| it.has_task());
    let attempts = runs.filter_map(|it| it.last_attempt());
    let attempts = attempts.filter(|it| !it.is_lost());
    attempts.map(|it| it.agent_id.clone()).collect()
}

/// Returns what one run of the job needs of an agent.
pub(crate) fn shape_of(job: &Job, settings: &ChronosSettings) -> WorkloadDemand {
    let (needs, constraints) = launch::requirements(job, settings);
    let scalars = needs.scalar_demand();
    let mut ports = Vec::new();
    for request in needs.ports {
        match request {
            PortRequest::Any => ports.push(0),
            // A port may be listed for both TCP and UDP.
            PortRequest::Exactly(port) if !ports.contains(&port) => ports.push(port),
            PortRequest::Exactly(_) | PortRequest::None => {}
        }
    }
    let constraints = constraints.iter();
    let constraints = constraints.map(|it| it.parts().map(str::to_owned).collect());
    WorkloadDemand {
        role: needs.role.to_string(),
        cpus: needs.cpus.as_f64(),
        mem: needs.mem.as_f64(),
        disk: needs.disk.as_f64(),
        gpus: needs.gpus.as_f64(),
        scalars,
        ports,
        is_gang: job.gang.is_some(),
        // A run may use an agent with GPUs, but none is worth adding for it.
        may_use_gpu_agents: false,
        constraints: constraints.collect(),
        ..WorkloadDemand::default()
    }
}
