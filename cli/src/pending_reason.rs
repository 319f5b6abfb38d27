//! Explains why a pending task receives no suitable offer, in the wording of `tepui explain`.

use crate::{
    commands::explain::{self, DisplayNames},
    lists::{
        columns::AGENTS,
        pages::{ListQuery, quote_value},
    },
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use tepui_model::operator::Explanation;
use tepui_operator_api::Api;
use tepui_proto::json;

/// What a task requires of an agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskRequirements {
    pub(crate) cpus: f64,
    pub(crate) mem: f64,
    /// Required agent attributes, as pairs of name and value.
    pub(crate) attributes: Vec<(String, String)>,
}

/// Queries the master for the reasons why `framework` gets no offer that meets the requirements.
/// Returns one line per reason.
pub(crate) async fn explain_pending(
    api: &Api,
    framework: &str,
    role: &str,
    requirements: TaskRequirements,
) -> Result<Vec<String>> {
    let conditions = requirements.attributes.iter();
    let conditions = conditions.map(|(name, value)| match name.as_str() {
        "hostname" => format!("host={}", quote_value(value)),
        _ => format!("attributes.{name}={}", quote_value(value)),
    });
    let conditions: Vec<String> = conditions.collect();
    let agents = ListQuery {
        path: AGENTS.path,
        filter: format!("{} {}", AGENTS.live_filter, conditions.join(" ")),
        columns: "state,cpus_total,cpus_used,mem_total,mem_used".into(),
        ..ListQuery::default()
    };
    let mut lines = vec![describe_capacity(
        &agents.fetch_all(api).await?,
        &requirements,
    )];
    let query = [("framework", framework), ("role", role)];
    let explanation = api.master("/allocator/explain", &query).await?;
    let explanation: Explanation = json::from_value(&explanation).context(
        "cannot parse the response of /allocator/explain; the master may run a different release",
    )?;
    let names = DisplayNames::fetch(api, &explanation).await;
    for client in &explanation.clients {
        if let Some(reason) = &client.silent {
            lines.push(format!("role {} receives no offers: {reason}", client.role));
        }
        // Omit filters: they result from this framework declining offers that were too small.
        let master_reasons = client.reasons.iter().filter(|it| it.reason != "FILTERED");
        lines.extend(master_reasons.map(|it| explain::format_reason(it, &names)));
    }
    Ok(lines)
}

/// Compares the requirements with the total and the free resources of each agent.
fn describe_capacity(agents: &[Value], requirements: &TaskRequirements) -> String {
    let (cpus, mem) = (requirements.cpus, requirements.mem);
    let agent_count = agents.len();
    let is_active = |it: &&Value| it["state"] == "active";
    let active: Vec<&Value> = agents.iter().filter(is_active).collect();
    if active.is_empty() {
        let required = requirements
            .attributes
            .iter()
            .map(|(name, it)| format!("{name}={it}"));
        let required: Vec<String> = required.collect();
        return match agent_count {
            0 if !required.is_empty() => format!(
                "the task fits on no agent: none matches {}",
                required.join(" and ")
            ),
            0 => "no agents are registered".to_owned(),
            1 => {
                "the only agent is not accepting tasks: it is disconnected, drained or deactivated"
                    .to_owned()
            }
            agent_count => {
                format!(
                    "none of the {agent_count} agents is accepting tasks: they are disconnected, \
                     drained or deactivated"
                )
            }
        };
    }
    let amounts = |agent: &Value, key: &str| {
        let amount = |name: &str| agent[format!("{name}_{key}")].as_f64().unwrap_or_default();
        (amount("cpus"), amount("mem"))
    };
    let fits = |(has_cpus, has_mem): (f64, f64)| has_cpus >= cpus && has_mem >= mem;
    // Among agents that are too small, the closest match has the smallest relative shortfall.
    let share = |(has_cpus, has_mem): (f64, f64)| (has_cpus / cpus).min(has_mem / mem);
    let closest = |agent_count: &[(f64, f64)]| {
        let found = agent_count
            .iter()
            .max_by(|a, b| share(**a).total_cmp(&share(**b)));
        found.copied().unwrap_or_default()
    };
    let totals: Vec<_> = active.iter().map(|it| amounts(it, "total")).collect();
    let large_enough = totals.iter().filter(|it| fits(**it)).count();
    if large_enough == 0 {
        let (has_cpus, has_mem) = closest(&totals);
        return format!(
            "a task with {cpus} cpus and {mem} MB fits on no agent: the closest match (of {} \
             active) has {has_cpus} cpus and {has_mem} MB",
            active.len()
        );
    }
    let free = |agent: &&Value| {
        let (total, used) = (amounts(agent, "total"), amounts(agent, "used"));
        let left = |total: f64, used: f64| ((total - used).max(0.0) * 1000.0).round() / 1000.0;
        (left(total.0, used.0), left(total.1, used.1))
    };
    let free: Vec<_> = active.iter().map(free).collect();
    let agents = if large_enough == 1 {
        "agent is"
    } else {
        "agents are"
    };
    if free.iter().any(|it| fits(*it)) {
        return format!("{large_enough} {agents} large enough, and resources are available");
    }
    let (has_cpus, has_mem) = closest(&free);
    format!(
        "{large_enough} {agents} large enough for {cpus} cpus and {mem} MB but busy: {has_cpus} \
         cpus and {has_mem} MB are free on the least loaded one"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn capacity_summary_distinguishes_too_small_from_busy() {
        let agent = |cpus: f64, mem: f64, used: f64, active: bool| {
            json!({
                "state": if active { "active" } else { "drained" },
                "cpus_total": cpus, "mem_total": mem, "cpus_used": used, "mem_used": 0,
            })
        };
        let requirements = TaskRequirements {
            cpus: 2.0,
            mem: 100.0,
            ..TaskRequirements::default()
        };
        for (agents, expected) in [
            (vec![], "no agents are registered"),
            (
                vec![agent(9.0, 900.0, 0.0, false)],
                "the only agent is not accepting tasks",
            ),
            (vec![agent(1.0, 900.0, 0.0, true)], "has 1 cpus and 900 MB"),
            (
                vec![agent(1.0, 9.0, 0.0, true), agent(1.5, 99.0, 0.0, true)],
                "has 1.5 cpus",
            ),
            (
                vec![agent(4.0, 900.0, 3.9, true)],
                "0.1 cpus and 900 MB are free",
            ),
            (
                vec![agent(4.0, 900.0, 1.0, true)],
                "resources are available",
            ),
        ] {
            let line = describe_capacity(&agents, &requirements);
            assert!(line.contains(expected), "{line}");
        }
        let attributes = vec![("rack".to_owned(), "b".to_owned())];
        let requirements = TaskRequirements {
            attributes,
            ..requirements
        };
        assert_eq!(
            describe_capacity(&[], &requirements),
            "the task fits on no agent: none matches rack=b"
        );
    }
}
