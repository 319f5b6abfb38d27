//! The report of `/tepui/v1/accounting`: filters, groups and renders the usage of a range of days.

use crate::view::authorization::Approver;
use jiff::{SignedDuration, civil::Date};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tepui_master_machine::{
    accounting::{Account, Day, OTHER, Usage, read_usage},
    model::time::WallTime,
};
use tepui_service::http::routing::parse_urlencoded;
use tepui_state::ClusterState;

const DEFAULT_DAYS: u64 = 30;
const MAX_ROWS: usize = 100_000;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// What rows can be grouped and filtered by. Other code refers to them by index.
const DIMENSIONS: [&str; 5] = ["day", "role", "owner", "service", "job"];
const DAY: usize = 0;
const ROLE: usize = 1;
const SERVICE: usize = 3;
const AMOUNTS: [&str; 3] = ["cpu_hours", "mem_gb_hours", "gpu_hours"];

/// The names of a row, in the order of `by`, and its usage.
type Row = (Vec<String>, Usage);

/// The parameters of a report.
#[derive(Debug)]
pub struct UsageQuery {
    now: WallTime,
    from: Day,
    to: Day,
    by: Vec<usize>,
    filters: Vec<(usize, String)>,
    /// Whether the report is CSV instead of JSON.
    pub is_csv: bool,
}

impl UsageQuery {
    /// Parses a URL's query.
    ///
    /// # Errors
    /// Names the invalid parameter.
    pub fn parse(query: &str, now: WallTime) -> Result<UsageQuery, String> {
        let mut parameters = BTreeMap::new();
        for (name, value) in parse_urlencoded(query) {
            if parameters.insert(name.clone(), value).is_some() {
                return Err(format!("{name:?} is repeated: give it once"));
            }
        }
        let mut day = |name| (parameters.remove(name).map(|it| parse_day(name, &it))).transpose();
        let to = day("to")?.unwrap_or(now.as_secs() as u64 / 86_400);
        let from = day("from")?.unwrap_or(to.saturating_sub(DEFAULT_DAYS - 1));
        if from > to {
            return Err(format!("from: expected {} or earlier", format_day(to)));
        }
        let by = (parameters.remove("by")).map_or(Ok(vec![ROLE]), |it| parse_by(&it))?;
        let is_csv = match parameters.remove("format").as_deref() {
            None | Some("json") => false,
            Some("csv") => true,
            Some(other) => return Err(format!("format is {other:?}: expected json or csv")),
        };
        let filter = |index: usize| Some((index, parameters.remove(DIMENSIONS[index])?));
        let filters = (ROLE..DIMENSIONS.len()).filter_map(filter).collect();
        // Every endpoint takes these two.
        if let Some(name) = (parameters.keys()).find(|it| *it != "stale" && *it != "jsonp") {
            return Err(format!(
                "unknown parameter {name:?}: expected from, to, by, role, owner, service, job or format"
            ));
        }
        Ok(UsageQuery {
            now,
            from,
            to,
            by,
            filters,
            is_csv,
        })
    }

    /// Renders the usage that the client may view.
    ///
    /// # Errors
    /// There are too many rows.
    pub fn render(&self, state: &ClusterState, approver: &Approver) -> Result<String, String> {
        let mut groups: BTreeMap<Vec<String>, Usage> = BTreeMap::new();
        let mut total = Usage::default();
        for (day, ledger) in read_usage(state, self.now, self.from..=self.to) {
            let day = format_day(day);
            for (account, usage) in &ledger.0 {
                let names: [&str; 5] = match account {
                    Some(it) => [&day, &it.role, &it.owner, &it.service, &it.job],
                    None => [&day, OTHER, OTHER, OTHER, OTHER],
                };
                let is_match = self.filters.iter().all(|(index, wanted)| match *index {
                    // Only the services of a service scheduler start with a slash.
                    SERVICE => {
                        names[SERVICE].trim_start_matches('/') == wanted.trim_start_matches('/')
                    }
                    index => names[index] == wanted,
                });
                if is_match && is_visible(account.as_ref(), approver) {
                    let key = self.by.iter().map(|it| names[*it].to_owned()).collect();
                    for sums in [groups.entry(key).or_default(), &mut total] {
                        *sums = std::array::from_fn(|index| sums[index] + usage[index]);
                    }
                }
            }
            if groups.len() > MAX_ROWS {
                return Err(format!(
                    "the report has more than {MAX_ROWS} rows: select fewer days"
                ));
            }
        }
        let mut rows = Vec::from_iter(groups);
        if !self.by.contains(&DAY) {
            rows.sort_by(|(_, left), (_, right)| right[0].total_cmp(&left[0]));
        }
        Ok(if self.is_csv {
            self.render_csv(rows)
        } else {
            self.render_json(rows, total)
        })
    }

    fn headings(&self) -> impl Iterator<Item = &str> {
        self.by.iter().map(|it| DIMENSIONS[*it])
    }

    fn render_json(&self, rows: Vec<Row>, total: Usage) -> String {
        let object = |(names, usage): Row| {
            let names = self.headings().zip(names.into_iter().map(Value::from));
            let fields = names.chain(AMOUNTS.into_iter().zip(hours(usage).map(Value::from)));
            Value::from(Map::from_iter(fields.map(|(key, it)| (key.to_owned(), it))))
        };
        let (from, to) = (format_day(self.from), format_day(self.to));
        let mut report = json!({"from": from, "to": to, "total": object((Vec::new(), total))});
        report["rows"] = rows.into_iter().map(object).collect();
        report.to_string()
    }

    fn render_csv(&self, rows: Vec<Row>) -> String {
        let mut csv = Vec::from_iter(self.headings().chain(AMOUNTS)).join(",") + "\n";
        for (names, usage) in rows {
            let names = names.iter().map(|it| csv_text(it));
            csv += &Vec::from_iter(names.chain(hours(usage).map(|it| it.to_string()))).join(",");
            csv.push('\n');
        }
        csv
    }
}

fn is_visible(account: Option<&Account>, approver: &Approver) -> bool {
    match account {
        Some(it) => {
            approver.can_view_role(&it.role)
                && approver.can_view_framework(&it.framework_user)
                && approver.can_view_task(&it.user, &it.role)
        }
        None => approver.can_view_all_workloads() && approver.can_view_all_roles(),
    }
}

/// Converts to the units of [`AMOUNTS`]. Nine decimals keep a small task of a few milliseconds.
fn hours([cpus, mem, gpus]: Usage) -> [f64; 3] {
    [cpus, mem / 1024.0, gpus].map(|seconds| (seconds / 3600.0 * 1e9).round() / 1e9)
}

/// Quotes a name, so that neither a spreadsheet nor a terminal interprets it.
fn csv_text(name: &str) -> String {
    let text = name.replace(char::is_control, " ").replace('"', "\"\"");
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    format!("\"{}{text}\"", if is_formula { "'" } else { "" })
}

fn parse_by(text: &str) -> Result<Vec<usize>, String> {
    let mut by = Vec::new();
    for name in text.split(',') {
        let index = DIMENSIONS.iter().position(|it| *it == name);
        let error =
            || format!("by has {name:?}: expected day, role, owner, service or job, each once");
        by.push(index.filter(|it| !by.contains(it)).ok_or_else(error)?);
    }
    Ok(by)
}

fn parse_day(name: &str, text: &str) -> Result<Day, String> {
    let date = Date::strptime("%Y-%m-%d", text).ok();
    let day = date.and_then(|it| Day::try_from(it.duration_since(EPOCH).as_hours() / 24).ok());
    day.ok_or_else(|| format!("{name} is {text:?}: expected a date such as 2026-12-31"))
}

fn format_day(day: Day) -> String {
    let date = EPOCH.saturating_add(SignedDuration::from_hours(day as i64 * 24));
    date.to_string()
}
