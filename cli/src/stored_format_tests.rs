//! Compatibility tests for the stored format of the CLI's `config.toml`.

use crate::contexts::{ContextsFile, insert_context};
use serde_json::Value;
use tepui_format_test::Coverage;
use toml_edit::{DocumentMut, de::from_str};

const SAMPLE: &str = include_str!("../tests/golden/stored_format.toml");

#[test]
fn sample_covers_every_field() {
    let coverage = Coverage::default();
    coverage.read::<ContextsFile>(&from_str::<Value>(SAMPLE).unwrap());
    coverage.assert_complete();
}

#[test]
fn contexts_are_read_and_written_back_unchanged() {
    let contexts: ContextsFile = from_str(SAMPLE).unwrap();
    let mut written = DocumentMut::new();
    for (name, context) in &contexts.all {
        insert_context(&mut written, name, context).unwrap();
    }
    assert_eq!(written.to_string(), SAMPLE);
}
