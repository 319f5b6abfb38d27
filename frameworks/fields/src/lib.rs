//! Field tables: the names, types, defaults and descriptions of the fields of a definition.
//!
//! Each scheduler keeps its tables beside its parser, and tests with [`agreement`] that both match.
//! The command line checks files against the tables. [`mod@reference`] turns them into the manual's
//! tables, and [`schema`] into a JSON Schema.

pub mod agreement;
pub mod reference;
pub mod schema;

use serde_json::Value;

/// How a value is read.
#[derive(Clone, Copy)]
pub enum Type {
    /// A string.
    Text,
    /// A string that a shell runs.
    Command,
    /// The required value of a name and value pair. If it is empty, it is the empty string.
    PairValue,
    /// The name of a time zone.
    Zone,
    /// Exactly this word, in any case.
    Word(&'static str),
    /// `true` or `false`.
    Boolean,
    /// A whole number.
    Integer,
    /// A number that may have a fraction.
    Number,
    /// A number of megabytes, or a size with a unit.
    Megabytes,
    /// A list of values of one type.
    List(&'static Type),
    /// A map whose keys the author chooses.
    Map(&'static Type),
    /// A map with fixed keys. Error messages name the first two as examples, and of two keys that
    /// are equally close to a misspelled one, they suggest the earlier.
    Object(&'static [Field]),
    /// The first type if the value meets the condition, and otherwise the second.
    Choice(Condition, &'static Type, &'static Type),
    /// Runtime status in an exported definition. It is dropped.
    Status,
    /// A field of Marathon that has no effect. It is dropped, with a warning unless it is empty.
    Unsupported,
}

impl Type {
    /// Returns the fields of an object. Other types have none.
    pub fn fields(&self) -> &'static [Field] {
        match self {
            Type::Object(fields) => fields,
            _ => &[],
        }
    }
}

/// Selects a form of a [`Type::Choice`].
#[derive(Clone, Copy)]
pub enum Condition {
    /// The value is a map.
    IsMap,
    /// The value is a map with one of these keys.
    HasKey(&'static [&'static str]),
    /// The value starts with a letter.
    IsWord,
}

/// A list of strings.
pub const TEXTS: Type = Type::List(&Type::Text);

/// A map of strings.
pub const TEXT_MAP: Type = Type::Map(&Type::Text);

/// Placement constraints, each a list of its parts.
pub const CONSTRAINTS: Type = Type::List(&TEXTS);

/// A list of `{key, value}`.
pub const KEY_VALUE_PAIRS: Type = Type::List(&Type::Object(&[
    field("key", Type::Text).required().doc("Name."),
    field("value", Type::PairValue).required().doc("Value."),
]));

/// The model of GPU that a service, pod or job needs.
pub const GPU_MODEL: Field = field("gpuModel", Type::Text)
    .if_omitted("any")
    .extension()
    .doc(
        "Words of the [GPUs' model](../run/gpus.md#choose-a-model), such as `A100`. Separate \
         choices with a vertical bar.",
    );

/// The memory that its GPUs need.
pub const GPU_MEMORY: Field = field("gpuMemory", Type::Megabytes)
    .if_omitted("any")
    .extension()
    .doc("The least memory of each GPU, in MB.");

/// The cores that a service or job reserves.
pub const CORES: Field = field("cores", Type::Integer)
    .if_omitted("none")
    .extension()
    .doc("[Whole cores](../run/cores.md) that no other task runs on, in place of `cpus`.");

/// The custom scalar resources that a service or job needs.
pub const CUSTOM_RESOURCES: Field = field("customResources", Type::Map(&Type::Number))
    .if_omitted("empty")
    .extension()
    .doc(
        "Amounts of the agents' [other resources](../run/cores.md#other-resources), such as \
         `{licenses: 2}`.",
    );

/// A row of a field table.
#[derive(Clone, Copy)]
pub struct Field {
    /// The JSON key.
    pub name: &'static str,
    /// The type of the value.
    pub value_type: Type,
    /// See [`Field::in_place`].
    pub is_in_place: bool,
    /// See [`Field::extension`].
    pub is_extension: bool,
    default: DefaultValue,
    keywords: &'static [&'static str],
    doc: &'static str,
    section: Option<&'static str>,
    nested_rows: NestedRows,
}

/// What applies if a field is omitted.
#[derive(Clone, Copy, PartialEq)]
enum DefaultValue {
    None,
    Required,
    Literal(&'static str),
    Described(&'static str),
}

/// Where the reference lists the fields inside a field.
#[derive(Clone, Copy)]
enum NestedRows {
    Below,
    Section(&'static str),
    Omitted,
}

/// Returns an optional field without a default.
pub const fn field(name: &'static str, value_type: Type) -> Field {
    Field {
        name,
        value_type,
        is_in_place: false,
        is_extension: false,
        default: DefaultValue::None,
        keywords: &[],
        doc: "",
        section: None,
        nested_rows: NestedRows::Below,
    }
}

impl Field {
    /// Sets the description, in Markdown. Links are relative to the reference page.
    pub const fn doc(mut self, text: &'static str) -> Field {
        self.doc = text;
        self
    }

    /// Marks a field without which the parser rejects the enclosing object.
    pub const fn required(mut self) -> Field {
        self.default = DefaultValue::Required;
        self
    }

    /// Sets the value that the parser fills in: JSON, or a string without quotes.
    pub const fn default(mut self, value: &'static str) -> Field {
        self.default = DefaultValue::Literal(value);
        self
    }

    /// Describes, in Markdown, a default that depends on something else or is applied at launch.
    pub const fn if_omitted(mut self, text: &'static str) -> Field {
        self.default = DefaultValue::Described(text);
        self
    }

    /// Lists the strings that the parser accepts, in the parser's order.
    pub const fn one_of(mut self, keywords: &'static [&'static str]) -> Field {
        self.keywords = keywords;
        self
    }

    /// Marks a field that is specific to Tepui.
    pub const fn extension(mut self) -> Field {
        self.is_extension = true;
        self
    }

    /// Marks a field of a service that `upgradeStrategy.inPlace` covers.
    pub const fn in_place(mut self) -> Field {
        self.is_in_place = true;
        self
    }

    /// Lists the field, by its full path, in this section of the reference page.
    pub const fn section(mut self, name: &'static str) -> Field {
        self.section = Some(name);
        self
    }

    /// Lists the fields inside this one in a section of their own.
    pub const fn nested_section(mut self, name: &'static str) -> Field {
        self.nested_rows = NestedRows::Section(name);
        self
    }

    /// Leaves the fields inside this one out of the reference, because its description covers them.
    pub const fn collapsed(mut self) -> Field {
        self.nested_rows = NestedRows::Omitted;
        self
    }

    /// Returns whether the command line sends the field to the scheduler.
    pub fn has_effect(&self) -> bool {
        !matches!(self.value_type, Type::Status | Type::Unsupported)
    }

    /// Returns whether only responses have the field.
    pub fn is_status(&self) -> bool {
        matches!(self.value_type, Type::Status)
    }

    fn is_required(&self) -> bool {
        self.default == DefaultValue::Required
    }

    fn default_json(&self) -> Option<Value> {
        let DefaultValue::Literal(text) = self.default else {
            return None;
        };
        Some(text.parse().unwrap_or_else(|_| text.into()))
    }
}
