//! Reads the files of `tepui apply`, and translates the Compose project and the TOSCA templates among
//! them.

use super::{ApplyOptions, compose};
use crate::{
    Context,
    commands::{job::create::parse_job_list, service::definition},
    exit_code::FailureKind,
    spec_file,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};
use tepui_operator_api::text;
use tepui_tosca::{Inputs, Settings, Template};

/// Everything that the files define.
#[derive(Default)]
pub(super) struct Files {
    /// Apps, pods and groups. The apps of a template are one group.
    pub(super) services: Vec<Value>,
    pub(super) jobs: Vec<Value>,
    /// Values by source.
    pub(super) secrets: BTreeMap<String, Vec<u8>>,
    /// The Compose files, after the path of each.
    compose_files: Vec<(PathBuf, tepui_compose::File)>,
    /// Their translation. It is not among `services`, since its group depends on what is deployed.
    pub(super) project: Option<tepui_compose::Project>,
    pub(super) templates: Vec<TemplateFile>,
    pub(super) inputs: Inputs,
}

pub(super) struct TemplateFile {
    /// The file's name in messages.
    pub(super) file: String,
    /// The name of the deployment.
    pub(super) name: String,
    pub(super) template: Template,
    pub(super) apps: Vec<Value>,
}

impl TemplateFile {
    pub(super) fn settings<'a>(
        &'a self,
        inputs: &'a Inputs,
        options: &'a ApplyOptions,
    ) -> Settings<'a> {
        Settings {
            name: &self.name,
            inputs,
            volume_dir: &options.volume_dir,
        }
    }
}

impl Files {
    pub(super) async fn read(context: &Context, options: &ApplyOptions) -> Result<Files> {
        let paths = options.file.iter().chain(&options.inputs);
        ensure!(
            paths.filter(|it| it.as_os_str() == "-").count() <= 1,
            FailureKind::Usage.error("standard input (-) can be read only once")
        );
        let mut files = Files {
            inputs: read_inputs(options)?,
            ..Files::default()
        };
        for path in &options.file {
            files.add(path, options)?;
        }
        files.check_options(options)?;
        let (paths, parsed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut files.compose_files).into_iter().unzip();
        if let Some(first) = paths.first() {
            let team = compose::team(context, options).await?;
            let confinement = compose::confinement(context, options, team.as_deref()).await?;
            let project = compose::translate(&parsed, first, team, confinement, options)?;
            files.secrets.extend(project.secrets.clone());
            files.project = Some(project);
        }
        for it in &mut files.templates {
            let deployment = it.template.translate(it.settings(&files.inputs, options));
            let deployment = deployment.map_err(|errors| spec_file::refuse(&it.file, &errors))?;
            spec_file::warn(&it.file, &deployment.warnings);
            it.apps = deployment.apps;
            files
                .services
                .extend((!it.apps.is_empty()).then(|| group(&it.name, &it.apps)));
            files.jobs.extend(deployment.jobs);
            let secrets = deployment.secrets.into_iter();
            files
                .secrets
                .extend(secrets.map(|(source, value)| (source, value.into_bytes())));
        }
        let ids = definition::app_ids(&files.services);
        ensure_unique("service", ids.iter().map(String::as_str))?;
        ensure_unique("job", files.jobs.iter().map(|it| text(it, "name")))?;
        Ok(files)
    }

    fn add(&mut self, path: &Path, options: &ApplyOptions) -> Result<()> {
        let (file, bytes) = spec_file::read_bytes("--file", path)?;
        let refuse = |error| spec_file::refuse(&file, &[error]);
        let mut documents = tepui_spec_file::parse_documents(&bytes).map_err(refuse)?;
        if let Some(template) = Template::from_documents(&documents).map_err(refuse)? {
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            let name = (options.name.clone()).unwrap_or_else(|| tepui_tosca::to_name(&stem));
            ensure!(
                tepui_tosca::is_valid_name(&name),
                FailureKind::Usage.error(format!("{file}: name the deployment with --name"))
            );
            self.templates.push(TemplateFile {
                file,
                name,
                template,
                apps: Vec::new(),
            });
            return Ok(());
        }
        if tepui_compose::File::is_compose(&documents, !self.compose_files.is_empty()) {
            self.compose_files.push((
                path.to_owned(),
                tepui_compose::File {
                    name: file,
                    documents,
                },
            ));
            return Ok(());
        }
        let workloads = spec_file::inline_sources(path, &mut documents)
            .and_then(|()| tepui_spec_file::convert_workloads(&documents));
        let workloads = workloads.map_err(|errors| spec_file::refuse(&file, &errors))?;
        spec_file::warn(&file, &workloads.warnings);
        if !workloads.services.is_empty() {
            self.services
                .extend(definition::normalize(workloads.services.into())?);
        }
        if !workloads.jobs.is_empty() {
            self.jobs.extend(parse_job_list(workloads.jobs.into())?);
        }
        Ok(())
    }

    /// Refuses options that would have no effect.
    fn check_options(&self, options: &ApplyOptions) -> Result<()> {
        let has_project = !self.compose_files.is_empty();
        ensure!(
            options.name.is_none() || self.templates.len() + usize::from(has_project) == 1,
            FailureKind::Usage.error(
                "--name needs exactly one TOSCA template or Compose project among the files"
            )
        );
        let compose_options = [
            ("--team", options.team.is_some()),
            ("--profile", !options.profile.is_empty()),
            ("--env-file", !options.env_file.is_empty()),
            ("--host-paths-as-volumes", options.host_paths_as_volumes),
            ("--print", options.print),
        ];
        if let Some((option, _)) = compose_options
            .iter()
            .find(|(_, is_given)| *is_given && !has_project)
        {
            return Err(FailureKind::Usage.error(format!("{option} needs a Compose file")));
        }
        ensure_unique("deployment", self.templates.iter().map(|it| &*it.name))?;
        let declared = self
            .templates
            .iter()
            .flat_map(|it| it.template.input_names());
        let declared: BTreeSet<&str> = declared.collect();
        let Some(unknown) = self.inputs.names().find(|it| !declared.contains(it)) else {
            return Ok(());
        };
        let advice = match tepui_text_file::closest(unknown, declared.iter().copied()) {
            Some(name) => format!("did you mean {name:?}?"),
            None if declared.is_empty() => "remove it".to_owned(),
            None => format!("expected one of {}", Vec::from_iter(declared).join(", ")),
        };
        let message = format!("no TOSCA template declares the input {unknown:?}; {advice}");
        Err(FailureKind::Usage.error(message))
    }
}

/// Returns the group that holds the apps of a deployment.
pub(super) fn group(name: &str, apps: &[Value]) -> Value {
    json!({ "id": format!("/{name}"), "apps": apps, "dependencies": [] })
}

fn read_inputs(options: &ApplyOptions) -> Result<Inputs> {
    let mut inputs = Inputs::default();
    for path in &options.inputs {
        let (file, bytes) = spec_file::read_bytes("--inputs", path)?;
        let added = inputs.add_file(&bytes);
        added.map_err(|error| spec_file::refuse(&file, &[error]))?;
    }
    for argument in &options.input {
        match (argument.split_once('='), std::env::var(argument)) {
            (Some((name, value)), _) => inputs.set(name, value),
            (None, Ok(value)) => inputs.set(argument, &value),
            (None, Err(_)) => {
                return Err(FailureKind::Usage.error(format!(
                    "invalid --input {argument:?}: expected NAME=VALUE, or the name of a variable \
                     set in the current environment"
                )));
            }
        }
    }
    Ok(inputs)
}

fn ensure_unique<'a>(kind: &str, mut names: impl Iterator<Item = &'a str>) -> Result<()> {
    let mut seen = BTreeSet::new();
    names.find(|it| !seen.insert(*it)).map_or(Ok(()), |name| {
        let message = format!("{kind} {name} is defined twice; rename or remove one");
        Err(FailureKind::Usage.error(message))
    })
}
