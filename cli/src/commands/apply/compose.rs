//! Connects the translation of a Compose project to the user's files and to what the cluster has of it.

use super::{ApplyOptions, owned};
use crate::{
    Context,
    commands::{
        rows,
        secret::secret_path,
        service::{
            apply::ServicePlan,
            client::MarathonClient,
            wait::{self, Targets},
        },
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    output,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    io::Read as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};
use tepui_compose::{
    Confinement, File, Local, LocalFile, MAX_LOCAL_BYTES, MAX_SENT_FILES, PROJECT_LABEL, Project,
    Settings, Workspace, deployed,
};
use tepui_service::auth::teams::{Grants, Level};

/// The defaults of the service scheduler's `--local_port_min` and `--local_port_max`.
const DEFAULT_SERVICE_PORTS: std::ops::RangeInclusive<u16> = 10_000..=20_000;

/// The most entries that are looked at below a mounted directory.
const MAX_ENTRIES: usize = 10_000;

/// The directory of a project's first file.
struct Directory(PathBuf);

impl Workspace for Directory {
    fn read(&self, path: &str) -> Result<Local, tepui_compose::ReadError> {
        let path = match (Path::new(path).strip_prefix("~"), std::env::home_dir()) {
            (Ok(below), Some(home)) => home.join(below),
            _ => self.0.join(path),
        };
        match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
                Ok(Local::Absent)
            }
            Err(error) => Err(error.into()),
            Ok(metadata) if metadata.is_dir() => Ok(Local::Directory(read_directory(&path)?)),
            Ok(_) => Ok(Local::File(read_file(&path)?)),
        }
    }
}

fn read_file(path: &Path) -> io::Result<LocalFile> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other(format!(
            "{} is not a regular file",
            path.display()
        )));
    }
    let mut bytes = Vec::new();
    fs::File::open(path)?
        .take(MAX_LOCAL_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    Ok(LocalFile {
        bytes,
        is_executable: metadata.permissions().mode() & 0o100 != 0,
    })
}

/// Follows links, as far as [`MAX_ENTRIES`] allows.
fn read_directory(root: &Path) -> io::Result<BTreeMap<String, LocalFile>> {
    let (mut files, mut pending, mut count) = (BTreeMap::new(), vec![PathBuf::new()], 0);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let relative = directory.join(entry?.file_name());
            count += 1;
            if files.len() > MAX_SENT_FILES {
                return Ok(files);
            } else if count > MAX_ENTRIES {
                return Err(io::Error::other(format!(
                    "it has more than {MAX_ENTRIES} entries"
                )));
            } else if root.join(&relative).is_dir() {
                pending.push(relative);
            } else {
                let name = relative
                    .to_str()
                    .ok_or_else(|| io::Error::other("the name of a file is not UTF-8"))?;
                files.insert(name.to_owned(), read_file(&root.join(&relative))?);
            }
        }
    }
    Ok(files)
}

/// Returns the team of a project: `--team`, or else the only one in which the user deploys.
pub(super) async fn team(context: &Context, options: &ApplyOptions) -> Result<Option<String>> {
    if options.team.is_some() || options.is_offline() {
        return Ok(options.team.clone());
    }
    let mut caller = context.api()?.master("/tepui/v1/whoami", &[]).await?;
    let grants: Option<Grants> = serde_json::from_value(caller["grants"].take())?;
    let Some(grants) = grants.filter(|grants| grants.cluster != Some(Level::Operator)) else {
        return Ok(None);
    };
    let teams = grants
        .teams
        .into_iter()
        .filter(|(_, level)| *level >= Level::Deployer);
    let mut teams: Vec<String> = teams.map(|(team, _)| team).collect();
    ensure!(
        teams.len() <= 1,
        FailureKind::Usage.error(format!("choose a team with --team: {}", teams.join(", ")))
    );
    Ok(teams.pop())
}

/// Returns the limits of a team that lacks `--allow_root`. Without a cluster, they are the defaults.
pub(super) async fn confinement(
    context: &Context,
    options: &ApplyOptions,
    team: Option<&str>,
) -> Result<Option<Confinement>> {
    let Some(team) = team else { return Ok(None) };
    let mut service_ports = DEFAULT_SERVICE_PORTS;
    if !options.is_offline() {
        let directory = context.api()?.master("/tepui/v1/teams", &[]).await?;
        let mut teams = rows(&directory, "teams").iter();
        if !teams.any(|row| row["name"] == team && row["root"] != true) {
            return Ok(None);
        }
        let address = options.marathon.services.as_deref();
        let info = MarathonClient::connect(context, address)
            .await?
            .fetch_info()
            .await;
        let port = |key: &str| u16::try_from(info["marathon_config"][key].as_u64()?).ok();
        if let Some((first, last)) = port("local_port_min").zip(port("local_port_max")) {
            service_ports = first..=last;
        }
    }
    Ok(Some(Confinement { service_ports }))
}

/// Translates the files, and prints the warnings. `first` is the path of the first one.
pub(super) fn translate(
    files: &[File],
    first: &Path,
    team: Option<String>,
    confinement: Option<Confinement>,
    options: &ApplyOptions,
) -> Result<Project> {
    let first = std::path::absolute(first)?;
    let directory = first.parent().unwrap_or(&first);
    let directory = directory
        .canonicalize()
        .unwrap_or_else(|_| directory.to_owned());
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let env_files = options
        .env_file
        .iter()
        .map(|path| Ok(std::path::absolute(path)?.to_string_lossy().into_owned()));
    let settings = Settings {
        name: options.name.clone(),
        directory_name: directory
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        team,
        confinement,
        environment: variables.collect(),
        env_files: env_files
            .collect::<io::Result<_>>()
            .context("invalid --env-file")?,
        profiles: options.profile.clone(),
        host_paths_as_volumes: options.host_paths_as_volumes,
    };
    let project =
        tepui_compose::translate(files, &settings, &Directory(directory)).map_err(|errors| {
            let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
            FailureKind::Usage.error(lines.join("\n"))
        })?;
    for warning in &project.warnings {
        eprintln!("tepui: warning: {warning}");
    }
    Ok(project)
}

/// Returns the group with these services.
pub(super) fn group(id: &str, apps: &[Value]) -> Value {
    json!({"id": id, "apps": apps, "dependencies": []})
}

/// The services in the group of a project.
#[derive(Default)]
pub(super) struct Deployed {
    /// The definitions of those that the project has created.
    pub(super) apps: Vec<Value>,
    foreign: Vec<String>,
}

impl Deployed {
    pub(super) async fn fetch(client: &MarathonClient, id: &str) -> Result<Deployed> {
        let (prefix, mut deployed) = (format!("{id}/"), Deployed::default());
        for app in client.fetch_apps(&[("id", &prefix)]).await? {
            if app
                .definition
                .labels
                .get(PROJECT_LABEL)
                .is_some_and(|project| project == id)
                && app.id().starts_with(&prefix)
            {
                let mut definition = app.json.as_object().cloned().unwrap_or_default();
                // A version would ask for a rollback.
                definition.retain(|key, _| !["version", "versionInfo"].contains(&key.as_str()));
                deployed.apps.push(definition.into());
            } else if app.id().starts_with(&prefix) {
                deployed.foreign.push(app.id().to_owned());
            }
        }
        Ok(deployed)
    }

    /// Returns the group that has `apps`, and keeps the data of the others.
    pub(super) fn group_with(&self, id: &str, apps: &[Value]) -> Result<Value> {
        let foreign = self.foreign.join(", ");
        ensure!(
            foreign.is_empty(),
            "nothing was changed, because the project {id} did not create {foreign}; choose another --name, or delete those first"
        );
        deployed::check_data(apps, &self.apps).context("nothing was changed")?;
        let suspended = deployed::suspend_omitted(apps, &self.apps);
        for app in &suspended {
            let id = tepui_operator_api::text(app, "id");
            eprintln!(
                "tepui: {id} has no instances, and keeps its volumes for a later apply; `tepui service delete {id}` releases them"
            );
        }
        Ok(group(id, &[apps, &suspended].concat()))
    }
}

/// Deletes the project `name`, except for the services that have volumes. Returns `false` if there is none.
pub(super) async fn delete(context: &Context, options: &ApplyOptions, name: &str) -> Result<bool> {
    let Some(client) = owned::marathon(context, options, false).await? else {
        return Ok(false);
    };
    // A user in several teams may mean a TOSCA deployment.
    let team = team(context, options).await.unwrap_or_default();
    let id = team.map_or(format!("/{name}"), |team| format!("/{team}/{name}"));
    let deployed = Deployed::fetch(&client, &id).await?;
    if deployed.apps.is_empty() {
        return Ok(false);
    }
    let remainder = deployed.group_with(&id, &[])?;
    let kept = remainder["apps"].as_array().cloned().unwrap_or_default();
    confirm::prompt(
        context,
        Impact::Irreversible,
        &format!("Delete the project {id}?"),
    )?;
    let ids = |apps: &[Value]| -> Vec<String> {
        apps.iter()
            .map(|app| tepui_operator_api::text(app, "id").to_owned())
            .collect()
    };
    let (mut response, targets) = if kept.is_empty() {
        let response = client
            .request(
                "DELETE",
                &format!("/v2/groups{id}"),
                &[("force", "true")],
                &Value::Null,
            )
            .await?;
        (
            response,
            Targets {
                deleted: ids(&deployed.apps),
                ..Targets::default()
            },
        )
    } else {
        let plan = ServicePlan::new(&client, &[remainder], true)
            .await?
            .context("this needs a current tepui-marathon")?;
        (plan.submit(context, &client, true).await?, plan.targets())
    };
    let own_secrets = |apps: &[Value]| -> BTreeSet<String> {
        let secrets = apps
            .iter()
            .filter_map(|app| app["secrets"].as_object())
            .flat_map(|secrets| secrets.values());
        let sources = secrets.filter_map(|secret| secret["source"].as_str());
        sources
            .filter(|source| source.starts_with(&format!("{}/", &id[1..])))
            .map(str::to_owned)
            .collect()
    };
    let secrets = &own_secrets(&deployed.apps) - &own_secrets(&kept);
    for source in &secrets {
        client
            .request("DELETE", &secret_path(source), &[], &Value::Null)
            .await?;
    }
    if options.wait {
        wait::follow(context, &client, options.timeout, targets, &mut response).await?;
    }
    let result = json!({"name": name, "services": ids(&deployed.apps), "kept": ids(&kept), "jobs": [], "secrets": secrets});
    output::print_result(context, &result, &format!("deleted the project {id}"))?;
    Ok(true)
}
