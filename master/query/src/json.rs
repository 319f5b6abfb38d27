//! A streaming JSON writer. Responses can reach hundreds of megabytes, and building a tree of
//! values first would take several times as much memory.

use tepui_service::proto::json;

/// Appends `value` as a quoted, escaped JSON string.
fn write_string(value: &str, out: &mut String) {
    out.push('"');
    for character in value.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' | '\x7f' => {
                out.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            other => out.push(other),
        }
    }
    out.push('"');
}

/// Appends a float in a form that round-trips and is never an integer literal. Non-finite values
/// are written as strings.
fn write_double(value: f64, out: &mut String) {
    if value.is_finite() {
        out.push_str(&format!("{value:?}"));
    } else {
        out.push('"');
        out.push_str(match value {
            _ if value.is_nan() => "NaN",
            _ if value > 0.0 => "Infinity",
            _ => "-Infinity",
        });
        out.push('"');
    }
}

/// Writes JSON directly into a string and inserts commas automatically.
#[derive(Debug, Default)]
pub struct JsonWriter {
    out: String,
    /// Whether the next value in the innermost object or array must be preceded by a comma.
    needs_comma: bool,
}

impl JsonWriter {
    /// Creates an empty writer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the JSON written so far.
    pub fn finish(self) -> String {
        self.out
    }

    fn before_value(&mut self) {
        if std::mem::replace(&mut self.needs_comma, true) {
            self.out.push(',');
        }
    }

    fn nested(&mut self, open: char, close: char, content: impl FnOnce(&mut Self)) {
        self.before_value();
        self.out.push(open);
        self.needs_comma = false;
        content(self);
        self.out.push(close);
        self.needs_comma = true;
    }

    /// Writes an object whose fields are written by `content`.
    pub fn object(&mut self, content: impl FnOnce(&mut Self)) {
        self.nested('{', '}', content);
    }

    /// Writes an array whose elements are written by `content`.
    pub fn array(&mut self, content: impl FnOnce(&mut Self)) {
        self.nested('[', ']', content);
    }

    /// Writes a string.
    pub fn string(&mut self, value: &str) {
        self.before_value();
        write_string(value, &mut self.out);
    }

    /// Writes a float, never as an integer literal.
    pub(crate) fn double(&mut self, value: f64) {
        self.before_value();
        write_double(value, &mut self.out);
    }

    /// Writes a value that is already serialized as JSON.
    pub fn raw(&mut self, json: &str) {
        self.before_value();
        self.out.push_str(json);
    }

    /// Writes an encoded protobuf message of type `type_name` as JSON, or `{}` if it cannot be
    /// decoded.
    pub fn protobuf(&mut self, type_name: &str, encoded: &[u8]) {
        let mut text = String::new();
        match json::encode_wire(type_name, encoded, &mut text) {
            Ok(()) => self.raw(&text),
            Err(_) => self.raw("{}"),
        }
    }

    /// Writes the key for the next value.
    pub fn key(&mut self, name: &str) -> &mut Self {
        self.before_value();
        write_string(name, &mut self.out);
        self.out.push(':');
        self.needs_comma = false;
        self
    }

    /// Writes a string field.
    pub fn string_field(&mut self, name: &str, value: &str) {
        self.key(name).string(value);
    }

    /// Writes a float field.
    pub fn double_field(&mut self, name: &str, value: f64) {
        self.key(name).double(value);
    }

    /// Writes an integer field.
    pub fn integer_field(&mut self, name: &str, value: u64) {
        self.key(name).raw(&value.to_string());
    }

    /// Writes a boolean field.
    pub fn bool_field(&mut self, name: &str, value: bool) {
        self.key(name).raw(if value { "true" } else { "false" });
    }

    /// Writes an object field.
    pub fn object_field(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.key(name).object(content);
    }

    /// Writes an array field.
    pub fn array_field(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.key(name).array(content);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_values_at_every_nesting_level() {
        let mut writer = JsonWriter::new();
        writer.object(|out| {
            out.string_field("a", "x\"y");
            out.array_field("b", |out| {
                out.double(1.0);
                out.object(|_| {});
                out.array(|it| it.string(""));
            });
            out.object_field("c", |it| it.bool_field("d", true));
            out.integer_field("e", 5);
        });
        assert_eq!(
            writer.finish(),
            r#"{"a":"x\"y","b":[1.0,{},[""]],"c":{"d":true},"e":5}"#
        );
    }
}
