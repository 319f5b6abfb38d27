//! Secret references: the master replaces them with the stored values when it launches a task.
//!
//! The values are Marathon's records in the state service. Only the agent's launch command gets
//! them, as secrets of type VALUE, which agents of every release accept. The records of the task and
//! its executor keep the references.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use tepui_model::executor::ExecutorInfo;
use tepui_model::id::Principal;
use tepui_model::task::TaskInfo;
use tepui_model::truncate::{MAX_LIST, MAX_NAME, truncate_display, truncate_str};
use tepui_model::wire::{self, CommandInfo, ContainerInfo, Secret, secret};
use tepui_workload::services::keys;

use crate::machine::Machine;
use crate::offers::accept::AcceptContext;

/// Limit for the stored bytes that one batch of an ACCEPT reads. A reference is tiny and a value up
/// to 1 MiB, so a small call could otherwise become a huge log entry.
const MAX_RESOLVED_BYTES: usize = 16 << 20;

/// The encoded messages of a launch command.
pub(crate) struct LaunchPayloads {
    pub(crate) task: Bytes,
    /// Empty if the command carries no executor.
    pub(crate) executor: Bytes,
}

/// Why a launch is rejected.
pub(crate) enum LaunchRejection {
    Unauthorized(String),
    Invalid(String),
    /// Its team has no room on this agent now, so the framework should wait for another offer.
    NoRoom(String),
}

/// A secret in a task or an executor, and its place there.
struct SecretField<'a> {
    /// The field's path, for error messages.
    path: String,
    is_variable: bool,
    secret: &'a mut Secret,
}

impl Machine {
    /// Returns the payloads for the agent, with values in place of references. A message without
    /// references keeps its original encoding.
    ///
    /// # Errors
    /// A secret is forbidden, missing or unsuitable. Messages never contain a value.
    pub(crate) fn resolve_secrets(
        &mut self,
        accept: &mut AcceptContext,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<LaunchPayloads, LaunchRejection> {
        let mut payloads = LaunchPayloads {
            task: task.payload.clone(),
            executor: executor.map(|it| it.payload.clone()).unwrap_or_default(),
        };
        if let Some(executor) = executor.filter(|it| executor_has_reference(&it.wire)) {
            let mut info = executor.to_wire();
            self.resolve_fields(accept, task, executor_fields(&mut info))?;
            payloads.executor = info.encode_to_vec().into();
        }
        if task_has_reference(&task.wire) {
            let mut info = task.to_wire();
            self.resolve_fields(accept, task, task_fields(&mut info))?;
            payloads.task = info.encode_to_vec().into();
        }
        Ok(payloads)
    }

    fn resolve_fields(
        &mut self,
        accept: &mut AcceptContext,
        task: &TaskInfo,
        fields: Vec<SecretField<'_>>,
    ) -> Result<(), LaunchRejection> {
        let framework = self.framework_infos.get(&accept.framework_id);
        let principal = framework.and_then(|it| it.principal.clone());
        for field in fields {
            let Some(reference) = &field.secret.reference else {
                continue;
            };
            let explain = |why: &str| format!("Task '{}': {}: {why}", task.task_id, field.path);
            // As in Marathon, leading slashes are not part of a name.
            let name = reference.name.trim_start_matches('/');
            // Authorize before the lookup, so that a denial does not reveal whether a secret exists.
            if let Err(why) = self.authorize_secret(principal.as_ref(), accept.role.as_str(), name)
            {
                let action = format!("LAUNCH of task '{}'", task.task_id);
                let message = self.record_denial(&accept.framework_id, &action, explain(&why));
                return Err(LaunchRejection::Unauthorized(message));
            }
            let data = self
                .read_secret(accept, name)
                .and_then(|stored| value_for_field(&field, stored))
                .map_err(|why| LaunchRejection::Invalid(explain(&why)))?;
            *field.secret = Secret {
                r#type: Some(secret::Type::Value as i32),
                reference: None,
                value: Some(secret::Value { data }),
            };
        }
        Ok(())
    }

    fn authorize_secret(
        &self,
        principal: Option<&Principal>,
        role: &str,
        name: &str,
    ) -> Result<(), String> {
        if let Some(directory) = self.config.authorizer.teams() {
            // The launch is authorized, and only operators and schedulers use roles outside teams.
            return match directory.team_of_role(role) {
                Some(team) if directory.team_of_path(name) != Some(team) => Err(format!(
                    "team '{team}' may use only the secrets '{team}/…', not '{}'",
                    truncate_str(name, MAX_NAME)
                )),
                _ => Ok(()),
            };
        }
        let owner = self.config.secret_store.principal.as_ref();
        self.config
            .authorizer
            .authorize_secret(principal, name, owner)
            .map_err(|it| truncate_display(it, MAX_LIST) + ": allow it in the masters' --acls")
    }

    fn read_secret(&self, accept: &mut AcceptContext, name: &str) -> Result<Bytes, String> {
        let store = &self.config.secret_store;
        let namespace = store.principal.as_ref().map_or("", Principal::as_str);
        let variable = keys::variable(&store.framework_name, &keys::secret(name));
        let Some(record) = self.state.variable(namespace, &variable) else {
            let owner = store.principal.as_ref();
            return Err(format!(
                "secret '{}' does not exist in the store of framework '{}'{}: create it with \
                 `tepui secret set`",
                truncate_str(name, MAX_NAME),
                store.framework_name,
                owner.map_or_else(String::new, |it| format!(" and principal '{it}'"))
            ));
        };
        accept.secret_bytes = accept.secret_bytes.saturating_add(record.value.len());
        if accept.secret_bytes > MAX_RESOLVED_BYTES {
            Err(format!(
                "the secrets of this ACCEPT total more than {MAX_RESOLVED_BYTES} bytes: launch \
                 fewer tasks per call, or use smaller secrets"
            ))
        } else {
            Ok(record.value.clone())
        }
    }
}

/// Returns the part of a stored value that the field asks for, if the field can hold it.
fn value_for_field(field: &SecretField<'_>, stored: Bytes) -> Result<Bytes, String> {
    // Validation does not cover the secret of an image.
    if field.secret.r#type() != secret::Type::Reference || field.secret.value.is_some() {
        return Err("a secret with 'reference' needs the type REFERENCE and no 'value'".into());
    }
    let key = field.secret.reference.as_ref().map_or("", |it| it.key());
    let data = match key {
        "" => stored,
        key => json_member(&stored, key)?,
    };
    if field.is_variable && (data.contains(&0) || std::str::from_utf8(&data).is_err()) {
        return Err("the secret is not UTF-8 text without NUL bytes: mount it as a volume".into());
    }
    Ok(data)
}

/// Returns a member of a JSON object: a string's content, or the JSON text of any other value.
fn json_member(json: &[u8], key: &str) -> Result<Bytes, String> {
    // The parser's error is dropped, because it may quote the secret.
    let members: BTreeMap<String, &serde_json::value::RawValue> = serde_json::from_slice(json)
        .map_err(|_| "the secret is not a JSON object: remove 'reference.key'")?;
    let Some(member) = members.get(key) else {
        let key = truncate_str(key, MAX_NAME);
        return Err(format!(
            "the secret has no key '{key}': correct 'reference.key'"
        ));
    };
    let text = serde_json::from_str::<String>(member.get());
    Ok(text.unwrap_or_else(|_| member.get().to_owned()).into())
}

/// Returns whether `requested` describes the running executor `known`. The record of an executor
/// that was adopted from its agent holds values instead of references; any reference matches those.
pub(crate) fn matches_running_executor(known: &ExecutorInfo, requested: &ExecutorInfo) -> bool {
    if known.is_same_executor(requested) {
        return true;
    }
    if !executor_has_reference(&requested.wire) || executor_has_reference(&known.wire) {
        return false;
    }
    let (mut resolved, mut adopted) = (requested.to_wire(), known.to_wire());
    for (field, stored) in std::iter::zip(
        executor_fields(&mut resolved),
        executor_fields(&mut adopted),
    ) {
        if field.secret.reference.is_some() {
            field.secret.clone_from(stored.secret);
        }
    }
    known.is_same_executor(&ExecutorInfo {
        wire: resolved.into(),
        ..requested.clone()
    })
}

// ------------------------------------------------------------ finding references

// These checks spare most launches a copy of the message. They cover the same fields as
// `task_fields`.

fn task_has_reference(task: &wire::TaskInfo) -> bool {
    let health = task.health_check.as_ref();
    let check = task.check.as_ref().and_then(|it| it.command.as_ref());
    let commands = [
        task.command.as_ref(),
        health.and_then(|it| it.command.as_ref()),
        check.map(|it| &it.command),
    ];
    commands.into_iter().flatten().any(command_has_reference)
        || task.container.iter().any(container_has_reference)
        || task.executor.iter().any(executor_has_reference)
}

fn executor_has_reference(executor: &wire::ExecutorInfo) -> bool {
    executor.command.iter().any(command_has_reference)
        || executor.container.iter().any(container_has_reference)
}

fn command_has_reference(command: &CommandInfo) -> bool {
    let variables = command.environment.iter().flat_map(|it| &it.variables);
    variables
        .filter_map(|it| it.secret.as_ref())
        .any(|it| it.reference.is_some())
}

fn container_has_reference(container: &ContainerInfo) -> bool {
    let volumes = container.volumes.iter();
    let mesos = container.mesos.as_ref();
    volumes
        .filter_map(|it| it.source.as_ref()?.secret.as_ref())
        .chain(mesos.and_then(|it| it.image.as_ref()?.docker.as_ref()?.config.as_ref()))
        .any(|it| it.reference.is_some())
}

/// Returns a task's secrets, except those of CSI and image volumes, which agents reject.
fn task_fields(task: &mut wire::TaskInfo) -> Vec<SecretField<'_>> {
    let health = task.health_check.as_mut();
    let check = task.check.as_mut().and_then(|it| it.command.as_mut());
    let commands = [
        ("command", task.command.as_mut()),
        (
            "health_check.command",
            health.and_then(|it| it.command.as_mut()),
        ),
        ("check.command.command", check.map(|it| &mut it.command)),
    ];
    let mut fields = Vec::new();
    for (path, command) in commands {
        fields.extend(command_fields(path, command));
    }
    fields.extend(container_fields("container", task.container.as_mut()));
    fields.extend(task.executor.iter_mut().flat_map(executor_fields));
    fields
}

fn executor_fields(executor: &mut wire::ExecutorInfo) -> Vec<SecretField<'_>> {
    let mut fields = command_fields("executor.command", executor.command.as_mut());
    let container = executor.container.as_mut();
    fields.extend(container_fields("executor.container", container));
    fields
}

fn command_fields<'a>(path: &str, command: Option<&'a mut CommandInfo>) -> Vec<SecretField<'a>> {
    let environment = command.and_then(|it| it.environment.as_mut());
    let variables = environment.into_iter().flat_map(|it| &mut it.variables);
    let fields = variables.enumerate().filter_map(|(index, variable)| {
        Some(SecretField {
            secret: variable.secret.as_mut()?,
            path: format!("{path}.environment.variables[{index}].secret"),
            is_variable: true,
        })
    });
    fields.collect()
}

fn container_fields<'a>(
    path: &str,
    container: Option<&'a mut ContainerInfo>,
) -> Vec<SecretField<'a>> {
    let Some(ContainerInfo { volumes, mesos, .. }) = container else {
        return Vec::new();
    };
    let volumes = volumes.iter_mut().enumerate().filter_map(|(index, it)| {
        Some(SecretField {
            secret: it.source.as_mut()?.secret.as_mut()?,
            path: format!("{path}.volumes[{index}].source.secret"),
            is_variable: false,
        })
    });
    let image = mesos.as_mut().and_then(|it| {
        Some(SecretField {
            secret: it.image.as_mut()?.docker.as_mut()?.config.as_mut()?,
            path: format!("{path}.mesos.image.docker.config"),
            is_variable: false,
        })
    });
    volumes.chain(image).collect()
}
