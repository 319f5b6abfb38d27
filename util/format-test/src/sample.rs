//! Golden samples of stored records.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// A record as a release stores it: one line of a sample file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sample {
    /// The key or file name that the record is stored under.
    pub name: String,
    /// The stored content.
    pub value: Value,
    /// What the current code writes after reading `value`, if that differs.
    rewritten: Option<Value>,
}

/// Parses a sample file, which has one JSON object per line.
///
/// # Panics
/// If a line is not a [`Sample`], or the file is empty.
#[track_caller]
pub fn samples(file: &str) -> Vec<Sample> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    let samples: Vec<Sample> = file.lines().map(parse).collect();
    assert!(!samples.is_empty(), "the sample file is empty");
    samples
}

impl Sample {
    /// Returns the stored content as JSON text.
    pub fn bytes(&self) -> Vec<u8> {
        self.value.to_string().into_bytes()
    }

    /// Compares the JSON text that the current code wrote with the sample. Key order is ignored.
    ///
    /// # Panics
    /// If they differ.
    #[track_caller]
    pub fn assert_written(&self, written: &[u8]) {
        let written: Value = serde_json::from_slice(written).expect("the record is JSON");
        let expected = self.rewritten.as_ref().unwrap_or(&self.value);
        let differences = differences("", Some(expected), Some(&written));
        assert!(
            differences.is_empty(),
            "the stored format of '{}' has changed:\n{}",
            self.name,
            differences.join("\n")
        );
    }

    /// Serializes `record` and compares it with the sample.
    ///
    /// # Panics
    /// If they differ.
    #[track_caller]
    pub fn assert_serialized(&self, record: &impl Serialize) {
        self.assert_written(&serde_json::to_vec(record).expect("the record can be serialized"));
    }
}

/// Describes where two values differ, by JSON pointer. `None` stands for an absent key.
fn differences(path: &str, expected: Option<&Value>, written: Option<&Value>) -> Vec<String> {
    match (expected, written) {
        _ if expected == written => Vec::new(),
        (Some(Value::Object(expected)), Some(Value::Object(written))) => {
            let keys: BTreeSet<&String> = expected.keys().chain(written.keys()).collect();
            let at = |key| {
                differences(
                    &format!("{path}/{key}"),
                    expected.get(key),
                    written.get(key),
                )
            };
            keys.into_iter().flat_map(at).collect()
        }
        _ => {
            let show = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
            let (expected, written) = (show(expected), show(written));
            vec![format!("{path}: expected {expected}, written {written}")]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(
        expected = "/a/new: expected nothing, written 1\n/a/old: expected 1, written nothing"
    )]
    fn reports_a_renamed_field() {
        let samples = samples(r#"{"name":"row","value":{"a":{"old":1},"b":2}}"#);
        samples[0].assert_written(br#"{"b":2,"a":{"new":1}}"#);
    }
}
