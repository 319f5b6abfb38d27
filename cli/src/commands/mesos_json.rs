//! JSON of `tepui ps`, `agents` and `frameworks`: the objects that Mesos has, which scripts have read
//! since before there were lists. `tepui task list` and its siblings print rows instead.

use crate::{
    Context,
    exit_code::FailureKind,
    lists::{ListOptions, columns::ListSpec},
    output,
};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;

/// Whether objects are asked for: ids and changes are the same in both forms.
pub(crate) fn is_requested(context: &Context, listing: &ListOptions) -> bool {
    context.json && !listing.quiet && !listing.watch
}

/// Prints those that the listing takes, in its order; `name` tells them apart, and is the same for an object
/// and its row.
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
