//! Builds the `CommandInfo` of a task: command line, URIs, environment and user.

use super::RunLaunch;
use crate::job::ContainerEngine;
use std::{collections::BTreeMap, iter};
use tepui_framework_machine::gang::{COUNT_VARIABLE, INDEX_VARIABLE};
use tepui_model::wire::{
    CommandInfo, Environment, Secret,
    command_info::Uri,
    environment::{Variable, variable},
    secret,
};
use tepui_workload::results::{JOB_VARIABLE, RUN_TIME_VARIABLE};

/// Builds the command of a task.
pub(super) fn build_command_info(launch: &RunLaunch<'_>) -> CommandInfo {
    let job = launch.job;
    let mut command = base_command_info(launch);
    let arguments = launch.overrides.arguments.as_ref();
    let arguments = arguments.unwrap_or(&job.arguments).clone();
    let is_url = job.command.starts_with("http") || job.command.starts_with("ftp");
    // The command of a script is only its name.
    let is_fetched = is_url && job.submission.is_none();
    let program = if is_fetched {
        fetch_program(&job.command, &mut command.uris)
    } else {
        job.command.clone()
    };
    let engine = job.container.as_ref().map(|it| it.engine);
    if program.is_empty() && engine.is_some() {
        // Run the image's entrypoint with the arguments.
        command.shell = Some(false);
        command.arguments = arguments;
        return command;
    }
    command.shell = Some(job.shell);
    if job.shell {
        let sanitized = arguments.iter().map(|it| it.replace(';', ""));
        let line: Vec<String> = iter::once(program).chain(sanitized).collect();
        command.value = Some(line.join(" "));
        command.arguments = arguments;
        return command;
    }
    // Without a shell, only a fetched command is split into the program and the words that follow
    // its URI.
    let mut words = program.split_whitespace().map(str::to_owned);
    let program = if is_fetched {
        words.next().unwrap_or_default()
    } else {
        program.clone()
    };
    let arguments = words.filter(|_| is_fetched).chain(arguments);
    // Docker takes only the argument list. The Mesos containerizer executes the file itself and
    // also needs its path in `value`.
    command.value = (engine != Some(ContainerEngine::Docker)).then(|| program.clone());
    command.arguments = iter::once(program).chain(arguments).collect();
    command
}

/// Adds the URI at the start of `command` to `uris`. Returns the command with the URI replaced by
/// the file's path in the sandbox.
fn fetch_program(command: &str, uris: &mut Vec<Uri>) -> String {
    let end = command.find(char::is_whitespace).unwrap_or(command.len());
    let (uri, rest) = command.split_at(end);
    let path = uri.split(['?', '#']).next().unwrap_or_default();
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_safe = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    // The name is passed to a shell, so keep only safe characters. It must not be empty, `.` or
    // `..`.
    let name: String = name.chars().filter(|it| is_safe(*it)).collect();
    let name = match name.trim_matches('.') {
        "" => "command".to_owned(),
        _ => name,
    };
    uris.push(Uri {
        value: uri.to_owned(),
        executable: Some(true),
        output_file: Some(name.clone()),
        ..Uri::default()
    });
    format!("./{name}{rest}")
}

/// Returns a `CommandInfo` with the URIs, environment and user, but no command line.
pub(super) fn base_command_info(launch: &RunLaunch<'_>) -> CommandInfo {
    let job = launch.job;
    let from_uris = job.uris.iter().map(|it| Uri {
        value: it.clone(),
        ..Uri::default()
    });
    let from_fetch = job.fetch.iter().map(|it| Uri {
        value: it.uri.clone(),
        executable: Some(it.executable),
        extract: Some(it.extract),
        cache: Some(it.cache),
        output_file: Some(it.output_file.clone()).filter(|it| !it.is_empty()),
    });
    // Chronos accepts entries with an empty URI. There is nothing to fetch for them.
    let uris = from_uris
        .chain(from_fetch)
        .filter(|it| !it.value.is_empty());
    CommandInfo {
        uris: uris.collect(),
        environment: Some(Environment {
            variables: environment_variables(launch),
        }),
        user: Some(job.run_as_user.clone()).filter(|it| !it.is_empty()),
        ..CommandInfo::default()
    }
}

/// Returns the job's variables, the run's overrides, the index's parameters and the built-in
/// variables that identify the run. Later ones take precedence.
fn environment_variables(launch: &RunLaunch<'_>) -> Vec<Variable> {
    let job = launch.job;
    let resources = job.resources(&launch.settings.defaults);
    let overrides = &launch.overrides.environment_variables;
    let user_defined = job.environment.iter().chain(overrides);
    let user_defined = user_defined.map(|it| {
        let variable = match &it.secret {
            Some(secret_name) => secret_variable(&it.name, secret_name),
            None => plain_variable(&it.name, it.value.clone()),
        };
        (it.name.as_str(), variable)
    });
    let mut variables: BTreeMap<&str, Variable> = user_defined.collect();
    if let (Some(array), Some(index)) = (&job.array, launch.index) {
        for (name, value) in array.parameters.get(index as usize).into_iter().flatten() {
            variables.insert(name, plain_variable(name, value.clone()));
        }
        for (name, value) in [(INDEX_VARIABLE, index), (COUNT_VARIABLE, array.count)] {
            variables.insert(name, plain_variable(name, value.to_string()));
        }
    }
    for (name, value) in [
        ("mesos_task_id", launch.task_id.to_owned()),
        ("MESOS_TASK_ID", launch.task_id.to_owned()),
        ("CHRONOS_JOB_OWNER", job.owner.clone()),
        (JOB_VARIABLE, job.name.clone()),
        ("HOST", launch.offer.agent.hostname.to_string()),
        // Formatted as in Java: `128.0`.
        ("CHRONOS_RESOURCE_MEM", format!("{:?}", resources.mem)),
        ("CHRONOS_RESOURCE_CPU", format!("{:?}", resources.cpus)),
        ("CHRONOS_RESOURCE_DISK", format!("{:?}", resources.disk)),
        (RUN_TIME_VARIABLE, launch.run_time.0.to_string()),
        ("CHRONOS_JOB_RUN_ATTEMPT", launch.attempt_number.to_string()),
    ] {
        variables.insert(name, plain_variable(name, value));
    }
    variables.into_values().collect()
}

fn plain_variable(name: &str, value: String) -> Variable {
    Variable {
        name: name.to_owned(),
        value: Some(value),
        ..Variable::default()
    }
}

/// Returns a variable whose value the master fills in.
fn secret_variable(name: &str, secret_name: &str) -> Variable {
    Variable {
        name: name.to_owned(),
        r#type: Some(variable::Type::Secret as i32),
        value: None,
        secret: Some(Secret {
            r#type: Some(secret::Type::Reference as i32),
            reference: Some(secret::Reference {
                name: secret_name.to_owned(),
                key: None,
            }),
            value: None,
        }),
    }
}
