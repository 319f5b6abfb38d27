//! The convergence phase at the end of a run: all faults are healed and the liveness properties are
//! checked.

use crate::{
    checkers::{
        availability::GroundTruth, claims::max_lifetime, groups::find_partial_group,
        updates::is_terminal,
    },
    clock::SECOND,
    framework::SimFramework,
    master::MAX_ELECTION_TIMEOUT,
    network::SimHost,
    state_workload::PRINCIPAL,
    trace::note,
    workload::{FrameworkSpec, WorkloadKind},
    world::World,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::{ClaimKind, ClaimReport, Machine};
use tepui_model::{Resources, wire::TaskState};
use tepui_state::ClusterState;

/// Time after healing within which a leader must be elected: two election timeouts plus process
/// startup.
const ELECTION_DEADLINE: u64 = 2 * MAX_ELECTION_TIMEOUT + SECOND;

/// Time after healing within which every service is at its target and routed. Jobs, and clusters with
/// an autoscaler, have until the plan's convergence timeout.
const RECOVERY_DEADLINE: u64 = 60 * SECOND;

/// Time within which the master learns that a demand is gone, and ends its claims and holds.
const RELEASE_DEADLINE: u64 = 5 * SECOND;

impl World {
    /// Heals all faults and waits for the cluster to converge.
    pub(crate) fn converge(&mut self) {
        self.heal();
        let healed = self.core.now;
        // A disk fault lasts until the writes that it delayed are complete, in the log and in the state store.
        let log_writes = self.masters.iter().map(|it| it.host.busy_until);
        let processes = self.masters.iter().filter_map(|it| it.process.as_ref());
        let state_writes = processes.map(|it| it.raft.store_busy_until);
        let idle = log_writes.chain(state_writes).fold(healed, u64::max);
        while self.leader().is_none() {
            if self.core.now > idle + ELECTION_DEADLINE {
                let message = format!(
                    "no leader {} ms after the end of all faults",
                    ELECTION_DEADLINE / 1_000_000
                );
                self.core.report_violation("election", message);
                return;
            }
            let next = self.core.now + SECOND / 20;
            if !self.run_until(next) {
                return;
            }
        }
        // Let the workloads start new work for a little longer.
        if !self.run_until(self.core.now + 3 * SECOND) {
            return;
        }
        self.core.workload_stopped = true;
        let end = healed + self.plan.cluster.convergence_timeout;
        let mut has_recovered = false;
        loop {
            // Not a whole second, at which jobs are due, so that some checks find them idle.
            let next = self.core.now + 7 * SECOND / 10;
            if !self.run_until(next) {
                return;
            }
            self.clear_maintenance();
            self.clear_quota_guarantees();
            self.declare_awaited_agent_gone();
            self.give_up_lost_agent();
            self.reactivate_needed_agent();
            self.with_autoscaler(|it, world| it.end_stuck_drains(world));
            if !has_recovered && self.discovery.is_some() {
                has_recovered = self.check_recovery(idle);
            }
            match self.unconverged() {
                None => break,
                Some(message) if self.core.now >= end => {
                    let seconds = (self.core.now - healed) / SECOND;
                    let message = format!("{seconds} s after the end of all faults, {message}");
                    self.core.report_violation("settle", message);
                    return;
                }
                Some(message) => note!(self.core, "CHECKER", "not converged: {message}"),
            }
        }
        let verdict = self.core.checkers.registers.check();
        self.core.report_if_err("registers", verdict);
        note!(self.core, "CHECKER", "converged");
        self.check_steady_demand();
        self.check_claims_end();
        self.probe_offers();
    }

    /// Returns whether the services or jobs have recovered from the faults that ended at `since`.
    fn check_recovery(&mut self, since: u64) -> bool {
        self.recovery_time = self.core.now.saturating_sub(since);
        let problem = match self.leader_state() {
            Some((_, state)) => self.unconverged_schedulers(state),
            None => Some("there is no leader".to_owned()),
        };
        let Some(problem) = problem else { return true };
        let has_services = self.frameworks.iter().any(|it| it.style.has_balancer());
        if has_services && self.recovery_time > RECOVERY_DEADLINE {
            let seconds = self.recovery_time / SECOND;
            let message = format!("{seconds} s after the end of all faults, {problem}");
            self.core.report_violation("availability", message);
        }
        false
    }

    fn leader_machine(&self) -> Option<(usize, &Machine)> {
        let leader = self.leader()?;
        let process = self.masters[leader].process.as_ref()?;
        Some((leader, process.thread.leader_term.as_ref()?.machine()))
    }

    pub(crate) fn leader_state(&self) -> Option<(usize, &ClusterState)> {
        let (leader, machine) = self.leader_machine()?;
        Some((leader, machine.state()))
    }

    /// Returns why the cluster has not converged, or `None` if it has.
    pub(crate) fn unconverged(&self) -> Option<String> {
        let Some((leader, state)) = self.leader_state() else {
            return Some("there is no leader".to_owned());
        };
        self.unconverged_masters(leader)
            .or_else(|| self.unconverged_clients(state))
            .or_else(|| find_partial_group(&self.core.checkers.tasks, &self.core.checkers.launches))
            .or_else(|| self.unconverged_tasks(state))
            .or_else(|| self.unconverged_agents(state))
            .or_else(|| self.unconverged_operations(state))
            .or_else(|| self.unconverged_state_clients(state))
            .or_else(|| self.unconverged_schedulers(state))
            .or_else(|| self.unconverged_nodes(state))
            .or_else(|| {
                self.core
                    .checkers
                    .operator_requests
                    .check_persisted(state)
                    .err()
            })
    }

    fn unconverged_masters(&self, leader: usize) -> Option<String> {
        if !self.replacements.is_empty() {
            return Some(format!(
                "member replacements are incomplete: {:?}",
                self.replacements
            ));
        }
        let process_of = |number: usize| self.masters[number].process.as_ref();
        let newest = process_of(leader)?.raft.node().last_committed();
        for number in 0..self.masters.len() {
            let Some(process) = process_of(number) else {
                return Some(format!("master {number} is down"));
            };
            if process.raft.node().last_committed() != newest {
                return Some(format!(
                    "master {number} has committed {:?}, but the leader {newest:?}",
                    process.raft.node().last_committed()
                ));
            }
            let bytes = process.raft.proposal_guard.bytes_in_flight();
            if bytes > 0 {
                return Some(format!(
                    "master {number} has {bytes} bytes of unresolved proposals"
                ));
            }
        }
        let first = process_of(leader)?;
        let records = |state: &ClusterState| {
            state
                .records()
                .collect::<std::collections::BTreeMap<_, _>>()
        };
        let expected = records(&first.committed.state);
        for number in 0..self.masters.len() {
            if records(&process_of(number)?.committed.state) != expected {
                return Some(format!(
                    "master {number} has different records from the leader"
                ));
            }
        }
        None
    }

    fn unconverged_clients(&self, state: &ClusterState) -> Option<String> {
        for agent in self.agents.iter().filter(|it| !it.is_disabled) {
            let id = agent.id();
            let record = state.agent(&id.as_str().into());
            let attached = record.is_some_and(|it| it.disconnected_at_ns.is_none());
            if !agent.is_up() || !attached {
                return Some(format!("agent {} ({id}) is not attached", agent.number));
            }
            if state.pending_command_count(&id.as_str().into()) > 0 {
                return Some(format!(
                    "agent {} has not confirmed all commands",
                    agent.number
                ));
            }
        }
        for framework in self.frameworks.iter().filter(|it| !it.retired) {
            if !framework.is_subscribed() {
                return Some(format!("framework {} is not subscribed", framework.number));
            }
        }
        match self.core.checkers.operator_requests.pending_count() {
            0 => None,
            open => Some(format!("{open} operator requests are unanswered")),
        }
    }

    fn unconverged_tasks(&self, state: &ClusterState) -> Option<String> {
        let checkers = &self.core.checkers;
        for launch in checkers.tasks.iter() {
            let id = &launch.plan.id;
            let container = checkers.launches.get(id);
            let is_running = container.is_some_and(|it| it.ended.is_none());
            let last_update = checkers.updates.latest_state(id);
            let framework = &self.frameworks[launch.plan.framework];
            let removed = framework.store.id.as_ref() != Some(&launch.framework_id);
            if removed {
                if is_running {
                    return Some(format!(
                        "task {id} is running but its framework was removed"
                    ));
                }
                continue;
            }
            let record = state.task(&launch.framework_id.as_str().into(), &id.as_str().into());
            let is_active = record.is_some_and(|it| {
                let state = TaskState::try_from(it.state);
                !it.unreachable && !state.is_ok_and(is_terminal)
            });
            if is_running != is_active {
                return Some(format!(
                    "task {id} {}, but the master has {:?}; its framework last received \
                     {last_update:?}",
                    if is_running {
                        "is running"
                    } else {
                        "is not running"
                    },
                    record.map(|it| TaskState::try_from(it.state))
                ));
            }
            let known = framework.store.tasks.get(id);
            match known {
                // A task stays unreachable forever if its agent never returns with the same ID.
                Some(it)
                    if last_update == Some(TaskState::TaskUnreachable)
                        && self.agents.iter().all(|agent| agent.id() != it.agent_id) => {}
                // A built-in scheduler waits only for the tasks in its records, which are checked
                // separately. It may miss the end of one that it has no record of.
                Some(_) if !is_running && framework.style.kind.is_built_in() => {}
                Some(_) if !is_running || last_update != Some(TaskState::TaskRunning) => {
                    return Some(format!(
                        "framework {} is waiting for task {id} (last update: {last_update:?}), \
                         which {}",
                        framework.number,
                        if is_running {
                            "is running"
                        } else {
                            "is not running"
                        },
                    ));
                }
                None if is_running => {
                    return Some(format!(
                        "task {id} is running, but its framework considers it terminated: \
                         {last_update:?}"
                    ));
                }
                _ => {}
            }
            if launch.kill_acknowledged && is_running {
                return Some(format!("task {id} is still running after an accepted KILL"));
            }
            if is_running && launch.plan.runs_for.is_some() {
                return Some(format!("task {id} has not finished"));
            }
        }
        None
    }

    fn unconverged_agents(&self, state: &ClusterState) -> Option<String> {
        for agent in self.agents.iter().filter(|it| !it.is_disabled) {
            let id = agent.id();
            let record = state.agent(&id.as_str().into())?;
            if let Some(message) = agent.describe_unacknowledged() {
                return Some(format!("agent {} still holds {message}", agent.number));
            }
            if !agent.has_reserve() {
                return Some(format!("agent {} has no reserved disk space", agent.number));
            }
            if agent.is_draining() != record.drain.is_some() {
                return Some(format!(
                    "agent {} has draining = {}, but the log has {:?}",
                    agent.number,
                    agent.is_draining(),
                    record.drain
                ));
            }
            if record.is_draining() {
                return Some(format!("agent {} is still draining", agent.number));
            }
            let records = state.executors_of_agent(&id.as_str().into());
            let records = records.map(|(_, _, it)| &it.container_id);
            let records: BTreeSet<&String> = records.collect();
            let running = self.core.checkers.launches.executors_on(agent.number);
            let running: BTreeSet<&String> = running.collect();
            if records != running {
                return Some(format!(
                    "agent {} runs executors {running:?}, but the log has {records:?}",
                    agent.number
                ));
            }
            if let Some(message) = agent.containers.describe_leak() {
                return Some(format!("agent {} has {message}", agent.number));
            }
            let on_agent = Resources::from_wire(&agent.total()).unwrap_or_default();
            let in_log = record.resources();
            if !in_log.is_equivalent(&on_agent) {
                return Some(format!(
                    "agent {} has {on_agent} checkpointed, but the log has {in_log}",
                    agent.number
                ));
            }
            let volumes: BTreeSet<String> = record
                .total()
                .iter()
                .filter_map(|it| Some(it.disk.as_ref()?.persistence.as_ref()?.id.clone()))
                .collect();
            let directories: BTreeSet<String> = self
                .core
                .checkers
                .volumes
                .volumes_on(agent.number)
                .into_iter()
                .collect();
            // Volumes from a previous agent ID on the host are not destroyed either.
            let renamed = self.core.checkers.tasks.has_agent_id_changed(agent.number);
            // On a full disk, the only record of a new directory may be one that is then lost.
            let is_excused = |directory: &String| {
                let checkers = &self.core.checkers;
                renamed
                    || (checkers.availability.is_restored || agent.has_lost_checkpoints)
                        && checkers.volumes.is_unused(agent.number, directory)
            };
            if !volumes.is_subset(&directories) || !directories.difference(&volumes).all(is_excused)
            {
                return Some(format!(
                    "agent {} has volumes {directories:?}, but the log has {volumes:?}",
                    agent.number
                ));
            }
        }
        None
    }

    /// Checks that no operation remains. Every operation has an ID, so its framework must receive
    /// and acknowledge its terminal update.
    fn unconverged_operations(&self, state: &ClusterState) -> Option<String> {
        let is_present = |agent: &str| self.agents.iter().any(|it| it.id() == agent);
        let mut remaining = state.operations().filter(|it| is_present(&it.agent_id));
        let remaining = remaining.next()?;
        Some(format!(
            "operation {} of framework {} is still stored in state {}",
            remaining.operation_id, remaining.framework_id, remaining.state
        ))
    }

    fn unconverged_state_clients(&self, state: &ClusterState) -> Option<String> {
        if let Some(lease) = state.leases().next() {
            return Some(format!(
                "lease {} has not expired although it is not renewed",
                lease.lease_id
            ));
        }
        for (number, client) in self.state_clients.iter().enumerate() {
            if client.has_pending_request() || !client.is_watching() {
                return Some(format!("state client {number} is waiting for a response"));
            }
            let variables = state.variables(PRINCIPAL, "", None);
            let stored = variables.map(|it| (it.name.clone(), it.version));
            let stored: BTreeMap<String, u64> = stored.collect();
            if stored != client.mirror {
                return Some(format!(
                    "state client {number} has {:?} from its watch, but the state has {stored:?}",
                    client.mirror
                ));
            }
        }
        None
    }

    fn unconverged_schedulers(&self, state: &ClusterState) -> Option<String> {
        let mut frameworks = self.frameworks.iter().filter(|it| !it.retired);
        let scheduler = frameworks.find_map(|it| it.unconverged_scheduler(&self.core, state));
        scheduler.or_else(|| {
            let checkers = &self.core.checkers;
            self.discovery.as_ref()?;
            checkers.availability.find_missing_route(GroundTruth {
                now: self.core.now,
                tasks: &checkers.tasks,
                containers: &checkers.launches,
            })
        })
    }

    /// Checks that no claim or hold remains for a framework that has nothing left to launch.
    fn check_claims_end(&mut self) {
        let started_at = self.core.now;
        // The room of a daemon's ended instance stays claimed even if it gets no replacement.
        let kept = u64::from(max_lifetime(ClaimKind::Kept)) * SECOND;
        for (is_kept, time) in [(false, 0), (true, kept)] {
            while let Some(claim) = self.find_needless_claim(is_kept) {
                if self.core.now >= started_at + time + RELEASE_DEADLINE {
                    let message = format!("a claim remains without demand: {claim:?}");
                    return self.core.report_violation("claims", message);
                }
                if !self.run_until(self.core.now + SECOND / 4) {
                    return;
                }
            }
        }
    }

    /// Returns kept room, or else another claim or hold, whose framework has no pending demand.
    fn find_needless_claim(&self, is_kept: bool) -> Option<ClaimReport> {
        let has_demand = |id: &String| {
            let owner = self
                .frameworks
                .iter()
                .find(|it| it.store.id.as_ref() == Some(id));
            let report = owner.and_then(|it| it.demand(&self.core));
            report.is_some_and(|it| it.workloads.iter().any(|it| it.pending > 0))
        };
        let mut claims = self.leader_machine()?.1.claim_reports().into_iter();
        claims.find(|it| (it.kind == ClaimKind::Kept) == is_kept && !has_demand(&it.framework_id))
    }

    /// Checks that a new framework that holds all its offers is offered every free resource.
    fn probe_offers(&mut self) {
        let number = self.frameworks.len();
        let spec = FrameworkSpec {
            role: "probe".to_owned(),
            ..FrameworkSpec::with_kind(WorkloadKind::Silent)
        };
        let mut probe = SimFramework::new(&self.core, number, spec);
        probe.start_after(&mut self.core, 0);
        self.frameworks.push(probe);
        let started_at = self.core.now;
        let allocation = self.plan.cluster.timing.allocation_interval;
        let end = started_at + 2 * MAX_ELECTION_TIMEOUT + 2 * allocation + 5 * SECOND;
        loop {
            let next = self.core.now + SECOND / 4;
            if !self.run_until(next) {
                return;
            }
            let idle = self.unoffered_resources();
            match idle {
                None => return,
                Some(message) if self.core.now >= end => {
                    self.core.report_violation("offers", message);
                    return;
                }
                Some(_) => {}
            }
        }
    }

    /// Describes a resource that is neither used nor offered, if there is one.
    fn unoffered_resources(&self) -> Option<String> {
        let Some((leader, state)) = self.leader_state() else {
            return Some("there is no leader".to_owned());
        };
        for (id, record) in state.agents() {
            let attached = record.state() == tepui_protocol::log::AgentState::Admitted
                && record.disconnected_at_ns.is_none();
            if !attached || record.deactivated || record.drain.is_some() {
                continue;
            }
            let offers = &self.core.checkers.offers;
            // Ignore amounts below the minimum that Mesos offers.
            let min = [("cpus", 10), ("mem", 32_000)];
            // Disk and ports are offered only together with CPUs or memory.
            let min = if offers.is_offered_to(leader, id, "probe") {
                &[("cpus", 10), ("mem", 32_000), ("disk", 1_000), ("ports", 1)][..]
            } else {
                &min[..]
            };
            let idle = |(name, min): &(&str, i64)| {
                let idle = offers.idle_amount(leader, state, id, name);
                (idle >= *min).then(|| {
                    format!("{idle} (thousandths) of {name} on agent {id} are free but not offered")
                })
            };
            if let Some(message) = min.iter().find_map(idle) {
                return Some(message);
            }
        }
        let probe = self.frameworks.len() - 1;
        if self
            .core
            .net
            .is_partitioned(SimHost::Framework(probe), SimHost::Master(leader))
        {
            Some("the probe framework is partitioned from the leader".to_owned())
        } else {
            None
        }
    }
}
