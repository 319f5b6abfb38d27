//! Fit check: finds the agents on which a task of a given size could run now, after other tasks
//! have ended, or never.

use super::{
    amounts::{ColumnAmounts, RESOURCE_NAMES},
    overview::pluralize,
    page::render_row,
    query::{InvalidQuery, RowFilter, parse_megabytes},
    rows::AgentRow,
    tables::{ListRow, ListingTables},
};
use crate::json::JsonWriter;
use tepui_master_machine::model::Scalar;
use tepui_service::http::routing::query_param;

/// Maximum number of agents listed in each group.
const MAX_AGENTS_PER_GROUP: usize = 100;

/// The resource amounts to place, and a filter on agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FitQuery {
    size: ColumnAmounts,
    filter: String,
}

impl FitQuery {
    /// Parses the query string.
    ///
    /// # Errors
    /// An amount is invalid, or no nonzero amount is given.
    pub fn parse(query: Option<&str>) -> Result<FitQuery, InvalidQuery> {
        let mut size = ColumnAmounts::default();
        for (name, amount) in RESOURCE_NAMES.into_iter().zip(&mut size.0) {
            let Some(value) = query_param(query, name).filter(|it| !it.is_empty()) else {
                continue;
            };
            let (parsed, expected) = match name {
                "mem" | "disk" => (parse_megabytes(&value), "megabytes, or a size such as 4G"),
                _ => (value.parse().ok(), "a number"),
            };
            let scalar = parsed.and_then(|it| Scalar::from_f64(name, it).ok());
            *amount = scalar
                .ok_or_else(|| InvalidQuery(format!("{name} is {value:?}: expected {expected}")))?;
        }
        if size == ColumnAmounts::default() {
            let names = RESOURCE_NAMES.join(", ");
            return Err(InvalidQuery(format!(
                "expected an amount for at least one of {names}"
            )));
        }
        let filter = query_param(query, "where").unwrap_or_default();
        Ok(FitQuery { size, filter })
    }
}

/// Returns the result as a sentence, given the size of each group.
fn summarize(query: &FitQuery, [now, empty, never, closed]: [usize; 4]) -> String {
    let amounts = RESOURCE_NAMES.into_iter().zip(query.size.0);
    let amounts = amounts.filter(|(_, it)| *it != Scalar::ZERO);
    let size: Vec<_> = amounts.map(|(name, it)| format!("{name}:{it}")).collect();
    let agents = |count| pluralize(count, "1 agent", "agents");
    let result = match (now, empty, closed, never) {
        (1.., ..) => format!("{} now", agents(now)),
        (_, 1.., ..) => format!("{} once other tasks end", agents(empty)),
        (_, _, 1.., _) => format!("{} that cannot accept tasks now", agents(closed)),
        (.., 1..) => "no agent: none is large enough".to_owned(),
        _ if query.filter.is_empty() => "no agent: none is registered".to_owned(),
        _ => "no agent: none matches the filter".to_owned(),
    };
    format!("{} fits on {result}", size.join("; "))
}

/// Groups agents by when the requested size would fit, and returns the groups as JSON. Unused
/// reservations count as free, since their role can use them.
///
/// # Errors
/// `where` is invalid.
pub fn render_fit(tables: &ListingTables, query: &FitQuery) -> Result<String, InvalidQuery> {
    let filter = RowFilter::<AgentRow>::parse(&query.filter, tables.timestamp)?;
    let mut groups: [(&str, Vec<&AgentRow>); 4] =
        ["now", "empty", "never", "closed"].map(|it| (it, Vec::new()));
    let agents = tables.agents().iter().filter(|it| it.state() != "gone");
    for agent in agents.filter(|it| filter.matches(tables, it)) {
        let group = match agent {
            _ if !agent.total.covers(&query.size) => 2,
            _ if !agent.is_schedulable() => 3,
            _ if agent.free().covers(&query.size) => 0,
            _ => 1,
        };
        groups[group].1.push(agent);
    }
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.string_field(
            "summary",
            &summarize(query, groups.each_ref().map(|(_, it)| it.len())),
        );
        for (name, agents) in &groups {
            it.object_field(name, |it| {
                it.integer_field("count", agents.len() as u64);
                if *name == "now" {
                    // On these agents, the task has to wait until an outstanding offer is declined
                    // or rescinded.
                    let needs_offered_resources = |it: &&&AgentRow| {
                        !it.free().saturating_sub(&it.offered).covers(&query.size)
                    };
                    it.integer_field(
                        "offered",
                        agents.iter().filter(needs_offered_resources).count() as u64,
                    );
                }
                it.array_field("agents", |it| {
                    for agent in agents.iter().take(MAX_AGENTS_PER_GROUP) {
                        it.raw(&render_row(tables, *agent, AgentRow::FIELDS).json);
                    }
                });
            });
        }
    });
    Ok(writer.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_tells_never_from_not_yet() {
        let query = FitQuery::parse(Some("cpus=64&mem=1G")).unwrap();
        for (counts, expected) in [
            ([1, 2, 3, 4], "1 agent now"),
            ([0, 2, 3, 4], "2 agents once other tasks end"),
            ([0, 0, 3, 1], "1 agent that cannot accept tasks now"),
            ([0, 0, 3, 0], "no agent: none is large enough"),
            ([0, 0, 0, 0], "no agent: none is registered"),
        ] {
            assert_eq!(
                summarize(&query, counts),
                format!("cpus:64; mem:1024 fits on {expected}")
            );
        }
    }

    #[test]
    fn parses_sizes_with_units() {
        let fit_query = FitQuery::parse(Some("cpus=0.5&mem=2G&where=host=a")).unwrap();
        assert_eq!(fit_query.size.0[1].as_f64(), 2048.0);
        for (query, expected) in [
            ("", "expected an amount"),
            ("cpus=lots", "cpus is \"lots\""),
            ("cpus=-1", "cpus is \"-1\""),
            ("mem=4X", "megabytes"),
        ] {
            let error = FitQuery::parse(Some(query)).unwrap_err().0;
            assert!(error.contains(expected), "{error}");
        }
    }
}
