//! Per-run overrides of a job's arguments and environment.

use crate::job::EnvironmentVariable;
use serde::{Deserialize, Serialize};

/// Arguments and environment variables that a client supplies for a single run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RunOverrides {
    /// Replaces the job's arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Vec<String>>,
    /// Added to the job's environment. These take precedence over variables of the same name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub environment_variables: Vec<EnvironmentVariable>,
}

impl RunOverrides {
    /// Returns whether nothing is overridden.
    pub fn is_empty(&self) -> bool {
        *self == RunOverrides::default()
    }

    /// Returns the number of bytes that the overrides take in a stored record, or 0 if they are
    /// empty.
    pub fn encoded_len(&self) -> usize {
        if self.is_empty() {
            return 0;
        }
        // Serializing plain data with string keys cannot fail.
        serde_json::to_vec(self).map_or(0, |it| it.len())
    }
}
