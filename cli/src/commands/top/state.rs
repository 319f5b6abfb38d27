//! UI state and key handling of `tepui top`.

use super::{ClusterOperation, keys::KeyPress};
use crate::{
    lists::{
        columns::{
            FRAMEWORKS, ListSpec, ROLES, TOP_AGENTS, TOP_TASKS, format_field, is_terminated,
        },
        overrides_default_filter,
        pages::ListQuery,
    },
    output::format_count,
};
use serde_json::Value;
use tepui_operator_api::text;

/// The list being displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum TopView {
    /// Tasks
    #[value(aliases = ["pods", "pod"])]
    Tasks,
    /// Agents
    #[value(aliases = ["nodes", "node"])]
    Agents,
    /// Frameworks
    Frameworks,
    /// Roles
    Roles,
}

impl TopView {
    pub(super) fn list_spec(self) -> &'static ListSpec {
        match self {
            TopView::Tasks => &TOP_TASKS,
            TopView::Agents => &TOP_AGENTS,
            TopView::Frameworks => &FRAMEWORKS,
            TopView::Roles => &ROLES,
        }
    }
}

/// The action that the event loop takes in response to a key.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum TopAction {
    None,
    Quit,
    /// Subscribe again because the view, filter or sort order changed.
    ReloadList,
    /// Start showing the logs of this task.
    OpenLogs(Value),
    /// Read the open logs again.
    RefreshLogs,
    /// Show the allocator's explanation for this framework.
    Explain(String),
    /// The pager was closed.
    ClosePager,
    Execute(ClusterOperation),
}

/// Scrollable text displayed in place of the list.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Pager {
    pub(super) title: String,
    pub(super) lines: Vec<String>,
    /// Number of lines scrolled: from the end if `follow_tail` is set, otherwise from the start.
    pub(super) scroll_offset: usize,
    /// Whether the view is anchored at the end, as for logs.
    pub(super) follow_tail: bool,
}

/// The complete UI state.
#[derive(Debug)]
pub(super) struct TopState {
    pub(super) view: TopView,
    pub(super) filter: String,
    /// The filter being edited, while the filter prompt is open.
    pub(super) filter_input: Option<String>,
    /// Index of the sort column and whether the order is descending. `None` keeps the master's
    /// default order.
    pub(super) sort: Option<(usize, bool)>,
    pub(super) rows: Vec<Value>,
    pub(super) matched: usize,
    pub(super) selected: usize,
    pub(super) overview: Value,
    pub(super) pager: Option<Pager>,
    /// Message for the footer.
    pub(super) status_message: String,
    pending_operation: Option<ClusterOperation>,
    allow_writes: bool,
    /// Whether `g` was pressed, so that the next key selects a view.
    awaiting_view_key: bool,
}

const HELP_LINES: &[&str] = &[
    "g t, g a, g f, g r   go to tasks, agents, frameworks, roles",
    "/                    filter rows, for example: state=failed since<10m name~web",
    "up, down, j, k       select a row; also Page Up, Page Down, Home, End",
    "Enter                show details",
    "l                    show the task's logs",
    "e                    explain the framework's offers",
    "< and >              change the sort column; i reverses the order",
    "x                    kill the task or drain the agent (requires --write)",
    "Esc, q               go back, or quit",
];

impl TopState {
    pub(super) fn new(view: TopView, filter: String, allow_writes: bool) -> TopState {
        TopState {
            view,
            filter,
            filter_input: None,
            sort: None,
            rows: Vec::new(),
            matched: 0,
            selected: 0,
            overview: Value::Null,
            pager: None,
            status_message: String::new(),
            pending_operation: None,
            allow_writes,
            awaiting_view_key: false,
        }
    }

    /// Returns the list query for the current view, filter and sort order.
    pub(super) fn list_query(&self) -> ListQuery {
        let list = self.view.list_spec();
        let filter = if overrides_default_filter(&self.filter) {
            self.filter.clone()
        } else {
            format!("{} {}", list.live_filter, self.filter)
                .trim()
                .to_owned()
        };
        let sort = self.sort.map(|(index, descending)| {
            let sign = if descending { "-" } else { "" };
            format!("{sign}{}", list.columns[index].fields[0])
        });
        ListQuery {
            path: list.path,
            filter,
            sort: sort.unwrap_or_default(),
            ..ListQuery::default()
        }
    }

    /// Replaces the rows, keeping the selection on the same row if it still exists.
    pub(super) fn set_rows(&mut self, rows: Vec<Value>, matched: usize) {
        let key = self.selected_row().map(|it| text(it, "key").to_owned());
        let index = rows
            .iter()
            .position(|it| Some(text(it, "key")) == key.as_deref());
        self.selected = index.unwrap_or(self.selected.min(rows.len().saturating_sub(1)));
        (self.rows, self.matched) = (rows, matched);
    }

    pub(super) fn show_error(&mut self, error: String) {
        self.set_rows(Vec::new(), 0);
        self.set_status(error);
    }

    pub(super) fn set_status(&mut self, message: String) {
        self.status_message = message;
    }

    /// Replaces the contents of the pager, if it is open.
    pub(super) fn set_pager_lines(&mut self, lines: Vec<String>) {
        if let Some(pager) = &mut self.pager {
            pager.lines = lines;
        }
    }

    fn selected_row(&self) -> Option<&Value> {
        self.rows.get(self.selected)
    }

    fn open_pager(&mut self, title: impl Into<String>, lines: Vec<String>, follow_tail: bool) {
        self.pager = Some(Pager {
            title: title.into(),
            lines,
            scroll_offset: 0,
            follow_tail,
        });
    }

    /// Handles a key press.
    pub(super) fn handle_key(&mut self, key: KeyPress) -> TopAction {
        if key == KeyPress::Interrupt {
            return TopAction::Quit;
        }
        self.status_message.clear();
        if let Some(operation) = self.pending_operation.take() {
            return match key {
                KeyPress::Char('y' | 'Y') => TopAction::Execute(operation),
                _ => TopAction::None,
            };
        }
        if self.filter_input.is_some() {
            return self.handle_filter_key(key);
        }
        if self.pager.is_some() {
            return self.handle_pager_key(key);
        }
        if std::mem::take(&mut self.awaiting_view_key) {
            let view = match key {
                KeyPress::Char('t') => TopView::Tasks,
                KeyPress::Char('a') => TopView::Agents,
                KeyPress::Char('f') => TopView::Frameworks,
                KeyPress::Char('r') => TopView::Roles,
                _ => return TopAction::None,
            };
            // The filter refers to fields of the previous list, so it is cleared.
            (self.view, self.sort, self.selected) = (view, None, 0);
            self.filter.clear();
            return TopAction::ReloadList;
        }
        let last = self.rows.len().saturating_sub(1);
        let clamp = |index: usize| index.min(last);
        match key {
            KeyPress::Char('q') | KeyPress::Escape => return TopAction::Quit,
            KeyPress::Char('g') => self.awaiting_view_key = true,
            KeyPress::Char('/') => self.filter_input = Some(self.filter.clone()),
            KeyPress::Char('?' | 'h') => {
                let lines = HELP_LINES.iter().map(|it| (*it).to_owned()).collect();
                self.open_pager("keys", lines, false);
            }
            KeyPress::Down | KeyPress::Char('j') => self.selected = clamp(self.selected + 1),
            KeyPress::Up | KeyPress::Char('k') => self.selected = self.selected.saturating_sub(1),
            KeyPress::PageDown => self.selected = clamp(self.selected + 20),
            KeyPress::PageUp => self.selected = self.selected.saturating_sub(20),
            KeyPress::Home => self.selected = 0,
            KeyPress::End => self.selected = last,
            KeyPress::Char('<') => return self.move_sort_column(-1),
            KeyPress::Char('>') => return self.move_sort_column(1),
            KeyPress::Char('i') => {
                let (index, descending) = self.sort.unwrap_or((0, true));
                self.sort = Some((index, !descending));
                return TopAction::ReloadList;
            }
            _ => return self.handle_row_key(key),
        }
        TopAction::None
    }

    /// Handles the keys that act on the selected row.
    fn handle_row_key(&mut self, key: KeyPress) -> TopAction {
        let Some(row) = self.selected_row().cloned() else {
            return TopAction::None;
        };
        let id = text(&row, self.view.list_spec().id_field).to_owned();
        match (key, self.view) {
            (KeyPress::Enter, _) => {
                let fields = row.as_object().into_iter().flatten();
                let fields = fields.filter(|(name, _)| *name != "key");
                let lines =
                    fields.map(|(name, _)| format!("{name:<16} {}", format_field(&row, name)));
                let lines = lines.collect();
                self.open_pager(id, lines, false);
            }
            (KeyPress::Char('l'), TopView::Tasks) => {
                self.open_pager(format!("logs of {id}"), Vec::new(), true);
                return TopAction::OpenLogs(row);
            }
            (KeyPress::Char('e'), TopView::Tasks | TopView::Frameworks) => {
                let framework = match self.view {
                    TopView::Tasks => text(&row, "framework").to_owned(),
                    _ => id,
                };
                self.open_pager(format!("offers to {framework}"), Vec::new(), false);
                return TopAction::Explain(framework);
            }
            (KeyPress::Char('x'), _) if !self.allow_writes => {
                self.set_status("read-only mode; restart with --write to make changes".to_owned());
            }
            (KeyPress::Char('x'), TopView::Tasks) if !is_terminated(&row) => {
                self.set_status(format!(
                    "Kill task {id} of framework {}? [y/N]",
                    text(&row, "framework_name")
                ));
                let framework = text(&row, "framework").to_owned();
                self.pending_operation = Some(ClusterOperation::Kill {
                    framework,
                    task: id,
                });
            }
            (KeyPress::Char('x'), TopView::Agents) => {
                let host = crate::host_names::of_row(&row);
                let tasks = format_count(format_field(&row, "tasks"), "task");
                self.set_status(format!("Drain {host} and stop its {tasks}? [y/N]"));
                self.pending_operation = Some(ClusterOperation::Drain { agent: id });
            }
            _ => {}
        }
        TopAction::None
    }

    fn move_sort_column(&mut self, step: isize) -> TopAction {
        let columns = self.view.list_spec().columns.len();
        let index = match self.sort {
            Some((index, _)) => index.saturating_add_signed(step).min(columns - 1),
            None => 0,
        };
        self.sort = Some((index, self.sort.is_some_and(|(_, descending)| descending)));
        TopAction::ReloadList
    }

    fn handle_filter_key(&mut self, key: KeyPress) -> TopAction {
        let Some(input) = &mut self.filter_input else {
            return TopAction::None;
        };
        match key {
            KeyPress::Char(ch) => input.push(ch),
            KeyPress::Backspace => drop(input.pop()),
            KeyPress::Escape => self.filter_input = None,
            KeyPress::Enter => {
                self.filter = self.filter_input.take().unwrap_or_default();
                self.selected = 0;
                return TopAction::ReloadList;
            }
            _ => {}
        }
        TopAction::None
    }

    fn handle_pager_key(&mut self, key: KeyPress) -> TopAction {
        let Some(pager) = &mut self.pager else {
            return TopAction::None;
        };
        let max_offset = pager.lines.len().saturating_sub(1);
        // With `follow_tail` the offset counts from the end, so the directions are reversed.
        let (up, down) = if pager.follow_tail { (1, -1) } else { (-1, 1) };
        let step = match key {
            KeyPress::Escape | KeyPress::Char('q') | KeyPress::Enter | KeyPress::Char('l') => {
                self.pager = None;
                return TopAction::ClosePager;
            }
            KeyPress::Up | KeyPress::Char('k') => up,
            KeyPress::Down | KeyPress::Char('j') => down,
            KeyPress::PageUp => 20 * up,
            KeyPress::PageDown => 20 * down,
            _ => 0,
        };
        pager.scroll_offset = pager
            .scroll_offset
            .saturating_add_signed(step)
            .min(max_offset);
        TopAction::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn press_keys(state: &mut TopState, keys: &str) -> TopAction {
        let mut last = TopAction::None;
        for key in keys.chars() {
            last = state.handle_key(match key {
                '\n' => KeyPress::Enter,
                '\x1b' => KeyPress::Escape,
                other => KeyPress::Char(other),
            });
        }
        last
    }

    fn state_with_tasks(allow_writes: bool) -> TopState {
        let mut state = TopState::new(TopView::Tasks, String::new(), allow_writes);
        let row = |id: &str| json!({ "key": id, "id": id, "state": "running", "framework": "F" });
        state.set_rows(vec![row("a"), row("b"), row("c")], 3);
        state
    }

    #[test]
    fn key_bindings_match_web_ui() {
        let mut state = state_with_tasks(false);
        assert_eq!(press_keys(&mut state, "ga"), TopAction::ReloadList);
        assert_eq!(
            (state.view, state.list_query().path),
            (TopView::Agents, "list/agents")
        );
        assert_eq!(
            press_keys(&mut state, "gt/name~web\n"),
            TopAction::ReloadList
        );
        assert!(state.list_query().filter.ends_with("name~web"));
        assert_eq!(press_keys(&mut state, "/state=failed\x1b"), TopAction::None);
        assert!(state.list_query().filter.ends_with("name~web"));
        assert_eq!(press_keys(&mut state, ">>i"), TopAction::ReloadList);
        assert_eq!(state.list_query().sort, "-state");
        assert_eq!(press_keys(&mut state, "?q"), TopAction::ClosePager);
        assert_eq!(press_keys(&mut state, "q"), TopAction::Quit);
    }

    #[test]
    fn kill_requires_write_flag_and_confirmation() {
        let mut state = state_with_tasks(false);
        assert_eq!(press_keys(&mut state, "xy"), TopAction::None);
        let mut state = state_with_tasks(true);
        assert_eq!(press_keys(&mut state, "xn"), TopAction::None);
        assert_eq!(press_keys(&mut state, "y"), TopAction::None);
        let (framework, task) = ("F".into(), "b".into());
        assert_eq!(
            press_keys(&mut state, "jxy"),
            TopAction::Execute(ClusterOperation::Kill { framework, task })
        );
    }

    #[test]
    fn selection_follows_row_across_updates() {
        let mut state = state_with_tasks(false);
        press_keys(&mut state, "jj");
        let rows = vec![state.rows[2].clone(), state.rows[0].clone()];
        state.set_rows(rows, 2);
        assert_eq!(state.selected, 0);
        state.set_rows(Vec::new(), 0);
        assert_eq!(press_keys(&mut state, "jlex\n"), TopAction::None);
    }

    #[test]
    fn only_conditions_on_state_override_the_default_filter() {
        let sent = |filter: &str| {
            let state = TopState::new(TopView::Tasks, filter.to_owned(), false);
            state.list_query().filter
        };
        assert_eq!(sent("state=failed"), "state=failed");
        assert_eq!(sent("over=true"), "over=true");
        assert_eq!(
            sent("name~statefulset"),
            format!("{} name~statefulset", TOP_TASKS.live_filter)
        );
    }
}
