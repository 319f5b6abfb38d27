//! Lists the providers' nodes, and handles the results of provider calls.

use crate::{
    Action, Autoscaler, Event, EventKind, NodePhase, Output,
    node::{Creation, Deletion, Node, PoolState, ProviderCall, Unlisted},
};
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_machine::Now;

/// Nodes are listed once per idle timeout, within these bounds, and after each deletion.
const MIN_LIST_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LIST_INTERVAL: Duration = Duration::from_secs(60);

impl Autoscaler {
    pub(crate) fn start_lists(&mut self, now: Now, out: &mut Output) {
        for pool in &mut self.pools {
            if !pool.is_listing && now.monotonic >= pool.next_list {
                let interval = pool.config.idle_timeout;
                let interval = interval.clamp(MIN_LIST_INTERVAL, MAX_LIST_INTERVAL);
                (pool.is_listing, pool.next_list) = (true, now.monotonic + interval);
                pool.lists_started += 1;
                let pool = pool.config.name.clone();
                out.actions.push(Action::List { pool });
            }
        }
    }

    pub(crate) fn handle_listed(
        &mut self,
        now: Now,
        pool: &str,
        result: Result<Vec<String>, String>,
        out: &mut Output,
    ) {
        let Some(state) = self.pools.iter_mut().find(|it| it.config.name == pool) else {
            return;
        };
        state.is_listing = false;
        let listed: BTreeSet<String> = match result {
            Ok(names) => names.into_iter().collect(),
            Err(error) => {
                let text = format!("cannot list the nodes of pool {pool}: {error}");
                return report_failure(state, ProviderCall::List, text, out);
            }
        };
        state.record_success(ProviderCall::List);
        for node in self.nodes.values_mut().filter(|it| it.record.pool == pool) {
            if listed.contains(&node.name) {
                node.unlisted = None;
                continue;
            }
            let latest = now.monotonic;
            let first = node.unlisted.map_or(latest, |it| it.first);
            node.unlisted = Some(Unlisted { first, latest });
            if let Deletion::Ended { lists_started, .. } = node.deletion
                && lists_started < state.lists_started
            {
                (node.deletion, node.next_master_call) = (Deletion::Confirmed, now.monotonic);
            }
        }
        // A creation can take effect after it has failed, and records can be restored from a backup.
        for name in listed {
            if self.names.is_own(pool, &name) && !self.nodes.contains_key(&name) {
                let why = "the provider lists it, from an earlier request";
                let node = Node::starting(name.clone(), pool, now, why, out);
                self.nodes.insert(name, node);
            }
        }
    }

    pub(crate) fn handle_created(
        &mut self,
        now: Now,
        name: &str,
        result: Result<(), String>,
        out: &mut Output,
    ) {
        let Some((node, pool)) = self.node_and_pool(name) else {
            return;
        };
        node.creation = match result {
            Ok(()) => Creation::Succeeded,
            Err(_) => Creation::Unknown,
        };
        node.unlisted = None;
        let is_starting = node.phase() == NodePhase::Starting;
        match result {
            Ok(()) if is_starting => node.entered_at = now.monotonic,
            Ok(()) => {}
            Err(error) => {
                let text = format!("cannot create node {name}: {error}");
                report_failure(pool, ProviderCall::Create, text.clone(), out);
                pool.back_off(now, &text);
                if is_starting {
                    node.enter(NodePhase::Removing, now, "its creation failed", out);
                }
            }
        }
    }

    pub(crate) fn handle_deleted(
        &mut self,
        now: Now,
        name: &str,
        result: Result<(), String>,
        out: &mut Output,
    ) {
        let Some((node, pool)) = self.node_and_pool(name) else {
            return;
        };
        node.deletion = Deletion::Ended {
            lists_started: pool.lists_started,
            retry_at: now.monotonic + pool.config.backoff,
        };
        pool.next_list = now.monotonic;
        match result {
            Ok(()) => pool.record_success(ProviderCall::Delete),
            Err(error) => {
                let text = format!("cannot delete node {name}: {error}");
                report_failure(pool, ProviderCall::Delete, text, out);
            }
        }
    }

    fn node_and_pool(&mut self, name: &str) -> Option<(&mut Node, &mut PoolState)> {
        let node = self.nodes.get_mut(name)?;
        let mut pools = self.pools.iter_mut();
        let pool = pools.find(|it| it.config.name == node.record.pool)?;
        Some((node, pool))
    }
}

/// Emits an event for a failure, unless it repeats the previous one.
fn report_failure(pool: &mut PoolState, call: ProviderCall, text: String, out: &mut Output) {
    if pool.error.as_ref().is_none_or(|it| it.1 != text) {
        out.events.push(Event {
            kind: EventKind::ProviderFailed,
            pool: pool.config.name.clone(),
            text: text.clone(),
        });
    }
    pool.error = Some((call, text));
}
