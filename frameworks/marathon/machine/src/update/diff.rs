//! What counts as a change of an app.

use crate::{
    App,
    definition::{Backoff, KillSelection, Unhealthy, Unreachable, Upgrade, VersionInfo},
};

/// How an app differs from what it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// Not at all.
    None,
    /// In the number of its instances only.
    Scale,
    /// In what running instances need not notice: in words only, or it is wanted that they do not.
    InPlace,
    /// In anything else: its instances are replaced.
    Whole,
}

/// How an app would differ.
pub(super) fn difference(from: &App, to: &App) -> Difference {
    let (mut from, mut to) = (unversioned(from), unversioned(to));
    if from == to {
        return Difference::None;
    }
    (from.instances, to.instances) = (0, 0);
    if from == to {
        return Difference::Scale;
    }
    // The first port goes without saying. Marathon adds it when a health check is sent again.
    from.name_ports();
    to.name_ports();
    // As with Marathon, instances that come later have them.
    (from.executor_resources, to.executor_resources) = (None, None);
    match from == to || to.upgrade.in_place && running(&from) == running(&to) {
        true => Difference::InPlace,
        false => Difference::Whole,
    }
}

fn unversioned(app: &App) -> App {
    App {
        version: Default::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    }
}

/// An app without what its running instances do not depend on.
fn running(app: &App) -> App {
    App {
        instances: 0,
        constraints: Vec::new(),
        accepted_resource_roles: None,
        backoff: Backoff {
            seconds: 0,
            factor: 1.0,
            max_seconds: 0,
        },
        health_checks: Vec::new(),
        readiness_checks: Vec::new(),
        check: None,
        kill_grace_seconds: None,
        dependencies: Vec::new(),
        upgrade: Upgrade::default(),
        unreachable: Unreachable::Disabled,
        unhealthy: Unhealthy::default(),
        kill_selection: KillSelection::default(),
        labels: Default::default(),
        version: Default::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    }
}
