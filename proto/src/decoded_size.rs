//! How much memory a message takes once it is decoded, told before it is.
//!
//! An element of a list is two bytes on the wire when it is empty, and some thousand as a value: prost keeps
//! sub-messages within those that have them. Five megabytes could so become ten gigabytes.

use crate::{
    descriptor::{Field, Kind, Message, registry},
    scan::{MAX_DEPTH, Raw, Records},
    wire::Error,
};

/// Bytes that any message may take.
const BASE_ALLOWANCE: usize = 16 << 20;
/// How often its own length it may take beside them. Of ordinary tasks each takes some fifty times its length.
const MAX_EXPANSION: usize = 160;
/// The same for what agents say at length.
const MAX_EXPANSION_LARGE: usize = 16;
/// Bytes that no message may exceed: 20,000 ordinary tasks take less.
const MAX_DECODED_BYTES: usize = 256 << 20;

/// So few bytes are within [`BASE`] whatever message they are, so that nobody has to ask which it is.
pub(crate) const UNCHECKED_LEN: usize = 1 << 10;

/// Bytes of a vector or a text, without what is in it.
const VEC_HEADER_BYTES: usize = 24;

/// Refuses a message that would take too much; `bytes` need not be one.
///
/// # Errors
/// With both numbers.
pub(crate) fn check(message: &Message, bytes: &[u8]) -> Result<(), Error> {
    // No two bytes make more than the largest message.
    if bytes.len() < BASE_ALLOWANCE / (message.max_message_size / 2).max(1) {
        return Ok(());
    }
    check_limit(
        message,
        bytes,
        MAX_DECODED_BYTES.min(BASE_ALLOWANCE + MAX_EXPANSION * bytes.len()),
    )
}

/// The same for what has no bound but its length: an agent says all that it has, most of it as it was sent to it.
///
/// # Errors
/// With both numbers.
pub(crate) fn check_large(message: &Message, bytes: &[u8]) -> Result<(), Error> {
    check_limit(
        message,
        bytes,
        BASE_ALLOWANCE + MAX_EXPANSION_LARGE * bytes.len(),
    )
}

fn check_limit(message: &Message, bytes: &[u8], limit: usize) -> Result<(), Error> {
    let needed = estimate_heap_size(message, bytes, MAX_DEPTH);
    match needed > limit {
        true => Err(Error::Large {
            needed,
            most: limit,
        }),
        false => Ok(()),
    }
}

/// Bytes beside the message itself.
fn estimate_heap_size(message: &Message, bytes: &[u8], depth: usize) -> usize {
    let known = Records::new(bytes).filter_map(|it| {
        let (number, raw) = it.ok()?;
        let index = message.position(number)?;
        Some((&message.fields[usize::from(index)], raw))
    });
    let sizes = known.map(|(field, raw)| match (field.kind, raw) {
        (Kind::Message(id), Raw::Bytes(payload)) if depth > 0 => {
            let inner = registry().message_at(id);
            let is_on_heap = field.is_repeated() || is_boxed(message, field);
            let struct_bytes = if is_on_heap { inner.decoded_size } else { 0 };
            struct_bytes + estimate_heap_size(inner, payload, depth - 1)
        }
        // Packed numbers are as many as they have bytes.
        (Kind::String | Kind::Bytes, Raw::Bytes(payload)) => VEC_HEADER_BYTES + payload.len(),
        (_, Raw::Bytes(payload)) => 8 * payload.len(),
        _ if field.is_repeated() => 8,
        _ => 0,
    });
    sizes.sum()
}

/// Whether the build puts a sub-message into a box of its own.
fn is_boxed(message: &Message, field: &Field) -> bool {
    message.name == "mesos.v1.Resource" && matches!(&*field.name, "disk" | "reservation")
}

/// Sets the sizes of all messages, from what prost makes of each field; rather too large.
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

/// `within` are those that are being looked at: prost has a box where one is in itself.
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
        // WAIT_CONTAINER's id, in two parts.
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
