//! The first rows in an order: of 200,000 a page shows a hundred.

use super::{
    query::Sort,
    tables::{Listed, Tables},
    value::Value,
};
use std::cmp::Ordering;

/// Picks the first of any number of rows. Most are passed by after one comparison.
pub(super) struct First<'a, R: 'static> {
    tables: &'a Tables,
    sort: &'a Sort<R>,
    most: usize,
    /// With what each is sorted by first. Up to twice as many as are wanted, in any order.
    rows: Vec<(Value<'a>, &'a R)>,
    /// There are enough before this one.
    bound: Option<(Value<'a>, &'a R)>,
}

impl<'a, R: Listed> First<'a, R> {
    /// Picks `most` rows, at least one.
    pub(super) fn new(tables: &'a Tables, sort: &'a Sort<R>, most: usize) -> First<'a, R> {
        First {
            tables,
            sort,
            most: most.max(1),
            rows: Vec::new(),
            bound: None,
        }
    }

    fn order(&self, one: &(Value<'_>, &R), other: &(Value<'_>, &R)) -> Ordering {
        let (one, other) = ((&one.0, one.1), (&other.0, other.1));
        self.sort.order(self.tables, one, other)
    }

    pub(super) fn add(&mut self, row: &'a R) {
        let row = (self.sort.first(self.tables, row), row);
        if let Some(bound) = &self.bound
            && self.order(&row, bound).is_gt()
        {
            return;
        }
        self.rows.push(row);
        if self.rows.len() >= self.most.saturating_mul(2) {
            let mut rows = std::mem::take(&mut self.rows);
            let last = self.most - 1;
            rows.select_nth_unstable_by(last, |one, other| self.order(one, other));
            rows.truncate(self.most);
            self.bound = rows.last().cloned();
            self.rows = rows;
        }
    }

    /// They, in order.
    pub(super) fn finish(mut self) -> Vec<&'a R> {
        let mut rows = std::mem::take(&mut self.rows);
        rows.sort_unstable_by(|one, other| self.order(one, other));
        rows.truncate(self.most);
        rows.into_iter().map(|(_, row)| row).collect()
    }
}
