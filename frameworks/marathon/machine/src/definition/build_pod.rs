//! Builds a pod from a validated draft: fills in defaults, and derives the fields that a pod shares
//! with apps.

use super::{
    App, Endpoint, ExecutorResources, LaunchBackoffConfig, NetworkMode, Pod, PodResources,
    PodVolume, PortDefinition, PortMapping,
    build::{build_app, build_volume},
    draft::{AppDraft, ContainerDraft, PodDraft, VolumeDraft, VolumeKindDraft},
};
use crate::command::CommandRejection;
use std::sync::Arc;

/// Builds the pod; the caller sets its version. `default_network` applies to container networks
/// without a name.
///
/// # Errors
/// Fails if a constraint cannot be parsed.
pub(crate) fn build_pod(
    mut draft: PodDraft,
    default_network: Option<&str>,
) -> Result<App, CommandRejection> {
    let networks = draft.networks();
    let implicit_network = networks.is_empty();
    if !networks.iter().any(|it| it.mode == NetworkMode::Container) {
        for endpoint in draft.containers.iter_mut().flat_map(|it| &mut it.endpoints) {
            endpoint.host_port.get_or_insert(0);
        }
    }
    let (mut volumes, mut stateful_volumes) = (Vec::new(), Vec::new());
    for (index, (name, kind)) in draft.volumes.into_iter().enumerate() {
        let volume = kind.map(|kind| VolumeDraft {
            container_path: name.clone(),
            read_only: false,
            kind,
        });
        stateful_volumes.extend(volume.clone().filter(|it| {
            use VolumeKindDraft::{Driver, Persistent};
            matches!(it.kind, Persistent { .. } | Driver { .. })
        }));
        let volume = volume.map(|it| build_volume(index, it)).transpose()?;
        let kind = volume.map(|it| it.kind);
        volumes.push(PodVolume { name, kind });
    }
    let pod = Pod {
        containers: draft.containers,
        volumes,
        linux_info: draft.linux_info,
        legacy_shared_cgroups: draft.legacy_shared_cgroups.then_some(true),
        backoff: draft.backoff,
        implicit_network,
    };
    // `build_app` keeps the port definitions or the mappings, whichever the network uses.
    let shared = AppDraft {
        port_definitions: Some(pod.endpoints().map(port_definition).collect()),
        require_ports: Some(true),
        container: Some(ContainerDraft {
            volumes: stateful_volumes,
            port_mappings: Some(pod.endpoints().map(port_mapping).collect()),
            ..ContainerDraft::without_image()
        }),
        ..draft.shared
    };
    Ok(with_pod(build_app(shared, default_network)?, pod))
}

/// Completes an app with its pod and the values that follow from the containers.
pub(super) fn with_pod(app: App, pod: Pod) -> App {
    let containers = || pod.containers.iter();
    let sum = |amount: fn(PodResources) -> f64| containers().map(|it| amount(it.resources)).sum();
    let gpus = containers().map(|it| it.resources.gpus);
    let grace_periods = containers().filter_map(|it| it.lifecycle.flatten());
    let health_checks = containers().filter_map(|it| pod.health_check(it));
    App {
        cpus: sum(|it| it.cpus),
        mem: sum(|it| it.mem),
        disk: sum(|it| it.disk),
        gpus: gpus.fold(0, u32::saturating_add),
        executor_resources: app.executor_resources.or(Some(ExecutorResources::DEFAULT)),
        health_checks: health_checks.collect(),
        kill_grace_seconds: grace_periods.map(whole_seconds).max(),
        backoff: LaunchBackoffConfig {
            seconds: whole_seconds(pod.backoff.seconds),
            factor: pod.backoff.factor.max(1.0),
            max_seconds: whole_seconds(pod.backoff.max_seconds),
        },
        pod: Some(Arc::new(pod)),
        ..app
    }
}

// The parser limits the seconds to the range of the result.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn whole_seconds(seconds: f64) -> u32 {
    seconds.ceil() as u32
}

fn port_definition(endpoint: &Endpoint) -> PortDefinition {
    PortDefinition {
        port: endpoint.host_port.unwrap_or(0).into(),
        name: Some(endpoint.name.clone()),
        protocol: endpoint.protocol(),
        labels: endpoint.labels.clone(),
    }
}

fn port_mapping(endpoint: &Endpoint) -> PortMapping {
    PortMapping {
        container_port: endpoint.container_port.unwrap_or(0),
        host_port: endpoint.host_port,
        service_port: 0,
        protocol: endpoint.protocol(),
        name: Some(endpoint.name.clone()),
        labels: endpoint.labels.clone(),
        network_names: endpoint.network_names.clone(),
    }
}
