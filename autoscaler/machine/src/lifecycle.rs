//! Advances a node through its phases, according to what the masters report about its agents.
//!
//! ```text
//! Starting ──▶ Running ──▶ Draining ──▶ Removing ──▶ (deleted, and its agents gone)
//!                 ▲            │
//!                 └─ Resuming ◀┘
//! ```
//!
//! A node that fails to start or is lost goes to `Removing` directly. A node normally has one
//! agent, and more if its agent has registered again under a new ID.

use crate::{
    Action, Agent, AgentState, EventKind, NodePhase, Output,
    node::{ActualShape, Creation, Deletion, Node, PoolState, ProviderCall, format_duration},
};
use std::time::Duration;
use tepui_framework_machine::Now;
use tepui_workload::constraint::AgentFields;

/// How long a call to the masters has to show its effect before it is repeated.
const MASTER_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a provider's lists must omit a new node before it is given up.
const LIST_LAG: Duration = Duration::from_secs(90);

/// The reason of a node that is kept for its uploads.
pub(crate) const UNSENT_OUTPUTS: &str = "has outputs that the archive does not have yet";

/// The reason of a node that is neither deleted nor kept.
const VOLUMES_AT_RISK: &str = "it got volumes or reservations after a call to delete it, which may \
    still take effect; move them with `tepui agent drain --migrate --volumes`, or give them up with \
    `tepui agent gone`";

/// Updates the phase of `node`, whose agents, including gone ones, are `all_agents`.
pub(crate) fn advance(
    node: &mut Node,
    pool: &mut PoolState,
    all_agents: &[&Agent],
    now: Now,
    out: &mut Output,
) {
    let agents = all_agents.iter().filter(|it| it.state != AgentState::Gone);
    let agents: Vec<&Agent> = agents.copied().collect();
    remember_agents(node, &agents, out);
    let is_reachable = agents.iter().any(|it| it.state != AgentState::Unreachable);
    node.lost_since = if is_reachable || node.phase() == NodePhase::Starting {
        None
    } else {
        node.lost_since.or(Some(now.monotonic))
    };
    let is_gone = agents.is_empty() && !all_agents.is_empty();
    let mut reachable = agents
        .iter()
        .filter(|it| it.state != AgentState::Unreachable);

    match node.phase() {
        NodePhase::Starting => match agents.first() {
            Some(agent) => join(node, pool, agent, now, out),
            None if is_gone => fail_start(node, pool, "its agent left at once", now, out),
            None if node.creation == Creation::InFlight => {}
            // A provider's list may lag behind, so one list proves nothing.
            None if node.creation == Creation::Succeeded
                && node
                    .unlisted
                    .is_some_and(|it| it.latest - it.first >= LIST_LAG) =>
            {
                let why = "it ended before its agent registered; see the provider's logs";
                fail_start(node, pool, why, now, out);
            }
            None if node.time_in_phase(now) >= pool.config.join_timeout => {
                let timeout = format_duration(pool.config.join_timeout);
                let why = format!("no agent registered within {timeout}");
                fail_start(node, pool, &why, now, out);
            }
            None => {}
        },
        NodePhase::Removing => {
            let is_used = agents.iter().any(|it| it.has_reservations)
                || reachable.any(|it| !it.allocated.is_zero());
            if is_used && !node.record.is_doomed {
                node.resume(now, "its agent is in use", out);
            } else if node.record.has_reservations && is_used && node.reason != VOLUMES_AT_RISK {
                VOLUMES_AT_RISK.clone_into(&mut node.reason);
                node.report(EventKind::NodeFailed, "needs an operator", out);
            }
        }
        _ if is_gone => node.enter(NodePhase::Removing, now, "its agent left for good", out),
        _ if !is_reachable => handle_lost(node, pool, !agents.is_empty(), now, out),
        NodePhase::Draining if node.record.has_reservations => {
            node.resume(now, "it has persistent volumes or reservations", out);
        }
        NodePhase::Draining
            if agents
                .iter()
                .any(|agent| agent.state == AgentState::Drained && agent.has_unsent_outputs) =>
        {
            node.resume(now, UNSENT_OUTPUTS, out);
        }
        NodePhase::Draining if reachable.all(|it| it.state == AgentState::Drained) => {
            let reason = node.reason.clone();
            node.record.is_drained = true;
            node.enter(NodePhase::Removing, now, &reason, out);
        }
        NodePhase::Resuming if reachable.all(|it| it.state == AgentState::Active) => {
            node.enter(NodePhase::Running, now, "", out);
        }
        NodePhase::Running | NodePhase::Draining | NodePhase::Resuming => {}
    }
}

/// Stores what must be known about the agents when they are no longer connected.
fn remember_agents(node: &mut Node, agents: &[&Agent], out: &mut Output) {
    if agents.is_empty() {
        return;
    }
    let is_silent =
        |it: &&Agent| matches!(it.state, AgentState::Disconnected | AgentState::Unreachable);
    let has_reservations = agents.iter().any(|it| it.has_reservations)
        || (node.record.has_reservations && agents.iter().any(is_silent));
    let mut ids: Vec<&String> = agents.iter().map(|it| &it.id).collect();
    ids.sort_unstable();
    let record = &mut node.record;
    if has_reservations != record.has_reservations || !record.agents.iter().eq(ids.iter().copied())
    {
        record.agents = ids.into_iter().cloned().collect();
        record.has_reservations = has_reservations;
        node.store(out);
    }
}

fn join(node: &mut Node, pool: &mut PoolState, agent: &Agent, now: Now, out: &mut Output) {
    node.enter(NodePhase::Running, now, "", out);
    let what = format!("joined as agent {} on {}", agent.id, agent.fields.hostname);
    node.report(EventKind::NodeJoined, &what, out);
    pool.record_success(ProviderCall::Create);
    if agent.state != AgentState::Active {
        return;
    }
    // Planning with a shape that nodes do not have would add useless nodes up to the maximum.
    let promised = pool.config.resources.sum();
    let difference = if agent.total.covers(promised) {
        first_missing_field(&pool.promised_fields(), &agent.fields)
    } else {
        Some(format!("has only {} instead of {promised}", agent.total))
    };
    if let Some(difference) = &difference
        && pool.actual_shape.is_none()
    {
        let what = format!("{difference}; correct the pool or its provider");
        node.report(EventKind::NodeFailed, &what, out);
    }
    pool.actual_shape = difference.map(|_| ActualShape {
        total: agent.total,
        fields: agent.fields.clone(),
        until: now.monotonic + pool.longest_backoff(),
    });
}

fn first_missing_field(promised: &AgentFields, actual: &AgentFields) -> Option<String> {
    let names = promised.attributes.keys().map(String::as_str);
    names.chain(["@region", "@zone"]).find_map(|name| {
        let value = promised.get(name)?;
        (actual.get(name) != Some(value)).then(|| format!("lacks the attribute {name}:{value}"))
    })
}

fn fail_start(node: &mut Node, pool: &mut PoolState, why: &str, now: Now, out: &mut Output) {
    pool.back_off(now, &format!("node {} failed to start: {why}", node.name));
    node.release(now, why, out);
}

/// Handles a node whose agent is unreachable or, if not `is_known`, unknown to the masters.
fn handle_lost(node: &mut Node, pool: &PoolState, is_known: bool, now: Now, out: &mut Output) {
    let has_vanished = !is_known && node.unlisted.is_some();
    let has_expired = has_expired(node, pool, now);
    let can_release = if node.record.has_reservations {
        has_vanished && has_expired
    } else {
        has_vanished || has_expired
    };
    let state = if is_known { "unreachable" } else { "missing" };
    if can_release && has_vanished {
        let why = "its agent left, and the provider no longer lists it";
        node.enter(NodePhase::Removing, now, why, out);
    } else if can_release {
        let timeout = format_duration(pool.config.lost_timeout);
        node.release(now, &format!("its agent was {state} for {timeout}"), out);
    } else if node.record.has_reservations {
        node.reason = format!("its agent is {state}, and had persistent volumes or reservations");
    } else {
        node.reason = format!("its agent is {state}");
    }
}

fn has_expired(node: &Node, pool: &PoolState, now: Now) -> bool {
    let lost_for = node.lost_since.map(|it| now.monotonic - it);
    lost_for.is_some_and(|it| it >= pool.config.lost_timeout)
}

/// Emits the calls that bring the agents and the provider into line with the node's phase.
/// `deletions` counts those of the pool that are in flight.
pub(crate) fn act(
    node: &mut Node,
    pool: &PoolState,
    agents: &[&Agent],
    deletions: &mut u32,
    now: Now,
    out: &mut Output,
) {
    use {AgentState::*, NodePhase as Phase};
    let is_reachable = |it: &&Agent| !matches!(it.state, Unreachable | Gone);
    let is_drained = |it: &&Agent| match it.state {
        Drained | Gone => true,
        Disconnected | Unreachable => node.record.is_drained && it.allocated.is_zero(),
        Active | Deactivated | Draining => false,
    };
    // An unreachable agent beside a drained one is that agent's former identity.
    let is_lost = |it: &&Agent| {
        it.state == Unreachable && (agents.iter().any(is_reachable) || has_expired(node, pool, now))
    };
    let is_vacated = node.phase() == Phase::Removing
        && agents.iter().all(|it| is_drained(it) || is_lost(it))
        && agents
            .iter()
            .all(|it| it.state == Gone || !it.has_reservations);
    // A drained agent is marked gone last, or its host would start a new one that takes tasks.
    let is_deleted = node.deletion == Deletion::Confirmed;
    let may_mark_gone =
        |it: &&Agent| is_vacated && it.state != Gone && (is_deleted || !is_drained(it));
    let mut next_master_call = node.next_master_call;
    if now.monotonic >= node.next_master_call {
        for it in agents {
            let agent = || it.id.clone();
            out.actions.push(match (node.phase(), it.state) {
                (Phase::Draining | Phase::Removing, Active | Deactivated) => {
                    Action::Drain { agent: agent() }
                }
                (Phase::Resuming, Deactivated | Draining | Drained) => {
                    Action::Reactivate { agent: agent() }
                }
                _ if may_mark_gone(it) => Action::MarkGone { agent: agent() },
                _ => continue,
            });
            next_master_call = now.monotonic + MASTER_RETRY_INTERVAL;
        }
    }
    let is_due = match node.deletion {
        Deletion::NotStarted => true,
        Deletion::InFlight | Deletion::Confirmed => false,
        Deletion::Ended { retry_at, .. } => now.monotonic >= retry_at,
    };
    let may_delete = is_vacated && agents.iter().all(is_drained);
    node.next_master_call = next_master_call;
    if may_delete
        && is_due
        && node.creation != Creation::InFlight
        && *deletions < pool.config.parallelism
    {
        *deletions += 1;
        (node.deletion, node.record.is_doomed) = (Deletion::InFlight, true);
        node.store(out);
        let (pool, node) = (pool.config.name.clone(), node.name.clone());
        out.actions.push(Action::Delete { pool, node });
    }
}
