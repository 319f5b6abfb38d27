//! Property tests on random messages generated from the descriptors. prost-reflect is the oracle
//! wherever its JSON mapping agrees with that of Mesos.

use proptest::prelude::*;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, SerializeOptions};
use serde_json::Value;
use std::sync::LazyLock;
use tepui_proto::{
    descriptor::{Field, Kind, Label, Message, registry},
    fuzzing, json, wire,
};

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(tepui_proto::FILE_DESCRIPTOR_SET).expect("the descriptor set is valid")
});

/// Random choices drawn from a byte string. Once the bytes run out, every choice is 0, which
/// generates nothing, so shrinking the bytes shrinks the message.
struct Entropy<'a>(std::slice::Iter<'a, u8>);

impl Entropy<'_> {
    fn new(bytes: &[u8]) -> Entropy<'_> {
        Entropy(bytes.iter())
    }

    fn next_byte(&mut self) -> u8 {
        self.0.next().copied().unwrap_or(0)
    }

    fn next_below(&mut self, bound: usize) -> usize {
        (usize::from(self.next_byte()) << 8 | usize::from(self.next_byte())) % bound.max(1)
    }

    fn next_u64(&mut self) -> u64 {
        let bits = (0..8).fold(0, |word, _| word << 8 | u64::from(self.next_byte()));
        // Favor small values.
        bits >> (self.next_below(8) * 8)
    }
}

/// A generated message, before encoding.
#[derive(Clone)]
struct MessageTree {
    fields: Vec<(&'static Field, Vec<FieldValue>)>,
}

#[derive(Clone)]
enum FieldValue {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(Vec<u8>),
    Message(MessageTree),
}

/// Generates random messages.
struct MessageGenerator<'a> {
    rng: Entropy<'a>,
    /// Number of required fields to generate before omitting one.
    omit: Option<usize>,
    /// Path of the omitted field.
    omitted: Option<String>,
}

impl MessageGenerator<'_> {
    fn generate_message(
        &mut self,
        message: &'static Message,
        depth: usize,
        path: &str,
    ) -> MessageTree {
        let mut fields = Vec::new();
        let mut oneofs = Vec::new();
        for field in message.fields() {
            if field.oneof().is_some_and(|it| oneofs.contains(&it)) {
                continue;
            }
            let path = if path.is_empty() {
                field.name().to_owned()
            } else {
                format!("{path}.{}", field.name())
            };
            let count = match field.label() {
                Label::Required => match self.omit {
                    // A field with a default appears in JSON anyway, so it would not be missing
                    // there.
                    Some(0) if self.omitted.is_none() && field.default().is_none() => {
                        self.omitted = Some(path);
                        continue;
                    }
                    Some(left) => {
                        self.omit = Some(left.saturating_sub(1));
                        1
                    }
                    None => 1,
                },
                // The oracle does not print defaults, so always set fields that have one.
                Label::Optional if field.default().is_some() => 1,
                Label::Optional => self.rng.next_below(3) / 2,
                Label::Repeated | Label::Map => self.rng.next_below(7).saturating_sub(3),
            };
            if let Kind::Message(id) = field.kind() {
                let nested = registry().message_at(id);
                // The oracle has a special JSON mapping for Google's well-known types.
                let is_well_known = nested.name().starts_with("google.");
                if is_well_known || (depth == 0 && field.label() != Label::Required) {
                    continue;
                }
            }
            let mut parts = Vec::new();
            for index in 0..count {
                let path = match field.label() {
                    Label::Repeated | Label::Map => format!("{path}[{index}]"),
                    Label::Optional | Label::Required => path.clone(),
                };
                parts.push(self.generate_value(field, depth, index, &path));
            }
            if count > 0 {
                oneofs.extend(field.oneof());
                fields.push((field, parts));
            }
        }
        MessageTree { fields }
    }

    fn generate_value(
        &mut self,
        field: &'static Field,
        depth: usize,
        index: usize,
        path: &str,
    ) -> FieldValue {
        match field.kind() {
            Kind::Message(id) if field.label() == Label::Map => {
                self.generate_map_entry(registry().message_at(id), depth, index, path)
            }
            Kind::Message(id) => {
                let message = registry().message_at(id);
                FieldValue::Message(self.generate_message(message, depth.saturating_sub(1), path))
            }
            _ => self.generate_scalar(field),
        }
    }

    /// Generates a map entry whose key is made unique by `index`.
    fn generate_map_entry(
        &mut self,
        entry: &'static Message,
        depth: usize,
        index: usize,
        path: &str,
    ) -> FieldValue {
        let [key, value] = entry.fields() else {
            panic!("an entry has a key and a value");
        };
        assert_eq!(key.kind(), Kind::String);
        let text = FieldValue::Bytes(format!("k{index}").into_bytes());
        let part = self.generate_value(value, depth, 0, &format!("{path}.value"));
        let fields = vec![(key, vec![text]), (value, vec![part])];
        FieldValue::Message(MessageTree { fields })
    }

    fn generate_scalar(&mut self, field: &Field) -> FieldValue {
        let rng = &mut self.rng;
        match field.kind() {
            Kind::Double => {
                const NUMBERS: [f64; 11] = [
                    0.0,
                    1.0,
                    -1.0,
                    0.1,
                    1e15,
                    1e16,
                    1e300,
                    5e-324,
                    f64::MAX,
                    f64::INFINITY,
                    f64::NEG_INFINITY,
                ];
                let number = match NUMBERS.get(rng.next_below(22)) {
                    Some(number) => *number,
                    None => Some(f64::from_bits(rng.next_u64().rotate_left(32)))
                        .filter(|it| !it.is_nan())
                        .unwrap_or(2.5),
                };
                FieldValue::Fixed64(number.to_bits())
            }
            Kind::Float => FieldValue::Fixed32(1.5f32.to_bits()),
            Kind::Fixed32 | Kind::Sfixed32 => FieldValue::Fixed32(rng.next_u64() as u32),
            Kind::Fixed64 | Kind::Sfixed64 => FieldValue::Fixed64(rng.next_u64()),
            Kind::Int32 => FieldValue::Varint(i64::from(rng.next_u64() as i32) as u64),
            Kind::Uint32 | Kind::Sint32 => FieldValue::Varint(u64::from(rng.next_u64() as u32)),
            Kind::Int64 | Kind::Uint64 | Kind::Sint64 => FieldValue::Varint(rng.next_u64()),
            Kind::Bool => FieldValue::Varint(u64::from(rng.next_byte() % 2)),
            Kind::Enum(id) => {
                let values = registry().enum_at(id).values();
                let (_, number) = values[rng.next_below(values.len())];
                FieldValue::Varint(i64::from(number) as u64)
            }
            Kind::String => {
                const CHARS: [char; 8] = ['a', '"', '\\', '\n', '\u{1}', 'é', '\u{7f}', '😀'];
                let length = rng.next_below(6);
                let text: String = (0..length).map(|_| CHARS[rng.next_below(8)]).collect();
                FieldValue::Bytes(text.into_bytes())
            }
            Kind::Bytes => {
                FieldValue::Bytes((0..rng.next_below(6)).map(|_| rng.next_byte()).collect())
            }
            Kind::Message(_) => unreachable!("handled by the caller"),
        }
    }
}

/// Generates a message of a random type, omitting the required field with index `omit`.
fn generate(
    entropy: &[u8],
    omit: Option<usize>,
) -> (&'static Message, MessageTree, Option<String>) {
    let messages: Vec<&Message> = registry()
        .messages()
        .iter()
        .filter(|it| it.name().starts_with("mesos.v1") && !it.name().ends_with("Entry"))
        .collect();
    let mut generator = MessageGenerator {
        rng: Entropy::new(entropy),
        omit,
        omitted: None,
    };
    let message = messages[generator.rng.next_below(messages.len())];
    let node = generator.generate_message(message, 4, "");
    (message, node, generator.omitted)
}

/// Generates a message of the type that the fuzz targets select by the byte `first`.
fn generate_for_fuzzing(entropy: &[u8], first: u8) -> (&'static Message, MessageTree) {
    let name = fuzzing::MESSAGES[usize::from(first) % fuzzing::MESSAGES.len()];
    let message = registry().message(name).expect("known");
    let mut generator = MessageGenerator {
        rng: Entropy::new(entropy),
        omit: None,
        omitted: None,
    };
    (message, generator.generate_message(message, 4, ""))
}

fn encode_record(
    field: &Field,
    part: &FieldValue,
    write: &mut dyn FnMut(&MessageTree) -> Vec<u8>,
) -> Vec<u8> {
    let mut out = Vec::new();
    let bytes = |bytes: &[u8], out: &mut Vec<u8>| {
        encode_key(field.number(), WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    };
    match part {
        FieldValue::Varint(bits) => {
            encode_key(field.number(), WireType::Varint, &mut out);
            encode_varint(*bits, &mut out);
        }
        FieldValue::Fixed64(bits) => {
            encode_key(field.number(), WireType::SixtyFourBit, &mut out);
            out.extend_from_slice(&bits.to_le_bytes());
        }
        FieldValue::Fixed32(bits) => {
            encode_key(field.number(), WireType::ThirtyTwoBit, &mut out);
            out.extend_from_slice(&bits.to_le_bytes());
        }
        FieldValue::Bytes(payload) => bytes(payload, &mut out),
        FieldValue::Message(node) => bytes(&write(node), &mut out),
    }
    out
}

/// Encodes a message as prost would.
fn encode_canonical(node: &MessageTree) -> Vec<u8> {
    let mut records: Vec<(u32, Vec<u8>)> = Vec::new();
    for (field, parts) in &node.fields {
        for part in parts {
            records.push((
                field.number(),
                encode_record(field, part, &mut encode_canonical),
            ));
        }
    }
    records.sort_by_key(|it| it.0);
    records.into_iter().flat_map(|it| it.1).collect()
}

/// Encodes a message as unusually as protobuf allows: fields in any order, overwritten values
/// before the final ones, nested messages split in two, and unknown fields in between.
fn encode_noisy(node: &MessageTree, rng: &mut Entropy<'_>) -> Vec<u8> {
    let mut queues: Vec<Vec<Vec<u8>>> = Vec::new();
    for (field, parts) in &node.fields {
        let mut queue = Vec::new();
        for part in parts {
            match (field.label(), part) {
                (Label::Map, _) => queue.push(encode_record(field, part, &mut encode_canonical)),
                (Label::Repeated, _) => {
                    queue.push(encode_record(field, part, &mut |node| {
                        encode_noisy(node, rng)
                    }));
                }
                (_, FieldValue::Message(node)) => {
                    let bits = rng.next_u64();
                    let half = |side: u64| {
                        let fields = node.fields.iter().enumerate();
                        let fields = fields.filter(|(at, _)| bits >> (at % 64) & 1 == side);
                        MessageTree {
                            fields: fields.map(|(_, field)| field.clone()).collect(),
                        }
                    };
                    for half in [half(0), half(1)] {
                        let part = FieldValue::Message(half);
                        queue.push(encode_record(field, &part, &mut |node| {
                            encode_noisy(node, rng)
                        }));
                    }
                }
                (_, scalar) => {
                    let replaced = match scalar {
                        FieldValue::Varint(_) => FieldValue::Varint(1),
                        FieldValue::Fixed64(_) => FieldValue::Fixed64(rng.next_u64()),
                        FieldValue::Fixed32(_) => FieldValue::Fixed32(7),
                        _ => FieldValue::Bytes(b"replaced".to_vec()),
                    };
                    queue.push(encode_record(field, &replaced, &mut encode_canonical));
                    queue.push(encode_record(field, scalar, &mut encode_canonical));
                }
            }
        }
        queue.reverse();
        queues.push(queue);
    }
    let mut out = Vec::new();
    while !queues.is_empty() {
        let at = rng.next_below(queues.len());
        match queues[at].pop() {
            Some(record) => out.extend_from_slice(&record),
            None => drop(queues.swap_remove(at)),
        }
        match rng.next_below(5) {
            3 => prost::encoding::uint64::encode(15_000, &rng.next_u64(), &mut out),
            4 => {
                encode_key(15_001, WireType::StartGroup, &mut out);
                prost::encoding::uint64::encode(15_000, &7, &mut out);
                encode_key(15_001, WireType::EndGroup, &mut out);
            }
            _ => {}
        }
    }
    out
}

fn to_json(message: &Message, bytes: &[u8]) -> String {
    let mut text = String::new();
    json::encode_wire(message.name(), bytes, &mut text).expect("the message is valid");
    text
}

fn oracle(message: &Message, bytes: &[u8]) -> DynamicMessage {
    let descriptor = POOL.get_message_by_name(message.name()).expect("known");
    DynamicMessage::decode(descriptor, bytes).expect("the message is valid")
}

/// Returns `first` followed by `bytes`, with some of the bytes replaced.
fn corrupt(first: u8, bytes: &[u8], mutations: &[(prop::sample::Index, u8)]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (at, byte) in mutations {
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] = *byte;
        }
    }
    bytes.insert(0, first);
    bytes
}

/// Generates random bytes, sometimes enough for large messages.
fn entropy() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..60),
        prop::collection::vec(any::<u8>(), 0..1500),
    ]
}

proptest! {
    // Failing inputs are printed in full, so do not write regression files into the source tree.
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn json_round_trips_and_matches_oracle(entropy in entropy()) {
        let (message, node, _) = generate(&entropy, None);
        let bytes = encode_canonical(&node);
        prop_assert_eq!(wire::check(message.name(), &bytes), Ok(()));
        let text = to_json(message, &bytes);
        let value: Value = serde_json::from_str(&text)?;
        prop_assert_eq!(&json::wire_to_value(message.name(), &bytes)?, &value);

        let expected = oracle(message, &bytes);
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .stringify_64_bit_integers(false)
            .skip_default_fields(true);
        let theirs = expected.serialize_with_options(serde_json::value::Serializer, &options)?;
        prop_assert_eq!(&value, &theirs);

        let again = json::decode_wire(message.name(), text.as_bytes())?;
        prop_assert_eq!(&again, &bytes);
        fuzzing::json_decoders_agree(message.name(), text.as_bytes());
        let read = DynamicMessage::deserialize(
            expected.descriptor(),
            &mut serde_json::Deserializer::from_str(&text),
        )?;
        prop_assert_eq!(read, expected);
    }

    #[test]
    fn wire_order_and_unknown_fields_do_not_affect_json(
        entropy in entropy(),
        noise in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        let (message, node, _) = generate(&entropy, None);
        let noisy = encode_noisy(&node, &mut Entropy::new(&noise));
        prop_assert_eq!(to_json(message, &noisy), to_json(message, &encode_canonical(&node)));
        prop_assert_eq!(wire::check(message.name(), &noisy), Ok(()));
    }

    #[test]
    fn missing_required_field_is_reported(entropy in entropy(), omit in 0usize..40) {
        let (message, node, omitted) = generate(&entropy, Some(omit));
        let Some(path) = omitted else { return Ok(()) };
        let bytes = encode_canonical(&node);
        let expected = format!("{path}: required field is missing");
        let error = wire::check(message.name(), &bytes).unwrap_err();
        prop_assert_eq!(error.to_string(), expected.clone());
        let text = to_json(message, &bytes);
        let error = json::decode_wire(message.name(), text.as_bytes()).unwrap_err();
        // Paths identify a map entry by index in protobuf and by key in JSON.
        let found = error.to_string();
        if found.contains("[\"") {
            prop_assert!(found.ends_with("required field is missing"));
        } else {
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn corrupt_json_is_rejected_or_round_trips(
        entropy in entropy(),
        first in any::<u8>(),
        spoil in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let (message, node) = generate_for_fuzzing(&entropy, first);
        let text = to_json(message, &encode_canonical(&node));
        fuzzing::json(&corrupt(first, text.as_bytes(), &spoil));
    }

    #[test]
    fn corrupt_protobuf_is_rejected_or_round_trips(
        entropy in entropy(),
        first in any::<u8>(),
        spoil in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let (_, node) = generate_for_fuzzing(&entropy, first);
        fuzzing::protobuf(&corrupt(first, &encode_canonical(&node), &spoil));
    }

    #[test]
    fn recordio_is_independent_of_chunk_size(
        records in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..8),
        pieces in any::<u8>(),
        garbage in prop::collection::vec(any::<u8>(), 0..20),
    ) {
        let mut stream = vec![pieces];
        for record in &records {
            stream.extend_from_slice(&tepui_proto::recordio::encode(record));
        }
        let mut decoder = tepui_proto::recordio::Decoder::new(300);
        let mut found = Vec::new();
        for piece in stream[1..].chunks(usize::from(pieces).max(1)) {
            decoder.push(piece);
            while let Some(record) = decoder.next_record()? {
                found.push(record);
            }
        }
        prop_assert_eq!(found, records);
        prop_assert!(decoder.is_between_records());
        stream.extend_from_slice(&garbage);
        fuzzing::recordio(&stream);
    }
}
