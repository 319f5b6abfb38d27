//! Scenarios in which the shop's service needs a whole agent, while the lab's tasks fill the cluster and
//! never end. The leader and an agent crash around that time.

use super::{
    Scenario, check_at_least, check_tasks_ran_since, cluster_spec, crash_leader, fault, plan,
};
use crate::{
    agent::CPUS,
    clock::SECOND,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, SimPlan},
    random::SimRng,
    workload::{Contest, FrameworkSpec},
    world::World,
};
use prost::Message as _;
use serde_json::json;
use tepui_model::wire;

/// The service scheduler's number.
const SHOP: usize = 0;

pub(super) const PREEMPTION: Scenario = Scenario {
    name: "preemption",
    invariant: "a service gets the room of a lower role's tasks, also across an election",
    plan: |seed| contest(seed, Vec::new()),
    check: check_preemption,
};

pub(super) const TEAMS: Scenario = Scenario {
    name: "teams",
    invariant: "every leader runs a team's tasks as the team's user, and preempts for it",
    plan: |seed| contest(seed, enable_teams()),
    check: |world| check_preemption(world).and_then(|()| check_users(world)),
};

fn enable_teams() -> Vec<OperatorAction> {
    let grants = json!({
        "agent": {"components": ["agent"]},
        "operator": {"cluster": "operator"},
        "services": {"components": ["scheduler"]},
        "principal1": {"teams": {"lab": "deployer"}},
        // The framework of the final offer check.
        "principal2": {"cluster": "operator"},
    });
    let changes = [
        json!({"create_team": {"name": "shop", "force": true}}),
        json!({"create_team": {"name": "lab", "force": true}}),
        json!({"enable": {"grants": grants, "force": true}}),
    ];
    changes.map(OperatorAction::ChangeTeams).into()
}

fn contest(seed: u64, mut actions: Vec<OperatorAction>) -> SimPlan {
    let shop = FrameworkSpec {
        role: "shop".to_owned(),
        contest: Some(Contest::LargeTask),
        ..FrameworkSpec::services(false)
    };
    let lab = FrameworkSpec {
        role: "lab".to_owned(),
        max_tasks: 100,
        ..FrameworkSpec::service(100)
    };
    let cluster = ClusterSpec {
        agents: 2,
        ..cluster_spec(seed, vec![shop, lab])
    };
    actions.push(OperatorAction::AllowPreemption {
        winner: "shop",
        loser: "lab",
    });
    let at_start = |action| (SECOND, PlanStep::Action(action));
    let mut steps: Vec<_> = actions.into_iter().map(at_start).collect();
    let mut random = SimRng::new(seed, "preemption");
    let election_at = Contest::LARGE_AT + random.below(3 * SECOND);
    steps.push(crash_leader(
        election_at,
        seed.is_multiple_of(2),
        5 * SECOND,
    ));
    let crash = Fault::CrashAgent {
        agent: 0,
        duration: 2 * SECOND,
    };
    // It finds the new leader later than the other agent.
    steps.push(fault(election_at, crash));
    plan(cluster, steps)
}

/// Checks that the service ran, and that no more than an agent was emptied for it.
fn check_preemption(world: &World) -> Result<(), String> {
    check_tasks_ran_since(world, SHOP, Contest::LARGE_AT, 1)?;
    let checkers = &world.core.checkers;
    let victims = checkers.tasks.iter().filter(|task| {
        let state = checkers.updates.latest_state(&task.plan.id);
        state == Some(wire::TaskState::TaskKilled) && !task.kill_requested
    });
    let freed_cpus: i64 = victims.map(|victim| victim.plan.cpus).sum();
    if freed_cpus > CPUS * 1000 {
        return Err(format!("{freed_cpus} thousandths of CPUs were preempted"));
    }
    check_at_least(freed_cpus as u64, 1, "thousandths of CPUs were preempted")
}

/// The service was launched by a later leader than the one that turned teams on.
fn check_users(world: &World) -> Result<(), String> {
    let (_, state) = world.leader_state().ok_or("there is no leader")?;
    let mut checked = 0;
    for (framework_id, id, record) in state.tasks() {
        let request = world.core.checkers.tasks.get(id.as_str());
        let Some(request) = request.filter(|task| task.requested_at > Contest::LARGE_AT) else {
            continue;
        };
        let task = wire::TaskInfo::decode(record.info_payload()).unwrap_or_default();
        let of_framework = || {
            let payload = &state.framework(framework_id)?.info_payload;
            Some(wire::FrameworkInfo::decode(&payload[..]).ok()?.user)
        };
        let user = task
            .command
            .and_then(|command| command.user)
            .or_else(of_framework);
        let team = ["shop", "lab"][request.plan.framework];
        if user != Some(tepui_auth::teams::unix_user(team)) {
            return Err(format!("{id} of team {team} runs as {user:?}"));
        }
        checked += 1;
    }
    check_at_least(checked, 1, "tasks of teams")
}
