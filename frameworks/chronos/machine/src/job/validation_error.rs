//! What is wrong with a definition, by field.

use std::fmt;
use tepui_model::truncate::truncate_str;

/// Bytes of a sentence: it may repeat what was sent.
const MAX_MESSAGE_BYTES: usize = 1_000;

/// Something about a field: what is wrong and what would be right, or what is left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldIssue {
    /// `container.volumes[0].mode`; empty for the whole.
    pub field: String,
    /// As a predicate: `is missing`.
    pub message: String,
}

impl FieldIssue {
    /// Something about a field.
    pub fn new(field: impl Into<String>, message: impl Into<String>) -> FieldIssue {
        FieldIssue {
            field: field.into(),
            message: truncate_str(&message.into(), MAX_MESSAGE_BYTES).into_owned(),
        }
    }
}

impl fmt::Display for FieldIssue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => f.write_str(&self.message),
            field => write!(f, "{field}: {}", self.message),
        }
    }
}

/// Why a body is no job: everything that is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct JobValidationError(pub Vec<FieldIssue>);

impl fmt::Display for JobValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, issue) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{issue}")?;
        }
        Ok(())
    }
}

impl From<FieldIssue> for JobValidationError {
    fn from(issue: FieldIssue) -> JobValidationError {
        JobValidationError(vec![issue])
    }
}
