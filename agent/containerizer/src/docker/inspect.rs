//! Reads a container's state, addresses and description from the engine's inspect endpoint.

use super::{DockerBackend, EngineError, engine, kernel_log, logs, unified};
use crate::{
    event::{Exit, StartedContainer},
    runtime::now_ms,
    spec::ContainerSpec,
};
use bollard::models::ContainerInspectResponse;
use serde_json::Value;
use std::path::{Path, PathBuf};
use tepui_model::wire;

/// The exit code that the engine reports after SIGKILL.
const KILLED_EXIT_CODE: i64 = 137;

/// State of a container according to the engine's inspect endpoint.
pub(super) enum InspectedState {
    /// Holds the response, parsed and as the engine sent it.
    Running(Box<ContainerInspectResponse>, String),
    /// Created but never started.
    Created,
    Ended {
        exit: Exit,
        out_of_memory: bool,
        memory_limit: u64,
        finished_ms: u64,
    },
    Missing,
}

/// The directories in which the engine keeps what a container writes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EngineDirs {
    /// The writable layer, the logs and the anonymous volumes, which are removed with it.
    pub own: Vec<PathBuf>,
    /// Its writable named volumes on the engine's disk.
    pub volumes: Vec<PathBuf>,
}

/// The engine gives an anonymous volume a random ID as its name.
pub(super) fn is_anonymous_volume(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl EngineDirs {
    fn from_inspect(inspect: &Value) -> EngineDirs {
        let path = |value: &Value| {
            value
                .as_str()
                .filter(|text| !text.is_empty())
                .map(PathBuf::from)
        };
        let layer = path(&inspect["GraphDriver"]["Data"]["UpperDir"]);
        let layer = layer.or_else(|| upper_dir_of(inspect["State"]["Pid"].as_i64()?));
        let logs = path(&inspect["LogPath"]).and_then(|file| file.parent().map(Path::to_owned));
        let mut dirs = EngineDirs {
            own: layer.into_iter().chain(logs).collect(),
            volumes: Vec::new(),
        };
        let mounts = inspect["Mounts"].as_array().into_iter().flatten();
        for mount in mounts.filter(|mount| mount["Driver"] == "local" && mount["RW"] == true) {
            let name = mount["Name"].as_str().unwrap_or_default();
            if is_anonymous_volume(name) {
                dirs.own.extend(path(&mount["Source"]));
            } else {
                dirs.volumes.extend(path(&mount["Source"]));
            }
        }
        dirs
    }
}

/// Returns the writable layer of a process's root. An engine that keeps its images in containerd
/// does not name it.
fn upper_dir_of(pid: i64) -> Option<PathBuf> {
    let process = procfs::process::Process::new(pid.try_into().ok()?).ok()?;
    let mut mounts = process.mountinfo().ok()?.into_iter();
    let mut root = mounts.find(|mount| mount.mount_point == Path::new("/"))?;
    let dir = PathBuf::from(root.super_options.remove("upperdir")??);
    dir.is_absolute().then_some(dir)
}

impl DockerBackend {
    /// Returns where a running container's files are, unless the engine does not answer.
    pub async fn find_dirs(&self, spec: &ContainerSpec) -> Option<EngineDirs> {
        let json = self.client.inspect_json(&spec.docker_name()).await.ok()?;
        Some(EngineDirs::from_inspect(&engine::parse_json(&json).ok()?))
    }

    pub(super) async fn inspect_state(&self, name: &str) -> Result<InspectedState, EngineError> {
        let json = match self.client.inspect_json(name).await {
            Ok(json) => json,
            Err(error) if error.is_not_found() => return Ok(InspectedState::Missing),
            Err(error) => return Err(error),
        };
        let inspect: ContainerInspectResponse = engine::parse_json(&json)?;
        let state = inspect.state.clone().unwrap_or_default();
        if state.running == Some(true) {
            return Ok(InspectedState::Running(Box::new(inspect), json));
        }
        use bollard::models::ContainerStateStatusEnum as Status;
        if state.status == Some(Status::CREATED) {
            return Ok(InspectedState::Created);
        }
        let finished = state.finished_at.as_deref().and_then(logs::parse_millis);
        let out_of_memory = match (state.oom_killed, state.exit_code, inspect.id) {
            (Some(true), ..) => true,
            (_, Some(KILLED_EXIT_CODE), Some(id)) => kernel_log::has_oom_kill(id).await,
            _ => false,
        };
        Ok(InspectedState::Ended {
            finished_ms: finished.unwrap_or_else(now_ms),
            exit: state
                .exit_code
                .map_or(Exit::Unknown, |it| Exit::Code(it as i32)),
            out_of_memory,
            memory_limit: inspect
                .host_config
                .and_then(|it| it.memory)
                .map_or(0, |it| it.max(0) as u64),
        })
    }

    /// Returns the details of a container, or `None` if it is not running.
    pub async fn inspect_running(
        &self,
        spec: &ContainerSpec,
    ) -> Result<Option<StartedContainer>, EngineError> {
        Ok(match self.inspect_state(&spec.docker_name()).await? {
            InspectedState::Running(it, json) => Some(started_from_inspect(&it, &json, spec)),
            _ => None,
        })
    }

    pub(super) async fn inspect_json(&self, spec: &ContainerSpec) -> Option<String> {
        let json = self.client.inspect_json(&spec.docker_name()).await;
        status_data(&json.ok()?, spec)
    }
}

pub(super) fn started_from_inspect(
    inspect: &ContainerInspectResponse,
    json: &str,
    spec: &ContainerSpec,
) -> StartedContainer {
    let state = inspect.state.as_ref();
    StartedContainer {
        pid: state
            .and_then(|it| it.pid)
            .and_then(|it| u32::try_from(it).ok())
            .unwrap_or(0),
        ip_addresses: ip_addresses(inspect),
        inspect: status_data(json, spec),
        image_id: inspect.image.clone(),
        image_digest: None,
        started_ms: now_ms(),
    }
}

/// Returns the container's addresses, starting with those in the network that it was created in.
pub(super) fn ip_addresses(inspect: &ContainerInspectResponse) -> Vec<String> {
    let host = inspect.host_config.as_ref();
    let primary = host.and_then(|it| it.network_mode.as_ref());
    let settings = inspect.network_settings.as_ref();
    let networks = settings.and_then(|it| it.networks.as_ref());
    let mut networks: Vec<_> = networks.into_iter().flatten().collect();
    networks.sort_by_key(|(name, _)| (Some(*name) != primary, *name));
    networks
        .into_iter()
        .flat_map(|(_, it)| [it.ip_address.clone(), it.global_ipv6_address.clone()])
        .flatten()
        .filter(|it| !it.is_empty())
        .collect()
}

/// Returns the `data` of `TASK_RUNNING`. As in Mesos, containers of type `MESOS` have none.
fn status_data(json: &str, spec: &ContainerSpec) -> Option<String> {
    if unified::is_unified(spec) {
        return None;
    }
    use wire::environment::variable::Type;
    let variables = spec.command.environment.iter().flat_map(|it| &it.variables);
    let secret_names: Vec<&str> = variables
        .filter(|it| it.r#type() == Type::Secret)
        .map(|it| it.name.as_str())
        .collect();
    redact(json, &secret_names)
}

/// Returns the engine's JSON in an array, as `docker inspect` prints it, without the values of
/// secret environment variables.
fn redact(json: &str, secret_names: &[&str]) -> Option<String> {
    if secret_names.is_empty() {
        return Some(format!("[{}]", json.trim()));
    }
    let mut inspect: Value = serde_json::from_str(json).ok()?;
    let env = inspect.pointer_mut("/Config/Env");
    for variable in env.and_then(Value::as_array_mut).into_iter().flatten() {
        let name = variable.as_str()?.split('=').next().unwrap_or_default();
        if secret_names.contains(&name) {
            *variable = format!("{name}=").into();
        }
    }
    Some(format!("[{inspect}]"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_named_volumes_outlive_a_container() {
        let mount = |name: &str, driver, source| json!({"Name": name, "Driver": driver, "Source": source, "RW": true});
        let inspect = json!({
            "GraphDriver": {"Data": {"UpperDir": "/diff"}},
            "LogPath": "/containers/a/a-json.log",
            "Mounts": [
                mount(&"0f".repeat(32), "local", "/anonymous"),
                mount("lab.data", "local", "/named"),
                mount("lab.remote", "rexray", "/remote"),
                {"Type": "bind", "Source": "/sandbox", "RW": true},
            ],
        });
        let dirs = EngineDirs::from_inspect(&inspect);
        assert_eq!(
            dirs.own,
            ["/diff", "/containers/a", "/anonymous"].map(PathBuf::from)
        );
        assert_eq!(dirs.volumes, [PathBuf::from("/named")]);
    }

    #[test]
    fn only_secret_values_are_removed() {
        let inspect = |env: [&str; 2]| json!({"Config": {"Env": env}, "Unknown": [null, 1]});
        let sent = inspect(["KEY=a=b", "KEYS=c"]).to_string();
        assert_eq!(redact(&format!("{sent}\n"), &[]), Some(format!("[{sent}]")));
        let expected = json!([inspect(["KEY=", "KEYS=c"])]).to_string();
        assert_eq!(redact(&sent, &["KEY"]), Some(expected));
    }

    #[test]
    fn addresses_in_the_primary_network_come_first() {
        let inspect = json!({
            "HostConfig": {"NetworkMode": "front"},
            "NetworkSettings": {"Networks": {
                "back": {"IPAddress": "10.0.0.2", "GlobalIPv6Address": ""},
                "front": {"IPAddress": "172.18.0.2", "GlobalIPv6Address": "fd00::2"},
            }},
        });
        let inspect = serde_json::from_value(inspect).expect("an inspect response");
        assert_eq!(
            ip_addresses(&inspect),
            ["172.18.0.2", "fd00::2", "10.0.0.2"]
        );
    }
}
