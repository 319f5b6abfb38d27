//! Translates one service into an app.

use crate::{
    PROJECT_LABEL, Place, Report, Result, Settings, Workspace, command, environment, health,
    keys::{KEYS, Key},
    mounts, names, ports, resources, secrets,
    sharing::Mount,
    tree::{Item, Kind, is_extension},
    variables::Variables,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tepui_workload::{networks::AUTOMATIC_LABEL, short_names};

/// The key for the fields of a native definition.
pub(crate) const EXTENSION: &str = "x-tepui";
const COMPLETED: &str = "service_completed_successfully";

/// The project, as its services see it.
pub(crate) struct Context<'a> {
    pub id: &'a str,
    pub network: &'a str,
    pub tree: &'a Item,
    /// The enabled services.
    pub services: &'a [(&'a str, &'a Item)],
    pub settings: &'a Settings,
    pub workspace: &'a dyn Workspace,
    pub variables: Variables,
    pub secrets: BTreeMap<String, Vec<u8>>,
    pub mounts: Vec<Mount>,
    pub report: &'a mut Report,
}

/// A service that is being translated.
pub(crate) struct Service<'a> {
    pub name: &'a str,
    pub item: &'a Item,
    pub app: Value,
    /// The fields of `x-tepui`, which are merged into `app` last.
    pub extension: Value,
}

impl Service<'_> {
    pub fn add_parameter(&mut self, key: &str, value: &str) {
        let parameter = json!({"key": key, "value": value});
        let parameters = &mut self.app["container"]["docker"]["parameters"];
        if !parameters
            .as_array()
            .is_some_and(|all| all.contains(&parameter))
        {
            push(parameters, parameter);
        }
    }

    pub fn add_volume(&mut self, volume: Value) {
        push(&mut self.app["container"]["volumes"], volume);
    }

    pub fn is_on_host_network(&self) -> bool {
        self.app["networks"][0]["mode"] == "host"
    }
}

/// Adds to a list that may not exist yet.
pub(crate) fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}

type Step = fn(&mut Service<'_>, &mut Context<'_>) -> Result<()>;

const STEPS: [Step; 15] = [
    read_extension,
    read_simple_keys,
    read_image,
    read_labels,
    read_network,
    read_aliases,
    read_host_settings,
    command::read,
    environment::read,
    resources::read,
    health::read,
    ports::read,
    read_dependencies,
    secrets::read,
    mounts::read,
];

pub(crate) fn translate(name: &str, item: &Item, context: &mut Context<'_>) -> Value {
    let app = json!({"id": names::service_id(context.id, name), "container": {"type": "DOCKER"}});
    let mut service = Service {
        name,
        item,
        app,
        extension: json!({}),
    };
    for step in STEPS {
        let outcome = step(&mut service, context);
        context.report.keep(outcome);
    }
    overlay(&mut service.app, service.extension);
    service.app["labels"][PROJECT_LABEL] = context.id.into();
    service.app
}

/// Merges native fields into the translated ones. The lists of mounts and options grow.
fn overlay(base: &mut Value, extension: Value) {
    let (Some(fields), Value::Object(more)) = (base.as_object_mut(), extension) else {
        return;
    };
    for (key, value) in more {
        let is_growing = ["volumes", "parameters", "files", "dependencies"].contains(&key.as_str());
        match (fields.entry(key).or_insert(Value::Null), value) {
            (_, Value::Null) => {}
            (own @ Value::Object(_), value @ Value::Object(_)) => overlay(own, value),
            (Value::Array(items), Value::Array(more)) if is_growing => items.extend(more),
            (own, value) => *own = value,
        }
    }
}

fn read_extension(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let Some(extension) = service.item.get(EXTENSION) else {
        return Ok(());
    };
    // Each field is checked alone, because they may come from different files.
    for (key, item) in extension.map()? {
        if ["id", "apps", "groups", "containers", "app", "pod"].contains(&key.as_str()) {
            return Err(item.problem("not allowed here; the service's name gives its ID"));
        }
        let id = Item {
            kind: Kind::Text("service".to_owned()),
            ..item.clone()
        };
        let kind = Kind::Map(vec![("id".to_owned(), id), (key.clone(), item.clone())]);
        let definition = Item {
            kind,
            ..item.clone()
        };
        let file = Place {
            line: 0,
            ..item.place.clone()
        };
        let describe = |diagnostic: &tepui_spec_file::Diagnostic| {
            file.problem(format!("{diagnostic} (in {})", extension.path))
        };
        match tepui_spec_file::convert_services(&[definition.to_node()]) {
            Ok(mut converted) => {
                context
                    .report
                    .warnings
                    .extend(converted.warnings.iter().map(describe));
                if let Some(value) = converted.value.get_mut(key) {
                    service.extension[key] = value.take();
                }
            }
            Err(errors) => context.report.errors.extend(errors.iter().map(describe)),
        }
    }
    Ok(())
}

fn read_simple_keys(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    for (key, item) in service.item.map()? {
        let outcome = match KEYS.iter().find(|(name, _)| name == key) {
            None if is_extension(key) => Ok(()),
            None => Err(item.unknown_key(key, KEYS.iter().map(|(name, _)| *name))),
            Some(_) if item.is_null() => Ok(()),
            Some((_, treatment)) => apply_key(*treatment, item, service, context.report),
        };
        context.report.keep(outcome);
    }
    Ok(())
}

fn apply_key(
    treatment: Key,
    item: &Item,
    service: &mut Service<'_>,
    report: &mut Report,
) -> Result<()> {
    match treatment {
        Key::Translated => {}
        Key::Parameter(option) => {
            for value in item.texts()?.into_iter().filter(|value| !value.is_empty()) {
                service.add_parameter(option, value);
            }
        }
        Key::Switch(option) => {
            if item.boolean()? {
                service.add_parameter(option, "true");
            }
        }
        Key::Ignored(reason) => report
            .warnings
            .push(item.problem(format!("ignored: {reason}"))),
        Key::Refused(alternative) => {
            return Err(item.problem(format!("not supported; {alternative}")));
        }
    }
    Ok(())
}

fn read_image(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let (item, name) = (service.item, service.name);
    let image = item.text_of("image")?.filter(|image| !image.is_empty());
    let commands = format!("`docker compose build {name} && docker compose push {name}`");
    match (image, item.get("build")) {
        (None, None) => return Err(item.problem("add an image")),
        (None, Some(build)) => {
            let example = format!("image: REGISTRY/{}:1", names::to_name(name));
            return Err(build.problem(format!(
                "the cluster builds no images; add `{example}`, and run {commands}"
            )));
        }
        (Some(_), Some(build)) => {
            let warning = format!(
                "the cluster builds no images; after a change, give the image a new tag, and run {commands}"
            );
            context.report.warnings.push(build.problem(warning));
        }
        (Some(_), None) => {}
    }
    let docker = &mut service.app["container"]["docker"];
    docker["image"] = image.into();
    if item.flag("privileged")? {
        docker["privileged"] = true.into();
    }
    if let Some(policy) = item.get("pull_policy") {
        match policy.text()? {
            "always" => docker["forcePullImage"] = true.into(),
            "missing" | "if_not_present" => {}
            _ => context
                .report
                .warnings
                .push(policy.problem("ignored: a host pulls an image that it lacks")),
        }
    }
    Ok(())
}

fn read_labels(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let Some(labels) = service.item.get("labels") else {
        return Ok(());
    };
    for (key, value) in labels.map()? {
        service.app["labels"][key] = if value.is_null() { "" } else { value.text()? }.into();
    }
    if labels
        .map()?
        .iter()
        .any(|(key, _)| key.starts_with("traefik."))
    {
        let warning = "Traefik does not see the labels of a cluster's services; use x-tepui.routes";
        context.report.warnings.push(labels.problem(warning));
    }
    Ok(())
}

fn read_network(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    service.app["networks"] = json!([{"mode": "container", "name": context.network, "labels": {AUTOMATIC_LABEL: "true"}}]);
    let Some(mode) = service.item.get("network_mode") else {
        return Ok(());
    };
    let warning = match mode.text()? {
        "host" => {
            service.app["networks"] = json!([{"mode": "host"}]);
            "on the host's network, it has no short name, and resolves none"
        }
        "bridge" | "default" => "ignored: it joins the project's network",
        "none" => {
            return Err(
                mode.problem("not supported; every service has a network, so remove the key")
            );
        }
        _ => {
            return Err(mode
                .problem("not supported; write services that share a network namespace as a pod"));
        }
    };
    context.report.warnings.push(mode.problem(warning));
    Ok(())
}

/// Collects the names under which Compose's DNS has the service.
fn read_aliases(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let item = service.item;
    let mut aliases = vec![service.name];
    aliases.extend(
        item.text_of("container_name")?
            .into_iter()
            .chain(item.text_of("hostname")?),
    );
    for (_, network) in item.get("networks").map_or(Ok(&[][..]), Item::map)? {
        if let Some(address) = network.get("ipv4_address").or(network.get("ipv6_address")) {
            return Err(
                address.problem("not supported; remove it, and let others use the service's name")
            );
        }
        let ignored = [
            "driver_opts",
            "gw_priority",
            "interface_name",
            "link_local_ips",
            "mac_address",
            "priority",
        ];
        network.check_keys(&["aliases"], &ignored, context.report)?;
        aliases.extend(network.get("aliases").map_or(Ok(Vec::new()), Item::texts)?);
    }
    for (_, other) in context.services {
        let links = other.get("links").map_or(Ok(Vec::new()), Item::texts)?;
        let links = links.into_iter().filter_map(|link| link.split_once(':'));
        aliases.extend(
            links
                .filter(|(target, _)| *target == service.name)
                .map(|(_, alias)| alias),
        );
    }
    let own = short_names::service(&names::service_id(context.id, service.name));
    let aliases = aliases.into_iter().map(str::to_ascii_lowercase);
    let aliases: BTreeSet<String> = aliases
        .filter(|alias| *alias != own && !alias.is_empty())
        .collect();
    if aliases.len() > short_names::MAX_ALIASES {
        return Err(item.problem(format!(
            "a service has at most {} other names",
            short_names::MAX_ALIASES
        )));
    }
    if let Some(alias) = aliases.iter().find(|alias| !short_names::is_alias(alias)) {
        return Err(item.problem(format!(
            "{alias:?} is no host name; use letters, digits, '-', '_' and '.'"
        )));
    }
    if !aliases.is_empty() && !service.is_on_host_network() {
        let aliases: Vec<String> = aliases.into_iter().collect();
        service.app["labels"][short_names::ALIASES_LABEL] = aliases.join(",").into();
    }
    Ok(())
}

/// Reads the options of `docker run` that Compose writes in another form.
fn read_host_settings(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let item = service.item;
    for key in ["ipc", "pid"] {
        match item.text_of(key)? {
            None | Some("") => {}
            Some(mode @ ("host" | "private")) => service.add_parameter(key, mode),
            Some(_) => {
                return Err(item
                    .required(key)?
                    .problem("not supported; write services that share a namespace as a pod"));
            }
        }
    }
    for (name, value) in item.get("sysctls").map_or(Ok(&[][..]), Item::map)? {
        service.add_parameter("sysctl", &format!("{name}={}", value.text()?));
    }
    for (name, limit) in item.get("ulimits").map_or(Ok(&[][..]), Item::map)? {
        let value = if limit.is_map() {
            limit.check_keys(&["soft", "hard"], &[], context.report)?;
            format!(
                "{}:{}",
                limit.required("soft")?.text()?,
                limit.required("hard")?.text()?
            )
        } else {
            limit.text()?.to_owned()
        };
        service.add_parameter("ulimit", &format!("{name}={value}"));
    }
    match item.get("extra_hosts") {
        Some(hosts) if hosts.is_map() => {
            for (name, addresses) in hosts.map()? {
                for address in addresses.texts()? {
                    service.add_parameter("add-host", &format!("{name}:{address}"));
                }
            }
        }
        Some(hosts) => {
            for host in hosts.texts()? {
                service.add_parameter("add-host", &host.replacen('=', ":", 1));
            }
        }
        None => {}
    }
    Ok(())
}

fn read_dependencies(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let find = |name: &str| {
        context
            .services
            .iter()
            .find(|(own, _)| *own == name)
            .map(|(_, item)| *item)
    };
    let missing = |item: &Item, name: &str| {
        item.problem(format!(
            "no service {name:?} is enabled; check its name and its profiles"
        ))
    };
    let mut needed = BTreeSet::new();
    for (name, item) in service
        .item
        .get("depends_on")
        .map_or(Ok(&[][..]), Item::map)?
    {
        item.check_keys(&["condition", "required"], &["restart"], context.report)?;
        let Some(other) = find(name) else {
            if item.get("required").map_or(Ok(true), Item::boolean)? {
                return Err(missing(item, name));
            }
            continue;
        };
        match item.text_of("condition")? {
            Some("service_healthy") if other.get("healthcheck").is_none() => {
                let warning = format!(
                    "waits only until it runs: an image's own check is not used, so give {name} a healthcheck"
                );
                context.report.warnings.push(item.problem(warning));
            }
            None | Some("service_started" | "service_healthy" | COMPLETED) => {}
            Some(_) => {
                return Err(item.problem(format!(
                    "expected the condition service_started, service_healthy or {COMPLETED}"
                )));
            }
        }
        needed.insert(name.as_str());
    }
    for link in service.item.get("links").map_or(Ok(&[][..]), Item::list)? {
        let name = link.text()?.split(':').next().unwrap_or_default();
        find(name).ok_or_else(|| missing(link, name))?;
        needed.insert(name);
    }
    for name in needed {
        push(
            &mut service.app["dependencies"],
            names::service_id(context.id, name).into(),
        );
    }
    read_restarts(service, context)
}

/// Returns whether another service waits for this one to end.
pub(crate) fn runs_once(name: &str, context: &Context<'_>) -> bool {
    let conditions = context
        .services
        .iter()
        .filter_map(|(_, other)| other.get("depends_on")?.get(name)?.get("condition"));
    conditions
        .filter_map(|condition| condition.text().ok())
        .any(|condition| condition == COMPLETED)
}

fn read_restarts(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    if runs_once(service.name, context) {
        service.app["instances"] = 0.into();
        service.app["preDeploy"] = json!({});
        context.report.notes.push(format!(
            "{}: runs once, and again after each change to it",
            service.name
        ));
    } else if let Some(restart) = service.item.get("restart")
        && !["always", "unless-stopped"].contains(&restart.text()?)
    {
        let warning = "ignored: a service is restarted whenever it ends; write a command that runs once as a job";
        context.report.warnings.push(restart.problem(warning));
    }
    Ok(())
}
