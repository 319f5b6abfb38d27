//! Checks that samples use every field and variant of the types that they are read as.

use crate::tracer::Tracer;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{any::type_name, cell::RefCell, collections::BTreeMap};

/// Records the fields and variants that `Deserialize` implementations declare, and which of them
/// the samples used.
#[derive(Debug, Default)]
pub struct Coverage {
    is_covered: RefCell<BTreeMap<String, bool>>,
}

impl Coverage {
    /// Deserializes `value` and records what it covers.
    ///
    /// # Panics
    /// If `value` is not a valid `T`.
    #[track_caller]
    pub fn read<T: DeserializeOwned>(&self, value: &Value) -> T {
        T::deserialize(Tracer::new(value.clone(), self)).unwrap_or_else(|error| {
            let name = type_name::<T>();
            panic!("a stored {name} cannot be deserialized: {error}\nsample: {value}")
        })
    }

    /// Asserts that nothing is left uncovered.
    ///
    /// # Panics
    /// With the list of fields and variants that no sample has.
    #[track_caller]
    pub fn assert_complete(&self) {
        assert!(!self.is_covered.borrow().is_empty(), "no sample was read");
        let missing = self.missing();
        assert!(missing.is_empty(), "add a sample that has: {missing:#?}");
    }

    fn missing(&self) -> Vec<String> {
        let items = self.is_covered.borrow();
        let missing = items.iter().filter(|(_, is_covered)| !**is_covered);
        missing.map(|(item, _)| item.clone()).collect()
    }

    pub(crate) fn record(&self, item: String, is_covered: bool) {
        *self.is_covered.borrow_mut().entry(item).or_default() |= is_covered;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::{Deserialize, Serialize};
    use serde_json::json;

    #[derive(Serialize, Deserialize)]
    struct Record {
        #[serde(default, rename = "retryCount")]
        retries: u32,
        states: Vec<(u8, Option<State>)>,
    }

    #[derive(Serialize, Deserialize)]
    enum State {
        Idle,
        Done { code: Option<i32> },
    }

    fn missing(coverage: &Coverage) -> Vec<String> {
        let module = format!("{}::", module_path!());
        let missing = coverage.missing().into_iter();
        missing.map(|item| item.replace(&module, "")).collect()
    }

    #[test]
    fn reports_fields_and_variants_until_a_sample_has_them() {
        let coverage = Coverage::default();
        let missing_after = |value: Value| {
            coverage.read::<Record>(&value);
            missing(&coverage)
        };
        assert_eq!(
            missing_after(json!({"states": []})),
            [
                "field Record.retryCount",
                "non-empty alloc::vec::Vec<(u8, core::option::Option<State>)>"
            ]
        );
        assert_eq!(
            missing_after(json!({"retryCount": 1, "states": [[1, null]]})),
            ["non-empty core::option::Option<State>"]
        );
        assert_eq!(
            missing_after(json!({"states": [[1, {"Done": {"code": null}}]]})),
            [
                "field State::Done.code",
                "non-empty core::option::Option<i32>",
                "variant State::Idle"
            ]
        );
        missing_after(json!({"states": [[1, "Idle"], [2, {"Done": {"code": 0}}]]}));
        coverage.assert_complete();
    }

    #[test]
    fn types_that_hide_their_fields_are_never_complete() {
        #[derive(Serialize, Deserialize)]
        struct Flattened {
            #[serde(flatten)]
            record: Record,
        }
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            Number(u32),
        }
        let (flattened, untagged) = (Coverage::default(), Coverage::default());
        flattened.read::<Flattened>(&json!({"states": []}));
        untagged.read::<Untagged>(&json!(1));
        for coverage in [flattened, untagged] {
            let missing = coverage.missing();
            assert!(missing.iter().any(|item| item.contains("cannot be traced")));
        }
    }
}
