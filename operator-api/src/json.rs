//! What every reader of the answers needs.

use crate::error::{Error, Result};
use serde_json::Value;

/// The array under `key`.
///
/// # Errors
/// There is none.
pub fn list(mut response: Value, key: &str) -> Result<Vec<Value>> {
    match response[key].take() {
        Value::Array(items) => Ok(items),
        _ => Err(Error::Missing(key.to_owned())),
    }
}

/// The string under `key`, empty when there is none.
pub fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// Whether a task in this state has ended.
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
