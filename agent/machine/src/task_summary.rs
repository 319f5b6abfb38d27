//! The `TaskInfo` fields that status updates need. They are decoded once and cached, because a
//! `TaskInfo` can be large and each check can produce ten new results per second.

use prost::Message;
use tepui_model::{
    secrets::redact_task,
    wire::{self, check_info::Type},
};

/// Maximum encoded size of the `NetworkInfo` in a status. Together with the container's addresses
/// and ID, this stays below the size that masters store.
const MAX_NETWORK_INFO_BYTES: usize = 60 << 10;

/// The fields of a `TaskInfo` that status updates need.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskSummary {
    pub has_health_check: bool,
    /// The user set in the task's `CommandInfo`.
    pub user: Option<String>,
    /// Whether the task has a `ContainerInfo`, in which case its users may differ from the host's.
    pub has_container: bool,
    /// Whether the `ContainerInfo` has the type `DOCKER`.
    pub is_docker: bool,
    /// Whether the `ContainerInfo` has a `mesos.image`.
    pub has_image: bool,
    /// Whether the task has a `DiscoveryInfo`, as every task of a service does.
    pub is_discoverable: bool,
    /// Whether the `TaskInfo` holds the value of a secret.
    pub has_secrets: bool,
    pub check_type: Option<Type>,
    /// The name of each probe, and whether it affects the task's health.
    pub probes: Vec<(String, bool)>,
    /// The task's first `NetworkInfo`, as the framework sent it; `None` if absent or oversized.
    pub network: Option<Box<wire::NetworkInfo>>,
}

impl TaskSummary {
    /// Builds the summary from an encoded `TaskInfo`.
    pub fn decode(payload: &bytes::Bytes) -> TaskSummary {
        let info = wire::TaskInfo::decode(payload.clone()).unwrap_or_default();
        let mut redacted = info.clone();
        redact_task(&mut redacted);
        let has_secrets = redacted != info;
        let has_container = info.container.is_some();
        let container_type = info.container.as_ref().map(|it| it.r#type());
        let mesos = info.container.as_ref().and_then(|it| it.mesos.as_ref());
        let has_image = mesos.is_some_and(|it| it.image.is_some());
        let probes = info.probes.into_iter().map(|it| (it.health(), it.name));
        TaskSummary {
            has_health_check: info.health_check.is_some(),
            has_container,
            has_image,
            has_secrets,
            is_discoverable: info.discovery.is_some(),
            is_docker: container_type == Some(wire::container_info::Type::Docker),
            user: info.command.and_then(|it| it.user),
            check_type: info.check.map(|it| it.r#type()),
            probes: probes.map(|(health, name)| (name, health)).collect(),
            network: reported_network(info.container),
        }
    }
}

/// Returns a container's first `NetworkInfo`, unless it is too large for a status.
pub(crate) fn reported_network(
    container: Option<wire::ContainerInfo>,
) -> Option<Box<wire::NetworkInfo>> {
    let network = container?.network_infos.into_iter().next()?;
    (network.encoded_len() <= MAX_NETWORK_INFO_BYTES).then(|| Box::new(network))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_network_info_is_omitted() {
        let decoded_name_len = |name_len| {
            let network = wire::NetworkInfo {
                name: Some("x".repeat(name_len)),
                ..Default::default()
            };
            let info = wire::TaskInfo {
                container: Some(wire::ContainerInfo {
                    network_infos: vec![network, Default::default()],
                    ..Default::default()
                }),
                ..Default::default()
            };
            let summary = TaskSummary::decode(&info.encode_to_vec().into());
            summary.network.and_then(|it| it.name).map(|it| it.len())
        };
        assert_eq!(decoded_name_len(10), Some(10));
        assert_eq!(decoded_name_len(MAX_NETWORK_INFO_BYTES), None);
    }
}
