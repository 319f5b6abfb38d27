//! Formats the output of a step as a text trace. IDs and timestamps are shortened and are the same
//! in every run.

use super::START;
use regex::{Captures, Regex};
use std::{collections::BTreeMap, fmt::Write as _};
use tepui_framework_machine::{RecordWrite, SchedulerOutput, Timestamp};
use tepui_marathon_machine::{
    CommandReply, Deployment, TimestampedEvent, api::events::event_type, command::CommandRejection,
    deployment::DeploymentStep, event::MarathonEvent,
};
use tepui_model::{
    Resources,
    wire::{
        offer::Operation,
        scheduler::{Call, call},
    },
};
use tepui_workload::request::workload_json;

/// Replaces UUIDs with numbers, assigned in order of first appearance.
pub struct IdShortener {
    uuid: Regex,
    time: Regex,
    reservation: Regex,
    numbers: BTreeMap<String, usize>,
}

impl IdShortener {
    pub fn new() -> IdShortener {
        let uuid = r"(instance-)?([0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12})(\._app\.)?";
        IdShortener {
            uuid: Regex::new(uuid).expect("valid regex"),
            time: Regex::new(r"\d{4}-\d\d-\d\dT[0-9:.]+Z").expect("valid regex"),
            reservation: Regex::new(concat!(
                r"\(reservations: \[\(DYNAMIC,([^,]*),",
                r"\{framework_id: framework, instance_id: ([^}]*)\}\)\]\)"
            ))
            .expect("valid regex"),
            numbers: BTreeMap::new(),
        }
    }

    /// Shortens IDs and timestamps: `web.instance-<uuid>._app.2` becomes `web.#1.2`, and a
    /// timestamp becomes seconds since the start, such as `@12.5`.
    pub fn shorten(&mut self, text: &str) -> String {
        let numbers = &mut self.numbers;
        let text = self.uuid.replace_all(text, |captures: &Captures<'_>| {
            let next = numbers.len() + 1;
            let number = numbers.entry(captures[2].to_owned()).or_insert(next);
            let task = if captures.get(3).is_some() { "." } else { "" };
            format!("#{number}{task}")
        });
        let text = self.time.replace_all(&text, |captures: &Captures<'_>| {
            let time: Timestamp = captures[0].parse().expect("valid timestamp");
            format!("@{}", time.since(START).as_secs_f64())
        });
        self.reservation
            .replace_all(&text, "($1 for $2)")
            .into_owned()
    }
}

pub fn format_output(
    names: &mut IdShortener,
    output: &SchedulerOutput<CommandReply, TimestampedEvent>,
) -> String {
    let mut text = String::new();
    let mut line = |it: String| {
        let _ = writeln!(text, "{}", names.shorten(&it));
    };
    for write in &output.writes {
        line(match write {
            RecordWrite::Put(row) => format!("store {}", row.name),
            RecordWrite::Remove(name) => format!("remove {name}"),
        });
    }
    output
        .calls
        .iter()
        .for_each(|it| line(format!("call {}", format_call(it))));
    output
        .replies
        .iter()
        .for_each(|(_, it)| line(format!("reply {}", format_reply(it))));
    output
        .events
        .iter()
        .for_each(|it| line(format!("tell {}", format_event(&it.event))));
    text
}

fn format_call(call: &Call) -> String {
    match call.r#type() {
        call::Type::Accept => {
            let accept = call.accept.as_ref().expect("ACCEPT has a body");
            let operations: Vec<String> = accept.operations.iter().map(format_operation).collect();
            let offer = &accept.offer_ids[0].value;
            format!("ACCEPT {offer} {}", operations.join(" "))
        }
        call::Type::Decline => {
            let decline = call.decline.as_ref().expect("DECLINE has a body");
            let offers: Vec<&str> = decline.offer_ids.iter().map(|it| &*it.value).collect();
            format!("DECLINE {}", offers.join(" "))
        }
        call::Type::Kill => {
            let kill = call.kill.as_ref().expect("KILL has a body");
            format!("KILL {}", kill.task_id.value)
        }
        call::Type::Reconcile => {
            let tasks = &call.reconcile.as_ref().expect("RECONCILE has a body").tasks;
            let tasks: Vec<&str> = tasks.iter().map(|it| &*it.task_id.value).collect();
            format!("RECONCILE [{}]", tasks.join(" "))
        }
        call::Type::Revive => {
            let revive = call.revive.as_ref().expect("REVIVE has a body");
            format!("REVIVE {}", revive.roles.join(" "))
        }
        call::Type::Request => {
            let requests = &call.request.as_ref().expect("REQUEST has a body").requests;
            let mut workloads = requests.iter().filter_map(workload_json);
            let has_shortlist = workloads.any(|json| json.contains(r#""shortlist":"#));
            let shortlist = if has_shortlist { " shortlist" } else { "" };
            format!("REQUEST workloads={}{shortlist}", requests.len())
        }
        call::Type::Suppress => {
            let suppress = call.suppress.as_ref().expect("SUPPRESS has a body");
            format!("SUPPRESS {}", suppress.roles.join(" "))
        }
        call::Type::UpdateFramework => {
            let update = call
                .update_framework
                .as_ref()
                .expect("UPDATE_FRAMEWORK has a body");
            let (roles, suppressed) = (&update.framework_info.roles, &update.suppressed_roles);
            format!("UPDATE_FRAMEWORK roles={roles:?} suppressed={suppressed:?}")
        }
        other => format!("{other:?}"),
    }
}

fn format_operation(operation: &Operation) -> String {
    let format_resources = |it: &[tepui_model::wire::Resource]| {
        let resources = Resources::from_wire(it).expect("resources");
        resources.unallocate().to_string()
    };
    let tasks = super::cluster::launched_tasks(operation);
    let tasks =
        tasks.map(|it| format!("{}({})", it.task_id.value, format_resources(&it.resources)));
    let tasks = tasks.collect::<Vec<_>>().join(" ");
    if let Some(group) = &operation.launch_group {
        let (id, resources) = (&group.executor.executor_id.value, &group.executor.resources);
        return format!(
            "launch_group[{id}({}): {tasks}]",
            format_resources(resources)
        );
    }
    if operation.launch.is_some() {
        return format!("launch[{tasks}]");
    }
    let parts = [
        (
            "reserve",
            operation.reserve.as_ref().map(|it| &it.resources),
        ),
        (
            "unreserve",
            operation.unreserve.as_ref().map(|it| &it.resources),
        ),
        ("create", operation.create.as_ref().map(|it| &it.volumes)),
        ("destroy", operation.destroy.as_ref().map(|it| &it.volumes)),
    ];
    let part = parts.into_iter().find_map(|(name, it)| Some((name, it?)));
    part.map_or_else(String::new, |(name, it)| {
        format!("{name}[{}]", format_resources(it))
    })
}

fn format_reply(reply: &CommandReply) -> String {
    match reply {
        CommandReply::DeploymentStarted { id, version, .. } => format!("deploys {id} {version}"),
        CommandReply::Killed(instances) => {
            let ids: Vec<String> = instances.iter().map(|it| it.id.to_string()).collect();
            format!("kills {}", ids.join(" "))
        }
        CommandReply::Plan(steps, _) => {
            format!("plan {}", steps.iter().map(format_step).collect::<String>())
        }
        CommandReply::Move(status) => format!("move {:?}", status.phase),
        CommandReply::Done => "done".into(),
        CommandReply::Rejected(
            CommandRejection::UnparsableFields(errors) | CommandRejection::InvalidFields(errors),
        ) => {
            let errors = errors
                .iter()
                .map(|it| format!("{}: {}", it.path, it.errors.join("; ")));
            format!("invalid {}", errors.collect::<Vec<_>>().join(", "))
        }
        CommandReply::Rejected(rejection) => format!("refused {rejection:?}"),
    }
}

fn format_step(step: &DeploymentStep) -> String {
    let actions = step
        .actions
        .iter()
        .map(|it| format!("{:?} {}", it.kind, it.app));
    format!("({})", actions.collect::<Vec<_>>().join(", "))
}

fn format_progress(deployment: &Deployment) -> String {
    format!(
        "{} {}/{}",
        deployment.id,
        deployment.current_step + 1,
        deployment.steps.len()
    )
}

fn format_event(event: &MarathonEvent) -> String {
    match event {
        MarathonEvent::ApiPost(_, app) => format!("api_post_event {} {}", app.id, app.version),
        MarathonEvent::GroupChanged(id, version) => format!("group_change_success {id} {version}"),
        MarathonEvent::GroupChangeFailed(id, version, _) => {
            format!("group_change_failed {id} {version}")
        }
        MarathonEvent::DeploymentStepStarted(it, now) => format!(
            "deployment_info {} {}",
            format_progress(it),
            format_step(now)
        ),
        MarathonEvent::DeploymentStepSucceeded(it, _) => {
            format!("deployment_step_success {}", format_progress(it))
        }
        MarathonEvent::DeploymentSucceeded(it) => format!("deployment_success {}", it.id),
        MarathonEvent::DeploymentFailed(it, reason) => {
            format!("deployment_failed {}: {reason}", it.id)
        }
        MarathonEvent::AppTerminated(id) => format!("app_terminated_event {id}"),
        MarathonEvent::StatusUpdate(it, state, _) => {
            format!("status_update_event {} {state}", it.task_id())
        }
        MarathonEvent::ContainerStatusUpdate(it, state, _, index) => {
            format!(
                "status_update_event {} {state}",
                it.task_id_of(Some(*index))
            )
        }
        MarathonEvent::PodChanged(..) => event_type(event).to_owned(),
        MarathonEvent::InstanceChanged(it, condition) => {
            format!(
                "instance_changed_event {} {condition:?} {}",
                it.id, it.app.version
            )
        }
        MarathonEvent::InstanceHealthChanged(it, is_healthy) => {
            format!("instance_health_changed_event {} {is_healthy:?}", it.id)
        }
        MarathonEvent::HealthCheckFailed(it, _) => format!("failed_health_check_event {}", it.id),
        MarathonEvent::HealthStatusChanged(it, is_alive) => {
            format!("health_status_changed_event {} {is_alive}", it.id)
        }
        MarathonEvent::HealthCheckAdded(id, version, _) => {
            format!("add_health_check_event {id} {version}")
        }
        MarathonEvent::HealthCheckRemoved(id) => format!("remove_health_check_event {id}"),
        MarathonEvent::UnhealthyInstanceKilled(it, reason) => {
            format!("unhealthy_instance_kill_event {}: {reason}", it.id)
        }
        MarathonEvent::UnknownInstanceTerminated(id, condition) => {
            format!("unknown_instance_terminated_event {id} {condition:?}")
        }
        MarathonEvent::DeploymentQueued(id, others) => {
            format!("deployment_waits {id} for {others:?}")
        }
    }
}
