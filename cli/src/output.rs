//! Tables for people, JSON for programs.
//!
//! What reads our output may go away before its end, as `head` does: lines are written
//! with [`line`], whose error ends a command without a word.
//!
//! On a terminal, and where `COLUMNS` is set, tables are as wide as that: ids are shortened, in a way
//! that every command understands (`ids`), and the last column goes on in the next line. Elsewhere
//! nothing is left out.

use crate::{Context, time_format, ids};
use comfy_table::{Attribute, Cell, Color, ColumnConstraint, ContentArrangement, Table, presets};
use serde_json::Value;
use std::{
    fmt,
    io::{self, IsTerminal, Write},
};
use tepui_operator_api::text;

/// Of a terminal that does not say how wide it is.
const WIDTH: usize = 80;
/// No column is made narrower than this.
const NARROWEST: usize = 9;
/// Room that the last column needs to be worth reading.
const LAST: usize = 20;
/// Spaces around a cell.
const PADDING: usize = 2;

/// One column: its heading and what it shows of a row.
pub(crate) type Column = (&'static str, fn(&Value) -> String);

/// Writes a line to standard output.
///
/// # Errors
/// When nobody reads it any more, or the disk behind it is full.
pub(crate) fn line(text: fmt::Arguments<'_>) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_fmt(text)?;
    stdout.write_all(b"\n")?;
    stdout.flush()
}

/// [`line`] where the work goes on whether it is read or not. Formats as `println!` does.
macro_rules! tell {
    ($($text:tt)*) => {
        // Whoever stopped reading does not want to know.
        drop($crate::output::line(format_args!($($text)*)))
    };
}
pub(crate) use tell;

/// Prints what a command did: a sentence, or JSON when asked for.
///
/// # Errors
/// As [`line`].
pub(crate) fn tell_answer(context: &Context, answer: &Value, sentence: &str) -> anyhow::Result<()> {
    match context.json {
        true => line(format_args!("{answer:#}"))?,
        false => line(format_args!("{sentence}"))?,
    }
    Ok(())
}

/// Puts bytes into an answer: as text where they are text, otherwise in hexadecimal.
pub(crate) fn put_bytes(answer: &mut Value, name: &str, data: &[u8]) {
    match std::str::from_utf8(data) {
        Ok(text) => answer[name] = text.into(),
        Err(_) => {
            let digits = |it: &u8| format!("{it:02x}");
            let text: String = data.iter().map(digits).collect();
            answer[format!("{name}_hex").as_str()] = text.into();
        }
    }
}

/// Prints rows as a table, or as a JSON array when asked for.
pub(crate) fn print(context: &Context, rows: &[Value], columns: &[Column]) -> io::Result<()> {
    if context.json {
        let mut json = Rows::default();
        json.put(rows)?;
        return json.end();
    }
    let headings = columns.iter().map(|(heading, _)| (*heading).to_owned());
    let cells = |row| columns.iter().map(|(_, show)| show(row)).collect();
    let cells = rows.iter().map(cells).collect();
    lines(&table(&Look::of_stdout(), headings.collect(), cells))
}

/// Says on standard error that there is nothing to list. The answer is whether that is all: a terminal needs no
/// headings then, while programs may skip a line that they expect.
pub(crate) fn tell_empty(sentence: &str) -> bool {
    eprintln!("tepui: {sentence}");
    io::stdout().is_terminal()
}

/// [`print`] of what may well be empty, which `none` says then.
///
/// # Errors
/// As [`line`].
pub(crate) fn print_or(
    context: &Context,
    rows: &[Value],
    columns: &[Column],
    none: &str,
) -> io::Result<()> {
    if rows.is_empty() && !context.json && tell_empty(none) {
        return Ok(());
    }
    print(context, rows, columns)
}

/// A JSON array that is written while its rows come.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    begun: bool,
}

impl Rows {
    /// Writes more of them.
    ///
    /// # Errors
    /// As [`line`].
    pub(crate) fn put(&mut self, rows: &[Value]) -> io::Result<()> {
        for row in rows {
            let before = if self.begun { ",\n  " } else { "[\n  " };
            self.begun = true;
            let row = format!("{row:#}").replace('\n', "\n  ");
            write!(io::stdout().lock(), "{before}{row}")?;
        }
        Ok(())
    }

    /// Closes the array.
    ///
    /// # Errors
    /// As [`line`].
    pub(crate) fn end(self) -> io::Result<()> {
        line(format_args!("{}", if self.begun { "\n]" } else { "[]" }))
    }
}

/// Prints what a thing is, a line each; what is empty is left out.
///
/// # Errors
/// As [`line`].
pub(crate) fn print_facts(facts: &[(&str, String)]) -> io::Result<()> {
    let wide = facts.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, value) in facts.iter().filter(|(_, it)| !it.is_empty()) {
        line(format_args!("{name:wide$}  {}", harmless(value)))?;
    }
    Ok(())
}

/// What a table is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Look {
    /// It may be so wide; nothing is left out without.
    pub(crate) width: Option<usize>,
    pub(crate) coloured: bool,
    /// Whether a row may need several lines.
    pub(crate) wraps: bool,
}

impl Look {
    /// For whoever reads standard output.
    pub(crate) fn of_stdout() -> Look {
        let terminal = io::stdout().is_terminal();
        let asked = std::env::var("COLUMNS").ok();
        Look {
            width: width(asked.as_deref(), terminal, Table::new().width()),
            coloured: terminal && std::env::var_os("NO_COLOR").is_none(),
            wraps: true,
        }
    }
}

/// Writes lines to standard output.
///
/// # Errors
/// As [`line`].
pub(crate) fn lines(all: &[String]) -> io::Result<()> {
    all.iter().try_for_each(|it| line(format_args!("{it}")))
}

/// Text of others, which must not steer a terminal.
pub(crate) fn harmless(text: &str) -> String {
    let text = text.replace('\t', "    ");
    text.chars()
        .filter(|it| *it == '\n' || !it.is_control())
        .collect()
}

/// A table's lines, the headings first.
pub(crate) fn table(look: &Look, headings: Vec<String>, rows: Vec<Vec<String>>) -> Vec<String> {
    let columns = headings.len();
    let mut cells = vec![headings];
    cells.extend(rows);
    for cell in cells
        .iter_mut()
        .flatten()
        .filter(|it| it.contains(char::is_control))
    {
        *cell = harmless(cell);
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if let Some(width) = look.width {
        fit(&mut cells, width);
        if !look.wraps {
            cut(&mut cells, width);
        }
        table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    match look.coloured {
        true => table.enforce_styling(),
        false => table.force_no_tty(),
    };
    let mut cells = cells.into_iter();
    table.set_header(cells.next().into_iter().flatten().map(|heading| {
        let cell = Cell::new(heading);
        if look.coloured {
            cell.add_attribute(Attribute::Bold)
        } else {
            cell
        }
    }));
    for row in cells {
        table.add_row(row.into_iter().map(|shown| {
            let colour = if look.coloured { colour(&shown) } else { None };
            let cell = Cell::new(shown);
            match colour {
                Some(colour) => cell.fg(colour),
                None => cell,
            }
        }));
    }
    for column in table.column_iter_mut().take(columns.saturating_sub(1)) {
        column.set_constraint(ColumnConstraint::ContentWidth);
    }
    table.lines().map(|it| it.trim_end().to_owned()).collect()
}

/// How wide a table may be, if that matters: as `COLUMNS` says, or as the terminal is.
fn width(asked: Option<&str>, terminal: bool, its: Option<u16>) -> Option<usize> {
    let asked = asked.and_then(|it| it.trim().parse().ok());
    let its = || its.map(usize::from).filter(|it| *it > 0);
    asked
        .filter(|it| *it > 0)
        .or_else(|| terminal.then(|| its().unwrap_or(WIDTH)))
}

/// Shortens cells until the rows, the last column aside, leave it some room in `width`.
fn fit(rows: &mut [Vec<String>], width: usize) {
    let columns = rows.first().map_or(0, Vec::len);
    for cell in rows.iter_mut().flatten() {
        *cell = ids::short(cell).to_owned();
    }
    let wide = |rows: &[Vec<String>], column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|it| it.chars().count()).max().unwrap_or(0)
    };
    loop {
        let widths: Vec<usize> = (0..columns).map(|it| wide(rows, it)).collect();
        let Some((last, others)) = widths.split_last() else {
            return;
        };
        let used = others.iter().sum::<usize>() + last.min(&LAST) + PADDING * columns;
        let widest = others.iter().enumerate().max_by_key(|(_, width)| **width);
        let Some((column, widest)) = widest.filter(|(_, it)| used > width && **it > NARROWEST)
        else {
            return;
        };
        let room = widest.saturating_sub(used - width).max(NARROWEST);
        // As wide as the next widest first, so that no column pays for all.
        let next = others.iter().filter(|it| *it < widest).max();
        let room = next.map_or(room, |next| room.max(*next));
        for cell in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            shorten(cell, room.min(widest - 1));
        }
    }
}

/// Leaves out of the last column what there is no room for in one line.
fn cut(rows: &mut [Vec<String>], width: usize) {
    let columns = rows.first().map_or(0, Vec::len);
    let wide = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|it| it.chars().count()).max().unwrap_or(0) + PADDING
    };
    let used: usize = (0..columns.saturating_sub(1)).map(wide).sum();
    let room = width.saturating_sub(used + PADDING).max(1);
    for cell in rows.iter_mut().filter_map(|row| row.last_mut()) {
        *cell = cell.replace('\n', " ");
        if let Some((at, _)) = cell.char_indices().nth(room) {
            cell.truncate(at);
            cell.pop();
            cell.push(ids::LEFT_OUT);
        }
    }
}

/// Leaves out the middle, since ids differ at their ends.
fn shorten(cell: &mut String, room: usize) {
    let letters: Vec<char> = cell.chars().collect();
    if letters.len() > room {
        let end = room / 2;
        let begin = room - 1 - end;
        let mut short: String = letters[..begin].iter().collect();
        short.push(ids::LEFT_OUT);
        short.extend(&letters[letters.len() - end..]);
        *cell = short;
    }
}

/// How long ago something was, given in seconds since the epoch: `5s`, `3m`, `2h`, `4d`.
pub(crate) fn age(since: Option<f64>) -> String {
    let Some(since) = since.filter(|it| *it > 0.0) else {
        return String::new();
    };
    length(time_format::now() - since)
}

/// So many seconds, as [`age`] has them.
pub(crate) fn length(seconds: f64) -> String {
    let seconds = seconds.max(0.0) as u64;
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn colour(shown: &str) -> Option<Color> {
    match shown {
        "RUNNING" | "FINISHED" | "active" => Some(Color::Green),
        "STAGING" | "STARTING" | "KILLING" | "KILLED" | "UNREACHABLE" | "warning" | "draining"
        | "drained" | "deactivated" | "disconnected" | "recovering" | "inactive" => {
            Some(Color::Yellow)
        }
        "FAILED" | "LOST" | "ERROR" | "DROPPED" | "GONE" | "GONE_BY_OPERATOR" | "error"
        | "unreachable" | "gone" => Some(Color::Red),
        _ => None,
    }
}

/// A task's state without its prefix.
pub(crate) fn state(task: &Value) -> String {
    let state = text(task, "state");
    state.strip_prefix("TASK_").unwrap_or(state).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_fit_and_ids_can_be_told_apart() {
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
        fit(&mut rows, 60);
        let [_, row] = rows.as_slice() else {
            panic!("{rows:?}")
        };
        assert_eq!(row[2], "c8d2-S0");
        assert!(
            row[0].contains(ids::LEFT_OUT) && row[3].ends_with("more"),
            "{row:?}"
        );
        let used = row[..3].iter().map(|it| it.chars().count() + PADDING);
        assert!(used.sum::<usize>() + LAST + PADDING <= 60, "{row:?}");
        let found = ids::choose("task", "", &row[0], [long, "run-1"].into_iter());
        assert_eq!(found.ok().as_deref(), Some(long));
        // Nothing is too narrow to end.
        fit(&mut rows, 5);
        fit(&mut [], 5);
    }

    #[test]
    fn what_others_wrote_does_not_steer_the_terminal() {
        assert_eq!(harmless("a\x1b[2J\tb\x07\nc"), "a[2J    b\nc");
    }

    #[test]
    fn a_row_is_one_line_where_it_has_to_be() {
        let look = Look {
            width: Some(40),
            coloured: false,
            wraps: false,
        };
        let message = "it ended\nbecause of something that takes long to tell";
        let rows = vec![vec!["run-1".to_owned(), message.to_owned()]];
        let lines = table(&look, ["TASK", "MESSAGE"].map(str::to_owned).into(), rows);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(
            lines[1].ends_with('…') && lines[1].chars().count() <= 40,
            "{lines:?}"
        );
    }

    #[test]
    fn columns_count_wherever_the_table_goes() {
        for (asked, terminal, its, expected) in [
            (None, false, None, None),
            (None, true, None, Some(WIDTH)),
            (None, true, Some(0), Some(WIDTH)),
            (None, true, Some(132), Some(132)),
            (Some("100"), false, None, Some(100)),
            (Some("100"), true, Some(132), Some(100)),
            (Some(""), true, Some(132), Some(132)),
            (Some("0"), false, None, None),
        ] {
            assert_eq!(width(asked, terminal, its), expected, "{asked:?} {its:?}");
        }
    }

    #[test]
    fn bytes_are_text_or_digits() {
        let mut answer = Value::Null;
        put_bytes(&mut answer, "one", b"a\n");
        put_bytes(&mut answer, "two", b"\xff\x00");
        assert_eq!(
            answer,
            serde_json::json!({ "one": "a\n", "two_hex": "ff00" })
        );
    }

    #[test]
    fn ages_are_short() {
        let now = time_format::now();
        for (seconds, shown) in [(0.5, "0s"), (119.5, "119s"), (150.0, "2m"), (4e5, "4d")] {
            assert_eq!(age(Some(now - seconds)), shown);
        }
        assert_eq!(age(Some(now + 9.0)), "0s");
        assert_eq!((age(None), age(Some(0.0))), (String::new(), String::new()));
    }
}
