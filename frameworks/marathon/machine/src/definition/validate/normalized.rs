//! The second validation pass, on an app with its defaults applied.

use crate::{
    command::CommandRejection,
    definition::{
        App, CheckKind, Container, ContainerEngine, ExternalVolume, HealthProtocol, PortRef,
        UnreachableStrategy, VolumeKind, roles::RoleSettings, validation_errors::ValidationErrors,
    },
};

/// Validates an app before it is added to the root group.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn validate_app(app: &App, roles: &RoleSettings) -> Result<(), CommandRejection> {
    let mut collector = ValidationErrors::default();
    let errors = &mut collector;
    let has_image = app.container.as_ref().is_some_and(|it| it.docker.is_some());
    errors.ensure(
        app.cmd.is_some() || !app.args.is_empty() || has_image,
        "/",
        "an app needs cmd, args, or a container with an image",
    );
    let is_docker = |it: &Container| it.engine == ContainerEngine::Docker;
    errors.ensure(
        app.check.is_none() || !app.container.as_ref().is_some_and(is_docker),
        "/",
        "check is not supported for containers of type DOCKER; use healthChecks",
    );
    check_role(app, roles, errors);
    check_port_references(app, errors);
    for (index, definition) in app.port_definitions.iter().flatten().enumerate() {
        let is_valid = i32::try_from(definition.port).is_ok();
        let path = format!("/portDefinitions({index})/port");
        errors.ensure(is_valid, &path, "must not be negative");
    }
    let upgrade = &app.upgrade;
    let capacities = [
        ("maximumOverCapacity", upgrade.maximum_over_capacity),
        ("minimumHealthCapacity", upgrade.minimum_health_capacity),
    ];
    if app.is_single_instance() && capacities.iter().any(|(_, capacity)| *capacity != 0.0) {
        let error =
            "a single-instance app must set minimumHealthCapacity and maximumOverCapacity to 0";
        errors.add("/isSingleInstance", error);
        for (name, _) in capacities.iter().filter(|(_, capacity)| *capacity != 0.0) {
            errors.add(format!("/upgradeStrategy/{name}"), error);
        }
    }
    if let UnreachableStrategy::Replace {
        inactive_after,
        expunge_after,
    } = app.unreachable
    {
        errors.ensure(
            inactive_after <= expunge_after,
            "/unreachableStrategy/inactiveAfterSeconds",
            "must not be greater than expungeAfterSeconds",
        );
    }
    errors.ensure(
        !app.daemon || !app.is_resident(),
        "/container/volumes",
        "a daemon app cannot have persistent volumes; use hostPath",
    );
    check_csi_access_modes(app, errors);
    collector.into_result()
}

pub(super) fn check_role(app: &App, roles: &RoleSettings, errors: &mut ValidationErrors) {
    if !app.is_resident() || roles.lenient {
        return;
    }
    let error = match app
        .id
        .segments()
        .next()
        .filter(|_| app.id.segments().count() > 1)
    {
        Some(group) => {
            &format!("persistent volumes require a role other than *; set role to '{group}'")
        }
        None => &format!(
            "persistent volumes require a role other than *; put the service into a group, as in \
             '/data{}', whose name it can use as its role, or start the scheduler with --mesos_role",
            app.id
        ),
    };
    errors.ensure(app.role != "*", "/role", error);
    let is_unchanged = roles.current.as_ref().is_none_or(|it| *it == app.role);
    errors.ensure(
        is_unchanged || roles.force,
        "/role",
        "existing reservations keep the old role; use force=true to change the role for new \
         instances",
    );
}

/// Verifies that health checks and the `check` refer to ports that the app has.
fn check_port_references(app: &App, errors: &mut ValidationErrors) {
    let port_count = app.service_ports().count();
    let port_exists = |port: &PortRef| match port.index {
        Some(index) => usize::from(index) < port_count,
        None => port.number.is_some() || port_count == 1,
    };
    let error = format!("must refer to one of the app's ports (it has {port_count})");
    for (index, check) in app.health_checks.iter().enumerate() {
        if let HealthProtocol::Http { port, .. } | HealthProtocol::Tcp { port, .. } =
            &check.protocol
        {
            errors.ensure(
                port_exists(port),
                &format!("/healthChecks({index})"),
                &error,
            );
        }
    }
    if let Some(CheckKind::Http { port, .. } | CheckKind::Tcp { port }) =
        app.check.as_ref().map(|it| &it.kind)
    {
        // Marathon's path for an error inside an optional field.
        errors.ensure(port_exists(port), "/check/get", &error);
    }
}

/// Checks the instance count and mount mode against the access mode of each CSI volume.
fn check_csi_access_modes(app: &App, errors: &mut ValidationErrors) {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    for (index, volume) in volumes.enumerate() {
        let VolumeKind::External(ExternalVolume::Csi(csi)) = &volume.kind else {
            continue;
        };
        errors.ensure(
            app.instances <= 1 || !csi.is_exclusive(volume.read_only),
            "/instances",
            "must be at most 1: the volume's access mode does not allow multiple instances",
        );
        errors.ensure(
            volume.read_only || !csi.access_mode.ends_with("READER_ONLY"),
            &format!("/container/volumes({index})/mode"),
            "must be RO with this access mode",
        );
    }
}
