//! The label of `TASK_RUNNING` in which an agent names the image that the task runs.

use tepui_model::wire::{Label, TaskStatus};

const KEY: &str = "tepui.image_digest";
/// Enough for SHA-512. A custom executor can send anything.
const MAX_BYTES: usize = 200;

/// Returns the label for a digest such as `sha256:…`.
pub fn label(digest: String) -> Label {
    Label {
        key: KEY.to_owned(),
        value: Some(digest),
    }
}

/// Returns the digest among a status's labels, if it is well-formed.
pub fn find(labels: &[Label]) -> Option<&str> {
    let label = labels.iter().find(|label| label.key == KEY)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b':';
    let digest = label.value.as_deref();
    digest
        .filter(|digest| (1..=MAX_BYTES).contains(&digest.len()) && digest.bytes().all(is_allowed))
}

/// Returns the digest that a status names.
pub fn of_status(status: &TaskStatus) -> Option<&str> {
    find(&status.labels.as_ref()?.labels)
}
