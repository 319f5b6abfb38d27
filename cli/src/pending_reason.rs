//! Why a task that waits for an offer gets none, in the words of `tepui explain`.

use crate::{
    commands::explain::{self, Names},
    lists::{
        columns::AGENTS,
        pages::{Question, quoted},
    },
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use tepui_model::operator::Explanation;
use tepui_operator_api::Api;
use tepui_proto::json;

/// What a task needs of one agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Need {
    pub(crate) cpus: f64,
    pub(crate) mem: f64,
    /// Attributes with their values.
    pub(crate) attributes: Vec<(String, String)>,
}

/// Asks the master what stands in the way of a framework that wants this much; a line each.
pub(crate) async fn why(api: &Api, framework: &str, role: &str, need: Need) -> Result<Vec<String>> {
    let conditions = need.attributes.iter();
    let conditions = conditions.map(|(name, it)| format!("attributes.{name}={}", quoted(it)));
    let conditions: Vec<String> = conditions.collect();
    let agents = Question {
        path: AGENTS.path,
        filter: format!("{} {}", AGENTS.present, conditions.join(" ")),
        columns: "state,cpus_total,cpus_used,mem_total,mem_used".into(),
        ..Question::default()
    };
    let mut lines = vec![room(&agents.rows(api).await?, &need)];
    let query = [("framework", framework), ("role", role)];
    let answer = api.master("/allocator/explain", &query).await?;
    let answer: Explanation =
        json::from_value(&answer).context("/allocator/explain is of another release")?;
    let names = Names::of(api, &answer).await;
    for client in &answer.clients {
        if let Some(silent) = &client.silent {
            lines.push(format!("role {} gets nothing: {silent}", client.role));
        }
        // Offers that were too small were declined: that is no reason of the master's.
        let theirs = client.reasons.iter().filter(|it| it.reason != "FILTERED");
        lines.extend(theirs.map(|it| explain::reason(it, &names)));
    }
    Ok(lines)
}

/// Compares the need with what agents have, all together and free.
fn room(agents: &[Value], need: &Need) -> String {
    let (cpus, mem) = (need.cpus, need.mem);
    let all = agents.len();
    let takes_tasks = |it: &&Value| it["state"] == "active";
    let active: Vec<&Value> = agents.iter().filter(takes_tasks).collect();
    if active.is_empty() {
        let wanted = need
            .attributes
            .iter()
            .map(|(name, it)| format!("{name}={it}"));
        let wanted: Vec<String> = wanted.collect();
        return match all {
            0 if !wanted.is_empty() => format!("no agent has {}", wanted.join(" and ")),
            0 => "there are no agents".to_owned(),
            1 => "the only agent takes no tasks: it is away, drained or deactivated".to_owned(),
            all => {
                format!("none of {all} agents takes tasks: they are away, drained or deactivated")
            }
        };
    }
    let amounts = |agent: &Value, key: &str| {
        let amount = |name: &str| agent[format!("{name}_{key}")].as_f64().unwrap_or_default();
        (amount("cpus"), amount("mem"))
    };
    let fits = |(has_cpus, has_mem): (f64, f64)| has_cpus >= cpus && has_mem >= mem;
    // Of several that are too small, that which lacks the smaller part is the nearest.
    let share = |(has_cpus, has_mem): (f64, f64)| (has_cpus / cpus).min(has_mem / mem);
    let nearest = |all: &[(f64, f64)]| {
        let found = all
            .iter()
            .max_by(|one, other| share(**one).total_cmp(&share(**other)));
        found.copied().unwrap_or_default()
    };
    let totals: Vec<_> = active.iter().map(|it| amounts(it, "total")).collect();
    let large = totals.iter().filter(|it| fits(**it)).count();
    if large == 0 {
        let (has_cpus, has_mem) = nearest(&totals);
        return format!(
            "no agent is large enough for {cpus} cpus and {mem} MB: the nearest of {} has {has_cpus} \
             cpus and {has_mem} MB",
            active.len()
        );
    }
    let free = |agent: &&Value| {
        let (total, used) = (amounts(agent, "total"), amounts(agent, "used"));
        let left = |total: f64, used: f64| ((total - used).max(0.0) * 1000.0).round() / 1000.0;
        (left(total.0, used.0), left(total.1, used.1))
    };
    let free: Vec<_> = active.iter().map(free).collect();
    let agents = if large == 1 { "agent is" } else { "agents are" };
    if free.iter().any(|it| fits(*it)) {
        return format!("{large} {agents} large enough, and there is room");
    }
    let (has_cpus, has_mem) = nearest(&free);
    format!(
        "{large} {agents} large enough for {cpus} cpus and {mem} MB, but in use: {has_cpus} cpus and \
         {has_mem} MB are free on the emptiest"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_first_line_says_whether_it_can_ever_fit() {
        let agent = |cpus: f64, mem: f64, used: f64, active: bool| {
            json!({
                "state": if active { "active" } else { "drained" },
                "cpus_total": cpus, "mem_total": mem, "cpus_used": used, "mem_used": 0,
            })
        };
        let need = Need {
            cpus: 2.0,
            mem: 100.0,
            ..Need::default()
        };
        for (agents, words) in [
            (vec![], "there are no agents"),
            (
                vec![agent(9.0, 900.0, 0.0, false)],
                "the only agent takes no tasks",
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
            (vec![agent(4.0, 900.0, 1.0, true)], "there is room"),
        ] {
            let line = room(&agents, &need);
            assert!(line.contains(words), "{line}");
        }
        let attributes = vec![("rack".to_owned(), "b".to_owned())];
        let need = Need { attributes, ..need };
        assert_eq!(room(&[], &need), "no agent has rack=b");
    }
}
