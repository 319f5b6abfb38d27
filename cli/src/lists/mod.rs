//! List commands, built on the list API in docs/reference/web-api.md. The master does the filtering, sorting
//! and counting.
//!
//! [`columns`] defines the columns of each list, [`pages`] fetches rows, and [`live`] streams
//! changes. All list commands share [`ListOptions`].

pub(crate) mod columns;
pub(crate) mod live;
pub(crate) mod pages;
pub(crate) mod watch;

use crate::{
    Context,
    output::{self, JsonArrayWriter, TableStyle},
};
use anyhow::Result;
use columns::ListSpec;
use pages::{ListQuery, Paginator};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
};
use tepui_operator_api::{Api, text};

/// Maximum number of rows printed to a terminal unless `--limit` is given.
const DEFAULT_TERMINAL_LIMIT: usize = 1000;

/// Options shared by all list commands.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "List options")]
pub(crate) struct ListOptions {
    /// Show only rows that match all conditions, such as "state=failed since<10m name~web"
    #[arg(long = "where", value_name = "CONDITIONS")]
    pub(crate) filter: Option<String>,
    /// Fields to sort by; prefix a field with "-" for descending order
    #[arg(long, value_name = "FIELD,...", allow_hyphen_values = true)]
    pub(crate) sort: Option<String>,
    /// Fields to show; valid fields are listed in the error for an unknown field, and in
    /// /manual/docs/reference/web-api.md on a master
    #[arg(long, value_name = "FIELD,...")]
    pub(crate) columns: Option<String>,
    /// Maximum number of rows to print
    #[arg(long, value_name = "ROWS")]
    pub(crate) limit: Option<usize>,
    /// Print only IDs, one per line
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Watch for changes: redraw the table on a terminal, otherwise print one JSON object per
    /// change
    #[arg(short, long)]
    pub(crate) watch: bool,
}

impl ListOptions {
    /// Builds the list query. Terminated objects are excluded unless `all` is set or the filter has
    /// a condition on `state` or `over`.
    pub(crate) fn to_query(&self, list: &ListSpec, all: bool, json: bool) -> ListQuery {
        let user_filter = self.filter.as_deref().unwrap_or_default();
        let filter = if all || overrides_default_filter(user_filter) {
            user_filter.to_owned()
        } else {
            format!("{} {user_filter}", list.live_filter)
                .trim()
                .to_owned()
        };
        let columns = match &self.columns {
            _ if self.quiet => list.id_field.to_owned(),
            Some(requested) => requested.clone(),
            None if json => String::new(),
            // A master of an earlier release rejects a request for `conditions`.
            None if list.path == columns::AGENTS.path => String::new(),
            None => list.required_fields(),
        };
        ListQuery {
            path: list.path,
            filter,
            sort: self.sort.clone().unwrap_or_default(),
            columns,
            extra_params: Vec::new(),
            is_from_flags: true,
        }
    }

    /// Returns the message for an empty list, with a hint about `--all` if it applies.
    pub(crate) fn empty_message(&self, list: &ListSpec, all: bool) -> String {
        match (&self.filter, all || list.live_filter.is_empty()) {
            (Some(_), _) => format!("no {}s match the filter", list.singular),
            (None, true) => format!("no {}s found", list.singular),
            (None, false) => {
                format!(
                    "no {}s found; use --all to include terminated ones",
                    list.singular
                )
            }
        }
    }

    /// Returns the headings and cells for `rows`, honoring `--columns`.
    pub(crate) fn table_cells(
        &self,
        list: &ListSpec,
        rows: &[Value],
    ) -> (Vec<String>, Vec<Vec<String>>) {
        let Some(columns) = &self.columns else {
            let headings = list.columns.iter().map(|it| it.heading.to_owned());
            let cells = |row| list.columns.iter().map(|it| (it.show)(row)).collect();
            return (headings.collect(), rows.iter().map(cells).collect());
        };
        let names: Vec<&str> = columns.split(',').map(str::trim).collect();
        let headings = names.iter().map(|it| it.replace('_', " ").to_uppercase());
        let cells = |row: &Value| {
            names
                .iter()
                .map(|it| columns::format_field(row, it))
                .collect()
        };
        (headings.collect(), rows.iter().map(cells).collect())
    }
}

/// Returns whether `filter` replaces the default filter, which excludes terminated objects.
pub(crate) fn overrides_default_filter(filter: &str) -> bool {
    ["state", "over"].iter().any(|it| filters_on(filter, it))
}

/// Returns whether `filter` has a condition on `field`.
fn filters_on(filter: &str, field: &str) -> bool {
    filter.split_whitespace().any(|word| {
        let rest = word.strip_prefix(field);
        rest.is_some_and(|it| it.starts_with(['=', '!', '~']))
    })
}

/// Fetches the non-terminated rows that match `condition`, such as the tasks of one agent.
pub(crate) async fn fetch_related(
    context: &Context,
    api: &Api,
    list: &ListSpec,
    condition: String,
) -> Result<Vec<Value>> {
    let options = ListOptions {
        filter: Some(condition),
        ..ListOptions::default()
    };
    let mut query = options.to_query(list, false, context.json);
    query.is_from_flags = false;
    query.fetch_all(api).await
}

/// Prints related rows as a table below an object's details.
pub(crate) fn print_related(list: &ListSpec, rows: &[Value]) -> Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    let (headings, cells) = ListOptions::default().table_cells(list, rows);
    output::print_line(format_args!(""))?;
    let table = output::render_table(&TableStyle::for_stdout(), headings, cells);
    Ok(output::print_lines(&table)?)
}

/// Prints a list, or follows it with `--watch`.
pub(crate) async fn print_list(
    context: &Context,
    list: &'static ListSpec,
    options: &ListOptions,
    all: bool,
) -> Result<()> {
    let query = options.to_query(list, all, context.json);
    if options.watch {
        return watch::watch(context, list, options, query).await;
    }
    let is_terminal = io::stdout().is_terminal();
    let max_rows = match (options.limit, is_terminal && !context.json) {
        (Some(limit), _) => limit,
        (None, true) => DEFAULT_TERMINAL_LIMIT,
        (None, false) => usize::MAX,
    };
    let mut pages = Paginator::new(context.api()?, query);
    let mut seen = 0;
    let mut table = Vec::new();
    let mut json = JsonArrayWriter::default();
    while seen < max_rows {
        let rows = pages.next_page(max_rows - seen).await?;
        if rows.is_empty() {
            break;
        }
        seen += rows.len();
        match (options.quiet, context.json) {
            (true, _) => print_ids(list, &rows)?,
            // Write each page as it arrives; the whole list may be too large to buffer.
            (false, true) => json.write_rows(&rows)?,
            (false, false) => table.extend(rows),
        }
    }
    match (options.quiet, context.json) {
        (true, _) => {}
        (false, true) => json.finish()?,
        (false, false)
            if table.is_empty() && output::report_empty(&options.empty_message(list, all)) => {}
        (false, false) => {
            let (headings, cells) = options.table_cells(list, &table);
            output::print_lines(&output::render_table(
                &TableStyle::for_stdout(),
                headings,
                cells,
            ))?;
        }
    }
    if options.limit.is_none() && pages.matched > seen {
        let remaining = output::format_count(pages.matched - seen, "more row");
        eprintln!(
            "tepui: {remaining} not shown; filter with --where, or use --limit={} to show all",
            pages.matched
        );
    }
    Ok(())
}

/// Prints the ID of each row.
fn print_ids(list: &ListSpec, rows: &[Value]) -> Result<()> {
    for row in rows {
        output::print_line(format_args!("{}", text(row, list.id_field)))?;
    }
    Ok(())
}

/// Joins field names with commas and removes duplicates, for the `columns` query parameter.
fn join_unique<'a>(fields: impl Iterator<Item = &'a str>) -> String {
    let mut seen = BTreeSet::new();
    let fields: Vec<&str> = fields.filter(|it| seen.insert(*it)).collect();
    fields.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use columns::TASKS;

    #[test]
    fn default_filter_hides_terminated_unless_overridden() {
        for (filter, all, expected) in [
            (None, false, TASKS.live_filter),
            (None, true, ""),
            (Some("name~web"), true, "name~web"),
            (
                Some("state=failed since<10m"),
                false,
                "state=failed since<10m",
            ),
            (Some("over=true"), false, "over=true"),
        ] {
            let options = ListOptions {
                filter: filter.map(str::to_owned),
                ..ListOptions::default()
            };
            assert_eq!(options.to_query(&TASKS, all, false).filter, expected);
        }
        let options = ListOptions {
            filter: Some("statement".into()),
            ..ListOptions::default()
        };
        let filter = options.to_query(&TASKS, false, false).filter;
        assert_eq!(filter, format!("{} statement", TASKS.live_filter));
    }

    #[test]
    fn query_requests_only_displayed_columns() {
        let mut options = ListOptions::default();
        let columns = |it: &ListOptions, json| it.to_query(&TASKS, true, json).columns;
        assert!(columns(&options, false).starts_with("id,state,"));
        assert_eq!(columns(&options, true), "");
        options.columns = Some("id, host".into());
        assert_eq!(columns(&options, true), "id, host");
        let row = serde_json::json!({ "id": "a", "host": "h" });
        let cells = (
            vec!["ID".into(), "HOST".into()],
            vec![vec!["a".into(), "h".into()]],
        );
        assert_eq!(options.table_cells(&TASKS, &[row]), cells);
        options.quiet = true;
        assert_eq!(columns(&options, false), "id");
    }
}
