//! JSON of `tepui ps`, `agents` and `frameworks`: the objects that Mesos has, which scripts have read
//! since before there were lists. `tepui task list` and its siblings print rows instead.

use crate::{
    Context,
    lists::{Listing, columns::List},
    output,
    exit_code::Kind,
};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;

/// Whether objects are asked for: ids and changes are the same in both forms.
pub(crate) fn are_wanted(context: &Context, listing: &Listing) -> bool {
    context.json && !listing.quiet && !listing.watch
}

/// Prints those that the listing takes, in its order; `name` tells them apart, and is the same for an object
/// and its row.
pub(crate) async fn print(
    context: &Context,
    list: &'static List,
    listing: &Listing,
    all: bool,
    objects: Vec<Value>,
    name: impl Fn(&Value) -> String,
) -> Result<()> {
    ensure!(
        listing.columns.is_none(),
        Kind::Usage.error(format!(
            "--columns: here JSON has whole objects of Mesos; `tepui {} list` has columns",
            list.one
        ))
    );
    let mut objects = objects;
    if listing.filter.is_some() || listing.sort.is_some() {
        let rows = listing
            .question(list, all, true)
            .rows(&context.api()?)
            .await?;
        let named = objects.into_iter().map(|it| (name(&it), it));
        let mut named: BTreeMap<String, Value> = named.collect();
        objects = rows
            .iter()
            .filter_map(|row| named.remove(&name(row)))
            .collect();
    }
    objects.truncate(listing.limit.unwrap_or(usize::MAX));
    Ok(output::print(context, &objects, &[])?)
}
