//! What is wrong with a definition, by field.

use std::fmt;
use tepui_model::truncate::cut;

/// Bytes of a sentence: it may repeat what was sent.
const LONGEST: usize = 1_000;

/// Something about a field: what is wrong and what would be right, or what is left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `container.volumes[0].mode`; empty for the whole.
    pub field: String,
    /// As a predicate: `is missing`.
    pub text: String,
}

impl Problem {
    /// Something about a field.
    pub fn new(field: impl Into<String>, text: impl Into<String>) -> Problem {
        Problem {
            field: field.into(),
            text: cut(&text.into(), LONGEST).into_owned(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => to.write_str(&self.text),
            field => write!(to, "{field}: {}", self.text),
        }
    }
}

/// Why a body is no job: everything that is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Invalid(pub Vec<Problem>);

impl fmt::Display for Invalid {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(to, "{separator}{problem}")?;
        }
        Ok(())
    }
}

impl From<Problem> for Invalid {
    fn from(problem: Problem) -> Invalid {
        Invalid(vec![problem])
    }
}
