//! What an upgrade strategy promises, judged from outside: tests and the simulator look after each step.

use crate::{
    Instance,
    definition::Upgrade,
    deployment::ActionKind,
    instance::{Goal, InstanceId},
    state::View,
};
use std::{collections::BTreeMap, sync::Arc};

/// While the instances of an app are replaced, a step ends none that works below the fewest that are to work,
/// and makes none beyond the most that are to exist. What happens to them otherwise is nobody's fault.
///
/// Steps in which somebody ends instances by name, or goes back to fewer, are not to be asked about.
///
/// # Errors
/// The app, and how many it has.
pub fn check(before: &View, after: &View) -> Result<(), String> {
    let deployments = after.state.deployments.values();
    for deployment in deployments.filter(|it| it.waits_for.is_empty()) {
        let step = deployment.steps.get(deployment.current);
        let actions = step.into_iter().flat_map(|it| &it.actions);
        for action in actions.filter(|it| it.kind == ActionKind::Restart) {
            let change = deployment.changes.apps.get(&action.app);
            let wanted = change.and_then(|it| it.to.as_ref());
            // There are as many of a daemon as there are agents.
            let Some(app) = wanted.filter(|it| !it.daemon) else {
                continue;
            };
            let bounds = bounds(app.instances, &app.upgrade, app.is_resident());
            let (was, is) = (instances(before, &app.id), instances(after, &app.id));
            judge(&was, &is, bounds).map_err(|it| format!("{} has {it}", app.id))?;
        }
    }
    Ok(())
}

type Instances<'a> = BTreeMap<&'a InstanceId, &'a Arc<Instance>>;

fn instances<'a>(view: &'a View, app: &crate::PathId) -> Instances<'a> {
    let all = view.state.instances.get(app);
    let all = all.into_iter().flat_map(|it| it.values());
    all.map(|it| (&it.id, it)).collect()
}

fn judge(was: &Instances, is: &Instances, (least, most): (u32, u32)) -> Result<(), String> {
    let works = |it: &Instance| it.goal == Goal::Running && it.is_up();
    let is_ended = |id: &InstanceId| {
        let now = is.get(id);
        now.is_some_and(|now| now.goal != Goal::Running && now.is_up())
    };
    let mut working = was.values().filter(|it| works(it));
    let up = is.values().filter(|it| works(it)).count();
    if working.any(|it| is_ended(&it.id)) && up < least as usize {
        return Err(format!("{up} that work, and at least {least} are to"));
    }
    let exists = |it: &Instance| {
        let is_there = it.goal == Goal::Running || it.condition.has_task();
        is_there && !it.condition.is_lost()
    };
    let there = is.values().filter(|it| exists(it)).count();
    let is_one_made = is.keys().any(|it| !was.contains_key(it));
    match is_one_made && there > most as usize {
        true => Err(format!("{there}, and at most {most} are to be")),
        false => Ok(()),
    }
}

/// The fewest that work and the most that exist, in Marathon's words: where both are the same there may be
/// one more, or, where each is replaced in its place, one less works.
fn bounds(wanted: u32, upgrade: &Upgrade, is_resident: bool) -> (u32, u32) {
    let wanted = f64::from(wanted);
    let least = (wanted * upgrade.minimum_health).ceil() as u32;
    let most = (wanted * (1.0 + upgrade.maximum_over)).floor() as u32;
    match (least == most, is_resident) {
        (true, true) => (least.saturating_sub(1), most),
        (true, false) => (least, most + 1),
        _ => (least, most),
    }
}
