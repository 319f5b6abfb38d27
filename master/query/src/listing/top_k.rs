//! Top-k selection: finds the first rows of a sort order, such as a page of 100 out of 200,000,
//! without sorting all of them.

use super::{
    query::SortOrder,
    tables::{ListRow, ListingTables},
    value::FieldValue,
};
use std::cmp::Ordering;

/// Selects the first `limit` rows in a sort order. Most rows are discarded after one comparison.
pub(super) struct TopK<'a, R: 'static> {
    tables: &'a ListingTables,
    sort: &'a SortOrder<R>,
    limit: usize,
    /// Up to `2 * limit` rows in no particular order, each with its primary sort value.
    candidates: Vec<(FieldValue<'a>, &'a R)>,
    /// The last of the best `limit` rows at the latest pruning. Rows that sort after it are
    /// discarded.
    threshold: Option<(FieldValue<'a>, &'a R)>,
}

impl<'a, R: ListRow> TopK<'a, R> {
    /// Creates a selector for `limit` rows. A limit of 0 is treated as 1.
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

    /// Returns the selected rows in sort order.
    pub(super) fn into_sorted(mut self) -> Vec<&'a R> {
        let mut rows = std::mem::take(&mut self.candidates);
        rows.sort_unstable_by(|left, right| self.compare(left, right));
        rows.truncate(self.limit);
        rows.into_iter().map(|(_, row)| row).collect()
    }
}
