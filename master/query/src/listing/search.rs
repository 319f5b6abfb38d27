//! Searches agents, tasks, frameworks and roles by ID, name or host, and tasks also by service or job.

use super::{
    fields::task_state_name,
    overview::pluralize,
    page::row_key,
    query::contains_ignore_case,
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{ListRow, ListingTables},
};
use crate::{json::JsonWriter, records::owner_of, view::authorization::Approver};
use tepui_workload::owner::Owner;
use tepui_workload::services::id::task_id_prefix;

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
    /// The name under which an agent's host has joined.
    host_name: &'a str,
    /// A task's service or job.
    workload: Option<Owner<'a>>,
    detail: String,
}

/// Matches a task's service or job. `service_query` is the query in the form of a task ID prefix,
/// which saves converting the ID of every task.
fn workload_quality(task: &TaskRow, query: &str, service_query: &str) -> Option<MatchQuality> {
    match owner_of(&task.record) {
        Owner::Service(prefix) => match_quality(prefix, service_query),
        Owner::Job(name) | Owner::LabeledService(name) => match_quality(name, query),
        Owner::Named(_) => None,
    }
}

/// Returns the best matches in one list. `names` returns a row's ID, its name and its host's name.
fn search_list<'a, R: ListRow>(
    tables: &'a ListingTables,
    approver: &Approver,
    list: &'static str,
    query: &str,
    names: fn(&R) -> [&str; 3],
    detail: fn(&ListingTables, &R) -> String,
) -> Vec<SearchHit<'a>> {
    let service_query = task_id_prefix(query);
    let candidates = R::all(tables).filter_map(|row| {
        let qualities = names(row).map(|it| match_quality(it, query));
        let task = row.as_task();
        let workload = task.and_then(|it| workload_quality(it, query, &service_query));
        let quality = qualities.into_iter().flatten().chain(workload).min()?;
        // Terminated tasks must not crowd out a service's running instances.
        let is_over = task.is_some_and(|it| it.record.completed);
        Some(((quality, is_over), row))
    });
    let mut candidates: Vec<_> = candidates
        .filter(|(_, row)| row.is_visible(tables, approver))
        .collect();
    if candidates.len() > MAX_RESULTS {
        candidates.select_nth_unstable_by_key(MAX_RESULTS, |(rank, _)| *rank);
        candidates.truncate(MAX_RESULTS);
    }
    candidates.sort_by_key(|(rank, _)| *rank);
    let hits = candidates.into_iter().map(|((quality, _), row)| {
        let [id, name, host_name] = names(row);
        SearchHit {
            quality,
            list,
            key: row_key(row),
            id,
            name,
            host_name,
            workload: row
                .as_task()
                .map(|it| owner_of(&it.record))
                .filter(|it| !matches!(it, Owner::Named(_))),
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
            |agent| {
                let host_name = agent.host_name.as_deref().unwrap_or_default();
                [&agent.info.record.agent_id, &agent.info.host, host_name]
            },
            |_, it| format!("{}, {}", it.state(), pluralize(it.tasks, "1 task", "tasks")),
        ));
        hits.extend(search_list::<FrameworkRow>(
            tables,
            approver,
            "frameworks",
            query,
            |row| [&row.info.record.framework_id, &row.info.name, ""],
            |_, it| it.state().to_owned(),
        ));
        hits.extend(search_list::<TaskRow>(
            tables,
            approver,
            "tasks",
            query,
            |task| [task.record.task_id.as_str(), task.record.name(), ""],
            |tables, it| {
                let host = tables.host_name_of(it).or(tables.host_of(it));
                let host = host.unwrap_or("a removed agent");
                format!("{} on {host}", task_state_name(it))
            },
        ));
        hits.extend(search_list::<RoleRow>(
            tables,
            approver,
            "roles",
            query,
            |role| [&role.name, "", ""],
            |_, it| pluralize(it.frameworks, "1 framework", "frameworks"),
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
                    if let Some(workload) = hits.workload {
                        let name = workload.name();
                        it.string_field("name", &name);
                        it.string_field(workload.field(), &name);
                    } else if !hits.name.is_empty() {
                        it.string_field("name", hits.name);
                    }
                    if !hits.host_name.is_empty() {
                        it.string_field("host_name", hits.host_name);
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
    use crate::listing::test_cluster::{TestCluster, TestTask, parse_json};

    #[test]
    fn every_name_of_a_service_finds_its_tasks() {
        let mut cluster = TestCluster::new();
        let id = cluster.add(TestTask::service("shop_web", "A").named("web.shop"));
        cluster.add(TestTask::job("report", "A"));
        let first_hit = |query| {
            let json = render_search(&cluster.tables(), &Approver::default(), query);
            parse_json(&json)["found"][0].clone()
        };
        for query in ["shop/web", "/shop/web", "web.shop", "SHOP/W", "shop_web"] {
            let hit = first_hit(query);
            assert_eq!(hit["id"], id.as_str(), "{query}");
            assert_eq!([&hit["name"], &hit["service"]], ["/shop/web"; 2], "{query}");
        }
        let hit = first_hit("report");
        assert_eq!([&hit["name"], &hit["job"]], ["report"; 2]);
        assert!(first_hit("web/shop").is_null());
        assert!(
            first_hit("host-A")["detail"]
                .as_str()
                .unwrap()
                .ends_with(", 2 tasks")
        );
        assert!(
            first_hit("host-B")["detail"]
                .as_str()
                .unwrap()
                .ends_with(", 0 tasks")
        );
    }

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
