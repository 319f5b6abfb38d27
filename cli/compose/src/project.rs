//! Reads the project as a whole: its variables, its name and the services that its profiles enable.

use crate::{
    File, Local, Place, Problem, Project, Report, Result, Settings, Workspace, env_file,
    local_files, merge, names,
    service::{self, Context},
    sharing,
    tree::{Item, Kind},
    variables::Variables,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_spec_file::node::{self, Node};

const MAX_SERVICES: usize = 200;
/// The most values in a project, counting each use of an anchor.
const MAX_VALUES: usize = 50_000;
const TOP_LEVEL_KEYS: [&str; 7] = [
    "version", "name", "services", "volumes", "networks", "secrets", "configs",
];

/// Translates the files of one project. Later ones override earlier ones.
///
/// # Errors
/// Returns everything that cannot be translated, each with its line and the alternative.
pub fn translate(
    files: &[File],
    settings: &Settings,
    workspace: &dyn Workspace,
) -> std::result::Result<Project, Vec<Problem>> {
    let mut report = Report::default();
    let project = read(files, settings, workspace, &mut report);
    let project = report.keep(project);
    // A mistake under an anchor is reported once, however often it is used.
    for problems in [&mut report.errors, &mut report.warnings] {
        problems.sort();
        problems.dedup();
    }
    let Report {
        errors,
        warnings,
        notes,
    } = report;
    let project = project.filter(|_| errors.is_empty()).ok_or(errors)?;
    Ok(Project {
        warnings,
        notes,
        ..project
    })
}

fn read(
    files: &[File],
    settings: &Settings,
    workspace: &dyn Workspace,
    report: &mut Report,
) -> Result<Project> {
    let start = Place {
        file: files.first().map_or("", |file| &file.name).into(),
        line: 0,
    };
    let documents = files.iter().flat_map(|file| &file.documents);
    if documents.map(count_values).sum::<usize>() > MAX_VALUES {
        return Err(start.problem(format!(
            "a project has at most {MAX_VALUES} values; split it"
        )));
    }
    let mut variables = read_variables(settings, workspace, report)?;
    let name = project_name(files, settings, &mut variables, report)?;
    // Names that differ only in other letters would be one project.
    let name = if name.is_ascii() {
        names::to_name(&name)
    } else {
        String::new()
    };
    let id = match &settings.team {
        Some(team) => format!("/{team}/{name}"),
        None => format!("/{name}"),
    };
    let network = names::network(&id).filter(|_| !name.is_empty());
    let network = network.ok_or_else(|| {
        start.problem("give the project a short name of ASCII letters with --name")
    })?;
    variables
        .values
        .insert("COMPOSE_PROJECT_NAME".to_owned(), name);
    let tree = merge_files(files, &start, &mut variables, report)?;
    if let Some(include) = tree.get("include") {
        return Err(include.problem(
            "not supported; name each file with -f, or apply the output of `docker compose config`",
        ));
    }
    tree.check_keys(&TOP_LEVEL_KEYS, &[], report)?;
    check_networks(&tree, report)?;
    let services = enabled_services(&tree, settings, &variables)?;
    if services.is_empty() || services.len() > MAX_SERVICES {
        return Err(start.problem(format!(
            "expected 1 to {MAX_SERVICES} services; --profile enables those with profiles"
        )));
    }
    let mut context = Context {
        id: &id,
        network: &network,
        tree: &tree,
        services: &services,
        settings,
        workspace,
        variables,
        secrets: BTreeMap::new(),
        mounts: Vec::new(),
        report,
    };
    let (mut apps, mut ids) = (Vec::new(), BTreeSet::new());
    for (name, item) in &services {
        if names::to_name(name).is_empty() || !ids.insert(names::service_id(&id, name)) {
            return Err(
                item.problem("rename it: services need names whose letters and digits differ")
            );
        }
        apps.push(service::translate(name, item, &mut context));
    }
    let Context {
        secrets,
        mounts,
        report,
        ..
    } = context;
    sharing::check(&mounts, &apps, report);
    Ok(Project {
        id,
        apps,
        secrets,
        warnings: Vec::new(),
        notes: Vec::new(),
    })
}

fn count_values(node: &Node) -> usize {
    1 + match &node.kind {
        node::Kind::List(items) => items.iter().map(count_values).sum(),
        node::Kind::Map(entries) => entries.iter().map(|entry| count_values(&entry.value)).sum(),
        _ => 0,
    }
}

/// The shell's variables override those of the files.
fn read_variables(
    settings: &Settings,
    workspace: &dyn Workspace,
    report: &mut Report,
) -> Result<Variables> {
    let mut variables = Variables::new(settings.environment.clone());
    let mut paths: Vec<&str> = settings.env_files.iter().map(String::as_str).collect();
    // A directory of that name is a Python environment.
    if paths.is_empty()
        && !matches!(
            workspace.read(".env"),
            Ok(Local::Absent | Local::Directory(_))
        )
    {
        paths.push(".env");
    }
    for path in paths {
        let place = Place {
            file: path.into(),
            line: 0,
        };
        let bytes = local_files::read_file(workspace, path, &place)?;
        env_file::parse(path, &bytes, false, &mut variables, report)?;
    }
    for (key, value) in std::mem::take(&mut variables.in_file) {
        variables.values.entry(key).or_insert(value);
    }
    Ok(variables)
}

fn project_name(
    files: &[File],
    settings: &Settings,
    variables: &mut Variables,
    report: &mut Report,
) -> Result<String> {
    let given = settings
        .name
        .as_ref()
        .or(variables.values.get("COMPOSE_PROJECT_NAME"));
    if let Some(name) = given.filter(|name| !name.is_empty()) {
        return Ok(name.clone());
    }
    for file in files.iter().rev() {
        if let Some(entry) = file
            .documents
            .iter()
            .rev()
            .find_map(|document| document.entry("name"))
        {
            let item = Item::read(
                &entry.value,
                &file.name.as_str().into(),
                entry.key.clone(),
                variables,
                report,
            );
            if !item.is_null() {
                return Ok(item.text()?.to_owned());
            }
        }
    }
    Ok(settings.directory_name.clone())
}

fn merge_files(
    files: &[File],
    start: &Place,
    variables: &mut Variables,
    report: &mut Report,
) -> Result<Item> {
    let mut tree = Item {
        place: start.clone(),
        path: String::new(),
        kind: Kind::Null,
    };
    for file in files {
        for document in &file.documents {
            let mut item = Item::read(
                document,
                &file.name.as_str().into(),
                String::new(),
                variables,
                report,
            );
            item.map()?;
            merge::normalize(&mut item)?;
            merge::merge(&mut tree, item);
        }
    }
    Ok(tree)
}

fn check_networks(tree: &Item, report: &mut Report) -> Result<()> {
    let Some(networks) = tree.get("networks") else {
        return Ok(());
    };
    if networks.map()?.len() > 1 {
        let warning = "all services of a project share one network, so each reaches every other";
        report.warnings.push(networks.problem(warning));
    }
    for (_, network) in networks.map()? {
        if let Some(driver) = network.get("driver")
            && !["bridge", "overlay"].contains(&driver.text()?)
        {
            return Err(
                driver.problem("not supported; name a CNI network in a service's x-tepui.networks")
            );
        }
        if let Some(external) = network.get("external") {
            let warning = "ignored, so other projects do not reach these services; publish them with x-tepui.routes";
            report.warnings.push(external.problem(warning));
        }
        let ignored = [
            "attachable",
            "driver_opts",
            "enable_ipv4",
            "enable_ipv6",
            "internal",
            "ipam",
            "labels",
            "name",
        ];
        network.check_keys(&["driver", "external"], &ignored, report)?;
    }
    Ok(())
}

fn enabled_services<'a>(
    tree: &'a Item,
    settings: &Settings,
    variables: &Variables,
) -> Result<Vec<(&'a str, &'a Item)>> {
    let mut profiles: Vec<&str> = settings.profiles.iter().map(String::as_str).collect();
    if let Some(listed) = variables
        .values
        .get("COMPOSE_PROFILES")
        .filter(|_| profiles.is_empty())
    {
        profiles.extend(listed.split(',').map(str::trim));
    }
    let mut enabled = Vec::new();
    for (name, service) in tree.get("services").map_or(Ok(&[][..]), Item::map)? {
        let own = service
            .get("profiles")
            .map_or(Ok(Vec::new()), Item::texts)?;
        if own.is_empty()
            || profiles.contains(&"*")
            || own.iter().any(|profile| profiles.contains(profile))
        {
            enabled.push((name.as_str(), service));
        }
    }
    Ok(enabled)
}
