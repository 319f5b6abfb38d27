//! Renders offer operations for the v1 API.

use prost::Message;
use tepui_master_machine::model::wire;
use tepui_master_query::view::authorization::AuthorizedView;
use tepui_protocol::log;

/// Builds the GET_OPERATIONS response.
pub(crate) fn get_operations(visible: &AuthorizedView) -> wire::master::response::GetOperations {
    wire::master::response::GetOperations {
        operations: visible
            .unfiltered()
            .state()
            .operations()
            .filter(|record| visible.approver.can_view_role(&record.role))
            .map(|record| operation_v1(record))
            .collect(),
    }
}

fn operation_v1(record: &log::OfferOperation) -> wire::Operation {
    let info = wire::offer::Operation::decode(record.info_payload.clone()).unwrap_or_default();
    let mut latest_status =
        wire::OperationStatus::decode(record.status_payload.clone()).unwrap_or_default();
    if record.status_payload.is_empty() {
        latest_status.state = record.state;
    }
    wire::Operation {
        framework_id: (!record.framework_id.is_empty()).then(|| wire::FrameworkId {
            value: record.framework_id.clone(),
        }),
        agent_id: Some(wire::AgentId {
            value: record.agent_id.clone(),
        }),
        info,
        statuses: vec![latest_status.clone()],
        latest_status,
        uuid: wire::Uuid {
            value: decode_hex(&record.uuid).into(),
        },
    }
}

/// Decodes a hexadecimal string, skipping dashes.
fn decode_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .chars()
        .filter_map(|it| u8::try_from(it.to_digit(16)?).ok())
        .collect();
    let (pairs, _) = digits.as_chunks();
    pairs.iter().map(|[high, low]| high << 4 | low).collect()
}
