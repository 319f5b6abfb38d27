//! What statuses say of a task's description. A description may be long, and checks may find something new ten times a
//! second each: so it is read once.

use prost::Message;
use tepui_model::wire::{self, check_info::Type};

/// Bytes that a status says of a network. With a container's addresses and id that is less than masters keep.
const MAX_NETWORK_INFO_BYTES: usize = 60 << 10;

/// The part of a description that statuses need.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskSummary {
    pub has_health_check: bool,
    /// Whom its command names.
    pub user: Option<String>,
    /// It has a container of its own making, in which others may be known than on the machine.
    pub has_container: bool,
    pub check_type: Option<Type>,
    /// Names of the probes, and whether they count for health.
    pub probes: Vec<(String, bool)>,
    /// The first network that the task names, as the framework wrote it.
    pub network: Option<Box<wire::NetworkInfo>>,
}

impl TaskSummary {
    /// Of an encoded `TaskInfo`.
    pub fn decode(payload: &bytes::Bytes) -> TaskSummary {
        let info = wire::TaskInfo::decode(payload.clone()).unwrap_or_default();
        let has_container = info.container.is_some();
        let networks = info.container.into_iter().flat_map(|it| it.network_infos);
        let network = networks.into_iter().next();
        let probes = info.probes.into_iter().map(|it| (it.health(), it.name));
        TaskSummary {
            has_health_check: info.health_check.is_some(),
            has_container,
            user: info.command.and_then(|it| it.user),
            check_type: info.check.map(|it| it.r#type()),
            probes: probes.map(|(health, name)| (name, health)).collect(),
            network: network
                .filter(|it| it.encoded_len() <= MAX_NETWORK_INFO_BYTES)
                .map(Box::new),
        }
    }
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
