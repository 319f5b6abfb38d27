//! Validation of app definitions.
//!
//! Marathon validates in two passes and reports all errors of the first pass that finds any:
//! [`validate_draft`] checks the submitted fields, and [`validate_app`] checks the app built from
//! them. Rules that involve other apps are checked when the next root group is computed.

mod container;
mod extensions;
mod external;
mod health;
mod normalized;
mod pod;

pub(crate) use extensions::validate_extensions;
pub(crate) use normalized::validate_app;
pub(crate) use pod::{validate_pod, validate_pod_draft};

use super::{
    ContainerEngine, EnvValue, Network, NetworkMode, ResourceLimit, SINGLE_INSTANCE_LABEL,
    draft::{AppDraft, ContainerDraft},
    roles::RoleSettings,
    uri,
    validation_errors::ValidationErrors,
};
use crate::{
    command::CommandRejection,
    path::{self, RESERVED_SEGMENTS},
    settings::Settings,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_workload::constraint::Constraint;

/// First validation pass: checks a complete draft in the current format.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn validate_draft(
    draft: &AppDraft,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<(), CommandRejection> {
    let mut collector = ValidationErrors::default();
    let errors = &mut collector;
    check_id(draft, errors);
    check_command(draft, errors);
    check_networks(draft, settings, errors);
    container::validate(draft, settings, errors);
    health::validate(draft, errors);
    check_limits(draft, errors);
    check_secret_names(draft, settings, errors);
    check_env("/env", draft.env.iter().flatten(), draft, settings, errors);
    check_roles(draft, roles, errors);
    check_strategies(draft, errors);
    check_dcos_migration_labels(draft, errors);
    check_gpus(draft, settings, errors);
    check_hardware(draft, draft.gpus.unwrap_or_default(), errors);
    for (index, fetch) in draft.fetch.iter().flatten().enumerate() {
        if let Err(error) = uri::validate(&fetch.uri) {
            errors.add(format!("/fetch({index})/uri"), error);
        }
    }
    for constraint in draft.constraints.iter().flatten() {
        if let Err(error) = Constraint::parse_defined(constraint) {
            errors.add("/constraints", error.to_string());
        }
    }
    collector.into_result()
}

fn check_id(draft: &AppDraft, errors: &mut ValidationErrors) {
    let id = draft.id.as_deref().unwrap_or_default();
    let last = id.rsplit('/').next().unwrap_or_default();
    if last.is_empty() {
        errors.add("/id", "the last segment must not be empty");
        errors.add("/", "the id refers to a group, not an app");
    }
    if RESERVED_SEGMENTS.contains(&last) {
        errors.add(
            "/id",
            format!("the last segment cannot be '{last}', which is reserved by the API"),
        );
    }
    for (index, it) in draft.dependencies.iter().flatten().enumerate() {
        let mut segments = it.split('/').filter(|it| !it.is_empty());
        let last = it.rsplit('/').find(|it| !it.is_empty());
        let is_reserved = last.is_some_and(|it| RESERVED_SEGMENTS.contains(&it));
        if is_reserved || !segments.all(path::is_valid_segment) {
            errors.add(
                format!("/dependencies({index})"),
                format!("'{it}' is not a valid app or group id"),
            );
        }
    }
}

fn check_command(draft: &AppDraft, errors: &mut ValidationErrors) {
    let has_arguments = draft.args.as_ref().is_some_and(|it| !it.is_empty());
    // An image has a default command, and MESOS containers pass this check even without an image.
    let has_default_command =
        |it: &ContainerDraft| it.engine == ContainerEngine::Mesos || it.docker.is_some();
    let container = draft.container.as_ref();
    match (draft.cmd.is_some(), has_arguments) {
        (true, true) => errors.add("/", "specify either cmd or args, not both"),
        (false, false) if !container.is_some_and(has_default_command) => {
            errors.add("/", "an app needs cmd, args, or a container with an image");
        }
        _ => {}
    }
    let is_long_enough = |it: &String| it.encode_utf16().nth(1).is_some();
    let is_valid = draft.cmd.as_ref().is_none_or(is_long_enough);
    errors.ensure(is_valid, "/", "cmd must have more than one character");
}

fn check_network_list(networks: &[Network], settings: &Settings, errors: &mut ValidationErrors) {
    let count = |mode| networks.iter().filter(|it| it.mode == mode).count();
    let [host, bridge, container] = [
        count(NetworkMode::Host),
        count(NetworkMode::Bridge),
        count(NetworkMode::Container),
    ];
    let mut expect = |condition: bool, error: &str| errors.ensure(condition, "/networks", error);
    let kinds = [host, bridge, container].into_iter().filter(|it| *it > 0);
    expect(
        kinds.count() <= 1 && host <= 1 && bridge <= 1,
        "specify one host network, one bridge network, or any number of container networks",
    );
    let is_bare = |it: &Network| it.name.is_none() && it.labels.is_empty();
    let hosts = || networks.iter().filter(|it| it.mode == NetworkMode::Host);
    expect(
        hosts().all(is_bare),
        "a host network cannot have a name or labels",
    );
    let mut bridges = networks.iter().filter(|it| it.mode == NetworkMode::Bridge);
    expect(
        bridges.all(|it| it.name.is_none()),
        "a bridge network cannot have a name",
    );

    let containers = || {
        networks
            .iter()
            .filter(|it| it.mode == NetworkMode::Container)
    };
    let unnamed = containers().filter(|it| it.name.is_none()).count();
    let mut names = BTreeSet::new();
    let unique = networks
        .iter()
        .flat_map(|it| &it.name)
        .all(|it| names.insert(it));
    expect(
        unique && unnamed <= 1,
        "each network can be listed only once",
    );
    expect(
        unnamed == 0 || settings.default_network.is_some(),
        "a container network requires a name, because --default_network_name is not set",
    );
}

fn check_networks(draft: &AppDraft, settings: &Settings, errors: &mut ValidationErrors) {
    let networks = draft.networks.as_deref().unwrap_or_default();
    check_network_list(networks, settings, errors);
    let count = |mode| networks.iter().filter(|it| it.mode == mode).count();
    let is_docker = draft
        .container
        .as_ref()
        .is_some_and(|it| it.engine == ContainerEngine::Docker);
    errors.ensure(
        !is_docker || count(NetworkMode::Container) <= 1,
        "/",
        "containers of type DOCKER can join only one container network",
    );
    let uses_host_network = count(NetworkMode::Host) > 0;
    let mappings = draft.container.iter().flat_map(|it| &it.port_mappings);
    let is_mapped = mappings.flatten().next().is_some();
    errors.ensure(
        !(uses_host_network && is_mapped),
        "/",
        "portMappings are not allowed with host networking",
    );
}

fn check_limits(draft: &AppDraft, errors: &mut ValidationErrors) {
    let Some(limits) = &draft.resource_limits else {
        return;
    };
    let requested = [
        (
            "cpus",
            &limits.cpus,
            draft.cpus.unwrap_or(super::build::DEFAULT_CPUS),
        ),
        (
            "mem",
            &limits.mem,
            draft.mem.unwrap_or(super::build::DEFAULT_MEM),
        ),
    ];
    for (name, limit, requested) in requested {
        let error = match limit {
            Some(Ok(ResourceLimit::Amount(limit))) if *limit < requested => {
                format!("the limit {limit} is less than the requested {requested}")
            }
            Some(Err(value)) => format!("expected a number or \"unlimited\", not '{value}'"),
            _ => continue,
        };
        errors.add(format!("/resourceLimits/{name}"), error);
    }
}

/// Returns an error message if `feature` is not in `--enable_features`.
pub(super) fn missing_feature_error(settings: &Settings, feature: &str) -> Option<String> {
    let enabled = settings.features.contains(feature);
    (!enabled).then(|| format!("requires --enable_features {feature}"))
}

fn check_secret_names(draft: &AppDraft, settings: &Settings, errors: &mut ValidationErrors) {
    let secrets = || draft.secrets.iter().flatten();
    if let Some(error) = missing_feature_error(settings, "secrets") {
        errors.ensure(secrets().next().is_none(), "/secrets", &error);
    }
    for (index, (name, _)) in secrets().enumerate() {
        let path = format!("/secrets/keys({index})");
        errors.ensure(!name.is_empty(), &path, "the secret name must not be empty");
    }
}

/// Checks the environment variables at `path`, which may refer to the secrets of `draft`.
fn check_env<'a>(
    path: &str,
    env: impl IntoIterator<Item = (&'a String, &'a EnvValue)>,
    draft: &AppDraft,
    settings: &Settings,
    errors: &mut ValidationErrors,
) {
    let mut feature_error = missing_feature_error(settings, "secrets");
    for (index, (name, value)) in env.into_iter().enumerate() {
        if name.is_empty() {
            let path = format!("{path}/keys({index})");
            errors.add(path, "the variable name must not be empty");
        }
        let EnvValue::Secret(secret) = value else {
            continue;
        };
        if let Some(error) = feature_error.take() {
            errors.add(path, error);
        }
        if !(draft.secrets.as_ref()).is_some_and(|it| it.contains_key(secret)) {
            let error = format!("'{secret}' is not declared in secrets");
            errors.add(format!("{path}/{name}/secret"), error);
        }
    }
}

fn check_roles(draft: &AppDraft, roles: &RoleSettings, errors: &mut ValidationErrors) {
    let role = draft.role.as_deref().unwrap_or_default();
    if let Some(error) = roles.validation_error(role) {
        errors.add("/role", error);
    }
    let Some(accepted) = &draft.accepted_resource_roles else {
        return;
    };
    let mut expect =
        |condition: bool, error: &str| errors.ensure(condition, "/acceptedResourceRoles", error);
    expect(
        !accepted.is_empty(),
        "must not be empty; omit it to accept all eligible roles",
    );
    let is_valid = accepted.iter().all(|it| it == "*" || it == role);
    expect(
        is_valid,
        &format!("may only contain \"*\" and the app's own role '{role}'"),
    );
    let only_unreserved = accepted.iter().all(|it| it == "*");
    expect(
        draft.residency.is_none() || only_unreserved,
        "must be [\"*\"] for an app with persistent volumes",
    );
}

fn check_strategies(draft: &AppDraft, errors: &mut ValidationErrors) {
    let is_single_instance = |it: &BTreeMap<String, String>| {
        it.get(SINGLE_INSTANCE_LABEL).is_some_and(|it| it == "true")
    };
    let is_single_instance = draft.labels.as_ref().is_some_and(is_single_instance);
    let instances = draft.instances.unwrap_or(1);
    errors.ensure(
        !is_single_instance || instances <= 1,
        "/",
        "an app with the label MARATHON_SINGLE_INSTANCE_APP can have at most one instance",
    );
    if let Some(upgrade) = &draft.upgrade {
        let app_kind = if is_single_instance {
            "a single-instance app"
        } else {
            "an app with persistent volumes"
        };
        let mut require_zero = |capacity: f64, name: &str| {
            let path = format!("/upgradeStrategy/{name}");
            errors.ensure(capacity == 0.0, &path, &format!("must be 0 for {app_kind}"));
        };
        if is_single_instance {
            require_zero(upgrade.minimum_health_capacity, "minimumHealthCapacity");
        }
        if is_single_instance || draft.residency.is_some() {
            require_zero(upgrade.maximum_over_capacity, "maximumOverCapacity");
        }
    }
    let is_disabled = |it: super::UnreachableStrategy| it == super::UnreachableStrategy::Disabled;
    errors.ensure(
        draft.residency.is_none() || draft.unreachable.is_none_or(is_disabled),
        "/",
        "unreachableStrategy must be \"disabled\" for an app with persistent volumes",
    );
}

/// DC/OS packages that support the migration API declare it with three labels, which must be set
/// together.
fn check_dcos_migration_labels(draft: &AppDraft, errors: &mut ValidationErrors) {
    let label = |name: &str| {
        let value = draft.labels.as_ref().and_then(|it| it.get(name));
        value.map(String::as_str).unwrap_or_default()
    };
    let version = label("DCOS_MIGRATION_API_VERSION");
    let required_labels = ["DCOS_PACKAGE_FRAMEWORK_NAME", "DCOS_MIGRATION_API_PATH"];
    let complete = version == "v1" && required_labels.iter().all(|it| !label(it).is_empty());
    errors.ensure(
        version.is_empty() || complete,
        "/",
        "DCOS_MIGRATION_API_VERSION must be v1, and requires the labels \
         DCOS_PACKAGE_FRAMEWORK_NAME and DCOS_MIGRATION_API_PATH",
    );
}

fn check_hardware(draft: &AppDraft, gpus: u32, errors: &mut ValidationErrors) {
    for (field, problem) in draft.hardware().problems(gpus) {
        errors.add(format!("/{field}"), problem);
    }
}

fn check_gpus(draft: &AppDraft, settings: &Settings, errors: &mut ValidationErrors) {
    if draft.gpus.unwrap_or_default() == 0 {
        return;
    }
    if let Some(error) = missing_feature_error(settings, "gpu_resources") {
        errors.add("/", format!("gpus: {error}"));
    }
}
