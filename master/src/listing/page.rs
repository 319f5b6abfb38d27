//! Picks the rows of a page and writes them.

use super::{
    top_k::First,
    query::{Filter, Sort, Unclear, fields},
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{Listed, Tables},
    value::{Field, Value},
};
use crate::{render::json::Writer, view::authorization::Sight};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::offer::Offer;
use tepui_server::routing::parameter;

/// Rows of a page when nothing is said.
const LIMIT: usize = 100;
/// Rows of a page at most.
const MOST: usize = 1000;
/// Rows before a page at most: they are put in order, too.
const FARTHEST: usize = 100_000;

/// What there are lists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    Agents,
    Tasks,
    Frameworks,
    Roles,
    Offers,
}

impl List {
    pub(crate) const ALL: [(&'static str, List); 5] = [
        ("agents", List::Agents),
        ("tasks", List::Tasks),
        ("frameworks", List::Frameworks),
        ("roles", List::Roles),
        ("offers", List::Offers),
    ];

    /// The list of a name.
    pub(crate) fn named(name: &str) -> Option<List> {
        let found = List::ALL.iter().find(|(it, _)| *it == name);
        found.map(|(_, list)| *list)
    }

    /// The page that is asked for.
    ///
    /// # Errors
    /// What is asked for cannot be understood.
    pub(crate) fn page(
        self,
        tables: &Tables,
        sight: &Sight,
        asked: &Asked,
    ) -> Result<Page, Unclear> {
        match self {
            List::Agents => page::<AgentRow>(tables, sight, asked),
            List::Tasks => page::<TaskRow>(tables, sight, asked),
            List::Frameworks => page::<FrameworkRow>(tables, sight, asked),
            List::Roles => page::<RoleRow>(tables, sight, asked),
            List::Offers => page::<Arc<Offer>>(tables, sight, asked),
        }
    }
}

/// The parameters of a page, as docs/web-api.md has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) filter: String,
    sort: String,
    columns: String,
    group: String,
    after: Option<String>,
    offset: usize,
    limit: usize,
}

impl Asked {
    /// # Errors
    /// A number that is none.
    pub(crate) fn read(query: Option<&str>) -> Result<Asked, Unclear> {
        let text = |name| parameter(query, name).unwrap_or_default();
        let number = |name, default| match text(name) {
            none if none.is_empty() => Ok(default),
            some => some
                .parse::<usize>()
                .map_err(|_| Unclear(format!("{name} is {some:?}: expected a number, 0 or more"))),
        };
        let limit = number("limit", LIMIT)?;
        if limit > MOST {
            return Err(Unclear(format!(
                "limit is {limit}: expected at most {MOST}; 'after' has the next page"
            )));
        }
        let offset = number("offset", 0)?;
        if offset > FARTHEST {
            return Err(Unclear(format!(
                "offset is {offset}: expected at most {FARTHEST}; 'after' leads further"
            )));
        }
        Ok(Asked {
            filter: text("where"),
            sort: text("sort"),
            columns: text("columns"),
            group: text("group"),
            after: parameter(query, "after").filter(|it| !it.is_empty()),
            offset,
            limit,
        })
    }
}

/// One row of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: String,
    pub(crate) json: String,
}

/// Bytes of a page, beyond which its rows have only their short fields: labels can make a row of any length.
const MAX_BYTES: usize = 4 << 20;
/// Bytes of such a field: all ids are, and names.
const SHORT: usize = 1024;

/// A part of a list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Page {
    pub(crate) rows: Vec<Row>,
    /// Rows that the filter takes.
    pub(crate) matched: usize,
    /// Rows that the reader may see.
    pub(crate) total: usize,
    /// `after` of the next page, if there is one.
    pub(crate) next: Option<String>,
}

/// A row's key in one piece.
pub(crate) fn key<R: Listed>(row: &R) -> String {
    let parts = row.key().into_iter().filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("/")
}

/// The column of what cannot be done to a row. It is no field: it depends on who asks.
const FORBIDDEN: &str = "forbidden";

/// A row as JSON, with these fields of it.
pub(crate) fn write<'a, R: Listed>(
    tables: &Tables,
    row: &R,
    fields: impl IntoIterator<Item = &'a Field<R>>,
) -> Row {
    write_with(tables, row, fields, &[], &mut 0)
}

/// The same with what is forbidden. `before` counts the bytes of a page: once there are many, a row has its short
/// fields alone.
fn write_with<'a, R: Listed>(
    tables: &Tables,
    row: &R,
    fields: impl IntoIterator<Item = &'a Field<R>>,
    forbidden: &[&str],
    before: &mut usize,
) -> Row {
    let has_room = *before < MAX_BYTES;
    let key = key(row);
    let mut writer = Writer::new();
    writer.object(|it| {
        it.string_field("key", &key);
        for field in fields {
            let value = (field.get)(tables, row);
            if value != Value::Nothing && (has_room || is_short(&value)) {
                value.write(it.key(field.name));
            }
        }
        if !forbidden.is_empty() {
            it.array_field(FORBIDDEN, |it| {
                forbidden.iter().for_each(|act| it.string(act))
            });
        }
    });
    let json = writer.finish();
    *before += json.len();
    Row { key, json }
}

fn is_short(value: &Value<'_>) -> bool {
    let mut writer = Writer::new();
    value.write(&mut writer);
    writer.finish().len() <= SHORT
}

/// What a reader may not do to a row, by the names that access rules have for it.
fn forbidden<R: Listed>(tables: &Tables, sight: &Sight, row: &R) -> Vec<&'static str> {
    let (acts, object) = row.acts(tables);
    let forbidden = acts.iter().filter(|act| sight.forbids(**act, object));
    forbidden.map(|act| act.row().key).collect()
}

/// What `columns` says: fields, and whether [`FORBIDDEN`] is one of them.
fn columns<R: Listed>(text: &str) -> Result<(Vec<&'static Field<R>>, bool), Unclear> {
    if text.is_empty() {
        return Ok((R::FIELDS.iter().collect(), true));
    }
    let is_forbidden = |name: &&str| name.trim() == FORBIDDEN;
    let own: Vec<&str> = text.split(',').filter(|it| !is_forbidden(it)).collect();
    let asks = text.split(',').any(|it| is_forbidden(&it));
    Ok((fields::<R>("columns", &own.join(","))?, asks))
}

/// Where a page ended: what its last row was sorted by, and its key.
struct Cursor {
    values: Vec<Value<'static>>,
    key: [String; 3],
}

impl Cursor {
    fn read(text: &str) -> Result<Cursor, Unclear> {
        let unclear = || Unclear("after is not what 'next' of a page before said".into());
        let parts: (Vec<serde_json::Value>, [String; 3]) =
            serde_json::from_str(text).map_err(|_| unclear())?;
        let (values, key) = parts;
        let values = values.iter().map(Value::read).collect();
        Ok(Cursor { values, key })
    }

    fn write<R: Listed>(tables: &Tables, sort: &Sort<R>, row: &R) -> String {
        let mut writer = Writer::new();
        writer.array(|it| {
            it.array(|it| {
                for value in sort.values(tables, row) {
                    value.write(it);
                }
            });
            it.array(|it| row.key().iter().for_each(|part| it.string(part)));
        });
        writer.finish()
    }

    fn is_before<R: Listed>(&self, tables: &Tables, sort: &Sort<R>, row: &R) -> bool {
        let order = sort.against(tables, row, &self.values);
        let key = || row.key().cmp(&self.key.each_ref().map(String::as_str));
        order.then_with(key).is_gt()
    }
}

/// The page of one kind of rows.
///
/// # Errors
/// What is asked for cannot be understood.
pub(crate) fn page<R: Listed>(
    tables: &Tables,
    sight: &Sight,
    asked: &Asked,
) -> Result<Page, Unclear> {
    let filter = Filter::<R>::read(&asked.filter, tables.at)?;
    let (columns, asks_forbidden) = columns::<R>(&asked.columns)?;
    let mut total = 0;
    let seen = R::all(tables).filter(|it| it.is_seen(tables, sight));
    let counted = seen.inspect(|_| total += 1);
    let taken = counted.filter(|it| filter.takes(tables, it));
    if !asked.group.is_empty() {
        let group = fields::<R>("group", &asked.group)?;
        let page = groups(tables, taken, &group, &columns, asked)?;
        return Ok(Page { total, ..page });
    }
    let sort = match asked.sort.as_str() {
        "" => Sort::<R>::read(R::ORDER)?,
        some => Sort::read(some)?,
    };
    let after = asked.after.as_deref().map(Cursor::read).transpose()?;
    // One more tells whether the list goes on.
    let end = asked.offset.saturating_add(asked.limit);
    let mut first = First::new(tables, &sort, end.saturating_add(1));
    let mut matched = 0;
    for row in taken {
        matched += 1;
        if after
            .as_ref()
            .is_none_or(|it| it.is_before(tables, &sort, row))
        {
            first.add(row);
        }
    }
    let mut rows = first.finish();
    let goes_on = rows.len() > end;
    rows.truncate(end);
    let rows = rows.get(asked.offset..).unwrap_or_default();
    let next = rows.last().filter(|_| goes_on);
    let mut bytes = 0;
    Ok(Page {
        next: next.map(|it| Cursor::write(tables, &sort, *it)),
        rows: rows
            .iter()
            .map(|row| {
                let forbidden = match asks_forbidden {
                    true => forbidden(tables, sight, *row),
                    false => Vec::new(),
                };
                let columns = columns.iter().copied();
                write_with(tables, *row, columns, &forbidden, &mut bytes)
            })
            .collect(),
        matched,
        total,
    })
}

/// Rows that have the same in some fields.
struct Group<'a, R> {
    count: usize,
    since: f64,
    newest: &'a R,
}

fn groups<'a, R: Listed>(
    tables: &'a Tables,
    rows: impl Iterator<Item = &'a R>,
    by: &[&'static Field<R>],
    columns: &[&'static Field<R>],
    asked: &Asked,
) -> Result<Page, Unclear> {
    let since = R::FIELDS.iter().find(|it| it.name == "since");
    let mut groups: BTreeMap<Vec<String>, Group<'_, R>> = BTreeMap::new();
    for row in rows {
        let texts = by.iter().map(|it| {
            let mut writer = Writer::new();
            (it.get)(tables, row).write(&mut writer);
            writer.finish()
        });
        let time = match since.map(|it| (it.get)(tables, row)) {
            Some(Value::Number(time)) => time,
            _ => 0.0,
        };
        let group = groups.entry(texts.collect()).or_insert(Group {
            count: 0,
            since: time,
            newest: row,
        });
        group.count += 1;
        if time > group.since {
            (group.since, group.newest) = (time, row);
        }
    }
    let matched = groups.len();
    let mut groups: Vec<_> = groups.into_iter().collect();
    match asked.sort.as_str() {
        "" | "-count" => groups.sort_by_key(|(_, it)| std::cmp::Reverse(it.count)),
        "count" => groups.sort_by_key(|(_, it)| it.count),
        "since" => groups.sort_by(|(_, one), (_, other)| one.since.total_cmp(&other.since)),
        "-since" => groups.sort_by(|(_, one), (_, other)| other.since.total_cmp(&one.since)),
        other => {
            return Err(Unclear(format!(
                "sort is {other:?}: expected count, -count, since or -since beside 'group'"
            )));
        }
    }
    let mut bytes = 0;
    let shown = groups.iter().skip(asked.offset).take(asked.limit);
    let rows = shown.map(|(texts, group)| {
        let mut writer = Writer::new();
        writer.object(|it| {
            it.string_field("key", &texts.join("/"));
            for (field, text) in by.iter().zip(texts).filter(|(_, text)| *text != "null") {
                it.key(field.name).raw(text);
            }
            it.integer_field("count", group.count as u64);
            if group.since > 0.0 {
                it.double_field("since", group.since);
            }
            let columns = columns.iter().copied();
            let newest = write_with(tables, group.newest, columns, &[], &mut bytes);
            it.key("newest").raw(&newest.json);
        });
        Row {
            key: texts.join("/"),
            json: writer.finish(),
        }
    });
    Ok(Page {
        rows: rows.collect(),
        matched,
        ..Page::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::View;
    use tepui_master_machine::model::{log, wire};
    use tepui_state::ClusterState;

    /// Tasks of a framework: their names, states and megabytes.
    fn cluster(tasks: &[(&str, wire::TaskState, f64)]) -> Tables {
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
        for (at, (name, state, mem)) in tasks.iter().enumerate() {
            let task = log::Task {
                framework_id: "F".into(),
                task_id: format!("{name}.{at}"),
                name: (*name).into(),
                state: *state as i32,
                wall_launched: at as f64 + 1.0,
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
        Tables::new(Arc::new(View::birth(state)), Default::default(), None)
    }

    fn ask(tables: &Tables, query: &str) -> Result<Page, Unclear> {
        let asked = Asked::read(Some(query))?;
        List::Tasks.page(tables, &Sight::default(), &asked)
    }

    fn ids(page: &Page) -> Vec<String> {
        let rows = page.rows.iter();
        let id = |row: &Row| {
            let json: serde_json::Value = serde_json::from_str(&row.json).unwrap();
            json["id"].as_str().unwrap().to_owned()
        };
        rows.map(id).collect()
    }

    #[test]
    fn pages_follow_one_another_without_gaps() {
        use wire::TaskState::{TaskKilling, TaskRunning};
        let tasks: Vec<_> = (0..25)
            .map(|at| match at % 3 {
                0 => ("web", TaskKilling, 1.0),
                _ => ("db", TaskRunning, f64::from(at % 5)),
            })
            .collect();
        let tables = cluster(&tasks);
        for sort in ["", "mem", "-mem,state", "state", "name,-since"] {
            let all = ids(&ask(&tables, &format!("sort={sort}")).unwrap());
            assert_eq!(all.len(), 25);
            let (mut found, mut after) = (Vec::new(), String::new());
            loop {
                let escaped = after.replace('"', "%22").replace('+', "%2B");
                let query = format!("sort={sort}&limit=4&after={escaped}");
                let page = ask(&tables, &query).unwrap();
                assert_eq!(page.matched, 25);
                found.extend(ids(&page));
                match page.next {
                    Some(next) => after = next,
                    None => break,
                }
            }
            assert_eq!(found, all, "{sort}");
            let skipped = ask(&tables, &format!("sort={sort}&offset=7&limit=3")).unwrap();
            assert_eq!(ids(&skipped), all[7..10], "{sort}");
        }
    }

    #[test]
    fn rows_are_filtered_and_counted() {
        use wire::TaskState::{TaskRunning, TaskStaging};
        let tables = cluster(&[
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
            let page = ask(&tables, &format!("where={}", filter.replace(' ', "+"))).unwrap();
            assert_eq!((page.matched, page.total), (expected, 3), "{filter}");
        }
        let page = ask(&tables, "group=name").unwrap();
        assert_eq!((page.matched, page.total), (2, 3));
        assert!(page.rows[0].json.contains(r#""name":"web","count":2"#));
    }

    #[test]
    fn what_is_unclear_names_the_parameter() {
        let tables = cluster(&[]);
        for (query, expected) in [
            ("limit=many", "limit is \"many\""),
            ("limit=1001", "at most 1000"),
            ("offset=100001", "at most 100000"),
            ("sort=id,name,state,since,mem", "at most 4"),
            ("where=colour=red", "where: there is no field \"colour\""),
            ("sort=-colour", "sort: there is no field \"colour\""),
            ("columns=colour", "columns: there is no field"),
            ("group=name&sort=mem", "beside 'group'"),
            ("after=x", "after is not"),
        ] {
            let problem = ask(&tables, query).unwrap_err().0;
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
