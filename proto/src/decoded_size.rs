//! Estimates the decoded size of a message before decoding it, to prevent memory amplification.
//!
//! An empty element of a repeated field is two bytes on the wire but can be thousands once decoded,
//! because prost stores nested messages inline. 5 MB of input could take 10 GB of memory.

use crate::{
    descriptor::{Field, Kind, Message, Registry},
    scan::{MAX_DEPTH, Raw, Records},
    wire::Error,
};

/// Decoded bytes that any message may take, whatever its length.
const BASE_ALLOWANCE: usize = 16 << 20;
/// Decoded bytes allowed per encoded byte, on top of [`BASE_ALLOWANCE`]. A typical task expands
/// about 50 times.
const MAX_EXPANSION: usize = 160;
/// Like [`MAX_EXPANSION`], for large messages from agents.
const MAX_EXPANSION_LARGE: usize = 16;
/// Limit on the decoded size in [`check`]. 20,000 typical tasks fit.
const MAX_DECODED_BYTES: usize = 256 << 20;

/// Messages shorter than this fit in [`BASE_ALLOWANCE`] whatever their type, so the descriptor
/// lookup can be skipped.
pub(crate) const UNCHECKED_LEN: usize = 1 << 10;

/// Size of a `Vec` or `String`, excluding its content.
const VEC_HEADER_BYTES: usize = 24;

/// Rejects a message that would take too much memory once decoded. `bytes` may be malformed.
///
/// # Errors
/// [`Error::Large`], with the estimate and the limit.
pub(crate) fn check(registry: &Registry, message: &Message, bytes: &[u8]) -> Result<(), Error> {
    // Fast path: two encoded bytes expand to at most the largest message struct.
    if bytes.len() < BASE_ALLOWANCE / (message.max_message_size / 2).max(1) {
        return Ok(());
    }
    check_limit(
        registry,
        message,
        bytes,
        MAX_DECODED_BYTES.min(BASE_ALLOWANCE + MAX_EXPANSION * bytes.len()),
    )
}

/// Like [`check`], but the limit depends only on the encoded length. It is for an agent that
/// reports its entire state, most of it in the encoding that it received.
///
/// # Errors
/// [`Error::Large`], with the estimate and the limit.
pub(crate) fn check_large(
    registry: &Registry,
    message: &Message,
    bytes: &[u8],
) -> Result<(), Error> {
    check_limit(
        registry,
        message,
        bytes,
        BASE_ALLOWANCE + MAX_EXPANSION_LARGE * bytes.len(),
    )
}

fn check_limit(
    registry: &Registry,
    message: &Message,
    bytes: &[u8],
    limit: usize,
) -> Result<(), Error> {
    let needed = estimate_heap_size(registry, message, bytes, MAX_DEPTH);
    if needed > limit {
        Err(Error::Large {
            needed,
            most: limit,
        })
    } else {
        Ok(())
    }
}

/// Estimates the heap bytes of the decoded message, excluding its own struct.
fn estimate_heap_size(registry: &Registry, message: &Message, bytes: &[u8], depth: usize) -> usize {
    let mut size = 0;
    for record in Records::new(bytes) {
        let Ok((number, raw)) = record else { break };
        let Some(index) = message.position(number) else {
            continue;
        };
        let field = &message.fields[usize::from(index)];
        size += match (field.kind, raw) {
            (Kind::Message(id), Raw::Bytes(payload)) if depth > 0 => {
                let inner = registry.message_at(id);
                let is_on_heap = field.is_repeated() || is_boxed(message, field);
                let struct_bytes = if is_on_heap { inner.decoded_size } else { 0 };
                struct_bytes + estimate_heap_size(registry, inner, payload, depth - 1)
            }
            // A packed field (the next arm) has at most one number per byte.
            (Kind::String | Kind::Bytes, Raw::Bytes(payload)) => VEC_HEADER_BYTES + payload.len(),
            (_, Raw::Bytes(payload)) => 8 * payload.len(),
            _ if field.is_repeated() => 8,
            _ => 0,
        };
    }
    size
}

/// Returns whether this is one of the `Resource` fields that `build.rs` boxes. Other boxed fields
/// are counted as inline.
fn is_boxed(message: &Message, field: &Field) -> bool {
    message.name == "mesos.v1.Resource" && matches!(&*field.name, "disk" | "reservation")
}

/// Sets the `decoded_size` of every message to an upper estimate, based on the types that prost
/// generates.
pub(crate) fn compute_struct_sizes(messages: &mut [Message]) {
    for index in 0..messages.len() {
        let size = struct_size(messages, index, &mut Vec::new());
        messages[index].decoded_size = size;
    }
    let largest = messages.iter().map(|it| it.decoded_size).max().unwrap_or(0);
    for message in messages {
        message.max_message_size = largest;
    }
}

/// Estimates the size of a generated struct. `ancestors` are the messages being measured; prost
/// boxes a field that refers back to one of them.
fn struct_size(messages: &[Message], index: usize, ancestors: &mut Vec<usize>) -> usize {
    if messages[index].decoded_size > 0 {
        return messages[index].decoded_size;
    }
    ancestors.push(index);
    let fields = messages[index].fields.iter().map(|field| match field.kind {
        _ if field.is_repeated() => VEC_HEADER_BYTES,
        Kind::Message(id) if ancestors.contains(&id.position()) => 8,
        Kind::Message(_) if is_boxed(&messages[index], field) => 8,
        Kind::Message(id) => 8 + struct_size(messages, id.position(), ancestors),
        Kind::Bytes => 40,
        Kind::String => VEC_HEADER_BYTES,
        Kind::Double
        | Kind::Int64
        | Kind::Uint64
        | Kind::Sint64
        | Kind::Fixed64
        | Kind::Sfixed64 => 16,
        _ => 8,
    });
    let total = fields.sum::<usize>().max(1);
    ancestors.pop();
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::registry;
    use crate::{mesos::v1, wire::decode};
    use prost::{Message as _, Name};

    fn estimated_and_actual_size<M: Name>() -> (usize, usize) {
        let message = registry().message(&M::full_name()).expect("a message");
        (message.decoded_size, std::mem::size_of::<M>())
    }

    #[test]
    fn unchecked_messages_fit_base_allowance() {
        let message = registry().message("mesos.v1.TaskInfo").expect("a message");
        assert!(UNCHECKED_LEN / 2 * message.max_message_size < BASE_ALLOWANCE);
    }

    #[test]
    fn struct_sizes_are_close_upper_estimates() {
        let sizes = [
            estimated_and_actual_size::<v1::offer::Operation>(),
            estimated_and_actual_size::<v1::TaskInfo>(),
            estimated_and_actual_size::<v1::ExecutorInfo>(),
            estimated_and_actual_size::<v1::Label>(),
            estimated_and_actual_size::<v1::value::Range>(),
            estimated_and_actual_size::<v1::FrameworkInfo>(),
        ];
        for (estimated, actual) in sizes {
            assert!(
                estimated >= actual && estimated <= 2 * actual + 64,
                "{estimated}, {actual}"
            );
        }
    }

    #[test]
    fn many_empty_elements_are_rejected() {
        let operations = vec![v1::offer::Operation::default(); 100_000];
        let accept = v1::scheduler::call::Accept {
            operations,
            ..v1::scheduler::call::Accept::default()
        };
        let result = decode::<v1::scheduler::call::Accept>(&accept.encode_to_vec()[..]);
        let outcome = result.map(|_| ()).map_err(|it| it.to_string());
        assert!(
            outcome.as_ref().is_err_and(|it| it.contains("of memory")),
            "{outcome:?}"
        );
    }

    #[test]
    fn merging_split_messages_is_limited() {
        // The container ID of WAIT_CONTAINER, split into two records.
        let id = |length: usize| {
            let value = v1::ContainerId {
                value: "x".repeat(length),
                parent: None,
            };
            let wait = v1::agent::call::WaitContainer {
                container_id: value,
            };
            wait.encode_to_vec().repeat(2)
        };
        assert!(decode::<v1::agent::call::WaitContainer>(&id(1_000)[..]).is_ok());
        let rejected = decode::<v1::agent::call::WaitContainer>(&id(1 << 20)[..]);
        assert!(rejected.is_err_and(|it| it.to_string().contains("several parts")));
    }

    #[test]
    fn ten_thousand_tasks_are_accepted() {
        let value = |it: &str| it.to_owned();
        let resource = |name: &str| v1::Resource {
            name: value(name),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value: 0.1 }),
            ..v1::Resource::default()
        };
        let task = |index| v1::TaskInfo {
            name: value("t"),
            task_id: v1::TaskId {
                value: format!("{index}"),
            },
            agent_id: v1::AgentId {
                value: value("a3cddbbc-b431-4cd8-8601-828b7e3c92e9-S0"),
            },
            resources: vec![resource("cpus"), resource("mem")],
            command: Some(v1::CommandInfo {
                value: Some(value("true")),
                ..v1::CommandInfo::default()
            }),
            ..v1::TaskInfo::default()
        };
        for count in [100, 1_000, 10_000] {
            let task_infos: Vec<_> = (0..count).map(task).collect();
            let launch = v1::offer::operation::Launch { task_infos };
            let bytes = launch.encode_to_vec();
            assert!(
                decode::<v1::offer::operation::Launch>(&bytes[..]).is_ok(),
                "{count}"
            );
        }
    }
}
