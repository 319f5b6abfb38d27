//! Writes JSON straight into a string: the answers can have hundreds of megabytes, and a
//! tree of values would need several times that.

use tepui_server::proto::json;

/// A JSON string.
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

/// A floating-point number that reads back as the same value, always with a point.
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

/// Where JSON is written to. Commas are set by the writer.
#[derive(Debug, Default)]
pub(crate) struct JsonWriter {
    out: String,
    /// Whether the next value in the innermost object or array needs a comma before it.
    needs_comma: bool,
}

impl JsonWriter {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// What was written.
    pub(crate) fn finish(self) -> String {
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

    /// An object as a value.
    pub(crate) fn object(&mut self, content: impl FnOnce(&mut Self)) {
        self.nested('{', '}', content);
    }

    /// An array as a value.
    pub(crate) fn array(&mut self, content: impl FnOnce(&mut Self)) {
        self.nested('[', ']', content);
    }

    /// A string as a value.
    pub(crate) fn string(&mut self, value: &str) {
        self.before_value();
        write_string(value, &mut self.out);
    }

    /// A floating-point number as a value; always with a decimal point.
    pub(crate) fn double(&mut self, value: f64) {
        self.before_value();
        write_double(value, &mut self.out);
    }

    /// Text that is JSON already, as a value.
    pub(crate) fn raw(&mut self, json: &str) {
        self.before_value();
        self.out.push_str(json);
    }

    /// The message `name` that `wire` holds, as a value; nothing for bytes that are none.
    pub(crate) fn protobuf(&mut self, type_name: &str, encoded: &[u8]) {
        let mut text = String::new();
        match json::encode_wire(type_name, encoded, &mut text) {
            Ok(()) => self.raw(&text),
            Err(_) => self.raw("{}"),
        }
    }

    /// The name of the next value.
    pub(crate) fn key(&mut self, name: &str) -> &mut Self {
        self.before_value();
        write_string(name, &mut self.out);
        self.out.push(':');
        self.needs_comma = false;
        self
    }

    /// A field that holds a string.
    pub(crate) fn string_field(&mut self, name: &str, value: &str) {
        self.key(name).string(value);
    }

    /// A field that holds a floating-point number.
    pub(crate) fn double_field(&mut self, name: &str, value: f64) {
        self.key(name).double(value);
    }

    /// A field that holds an integer.
    pub(crate) fn integer_field(&mut self, name: &str, value: u64) {
        self.key(name).raw(&value.to_string());
    }

    /// A field that holds a boolean.
    pub(crate) fn bool_field(&mut self, name: &str, value: bool) {
        self.key(name).raw(if value { "true" } else { "false" });
    }

    /// A field that holds an object.
    pub(crate) fn object_field(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.key(name).object(content);
    }

    /// A field that holds an array.
    pub(crate) fn array_field(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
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
