//! `tepui service rebalance`: spreads instances again over the agents and zones that are there now.

use super::{
    client::{MarathonClient, Service},
    definition, instance,
    relocation::Relocation,
};
use crate::{
    Context,
    commands::agent::drain_plan::agent_fields,
    confirm::{self, Impact},
    lists::{columns::AGENTS, pages::ListQuery},
    output::{self, try_println},
};
use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};
use std::{cmp::Reverse, collections::BTreeMap};
use tepui_marathon::constraint::{AgentFields, Constraint, ConstraintTracker};
use tepui_operator_api::text;
use tepui_workload::room::Room;

/// Options of `tepui service rebalance`.
#[derive(Debug, clap::Args)]
pub(super) struct RebalanceOptions {
    /// The services to spread (default: all)
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    /// Only show the moves
    #[arg(long)]
    dry_run: bool,
    /// Also move instances with volumes, each with a short stop
    #[arg(long)]
    volumes: bool,
}

type Amounts = [f64; 4];

struct Agent {
    id: String,
    fields: AgentFields,
    is_active: bool,
    free: Amounts,
}

impl Agent {
    fn from_row(row: &Value) -> Agent {
        let amount = |key: String| row[key].as_f64().unwrap_or_default();
        let free = |name| amount(format!("{name}_total")) - amount(format!("{name}_used"));
        Agent {
            id: text(row, "id").to_owned(),
            fields: agent_fields(row),
            is_active: row["state"] == "active",
            free: Room::NAMES.map(free),
        }
    }

    fn has_room(&self, needs: Amounts) -> bool {
        // Amounts are exact to a thousandth.
        (needs.iter().zip(self.free)).all(|(needed, free)| *needed < free + 0.0005)
    }
}

#[derive(Serialize)]
struct PlannedMove {
    service: String,
    instance: String,
    from: String,
    to: String,
    to_agent: String,
}

/// Returns the source and the target of each move, as indexes of `agents`. `placed` has the agent of
/// each instance. A move evens out the agents or the zones, and makes neither less even.
fn plan(
    agents: &mut [Agent],
    placed: &[usize],
    needs: Amounts,
    mut tracker: ConstraintTracker,
) -> Vec<(usize, usize)> {
    let (mut counts, mut moves) = (vec![0_usize; agents.len()], Vec::new());
    for &agent in placed {
        counts[agent] += 1;
        tracker.add(&agents[agent].fields);
    }
    // No instance moves twice.
    let mut movable = counts.clone();
    loop {
        let mut zones = BTreeMap::new();
        for (agent, count) in agents.iter().zip(&counts) {
            *zones.entry(&agent.fields.zone).or_insert(0) += count;
        }
        let load = |agent: usize| (zones[&agents[agent].fields.zone], counts[agent]);
        let is_better = |from: usize, to: usize| {
            let evens_agents = counts[to] + 1 < counts[from];
            if agents[from].fields.zone == agents[to].fields.zone {
                return evens_agents;
            }
            let (from_zone, to_zone) = (load(from).0, load(to).0);
            counts[to] < counts[from]
                && to_zone < from_zone
                && (evens_agents || to_zone + 1 < from_zone)
        };
        let active = (0..agents.len()).filter(|agent| agents[*agent].is_active);
        let mut sources = Vec::from_iter(active.clone().filter(|agent| movable[*agent] > 0));
        sources.sort_by_key(|agent| Reverse(load(*agent)));
        let mut targets = Vec::from_iter(active.filter(|agent| agents[*agent].has_room(needs)));
        targets.sort_by_key(|agent| load(*agent));
        let next = sources.into_iter().find_map(|from| {
            tracker.remove(&agents[from].fields);
            let is_allowed = |to: usize| tracker.first_violated(&agents[to].fields).is_none();
            let to = (targets.iter().copied()).find(|to| is_better(from, *to) && is_allowed(*to));
            tracker.add(&agents[to.unwrap_or(from)].fields);
            Some((from, to?))
        });
        let Some((from, to)) = next else {
            return moves;
        };
        movable[from] -= 1;
        counts[from] -= 1;
        counts[to] += 1;
        for (resource, needed) in needs.into_iter().enumerate() {
            agents[from].free[resource] += needed;
            agents[to].free[resource] -= needed;
        }
        moves.push((from, to));
    }
}

fn plan_service(agents: &mut [Agent], app: &Service) -> Result<Vec<PlannedMove>> {
    let own = &app.definition;
    let constraints = own.constraints.iter().map(|parts| Constraint::parse(parts));
    let tracker = ConstraintTracker::new(&constraints.collect::<Result<Vec<_>, _>>()?)?;
    let mut tasks = Vec::from_iter(app.tasks().iter().filter_map(|task| {
        let agent = agents.iter().position(|agent| agent.id == task.slave_id)?;
        instance::is_running(task).then_some((agent, task))
    }));
    let placed = Vec::from_iter(tasks.iter().map(|(agent, _)| *agent));
    let moves = plan(
        agents,
        &placed,
        [own.cpus, own.mem, own.disk, own.gpus],
        tracker,
    );
    let moves = moves.into_iter().filter_map(|(from, to)| {
        let (_, task) = tasks.remove(tasks.iter().rposition(|(agent, _)| *agent == from)?);
        Some(PlannedMove {
            service: own.id.clone(),
            instance: instance::instance_id(&task.id).to_owned(),
            from: agents[from].fields.display_name().to_owned(),
            to: agents[to].fields.display_name().to_owned(),
            to_agent: agents[to].id.clone(),
        })
    });
    Ok(moves.collect())
}

async fn plan_all(client: &MarathonClient, options: &RebalanceOptions) -> Result<Vec<PlannedMove>> {
    let query = [("embed", "apps.tasks"), ("embed", "apps.deployments")];
    let mut apps = client.fetch_apps(&query).await?;
    let mut named = Vec::new();
    for name in &options.names {
        named.push(client.resolve(name).await?.id().to_owned());
    }
    apps.retain(|app| {
        !app.definition.daemon && (named.is_empty() || named.contains(&app.definition.id))
    });
    let query = ListQuery {
        path: AGENTS.path,
        filter: AGENTS.live_filter.into(),
        ..ListQuery::default()
    };
    let rows = query.fetch_all(&client.context().api()?).await?;
    let (mut agents, mut moves) = (Vec::from_iter(rows.iter().map(Agent::from_row)), Vec::new());
    for app in &apps {
        let id = app.id();
        if !app.deployments().is_empty() {
            eprintln!("tepui: {id} is left alone, because it is being deployed");
        } else if !options.volumes && definition::has_persistent_volumes(&app.json) {
            if app.definition.instances > 1 {
                eprintln!(
                    "tepui: {id} is left alone, because it has volumes; --volumes moves them"
                );
            }
        } else {
            moves.extend(plan_service(&mut agents, app)?);
        }
    }
    Ok(moves)
}

pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    options: RebalanceOptions,
) -> Result<()> {
    let moves = plan_all(client, &options).await?;
    for planned in moves.iter().filter(|_| !context.json) {
        let line = format!("{}: {} -> {}", planned.service, planned.from, planned.to);
        try_println!("{}", output::sanitize(&line));
    }
    let count = output::format_count(moves.len(), "instance");
    let summary = if moves.is_empty() {
        "nothing to move".to_owned()
    } else if options.dry_run {
        format!("would move {count}")
    } else {
        confirm::prompt(context, Impact::Normal, &format!("Move {count}?"))?;
        for planned in &moves {
            let relocation = Relocation {
                service: &planned.service,
                instance: &planned.instance,
                agent: Some(&planned.to_agent),
                force: false,
                backup: None,
            };
            relocation.run(client).await?;
        }
        format!("moved {count}")
    };
    let result = json!({ "moves": moves, "dry_run": options.dry_run });
    output::print_result(context, &result, &summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each agent is its zone, its instances and its free CPUs. Returns the instances afterwards.
    fn spread(layout: &[(&str, usize, f64)], constraint: &[&str]) -> Vec<usize> {
        let rows = layout.iter().enumerate().map(|(index, (zone, _, cpus))| {
            json!({"host": format!("h{index}"), "zone": zone, "state": "active", "cpus_total": cpus})
        });
        let mut agents = Vec::from_iter(rows.map(|row| Agent::from_row(&row)));
        let mut counts = Vec::from_iter(layout.iter().map(|(_, count, _)| *count));
        let placed = (0..counts.len()).flat_map(|agent| vec![agent; counts[agent]]);
        let tracker =
            ConstraintTracker::new(Constraint::parse(constraint).ok().as_slice()).unwrap();
        for (from, to) in plan(
            &mut agents,
            &Vec::from_iter(placed),
            [1.0, 0.0, 0.0, 0.0],
            tracker,
        ) {
            counts[from] -= 1;
            counts[to] += 1;
        }
        counts
    }

    #[test]
    fn instances_spread_as_far_as_room_zones_and_constraints_allow() {
        let joined = [("a", 3, 9.0), ("a", 3, 9.0), ("a", 0, 9.0)];
        assert_eq!(spread(&joined, &[]), [2, 2, 2]);
        assert_eq!(spread(&joined, &["hostname", "UNLIKE", "h2"]), [3, 3, 0]);
        assert_eq!(spread(&[("a", 4, 9.0), ("a", 0, 1.0)], &[]), [3, 1]);
        assert_eq!(spread(&[("a", 2, 9.0), ("a", 1, 9.0)], &[]), [2, 1]);
        let one_zone = [("a", 1, 9.0), ("a", 1, 9.0), ("b", 0, 9.0)];
        assert_eq!(spread(&one_zone, &[]), [0, 1, 1]);
        let even_zones = [("a", 2, 9.0), ("b", 1, 9.0), ("b", 1, 9.0), ("b", 0, 9.0)];
        assert_eq!(spread(&even_zones, &[]), [2, 1, 1, 0]);
    }
}
