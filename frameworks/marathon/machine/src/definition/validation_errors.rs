//! Collects the validation errors of a request, so that they are reported together.

use super::scala_hash_order;
use crate::command::{CommandRejection, FieldError};
use std::{collections::BTreeSet, fmt::Display};

/// Maximum number of error messages reported. Beyond that, one mistake is usually being repeated.
pub(crate) const MAX_REPORTED_ERRORS: usize = 100;

/// Validation errors for fields that parsed successfully.
#[derive(Debug, Default)]
pub(crate) struct ValidationErrors {
    fields: Vec<FieldError>,
    count: usize,
}

impl ValidationErrors {
    /// Adds an error for a field. `/` is the whole object, and `/container/volumes(0)` the first
    /// volume.
    pub fn add(&mut self, path: impl Into<String>, error: impl Into<String>) {
        if self.count == MAX_REPORTED_ERRORS {
            return;
        }
        self.count += 1;
        let (path, error) = (path.into(), error.into());
        match self.fields.iter_mut().find(|it| it.path == path) {
            Some(field) => field.errors.push(error),
            None => self.fields.push(FieldError {
                path,
                errors: vec![error],
            }),
        }
    }

    /// Adds an error unless `condition` holds.
    pub fn ensure(&mut self, condition: bool, path: &str, error: &str) {
        if !condition {
            self.add(path, error);
        }
    }

    /// Adds an error that names the first repeated item, if there is one.
    pub fn ensure_unique<T: Copy + Ord + Display>(
        &mut self,
        mut items: impl Iterator<Item = T>,
        path: &str,
        error: &str,
    ) {
        let mut seen = BTreeSet::new();
        if let Some(repeated) = items.find(|it| !seen.insert(*it)) {
            self.add(path, format!("{error} (duplicate: '{repeated}')"));
        }
    }

    /// Finishes validation.
    ///
    /// # Errors
    /// Returns all collected errors, if there are any.
    pub fn into_result(self) -> Result<(), CommandRejection> {
        if self.fields.is_empty() {
            Ok(())
        } else {
            Err(CommandRejection::InvalidFields(
                scala_hash_order::hash_table_order(self.fields, |it| {
                    scala_hash_order::string_hash(&it.path)
                }),
            ))
        }
    }
}

/// Returns a validation error for a single field.
pub(crate) fn reject_field<T>(path: &str, error: impl Into<String>) -> Result<T, CommandRejection> {
    Err(CommandRejection::InvalidFields(vec![FieldError {
        path: path.to_owned(),
        errors: vec![error.into()],
    }]))
}
