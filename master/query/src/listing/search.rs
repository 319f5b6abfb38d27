//! Searches agents, tasks, frameworks and roles by ID, name or host.

use super::{
    fields::task_state_name,
    page::row_key,
    query::contains_ignore_case,
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{ListRow, ListingTables},
};
use crate::{json::JsonWriter, view::authorization::Approver};

/// Maximum number of search results.
const MAX_RESULTS: usize = 20;

/// How well a name matches the query. Better matches sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MatchQuality {
    Exact,
    Prefix,
    Suffix,
    Substring,
}

fn match_quality(name: &str, query: &str) -> Option<MatchQuality> {
    let (bytes, needle) = (name.as_bytes(), query.as_bytes());
    let is_prefix = || Some(bytes.get(..needle.len())?.eq_ignore_ascii_case(needle));
    let rest = bytes.len().checked_sub(needle.len());
    let is_suffix = || Some(bytes.get(rest?..)?.eq_ignore_ascii_case(needle));
    match contains_ignore_case(name, query) {
        false => None,
        true if rest == Some(0) => Some(MatchQuality::Exact),
        true if is_prefix() == Some(true) => Some(MatchQuality::Prefix),
        // Agent IDs differ only in their suffix.
        true if is_suffix() == Some(true) => Some(MatchQuality::Suffix),
        true => Some(MatchQuality::Substring),
    }
}

/// One search result.
struct SearchHit<'a> {
    quality: MatchQuality,
    list: &'static str,
    key: String,
    id: &'a str,
    name: &'a str,
    detail: String,
}

/// Returns the best matches in one list.
fn search_list<'a, R: ListRow>(
    tables: &'a ListingTables,
    approver: &Approver,
    list: &'static str,
    query: &str,
    names: fn(&R) -> [&str; 2],
    detail: fn(&ListingTables, &R) -> String,
) -> Vec<SearchHit<'a>> {
    let candidates = R::all(tables).filter_map(|row| {
        let qualities = names(row).map(|it| match_quality(it, query));
        Some((qualities.into_iter().flatten().min()?, row))
    });
    let mut candidates: Vec<_> = candidates
        .filter(|(_, row)| row.is_visible(tables, approver))
        .collect();
    let order = |(left, _): &(MatchQuality, &R), (right, _): &(MatchQuality, &R)| left.cmp(right);
    if candidates.len() > MAX_RESULTS {
        candidates.select_nth_unstable_by(MAX_RESULTS, order);
        candidates.truncate(MAX_RESULTS);
    }
    let hits = candidates.into_iter().map(|(quality, row)| {
        let [id, name] = names(row);
        SearchHit {
            quality,
            list,
            key: row_key(row),
            id,
            name,
            detail: detail(tables, row),
        }
    });
    hits.collect()
}

/// Returns the objects that match `query`, as JSON.
pub fn render_search(tables: &ListingTables, approver: &Approver, query: &str) -> String {
    let query = query.trim();
    let mut hits = Vec::new();
    if !query.is_empty() {
        hits.extend(search_list::<AgentRow>(
            tables,
            approver,
            "agents",
            query,
            |it| [&it.info.record.agent_id, &it.info.host],
            |_, it| format!("{}, {} tasks", it.state(), it.tasks),
        ));
        hits.extend(search_list::<FrameworkRow>(
            tables,
            approver,
            "frameworks",
            query,
            |it| [&it.info.record.framework_id, &it.info.name],
            |_, it| it.state().to_owned(),
        ));
        hits.extend(search_list::<TaskRow>(
            tables,
            approver,
            "tasks",
            query,
            |it| [it.record.task_id.as_str(), it.record.name()],
            |tables, it| {
                let host = tables.host_of(it).unwrap_or("a removed agent");
                format!("{} on {host}", task_state_name(it))
            },
        ));
        hits.extend(search_list::<RoleRow>(
            tables,
            approver,
            "roles",
            query,
            |it| [&it.name, ""],
            |_, it| format!("{} frameworks", it.frameworks),
        ));
    }
    // The sort is stable, so equal matches keep the order above: agents first, as the fewest, then
    // frameworks.
    hits.sort_by_key(|it| it.quality);
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("found", |it| {
            for hits in hits.iter().take(MAX_RESULTS) {
                it.object(|it| {
                    it.string_field("about", hits.list);
                    it.string_field("key", &hits.key);
                    it.string_field("id", hits.id);
                    if !hits.name.is_empty() {
                        it.string_field("name", hits.name);
                    }
                    it.string_field("detail", &hits.detail);
                });
            }
        });
    });
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_match_quality() {
        for (name, expected) in [
            ("Web", Some(MatchQuality::Exact)),
            ("web.1", Some(MatchQuality::Prefix)),
            ("my-web", Some(MatchQuality::Suffix)),
            ("a-web-b", Some(MatchQuality::Substring)),
            ("db", None),
            ("", None),
        ] {
            assert_eq!(match_quality(name, "web"), expected, "{name}");
        }
    }
}
