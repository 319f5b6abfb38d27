//! What came of a step as text: ids and times are short, and the same in every run.

use super::START;
use regex::{Captures, Regex};
use std::{collections::BTreeMap, fmt::Write as _};
use tepui_driver_machine::{Output, Timestamp, Write};
use tepui_marathon_machine::{
    Deployment, Note, Reply, command::Refusal, deployment::Step, event::Event,
};
use tepui_model::{
    Resources,
    wire::{
        offer::Operation,
        scheduler::{Call, call},
    },
};

/// Names for ids, in the order in which they appear.
pub struct Names {
    uuid: Regex,
    time: Regex,
    claim: Regex,
    known: BTreeMap<String, usize>,
}

impl Names {
    pub fn new() -> Names {
        let uuid = r"(instance-)?([0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12})(\._app\.)?";
        Names {
            uuid: Regex::new(uuid).expect("an expression"),
            time: Regex::new(r"\d{4}-\d\d-\d\dT[0-9:.]+Z").expect("an expression"),
            claim: Regex::new(concat!(
                r"\(reservations: \[\(DYNAMIC,([^,]*),",
                r"\{framework_id: framework, instance_id: ([^}]*)\}\)\]\)"
            ))
            .expect("an expression"),
            known: BTreeMap::new(),
        }
    }

    /// `web.instance-<uuid>._app.2` becomes `web.#1.2`, a time `@12.5`.
    pub fn shorten(&mut self, text: &str) -> String {
        let known = &mut self.known;
        let text = self.uuid.replace_all(text, |found: &Captures<'_>| {
            let next = known.len() + 1;
            let number = known.entry(found[2].to_owned()).or_insert(next);
            let task = if found.get(3).is_some() { "." } else { "" };
            format!("#{number}{task}")
        });
        let text = self.time.replace_all(&text, |found: &Captures<'_>| {
            let time: Timestamp = found[0].parse().expect("a time");
            format!("@{}", time.since(START).as_secs_f64())
        });
        self.claim.replace_all(&text, "($1 for $2)").into_owned()
    }
}

pub fn output(names: &mut Names, output: &Output<Reply, Note>) -> String {
    let mut text = String::new();
    let mut line = |it: String| {
        let _ = writeln!(text, "{}", names.shorten(&it));
    };
    for write in &output.write {
        line(match write {
            Write::Put(row) => format!("store {}", row.name),
            Write::Remove(name) => format!("remove {name}"),
        });
    }
    output
        .call
        .iter()
        .for_each(|it| line(format!("call {}", call_text(it))));
    output
        .reply
        .iter()
        .for_each(|(_, it)| line(format!("reply {}", reply(it))));
    output
        .tell
        .iter()
        .for_each(|it| line(format!("tell {}", event(&it.event))));
    text
}

fn call_text(call: &Call) -> String {
    match call.r#type() {
        call::Type::Accept => {
            let accept = call.accept.as_ref().expect("an ACCEPT");
            let operations: Vec<String> = accept.operations.iter().map(operation).collect();
            let offer = &accept.offer_ids[0].value;
            format!("ACCEPT {offer} {}", operations.join(" "))
        }
        call::Type::Decline => {
            let decline = call.decline.as_ref().expect("a DECLINE");
            let offers: Vec<&str> = decline.offer_ids.iter().map(|it| &*it.value).collect();
            format!("DECLINE {}", offers.join(" "))
        }
        call::Type::Kill => {
            let kill = call.kill.as_ref().expect("a KILL");
            format!("KILL {}", kill.task_id.value)
        }
        call::Type::Reconcile => {
            let tasks = &call.reconcile.as_ref().expect("a question").tasks;
            let tasks: Vec<&str> = tasks.iter().map(|it| &*it.task_id.value).collect();
            format!("RECONCILE [{}]", tasks.join(" "))
        }
        call::Type::Revive => {
            let revive = call.revive.as_ref().expect("a REVIVE");
            format!("REVIVE {}", revive.roles.join(" "))
        }
        call::Type::Suppress => {
            let suppress = call.suppress.as_ref().expect("a SUPPRESS");
            format!("SUPPRESS {}", suppress.roles.join(" "))
        }
        call::Type::UpdateFramework => {
            let update = call.update_framework.as_ref().expect("an update");
            let (roles, suppressed) = (&update.framework_info.roles, &update.suppressed_roles);
            format!("UPDATE_FRAMEWORK roles={roles:?} suppressed={suppressed:?}")
        }
        other => format!("{other:?}"),
    }
}

fn operation(operation: &Operation) -> String {
    let text = |it: &[tepui_model::wire::Resource]| {
        let resources = Resources::from_wire(it).expect("resources");
        resources.unallocate().to_string()
    };
    if let Some(launch) = &operation.launch {
        let tasks = launch.task_infos.iter();
        let tasks = tasks.map(|it| format!("{}({})", it.task_id.value, text(&it.resources)));
        return format!("launch[{}]", tasks.collect::<Vec<_>>().join(" "));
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
    part.map_or_else(String::new, |(name, it)| format!("{name}[{}]", text(it)))
}

fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Deploys { id, version, .. } => format!("deploys {id} {version}"),
        Reply::Kills(instances) => {
            let ids: Vec<String> = instances.iter().map(|it| it.id.to_string()).collect();
            format!("kills {}", ids.join(" "))
        }
        Reply::Plan(steps) => format!("plan {}", steps.iter().map(step).collect::<String>()),
        Reply::Done => "done".into(),
        Reply::Refused(Refusal::Unread(problems) | Refusal::Invalid(problems)) => {
            let problems = problems
                .iter()
                .map(|it| format!("{}: {}", it.path, it.errors.join("; ")));
            format!("invalid {}", problems.collect::<Vec<_>>().join(", "))
        }
        Reply::Refused(refusal) => format!("refused {refusal:?}"),
    }
}

fn step(step: &Step) -> String {
    let actions = step
        .actions
        .iter()
        .map(|it| format!("{:?} {}", it.kind, it.app));
    format!("({})", actions.collect::<Vec<_>>().join(", "))
}

fn plan(deployment: &Deployment) -> String {
    format!(
        "{} {}/{}",
        deployment.id,
        deployment.current + 1,
        deployment.steps.len()
    )
}

fn event(event: &Event) -> String {
    match event {
        Event::Defined(_, app) => format!("api_post_event {} {}", app.id, app.version),
        Event::GroupChanged(id, version) => format!("group_change_success {id} {version}"),
        Event::GroupRefused(id, version, _) => format!("group_change_failed {id} {version}"),
        Event::StepBegins(it, now) => format!("deployment_info {} {}", plan(it), step(now)),
        Event::StepDone(it, _) => format!("deployment_step_success {}", plan(it)),
        Event::Deployed(it) => format!("deployment_success {}", it.id),
        Event::DeploymentFailed(it, why) => format!("deployment_failed {}: {why}", it.id),
        Event::Terminated(id) => format!("app_terminated_event {id}"),
        Event::Status(it, state, _) => format!("status_update_event {} {state}", it.task_id()),
        Event::InstanceChanged(it, condition) => {
            format!(
                "instance_changed_event {} {condition:?} {}",
                it.id, it.app.version
            )
        }
        Event::HealthChanged(it, is_healthy) => {
            format!("instance_health_changed_event {} {is_healthy:?}", it.id)
        }
        Event::CheckFailed(it, _) => format!("failed_health_check_event {}", it.id),
        Event::Alive(it, is_alive) => format!("health_status_changed_event {} {is_alive}", it.id),
        Event::CheckAdded(id, version, _) => format!("add_health_check_event {id} {version}"),
        Event::CheckRemoved(id) => format!("remove_health_check_event {id}"),
        Event::UnhealthyKilled(it, why) => {
            format!("unhealthy_instance_kill_event {}: {why}", it.id)
        }
        Event::UnknownTerminated(id, condition) => {
            format!("unknown_instance_terminated_event {id} {condition:?}")
        }
        Event::Queued(id, others) => format!("deployment_waits {id} for {others:?}"),
    }
}
