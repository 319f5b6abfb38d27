//! Helpers for reading JSON responses.

use crate::error::{Error, Result};
use serde_json::Value;

/// Returns the array under `key`.
///
/// # Errors
/// [`Error::Missing`] if there is no array under `key`.
pub fn list(mut response: Value, key: &str) -> Result<Vec<Value>> {
    match response[key].take() {
        Value::Array(items) => Ok(items),
        _ => Err(Error::Missing(key.to_owned())),
    }
}

/// Returns the string under `key`, or an empty string if there is none.
pub fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// Returns whether `state`, such as `TASK_FINISHED`, is a terminal task state.
pub fn is_terminal(state: &str) -> bool {
    matches!(
        state,
        "TASK_FINISHED"
            | "TASK_FAILED"
            | "TASK_KILLED"
            | "TASK_LOST"
            | "TASK_ERROR"
            | "TASK_DROPPED"
            | "TASK_GONE"
            | "TASK_GONE_BY_OPERATOR"
    )
}
