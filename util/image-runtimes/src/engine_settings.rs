//! The settings of a `DOCKER` container that only the Docker engine provides.

use std::fmt;
use tepui_model::{
    truncate::{MAX_NAME, truncate_str},
    wire::{ContainerInfo, Volume, container_info::docker_info::Network, mount_propagation},
};

/// The parameters, with their aliases, that work without the engine whatever their value.
const NATIVE_PARAMETERS: &[&str] = &[
    "cap-add",
    "cap-drop",
    "d",
    "detach",
    "detach-keys",
    "disable-content-trust",
    "dns",
    "dns-opt",
    "dns-option",
    "dns-search",
    "entrypoint",
    "env-file",
    "expose",
    "group-add",
    "h",
    "health-cmd",
    "health-interval",
    "health-retries",
    "health-start-interval",
    "health-start-period",
    "health-timeout",
    "hostname",
    "i",
    "init",
    "interactive",
    "isolation",
    "l",
    "label",
    "label-file",
    "log-opt",
    "no-healthcheck",
    "q",
    "quiet",
    "read-only",
    "rm",
    "shm-size",
    "sig-proxy",
    "stop-signal",
    "stop-timeout",
    "t",
    "tmpfs",
    "tty",
    "u",
    "ulimit",
    "user",
    "w",
    "workdir",
];

/// A setting that needs the Docker engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineSetting<'a> {
    /// `docker.privileged`.
    Privileged,
    /// The network `NONE`.
    NoNetwork,
    /// `docker.volume_driver`.
    VolumeDriver,
    /// The volume at this path is one of the engine's own, or propagates mounts to the host.
    Volume(&'a str),
    /// The parameter with this key. Its value may be secret.
    Parameter(&'a str),
}

impl fmt::Display for EngineSetting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EngineSetting::Privileged => f.write_str("container.docker.privileged"),
            EngineSetting::NoNetwork => f.write_str("the network NONE"),
            EngineSetting::VolumeDriver => f.write_str("container.docker.volume_driver"),
            EngineSetting::Volume(path) => {
                write!(f, "the volume at {}", truncate_str(path, MAX_NAME))
            }
            EngineSetting::Parameter(key) => {
                write!(f, "the Docker parameter '{}'", truncate_str(key, MAX_NAME))
            }
        }
    }
}

/// Returns the first setting of a `DOCKER` container that needs the engine.
#[allow(deprecated)] // `volume_driver`: frameworks still send it.
pub fn find_engine_setting(container: &ContainerInfo) -> Option<EngineSetting<'_>> {
    let docker = container.docker.as_ref()?;
    let flags = [
        (docker.privileged(), EngineSetting::Privileged),
        (docker.network() == Network::None, EngineSetting::NoNetwork),
        (docker.volume_driver.is_some(), EngineSetting::VolumeDriver),
    ];
    let flag = flags.into_iter().find(|(is_set, _)| *is_set);
    let volume = container.volumes.iter().find(|volume| needs_engine(volume));
    let mut parameters = docker.parameters.iter();
    let parameter = parameters.find(|given| !is_native_parameter(&given.key, &given.value));
    flag.map(|(_, setting)| setting)
        .or(volume.map(|volume| EngineSetting::Volume(&volume.container_path)))
        .or(parameter.map(|given| EngineSetting::Parameter(&given.key)))
}

fn needs_engine(volume: &Volume) -> bool {
    let Some(source) = &volume.source else {
        return false;
    };
    let is_engine_volume = source.docker_volume.as_ref().is_some_and(|named| {
        !named.name.starts_with('/') && matches!(named.driver(), "" | "local")
    });
    let host_path = source.host_path.as_ref();
    let propagation = host_path.and_then(|path| path.mount_propagation.as_ref());
    is_engine_volume
        || propagation.is_some_and(|given| given.mode() == mount_propagation::Mode::Bidirectional)
}

/// Returns whether an option of `docker run` works without the engine.
pub fn is_native_parameter(key: &str, value: &str) -> bool {
    match key {
        "add-host" => !value.ends_with("host-gateway"),
        // A bare name unsets a variable of the image.
        "env" | "e" => value.contains('='),
        "ipc" => matches!(value, "host" | "private"),
        "log-driver" => matches!(value, "json-file" | "local"),
        "network" | "net" => matches!(value, "host" | "bridge"),
        "privileged" => value == "false",
        "publish" | "p" => is_port_pair(value),
        "pull" => value != "never",
        "restart" => value == "no",
        "security-opt" => matches!(
            value.split_once(['=', ':']).unwrap_or((value, "true")),
            ("no-new-privileges", "true") | ("seccomp", "unconfined")
        ),
        "sysctl" => value.starts_with("net."),
        "volume" | "v" => is_path_volume(value),
        _ => NATIVE_PARAMETERS.contains(&key),
    }
}

/// Recognizes `HOST_PORT:PORT[/PROTOCOL]`.
fn is_port_pair(value: &str) -> bool {
    let ports = value.split_once('/').map_or(value, |(ports, _)| ports);
    let is_port = |text: &str| text.parse::<u16>().is_ok_and(|port| port > 0);
    let pair = ports.split_once(':');
    pair.is_some_and(|(host, container)| is_port(host) && is_port(container))
}

/// Recognizes `/PATH` and `SOURCE:/PATH[:ro]`, where the source is on the host or in the sandbox.
fn is_path_volume(value: &str) -> bool {
    let options = value.splitn(3, ':').nth(2);
    value.starts_with(['/', '.']) && matches!(options, None | Some("ro" | "rw"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire::{
        Parameter,
        container_info::DockerInfo,
        volume::{Source, source::DockerVolume},
    };

    #[test]
    fn some_parameters_depend_on_their_value() {
        for (key, native, engine) in [
            ("add-host", "db:10.0.0.1", "db:host-gateway"),
            ("env", "A=", "A"),
            ("network", "bridge", "backend"),
            ("p", "8080:80/udp", "127.0.0.1:8080:80"),
            ("publish", "8080:80", "80"),
            ("security-opt", "no-new-privileges", "apparmor=unconfined"),
            ("sysctl", "net.core.somaxconn=1", "kernel.shmmax=1"),
            ("volume", "/srv:/data:ro", "named:/data"),
            ("v", "/data", "/srv:/data:rshared"),
        ] {
            assert!(is_native_parameter(key, native), "{key}={native}");
            assert!(!is_native_parameter(key, engine), "{key}={engine}");
        }
    }

    #[test]
    fn the_setting_is_named() {
        let describe = |driver: Option<&str>, key: &str| {
            let source = Source {
                docker_volume: Some(DockerVolume {
                    name: "data".into(),
                    driver: driver.map(Into::into),
                    ..DockerVolume::default()
                }),
                ..Source::default()
            };
            let container = ContainerInfo {
                volumes: vec![Volume {
                    container_path: "/data".into(),
                    source: Some(source),
                    ..Volume::default()
                }],
                docker: Some(DockerInfo {
                    parameters: vec![Parameter {
                        key: key.into(),
                        value: "1".into(),
                    }],
                    ..DockerInfo::default()
                }),
                ..ContainerInfo::default()
            };
            find_engine_setting(&container).map(|setting| setting.to_string())
        };
        assert_eq!(describe(Some("rclone"), "user"), None);
        assert_eq!(describe(None, "user").unwrap(), "the volume at /data");
        let device = describe(Some("rclone"), "device");
        assert_eq!(device.unwrap(), "the Docker parameter 'device'");
    }
}
