//! JSON output of `tepui ps`, `agents` and `frameworks`. These commands print Mesos objects, which
//! existing scripts depend on; `tepui task list` and the other `list` commands print rows instead.

use crate::{
    Context,
    exit_code::FailureKind,
    lists::{ListOptions, columns::ListSpec},
    output,
};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;

/// Returns whether Mesos objects should be printed. `--quiet` and `--watch` print the same as the
/// `list` commands.
pub(crate) fn is_requested(context: &Context, listing: &ListOptions) -> bool {
    context.json && !listing.quiet && !listing.watch
}

/// Prints the objects that match the listing's filter, in its sort order. `key` must return the
/// same unique value for an object and its row.
pub(crate) async fn print(
    context: &Context,
    list: &'static ListSpec,
    listing: &ListOptions,
    include_all: bool,
    objects: Vec<Value>,
    key: impl Fn(&Value) -> String,
) -> Result<()> {
    ensure!(
        listing.columns.is_none(),
        FailureKind::Usage.error(format!(
            "--columns cannot be combined with --json here, because this command prints whole \
             Mesos objects; use `tepui {} list` instead",
            list.singular
        ))
    );
    let mut objects = objects;
    if listing.filter.is_some() || listing.sort.is_some() {
        let rows = listing
            .to_query(list, include_all, true)
            .fetch_all(&context.api()?)
            .await?;
        let by_key = objects.into_iter().map(|it| (key(&it), it));
        let mut by_key: BTreeMap<String, Value> = by_key.collect();
        objects = rows
            .iter()
            .filter_map(|row| by_key.remove(&key(row)))
            .collect();
    }
    objects.truncate(listing.limit.unwrap_or(usize::MAX));
    Ok(output::print_table(context, &objects, &[])?)
}
