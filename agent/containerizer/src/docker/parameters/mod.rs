//! Translates `DockerInfo.parameters`, which are `docker run` options, to Docker Engine API fields.
//!
//! Only the Docker CLI knows these option names, so each is implemented here; the [`table`] lists
//! them all. An unlisted option is rejected, not silently dropped.

mod mounts;
mod networks;
mod ports;
pub mod table;
mod values;

use super::{create_request::CreateRequest, mapping::OWNER_LABEL};
use crate::sandbox_paths::{ResolvedPath, SandboxView};
use bollard::models::{
    DeviceRequest, HealthConfig, HostConfigCgroupnsModeEnum, ResourcesBlkioWeightDevice,
    RestartPolicy, RestartPolicyNameEnum, ThrottleDevice,
};
pub(in crate::docker) use networks::finish_endpoints;
use std::{cell::Cell, str::FromStr};
use table::ParameterSupport;
use tepui_model::wire;

/// Maximum total size of the files that one container's parameters name. Several copies of their
/// content are held in memory.
const MAX_TOTAL_FILE_BYTES: usize = 4 << 20;

/// Reads the files on the agent's host that parameters name, up to a total size limit.
pub struct ParameterFiles<'a> {
    /// Resolves relative paths in the sandbox.
    resolver: &'a SandboxView,
    read: &'a dyn Fn(&ResolvedPath) -> Result<String, String>,
    bytes_read: Cell<usize>,
}

impl<'a> ParameterFiles<'a> {
    /// Creates a reader. `read` reads one file, either by absolute host path or beneath the sandbox
    /// or a volume.
    pub fn new(
        resolver: &'a SandboxView,
        read: &'a dyn Fn(&ResolvedPath) -> Result<String, String>,
    ) -> ParameterFiles<'a> {
        ParameterFiles {
            resolver,
            read,
            bytes_read: Cell::new(0),
        }
    }

    fn read_file(&self, path: &str) -> Result<String, String> {
        let location = if path.starts_with('/') {
            ResolvedPath::from_root(path.into())
        } else {
            let location = self.resolver.resolve(path);
            location.map_err(|_| "a file inside the sandbox")?
        };
        let content = (self.read)(&location)?;
        self.bytes_read.set(self.bytes_read.get() + content.len());
        if self.bytes_read.get() > MAX_TOTAL_FILE_BYTES {
            Err(format!(
                "files of at most {MAX_TOTAL_FILE_BYTES} bytes in total"
            ))
        } else {
            Ok(content)
        }
    }
}

/// When the image is pulled before the container is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pull only if the engine does not have the image.
    #[default]
    Missing,
    /// Always pull.
    Always,
    /// Never pull; the engine must already have the image.
    Never,
}

/// Returns whether the last `rm` parameter requests removal of the container on exit. The option is
/// not passed to the engine, because the exit status and last output would be lost with the
/// container.
pub fn removes_on_exit(container: Option<&wire::ContainerInfo>) -> bool {
    let parameters = container.and_then(|it| it.docker.as_ref());
    let mut reversed = parameters.into_iter().flat_map(|it| &it.parameters).rev();
    reversed
        .find(|it| it.key == "rm")
        .is_some_and(|it| values::parse_bool(&it.value) == Some(true))
}

/// Applies one parameter to the create request.
///
/// # Errors
/// Names the parameter and what was expected.
pub fn apply(
    request: &mut CreateRequest,
    key: &str,
    value: &str,
    files: &ParameterFiles<'_>,
) -> Result<(), String> {
    let Some(parameter) = table::find(key) else {
        return Err(format!(
            "unknown docker parameter {key}: expected an option of docker run, without dashes"
        ));
    };
    let invalid_value =
        |expected: String| format!("invalid docker parameter {key}={value:?}: expected {expected}");
    let name = parameter.names[0];
    match parameter.support {
        ParameterSupport::Supported => {
            apply_option(request, name, value, files).map_err(invalid_value)
        }
        ParameterSupport::Rejected(reason) => {
            Err(format!("docker parameter {key} is not allowed: {reason}"))
        }
        ParameterSupport::Ignored([], _) => Ok(()),
        ParameterSupport::Ignored(values, reason) => {
            let boolean = values::parse_bool(value).filter(|_| values[0].parse::<bool>().is_ok());
            let normalized = boolean.map_or(value.to_owned(), |it| it.to_string());
            if values.contains(&normalized.as_str()) {
                Ok(())
            } else {
                Err(invalid_value(format!("{}: {reason}", values.join(" or "))))
            }
        }
    }
}

fn apply_option(
    request: &mut CreateRequest,
    name: &str,
    value: &str,
    files: &ParameterFiles<'_>,
) -> Result<(), String> {
    let number = || value.parse::<i64>().map_err(|_| "an integer");
    let flag = || values::parse_bool(value).ok_or("true or false");
    let size = || values::parse_size(value).ok_or("a size such as 64m");
    let pair = || value.split_once('=').unwrap_or((value, ""));
    let duration = || values::parse_duration(value).ok_or("a duration such as 1m30s");
    // `/dev/sda:<rest>`
    let device = || {
        let parts = value.split_once(':');
        parts
            .filter(|it| it.0.starts_with('/'))
            .ok_or("/dev/...:number")
    };
    let owned_value = || Some(value.to_owned());
    match name {
        // Only validated here; `AttachedStreams::from_container` applies it.
        "attach" => {
            let stream = value.to_ascii_lowercase();
            if !matches!(stream.as_str(), "stdin" | "stdout" | "stderr") {
                return Err("stdin, stdout or stderr".into());
            }
        }
        "rm" => {
            flag()?;
        }
        "env" => {
            let (name, content) = value.split_once('=').unwrap_or((value, ""));
            if name.is_empty() {
                return Err("NAME=value".into());
            }
            if value.contains('=') {
                request.environment.set(name.into(), content.into())
            } else {
                // A bare name keeps the task's value. If the task has none, it unsets the image's
                // variable.
                request.environment.declare(name.into())
            }
        }
        "env-file" => {
            for (name, content) in values::parse_env_file(&files.read_file(value)?)? {
                // Variables from a file have the lowest precedence.
                if let Some(content) = content {
                    request.environment.set_if_absent(name, content);
                }
            }
        }
        "label" => {
            let (name, content) = value.split_once('=').unwrap_or((value, ""));
            set_label(request, name, content, true)?;
        }
        "label-file" => {
            for (name, content) in values::parse_env_file(&files.read_file(value)?)? {
                set_label(
                    request,
                    &name,
                    content.as_deref().unwrap_or_default(),
                    false,
                )?;
            }
        }
        "expose" => {
            ports::expose(&mut request.body, value).ok_or("port[-port][/protocol]")?;
            check_port_limits(request)?;
        }
        "publish" => {
            ports::publish(&mut request.body, value)
                .ok_or("[address:][host port:]container port[/protocol], with equal ranges")?;
            check_port_limits(request)?;
        }
        "network" => networks::apply_network(request, value)?,
        "ip" | "ip6" | "link-local-ip" | "mac-address" | "network-alias" => {
            networks::apply_endpoint_option(request, name, value)?;
        }
        "mount" => mounts::apply_mount(request, value, files)?,
        "volume" => mounts::apply_volume(request, value, files)?,
        "tmpfs" => mounts::apply_tmpfs(request, value)?,
        "security-opt" => apply_security_opt(request, value, files)?,
        "platform" => request.platform = owned_value(),
        "pull" => {
            request.pull = match value {
                "always" => PullPolicy::Always,
                "missing" => PullPolicy::Missing,
                "never" => PullPolicy::Never,
                _ => return Err("always, missing or never".into()),
            };
        }
        "kernel-memory" => {
            request.kernel_memory = Some(size()?);
            request.require_api_version("kernel-memory", ..42);
        }
        "log-driver" => request.log_driver = owned_value(),
        "log-opt" => {
            let (name, content) = pair();
            request
                .log_options
                .insert(name.to_owned(), content.to_owned());
        }
        "annotation" => {
            let (name, content) = pair();
            request.require_api_version("annotation", 43..);
            let entries = request.host_config().annotations.get_or_insert_default();
            entries.insert(name.to_owned(), content.to_owned());
        }
        "health-cmd" if value.is_empty() => {}
        "health-cmd" => {
            health_config(request).test = Some(vec!["CMD-SHELL".to_owned(), value.to_owned()]);
        }
        "no-healthcheck" => {
            if flag()? {
                health_config(request).test = Some(vec!["NONE".to_owned()]);
            }
        }
        "health-interval" => health_config(request).interval = Some(duration()?),
        "health-timeout" => health_config(request).timeout = Some(duration()?),
        "health-start-period" => health_config(request).start_period = Some(duration()?),
        "health-start-interval" => {
            health_config(request).start_interval = Some(duration()?);
            request.require_api_version("health-start-interval", 44..);
        }
        "health-retries" => health_config(request).retries = Some(number()?),
        "hostname" => request.body.hostname = owned_value(),
        "domainname" => request.body.domainname = owned_value(),
        "user" => request.body.user = owned_value(),
        "workdir" => request.body.working_dir = owned_value(),
        // An empty value clears the image's entrypoint.
        "entrypoint" => request.body.entrypoint = Some(vec![value.to_owned()]),
        "stop-signal" => request.body.stop_signal = owned_value(),
        "stop-timeout" => request.body.stop_timeout = Some(number()?),
        "tty" => request.body.tty = Some(flag()?),
        "add-host" => {
            let (name, address) = value
                .split_once(['=', ':'])
                .filter(|it| !it.0.is_empty() && !it.1.is_empty())
                .ok_or("name:address")?;
            let address = address.trim_start_matches('[').trim_end_matches(']');
            push(
                &mut request.host_config().extra_hosts,
                &format!("{name}:{address}"),
            );
        }
        "gpus" => {
            let device_request =
                values::parse_gpus(value).ok_or("all, a number, or \"device=0,1\"")?;
            // Replaces the request derived from the task's `gpus` resource, but keeps CDI devices
            // from `device` parameters.
            request.gpus = 0;
            let requests = request
                .host_config()
                .device_requests
                .get_or_insert_default();
            requests.retain(|it| it.driver.as_deref() == Some("cdi"));
            requests.push(device_request);
        }
        // A Container Device Interface (CDI) name: `vendor.com/class=device`.
        "device" if !value.starts_with('/') && value.contains('=') => {
            let requests = request
                .host_config()
                .device_requests
                .get_or_insert_default();
            requests.push(DeviceRequest {
                driver: Some("cdi".to_owned()),
                device_ids: Some(vec![value.to_owned()]),
                ..DeviceRequest::default()
            });
        }
        "device" => {
            let device = values::parse_device(value).ok_or("/dev/x[:/dev/y][:rwm]")?;
            request
                .host_config()
                .devices
                .get_or_insert_default()
                .push(device);
        }
        "blkio-weight-device" => {
            let (path, weight) = device()?;
            let weight = weight.parse().map_err(|_| "/dev/...:10 to 1000")?;
            let entries = request
                .host_config()
                .blkio_weight_device
                .get_or_insert_default();
            entries.push(ResourcesBlkioWeightDevice {
                path: Some(path.to_owned()),
                weight: Some(weight),
            });
        }
        "device-read-bps" | "device-write-bps" | "device-read-iops" | "device-write-iops" => {
            let (path, rate) = device()?;
            let rate = if name.ends_with("bps") {
                values::parse_size(rate).ok_or("/dev/...:size, such as 10mb")?
            } else {
                rate.parse().map_err(|_| "/dev/...:integer")?
            };
            let host = request.host_config();
            let entries = match name {
                "device-read-bps" => &mut host.blkio_device_read_bps,
                "device-write-bps" => &mut host.blkio_device_write_bps,
                "device-read-iops" => &mut host.blkio_device_read_iops,
                _ => &mut host.blkio_device_write_iops,
            };
            entries.get_or_insert_default().push(ThrottleDevice {
                path: Some(path.to_owned()),
                rate: Some(rate),
            });
        }
        _ => apply_host_config_option(request, name, value)?,
    }
    Ok(())
}

/// Applies an option that maps directly to a field of the engine's `HostConfig`.
fn apply_host_config_option(
    request: &mut CreateRequest,
    name: &str,
    value: &str,
) -> Result<(), String> {
    let host = request.host_config();
    let number = || value.parse::<i64>().map_err(|_| "an integer");
    let flag = || values::parse_bool(value).ok_or("true or false");
    let size = || values::parse_size(value).ok_or("a size such as 64m");
    let owned_value = || Some(value.to_owned());
    let pair = || value.split_once('=').ok_or("name=value");
    match name {
        "volumes-from" => push(&mut host.volumes_from, value),
        "volume-driver" => host.volume_driver = owned_value(),
        "dns" => {
            value
                .parse::<std::net::IpAddr>()
                .map_err(|_| "an IP address")?;
            push(&mut host.dns, value);
        }
        "dns-search" => push(&mut host.dns_search, value),
        "dns-option" => push(&mut host.dns_options, value),
        "link" => push(&mut host.links, value),
        "cap-add" => push(&mut host.cap_add, value),
        "cap-drop" => push(&mut host.cap_drop, value),
        "group-add" => push(&mut host.group_add, value),
        "device-cgroup-rule" => push(&mut host.device_cgroup_rules, value),
        "privileged" => host.privileged = Some(flag()?),
        "publish-all" => host.publish_all_ports = Some(flag()?),
        "read-only" => host.readonly_rootfs = Some(flag()?),
        "init" => host.init = Some(flag()?),
        "ipc" => host.ipc_mode = owned_value(),
        "pid" => host.pid_mode = owned_value(),
        "uts" => host.uts_mode = owned_value(),
        "userns" => host.userns_mode = owned_value(),
        "cgroup-parent" => host.cgroup_parent = owned_value(),
        "cgroupns" => {
            let mode = HostConfigCgroupnsModeEnum::from_str(value);
            host.cgroupns_mode = Some(mode.map_err(|_| "host or private")?);
        }
        "runtime" => host.runtime = owned_value(),
        "restart" => host.restart_policy = Some(parse_restart_policy(value)?),
        "cpu-shares" => host.cpu_shares = Some(number()?),
        "cpu-quota" | "cpu-period" => {
            // The engine accepts either a CFS quota or `NanoCpus`, not both.
            host.nano_cpus = None;
            match name {
                "cpu-quota" => host.cpu_quota = Some(number()?),
                _ => host.cpu_period = Some(number()?),
            }
        }
        "cpu-rt-period" => host.cpu_realtime_period = Some(number()?),
        "cpu-rt-runtime" => host.cpu_realtime_runtime = Some(number()?),
        "cpus" => {
            let cpus = value.parse::<f64>().ok();
            let cpus = cpus.filter(|it| it.is_finite() && *it >= 0.0);
            let cpus = cpus.ok_or("a number such as 1.5")?;
            host.cpu_quota = None;
            host.cpu_period = None;
            host.nano_cpus = Some((cpus * 1e9).round() as i64);
        }
        "cpuset-cpus" => host.cpuset_cpus = owned_value(),
        "cpuset-mems" => host.cpuset_mems = owned_value(),
        "memory" => host.memory = Some(size()?),
        "memory-swap" if value == "-1" => host.memory_swap = Some(-1),
        "memory-swap" => host.memory_swap = Some(size()?),
        "memory-reservation" => host.memory_reservation = Some(size()?),
        "memory-swappiness" => {
            let percent = number()?;
            if !(-1..=100).contains(&percent) {
                return Err("0 to 100, or -1 for the host's default".into());
            }
            host.memory_swappiness = (percent >= 0).then_some(percent);
        }
        "oom-kill-disable" => host.oom_kill_disable = Some(flag()?),
        "oom-score-adj" => host.oom_score_adj = Some(number()?),
        "pids-limit" => host.pids_limit = Some(number()?),
        "blkio-weight" => {
            let weight = value.parse().ok();
            let weight = weight.filter(|it| *it == 0 || (10..=1000).contains(it));
            host.blkio_weight = Some(weight.ok_or("10 to 1000, or 0")?);
        }
        "shm-size" => host.shm_size = Some(size()?),
        "sysctl" | "storage-opt" => {
            let (key, content) = pair()?;
            let entries = match name {
                "sysctl" => &mut host.sysctls,
                _ => &mut host.storage_opt,
            };
            let entries = entries.get_or_insert_default();
            entries.insert(key.to_owned(), content.to_owned());
        }
        "ulimit" => {
            let limit =
                values::parse_ulimit(value).ok_or("name=soft[:hard], such as nofile=1024:2048")?;
            let entries = host.ulimits.get_or_insert_default();
            // Replaces an earlier parameter, or the task's rlimit, of the same name.
            entries.retain(|it| it.name != limit.name);
            entries.push(limit);
        }
        // Unreachable in practice: a test applies every entry of the table.
        other => return Err(format!("an implemented option; {other} is not implemented")),
    }
    Ok(())
}

fn check_port_limits(request: &CreateRequest) -> Result<(), String> {
    let exposed = request.body.exposed_ports.as_ref().map_or(0, Vec::len);
    let host = request.body.host_config.as_ref();
    let published = host.and_then(|it| it.port_bindings.as_ref());
    let published = published.map_or(0, |it| it.len());
    match exposed > ports::MAX_EXPOSED_PORTS {
        true => Err(format!(
            "at most {} ports in total",
            ports::MAX_EXPOSED_PORTS
        )),
        false if published > ports::MAX_PUBLISHED_PORTS => Err(format!(
            "at most {} published ports in total",
            ports::MAX_PUBLISHED_PORTS
        )),
        false => Ok(()),
    }
}

fn health_config(request: &mut CreateRequest) -> &mut HealthConfig {
    request.body.healthcheck.get_or_insert_default()
}

/// Parses `no`, `always`, `unless-stopped` or `on-failure[:max-retries]`.
fn parse_restart_policy(value: &str) -> Result<RestartPolicy, String> {
    let expected = "no, always, unless-stopped or on-failure[:max-retries]";
    let (name, max_retries) = value.split_once(':').unwrap_or((value, ""));
    let name = match name {
        "" => RestartPolicyNameEnum::NO,
        other => RestartPolicyNameEnum::from_str(other).map_err(|_| expected)?,
    };
    let max_retries = match max_retries {
        "" => None,
        _ if name != RestartPolicyNameEnum::ON_FAILURE => return Err(expected.into()),
        max_retries => Some(max_retries.parse().map_err(|_| expected)?),
    };
    Ok(RestartPolicy {
        name: Some(name),
        maximum_retry_count: max_retries,
    })
}

/// Applies `security-opt`. Like the Docker CLI, this reads seccomp profile files and handles
/// `systempaths`, which the engine does not know.
fn apply_security_opt(
    request: &mut CreateRequest,
    value: &str,
    files: &ParameterFiles<'_>,
) -> Result<(), String> {
    let parts = value.split_once('=').or_else(|| value.split_once(':'));
    let option = match parts {
        None if value == "no-new-privileges" => value.to_owned(),
        None => return Err("name=value or no-new-privileges".into()),
        Some(("systempaths", "unconfined")) => {
            let host = request.host_config();
            host.masked_paths = Some(Vec::new());
            host.readonly_paths = Some(Vec::new());
            return Ok(());
        }
        Some(("seccomp", profile)) if !matches!(profile, "unconfined" | "builtin") => {
            let content = tepui_text_file::strip_json_comments(&files.read_file(profile)?);
            let profile: serde_json::Value = serde_json::from_str(&content)
                .map_err(|error| format!("a seccomp profile in JSON: {error}"))?;
            format!("seccomp={profile}")
        }
        Some((name, content)) => format!("{name}={content}"),
    };
    push(&mut request.host_config().security_opt, &option);
    Ok(())
}

fn set_label(
    request: &mut CreateRequest,
    name: &str,
    value: &str,
    replace: bool,
) -> Result<(), String> {
    let prefix = OWNER_LABEL.split_once('.').map_or("", |it| it.0);
    let rest = name.strip_prefix(prefix);
    if name.is_empty() || rest.is_some_and(|it| it.starts_with('.')) {
        return Err(format!(
            "a non-empty label name that does not start with the reserved prefix {prefix}."
        ));
    }
    let labels = request.body.labels.get_or_insert_default();
    if replace || !labels.contains_key(name) {
        labels.insert(name.to_owned(), value.to_owned());
    }
    Ok(())
}

fn push(list: &mut Option<Vec<String>>, value: &str) {
    list.get_or_insert_default().push(value.to_owned());
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
