//! Renders the screen of `tepui top`.

use super::state::{Pager, TopState};
use crate::{
    commands::status,
    output::{self, TableStyle, sanitize},
};
use std::fmt::Write as _;

const BOLD: &str = "\x1b[1m";
const REVERSED: &str = "\x1b[7m";
const RESET: &str = "\x1b[0m";
/// Width of a usage bar, in characters.
const BAR_WIDTH: usize = 24;
/// Maximum number of alerts in the header.
const MAX_ALERTS: usize = 3;

/// Renders one frame for a terminal of the given size.
pub(super) fn render_frame(state: &TopState, width: usize, height: usize) -> String {
    let mut lines = render_header(state);
    let body_height = height.saturating_sub(lines.len() + 2);
    match &state.pager {
        Some(pager) => lines.extend(render_pager(pager, body_height)),
        None => lines.extend(render_table(state, width, body_height)),
    }
    lines.truncate(height.saturating_sub(1));
    lines.resize(height.saturating_sub(1), String::new());
    lines.push(render_footer(state));
    let mut frame = String::from("\x1b[H");
    for (index, line) in lines.iter().enumerate() {
        let end = if index + 1 < lines.len() { "\r\n" } else { "" };
        // Writing to a `String` cannot fail.
        let _ = write!(frame, "{}{RESET}\x1b[K{end}", clip_to_width(line, width));
    }
    frame
}

/// Renders the cluster summary, usage bars and alerts.
fn render_header(state: &TopState) -> Vec<String> {
    let fields = status::summary_fields(&state.overview);
    let field = |name: &str| {
        fields
            .iter()
            .find(|(it, _)| *it == name)
            .map_or("", |(_, it)| it)
    };
    let bar = |name: &str, kind: &str| {
        let amount = |key: &str| {
            state.overview["resources"][kind][key]
                .as_f64()
                .unwrap_or(0.0)
        };
        let share = amount("used") / amount("total").max(f64::MIN_POSITIVE);
        let filled = (share.clamp(0.0, 1.0) * BAR_WIDTH as f64).round() as usize;
        format!(
            "{name:<7} [{}{}] {}",
            "|".repeat(filled),
            " ".repeat(BAR_WIDTH - filled),
            field(name)
        )
    };
    let cluster = [field("cluster"), field("leader")].map(str::to_owned);
    let cluster: Vec<_> = cluster.into_iter().filter(|it| !it.is_empty()).collect();
    let mut lines = vec![
        format!(
            "{BOLD}{}{RESET}  agents: {}",
            cluster.join(" at "),
            field("agents")
        ),
        format!(
            "tasks: {}  frameworks: {}",
            field("tasks"),
            field("frameworks")
        ),
        bar("cpus", "cpus"),
        bar("memory", "mem"),
    ];
    let alerts = crate::commands::scheduler_alerts::of_overview(&state.overview);
    lines.extend(
        alerts
            .iter()
            .take(MAX_ALERTS)
            .map(|alert| format!("! {}", sanitize(&alert.text))),
    );
    lines.push(String::new());
    lines
}

/// Renders the rows that fit in `height` lines, scrolled so that the selected row is visible.
fn render_table(state: &TopState, width: usize, height: usize) -> Vec<String> {
    let list = state.view.list_spec();
    let rows = height.saturating_sub(1);
    let first_visible = (state.selected + 1).saturating_sub(rows);
    let visible: Vec<_> = state.rows.iter().skip(first_visible).take(rows).collect();
    let headings = list
        .columns
        .iter()
        .enumerate()
        .map(|(at, it)| match state.sort {
            Some((sort_column, descending)) if sort_column == at => {
                format!("{}{}", it.heading, if descending { "-" } else { "+" })
            }
            _ => it.heading.to_owned(),
        });
    let headings: Vec<String> = headings.collect();
    let cells = || {
        let cells = visible
            .iter()
            .map(|row| list.columns.iter().map(|it| (it.show)(row)).collect());
        cells.collect::<Vec<Vec<String>>>()
    };
    let style = |colored| TableStyle {
        width: Some(width),
        colored,
        wrap: false,
    };
    let use_color = std::env::var_os("NO_COLOR").is_none();
    let mut lines = output::render_table(&style(use_color), headings.clone(), cells());
    let at = state.selected - first_visible + 1;
    if !visible.is_empty() {
        // Render the selected row without colors, whose reset sequences would end the highlight.
        let plain = output::render_table(&style(false), headings, cells());
        if let (Some(line), Some(plain)) = (lines.get_mut(at), plain.get(at)) {
            *line = format!("{REVERSED}{plain:<width$}");
        }
    }
    lines
}

fn render_pager(pager: &Pager, height: usize) -> Vec<String> {
    let height = height.saturating_sub(1);
    let all = &pager.lines;
    let first_visible = if pager.follow_tail {
        all.len().saturating_sub(height + pager.scroll_offset)
    } else {
        pager.scroll_offset
    };
    let title = format!("{BOLD}{}{RESET}", pager.title);
    let lines = all
        .iter()
        .skip(first_visible)
        .take(height)
        .map(|it| sanitize(it));
    std::iter::once(title).chain(lines).collect()
}

fn render_footer(state: &TopState) -> String {
    match &state.filter_input {
        Some(input) => format!("/{input}_"),
        None if !state.status_message.is_empty() => sanitize(&state.status_message),
        None => {
            let (list, row_count) = (state.view.list_spec().singular, state.rows.len());
            let count = if state.matched > row_count {
                format!("{row_count} of {}", state.matched)
            } else {
                row_count.to_string()
            };
            let filter = match state.filter.as_str() {
                "" => String::new(),
                conditions => format!("  where {conditions}"),
            };
            format!("{count} {list}s{filter}   / filter   Enter details   l logs   ? help   q quit")
        }
    }
}

/// Clips a line to `width` visible characters. Escape sequences are kept and do not count.
fn clip_to_width(line: &str, width: usize) -> String {
    let mut clipped = String::new();
    let (mut visible_width, mut in_escape) = (0, false);
    for ch in line.chars() {
        match ch {
            '\x1b' => in_escape = true,
            _ if in_escape => in_escape = !ch.is_ascii_alphabetic(),
            _ if visible_width == width => continue,
            _ => visible_width += 1,
        }
        clipped.push(ch);
    }
    clipped
}

#[cfg(test)]
mod tests {
    use super::{super::state::TopView, *};
    use serde_json::json;

    #[test]
    fn frame_matches_terminal_size() {
        let mut state = TopState::new(TopView::Tasks, String::new(), false);
        state.overview = json!({
            "cluster": "blue", "agents": { "active": 2 }, "tasks": { "running": 60 },
            "resources": { "cpus": { "total": 4.0, "used": 2.0 } },
            "attention": [{ "level": "error", "text": "2 agents are unreachable" }],
        });
        let message = "long ".repeat(50);
        let row = |at| json!({ "key": at, "id": format!("web.{at}"), "state": "running", "message": message });
        state.set_rows((0..60).map(row).collect(), 60);
        state.selected = 59;
        let frame = render_frame(&state, 70, 20);
        let lines: Vec<&str> = frame.split("\r\n").collect();
        assert_eq!(lines.len(), 20);
        for expected in [
            "blue",
            "60 running",
            "[||||||||||||            ]",
            "! 2 agents",
            "web.59",
            "60 tasks",
        ] {
            assert!(frame.contains(expected), "{expected}: {frame}");
        }
        for line in lines {
            let mut in_escape = false;
            let visible = line.chars().filter(|it| {
                let was_in_escape = in_escape;
                in_escape = *it == '\x1b' || (in_escape && !it.is_ascii_alphabetic());
                !was_in_escape && !in_escape
            });
            assert!(visible.count() <= 70, "{line:?}");
        }
    }

    #[test]
    fn escape_sequences_have_no_width() {
        assert_eq!(clip_to_width("\x1b[1mabc\x1b[0m", 2), "\x1b[1mab\x1b[0m");
    }
}
