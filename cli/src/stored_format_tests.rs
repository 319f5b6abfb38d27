//! Compatibility tests for the stored format of the CLI's `config.toml`.

use crate::contexts::{ContextsFile, insert_context};
use serde_json::Value;
use tepui_format_test::Coverage;
use toml_edit::{DocumentMut, de::from_str};

const SAMPLES: [&str; 2] = [
    include_str!("../tests/golden/stored_format.toml"),
    include_str!("../tests/golden/stored_format_schedulers.toml"),
];

#[test]
fn sample_covers_every_field() {
    let coverage = Coverage::default();
    for sample in SAMPLES {
        coverage.read::<ContextsFile>(&from_str::<Value>(sample).unwrap());
    }
    coverage.assert_complete();
}

#[test]
fn contexts_are_read_and_written_back_unchanged() {
    for sample in SAMPLES {
        let contexts: ContextsFile = from_str(sample).unwrap();
        let mut written = DocumentMut::new();
        for (name, context) in &contexts.all {
            insert_context(&mut written, name, context).unwrap();
        }
        assert_eq!(written.to_string(), sample);
    }
}
