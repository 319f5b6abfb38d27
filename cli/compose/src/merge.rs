//! Merges a later Compose file into an earlier one.
//!
//! Maps merge by key, values replace, and lists grow. Mounts with one target are settled later.

use crate::{
    Result,
    service::EXTENSION,
    tree::{Item, Kind, join_path},
};

/// The keys of a service that hold a map, which may be written as a list of `KEY=VALUE` or `KEY`.
const LISTS_OF_PAIRS: [&str; 6] = [
    "environment",
    "labels",
    "annotations",
    "sysctls",
    "depends_on",
    "networks",
];
/// The keys whose list is one value.
const COMMANDS: [&str; 3] = ["command", "entrypoint", "test"];
/// The keys whose list may be written as its only value.
const LISTS_OR_VALUES: [&str; 5] = ["env_file", "tmpfs", "dns", "dns_search", "profiles"];

/// Turns the short forms of each service into the long ones, which can be merged.
pub(crate) fn normalize(document: &mut Item) -> Result<()> {
    let services = entries_mut(document).filter(|(key, _)| key == "services");
    let services = services.flat_map(|(_, services)| entries_mut(services));
    for (key, item) in services.flat_map(|(_, service)| entries_mut(service)) {
        match &item.kind {
            Kind::List(items) if LISTS_OF_PAIRS.contains(&key.as_str()) => {
                item.kind = to_map(items)?
            }
            Kind::Text(_) if LISTS_OR_VALUES.contains(&key.as_str()) => {
                item.kind = Kind::List(vec![item.clone()])
            }
            Kind::Text(_) if key == "build" => {
                item.kind = Kind::Map(vec![("context".to_owned(), item.clone())])
            }
            _ => {}
        }
    }
    Ok(())
}

fn entries_mut(item: &mut Item) -> impl Iterator<Item = &mut (String, Item)> {
    match &mut item.kind {
        Kind::Map(entries) => entries.iter_mut(),
        _ => [].iter_mut(),
    }
}

/// Of two items with one key, the later counts.
fn to_map(items: &[Item]) -> Result<Kind> {
    let mut entries = std::collections::BTreeMap::new();
    for item in items {
        let text = item.text()?;
        let (key, kind) = match text.split_once('=') {
            Some((key, value)) => (key, Kind::Text(value.to_owned())),
            None => (text, Kind::Null),
        };
        let (place, path) = (item.place.clone(), join_path(&item.path, key));
        entries.insert(key.to_owned(), Item { place, path, kind });
    }
    Ok(Kind::Map(entries.into_iter().collect()))
}

pub(crate) fn merge(base: &mut Item, later: Item) {
    merge_at(base, later, false);
}

fn merge_at(base: &mut Item, later: Item, replaces_lists: bool) {
    // There, a key without a value takes it from the shell.
    let is_environment = base.path.ends_with(".environment");
    match (&mut base.kind, later.kind) {
        (Kind::Map(entries), Kind::Map(more)) => {
            for (key, item) in more {
                let replaces_lists = replaces_lists
                    || key == EXTENSION
                    || COMMANDS.contains(&key.as_str()) && !item.is_map();
                match entries.iter_mut().find(|(own, _)| *own == key) {
                    Some((_, own)) if is_environment => *own = item,
                    Some((_, own)) => merge_at(own, item, replaces_lists),
                    None => entries.push((key, item)),
                }
            }
        }
        (Kind::List(items), Kind::List(more)) if !replaces_lists => items.extend(more),
        (_, Kind::Null) if !replaces_lists => {}
        (_, kind) => (base.place, base.kind) = (later.place, kind),
    }
}
