//! The values that a user gives for inputs, combined with the template's declarations.

use crate::{
    collect,
    field::{Field, Result},
    functions, schema,
};
use std::collections::BTreeMap;
use tepui_spec_file::{
    Diagnostic,
    node::{Kind, Node},
    parse_documents,
};

/// The keys of an input's or a property's definition.
pub(crate) const DEFINITION_KEYS: &[&str] = &[
    "type",
    "description",
    "required",
    "default",
    "constraints",
    "entry_schema",
    "status",
    "metadata",
];

/// Values for inputs. A later value replaces an earlier one.
#[derive(Debug, Default)]
pub struct Inputs(BTreeMap<String, Node>);

impl Inputs {
    /// Sets an input from the command line. The text is read as YAML only if the input is declared
    /// as a list, a map or a data type.
    pub fn set(&mut self, name: &str, text: &str) {
        let kind = Kind::Scalar(text.to_owned());
        self.0.insert(name.to_owned(), Node { line: 1, kind });
    }

    /// Sets the inputs in a YAML or JSON map.
    ///
    /// # Errors
    /// The file is not such a map.
    pub fn add_file(&mut self, bytes: &[u8]) -> Result<()> {
        for document in parse_documents(bytes)? {
            for (name, value) in Field::new(&document, "").entries()? {
                self.0.insert(name.to_owned(), value.node.clone());
            }
        }
        Ok(())
    }

    /// Returns the names of the inputs that are set.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the value of every declared input. That of an optional one may be null.
    pub(crate) fn resolve<'a>(
        &self,
        declared: &Field<'a>,
        warnings: &mut Vec<Diagnostic>,
    ) -> std::result::Result<BTreeMap<&'a str, Node>, Vec<Diagnostic>> {
        let declared = declared.entries().map_err(|it| vec![it])?;
        let values = declared.iter().map(|(name, definition)| {
            definition.entries()?;
            // Dashboards add keys of their own.
            warnings.extend(definition.check_keys(DEFINITION_KEYS).err());
            Ok((*name, self.value(name, definition)?))
        });
        Ok(collect(values)?.into_iter().collect())
    }

    fn value(&self, name: &str, definition: &Field<'_>) -> Result<Node> {
        let given = self.0.get(name).map(|it| definition.with(it));
        let given = given.filter(|it| !it.is_null());
        let value = given.unwrap_or_else(|| definition.get("default"));
        if value.is_null() {
            let is_required = definition.get("required").optional(Field::boolean)?;
            let message = format!("is required; pass --input {name}=VALUE");
            definition.ensure(is_required == Some(false), message)?;
            return Ok(value.node.clone());
        }
        let parsed = parse_structure(&value, schema::type_name(definition))?;
        let node = functions::moved(parsed.as_ref().unwrap_or(value.node), value.line);
        schema::check(&value.with(&node), definition)?;
        Ok(node)
    }
}

/// Parses text such as `[a, b]` if it is given for a type that is not a scalar.
fn parse_structure(value: &Field<'_>, type_name: &str) -> Result<Option<Node>> {
    let text = value.text().unwrap_or_default();
    if matches!(type_name, "" | "string") || !text.trim_start().starts_with(['[', '{']) {
        return Ok(None);
    }
    let documents = parse_documents(text.as_bytes());
    match documents.as_deref() {
        Ok([node]) => Ok(Some(node.clone())),
        _ => Err(value.error("expected YAML or JSON, such as [a, b] or {NAME: value}")),
    }
}
