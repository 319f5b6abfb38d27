//! `DockerInfo.parameters`: options of `docker run` by name, for the engine's API.
//!
//! The command line knows these names, the API does not, so each has its place here; the
//! [`table`] lists them all. An option that is not listed is refused by name rather than dropped.

mod mounts;
mod networks;
mod ports;
pub mod table;
mod values;

use super::{create_request::Creation, mapping::OWNER_LABEL};
use crate::sandbox_paths::{Place, View};
use bollard::models::{
    DeviceRequest, HealthConfig, HostConfigCgroupnsModeEnum, ResourcesBlkioWeightDevice,
    RestartPolicy, RestartPolicyNameEnum, ThrottleDevice,
};
pub(in crate::docker) use networks::connect;
use std::{cell::Cell, str::FromStr};
use table::Effect;
use tepui_model::wire;

/// Bytes of all files that the parameters of a container name. What is in them is held in memory, several times.
const MAX_TEXTS: usize = 4 << 20;

/// What parameters may name on the agent's machine.
pub struct Files<'a> {
    /// The sandbox, for relative paths.
    view: &'a View,
    read: &'a dyn Fn(&Place) -> Result<String, String>,
    /// Bytes that were read.
    taken: Cell<usize>,
}

impl<'a> Files<'a> {
    /// `read` reads a file of the machine, or one that is below the sandbox or a volume.
    pub fn new(view: &'a View, read: &'a dyn Fn(&Place) -> Result<String, String>) -> Files<'a> {
        Files {
            view,
            read,
            taken: Cell::new(0),
        }
    }

    fn text(&self, path: &str) -> Result<String, String> {
        let place = match path.starts_with('/') {
            true => Place::of(path.into()),
            false => {
                let place = self.view.resolve(path);
                place.map_err(|_| "a file inside the sandbox")?
            }
        };
        let text = (self.read)(&place)?;
        self.taken.set(self.taken.get() + text.len());
        match self.taken.get() > MAX_TEXTS {
            true => Err(format!(
                "one of files with at most {MAX_TEXTS} bytes in all"
            )),
            false => Ok(text),
        }
    }
}

/// What becomes of the image before the container is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pull {
    /// It is pulled when the engine does not have it.
    #[default]
    Missing,
    /// It is pulled in any case.
    Always,
    /// The engine has to have it.
    Never,
}

/// Whether a parameter `rm` asks for the container's removal at its end. The engine is not told:
/// the exit status and the last output would go with the container.
pub fn removes_at_end(container: Option<&wire::ContainerInfo>) -> bool {
    let parameters = container.and_then(|it| it.docker.as_ref());
    let mut all = parameters.into_iter().flat_map(|it| &it.parameters).rev();
    all.find(|it| it.key == "rm")
        .is_some_and(|it| values::flag(&it.value) == Some(true))
}

/// Applies one option.
///
/// # Errors
/// Names the parameter and what would be right.
pub fn apply(
    creation: &mut Creation,
    key: &str,
    value: &str,
    files: &Files<'_>,
) -> Result<(), String> {
    let Some(parameter) = table::find(key) else {
        return Err(format!(
            "docker parameter {key} is not known: it must be an option of docker run, without \
             dashes"
        ));
    };
    let named = |right: String| format!("docker parameter {key}={value:?}: must be {right}");
    let name = parameter.names[0];
    match parameter.effect {
        Effect::Works => set(creation, name, value, files).map_err(named),
        Effect::Refused(reason) => Err(format!("docker parameter {key} is not allowed: {reason}")),
        Effect::Idle([], _) => Ok(()),
        Effect::Idle(values, reason) => {
            let switch = values::flag(value).filter(|_| values[0].parse::<bool>().is_ok());
            let text = switch.map_or(value.to_owned(), |it| it.to_string());
            match values.contains(&text.as_str()) {
                true => Ok(()),
                false => Err(named(format!("{}: {reason}", values.join(" or ")))),
            }
        }
    }
}

fn set(creation: &mut Creation, name: &str, value: &str, files: &Files<'_>) -> Result<(), String> {
    let number = || value.parse::<i64>().map_err(|_| "a whole number");
    let flag = || values::flag(value).ok_or("true or false");
    let size = || values::size(value).ok_or("a size such as 64m");
    let pair = || value.split_once('=').unwrap_or((value, ""));
    let duration = || values::duration(value).ok_or("a time such as 1m30s");
    // `/dev/sda:<rest>`
    let device = || {
        let parts = value.split_once(':');
        parts
            .filter(|it| it.0.starts_with('/'))
            .ok_or("/dev/...:number")
    };
    let text = || Some(value.to_owned());
    match name {
        // Read by `Streams::of`.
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
            match value.contains('=') {
                true => creation.environment.set(name.into(), content.into()),
                // A name alone stands for what the task has of it, which is there; if that is
                // nothing, the image's is taken away.
                false => creation.environment.name(name.into()),
            }
        }
        "env-file" => {
            for (name, content) in values::lines(&files.text(value)?)? {
                // Variables of files yield to all others.
                if let Some(content) = content {
                    creation.environment.set_missing(name, content);
                }
            }
        }
        "label" => {
            let (name, content) = value.split_once('=').unwrap_or((value, ""));
            set_label(creation, name, content, true)?;
        }
        "label-file" => {
            for (name, content) in values::lines(&files.text(value)?)? {
                set_label(
                    creation,
                    &name,
                    content.as_deref().unwrap_or_default(),
                    false,
                )?;
            }
        }
        "expose" => {
            ports::expose(&mut creation.body, value).ok_or("port[-port][/protocol]")?;
            few_ports(creation)?;
        }
        "publish" => {
            ports::publish(&mut creation.body, value)
                .ok_or("[address:][host port:]container port[/protocol], with equal ranges")?;
            few_ports(creation)?;
        }
        "network" => networks::network(creation, value)?,
        "ip" | "ip6" | "link-local-ip" | "mac-address" | "network-alias" => {
            networks::endpoint(creation, name, value)?;
        }
        "mount" => mounts::mount(creation, value, files)?,
        "volume" => mounts::volume(creation, value, files)?,
        "tmpfs" => mounts::tmpfs(creation, value)?,
        "security-opt" => security(creation, value, files)?,
        "platform" => creation.platform = text(),
        "pull" => {
            creation.pull = match value {
                "always" => Pull::Always,
                "missing" => Pull::Missing,
                "never" => Pull::Never,
                _ => return Err("always, missing or never".into()),
            };
        }
        "kernel-memory" => {
            creation.kernel_memory = Some(size()?);
            creation.needs("kernel-memory", ..42);
        }
        "log-driver" => creation.log_driver = text(),
        "log-opt" => {
            let (name, content) = pair();
            creation
                .log_options
                .insert(name.to_owned(), content.to_owned());
        }
        "annotation" => {
            let (name, content) = pair();
            creation.needs("annotation", 43..);
            let all = creation.host().annotations.get_or_insert_default();
            all.insert(name.to_owned(), content.to_owned());
        }
        "health-cmd" if value.is_empty() => {}
        "health-cmd" => {
            health(creation).test = Some(vec!["CMD-SHELL".to_owned(), value.to_owned()]);
        }
        "no-healthcheck" => {
            if flag()? {
                health(creation).test = Some(vec!["NONE".to_owned()]);
            }
        }
        "health-interval" => health(creation).interval = Some(duration()?),
        "health-timeout" => health(creation).timeout = Some(duration()?),
        "health-start-period" => health(creation).start_period = Some(duration()?),
        "health-start-interval" => {
            health(creation).start_interval = Some(duration()?);
            creation.needs("health-start-interval", 44..);
        }
        "health-retries" => health(creation).retries = Some(number()?),
        "hostname" => creation.body.hostname = text(),
        "domainname" => creation.body.domainname = text(),
        "user" => creation.body.user = text(),
        "workdir" => creation.body.working_dir = text(),
        // Empty, it takes the image's away.
        "entrypoint" => creation.body.entrypoint = Some(vec![value.to_owned()]),
        "stop-signal" => creation.body.stop_signal = text(),
        "stop-timeout" => creation.body.stop_timeout = Some(number()?),
        "tty" => creation.body.tty = Some(flag()?),
        "add-host" => {
            let (name, address) = value
                .split_once(['=', ':'])
                .filter(|it| !it.0.is_empty() && !it.1.is_empty())
                .ok_or("name:address")?;
            let address = address.trim_start_matches('[').trim_end_matches(']');
            push(
                &mut creation.host().extra_hosts,
                &format!("{name}:{address}"),
            );
        }
        "gpus" => {
            let request = values::gpus(value).ok_or("all, a number, or \"device=0,1\"")?;
            // It replaces what the task's gpus come to, and no device of a `device`.
            creation.gpus = 0;
            let requests = creation.host().device_requests.get_or_insert_default();
            requests.retain(|it| it.driver.as_deref() == Some("cdi"));
            requests.push(request);
        }
        // A name of the Container Device Interface: vendor.com/class=device.
        "device" if !value.starts_with('/') && value.contains('=') => {
            let requests = creation.host().device_requests.get_or_insert_default();
            requests.push(DeviceRequest {
                driver: Some("cdi".to_owned()),
                device_ids: Some(vec![value.to_owned()]),
                ..DeviceRequest::default()
            });
        }
        "device" => {
            let device = values::device(value).ok_or("/dev/x[:/dev/y][:rwm]")?;
            creation.host().devices.get_or_insert_default().push(device);
        }
        "blkio-weight-device" => {
            let (path, weight) = device()?;
            let weight = weight.parse().map_err(|_| "/dev/...:10 to 1000")?;
            let all = creation.host().blkio_weight_device.get_or_insert_default();
            all.push(ResourcesBlkioWeightDevice {
                path: Some(path.to_owned()),
                weight: Some(weight),
            });
        }
        "device-read-bps" | "device-write-bps" | "device-read-iops" | "device-write-iops" => {
            let (path, rate) = device()?;
            let rate = match name.ends_with("bps") {
                true => values::size(rate).ok_or("/dev/...:size, such as 10mb")?,
                false => rate.parse().map_err(|_| "/dev/...:whole number")?,
            };
            let host = creation.host();
            let all = match name {
                "device-read-bps" => &mut host.blkio_device_read_bps,
                "device-write-bps" => &mut host.blkio_device_write_bps,
                "device-read-iops" => &mut host.blkio_device_read_iops,
                _ => &mut host.blkio_device_write_iops,
            };
            all.get_or_insert_default().push(ThrottleDevice {
                path: Some(path.to_owned()),
                rate: Some(rate),
            });
        }
        _ => host(creation, name, value)?,
    }
    Ok(())
}

/// Options that are one field of the engine's `HostConfig`.
fn host(creation: &mut Creation, name: &str, value: &str) -> Result<(), String> {
    let host = creation.host();
    let number = || value.parse::<i64>().map_err(|_| "a whole number");
    let flag = || values::flag(value).ok_or("true or false");
    let size = || values::size(value).ok_or("a size such as 64m");
    let text = || Some(value.to_owned());
    let pair = || value.split_once('=').ok_or("name=value");
    match name {
        "volumes-from" => push(&mut host.volumes_from, value),
        "volume-driver" => host.volume_driver = text(),
        "dns" => {
            value
                .parse::<std::net::IpAddr>()
                .map_err(|_| "an address")?;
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
        "ipc" => host.ipc_mode = text(),
        "pid" => host.pid_mode = text(),
        "uts" => host.uts_mode = text(),
        "userns" => host.userns_mode = text(),
        "cgroup-parent" => host.cgroup_parent = text(),
        "cgroupns" => {
            let mode = HostConfigCgroupnsModeEnum::from_str(value);
            host.cgroupns_mode = Some(mode.map_err(|_| "host or private")?);
        }
        "runtime" => host.runtime = text(),
        "restart" => host.restart_policy = Some(restart(value)?),
        "cpu-shares" => host.cpu_shares = Some(number()?),
        "cpu-quota" | "cpu-period" => {
            // The engine takes quota or whole processors, not both.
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
        "cpuset-cpus" => host.cpuset_cpus = text(),
        "cpuset-mems" => host.cpuset_mems = text(),
        "memory" => host.memory = Some(size()?),
        "memory-swap" if value == "-1" => host.memory_swap = Some(-1),
        "memory-swap" => host.memory_swap = Some(size()?),
        "memory-reservation" => host.memory_reservation = Some(size()?),
        "memory-swappiness" => {
            let percent = number()?;
            if !(-1..=100).contains(&percent) {
                return Err("0 to 100, or -1 for the machine's own".into());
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
            let all = match name {
                "sysctl" => &mut host.sysctls,
                _ => &mut host.storage_opt,
            };
            let all = all.get_or_insert_default();
            all.insert(key.to_owned(), content.to_owned());
        }
        "ulimit" => {
            let limit =
                values::ulimit(value).ok_or("name=soft[:hard], such as nofile=1024:2048")?;
            let all = host.ulimits.get_or_insert_default();
            // A later one replaces an earlier one, and the task's own rlimits.
            all.retain(|it| it.name != limit.name);
            all.push(limit);
        }
        // A test applies every entry of the table, so this is never seen.
        other => return Err(format!("implemented, which {other} is not")),
    }
    Ok(())
}

fn few_ports(creation: &Creation) -> Result<(), String> {
    let count = creation.body.exposed_ports.as_ref().map_or(0, Vec::len);
    let host = creation.body.host_config.as_ref();
    let published = host.and_then(|it| it.port_bindings.as_ref());
    let published = published.map_or(0, |it| it.len());
    match count > ports::MAX_PORTS {
        true => Err(format!("one of at most {} ports in all", ports::MAX_PORTS)),
        false if published > ports::MAX_PUBLISHED => Err(format!(
            "one of at most {} published ports in all",
            ports::MAX_PUBLISHED
        )),
        false => Ok(()),
    }
}

fn health(creation: &mut Creation) -> &mut HealthConfig {
    creation.body.healthcheck.get_or_insert_default()
}

/// `no`, `always`, `unless-stopped`, `on-failure[:times]`.
fn restart(value: &str) -> Result<RestartPolicy, String> {
    let right = "no, always, unless-stopped or on-failure[:times]";
    let (name, times) = value.split_once(':').unwrap_or((value, ""));
    let name = match name {
        "" => RestartPolicyNameEnum::NO,
        other => RestartPolicyNameEnum::from_str(other).map_err(|_| right)?,
    };
    let times = match times {
        "" => None,
        _ if name != RestartPolicyNameEnum::ON_FAILURE => return Err(right.into()),
        times => Some(times.parse().map_err(|_| right)?),
    };
    Ok(RestartPolicy {
        name: Some(name),
        maximum_retry_count: times,
    })
}

/// The command line reads profiles itself and knows one word that the engine does not.
fn security(creation: &mut Creation, value: &str, files: &Files<'_>) -> Result<(), String> {
    let parts = value.split_once('=').or_else(|| value.split_once(':'));
    let option = match parts {
        None if value == "no-new-privileges" => value.to_owned(),
        None => return Err("name=value or no-new-privileges".into()),
        Some(("systempaths", "unconfined")) => {
            let host = creation.host();
            host.masked_paths = Some(Vec::new());
            host.readonly_paths = Some(Vec::new());
            return Ok(());
        }
        Some(("seccomp", profile)) if !matches!(profile, "unconfined" | "builtin") => {
            let text = files.text(profile)?;
            let profile: serde_json::Value = serde_json::from_str(&text)
                .map_err(|error| format!("a profile in JSON: {error}"))?;
            format!("seccomp={profile}")
        }
        Some((name, content)) => format!("{name}={content}"),
    };
    push(&mut creation.host().security_opt, &option);
    Ok(())
}

fn set_label(
    creation: &mut Creation,
    name: &str,
    value: &str,
    replace: bool,
) -> Result<(), String> {
    let prefix = OWNER_LABEL.split_once('.').map_or("", |it| it.0);
    let rest = name.strip_prefix(prefix);
    if name.is_empty() || rest.is_some_and(|it| it.starts_with('.')) {
        return Err(format!("a label that does not begin with {prefix}."));
    }
    let labels = creation.body.labels.get_or_insert_default();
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
