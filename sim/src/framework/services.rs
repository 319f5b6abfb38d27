//! Our scheduler of services: what people want of it, and what must become of that.

mod users;

use super::leader::{Scene, Trade, Work};
use crate::{
    core::Core,
    random::Random,
    workload::{Kind, Style},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_marathon_machine::{
    Ask, Instance, InstanceId, Reply, Services, Settings, command::Change, scheduler::upgrade_invariants,
    state::View,
};
use tepui_model::wire;
use tepui_state::ClusterState;

impl Trade for Services {
    const CHECKER: &'static str = "services";

    fn settings(style: &Style, principal: String) -> Settings {
        let seconds = Duration::from_secs;
        Settings {
            role: style.role.clone(),
            principal: Some(principal),
            failover_timeout: seconds(style.failover),
            max_instances_per_offer: Some(20),
            max_versions: 5,
            decline_duration: seconds(10),
            revive_interval: seconds(2),
            launch_timeouts: (seconds(20), seconds(20)),
            kill_retry: seconds(5),
            reconcile_interval: seconds(15),
            expunge_interval: seconds(5),
            ..Settings::default()
        }
    }

    fn wish(random: &mut Random, style: &Style, view: &View) -> Option<Ask> {
        users::ask(random, style.kind == Kind::Services { data: true }, view)
    }

    fn answered(core: &mut Core, framework: usize, reply: &Reply) {
        if let Reply::Deploys { version, .. } = reply {
            core.checkers.services.promised(framework, *version);
        }
    }

    fn shown(_: &mut Core, _: usize, _: &View) {}

    fn born(core: &Core, framework: usize, view: &View) -> Result<(), String> {
        core.checkers.services.born(framework, view)
    }

    fn moved(ask: Option<&Ask>, from: &View, to: &View) -> Result<(), String> {
        // Who ends instances by their names may end as many as he likes.
        let is_by_name = |it: &Ask| matches!(it.change, Change::Kill { .. } | Change::Cancel(_));
        match ask.is_some_and(is_by_name) {
            true => Ok(()),
            false => upgrade_invariants::check(from, to),
        }
    }

    fn check(&self) {
        self.check_invariants();
    }

    fn works(view: &View) -> Vec<Work> {
        let with_task = instances(view).filter(|it| it.condition.has_task());
        let works = with_task.filter_map(|it| {
            let place = it.place.as_ref()?;
            Some(Work {
                name: it.id.to_string(),
                task_id: it.task_id(),
                agent_id: place.agent_id.clone(),
                hostname: place.agent.hostname.to_string(),
                is_lost: it.condition.is_lost(),
            })
        });
        works.collect()
    }

    fn work(_: &View, task_id: &str) -> Option<String> {
        InstanceId::of_task(task_id).map(|(instance, _)| instance.to_string())
    }

    fn unsettled(scene: &Scene<'_>, view: &View, next: &View) -> Option<String> {
        if let Some(it) = view.state.deployments.values().next() {
            return Some(format!("deployment {} is not over: {:?}", it.id, it.steps));
        }
        if let Some((id, it)) = view.queue.iter().next() {
            return Some(format!("{} instances of {id} wait for an offer", it.count));
        }
        unsettled_apps(view, scene.agents)
            .or_else(|| unsettled_reservations(view, scene.state))
            .or_else(|| unsettled_rows(view, next))
    }
}

fn instances(view: &View) -> impl Iterator<Item = &Instance> {
    let all = view.state.instances.values().flat_map(|it| it.values());
    all.map(|it| &**it)
}

/// The next leader would know the same.
fn unsettled_rows(view: &View, next: &View) -> Option<String> {
    let known = |view: &View| -> BTreeMap<String, _> {
        let all = instances(view).map(|it| (it.task_id(), (it.goal, it.is_up())));
        all.collect()
    };
    let (one, other) = (known(view), known(next));
    if one != other {
        return Some(format!(
            "a leader knows {one:?}, and the next one {other:?}"
        ));
    }
    let is_same = view.state.apps == next.state.apps
        && view.state.groups == next.state.groups
        && view.state.version == next.state.version
        && next.state.deployments.is_empty();
    (!is_same).then(|| "the next leader would want something else".to_owned())
}

/// As many work as are wanted.
fn unsettled_apps(view: &View, agents: usize) -> Option<String> {
    view.state.apps.iter().find_map(|(id, app)| {
        let instances = view.state.instances.get(id);
        let instances = || instances.into_iter().flat_map(|it| it.values());
        if instances().any(|it| it.condition.is_lost()) {
            return Some(format!(
                "instances of {id} are lost, and all agents are there"
            ));
        }
        let up = instances().filter(|it| it.is_up()).count();
        let wanted = app.instances as usize;
        let is_level = match app.daemon && wanted > 0 {
            true => up >= agents,
            false => up == wanted,
        };
        (!is_level).then(|| format!("{up} instances of {id} work, not {wanted}"))
    })
}

/// Agents keep something for those instances alone that there are.
fn unsettled_reservations(view: &View, state: &ClusterState) -> Option<String> {
    let known: BTreeSet<String> = instances(view).map(|it| it.id.to_string()).collect();
    let all: Vec<_> = state.agents().flat_map(|(_, it)| it.total()).collect();
    let mut reserved = all.iter().filter_map(instance);
    let left = reserved.find(|it| !known.contains(*it))?;
    Some(format!("something is still reserved for {left}"))
}

/// For which instance something is reserved.
fn instance(resource: &wire::Resource) -> Option<&str> {
    let labels = resource.reservations.last()?.labels.as_ref()?;
    let mut labels = labels.labels.iter();
    labels.find(|it| it.key == "instance_id")?.value.as_deref()
}
