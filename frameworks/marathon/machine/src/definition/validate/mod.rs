//! Whether the fields of a definition go together.
//!
//! Marathon looks in two rounds, and tells all that is wrong in the first that finds something:
//! [`draft`] at what was sent, [`app`] at the app that came of it. What rests on other apps is looked at
//! where the next root group is made.

mod container;
mod external;
mod normalized;
mod health;

pub(crate) use normalized::app;

use super::{
    Engine, EnvValue, Limit, Network, NetworkMode, SINGLE_INSTANCE,
    draft::{ContainerDraft, Draft},
    validation_errors::Problems,
    roles::Roles,
    uri,
};
use crate::{
    command::Refusal,
    path::{self, RESERVED},
    settings::Settings,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_driver_machine::constraint::Constraint;

/// Looks at a whole app in its newest form.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn draft(draft: &Draft, settings: &Settings, roles: &Roles) -> Result<(), Refusal> {
    let mut problems = Problems::default();
    let to = &mut problems;
    check_id(draft, to);
    check_command(draft, to);
    check_networks(draft, settings, to);
    container::check(draft, settings, to);
    health::check(draft, to);
    check_limits(draft, to);
    check_secrets(draft, settings, to);
    check_roles(draft, roles, to);
    check_strategies(draft, to);
    check_labels(draft, to);
    check_gpus(draft, settings, to);
    for (index, fetch) in draft.fetch.iter().flatten().enumerate() {
        if let Err(error) = uri::check(&fetch.uri) {
            to.add(format!("/fetch({index})/uri"), error);
        }
    }
    for constraint in draft.constraints.iter().flatten() {
        if let Err(error) = Constraint::receive(constraint) {
            to.add("/constraints", error.to_string());
        }
    }
    problems.end()
}

fn check_id(draft: &Draft, to: &mut Problems) {
    let id = draft.id.as_deref().unwrap_or_default();
    let last = id.rsplit('/').next().unwrap_or_default();
    if last.is_empty() {
        to.add("/id", "an app needs a name of its own");
        to.add("/", "the root is a group");
    }
    if RESERVED.contains(&last) {
        to.add("/id", format!("the last segment cannot be '{last}'"));
    }
    for (index, it) in draft.dependencies.iter().flatten().enumerate() {
        let mut segments = it.split('/').filter(|it| !it.is_empty());
        let last = it.rsplit('/').find(|it| !it.is_empty());
        let is_reserved = last.is_some_and(|it| RESERVED.contains(&it));
        if is_reserved || !segments.all(path::is_segment) {
            to.add(
                format!("/dependencies({index})"),
                format!("'{it}' cannot be the path of an app or a group"),
            );
        }
    }
}

fn check_command(draft: &Draft, to: &mut Problems) {
    let has_arguments = draft.args.as_ref().is_some_and(|it| !it.is_empty());
    // An image knows what to run, and the agent's own containers are let through without one.
    let runs_itself = |it: &ContainerDraft| it.engine == Engine::Mesos || it.docker.is_some();
    let container = draft.container.as_ref();
    match (draft.cmd.is_some(), has_arguments) {
        (true, true) => to.add("/", "use either cmd or args"),
        (false, false) if !container.is_some_and(runs_itself) => {
            to.add("/", "an app needs cmd, args, or a container with an image");
        }
        _ => {}
    }
    let is_long = |it: &String| it.encode_utf16().nth(1).is_some();
    let fits = draft.cmd.as_ref().is_none_or(is_long);
    to.expect(fits, "/", "cmd must have more than one character");
}

fn check_networks(draft: &Draft, settings: &Settings, to: &mut Problems) {
    let networks = draft.networks.as_deref().unwrap_or_default();
    let count = |mode| networks.iter().filter(|it| it.mode == mode).count();
    let [host, bridge, container] = [
        count(NetworkMode::Host),
        count(NetworkMode::Bridge),
        count(NetworkMode::Container),
    ];
    let mut expect = |holds: bool, error: &str| to.expect(holds, "/networks", error);
    let kinds = [host, bridge, container].into_iter().filter(|it| *it > 0);
    expect(
        kinds.count() <= 1 && host <= 1 && bridge <= 1,
        "use one host network, or one bridge, or any number of container networks",
    );
    let is_bare = |it: &Network| it.name.is_none() && it.labels.is_empty();
    let hosts = || networks.iter().filter(|it| it.mode == NetworkMode::Host);
    expect(
        hosts().all(is_bare),
        "the host's network has no name and no labels",
    );
    let mut bridges = networks.iter().filter(|it| it.mode == NetworkMode::Bridge);
    expect(
        bridges.all(|it| it.name.is_none()),
        "the bridge has no name",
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
    expect(unique && unnamed <= 1, "each network can be used once");
    expect(
        unnamed == 0 || settings.default_network.is_some(),
        "a container network needs a name; there is no --default_network_name",
    );
    let is_docker = draft
        .container
        .as_ref()
        .is_some_and(|it| it.engine == Engine::Docker);
    to.expect(
        !is_docker || container <= 1,
        "/",
        "containers of type DOCKER can be on one container network only",
    );
    let on_host = host > 0;
    let mappings = draft.container.iter().flat_map(|it| &it.port_mappings);
    let is_mapped = mappings.flatten().next().is_some();
    to.expect(
        !(on_host && is_mapped),
        "/",
        "there are no portMappings on the host's network",
    );
}

fn check_limits(draft: &Draft, to: &mut Problems) {
    let Some(limits) = &draft.resource_limits else {
        return;
    };
    let asked = [
        (
            "cpus",
            &limits.cpus,
            draft.cpus.unwrap_or(super::build::CPUS),
        ),
        ("mem", &limits.mem, draft.mem.unwrap_or(super::build::MEM)),
    ];
    for (name, limit, asked) in asked {
        let error = match limit {
            Some(Ok(Limit::Amount(limit))) if *limit < asked => {
                format!("{limit} is less than the {asked} that the app asks for")
            }
            Some(Err(text)) => format!("expected a number or \"unlimited\", not '{text}'"),
            _ => continue,
        };
        to.add(format!("/resourceLimits/{name}"), error);
    }
}

/// The flag of a feature that some fields need.
pub(super) fn needs(settings: &Settings, feature: &str) -> Option<String> {
    let enabled = settings.features.contains(feature);
    (!enabled).then(|| format!("needs --enable_features {feature}"))
}

fn check_secrets(draft: &Draft, settings: &Settings, to: &mut Problems) {
    let nothing = BTreeMap::new();
    let secrets = draft.secrets.as_ref().unwrap_or(&nothing);
    let env = draft.env.iter().flatten();
    let used: Vec<(&String, &String)> = env
        .clone()
        .filter_map(|(name, value)| match value {
            EnvValue::Secret(secret) => Some((name, secret)),
            EnvValue::Text(_) => None,
        })
        .collect();
    if let Some(error) = needs(settings, "secrets") {
        to.expect(secrets.is_empty(), "/secrets", &error);
        to.expect(used.is_empty(), "/env", &error);
    }
    for (name, secret) in used.iter().filter(|(_, it)| !secrets.contains_key(*it)) {
        to.add(
            format!("/env/{name}/secret"),
            format!("'{secret}' is not among the secrets of this app"),
        );
    }
    for (index, (name, _)) in env.enumerate() {
        let path = format!("/env/keys({index})");
        to.expect(!name.is_empty(), &path, "a variable needs a name");
    }
    for (index, name) in secrets.keys().enumerate() {
        let path = format!("/secrets/keys({index})");
        to.expect(!name.is_empty(), &path, "a secret needs a name");
    }
}

fn check_roles(draft: &Draft, roles: &Roles, to: &mut Problems) {
    let role = draft.role.as_deref().unwrap_or_default();
    if let Some(error) = roles.refuse(role) {
        to.add("/role", error);
    }
    let Some(accepted) = &draft.accepted_resource_roles else {
        return;
    };
    let mut expect = |holds: bool, error: &str| to.expect(holds, "/acceptedResourceRoles", error);
    expect(
        !accepted.is_empty(),
        "must name a role; leave it out to accept all that fit",
    );
    let fits = accepted.iter().all(|it| it == "*" || it == role);
    expect(
        fits,
        &format!("can have \"*\" and the app's own role '{role}'"),
    );
    let only_unreserved = accepted.iter().all(|it| it == "*");
    expect(
        draft.residency.is_none() || only_unreserved,
        "must be [\"*\"] for an app that stays where its volumes are",
    );
}

fn check_strategies(draft: &Draft, to: &mut Problems) {
    let is_single =
        |it: &BTreeMap<String, String>| it.get(SINGLE_INSTANCE).is_some_and(|it| it == "true");
    let is_single = draft.labels.as_ref().is_some_and(is_single);
    let instances = draft.instances.unwrap_or(1);
    to.expect(
        !is_single || instances <= 1,
        "/",
        "an app with the label MARATHON_SINGLE_INSTANCE_APP has one instance at most",
    );
    if let Some(upgrade) = &draft.upgrade {
        let why = match is_single {
            true => "an app of a single instance",
            false => "an app that stays where its volumes are",
        };
        let mut zero = |share: f64, name: &str| {
            let path = format!("/upgradeStrategy/{name}");
            to.expect(share == 0.0, &path, &format!("must be 0 for {why}"));
        };
        if is_single {
            zero(upgrade.minimum_health, "minimumHealthCapacity");
        }
        if is_single || draft.residency.is_some() {
            zero(upgrade.maximum_over, "maximumOverCapacity");
        }
    }
    let waits = |it: super::Unreachable| it == super::Unreachable::Disabled;
    to.expect(
        draft.residency.is_none() || draft.unreachable.is_none_or(waits),
        "/",
        "unreachableStrategy must be \"disabled\" for an app that stays where its volumes are",
    );
}

/// DC/OS' packages that are moved by it say so with three labels.
fn check_labels(draft: &Draft, to: &mut Problems) {
    let label = |name: &str| {
        let value = draft.labels.as_ref().and_then(|it| it.get(name));
        value.map(String::as_str).unwrap_or_default()
    };
    let version = label("DCOS_MIGRATION_API_VERSION");
    let named = ["DCOS_PACKAGE_FRAMEWORK_NAME", "DCOS_MIGRATION_API_PATH"];
    let complete = version == "v1" && named.iter().all(|it| !label(it).is_empty());
    to.expect(
        version.is_empty() || complete,
        "/",
        "DCOS_MIGRATION_API_VERSION must be v1, with DCOS_PACKAGE_FRAMEWORK_NAME and \
         DCOS_MIGRATION_API_PATH beside it",
    );
}

fn check_gpus(draft: &Draft, settings: &Settings, to: &mut Problems) {
    if draft.gpus.unwrap_or_default() == 0 {
        return;
    }
    let is_docker = draft
        .container
        .as_ref()
        .is_some_and(|it| it.engine == Engine::Docker);
    to.expect(
        !is_docker,
        "/",
        "gpus are for containers of type MESOS only",
    );
    if let Some(error) = needs(settings, "gpu_resources") {
        to.add("/", format!("gpus: {error}"));
    }
}
