//! Message and enum descriptors, compiled once into lookup tables for the JSON codec and the
//! required-field check.

use crate::{FILE_DESCRIPTOR_SET, decoded_size, scan::WireType};
use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label as ProtoLabel, Type as ProtoType},
};
use std::{collections::HashMap, sync::LazyLock};

/// Index of a message in the [`Registry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct MessageId(u32);

impl MessageId {
    pub(crate) fn position(self) -> usize {
        self.0 as usize
    }
}

/// Index of an enum in the [`Registry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EnumId(u32);

/// The protobuf type of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are the protobuf type names")]
pub enum Kind {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(EnumId),
    Message(MessageId),
}

impl Kind {
    /// Returns the wire type of a single value.
    pub(crate) const fn wire_type(self) -> WireType {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => WireType::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => WireType::Fixed32,
            Self::String | Self::Bytes | Self::Message(_) => WireType::Bytes,
            Self::Int32
            | Self::Int64
            | Self::Uint32
            | Self::Uint64
            | Self::Sint32
            | Self::Sint64
            | Self::Bool
            | Self::Enum(_) => WireType::Varint,
        }
    }
}

/// The cardinality of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Label {
    /// At most once.
    Optional,
    /// Exactly once; checked on decoding.
    Required,
    /// Any number of times.
    Repeated,
    /// A map: repeated on the wire, an object in JSON.
    Map,
}

/// An explicit default value from a `.proto` file.
#[derive(Debug, Clone, PartialEq)]
pub enum Default {
    /// The default of a floating-point field.
    Double(f64),
    /// The default of a signed integer field.
    Signed(i64),
    /// The default of an unsigned integer field.
    Unsigned(u64),
    /// The default of a bool field.
    Bool(bool),
    /// The default of a string field.
    Text(String),
    /// The default of an enum field, by value name.
    Name(String),
}

/// The descriptor of a field.
#[derive(Debug)]
pub struct Field {
    pub(crate) name: String,
    /// The preformatted JSON key, `"name":`.
    pub(crate) json_key: String,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) label: Label,
    pub(crate) default: Option<Default>,
    pub(crate) deprecated: bool,
    pub(crate) packed: bool,
    pub(crate) oneof: Option<u16>,
    /// This field's bit in the message's `required_mask`, if it is required.
    pub(crate) required_bit: Option<u8>,
}

impl Field {
    /// Returns the name in the `.proto` file, which is also the JSON key.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the field number.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns the type of a single value.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the cardinality.
    #[must_use]
    pub fn label(&self) -> Label {
        self.label
    }

    /// Returns the default declared in the `.proto` file.
    #[must_use]
    pub fn default(&self) -> Option<&Default> {
        self.default.as_ref()
    }

    /// Returns whether the field is marked deprecated.
    #[must_use]
    pub fn is_deprecated(&self) -> bool {
        self.deprecated
    }

    /// Returns the index of the oneof that contains the field.
    #[must_use]
    pub fn oneof(&self) -> Option<u16> {
        self.oneof
    }

    /// Returns the default that JSON output includes for an unset field. Deprecated fields have
    /// none.
    pub(crate) fn json_default(&self) -> Option<&Default> {
        self.default.as_ref().filter(|_| !self.deprecated)
    }

    /// Returns whether multiple occurrences accumulate instead of replacing each other.
    pub(crate) fn is_repeated(&self) -> bool {
        matches!(self.label, Label::Repeated | Label::Map)
    }
}

/// Field numbers below this are looked up by direct indexing.
const DENSE_LIMIT: u32 = 64;
/// Marks an unused field number in `Message::dense`.
const NO_FIELD: u16 = u16::MAX;

/// The descriptor of a message.
#[derive(Debug)]
pub struct Message {
    pub(crate) name: String,
    /// In declaration order.
    pub(crate) fields: Vec<Field>,
    /// Field indexes, sorted by name.
    by_name: Vec<u16>,
    /// Field indexes, sorted by number.
    by_number: Vec<u16>,
    /// Maps a field number below [`DENSE_LIMIT`] to its index.
    dense: Vec<u16>,
    /// One bit per required field.
    pub(crate) required_mask: u64,
    /// Whether this message, or any message nested in it, has a required field.
    pub(crate) has_required_fields: bool,
    /// Upper estimate of the generated struct's size in bytes, excluding heap allocations.
    pub(crate) decoded_size: usize,
    /// The largest `decoded_size` of any message in the registry.
    pub(crate) max_message_size: usize,
}

impl Message {
    /// Returns the full name, such as `mesos.v1.scheduler.Call.Accept`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the fields in declaration order.
    #[must_use]
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Looks up a field by name.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.position_of(name)
            .map(|index| &self.fields[usize::from(index)])
    }

    /// Returns the index of the field with this number.
    #[inline]
    pub(crate) fn position(&self, number: u32) -> Option<u16> {
        if number < DENSE_LIMIT {
            return self
                .dense
                .get(number as usize)
                .copied()
                .filter(|index| *index != NO_FIELD);
        }
        let number_at = |index: &u16| self.fields[usize::from(*index)].number;
        let found = self.by_number.binary_search_by_key(&number, number_at);
        found.ok().map(|index| self.by_number[index])
    }

    /// Returns the index of the field with this name.
    pub(crate) fn position_of(&self, name: &str) -> Option<u16> {
        let name_at = |index: &u16| self.fields[usize::from(*index)].name.as_str();
        let found = self
            .by_name
            .binary_search_by(|index| name_at(index).cmp(name))
            .ok()?;
        Some(self.by_name[found])
    }

    fn new(name: String, fields: Vec<Field>) -> Self {
        let mut by_name: Vec<u16> = (0..).take(fields.len()).collect();
        let mut by_number = by_name.clone();
        by_name.sort_by_key(|index| &fields[usize::from(*index)].name);
        by_number.sort_by_key(|index| fields[usize::from(*index)].number);
        let dense_numbers = fields
            .iter()
            .map(|it| it.number)
            .filter(|it| *it < DENSE_LIMIT);
        let mut dense = vec![NO_FIELD; dense_numbers.max().map_or(0, |it| it as usize + 1)];
        for index in &by_number {
            if let Some(slot) = dense.get_mut(fields[usize::from(*index)].number as usize) {
                *slot = *index;
            }
        }
        let required_mask = fields
            .iter()
            .filter_map(|it| it.required_bit)
            .fold(0, |mask, bit| mask | 1 << bit);
        Self {
            name,
            fields,
            by_name,
            by_number,
            dense,
            required_mask,
            has_required_fields: required_mask != 0,
            decoded_size: 0,
            max_message_size: 0,
        }
    }
}

/// The descriptor of an enum.
#[derive(Debug)]
pub struct Enum {
    pub(crate) name: String,
    /// In declaration order.
    values: Vec<(String, i32)>,
    by_number: Vec<u16>,
}

impl Enum {
    /// Returns the full name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the names and numbers in declaration order.
    #[must_use]
    pub fn values(&self) -> &[(String, i32)] {
        &self.values
    }

    /// Returns the name of a value. If it has aliases, returns the one declared first.
    #[must_use]
    pub fn name_of(&self, number: i32) -> Option<&str> {
        let number_at = |index: &u16| self.values[usize::from(*index)].1;
        let found = self.by_number.binary_search_by_key(&number, number_at);
        let index = usize::from(self.by_number[found.ok()?]);
        Some(&self.values[index].0)
    }

    /// Returns the number of the value with this name.
    #[must_use]
    pub fn number_of(&self, name: &str) -> Option<i32> {
        self.number_of_bytes(name.as_bytes())
    }

    /// Like [`Self::number_of`]. Enums are short, and few names have the same length, so a linear
    /// search compares fewer strings than a binary one.
    pub(crate) fn number_of_bytes(&self, name: &[u8]) -> Option<i32> {
        let found = self.values.iter().find(|it| it.0.as_bytes() == name);
        found.map(|it| it.1)
    }

    fn new(name: String, values: Vec<(String, i32)>) -> Self {
        let mut by_number: Vec<u16> = (0..).take(values.len()).collect();
        by_number.sort_by_key(|index| values[usize::from(*index)].1);
        by_number.dedup_by_key(|index| values[usize::from(*index)].1);
        Self {
            name,
            values,
            by_number,
        }
    }
}

/// All messages and enums of the descriptor set.
#[derive(Debug)]
pub struct Registry {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    names: HashMap<String, MessageId>,
    enum_names: HashMap<String, EnumId>,
}

/// Returns the registry of this build's [`FILE_DESCRIPTOR_SET`], compiled on first use.
///
/// # Panics
/// If the built-in descriptor set is inconsistent. No input can cause this.
#[must_use]
pub fn registry() -> &'static Registry {
    static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
        Registry::compile(FILE_DESCRIPTOR_SET).expect("the built-in descriptor set is valid")
    });
    &REGISTRY
}

impl Registry {
    /// Looks up a message by its full name.
    #[must_use]
    pub fn message(&self, name: &str) -> Option<&Message> {
        self.names.get(name).map(|id| self.message_at(*id))
    }

    /// Returns the message that a field's [`Kind`] refers to.
    #[must_use]
    pub fn message_at(&self, id: MessageId) -> &Message {
        &self.messages[id.0 as usize]
    }

    /// Looks up an enum by its full name.
    #[must_use]
    pub fn enumeration(&self, name: &str) -> Option<&Enum> {
        self.enum_names.get(name).map(|id| self.enum_at(*id))
    }

    /// Returns the enum that a field's [`Kind`] refers to.
    #[must_use]
    pub fn enum_at(&self, id: EnumId) -> &Enum {
        &self.enums[id.0 as usize]
    }

    /// Returns all messages, including nested messages and map entries.
    #[must_use]
    pub fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// Returns all enums.
    #[must_use]
    pub fn enums(&self) -> &[Enum] {
        &self.enums
    }

    /// Builds the registry of an encoded descriptor set. Returns `None` if a field refers to an unknown type or a message has
    /// more than 64 required fields.
    #[must_use]
    pub fn compile(encoded: &[u8]) -> Option<Self> {
        let set = FileDescriptorSet::decode(encoded).ok()?;
        let mut source = FlatDescriptorSet::default();
        for file in &set.file {
            let syntax = file.syntax();
            let scope = file.package();
            for message in &file.message_type {
                source.add_message(scope, syntax, message);
            }
            for enumeration in &file.enum_type {
                source.add_enum(scope, enumeration);
            }
        }
        let ids = (0..).map(MessageId);
        let names: HashMap<_, _> = (source.messages.iter().map(|it| it.name.clone()))
            .zip(ids)
            .collect();
        let ids = (0..).map(EnumId);
        let enum_names: HashMap<_, _> = (source.enums.iter().map(|it| it.0.clone()))
            .zip(ids)
            .collect();
        let mut messages = Vec::new();
        for message in &source.messages {
            let mut fields = Vec::new();
            let mut required = 0..64;
            for field in &message.descriptor.field {
                let mut field = message.compile_field(field, &names, &enum_names, &source)?;
                if field.label == Label::Required {
                    field.required_bit = Some(required.next()?);
                }
                fields.push(field);
            }
            messages.push(Message::new(message.name.clone(), fields));
        }
        propagate_required_fields(&mut messages);
        decoded_size::compute_struct_sizes(&mut messages);
        let enums = source.enums.into_iter();
        Some(Self {
            messages,
            enums: enums
                .map(|(name, values)| Enum::new(name, values))
                .collect(),
            names,
            enum_names,
        })
    }
}

/// Propagates `has_required_fields` to every message that can contain a message that has it.
fn propagate_required_fields(messages: &mut [Message]) {
    loop {
        let newly_marked: Vec<usize> = (messages.iter().enumerate())
            .filter(|(_, message)| !message.has_required_fields)
            .filter(|(_, message)| {
                message.fields.iter().any(|field| match field.kind {
                    Kind::Message(id) => messages[id.0 as usize].has_required_fields,
                    _ => false,
                })
            })
            .map(|(index, _)| index)
            .collect();
        if newly_marked.is_empty() {
            return;
        }
        for index in newly_marked {
            messages[index].has_required_fields = true;
        }
    }
}

/// The descriptor set, with nested types flattened into lists.
#[derive(Default)]
struct FlatDescriptorSet<'a> {
    messages: Vec<FlatMessage<'a>>,
    enums: Vec<(String, Vec<(String, i32)>)>,
}

struct FlatMessage<'a> {
    name: String,
    descriptor: &'a DescriptorProto,
    proto3: bool,
}

fn qualified_name(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

impl<'a> FlatDescriptorSet<'a> {
    fn add_message(&mut self, scope: &str, syntax: &str, descriptor: &'a DescriptorProto) {
        let name = qualified_name(scope, descriptor.name());
        for nested in &descriptor.nested_type {
            self.add_message(&name, syntax, nested);
        }
        for nested in &descriptor.enum_type {
            self.add_enum(&name, nested);
        }
        let proto3 = syntax == "proto3";
        self.messages.push(FlatMessage {
            name,
            descriptor,
            proto3,
        });
    }

    fn add_enum(&mut self, scope: &str, descriptor: &EnumDescriptorProto) {
        let values = descriptor.value.iter();
        let values = values.map(|it| (it.name().to_owned(), it.number()));
        let name = qualified_name(scope, descriptor.name());
        self.enums.push((name, values.collect()));
    }
}

impl FlatMessage<'_> {
    fn compile_field(
        &self,
        field: &FieldDescriptorProto,
        names: &HashMap<String, MessageId>,
        enum_names: &HashMap<String, EnumId>,
        source: &FlatDescriptorSet<'_>,
    ) -> Option<Field> {
        let type_name = field.type_name().trim_start_matches('.');
        let kind = match field.r#type() {
            ProtoType::Double => Kind::Double,
            ProtoType::Float => Kind::Float,
            ProtoType::Int32 => Kind::Int32,
            ProtoType::Int64 => Kind::Int64,
            ProtoType::Uint32 => Kind::Uint32,
            ProtoType::Uint64 => Kind::Uint64,
            ProtoType::Sint32 => Kind::Sint32,
            ProtoType::Sint64 => Kind::Sint64,
            ProtoType::Fixed32 => Kind::Fixed32,
            ProtoType::Fixed64 => Kind::Fixed64,
            ProtoType::Sfixed32 => Kind::Sfixed32,
            ProtoType::Sfixed64 => Kind::Sfixed64,
            ProtoType::Bool => Kind::Bool,
            ProtoType::String => Kind::String,
            ProtoType::Bytes => Kind::Bytes,
            ProtoType::Enum => Kind::Enum(*enum_names.get(type_name)?),
            ProtoType::Message => Kind::Message(*names.get(type_name)?),
            // None of the `.proto` files uses groups.
            ProtoType::Group => return None,
        };
        let is_map = match kind {
            Kind::Message(id) => {
                let message = source.messages.get(id.0 as usize)?.descriptor;
                message.options.as_ref().is_some_and(|it| it.map_entry())
            }
            _ => false,
        };
        let label = match field.label() {
            ProtoLabel::Repeated if is_map => Label::Map,
            ProtoLabel::Repeated => Label::Repeated,
            ProtoLabel::Required => Label::Required,
            ProtoLabel::Optional => Label::Optional,
        };
        let options = field.options.as_ref();
        let packable = label == Label::Repeated && kind.wire_type() != WireType::Bytes;
        let explicit_packed = options.and_then(|it| it.packed);
        let default = match &field.default_value {
            Some(text) => Some(parse_default(kind, text)?),
            None => None,
        };
        let oneof = field.oneof_index.filter(|_| !field.proto3_optional());
        Some(Field {
            name: field.name().to_owned(),
            json_key: format!("\"{}\":", field.name()),
            number: u32::try_from(field.number()).ok()?,
            kind,
            label,
            default,
            deprecated: options.is_some_and(|it| it.deprecated()),
            packed: packable && explicit_packed.unwrap_or(self.proto3),
            oneof: oneof.and_then(|it| u16::try_from(it).ok()),
            required_bit: None,
        })
    }
}

/// Parses a default, which the descriptor stores as a string. No `bytes` field in this crate has
/// one.
fn parse_default(kind: Kind, text: &str) -> Option<Default> {
    Some(match kind {
        Kind::Double | Kind::Float => Default::Double(text.parse().ok()?),
        Kind::Int32
        | Kind::Int64
        | Kind::Sint32
        | Kind::Sint64
        | Kind::Sfixed32
        | Kind::Sfixed64 => Default::Signed(text.parse().ok()?),
        Kind::Uint32 | Kind::Uint64 | Kind::Fixed32 | Kind::Fixed64 => {
            Default::Unsigned(text.parse().ok()?)
        }
        Kind::Bool => Default::Bool(text.parse().ok()?),
        Kind::String => Default::Text(text.to_owned()),
        Kind::Enum(_) => Default::Name(text.to_owned()),
        Kind::Bytes | Kind::Message(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_number_and_by_name() {
        for message in registry().messages() {
            for (index, field) in message.fields.iter().enumerate() {
                let index = u16::try_from(index).ok();
                assert_eq!(message.position(field.number), index, "{}", message.name);
                assert_eq!(message.position_of(&field.name), index, "{}", message.name);
            }
            for absent in [0, 62, 63, 64, 5_000] {
                if message.fields.iter().all(|it| it.number != absent) {
                    assert_eq!(message.position(absent), None, "{}", message.name);
                }
            }
            assert_eq!(message.position_of("no such field"), None);
        }
    }

    #[test]
    fn values_are_found_by_number_and_by_name() {
        for enumeration in registry().enums() {
            for (name, number) in enumeration.values() {
                assert_eq!(enumeration.number_of(name), Some(*number));
                assert_eq!(enumeration.name_of(*number), Some(name.as_str()));
            }
            assert_eq!(enumeration.number_of("NO_SUCH_VALUE"), None);
            assert_eq!(enumeration.name_of(-7), None);
        }
    }

    #[test]
    fn required_fields_propagate_to_enclosing_messages() {
        let has_required_fields =
            |name: &str| registry().message(name).unwrap().has_required_fields;
        assert!(has_required_fields("mesos.v1.FrameworkID"));
        assert!(has_required_fields("mesos.v1.scheduler.Call"));
        assert!(
            !has_required_fields("mesos.v1.Value.Text") || has_required_fields("mesos.v1.Value")
        );
        assert!(!has_required_fields("google.protobuf.Duration"));
    }
}
