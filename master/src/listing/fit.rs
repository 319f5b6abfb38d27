//! Whether something of a size would run anywhere: now, when others have ended, or never.

use super::{
    amounts::{Amounts, KINDS},
    page::write,
    query::{Filter, Unclear, megabytes},
    rows::AgentRow,
    tables::{Listed, Tables},
};
use crate::render::json::Writer;
use tepui_master_machine::model::Scalar;
use tepui_server::routing::parameter;

/// Agents that are named of each group.
const NAMED: usize = 100;

/// What has to fit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    size: Amounts,
    filter: String,
}

impl Wanted {
    /// # Errors
    /// An amount that is none, or nothing at all.
    pub(crate) fn read(query: Option<&str>) -> Result<Wanted, Unclear> {
        let mut size = Amounts::default();
        for (name, amount) in KINDS.into_iter().zip(&mut size.0) {
            let Some(text) = parameter(query, name).filter(|it| !it.is_empty()) else {
                continue;
            };
            let (read, expected) = match name {
                "mem" | "disk" => (megabytes(&text), "megabytes, or such as 4G"),
                _ => (text.parse().ok(), "a number"),
            };
            let scalar = read.and_then(|it| Scalar::from_f64(name, it).ok());
            *amount = scalar
                .ok_or_else(|| Unclear(format!("{name} is {text:?}: expected {expected}")))?;
        }
        if size == Amounts::default() {
            let names = KINDS.join(", ");
            return Err(Unclear(format!("expected an amount of one of {names}")));
        }
        let filter = parameter(query, "where").unwrap_or_default();
        Ok(Wanted { size, filter })
    }
}

/// Agents by when they would take it, as JSON. Reservations count as free: they are for somebody.
///
/// # Errors
/// `where` cannot be understood.
pub(crate) fn fit(tables: &Tables, wanted: &Wanted) -> Result<String, Unclear> {
    let filter = Filter::<AgentRow>::read(&wanted.filter, tables.at)?;
    let mut groups: [(&str, Vec<&AgentRow>); 4] =
        ["now", "empty", "never", "closed"].map(|it| (it, Vec::new()));
    let agents = tables.agents().iter().filter(|it| it.state() != "gone");
    for agent in agents.filter(|it| filter.takes(tables, it)) {
        let at = match agent {
            _ if !agent.total.covers(&wanted.size) => 2,
            _ if !agent.is_open() => 3,
            _ if agent.free().covers(&wanted.size) => 0,
            _ => 1,
        };
        groups[at].1.push(agent);
    }
    let mut writer = Writer::new();
    writer.object(|it| {
        for (name, agents) in &groups {
            it.object_field(name, |it| {
                it.integer_field("count", agents.len() as u64);
                if *name == "now" {
                    // Whoever wants it has to wait until that is declined, or taken back.
                    let lacks =
                        |it: &&&AgentRow| !it.free().without(&it.offered).covers(&wanted.size);
                    it.integer_field("offered", agents.iter().filter(lacks).count() as u64);
                }
                it.array_field("agents", |it| {
                    for agent in agents.iter().take(NAMED) {
                        it.raw(&write(tables, *agent, AgentRow::FIELDS).json);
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
    fn sizes_are_read_as_people_write_them() {
        let wanted = Wanted::read(Some("cpus=0.5&mem=2G&where=host=a")).unwrap();
        assert_eq!(wanted.size.0[1].as_f64(), 2048.0);
        for (query, expected) in [
            ("", "expected an amount"),
            ("cpus=lots", "cpus is \"lots\""),
            ("cpus=-1", "cpus is \"-1\""),
            ("mem=4X", "megabytes"),
        ] {
            let problem = Wanted::read(Some(query)).unwrap_err().0;
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
