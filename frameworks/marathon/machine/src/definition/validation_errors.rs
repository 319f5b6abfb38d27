//! Problems of a request, collected before it is refused.

use super::scala_hash_order;
use crate::command::{Problem, Refusal};

/// Sentences that are told: who has more has made one mistake many times.
pub(crate) const MOST_TOLD: usize = 100;

/// What is wrong with fields that can be read.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    fields: Vec<Problem>,
    told: usize,
}

impl Problems {
    /// Something is wrong with a field: `/` is the whole, `/container/volumes(0)` the first volume.
    pub fn add(&mut self, path: impl Into<String>, error: impl Into<String>) {
        if self.told == MOST_TOLD {
            return;
        }
        self.told += 1;
        let (path, error) = (path.into(), error.into());
        match self.fields.iter_mut().find(|it| it.path == path) {
            Some(problem) => problem.errors.push(error),
            None => self.fields.push(Problem {
                path,
                errors: vec![error],
            }),
        }
    }

    /// Something is wrong unless this holds.
    pub fn expect(&mut self, holds: bool, path: &str, error: &str) {
        if !holds {
            self.add(path, error);
        }
    }

    /// # Errors
    /// All of them, if there are any.
    pub fn end(self) -> Result<(), Refusal> {
        match self.fields.is_empty() {
            true => Ok(()),
            false => Err(Refusal::Invalid(scala_hash_order::table(self.fields, |it| {
                scala_hash_order::text(&it.path)
            }))),
        }
    }
}

/// Refuses because of one field.
pub(crate) fn refuse<T>(path: &str, error: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Invalid(vec![Problem {
        path: path.to_owned(),
        errors: vec![error.into()],
    }]))
}
