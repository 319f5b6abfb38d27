//! Validation of `stateful`, `files`, `preDeploy`, `routes` and `canary`, in apps and pods.

use crate::{
    command::CommandRejection,
    definition::{
        App, Protocol, RoutePort, UnhealthyStrategy, UnreachableStrategy,
        validation_errors::ValidationErrors,
    },
};
use std::collections::BTreeSet;
use tepui_framework_machine::files;

/// Every change of a stateful service examines all its instances.
const MAX_STATEFUL_INSTANCES: u32 = 1000;
const MAX_ROUTES: usize = 100;

/// Validates a built app or pod.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn validate_extensions(app: &App) -> Result<(), CommandRejection> {
    let mut errors = ValidationErrors::default();
    check_stateful(app, &mut errors);
    check_canary(app, &mut errors);
    check_routes(app, &mut errors);
    for (index, field, message) in files::validate(&app.files) {
        errors.add(format!("/files({index})/{field}"), message);
    }
    if let (Some(pre_deploy), Some(pod)) = (&app.pre_deploy, &app.pod) {
        let error = "is not one of the pod's containers";
        errors.ensure(
            pre_deploy.container_in(pod).is_some(),
            "/preDeploy/container",
            error,
        );
    }
    errors.into_result()
}

fn check_stateful(app: &App, errors: &mut ValidationErrors) {
    if !app.stateful {
        return;
    }
    let mut expect = |condition: bool, error: &str| errors.ensure(condition, "/stateful", error);
    let most = app.autoscale.as_ref().map_or(0, |it| it.max);
    expect(
        app.instances.max(most) <= MAX_STATEFUL_INSTANCES,
        &format!("a stateful service can have at most {MAX_STATEFUL_INSTANCES} instances"),
    );
    expect(!app.daemon, "cannot be combined with daemon");
    expect(
        app.unreachable.is_default() || app.unreachable == UnreachableStrategy::Disabled,
        "remove the times of unreachableStrategy: a replacement would run its index twice",
    );
    expect(
        app.unhealthy == UnhealthyStrategy::KillFirst,
        "remove unhealthyStrategy: REPLACE_FIRST would run an index twice",
    );
}

fn check_canary(app: &App, errors: &mut ValidationErrors) {
    let Some(canary) = app.upgrade.canary else {
        return;
    };
    let path = if app.is_pod() {
        "/scheduling/upgrade/canary"
    } else {
        "/upgradeStrategy/canary"
    };
    errors.ensure(
        app.allows_canaries(),
        path,
        "canaries run beside the old instances, which is not possible for a service that is \
         stateful, single-instance or a daemon, or has a persistent or unshared volume",
    );
    errors.ensure(
        canary.weight > 0 || canary.promote_after_seconds.is_none() || canary.min_requests == 0,
        &format!("{path}/minRequests"),
        "canaries of weight 0 get no requests; set it to 0 to promote them by time alone",
    );
}

impl App {
    /// Returns whether instances of another version can run beside all of this one's.
    pub(crate) fn allows_canaries(&self) -> bool {
        !self.daemon && !self.is_resident() && !self.must_not_overlap()
    }
}

fn check_routes(app: &App, errors: &mut ValidationErrors) {
    let defined = app.port_definitions.iter().flatten();
    let defined = defined.map(|it| (it.name.as_deref(), it.port, it.protocol));
    let mappings = app.container.iter().flat_map(|it| &it.port_mappings);
    let mapped = mappings.flatten();
    let mapped = mapped.map(|it| {
        (
            it.name.as_deref(),
            u32::from(it.container_port),
            it.protocol,
        )
    });
    let ports = Vec::from_iter(defined.chain(mapped));
    let error = format!("a service can have at most {MAX_ROUTES} routes");
    errors.ensure(app.routes.len() <= MAX_ROUTES, "/routes", &error);
    let mut addresses = BTreeSet::new();
    for (index, route) in app.routes.iter().enumerate().take(MAX_ROUTES) {
        let port = ports.iter().find(|(name, number, _)| match &route.port {
            None => true,
            Some(RoutePort::Name(it)) => *name == Some(it),
            Some(RoutePort::Number(it)) => *number == u32::from(*it),
        });
        let path = format!("/routes({index})/port");
        let is_udp = port.is_some_and(|it| it.2 == Protocol::Udp);
        errors.ensure(!is_udp, &path, "is a UDP port; name one that serves HTTP");
        if port.is_none() {
            let known = ports
                .iter()
                .take(10)
                .filter_map(|(name, number, _)| match name {
                    Some(name) => Some((*name).to_owned()),
                    None => (*number > 0).then(|| number.to_string()),
                });
            let error = match Vec::from_iter(known).join(", ") {
                _ if ports.is_empty() => "the service has no port; add one".to_owned(),
                known if known.is_empty() => {
                    "the service has no such port; omit it for the first".to_owned()
                }
                known => format!("the service has no such port; expected one of {known}"),
            };
            errors.add(path, error);
        }
        let prefix = route.path.as_deref().unwrap_or_default();
        errors.ensure(
            addresses.insert((&route.host, prefix.trim_end_matches('/'))),
            &format!("/routes({index})"),
            "an earlier route has the same host and path",
        );
    }
}
