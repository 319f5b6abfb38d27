//! What somebody gives a single run.

use crate::job::EnvironmentVariable;
use serde::{Deserialize, Serialize};

/// In the place of what its job says, or beside it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RunOverrides {
    /// In the place of the job's own arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Vec<String>>,
    /// Beside the job's own variables; of those with the same name these count.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub environment_variables: Vec<EnvironmentVariable>,
}

impl RunOverrides {
    /// Whether the job alone says what runs.
    pub fn is_empty(&self) -> bool {
        *self == RunOverrides::default()
    }

    /// Bytes that it has in a row; 0: it is nothing.
    pub fn encoded_len(&self) -> usize {
        if self.is_empty() {
            return 0;
        }
        // Plain data with texts as keys cannot fail.
        serde_json::to_vec(self).map_or(0, |it| it.len())
    }
}
