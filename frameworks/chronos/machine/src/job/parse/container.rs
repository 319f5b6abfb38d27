//! Reads the container of a job.

use super::fields::Fields;
use crate::job::{
    Container, Engine, External, Network, NetworkInfo, Pair, PortMapping, Protocol, Volume,
    VolumeMode,
};

/// The container, if there is one. One without an image is left out, as in Chronos.
pub(super) fn container(it: &mut Fields<'_, '_>) -> Option<Container> {
    if it.lacks("container", "image") {
        it.notice("container", "is left out, since it has no image");
        return None;
    }
    it.object("container", read)
}

fn read(it: &mut Fields<'_, '_>) -> Container {
    let engines = [("DOCKER", Engine::Docker), ("MESOS", Engine::Mesos)];
    let networks = [
        ("BRIDGE", Network::Bridge),
        ("HOST", Network::Host),
        ("USER", Network::User),
    ];
    Container {
        engine: it
            .word("type", &engines, str::eq_ignore_ascii_case)
            .unwrap_or(Engine::Docker),
        image: it.text("image", ""),
        network: it
            .word("network", &networks, str::eq)
            .unwrap_or(Network::Host),
        network_name: it.has("networkName").then(|| it.text("networkName", "")),
        network_infos: it.objects("networkInfos", network),
        volumes: it.objects("volumes", volume),
        force_pull_image: it.spelled_switch("forcePullImage"),
        parameters: it.objects("parameters", pair),
    }
}

fn network(it: &mut Fields<'_, '_>) -> NetworkInfo {
    let protocols = [("IPv4", Protocol::IPv4), ("IPv6", Protocol::IPv6)];
    NetworkInfo {
        name: it.needed_text("name"),
        protocol: it.word("protocol", &protocols, str::eq),
        labels: it.objects("labels", pair),
        port_mappings: it.objects("portMappings", |it| PortMapping {
            host_port: port(it, "hostPort"),
            container_port: port(it, "containerPort"),
            protocol: it.has("protocol").then(|| it.text("protocol", "")),
        }),
    }
}

fn port(it: &mut Fields<'_, '_>, name: &'static str) -> u16 {
    if !it.has(name) {
        it.refuse(name, "is missing");
    }
    let number = it.int(name, 0);
    u16::try_from(number).unwrap_or_else(|_| {
        it.refuse(name, format!("{number} is no port from 0 to 65535"));
        0
    })
}

fn volume(it: &mut Fields<'_, '_>) -> Volume {
    let modes = [("RO", VolumeMode::Ro), ("RW", VolumeMode::Rw)];
    Volume {
        container_path: it.needed_text("containerPath"),
        host_path: it.has("hostPath").then(|| it.text("hostPath", "")),
        mode: it.word("mode", &modes, str::eq_ignore_ascii_case),
        external: it.object("external", |it| External {
            name: it.needed_text("name"),
            provider: it.needed_text("provider"),
            options: it.objects("options", pair),
        }),
    }
}

fn pair(it: &mut Fields<'_, '_>) -> Pair {
    Pair {
        key: it.needed_text("key"),
        value: it.needed_text("value"),
    }
}
