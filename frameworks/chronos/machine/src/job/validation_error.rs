//! Validation errors and warnings for job definitions, by field.

use std::fmt;
use tepui_model::truncate::truncate_str;

/// Maximum length of a message, which may quote the client's input.
const MAX_MESSAGE_BYTES: usize = 1_000;

/// An error or a warning about one field of a job definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldIssue {
    /// The path of the field, such as `container.volumes[0].mode`. Empty for the whole body.
    pub field: String,
    /// The message without the field's name, such as `is missing`.
    pub message: String,
}

impl FieldIssue {
    /// Creates an issue, truncating a long message.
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

/// All errors found in an invalid job definition.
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
