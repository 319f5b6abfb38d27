//! Tells the operator beforehand what a drain does to an agent's tasks.
//!
//! The master predicts the outcomes from resources. Placement constraints come from the service
//! scheduler, if it can be reached.

use crate::{
    Context,
    commands::service::client::MarathonClient,
    lists::{
        columns::AGENTS,
        pages::{ListQuery, get_json},
    },
};
use anyhow::Result;
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_marathon::{
    constraint::{AgentFields, Constraint, ConstraintTracker},
    responses::AppJson,
};
use tepui_operator_api::{Api, text};

/// How long an unresponsive service scheduler may delay a drain.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcome of a service that is stopped before it is replaced.
const EXCLUSIVE: &str = "exclusive";

/// Tasks of one service, job or name that have the same outcome; see docs/reference/web-api.md.
#[derive(Debug, Default, Deserialize)]
struct Workload {
    kind: String,
    name: String,
    framework_name: String,
    tasks: u64,
    elsewhere: u64,
    outcome: String,
    explanation: String,
    /// The resources of one task, among other fields.
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

impl Workload {
    fn is_service(&self) -> bool {
        self.kind == "service"
    }

    fn is_stuck_service(&self) -> bool {
        self.is_service() && self.outcome != "moves"
    }

    /// Returns whether one of the tasks fits into the unallocated resources of an agent row.
    fn fits(&self, agent: &Value) -> bool {
        ["cpus", "mem", "disk", "gpus"].into_iter().all(|name| {
            let amount = |metric: &str| agent[format!("{name}_{metric}")].as_f64().unwrap_or(0.0);
            let needed = self.rest.get(name).and_then(Value::as_f64).unwrap_or(0.0);
            // Amounts are exact to a thousandth.
            needed < amount("total") - amount("used") + 0.0005
        })
    }

    /// Changes the outcome if the scheduler cannot replace the instances of `app` first.
    fn apply_definition(&mut self, app: &AppJson) {
        let (definition, strategy) = (&app.definition, &app.definition.upgrade_strategy);
        let allows_overlap = strategy.minimum_health_capacity != Some(0.0)
            || strategy.maximum_over_capacity != Some(0.0);
        let mut volumes = definition
            .container
            .iter()
            .flat_map(|container| &container.volumes);
        let is_exclusive = definition.instances == 1 && !allows_overlap
            || volumes.any(|volume| volume.external.is_some());
        let (outcome, explanation) = if !app.deployments().is_empty() {
            (
                "deploying",
                "cannot move until its deployment ends or is rolled back",
            )
        } else if is_exclusive {
            (
                EXCLUSIVE,
                "must not run twice, so it is stopped now and then started elsewhere",
            )
        } else {
            return;
        };
        (self.outcome, self.explanation) = (outcome.to_owned(), explanation.to_owned());
    }

    /// Changes the outcome if the constraints of `app` leave no agent with room. `agents` are the
    /// rows of all agents but the one to drain.
    fn apply_constraints(&mut self, app: &AppJson, agents: &[Value]) {
        let parts = &app.definition.constraints;
        let constraints = parts.iter().filter_map(|it| Constraint::parse(it).ok());
        let Ok(mut tracker) = ConstraintTracker::new(&constraints.collect::<Vec<_>>()) else {
            return;
        };
        for task in app.tasks() {
            if let Some(agent) = agents.iter().find(|agent| agent["id"] == *task.slave_id) {
                tracker.add(&agent_fields(agent));
            }
        }
        let active = agents.iter().filter(|it| it["state"] == "active");
        let (mut violated, mut is_any_allowed) = (None, false);
        for agent in active {
            match tracker.first_violated(&agent_fields(agent)) {
                Some(constraint) => violated = Some(constraint),
                None if self.fits(agent) => return,
                None => is_any_allowed = true,
            }
        }
        if let Some(constraint) = violated {
            let constraint = constraint.parts().collect::<Vec<_>>().join(":");
            let agents = if is_any_allowed {
                "no other agent with room"
            } else {
                "no other agent"
            };
            self.outcome = "constraint".to_owned();
            self.explanation =
                format!("cannot move, because {agents} meets the constraint {constraint}");
        }
    }
}

/// Returns what constraints see of an agent's row.
pub(crate) fn agent_fields(agent: &Value) -> AgentFields {
    AgentFields {
        hostname: text(agent, "host").into(),
        region: agent["region"].as_str().map(Into::into),
        zone: agent["zone"].as_str().map(Into::into),
        attributes: BTreeMap::deserialize(&agent["attributes"]).unwrap_or_default(),
    }
    .with_host_name(agent["host_name"].as_str())
}

/// What a drain does to the tasks of one agent.
#[derive(Debug, Default, Deserialize)]
pub(super) struct DrainPlan {
    workloads: Vec<Workload>,
}

/// The lines to show before a drain.
#[derive(Debug, Default)]
pub(super) struct DrainNotice {
    pub(super) lines: Vec<String>,
    /// Whether the drain would leave a service without a running instance.
    pub(super) has_outage: bool,
}

impl DrainPlan {
    /// Fetches the master's prediction.
    pub(super) async fn fetch(api: &Api, agent_id: &str) -> Result<DrainPlan> {
        let plan = get_json(api, "drain/plan", &[("agent", agent_id)]).await?;
        Ok(serde_json::from_value(plan)?)
    }

    /// Drops the services that will have left before the drain.
    pub(super) fn leave_out(&mut self, services: &BTreeSet<&str>) {
        let has_left = |own: &Workload| own.is_service() && services.contains(own.name.as_str());
        self.workloads.retain(|workload| !has_left(workload));
    }

    /// Corrects the prediction for services whose constraints, strategy or deployment keep them
    /// from moving.
    pub(super) async fn check_constraints(
        &mut self,
        context: &Context,
        scheduler_address: Option<&str>,
        agent_id: &str,
    ) -> Result<()> {
        let may_move = |it: &Workload| matches!(&*it.outcome, "moves" | "no_room");
        if !self.workloads.iter().any(may_move) {
            return Ok(());
        }
        let fetch_apps = async {
            let client = MarathonClient::connect(context, scheduler_address).await?;
            let query = [("embed", "apps.tasks"), ("embed", "apps.deployments")];
            match client.fetch_apps(&query).await {
                // A proxy may refuse the route for pods alone.
                Err(_) => client.fetch_apps_without_pods(&query).await,
                apps => apps,
            }
        };
        let apps = tokio::time::timeout(SCHEDULER_TIMEOUT, fetch_apps).await??;
        let query = ListQuery {
            path: AGENTS.path,
            filter: AGENTS.live_filter.into(),
            ..ListQuery::default()
        };
        let mut agents = query.fetch_all(&context.api()?).await?;
        agents.retain(|it| it["id"] != agent_id);
        for workload in self.workloads.iter_mut().filter(|it| may_move(it)) {
            if let Some(app) = apps.iter().find(|app| app.id() == workload.name) {
                workload.apply_constraints(app, &agents);
                workload.apply_definition(app);
            }
        }
        Ok(())
    }

    /// Describes a graceful drain.
    pub(super) fn describe_graceful(&self) -> DrainNotice {
        let mut notice = DrainNotice::default();
        for it in &self.workloads {
            let (name, tasks) = (&it.name, count(it.tasks, "task"));
            let subject = match it.kind.as_str() {
                "task" => format!("{name} of framework {}", it.framework_name),
                kind => format!("{kind} {name}"),
            };
            let mut line = format!("{subject} ({tasks}): {}", it.explanation);
            if it.is_stuck_service() {
                let mut movable = self.workloads.iter().filter(|it| it.outcome == "moves");
                let goes_down = it.elsewhere == 0 && !movable.any(|it| it.name == *name);
                notice.has_outage |= goes_down;
                line += match goes_down {
                    _ if it.outcome == EXCLUSIVE => "",
                    true => "; the service goes down at the deadline",
                    false => "; stopped at the deadline",
                };
            }
            notice.lines.push(line);
        }
        let has_volume = |own: &Workload| own.is_service() && own.outcome == "persistent_volume";
        if self.workloads.iter().any(has_volume) {
            let hint = "use --volumes to move services with their volumes";
            notice.lines.push(hint.to_owned());
        }
        notice
    }

    /// Describes what an immediate drain does to services.
    pub(super) fn describe_immediate(&self) -> DrainNotice {
        let mut services: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for it in self.workloads.iter().filter(|it| it.is_service()) {
            services.entry(&it.name).or_insert((0, it.elsewhere)).0 += it.tasks;
        }
        let mut notice = DrainNotice::default();
        for (name, (here, elsewhere)) in services {
            notice.has_outage |= elsewhere == 0;
            notice.lines.push(match elsewhere {
                0 => format!("service {name} goes down: it runs on no other agent"),
                _ => {
                    let all = count(here + elsewhere, "instance");
                    format!("service {name} loses {here} of {all} until they are replaced")
                }
            });
        }
        if !notice.lines.is_empty() {
            let hint = "use --migrate to start replacements before instances are stopped";
            notice.lines.push(hint.to_owned());
        }
        notice
    }
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::decode;
    use serde_json::json;

    fn service(name: &str, elsewhere: u64) -> Workload {
        let workload = json!({
            "kind": "service", "name": name, "framework_name": "marathon", "tasks": 1,
            "elsewhere": elsewhere, "outcome": "moves", "explanation": "moves", "cpus": 1.0,
        });
        serde_json::from_value(workload).unwrap()
    }

    #[test]
    fn constraints_can_keep_a_service_from_moving() {
        let agent = |id: &str, state: &str, rack: &str, used: f64| {
            json!({ "id": id, "host": id, "state": state, "attributes": { "rack": rack },
                    "cpus_total": 2.0, "cpus_used": used })
        };
        let agents = [
            agent("b", "active", "r1", 1.0),
            agent("full", "active", "r2", 1.5),
            agent("closed", "drained", "r3", 0.0),
        ];
        for (constraint, expected) in [
            (json!(["rack", "IS", "r1"]), "moves"),
            (json!(["rack", "IS", "r3"]), "no other agent meets"),
            (json!(["rack", "IS", "r2"]), "with room meets"),
            (json!(["hostname", "UNIQUE"]), "constraint hostname:UNIQUE"),
        ] {
            let tasks = json!([{ "slaveId": "a" }, { "slaveId": "b" }]);
            let app = json!({ "constraints": [constraint], "tasks": tasks });
            let mut workload = service("/web", 1);
            workload.apply_constraints(&decode(&app).unwrap(), &agents);
            assert!(workload.explanation.contains(expected), "{workload:?}");
        }
    }

    #[test]
    fn deploying_and_exclusive_services_are_not_replaced_first() {
        let recreate = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0.0});
        for (app, outcome) in [
            (json!({"instances": 1, "deployments": []}), "moves"),
            (json!({"deployments": [{"id": "1"}]}), "deploying"),
            (
                json!({"instances": 1, "upgradeStrategy": recreate}),
                EXCLUSIVE,
            ),
            (
                json!({"instances": 2, "upgradeStrategy": recreate}),
                "moves",
            ),
            (
                json!({"container": {"volumes": [{"external": {}}]}}),
                EXCLUSIVE,
            ),
        ] {
            let mut workload = service("/web", 0);
            workload.apply_definition(&decode(&app).unwrap());
            assert_eq!(workload.outcome, outcome, "{app}");
        }
    }

    #[test]
    fn only_services_without_other_instances_go_down() {
        let mut plan = DrainPlan {
            workloads: vec![service("/db", 0), service("/web", 2)],
        };
        let notice = plan.describe_immediate();
        assert!(notice.has_outage);
        assert!(notice.lines[0].starts_with("service /db goes down"));
        assert!(notice.lines[1].starts_with("service /web loses 1 of 3"));
        assert!(notice.lines[2].contains("--migrate"));
        plan.workloads[1].outcome = "no_room".to_owned();
        assert!(!plan.describe_graceful().has_outage);
        plan.workloads[0].outcome = "persistent_volume".to_owned();
        assert!(plan.describe_graceful().has_outage);
    }
}
