//! Classifies the difference between two definitions of an app.

use crate::{
    App,
    definition::{
        KillSelection, LaunchBackoffConfig, Pod, PodBackoff, UnhealthyStrategy,
        UnreachableStrategy, UpgradeStrategy, VersionInfo,
    },
};

/// The kind of change between two definitions of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppChangeKind {
    /// The definitions are equal.
    None,
    /// Only the instance count differs.
    Scale,
    /// Running instances are kept: the definitions are equivalent, or the upgrade strategy allows
    /// this change in place.
    InPlace,
    /// Any other change. The instances are replaced.
    Replace,
}

/// Classifies the change from one definition to another.
pub(crate) fn classify_change(from: &App, to: &App) -> AppChangeKind {
    let (mut from, mut to) = (without_version(from), without_version(to));
    if from == to {
        return AppChangeKind::None;
    }
    (from.instances, to.instances) = (0, 0);
    if from == to {
        return AppChangeKind::Scale;
    }
    // A health check defaults to the first port, and Marathon makes that explicit when the check is
    // resubmitted.
    from.default_health_check_ports();
    to.default_health_check_ports();
    // As in Marathon, changed executor resources apply only to instances launched later.
    (from.executor_resources, to.executor_resources) = (None, None);
    (from.autoscale, to.autoscale) = (None, None);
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

/// Returns the app with all fields reset that do not affect running instances.
fn without_in_place_fields(app: &App) -> App {
    let without_backoff = |pod: &Pod| Pod {
        backoff: PodBackoff::default(),
        ..pod.clone()
    };
    App {
        pod: app.pod.as_deref().map(|it| without_backoff(it).into()),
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
