//! What counts as a change of an app.

use crate::{
    App,
    definition::{
        KillSelection, LaunchBackoffConfig, UnhealthyStrategy, UnreachableStrategy,
        UpgradeStrategy, VersionInfo,
    },
};

/// How an app differs from what it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppChangeKind {
    /// Not at all.
    None,
    /// In the number of its instances only.
    Scale,
    /// In what running instances need not notice: in words only, or it is wanted that they do not.
    InPlace,
    /// In anything else: its instances are replaced.
    Replace,
}

/// How an app would differ.
pub(super) fn classify_change(from: &App, to: &App) -> AppChangeKind {
    let (mut from, mut to) = (without_version(from), without_version(to));
    if from == to {
        return AppChangeKind::None;
    }
    (from.instances, to.instances) = (0, 0);
    if from == to {
        return AppChangeKind::Scale;
    }
    // The first port goes without saying. Marathon adds it when a health check is sent again.
    from.default_health_check_ports();
    to.default_health_check_ports();
    // As with Marathon, instances that come later have them.
    (from.executor_resources, to.executor_resources) = (None, None);
    match from == to
        || to.upgrade.in_place && without_in_place_fields(&from) == without_in_place_fields(&to)
    {
        true => AppChangeKind::InPlace,
        false => AppChangeKind::Replace,
    }
}

fn without_version(app: &App) -> App {
    App {
        version: Default::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    }
}

/// An app without what its running instances do not depend on.
fn without_in_place_fields(app: &App) -> App {
    App {
        instances: 0,
        constraints: Vec::new(),
        accepted_resource_roles: None,
        backoff: LaunchBackoffConfig {
            seconds: 0,
            factor: 1.0,
            max_seconds: 0,
        },
        health_checks: Vec::new(),
        readiness_checks: Vec::new(),
        check: None,
        kill_grace_seconds: None,
        dependencies: Vec::new(),
        upgrade: UpgradeStrategy::default(),
        unreachable: UnreachableStrategy::Disabled,
        unhealthy: UnhealthyStrategy::default(),
        kill_selection: KillSelection::default(),
        labels: Default::default(),
        version: Default::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    }
}
