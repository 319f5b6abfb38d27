//! Pagination: selects the rows of a page and serializes them as JSON.

use super::{
    query::{InvalidQuery, RowFilter, SortOrder, parse_fields},
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{ListRow, ListingTables},
    task_sums::TaskSums,
    top_k::TopK,
    value::{FieldValue, ListField},
};
use crate::{history::HistoryEvent, json::JsonWriter, view::authorization::Approver};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::offer::Offer;
use tepui_service::http::routing::query_param;

/// Rows per page if `limit` is not given.
const DEFAULT_LIMIT: usize = 100;
/// Maximum number of rows per page.
const MAX_LIMIT: usize = 1000;
/// Maximum `offset`. It is limited because the skipped rows have to be sorted, too.
const MAX_OFFSET: usize = 100_000;

/// The kinds of objects that can be listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// One row per agent.
    Agents,
    /// One row per task.
    Tasks,
    /// One row per framework.
    Frameworks,
    /// One row per role.
    Roles,
    /// One row per offer.
    Offers,
}

impl ListKind {
    /// Every list, with its name in URLs.
    pub const ALL: [(&'static str, ListKind); 5] = [
        ("agents", ListKind::Agents),
        ("tasks", ListKind::Tasks),
        ("frameworks", ListKind::Frameworks),
        ("roles", ListKind::Roles),
        ("offers", ListKind::Offers),
    ];

    /// Returns the list with the given name.
    pub fn from_name(name: &str) -> Option<ListKind> {
        let found = ListKind::ALL.iter().find(|(it, _)| *it == name);
        found.map(|(_, list)| *list)
    }

    /// Builds the requested page of this list.
    ///
    /// # Errors
    /// The query is invalid.
    pub fn build_page(
        self,
        tables: &ListingTables,
        approver: &Approver,
        query: &PageQuery,
    ) -> Result<ListPage, InvalidQuery> {
        match self {
            ListKind::Agents => build_page::<AgentRow>(tables, approver, query),
            ListKind::Tasks => build_page::<TaskRow>(tables, approver, query),
            // The shared schedulers have the roles of all teams.
            ListKind::Frameworks if approver.has_teams() && !approver.can_view_all_roles() => {
                let mut rows = tables.frameworks().to_vec();
                for row in &mut rows {
                    let roles = &mut Arc::make_mut(&mut row.info).roles;
                    roles.retain(|it| approver.can_view_framework_in(it.as_str()));
                }
                build_page_of(rows.iter(), tables, approver, query)
            }
            ListKind::Frameworks => build_page::<FrameworkRow>(tables, approver, query),
            ListKind::Roles => build_page::<RoleRow>(tables, approver, query),
            ListKind::Offers => build_page::<Arc<Offer>>(tables, approver, query),
        }
    }
}

/// The query parameters of a list request, as documented in docs/reference/web-api.md.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageQuery {
    pub(crate) filter: String,
    sort: String,
    columns: String,
    group: String,
    after: Option<String>,
    offset: usize,
    limit: usize,
}

impl PageQuery {
    /// Parses the query string.
    ///
    /// # Errors
    /// `limit` or `offset` is not a number or exceeds its maximum.
    pub fn parse(query: Option<&str>) -> Result<PageQuery, InvalidQuery> {
        let param = |name| query_param(query, name).unwrap_or_default();
        let number = |name, default| match param(name) {
            empty if empty.is_empty() => Ok(default),
            value => value.parse::<usize>().map_err(|_| {
                InvalidQuery(format!(
                    "{name} is {value:?}: expected a non-negative integer"
                ))
            }),
        };
        let limit = number("limit", DEFAULT_LIMIT)?;
        if limit > MAX_LIMIT {
            return Err(InvalidQuery(format!(
                "limit is {limit}: expected at most {MAX_LIMIT}; use 'after' to get the next page"
            )));
        }
        let offset = number("offset", 0)?;
        if offset > MAX_OFFSET {
            return Err(InvalidQuery(format!(
                "offset is {offset}: expected at most {MAX_OFFSET}; use 'after' to page further"
            )));
        }
        Ok(PageQuery {
            filter: param("where"),
            sort: param("sort"),
            columns: param("columns"),
            group: param("group"),
            after: query_param(query, "after").filter(|it| !it.is_empty()),
            offset,
            limit,
        })
    }
}

/// A row serialized as JSON, with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenderedRow {
    /// Identifies the row for its lifetime.
    pub key: String,
    /// The row as a JSON object.
    pub json: String,
}

/// Page size in bytes after which further rows contain only their short fields. Labels can make a
/// row arbitrarily large.
const MAX_PAGE_BYTES: usize = 4 << 20;
/// Maximum size of a short field. All IDs and names fit.
const MAX_SHORT_FIELD_BYTES: usize = 1024;

/// One page of a list.
#[derive(Debug, Clone, Default)]
pub struct ListPage {
    /// The rows, in sort order.
    pub rows: Vec<RenderedRow>,
    /// Number of rows that match the filter.
    pub matched: usize,
    /// Number of rows that the reader may see.
    pub total: usize,
    /// The `after` cursor for the next page, if there is one.
    pub next: Option<String>,
}

/// Returns a row's key parts, joined by slashes.
pub(crate) fn row_key<R: ListRow>(row: &R) -> String {
    let parts = row.key().into_iter().filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("/")
}

/// The column that lists the actions forbidden on a row. It is not a field, because it depends on
/// the reader.
const FORBIDDEN_COLUMN: &str = "forbidden";

/// Serializes the given fields of a row as JSON.
pub(crate) fn render_row<'a, R: ListRow>(
    tables: &ListingTables,
    row: &R,
    fields: impl IntoIterator<Item = &'a ListField<R>>,
) -> RenderedRow {
    render_page_row(tables, row, fields, &[], &mut 0)
}

/// Serializes a row with its forbidden actions, and adds its size to `page_bytes`. Once that
/// reaches [`MAX_PAGE_BYTES`], only short fields are written.
fn render_page_row<'a, R: ListRow>(
    tables: &ListingTables,
    row: &R,
    fields: impl IntoIterator<Item = &'a ListField<R>>,
    forbidden: &[&str],
    page_bytes: &mut usize,
) -> RenderedRow {
    let is_within_budget = *page_bytes < MAX_PAGE_BYTES;
    let key = row_key(row);
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.string_field("key", &key);
        for field in fields {
            let value = (field.get)(tables, row);
            if value != FieldValue::Null && (is_within_budget || is_short(&value)) {
                value.write_json(it.key(field.name));
            }
        }
        if !forbidden.is_empty() {
            it.array_field(FORBIDDEN_COLUMN, |it| {
                forbidden.iter().for_each(|action| it.string(action))
            });
        }
    });
    let json = writer.finish();
    *page_bytes += json.len();
    RenderedRow { key, json }
}

fn is_short(value: &FieldValue<'_>) -> bool {
    let mut writer = JsonWriter::new();
    value.write_json(&mut writer);
    writer.finish().len() <= MAX_SHORT_FIELD_BYTES
}

/// Returns the ACL names of the actions that the reader may not perform on a row.
fn forbidden_actions<R: ListRow>(
    tables: &ListingTables,
    approver: &Approver,
    row: &R,
) -> Vec<&'static str> {
    let (actions, object) = row.acl_actions(tables);
    let forbidden = actions
        .iter()
        .filter(|action| approver.is_write_denied(**action, object));
    forbidden.map(|action| action.row().key).collect()
}

/// Parses `columns`. Returns the fields, and whether [`FORBIDDEN_COLUMN`] is requested.
fn parse_columns<R: ListRow>(
    param: &str,
) -> Result<(Vec<&'static ListField<R>>, bool), InvalidQuery> {
    if param.is_empty() {
        return Ok((R::FIELDS.iter().collect(), true));
    }
    let is_forbidden = |name: &&str| name.trim() == FORBIDDEN_COLUMN;
    let field_names: Vec<&str> = param.split(',').filter(|it| !is_forbidden(it)).collect();
    let includes_forbidden = param.split(',').any(|it| is_forbidden(&it));
    Ok((
        parse_fields::<R>("columns", &field_names.join(","))?,
        includes_forbidden,
    ))
}

/// A pagination cursor: the sort values and key of a page's last row.
struct PageCursor {
    values: Vec<FieldValue<'static>>,
    key: [String; 3],
}

impl PageCursor {
    fn decode(encoded: &str) -> Result<PageCursor, InvalidQuery> {
        let invalid_cursor = || {
            InvalidQuery(
                "after is not a valid cursor: expected the 'next' value of a previous page".into(),
            )
        };
        let parts: (Vec<serde_json::Value>, [String; 3]) =
            serde_json::from_str(encoded).map_err(|_| invalid_cursor())?;
        let (values, key) = parts;
        let values = values.iter().map(FieldValue::from_json).collect();
        Ok(PageCursor { values, key })
    }

    fn encode<R: ListRow>(tables: &ListingTables, sort: &SortOrder<R>, row: &R) -> String {
        let mut writer = JsonWriter::new();
        writer.array(|it| {
            it.array(|it| {
                for value in sort.values(tables, row) {
                    value.write_json(it);
                }
            });
            it.array(|it| row.key().iter().for_each(|part| it.string(part)));
        });
        writer.finish()
    }

    fn precedes<R: ListRow>(&self, tables: &ListingTables, sort: &SortOrder<R>, row: &R) -> bool {
        let order = sort.compare_to_values(tables, row, &self.values);
        let key = || row.key().cmp(&self.key.each_ref().map(String::as_str));
        order.then_with(key).is_gt()
    }
}

/// Builds the requested page for one row type.
///
/// # Errors
/// The query is invalid.
pub(crate) fn build_page<R: ListRow>(
    tables: &ListingTables,
    approver: &Approver,
    query: &PageQuery,
) -> Result<ListPage, InvalidQuery> {
    build_page_of(R::all(tables), tables, approver, query)
}

fn build_page_of<'a, R: ListRow>(
    rows: impl Iterator<Item = &'a R>,
    tables: &'a ListingTables,
    approver: &Approver,
    query: &PageQuery,
) -> Result<ListPage, InvalidQuery> {
    let filter = RowFilter::<R>::parse(&query.filter, tables.timestamp)?;
    let (columns, includes_forbidden) = parse_columns::<R>(&query.columns)?;
    let mut total = 0;
    let visible = rows.filter(|it| it.is_visible(tables, approver));
    let counted = visible.inspect(|_| total += 1);
    let matching = counted.filter(|it| filter.matches(tables, it));
    if !query.group.is_empty() {
        let group = parse_fields::<R>("group", &query.group)?;
        let page = build_grouped_page(tables, matching, &group, &columns, query)?;
        return Ok(ListPage { total, ..page });
    }
    let sort = match query.sort.as_str() {
        "" => SortOrder::<R>::parse(R::DEFAULT_SORT)?,
        order => SortOrder::parse(order)?,
    };
    let after = query.after.as_deref().map(PageCursor::decode).transpose()?;
    // Select one extra row to detect whether there is a next page.
    let end = query.offset.saturating_add(query.limit);
    let mut top_k = TopK::new(tables, &sort, end.saturating_add(1));
    let mut matched = 0;
    for row in matching {
        matched += 1;
        if after
            .as_ref()
            .is_none_or(|it| it.precedes(tables, &sort, row))
        {
            top_k.push(row);
        }
    }
    let mut rows = top_k.into_sorted();
    let has_more = rows.len() > end;
    rows.truncate(end);
    let rows = rows.get(query.offset..).unwrap_or_default();
    let next = rows.last().filter(|_| has_more);
    let mut page_bytes = 0;
    Ok(ListPage {
        next: next.map(|it| PageCursor::encode(tables, &sort, *it)),
        rows: rows
            .iter()
            .map(|row| {
                let forbidden = if includes_forbidden {
                    forbidden_actions(tables, approver, *row)
                } else {
                    Vec::new()
                };
                let columns = columns.iter().copied();
                render_page_row(tables, *row, columns, &forbidden, &mut page_bytes)
            })
            .collect(),
        matched,
        total,
    })
}

/// Rows that have equal values in the `group` fields.
struct RowGroup<'a, R> {
    count: usize,
    since: f64,
    newest: &'a R,
    /// `None` unless the rows are tasks.
    sums: Option<TaskSums<'a>>,
}

fn build_grouped_page<'a, R: ListRow>(
    tables: &'a ListingTables,
    rows: impl Iterator<Item = &'a R>,
    group_by: &[&'static ListField<R>],
    columns: &[&'static ListField<R>],
    query: &PageQuery,
) -> Result<ListPage, InvalidQuery> {
    let since = R::FIELDS.iter().find(|it| it.name == "since");
    let mut groups: BTreeMap<Vec<String>, RowGroup<'_, R>> = BTreeMap::new();
    for row in rows {
        let values = group_by.iter().map(|it| {
            let mut writer = JsonWriter::new();
            (it.get)(tables, row).write_json(&mut writer);
            writer.finish()
        });
        let time = match since.map(|it| (it.get)(tables, row)) {
            Some(FieldValue::Number(time)) => time,
            _ => 0.0,
        };
        let group = groups.entry(values.collect()).or_insert(RowGroup {
            count: 0,
            since: time,
            newest: row,
            sums: None,
        });
        group.count += 1;
        if let Some(task) = row.as_task() {
            group.sums.get_or_insert_default().add(tables, task);
        }
        if time > group.since {
            (group.since, group.newest) = (time, row);
        }
    }
    let matched = groups.len();
    let mut groups: Vec<_> = groups.into_iter().collect();
    match query.sort.as_str() {
        "" | "-count" => groups.sort_by_key(|(_, it)| std::cmp::Reverse(it.count)),
        "count" => groups.sort_by_key(|(_, it)| it.count),
        "since" => groups.sort_by(|(_, left), (_, other)| left.since.total_cmp(&other.since)),
        "-since" => groups.sort_by(|(_, left), (_, other)| other.since.total_cmp(&left.since)),
        other => {
            let name = other.strip_prefix('-').unwrap_or(other);
            let names = R::GROUP_SUMS;
            let Some(index) = names.iter().position(|it| *it == name) else {
                let names = [&["count", "since"][..], names].concat().join(", ");
                return Err(InvalidQuery(format!(
                    "sort is {other:?}: expected one of {names}, with an optional '-', when 'group' is set"
                )));
            };
            let value = |group: &RowGroup<'_, R>| {
                let sum = group.sums.as_ref().and_then(|it| it.values()[index]);
                sum.map_or(FieldValue::Null, FieldValue::Number)
            };
            groups
                .sort_by(|(_, left), (_, right)| value(left).compare(&value(right), name != other));
        }
    }
    let mut page_bytes = 0;
    let selected = groups.iter().skip(query.offset).take(query.limit);
    let rows = selected.map(|(values, group)| {
        let mut writer = JsonWriter::new();
        writer.object(|it| {
            it.string_field("key", &values.join("/"));
            for (field, value) in group_by
                .iter()
                .zip(values)
                .filter(|(_, value)| *value != "null")
            {
                it.key(field.name).raw(value);
            }
            it.integer_field("count", group.count as u64);
            if group.since > 0.0 {
                it.double_field("since", group.since);
            }
            let sums = group.sums.iter().flat_map(TaskSums::values);
            for (name, sum) in R::GROUP_SUMS.iter().zip(sums) {
                // A field that the rows are grouped by keeps its own value.
                if let Some(sum) = sum.filter(|_| group_by.iter().all(|it| it.name != *name)) {
                    it.double_field(name, sum);
                }
            }
            let columns = columns.iter().copied();
            let newest = render_page_row(tables, group.newest, columns, &[], &mut page_bytes);
            it.key("newest").raw(&newest.json);
        });
        RenderedRow {
            key: values.join("/"),
            json: writer.finish(),
        }
    });
    Ok(ListPage {
        rows: rows.collect(),
        matched,
        ..ListPage::default()
    })
}

/// Builds a page of the history events in `tables`.
///
/// # Errors
/// The query is invalid for history events.
pub fn build_history_page(
    tables: &ListingTables,
    approver: &Approver,
    query: &PageQuery,
) -> Result<ListPage, InvalidQuery> {
    build_page::<std::sync::Arc<HistoryEvent>>(tables, approver, query)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::View;
    use tepui_master_machine::model::wire;
    use tepui_protocol::log;
    use tepui_state::ClusterState;

    /// Builds tables with one framework, whose tasks have the given names, states and memory in MB.
    fn tables_with_tasks(tasks: &[(&str, wire::TaskState, f64)]) -> ListingTables {
        let mut state = ClusterState::new();
        let mut apply = |kind| {
            let operation = log::Operation { kind: Some(kind) };
            state.apply(&operation).unwrap();
        };
        let framework = log::Framework {
            framework_id: "F".into(),
            ..Default::default()
        };
        apply(log::operation::Kind::PutFramework(Box::new(
            log::PutFramework {
                framework: Some(framework),
            },
        )));
        for (index, (name, state, mem)) in tasks.iter().enumerate() {
            let task = log::Task {
                framework_id: "F".into(),
                task_id: format!("{name}.{index}"),
                name: (*name).into(),
                state: *state as i32,
                wall_launched: index as f64 + 1.0,
                resources: vec![wire::Resource {
                    name: "mem".into(),
                    scalar: Some(wire::value::Scalar { value: *mem }),
                    ..Default::default()
                }],
                ..Default::default()
            };
            apply(log::operation::Kind::LaunchTask(Box::new(
                log::LaunchTask {
                    task: Some(task),
                    ..Default::default()
                },
            )));
        }
        ListingTables::new(Arc::new(View::new(state)), Default::default(), None)
    }

    fn query_tasks(tables: &ListingTables, query: &str) -> Result<ListPage, InvalidQuery> {
        let page_query = PageQuery::parse(Some(query))?;
        ListKind::Tasks.build_page(tables, &Approver::default(), &page_query)
    }

    fn ids(page: &ListPage) -> Vec<String> {
        let rows = page.rows.iter();
        let id = |row: &RenderedRow| {
            let json: serde_json::Value = serde_json::from_str(&row.json).unwrap();
            json["id"].as_str().unwrap().to_owned()
        };
        rows.map(id).collect()
    }

    #[test]
    fn cursor_pagination_returns_every_row_once() {
        use wire::TaskState::{TaskKilling, TaskRunning};
        let tasks: Vec<_> = (0..25)
            .map(|index| match index % 3 {
                0 => ("web", TaskKilling, 1.0),
                _ => ("db", TaskRunning, f64::from(index % 5)),
            })
            .collect();
        let tables = tables_with_tasks(&tasks);
        for sort in ["", "mem", "-mem,state", "state", "name,-since"] {
            let all = ids(&query_tasks(&tables, &format!("sort={sort}")).unwrap());
            assert_eq!(all.len(), 25);
            let (mut paged, mut after) = (Vec::new(), String::new());
            loop {
                let escaped = after.replace('"', "%22").replace('+', "%2B");
                let query = format!("sort={sort}&limit=4&after={escaped}");
                let page = query_tasks(&tables, &query).unwrap();
                assert_eq!(page.matched, 25);
                paged.extend(ids(&page));
                match page.next {
                    Some(next) => after = next,
                    None => break,
                }
            }
            assert_eq!(paged, all, "{sort}");
            let skipped = query_tasks(&tables, &format!("sort={sort}&offset=7&limit=3")).unwrap();
            assert_eq!(ids(&skipped), all[7..10], "{sort}");
        }
    }

    #[test]
    fn rows_are_filtered_and_counted() {
        use wire::TaskState::{TaskRunning, TaskStaging};
        let tables = tables_with_tasks(&[
            ("web", TaskRunning, 2048.0),
            ("web", TaskStaging, 100.0),
            ("db", TaskRunning, 4096.0),
        ]);
        for (filter, expected) in [
            ("state=running", 2),
            ("state=TASK_RUNNING mem>3G", 1),
            ("WEB", 2),
            ("web state!=staging", 1),
            ("mem<=100", 1),
            ("over=false", 3),
            ("nothing", 0),
        ] {
            let page =
                query_tasks(&tables, &format!("where={}", filter.replace(' ', "+"))).unwrap();
            assert_eq!((page.matched, page.total), (expected, 3), "{filter}");
        }
        let page = query_tasks(&tables, "group=name").unwrap();
        assert_eq!((page.matched, page.total), (2, 3));
        assert!(page.rows[0].json.contains(r#""name":"web","count":2"#));
    }

    #[test]
    fn query_errors_name_the_parameter() {
        let tables = tables_with_tasks(&[]);
        for (query, expected) in [
            ("limit=many", "limit is \"many\""),
            ("limit=1001", "at most 1000"),
            ("offset=100001", "at most 100000"),
            ("sort=id,name,state,since,mem", "at most 4"),
            ("where=colour=red", "where: unknown field \"colour\""),
            ("sort=-colour", "sort: unknown field \"colour\""),
            ("columns=colour", "columns: unknown field"),
            ("group=name&sort=host", "when 'group' is set"),
            ("after=x", "after is not"),
        ] {
            let error = query_tasks(&tables, query).unwrap_err().0;
            assert!(error.contains(expected), "{error}");
        }
    }
}
