//! The form in which the log keeps a task's status.

use crate::log;
use prost::{Message, bytes::Bytes};
use tepui_proto::mesos::v1 as wire;

/// Converts a status to its log representation, which omits `data` and the task and agent IDs
/// implied by the record.
pub fn to_log(status: &wire::TaskStatus) -> log::TaskStatus {
    fn encode_or_empty<M: Message>(message: &Option<M>) -> Bytes {
        let message = message.as_ref();
        message.map_or_else(Bytes::new, |message| message.encode_to_vec().into())
    }
    let executor_id = status.executor_id.as_ref();
    log::TaskStatus {
        state: status.state,
        uuid: status.uuid.clone().unwrap_or_default(),
        reason: status.reason,
        source: status.source,
        healthy: status.healthy,
        timestamp: status.timestamp.unwrap_or_default(),
        message: status.message.clone().unwrap_or_default(),
        container_status_payload: encode_or_empty(&status.container_status),
        labels_payload: encode_or_empty(&status.labels),
        check_status_payload: encode_or_empty(&status.check_status),
        unreachable_time_ns: status
            .unreachable_time
            .as_ref()
            .and_then(|time| u64::try_from(time.nanoseconds).ok()),
        limitation_payload: encode_or_empty(&status.limitation),
        executor_id: executor_id.map_or_else(String::new, |id| id.value.clone()),
        probe_statuses: status.probe_statuses.clone(),
    }
}
