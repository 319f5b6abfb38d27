//! Problems of a request, collected before it is refused.

use super::scala_hash_order;
use crate::command::{CommandRejection, FieldError};

/// Sentences that are told: who has more has made one mistake many times.
pub(crate) const MAX_REPORTED_ERRORS: usize = 100;

/// What is wrong with fields that can be read.
#[derive(Debug, Default)]
pub(crate) struct ValidationErrors {
    fields: Vec<FieldError>,
    count: usize,
}

impl ValidationErrors {
    /// Something is wrong with a field: `/` is the whole, `/container/volumes(0)` the first volume.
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

    /// Something is wrong unless this holds.
    pub fn ensure(&mut self, condition: bool, path: &str, error: &str) {
        if !condition {
            self.add(path, error);
        }
    }

    /// # Errors
    /// All of them, if there are any.
    pub fn into_result(self) -> Result<(), CommandRejection> {
        match self.fields.is_empty() {
            true => Ok(()),
            false => Err(CommandRejection::InvalidFields(
                scala_hash_order::hash_table_order(self.fields, |it| {
                    scala_hash_order::string_hash(&it.path)
                }),
            )),
        }
    }
}

/// Refuses because of one field.
pub(crate) fn reject_field<T>(path: &str, error: impl Into<String>) -> Result<T, CommandRejection> {
    Err(CommandRejection::InvalidFields(vec![FieldError {
        path: path.to_owned(),
        errors: vec![error.into()],
    }]))
}
