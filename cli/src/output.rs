//! Table and JSON output.
//!
//! The reader of standard output may exit early, as `head` does. Output therefore goes through
//! [`print_line`], whose broken-pipe error ends the command silently.
//!
//! On a terminal, or if `COLUMNS` is set, tables are fitted to that width: IDs are shortened to
//! forms that every command accepts (see `ids`), and the last column wraps. Otherwise nothing is
//! shortened.

use crate::{Context, ids, time_format};
use comfy_table::{Attribute, Cell, Color, ColumnConstraint, ContentArrangement, Table, presets};
use serde::Serialize;
use serde_json::Value;
use std::{
    fmt,
    io::{self, IsTerminal, Write},
};
use tepui_framework_machine::Timestamp;
use tepui_operator_api::text;

/// Width assumed if the terminal does not report one.
const DEFAULT_TERMINAL_WIDTH: usize = 80;
/// Columns are not shrunk below this width.
const MIN_COLUMN_WIDTH: usize = 9;
/// Width reserved for the last column so that it stays readable.
const MIN_LAST_COLUMN_WIDTH: usize = 20;
/// Total horizontal padding of a cell.
const CELL_PADDING: usize = 2;

/// A table column: its heading and a function that renders a row's cell.
pub(crate) type TableColumn<Row = Value> = (&'static str, fn(&Row) -> String);

/// Writes a line to standard output.
///
/// # Errors
/// The pipe is closed, or the disk is full.
pub(crate) fn print_line(text: fmt::Arguments<'_>) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_fmt(text)?;
    stdout.write_all(b"\n")?;
    stdout.flush()
}

/// Like `println!`, but ignores write errors, for commands that must continue when standard output
/// is closed.
macro_rules! try_println {
    ($($text:tt)*) => {
        // The reader has gone away, so the line is not needed.
        drop($crate::output::print_line(format_args!($($text)*)))
    };
}
pub(crate) use try_println;

/// Prints the result of a command: `message`, or `result` with `--json`.
///
/// # Errors
/// See [`print_line`].
pub(crate) fn print_result(context: &Context, result: &Value, message: &str) -> anyhow::Result<()> {
    if context.json {
        print_line(format_args!("{result:#}"))?;
    } else {
        print_line(format_args!("{message}"))?;
    }
    Ok(())
}

/// Inserts bytes into a JSON object: as the string `name` if they are UTF-8, otherwise hex-encoded
/// as `<name>_hex`.
pub(crate) fn insert_bytes(result: &mut Value, name: &str, data: &[u8]) {
    match std::str::from_utf8(data) {
        Ok(text) => result[name] = text.into(),
        Err(_) => {
            let digits = |it: &u8| format!("{it:02x}");
            let text: String = data.iter().map(digits).collect();
            result[format!("{name}_hex").as_str()] = text.into();
        }
    }
}

/// Prints rows as a table, or as a JSON array with `--json`.
pub(crate) fn print_table<Row: Serialize>(
    context: &Context,
    rows: &[Row],
    columns: &[TableColumn<Row>],
) -> io::Result<()> {
    if context.json {
        let mut json = JsonArrayWriter::default();
        json.write_rows(rows)?;
        return json.finish();
    }
    print_text_table(rows, columns)
}

/// Prints rows as a table, regardless of `--json`.
pub(crate) fn print_text_table<Row>(rows: &[Row], columns: &[TableColumn<Row>]) -> io::Result<()> {
    let headings = columns.iter().map(|(heading, _)| (*heading).to_owned());
    let cells = |row| columns.iter().map(|(_, show)| show(row)).collect();
    let cells = rows.iter().map(cells).collect();
    print_lines(&render_table(
        &TableStyle::for_stdout(),
        headings.collect(),
        cells,
    ))
}

/// Reports an empty list on standard error. Returns whether the table can be omitted, which is true
/// only on a terminal: scripts may expect a header line to skip.
pub(crate) fn report_empty(message: &str) -> bool {
    eprintln!("tepui: {message}");
    io::stdout().is_terminal()
}

/// Like [`print_table`], but reports `empty_message` if there are no rows.
///
/// # Errors
/// See [`print_line`].
pub(crate) fn print_table_or<Row: Serialize>(
    context: &Context,
    rows: &[Row],
    columns: &[TableColumn<Row>],
    empty_message: &str,
) -> io::Result<()> {
    if rows.is_empty() && !context.json && report_empty(empty_message) {
        return Ok(());
    }
    print_table(context, rows, columns)
}

/// Writes a JSON array to standard output incrementally.
#[derive(Debug, Default)]
pub(crate) struct JsonArrayWriter {
    started: bool,
}

impl JsonArrayWriter {
    /// Appends rows to the array.
    ///
    /// # Errors
    /// See [`print_line`].
    pub(crate) fn write_rows(&mut self, rows: &[impl Serialize]) -> io::Result<()> {
        for row in rows {
            let separator = if self.started { ",\n  " } else { "[\n  " };
            self.started = true;
            let row = serde_json::to_string_pretty(row)?.replace('\n', "\n  ");
            write!(io::stdout().lock(), "{separator}{row}")?;
        }
        Ok(())
    }

    /// Closes the array.
    ///
    /// # Errors
    /// See [`print_line`].
    pub(crate) fn finish(self) -> io::Result<()> {
        print_line(format_args!("{}", if self.started { "\n]" } else { "[]" }))
    }
}

/// Prints aligned pairs of label and value, one per line, omitting empty values.
///
/// # Errors
/// See [`print_line`].
pub(crate) fn print_fields(fields: &[(&str, String)]) -> io::Result<()> {
    let label_width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, value) in fields.iter().filter(|(_, it)| !it.is_empty()) {
        print_line(format_args!("{name:label_width$}  {}", sanitize(value)))?;
    }
    Ok(())
}

/// Layout settings for a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TableStyle {
    /// Maximum width. With `None`, nothing is shortened.
    pub(crate) width: Option<usize>,
    pub(crate) colored: bool,
    /// Whether the last column may wrap onto further lines.
    pub(crate) wrap: bool,
}

impl TableStyle {
    /// Returns the style for standard output, based on the terminal, `COLUMNS` and `NO_COLOR`.
    pub(crate) fn for_stdout() -> TableStyle {
        let is_terminal = io::stdout().is_terminal();
        let columns_var = std::env::var("COLUMNS").ok();
        TableStyle {
            width: max_table_width(columns_var.as_deref(), is_terminal, Table::new().width()),
            colored: is_terminal && std::env::var_os("NO_COLOR").is_none(),
            wrap: true,
        }
    }
}

/// Writes lines to standard output.
///
/// # Errors
/// See [`print_line`].
pub(crate) fn print_lines(lines: &[String]) -> io::Result<()> {
    lines
        .iter()
        .try_for_each(|it| print_line(format_args!("{it}")))
}

/// Strips control characters from untrusted text to prevent terminal escape injection. Keeps
/// newlines and expands tabs.
pub(crate) fn sanitize(text: &str) -> String {
    let text = text.replace('\t', "    ");
    text.chars()
        .filter(|it| *it == '\n' || !it.is_control())
        .collect()
}

/// Renders a table as lines, starting with the header.
pub(crate) fn render_table(
    style: &TableStyle,
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
) -> Vec<String> {
    let columns = headings.len();
    let mut cells = vec![headings];
    cells.extend(rows);
    for cell in cells
        .iter_mut()
        .flatten()
        .filter(|it| it.contains(char::is_control))
    {
        *cell = sanitize(cell);
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if let Some(width) = style.width {
        shrink_columns(&mut cells, width);
        if !style.wrap {
            truncate_last_column(&mut cells, width);
        }
        table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    if style.colored {
        table.enforce_styling();
    } else {
        table.force_no_tty();
    };
    let mut cells = cells.into_iter();
    table.set_header(cells.next().into_iter().flatten().map(|heading| {
        let cell = Cell::new(heading);
        if style.colored {
            cell.add_attribute(Attribute::Bold)
        } else {
            cell
        }
    }));
    for row in cells {
        table.add_row(row.into_iter().map(|content| {
            let color = if style.colored {
                state_color(&content)
            } else {
                None
            };
            let cell = Cell::new(content);
            match color {
                Some(color) => cell.fg(color),
                None => cell,
            }
        }));
    }
    for column in table.column_iter_mut().take(columns.saturating_sub(1)) {
        column.set_constraint(ColumnConstraint::ContentWidth);
    }
    table.lines().map(|it| it.trim_end().to_owned()).collect()
}

/// Returns the maximum table width: `COLUMNS` if set, otherwise the terminal's width, or `None`
/// without a terminal.
fn max_table_width(
    columns_var: Option<&str>,
    is_terminal: bool,
    terminal_width: Option<u16>,
) -> Option<usize> {
    let columns_var = columns_var.and_then(|it| it.trim().parse().ok());
    let terminal_width = || terminal_width.map(usize::from).filter(|it| *it > 0);
    columns_var
        .filter(|it| *it > 0)
        .or_else(|| is_terminal.then(|| terminal_width().unwrap_or(DEFAULT_TERMINAL_WIDTH)))
}

/// Shortens the cells of all columns but the last until enough of `width` remains for the last
/// column.
fn shrink_columns(rows: &mut [Vec<String>], width: usize) {
    let columns = rows.first().map_or(0, Vec::len);
    for cell in rows.iter_mut().flatten() {
        *cell = ids::abbreviate(cell).to_owned();
    }
    let column_width = |rows: &[Vec<String>], column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|it| it.chars().count()).max().unwrap_or(0)
    };
    loop {
        let widths: Vec<usize> = (0..columns).map(|it| column_width(rows, it)).collect();
        let Some((last, others)) = widths.split_last() else {
            return;
        };
        let used = others.iter().sum::<usize>()
            + last.min(&MIN_LAST_COLUMN_WIDTH)
            + CELL_PADDING * columns;
        let widest = others.iter().enumerate().max_by_key(|(_, width)| **width);
        let Some((column, widest)) =
            widest.filter(|(_, it)| used > width && **it > MIN_COLUMN_WIDTH)
        else {
            return;
        };
        let max_width = widest.saturating_sub(used - width).max(MIN_COLUMN_WIDTH);
        // Shrink only to the next widest column in each round, so that the widest columns share the
        // reduction.
        let next = others.iter().filter(|it| *it < widest).max();
        let max_width = next.map_or(max_width, |next| max_width.max(*next));
        for cell in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            elide_middle(cell, max_width.min(widest - 1));
        }
    }
}

/// Truncates the last column so that each row fits on one line.
fn truncate_last_column(rows: &mut [Vec<String>], width: usize) {
    let columns = rows.first().map_or(0, Vec::len);
    let column_width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|it| it.chars().count()).max().unwrap_or(0) + CELL_PADDING
    };
    let used: usize = (0..columns.saturating_sub(1)).map(column_width).sum();
    let max_width = width.saturating_sub(used + CELL_PADDING).max(1);
    for cell in rows.iter_mut().filter_map(|row| row.last_mut()) {
        *cell = cell.replace('\n', " ");
        if let Some((at, _)) = cell.char_indices().nth(max_width) {
            cell.truncate(at);
            cell.pop();
            cell.push(ids::ELLIPSIS);
        }
    }
}

/// Shortens a cell by eliding its middle, because IDs differ at their ends.
fn elide_middle(cell: &mut String, max_width: usize) {
    let chars: Vec<char> = cell.chars().collect();
    if chars.len() > max_width {
        let tail = max_width / 2;
        let head = max_width - 1 - tail;
        let mut short: String = chars[..head].iter().collect();
        short.push(ids::ELLIPSIS);
        short.extend(&chars[chars.len() - tail..]);
        *cell = short;
    }
}

/// Formats a count with a noun that has a regular plural: `1 instance`, `2 instances`.
pub(crate) fn format_count(count: impl fmt::Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Lists the resources that are not zero, such as `0.5 cpus, 128 MB`.
pub(crate) fn format_resources(cpus: f64, mem: f64, disk: f64, gpus: f64) -> String {
    let amounts = [
        (cpus, "cpus"),
        (mem, "MB"),
        (disk, "MB disk"),
        (gpus, "gpus"),
    ];
    let amounts = amounts.iter().filter(|(amount, _)| *amount > 0.0);
    let amounts = amounts.map(|(amount, unit)| format!("{amount} {unit}"));
    amounts.collect::<Vec<_>>().join(", ")
}

/// Like [`format_age`], for a scheduler's timestamp.
pub(crate) fn format_timestamp_age(since: Option<Timestamp>) -> String {
    format_age(since.map(time_format::whole_seconds))
}

/// Formats the time elapsed since a Unix timestamp, such as `5s`, `3m`, `2h` or `4d`.
pub(crate) fn format_age(since: Option<f64>) -> String {
    let Some(since) = since.filter(|it| *it > 0.0) else {
        return String::new();
    };
    format_duration(time_format::now() - since)
}

/// Formats a duration in the compact form of [`format_age`].
pub(crate) fn format_duration(seconds: f64) -> String {
    let seconds = seconds.max(0.0) as u64;
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn state_color(cell: &str) -> Option<Color> {
    match cell {
        "RUNNING" | "FINISHED" | "active" => Some(Color::Green),
        "STAGING" | "STARTING" | "KILLING" | "KILLED" | "UNREACHABLE" | "warning" | "draining"
        | "drained" | "deactivated" | "disconnected" | "recovering" | "inactive" => {
            Some(Color::Yellow)
        }
        "FAILED" | "LOST" | "ERROR" | "DROPPED" | "GONE" | "GONE_BY_OPERATOR" | "error"
        | "unreachable" | "gone" | "failed" | "unhealthy" => Some(Color::Red),
        _ => None,
    }
}

/// Returns a task's state without the `TASK_` prefix.
pub(crate) fn task_state(task: &Value) -> String {
    let state = text(task, "state");
    state.strip_prefix("TASK_").unwrap_or(state).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortened_ids_fit_and_still_resolve() {
        let agent = "15a92037-0808-4462-babb-122b5c06c8d2-S0";
        let row = |task: &str| {
            let cells = [
                task,
                "RUNNING",
                agent,
                "Command exited with status 3, and more",
            ];
            cells.map(str::to_owned).to_vec()
        };
        let long = "shop_frontend.c6151ae4-b5bd-4472-885a-f868643a7c3d.1";
        let mut rows = vec![row("run-1"), row(long)];
        shrink_columns(&mut rows, 60);
        let [_, row] = rows.as_slice() else {
            panic!("{rows:?}")
        };
        assert_eq!(row[2], "c8d2-S0");
        assert!(
            row[0].contains(ids::ELLIPSIS) && row[3].ends_with("more"),
            "{row:?}"
        );
        let used = row[..3].iter().map(|it| it.chars().count() + CELL_PADDING);
        assert!(
            used.sum::<usize>() + MIN_LAST_COLUMN_WIDTH + CELL_PADDING <= 60,
            "{row:?}"
        );
        let found = ids::resolve_partial("task", "", &row[0], [long, "run-1"].into_iter());
        assert_eq!(found.ok().as_deref(), Some(long));
        // Must terminate even if the width is impossibly small.
        shrink_columns(&mut rows, 5);
        shrink_columns(&mut [], 5);
    }

    #[test]
    fn sanitize_strips_control_characters() {
        assert_eq!(sanitize("a\x1b[2J\tb\x07\nc"), "a[2J    b\nc");
    }

    #[test]
    fn rows_are_truncated_when_wrapping_is_off() {
        let style = TableStyle {
            width: Some(40),
            colored: false,
            wrap: false,
        };
        let message = "it ended\nbecause of something that takes long to tell";
        let rows = vec![vec!["run-1".to_owned(), message.to_owned()]];
        let lines = render_table(&style, ["TASK", "MESSAGE"].map(str::to_owned).into(), rows);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(
            lines[1].ends_with('…') && lines[1].chars().count() <= 40,
            "{lines:?}"
        );
    }

    #[test]
    fn columns_variable_overrides_terminal_width() {
        for (columns_var, is_terminal, terminal_width, expected) in [
            (None, false, None, None),
            (None, true, None, Some(DEFAULT_TERMINAL_WIDTH)),
            (None, true, Some(0), Some(DEFAULT_TERMINAL_WIDTH)),
            (None, true, Some(132), Some(132)),
            (Some("100"), false, None, Some(100)),
            (Some("100"), true, Some(132), Some(100)),
            (Some(""), true, Some(132), Some(132)),
            (Some("0"), false, None, None),
        ] {
            assert_eq!(
                max_table_width(columns_var, is_terminal, terminal_width),
                expected,
                "{columns_var:?} {terminal_width:?}"
            );
        }
    }

    #[test]
    fn non_utf8_bytes_are_hex_encoded() {
        let mut result = Value::Null;
        insert_bytes(&mut result, "one", b"a\n");
        insert_bytes(&mut result, "two", b"\xff\x00");
        assert_eq!(
            result,
            serde_json::json!({ "one": "a\n", "two_hex": "ff00" })
        );
    }

    #[test]
    fn ages_use_compact_units() {
        let now = time_format::now();
        for (seconds, expected) in [(0.5, "0s"), (119.5, "119s"), (150.0, "2m"), (4e5, "4d")] {
            assert_eq!(format_age(Some(now - seconds)), expected);
        }
        assert_eq!(format_age(Some(now + 9.0)), "0s");
        assert_eq!(
            (format_age(None), format_age(Some(0.0))),
            (String::new(), String::new())
        );
    }

    #[test]
    fn only_a_count_of_one_is_singular() {
        assert_eq!(format_count(0, "task"), "0 tasks");
        assert_eq!(format_count(1, "task"), "1 task");
        assert_eq!(format_count("11", "task"), "11 tasks");
    }
}
