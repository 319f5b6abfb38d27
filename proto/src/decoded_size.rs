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
const BASE: usize = 16 << 20;
/// How often its own length it may take beside them. Of ordinary tasks each takes some fifty times its length.
const TIMES: usize = 160;
/// The same for what agents say at length.
const TIMES_LONG: usize = 16;
/// Bytes that no message may exceed: 20,000 ordinary tasks take less.
const MOST: usize = 256 << 20;

/// So few bytes are within [`BASE`] whatever message they are, so that nobody has to ask which it is.
pub(crate) const HARMLESS: usize = 1 << 10;

/// Bytes of a vector or a text, without what is in it.
const LIST: usize = 24;

/// Refuses a message that would take too much; `bytes` need not be one.
///
/// # Errors
/// With both numbers.
pub(crate) fn check(message: &Message, bytes: &[u8]) -> Result<(), Error> {
    // No two bytes make more than the largest message.
    if bytes.len() < BASE / (message.largest_part / 2).max(1) {
        return Ok(());
    }
    within(message, bytes, MOST.min(BASE + TIMES * bytes.len()))
}

/// The same for what has no bound but its length: an agent says all that it has, most of it as it was sent to it.
///
/// # Errors
/// With both numbers.
pub(crate) fn check_long(message: &Message, bytes: &[u8]) -> Result<(), Error> {
    within(message, bytes, BASE + TIMES_LONG * bytes.len())
}

fn within(message: &Message, bytes: &[u8], most: usize) -> Result<(), Error> {
    let needed = of(message, bytes, MAX_DEPTH);
    match needed > most {
        true => Err(Error::Large { needed, most }),
        false => Ok(()),
    }
}

/// Bytes beside the message itself.
fn of(message: &Message, bytes: &[u8], depth: usize) -> usize {
    let known = Records::new(bytes).filter_map(|it| {
        let (number, raw) = it.ok()?;
        let at = message.position(number)?;
        Some((&message.fields[usize::from(at)], raw))
    });
    let each = known.map(|(field, raw)| match (field.kind, raw) {
        (Kind::Message(id), Raw::Bytes(part)) if depth > 0 => {
            let inner = registry().message_at(id);
            let is_apart = field.is_repeated() || is_boxed(message, field);
            let own = if is_apart { inner.size } else { 0 };
            own + of(inner, part, depth - 1)
        }
        // Packed numbers are as many as they have bytes.
        (Kind::String | Kind::Bytes, Raw::Bytes(part)) => LIST + part.len(),
        (_, Raw::Bytes(part)) => 8 * part.len(),
        _ if field.is_repeated() => 8,
        _ => 0,
    });
    each.sum()
}

/// Whether the build puts a sub-message into a box of its own.
fn is_boxed(message: &Message, field: &Field) -> bool {
    message.name == "mesos.v1.Resource" && matches!(&*field.name, "disk" | "reservation")
}

/// Sets the sizes of all messages, from what prost makes of each field; rather too large.
pub(crate) fn measure(messages: &mut [Message]) {
    for at in 0..messages.len() {
        let size = size(messages, at, &mut Vec::new());
        messages[at].size = size;
    }
    let largest = messages.iter().map(|it| it.size).max().unwrap_or(0);
    for message in messages {
        message.largest_part = largest;
    }
}

/// `within` are those that are being looked at: prost has a box where one is in itself.
fn size(messages: &[Message], at: usize, within: &mut Vec<usize>) -> usize {
    if messages[at].size > 0 {
        return messages[at].size;
    }
    within.push(at);
    let fields = messages[at].fields.iter().map(|field| match field.kind {
        _ if field.is_repeated() => LIST,
        Kind::Message(id) if within.contains(&id.position()) => 8,
        Kind::Message(_) if is_boxed(&messages[at], field) => 8,
        Kind::Message(id) => 8 + size(messages, id.position(), within),
        Kind::Bytes => 40,
        Kind::String => LIST,
        Kind::Double
        | Kind::Int64
        | Kind::Uint64
        | Kind::Sint64
        | Kind::Fixed64
        | Kind::Sfixed64 => 16,
        _ => 8,
    });
    let all = fields.sum::<usize>().max(1);
    within.pop();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{mesos::v1, wire::decode};
    use prost::{Message as _, Name};

    fn size_of<M: Name>() -> (usize, usize) {
        let message = registry().message(&M::full_name()).expect("a message");
        (message.size, std::mem::size_of::<M>())
    }

    #[test]
    fn what_is_called_harmless_is() {
        let message = registry().message("mesos.v1.TaskInfo").expect("a message");
        assert!(HARMLESS / 2 * message.largest_part < BASE);
    }

    #[test]
    fn sizes_are_at_least_what_they_are_and_not_much_more() {
        let all = [
            size_of::<v1::offer::Operation>(),
            size_of::<v1::TaskInfo>(),
            size_of::<v1::ExecutorInfo>(),
            size_of::<v1::Label>(),
            size_of::<v1::value::Range>(),
            size_of::<v1::FrameworkInfo>(),
        ];
        for (told, real) in all {
            assert!(told >= real && told <= 2 * real + 64, "{told}, {real}");
        }
    }

    #[test]
    fn a_few_bytes_do_not_become_gigabytes() {
        let operations = vec![v1::offer::Operation::default(); 100_000];
        let accept = v1::scheduler::call::Accept {
            operations,
            ..v1::scheduler::call::Accept::default()
        };
        let refusal = decode::<v1::scheduler::call::Accept>(&accept.encode_to_vec()[..]);
        let said = refusal.map(|_| ()).map_err(|it| it.to_string());
        assert!(
            said.as_ref().is_err_and(|it| it.contains("of memory")),
            "{said:?}"
        );
    }

    #[test]
    fn parts_of_one_message_are_put_together_within_a_bound() {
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
        let refused = decode::<v1::agent::call::WaitContainer>(&id(1 << 20)[..]);
        assert!(refused.is_err_and(|it| it.to_string().contains("several parts")));
    }

    #[test]
    fn ten_thousand_tasks_are_no_reason_to_refuse() {
        let value = |it: &str| it.to_owned();
        let resource = |name: &str| v1::Resource {
            name: value(name),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value: 0.1 }),
            ..v1::Resource::default()
        };
        let task = |at| v1::TaskInfo {
            name: value("t"),
            task_id: v1::TaskId {
                value: format!("{at}"),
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
