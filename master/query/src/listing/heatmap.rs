//! Agent utilization in one byte per agent, compact enough to draw a heat map of 40,000 agents.

use super::{
    amounts::RESOURCE_NAMES,
    query::{InvalidQuery, RowFilter, SortOrder},
    rows::AgentRow,
    tables::{ListRow, ListingTables},
    top_k::TopK,
};
use tepui_service::http::routing::query_param;

/// Byte values up to this one encode an agent's utilization in steps of 0.5%.
const FULL_UTILIZATION: f64 = 200.0;
/// Higher values encode the states in which an agent's resources are not offered.
const GONE: u8 = 253;
const UNSCHEDULABLE: u8 = 254;
const UNREACHABLE: u8 = 255;

/// Returns one byte for each agent that matches `where`. The order is the agent list's default, so
/// a byte's index is the agent's `offset` in that list.
///
/// # Errors
/// `of` is not a known resource, or `where` is invalid.
pub fn render_heatmap(
    tables: &ListingTables,
    query: Option<&str>,
) -> Result<Vec<u8>, InvalidQuery> {
    let of = query_param(query, "of").unwrap_or_else(|| RESOURCE_NAMES[0].to_owned());
    let resource_index = RESOURCE_NAMES.iter().position(|it| **it == of);
    let resource_index = resource_index.ok_or_else(|| {
        let names = RESOURCE_NAMES.join(", ");
        InvalidQuery(format!("of is {of:?}: expected one of {names}"))
    })?;
    let filter_string = query_param(query, "where").unwrap_or_default();
    let filter = RowFilter::<AgentRow>::parse(&filter_string, tables.timestamp)?;
    let sort = SortOrder::<AgentRow>::parse(AgentRow::DEFAULT_SORT)?;
    let mut top_k = TopK::new(tables, &sort, usize::MAX);
    let agents = tables.agents().iter();
    agents
        .filter(|it| filter.matches(tables, it))
        .for_each(|it| top_k.push(it));
    let agents = top_k.into_sorted().into_iter();
    Ok(agents.map(|it| encode_agent(it, resource_index)).collect())
}

fn encode_agent(agent: &AgentRow, resource_index: usize) -> u8 {
    match agent.state() {
        "gone" => GONE,
        "unreachable" => UNREACHABLE,
        _ if !agent.is_schedulable() => UNSCHEDULABLE,
        _ => encode_utilization(
            agent.used.0[resource_index].as_f64(),
            agent.total.0[resource_index].as_f64(),
        ),
    }
}

/// Encodes `used / total` in half percents.
fn encode_utilization(used: f64, total: f64) -> u8 {
    let fraction = if total > 0.0 { used / total } else { 0.0 };
    // The result stays within 0 to 200 even if `used` exceeds `total`.
    (fraction.clamp(0.0, 1.0) * FULL_UTILIZATION).round() as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utilization_is_encoded_in_half_percents() {
        for (used, total, expected) in [
            (0.0, 8.0, 0),
            (2.0, 8.0, 50),
            (8.0, 8.0, 200),
            (9.0, 8.0, 200),
            (1.0, 0.0, 0),
        ] {
            assert_eq!(
                encode_utilization(used, total),
                expected,
                "{used} of {total}"
            );
        }
    }
}
