//! Writes a field table as the Markdown tables of a reference page.

use crate::{DefaultValue, Field, NestedRows, Type};
use std::collections::BTreeMap;

const HEADER: &str = "| Field | Type | Default | Meaning |\n|---|---|---|---|\n";

/// The Markdown table of each section, by the section's name.
pub type Sections = BTreeMap<&'static str, String>;

/// Returns the tables for `definition`. Fields that name no section are in `main_section`. Required
/// fields come first, and the others follow in alphabetical order.
pub fn sections(definition: &Type, main_section: &'static str) -> Sections {
    let mut sections = Sections::new();
    let table = Table {
        section: main_section,
        prefix: "",
    };
    add_rows(&mut sections, definition, "", table);
    sections
}

/// The table that rows are added to.
#[derive(Clone, Copy)]
struct Table<'a> {
    section: &'static str,
    /// The start of the path, which the rows leave out.
    prefix: &'a str,
}

fn add_rows(sections: &mut Sections, value_type: &Type, path: &str, table: Table) {
    match value_type {
        Type::List(item) => add_rows(sections, item, &format!("{path}[]"), table),
        Type::Map(item) => add_rows(sections, item, &format!("{path}.NAME"), table),
        Type::Choice(_, first, second) => {
            add_rows(sections, first, path, table);
            add_rows(sections, second, path, table);
        }
        Type::Object(fields) => {
            let mut fields = fields.to_vec();
            fields.retain(|field| !field.is_status());
            fields.sort_by_key(|field| (!field.is_required(), field.name));
            for field in &fields {
                add_field(sections, field, &format!("{path}.{}", field.name), table);
            }
        }
        _ => {}
    }
}

fn add_field(sections: &mut Sections, field: &Field, path: &str, table: Table) {
    let table = field.section.map_or(table, |section| Table {
        section,
        prefix: "",
    });
    let name = path[table.prefix.len()..].trim_start_matches(['[', ']', '.']);
    let rows = sections.entry(table.section);
    rows.or_insert_with(|| HEADER.to_owned())
        .push_str(&row(name, field));
    let table = match field.nested_rows {
        NestedRows::Below => table,
        NestedRows::Section(section) => Table {
            section,
            prefix: path,
        },
        NestedRows::Omitted => return,
    };
    add_rows(sections, &field.value_type, path, table);
}

fn row(name: &str, field: &Field) -> String {
    let extension = if field.is_extension { r" \*" } else { "" };
    let in_place = if field.is_in_place { " †" } else { "" };
    let value_type = match field.keywords {
        [] => type_name(&field.value_type),
        keywords => format!("`{}`", keywords.join("`, `")),
    };
    let default = match field.default {
        DefaultValue::None => "none",
        DefaultValue::Required => "required",
        DefaultValue::Literal(value) => &format!("`{value}`"),
        DefaultValue::Described(text) => text,
    };
    let doc = field.doc.replace('|', r"\|");
    format!("| `{name}`{extension}{in_place} | {value_type} | {default} | {doc} |\n")
}

fn type_name(value_type: &Type) -> String {
    let name = match value_type {
        Type::Text | Type::Command | Type::PairValue | Type::Zone => "string",
        Type::Word(word) => &format!("`{word}`"),
        Type::Boolean => "boolean",
        Type::Integer => "integer",
        Type::Number => "number",
        Type::Megabytes => "size",
        Type::List(Type::Text) => "list of strings",
        Type::List(Type::Integer) => "list of integers",
        Type::List(_) => "list",
        Type::Map(Type::Text) => "map of strings",
        Type::Map(_) => "map",
        Type::Object(_) => "object",
        Type::Choice(_, first, second) => &format!("{} or {}", type_name(second), type_name(first)),
        Type::Status | Type::Unsupported => "any",
    };
    name.to_owned()
}
