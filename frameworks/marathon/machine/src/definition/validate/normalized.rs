//! The second round: an app with all its defaults.

use crate::{
    command::Refusal,
    definition::{
        App, CheckKind, Container, Engine, External, HealthProtocol, PortRef, Unreachable,
        VolumeKind, validation_errors::Problems, roles::Roles,
    },
};

/// Looks at an app that is to be part of the root group.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn app(app: &App, roles: &Roles) -> Result<(), Refusal> {
    let mut problems = Problems::default();
    let to = &mut problems;
    let has_image = app.container.as_ref().is_some_and(|it| it.docker.is_some());
    to.expect(
        app.cmd.is_some() || !app.args.is_empty() || has_image,
        "/",
        "an app needs cmd, args, or a container with an image",
    );
    let by_docker = |it: &Container| it.engine == Engine::Docker;
    to.expect(
        app.check.is_none() || !app.container.as_ref().is_some_and(by_docker),
        "/",
        "check is not for containers of type DOCKER; healthChecks are",
    );
    check_role(app, roles, to);
    check_ports(app, to);
    for (index, definition) in app.port_definitions.iter().flatten().enumerate() {
        let fits = i32::try_from(definition.port).is_ok();
        let path = format!("/portDefinitions({index})/port");
        to.expect(fits, &path, "must not be negative");
    }
    let upgrade = &app.upgrade;
    let shares = [
        ("maximumOverCapacity", upgrade.maximum_over),
        ("minimumHealthCapacity", upgrade.minimum_health),
    ];
    if app.is_single() && shares.iter().any(|(_, share)| *share != 0.0) {
        let error = "an app of a single instance must say how it is replaced: 0 and 0";
        to.add("/isSingleInstance", error);
        for (name, _) in shares.iter().filter(|(_, share)| *share != 0.0) {
            to.add(format!("/upgradeStrategy/{name}"), error);
        }
    }
    if let Unreachable::Replace {
        inactive_after,
        expunge_after,
    } = app.unreachable
    {
        to.expect(
            inactive_after <= expunge_after,
            "/unreachableStrategy/inactiveAfterSeconds",
            "must not be more than expungeAfterSeconds",
        );
    }
    to.expect(
        !app.daemon || !app.is_resident(),
        "/container/volumes",
        "an app on every agent has no persistent volumes: expected hostPath",
    );
    check_shares(app, to);
    problems.end()
}

fn check_role(app: &App, roles: &Roles, to: &mut Problems) {
    if !app.is_resident() || roles.lenient {
        return;
    }
    let error = "an app that stays where its volumes are needs a role that can reserve, not *";
    to.expect(app.role != "*", "/role", error);
    let same = roles.current.as_ref().is_none_or(|it| *it == app.role);
    to.expect(
        same || roles.force,
        "/role",
        "what is reserved for this app keeps the old role; force=true changes it for new instances",
    );
}

/// Whether checks are about ports that the app has.
fn check_ports(app: &App, to: &mut Problems) {
    let ports = app.service_ports().count();
    let finds = |port: &PortRef| match port.index {
        Some(index) => usize::from(index) < ports,
        None => port.number.is_some() || ports == 1,
    };
    let error = format!("its port is not one of the {ports} that the app has");
    for (index, check) in app.health_checks.iter().enumerate() {
        if let HealthProtocol::Http { port, .. } | HealthProtocol::Tcp { port, .. } =
            &check.protocol
        {
            to.expect(finds(port), &format!("/healthChecks({index})"), &error);
        }
    }
    if let Some(CheckKind::Http { port, .. } | CheckKind::Tcp { port }) =
        app.check.as_ref().map(|it| &it.kind)
    {
        // Marathon's name for what it finds in an optional field.
        to.expect(finds(port), "/check/get", &error);
    }
}

/// Volumes of CSI plugins say how many instances may have them.
fn check_shares(app: &App, to: &mut Problems) {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    for (index, volume) in volumes.enumerate() {
        let VolumeKind::External(External::Csi(csi)) = &volume.kind else {
            continue;
        };
        to.expect(
            app.instances <= 1 || !csi.is_exclusive(volume.read_only),
            "/instances",
            "must be 1: another instance cannot have the volume, too",
        );
        to.expect(
            volume.read_only || !csi.access_mode.ends_with("READER_ONLY"),
            &format!("/container/volumes({index})/mode"),
            "must be RO with this access mode",
        );
    }
}
