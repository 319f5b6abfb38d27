//! The first rows in an order: of 200,000 a page shows a hundred.

use super::{
    query::SortOrder,
    tables::{ListRow, ListingTables},
    value::FieldValue,
};
use std::cmp::Ordering;

/// Picks the first of any number of rows. Most are passed by after one comparison.
pub(super) struct TopK<'a, R: 'static> {
    tables: &'a ListingTables,
    sort: &'a SortOrder<R>,
    limit: usize,
    /// With what each is sorted by first. Up to twice as many as are wanted, in any order.
    candidates: Vec<(FieldValue<'a>, &'a R)>,
    /// There are enough before this one.
    threshold: Option<(FieldValue<'a>, &'a R)>,
}

impl<'a, R: ListRow> TopK<'a, R> {
    /// Picks `most` rows, at least one.
    pub(super) fn new(
        tables: &'a ListingTables,
        sort: &'a SortOrder<R>,
        limit: usize,
    ) -> TopK<'a, R> {
        TopK {
            tables,
            sort,
            limit: limit.max(1),
            candidates: Vec::new(),
            threshold: None,
        }
    }

    fn compare(&self, left: &(FieldValue<'_>, &R), right: &(FieldValue<'_>, &R)) -> Ordering {
        let (left, right) = ((&left.0, left.1), (&right.0, right.1));
        self.sort.compare(self.tables, left, right)
    }

    pub(super) fn push(&mut self, row: &'a R) {
        let row = (self.sort.primary_value(self.tables, row), row);
        if let Some(threshold) = &self.threshold
            && self.compare(&row, threshold).is_gt()
        {
            return;
        }
        self.candidates.push(row);
        if self.candidates.len() >= self.limit.saturating_mul(2) {
            let mut rows = std::mem::take(&mut self.candidates);
            let last = self.limit - 1;
            rows.select_nth_unstable_by(last, |left, right| self.compare(left, right));
            rows.truncate(self.limit);
            self.threshold = rows.last().cloned();
            self.candidates = rows;
        }
    }

    /// They, in order.
    pub(super) fn into_sorted(mut self) -> Vec<&'a R> {
        let mut rows = std::mem::take(&mut self.candidates);
        rows.sort_unstable_by(|left, right| self.compare(left, right));
        rows.truncate(self.limit);
        rows.into_iter().map(|(_, row)| row).collect()
    }
}
