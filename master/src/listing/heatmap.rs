//! How full each agent is, in one byte: what a map of 40,000 agents is drawn from.

use super::{
    amounts::KINDS,
    top_k::First,
    query::{Filter, Sort, Unclear},
    rows::AgentRow,
    tables::{Listed, Tables},
};
use tepui_server::routing::parameter;

/// Bytes up to this one are shares of what an agent has that are used, in steps of half a percent.
const FULL: f64 = 200.0;
/// Others are states of agents that are offered to nobody.
const GONE: u8 = 253;
const CLOSED: u8 = 254;
const UNREACHABLE: u8 = 255;

/// A byte for each agent that `where` takes, in the order of their list: `offset` finds each there.
///
/// # Errors
/// `of` is no resource, or `where` cannot be understood.
pub(crate) fn map(tables: &Tables, query: Option<&str>) -> Result<Vec<u8>, Unclear> {
    let of = parameter(query, "of").unwrap_or_else(|| KINDS[0].to_owned());
    let kind = KINDS.iter().position(|it| **it == of);
    let kind = kind.ok_or_else(|| {
        let names = KINDS.join(", ");
        Unclear(format!("of is {of:?}: expected one of {names}"))
    })?;
    let wanted = parameter(query, "where").unwrap_or_default();
    let filter = Filter::<AgentRow>::read(&wanted, tables.at)?;
    let sort = Sort::<AgentRow>::read(AgentRow::ORDER)?;
    let mut all = First::new(tables, &sort, usize::MAX);
    let agents = tables.agents().iter();
    agents
        .filter(|it| filter.takes(tables, it))
        .for_each(|it| all.add(it));
    let agents = all.finish().into_iter();
    Ok(agents.map(|it| byte(it, kind)).collect())
}

fn byte(agent: &AgentRow, kind: usize) -> u8 {
    match agent.state() {
        "gone" => GONE,
        "unreachable" => UNREACHABLE,
        _ if !agent.is_open() => CLOSED,
        _ => share(agent.used.0[kind].as_f64(), agent.total.0[kind].as_f64()),
    }
}

/// What is used of a total.
fn share(used: f64, total: f64) -> u8 {
    let part = if total > 0.0 { used / total } else { 0.0 };
    // Between 0 and 200, whatever was used beyond the total.
    (part.clamp(0.0, 1.0) * FULL).round() as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_half_percents() {
        for (used, total, expected) in [
            (0.0, 8.0, 0),
            (2.0, 8.0, 50),
            (8.0, 8.0, 200),
            (9.0, 8.0, 200),
            (1.0, 0.0, 0),
        ] {
            assert_eq!(share(used, total), expected, "{used} of {total}");
        }
    }
}
