//! Validation of pod definitions, in Marathon's two passes and with its field paths. Some of these
//! paths, such as `/upgrade`, name no field of the JSON.

use super::{
    check_env, check_network_list, check_secret_names,
    container::{ScopedErrors, check_linux_settings, check_volume_constraints},
    external, missing_feature_error,
    normalized::check_role,
};
use crate::{
    App, PathId,
    command::CommandRejection,
    definition::{
        ContainerEngine, Endpoint, NetworkMode, PodContainer, ResourceLimit, UnreachableStrategy,
        draft::{PodDraft, VolumeDraft, VolumeKindDraft},
        parse::MAX_PORTS,
        roles::RoleSettings,
        validation_errors::ValidationErrors,
    },
    path::RESERVED_SEGMENTS,
    settings::Settings,
};
use tepui_workload::constraint::Constraint;

/// First validation pass: checks the submitted fields.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn validate_pod_draft(
    draft: &PodDraft,
    settings: &Settings,
) -> Result<(), CommandRejection> {
    let mut collector = ValidationErrors::default();
    let (errors, shared) = (&mut collector, &draft.shared);
    check_id(shared.id.as_deref().unwrap_or_default(), errors);
    let has_valid_user = shared.user.as_deref() != Some("");
    errors.ensure(has_valid_user, "/user", "must not be empty");
    let env = shared.env.iter().flatten();
    check_env("/environment", env, shared, settings, errors);
    check_secret_names(shared, settings, errors);
    check_network_list(draft.networks(), settings, errors);
    check_volumes(draft, settings, errors);
    check_secret_volumes(draft, settings, errors);
    for (index, container) in draft.containers.iter().enumerate() {
        let path = format!("/containers({index})");
        let errors = &mut ScopedErrors { path, errors };
        check_container(draft, container, settings, errors);
    }
    let names = draft.containers.iter().map(|it| &it.name);
    errors.ensure_unique(names, "/containers", "container names must be unique");
    check_endpoints_are_unique(draft, errors);
    check_scheduling(draft, errors);
    if let Some(linux) = &draft.linux_info {
        let error = "must be set on the containers, not on the pod";
        errors.ensure(linux.seccomp.is_none(), "/linuxInfo/seccomp", error);
        check_linux_settings("/linuxInfo", linux, errors);
    }
    collector.into_result()
}

/// Second validation pass: checks the roles of the built pod, and its instance count.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn validate_pod(pod: &App, roles: &RoleSettings) -> Result<(), CommandRejection> {
    let mut errors = ValidationErrors::default();
    if let Some(error) = roles.validation_error(&pod.role) {
        errors.add("/role", error);
    }
    check_role(pod, roles, &mut errors);
    let mut accepted = pod.accepted_resource_roles.iter().flatten();
    errors.ensure(
        accepted.all(|it| it == "*" || *it == pod.role),
        "/acceptedResourceRoles",
        &format!("may only contain \"*\" and the pod's role '{}'", pod.role),
    );
    errors.ensure(
        !pod.daemon || !pod.is_resident(),
        "/volumes",
        "a daemon pod cannot have persistent volumes; use a host volume",
    );
    if pod.has_unshared_external_volume() {
        errors.ensure(
            pod.instances <= 1 && !pod.daemon,
            "/scaling/instances",
            "a pod with an external volume can have only one instance, unless the volume is shared",
        );
        errors.ensure(
            pod.upgrade.maximum_over_capacity == 0.0,
            "/scheduling/upgrade/maximumOverCapacity",
            "must be 0 for a pod with an external volume that is not shared",
        );
    }
    errors.into_result()
}

fn check_id(id: &str, errors: &mut ValidationErrors) {
    errors.ensure(id.starts_with('/'), "/id", "must start with a slash");
    match PathId::resolve(id, &PathId::root()).segments().next_back() {
        None => errors.add("/id", "must have at least one segment"),
        Some(last) if RESERVED_SEGMENTS.contains(&last) => errors.add(
            "/id",
            format!("the last segment cannot be '{last}', which is reserved by the API"),
        ),
        Some(_) => {}
    }
}

fn check_volumes(draft: &PodDraft, settings: &Settings, errors: &mut ValidationErrors) {
    let names = draft.volumes.iter().map(|(name, _)| name);
    errors.ensure_unique(names, "/volumes", "volume names must be unique");
    let names = draft.volume_sources().filter_map(|it| it.external_name());
    errors.ensure_unique(names, "/volumes", "external volume names must be unique");
    for (index, (name, kind)) in draft.volumes.iter().enumerate() {
        let path = format!("/volumes({index})");
        let errors = &mut ScopedErrors { path, errors };
        let mut mounts = draft.containers.iter().flat_map(|it| &it.volume_mounts);
        let is_mounted = mounts.any(|it| it.name == *name);
        errors.expect(is_mounted, "", "is not in any container's volumeMounts");
        match kind {
            Some(VolumeKindDraft::Persistent { constraints, .. }) => {
                check_volume_constraints(constraints, errors);
            }
            Some(kind @ VolumeKindDraft::Driver { .. }) => {
                if let Some(error) = missing_feature_error(settings, "external_volumes") {
                    errors.expect(false, "", &error);
                }
                let volume = VolumeDraft {
                    container_path: name.clone(),
                    read_only: false,
                    kind: kind.clone(),
                };
                external::check_volume(&volume, ContainerEngine::Mesos, errors);
            }
            _ => {}
        }
    }
}

/// Checks the secret volumes, which Marathon numbers apart from the others.
fn check_secret_volumes(draft: &PodDraft, settings: &Settings, errors: &mut ValidationErrors) {
    const PATH: &str = "/podSecretVolumes(pod)";
    let secrets = draft.volume_sources().filter_map(|it| match it {
        VolumeKindDraft::Secret(secret) => Some(secret),
        _ => None,
    });
    for (index, secret) in secrets.enumerate() {
        if let Some(error) = missing_feature_error(settings, "secrets") {
            errors.add(PATH, error);
        }
        if !draft.declares_secret(secret) {
            errors.add(PATH, "a volume refers to an unknown secret");
            let error = format!("'{secret}' is not declared in the pod's secrets");
            errors.add(format!("{PATH}({index})/secret"), error);
        }
    }
}

fn check_container(
    draft: &PodDraft,
    container: &PodContainer,
    settings: &Settings,
    errors: &mut ScopedErrors,
) {
    check_limits(draft, container, errors);
    check_health_check(container, errors);
    for (index, endpoint) in container.endpoints.iter().enumerate() {
        check_endpoint(draft, endpoint, &format!("/endpoints({index})"), errors);
    }
    let image = container.image.as_ref();
    if let Some(secret) = image.and_then(|it| it.pull_secret.as_ref()) {
        if let Some(error) = missing_feature_error(settings, "secrets") {
            errors.expect(false, "/image/pullConfig", &error);
        }
        let error = format!("'{secret}' is not declared in the pod's secrets");
        errors.expect(draft.declares_secret(secret), "/image/pullConfig", &error);
    }
    for (index, mount) in container.volume_mounts.iter().enumerate() {
        errors.expect(
            draft.volumes.iter().any(|(name, _)| *name == mount.name),
            &format!("/volumeMounts({index})/name"),
            &format!("'{}' is not one of the pod's volumes", mount.name),
        );
    }
    let ScopedErrors { path, errors } = errors;
    let env_path = format!("{path}/environment");
    check_env(&env_path, &container.env, &draft.shared, settings, errors);
    if let Some(linux) = &container.linux_info {
        check_linux_settings(&format!("{path}/linuxInfo"), linux, errors);
    }
}

fn check_limits(draft: &PodDraft, container: &PodContainer, errors: &mut ScopedErrors) {
    let Some(limits) = container.resource_limits else {
        return;
    };
    let error = "cannot be set together with legacySharedCgroups";
    errors.expect(!draft.legacy_shared_cgroups, "/resourceLimits", error);
    for (name, limit, requested) in [
        ("cpus", limits.cpus, container.resources.cpus),
        ("mem", limits.mem, container.resources.mem),
    ] {
        if let Some(ResourceLimit::Amount(limit)) = limit {
            errors.expect(
                limit >= requested,
                &format!("/resourceLimits/{name}"),
                &format!("the limit {limit} is less than the requested {requested}"),
            );
        }
    }
}

fn check_health_check(container: &PodContainer, errors: &mut ScopedErrors) {
    let Some(check) = &container.health_check else {
        return;
    };
    errors.expect(
        check.timeout_seconds < check.interval_seconds,
        "/healthCheck/timeoutSeconds",
        "must be less than intervalSeconds",
    );
    let http = check.http.as_ref().map(|it| ("http", &it.endpoint));
    let tcp = check.tcp.as_ref().map(|it| ("tcp", it));
    let probes = http.into_iter().chain(tcp);
    errors.expect(
        probes.clone().count() + check.exec.iter().count() == 1,
        "/healthCheck",
        "must specify exactly one of http, tcp and exec",
    );
    for (kind, endpoint) in probes {
        errors.expect(
            container.endpoints.iter().any(|it| it.name == *endpoint),
            &format!("/healthCheck/{kind}/endpoint"),
            &format!("'{endpoint}' is not one of this container's endpoints"),
        );
    }
}

fn check_endpoint(draft: &PodDraft, endpoint: &Endpoint, path: &str, errors: &mut ScopedErrors) {
    let networks = draft.networks();
    let count = |mode| networks.iter().filter(|it| it.mode == mode).count();
    let mut expect = |condition: bool, field: &str, error: &str| {
        errors.expect(condition, &format!("{path}{field}"), error);
    };
    for (index, name) in endpoint.network_names.iter().enumerate() {
        expect(
            networks.iter().any(|it| it.name.as_ref() == Some(name)),
            &format!("/networkNames({index})"),
            "is not one of the pod's networks",
        );
    }
    let (forbidding_mode, error) = match endpoint.container_port {
        Some(_) => (NetworkMode::Host, "is not allowed on the host network"),
        None => (NetworkMode::Container, "is required on a container network"),
    };
    expect(count(forbidding_mode) == 0, "/containerPort", error);
    expect(
        count(NetworkMode::Container) <= 1
            || endpoint.host_port.is_none()
            || endpoint.network_names.len() == 1,
        "",
        "networkNames must name exactly one network when hostPort is set and the pod has several \
         container networks",
    );
    let path = format!("{}{path}/protocol", errors.path);
    let (protocols, error) = (endpoint.protocols.iter(), "protocols must be unique");
    errors.errors.ensure_unique(protocols, &path, error);
}

fn check_endpoints_are_unique(draft: &PodDraft, errors: &mut ValidationErrors) {
    let endpoints = || draft.containers.iter().flat_map(|it| &it.endpoints);
    let names = endpoints().map(|it| &it.name);
    errors.ensure_unique(names, "/", "endpoint names must be unique in the pod");
    let ports = endpoints().filter_map(|it| it.container_port);
    errors.ensure_unique(ports, "/", "container ports must be unique in the pod");
    let ports = endpoints().filter_map(|it| it.host_port.filter(|it| *it != 0));
    errors.ensure_unique(ports, "/", "host ports must be unique in the pod");
    let error = format!("a pod can have at most {MAX_PORTS} endpoints");
    errors.ensure(endpoints().count() <= MAX_PORTS, "/", &error);
}

fn check_scheduling(draft: &PodDraft, errors: &mut ValidationErrors) {
    const CONSTRAINTS: &str = "/scheduling/placement/constraints";
    let shared = &draft.shared;
    let gpus = draft.containers.iter().map(|member| member.resources.gpus);
    super::check_hardware(shared, gpus.max().unwrap_or(0), errors);
    for (index, constraint) in shared.constraints.iter().flatten().enumerate() {
        if let Err(error) = Constraint::parse_defined(constraint) {
            errors.add(CONSTRAINTS, format!("constraint {index} is not valid"));
            errors.add(format!("{CONSTRAINTS}({index})"), error.to_string());
        }
    }
    let mut sources = draft.volume_sources();
    if !sources.any(|it| matches!(it, VolumeKindDraft::Persistent { .. })) {
        return;
    }
    errors.ensure(
        (shared.upgrade).is_none_or(|it| it.maximum_over_capacity == 0.0),
        "/upgrade/maximumOverCapacity",
        "must be 0 for a pod with persistent volumes",
    );
    errors.ensure(
        (shared.unreachable).is_none_or(|it| it == UnreachableStrategy::Disabled),
        "/",
        "unreachableStrategy must be \"disabled\" for a pod with persistent volumes",
    );
    let mut accepted = shared.accepted_resource_roles.iter().flatten();
    errors.ensure(
        accepted.all(|it| it == "*"),
        "/acceptedResourceRoles",
        "must be [\"*\"] for a pod with persistent volumes",
    );
}
