//! Fault injection: applies the plan's faults and operator actions to the cluster, and heals the
//! faults.

use crate::{
    checkers::availability::Eviction,
    clock::{MILLI, SECOND},
    core::SimEvent,
    framework::SINGLE_INSTANCE_TASK_PREFIX,
    invalid_requests,
    network::{NetworkQuality, SimHost},
    offer_strategies::parse_agent_index,
    plan::{Fault, OperatorAction, PlanStep},
    trace::note,
    world::World,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_marathon_machine::InstanceId;
use tepui_master_machine::input::OperatorRequest;
use tepui_model::{
    AgentId, Role, Scalar,
    agent::Host,
    resources::{Reservation, Resource},
    wire,
};
use tepui_protocol::log::AgentState;
use tepui_replication_node::{MemberChange, NodeId, RaftMembership};

/// A pending replacement of a Raft node that lost its disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberReplacement {
    // `None` if the new node joins without replacing a member.
    old: Option<NodeId>,
    new: NodeId,
}

impl World {
    fn clock_of(&mut self, host: SimHost) -> Option<&mut crate::clock::SimClock> {
        match host {
            SimHost::Master(number) => Some(&mut self.masters.get_mut(number)?.host.clock),
            SimHost::Agent(number) => Some(&mut self.agents.get_mut(number)?.clock),
            SimHost::Framework(number) => self.frameworks.get_mut(number)?.clock(),
            SimHost::Operator
            | SimHost::StateClient(_)
            | SimHost::Autoscaler
            | SimHost::Balancer => None,
        }
    }

    pub(crate) fn inject_fault(&mut self, number: usize, fault: Fault) {
        note!(self.core, "PLAN", "{number}: {fault:?}");
        let now = self.core.now;
        match fault {
            Fault::CrashMaster {
                master,
                target_leader,
                power_loss,
                duration,
            } => {
                let leader = self.leader().filter(|_| target_leader);
                let master = leader.unwrap_or(master);
                self.masters[master].crash(&mut self.core, power_loss);
                self.masters[master].start_after(&mut self.core, duration);
            }
            Fault::Pause {
                host,
                target_leader,
                duration,
            } => {
                let leader = self.leader().filter(|_| target_leader);
                let host = leader.map_or(host, SimHost::Master);
                if !self.core.is_paused(host) {
                    self.core.pause(host);
                    self.core
                        .schedule_after(duration, SimEvent::Resume(host, 0));
                }
            }
            Fault::Freeze {
                hosts,
                suspended,
                duration,
            } => {
                for host in hosts {
                    if !self.core.is_paused(host) {
                        self.core.pause(host);
                        self.core
                            .schedule_after(duration, SimEvent::Resume(host, 0));
                        if let Some(clock) = self.clock_of(host).filter(|_| suspended) {
                            clock.set_suspended(now, true);
                        }
                    }
                }
            }
            Fault::LateTimers {
                master,
                target_leader,
                by,
                duration,
            } => {
                let leader = self.leader().filter(|_| target_leader);
                self.masters[leader.unwrap_or(master)].host.max_timer_delay = by;
                self.core
                    .schedule_after(duration, SimEvent::FaultExpired(number));
            }
            Fault::CrashAgent { agent, duration } => {
                self.agents[agent].crash(&mut self.core);
                self.agents[agent].start_after(&mut self.core, duration);
            }
            Fault::RebootAgent { agent, duration } => {
                self.agents[agent].reboot(&mut self.core);
                self.agents[agent].start_after(&mut self.core, duration);
            }
            Fault::PruneAgent { agent, duration } => {
                self.agents[agent].prune(&mut self.core);
                self.agents[agent].start_after(&mut self.core, duration);
            }
            Fault::WipeAgent { agent, duration } => {
                self.agents[agent].wipe(&mut self.core);
                self.agents[agent].start_after(&mut self.core, duration);
            }
            Fault::LoseCheckpoints { agent, duration } => {
                self.evict(agent, Eviction::Emptied);
                self.agents[agent].lose_checkpoints(&mut self.core);
                self.agents[agent].start_after(&mut self.core, duration);
            }
            Fault::AgentLeaves { agent, duration } => {
                self.evict(agent, Eviction::Emptied);
                self.agents[agent].leave(&mut self.core, duration);
            }
            Fault::CrashFramework {
                framework,
                duration,
            } => {
                self.frameworks[framework].crash(&mut self.core);
                self.frameworks[framework].start_after(&mut self.core, duration);
            }
            Fault::SchedulerFailover { framework } => {
                self.frameworks[framework].take_over(&mut self.core)
            }
            Fault::SlowReader {
                framework,
                duration,
            } => {
                self.frameworks[framework].is_slow_reader = true;
                self.core
                    .schedule_after(duration, SimEvent::FaultExpired(number));
            }
            Fault::Partition {
                from,
                to,
                symmetric,
                duration,
            } => self.partition(from, to, symmetric, duration),
            Fault::PartitionLeader {
                clients,
                one_way,
                duration,
            } => {
                let Some(leader) = self.leader() else { return };
                let leader = SimHost::Master(leader);
                let others = self.hosts(clients).into_iter().filter(|it| *it != leader);
                self.partition([leader].into(), others.collect(), !one_way, duration);
            }
            Fault::ResetConnections { host } => {
                for (conn, _) in self.core.net.connections_of(host) {
                    self.core.reset_connection(conn);
                }
            }
            Fault::SlowDisk {
                master,
                target_leader,
                factor,
                duration,
            } => {
                let leader = self.leader().filter(|_| target_leader);
                self.masters[leader.unwrap_or(master)].host.disk_slowdown = factor;
                self.core
                    .schedule_after(duration, SimEvent::FaultExpired(number));
            }
            Fault::FailSync { master, duration } => {
                self.masters[master].host.fail_sync = Some(duration);
            }
            Fault::FullDisk { host, duration } => {
                match host {
                    SimHost::Master(number) => self.masters[number].host.is_disk_full = true,
                    SimHost::Agent(number) => self.agents[number].disk_full = true,
                    SimHost::Framework(_)
                    | SimHost::Operator
                    | SimHost::StateClient(_)
                    | SimHost::Autoscaler
                    | SimHost::Balancer => {}
                }
                self.core
                    .schedule_after(duration, SimEvent::FaultExpired(number));
            }
            Fault::LoseDisk { master, duration } => self.lose_disk(master, duration),
            Fault::ClockJump { host, by } => {
                if let Some(clock) = self.clock_of(host) {
                    clock.jump_forward(now, by);
                }
            }
            Fault::ClockDrift { host, drift } => {
                if let Some(clock) = self.clock_of(host) {
                    clock.set_drift(now, drift);
                }
            }
            Fault::SetWallClock { host, error } => {
                if let SimHost::Framework(number) = host {
                    self.frameworks[number].wall_clock_error = error as f64;
                }
                if let Some(clock) = self.clock_of(host) {
                    clock.set_wall_offset(error as f64);
                }
            }
            Fault::InvalidAgentMessage { agent } => {
                self.agents[agent].send_invalid_messages(&mut self.core)
            }
            Fault::Upgrade { master, duration } => {
                self.masters[master].host.supported_version = tepui_state::SYNTHETIC_VERSION;
                self.masters[master].crash(&mut self.core, false);
                self.masters[master].start_after(&mut self.core, duration);
            }
            Fault::TransferLeadership { to } => {
                let node = self.masters[to].host.id;
                if let Some(leader) = self.leader() {
                    self.masters[leader].step_down(&mut self.core, Some(node));
                }
            }
            Fault::Panic => {
                let leader = self.leader();
                let process = leader.and_then(|it| self.masters[it].process.as_mut());
                if let Some(process) = process {
                    process.thread.panics_on_next_step = true;
                }
            }
            Fault::Autoscaler(fault) => self.with_autoscaler(|it, world| it.inject(world, fault)),
            Fault::Backup => self.back_up(),
            Fault::Restore { duration } => self.restore(duration),
            Fault::StepDown => {
                if let Some(leader) = self.leader() {
                    self.masters[leader].step_down(&mut self.core, None);
                }
            }
        }
    }

    fn hosts(&self, include_clients: bool) -> BTreeSet<SimHost> {
        let masters = (0..self.masters.len()).map(SimHost::Master);
        let agents = (0..self.agents.len()).map(SimHost::Agent);
        let frameworks = (0..self.frameworks.len()).map(SimHost::Framework);
        let state_clients = (0..self.state_clients.len()).map(SimHost::StateClient);
        if include_clients {
            masters
                .chain(agents)
                .chain(frameworks)
                .chain(state_clients)
                .chain([SimHost::Operator, SimHost::Autoscaler, SimHost::Balancer])
                .collect()
        } else {
            masters.collect()
        }
    }

    fn partition(
        &mut self,
        from: BTreeSet<SimHost>,
        to: BTreeSet<SimHost>,
        both_ways: bool,
        duration: u64,
    ) {
        let number = self.core.net.partition(from, to, both_ways);
        self.core
            .schedule_after(duration, SimEvent::HealPartition(number));
    }

    /// Ends the fault with this index in the plan.
    pub(crate) fn end_fault(&mut self, number: usize) {
        match self.plan.steps.get(number).map(|it| it.1.clone()) {
            Some(PlanStep::Fault(Fault::SlowReader { framework, .. })) => {
                self.resume_reading(framework)
            }
            // The leader may have changed since the fault began, so reset all masters.
            Some(PlanStep::Fault(Fault::SlowDisk { .. })) => {
                self.masters
                    .iter_mut()
                    .for_each(|it| it.host.disk_slowdown = 1);
            }
            Some(PlanStep::Fault(Fault::LateTimers { .. })) => {
                self.masters
                    .iter_mut()
                    .for_each(|it| it.host.max_timer_delay = 0);
            }
            Some(PlanStep::Fault(Fault::FullDisk { host, .. })) => self.free_disk_space(host),
            _ => {}
        }
    }

    /// Resumes a paused process and its host's clock.
    pub(crate) fn resume(&mut self, host: SimHost) {
        let now = self.core.now;
        if let Some(clock) = self.clock_of(host) {
            clock.set_suspended(now, false);
        }
        self.core.resume(host);
    }

    fn resume_reading(&mut self, framework: usize) {
        let scheduler = &mut self.frameworks[framework];
        if scheduler.is_slow_reader {
            scheduler.handle(
                &mut self.core,
                crate::framework::FrameworkEvent::ResumeReading,
            );
        }
    }

    fn free_disk_space(&mut self, host: SimHost) {
        match host {
            SimHost::Master(number) => self.masters[number].host.is_disk_full = false,
            SimHost::Agent(number) => self.agents[number].disk_full = false,
            SimHost::Framework(_)
            | SimHost::Operator
            | SimHost::StateClient(_)
            | SimHost::Autoscaler
            | SimHost::Balancer => {}
        }
    }

    /// Heals all faults and restarts every process that is down.
    pub(crate) fn heal(&mut self) {
        note!(self.core, "PLAN", "all faults are healed");
        self.core.healed = true;
        self.core.heal_all_partitions();
        for host in self.core.paused_hosts() {
            self.resume(host);
        }
        self.core.net.quality = NetworkQuality::RELIABLE;
        for number in 0..self.masters.len() {
            let master = &mut self.masters[number];
            master.host.disk_slowdown = 1;
            master.host.max_timer_delay = 0;
            master.host.is_disk_full = false;
            master.host.fail_sync = None;
            if !master.is_up() {
                let delay = self.core.random.below(50 * MILLI);
                master.start_after(&mut self.core, delay);
            }
        }
        for number in 0..self.agents.len() {
            let agent = &mut self.agents[number];
            agent.disk_full = false;
            if !agent.is_up() {
                let delay = self.core.random.below(50 * MILLI);
                agent.start_after(&mut self.core, delay);
            }
        }
        for number in 0..self.frameworks.len() {
            self.resume_reading(number);
            if !self.frameworks[number].is_up() {
                self.frameworks[number].start_after(&mut self.core, 10 * MILLI);
            }
        }
    }

    // ------------------------------------------------------------ members

    fn lose_disk(&mut self, master: usize, duration: u64) {
        // Lose one disk at a time: losing more than the quorum tolerates would lose data.
        let down = self.masters.iter().filter(|it| !it.is_up()).count();
        if !self.replacements.is_empty() || down > 0 || self.masters.len() < 3 {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let members = self.masters[leader]
            .process
            .as_ref()
            .map(|it| it.raft.node().members().clone());
        let Some(members) = members else { return };
        let old = self.masters[master].host.id;
        // A replacement is complete when every master has left the joint configuration. Until then
        // the replaced disk counts toward a quorum, and a second loss is more than Raft tolerates.
        let mut processes = self.masters.iter().filter_map(|it| it.process.as_ref());
        let is_joint = processes.any(|it| !it.raft.node().members().voters_outgoing.is_empty());
        if !members.voters.contains(&old) || is_joint {
            return;
        }
        self.next_node += 1;
        let new = self.next_node;
        self.masters[master].crash(&mut self.core, false);
        self.masters[master].lose_disk(&mut self.core, new, members);
        self.masters[master].start_after(&mut self.core, duration);
        let old = Some(old);
        self.replacements.push(MemberReplacement { old, new });
    }

    // ------------------------------------------------------------ backups

    fn back_up(&mut self) {
        let leader = self
            .leader()
            .and_then(|it| self.masters[it].process.as_ref());
        if let Some(process) = leader {
            let agents = process.committed.state.agents();
            let agents = agents.filter(|(_, record)| record.state() != AgentState::Gone);
            let agents = agents.map(|(id, _)| id.to_string()).collect();
            self.backup = Some(process.back_up());
            self.core.checkers.availability.backed_up_agents = agents;
            note!(self.core, SimHost::Operator, "takes a backup");
        }
    }

    /// Restores the backup, and tells the checkers that later decisions are lost.
    fn restore(&mut self, duration: u64) {
        let Some(backup) = self.backup.clone() else {
            return;
        };
        note!(self.core, SimHost::Operator, "restores the backup");
        let incarnation = self.masters[0].host.incarnation + 1;
        for master in &mut self.masters {
            master.crash(&mut self.core, false);
        }
        // A built-in scheduler loses its leadership, and starts again from the restored records.
        for framework in &mut self.frameworks {
            if framework.style.kind.is_built_in() {
                framework.crash(&mut self.core);
                framework.start_after(&mut self.core, duration);
            }
        }
        self.core.checkers.on_backup_restored();
        self.replacements.clear();
        for number in 0..self.masters.len() {
            self.next_node += 1;
            let new = self.next_node;
            let first = self.masters[0].host.id;
            let master = &mut self.masters[number];
            match number {
                0 => master.restore(&mut self.core, new, &backup, incarnation),
                _ => {
                    master.lose_disk(&mut self.core, new, RaftMembership::from_voters([first]));
                    master.host.incarnation = incarnation;
                    self.replacements.push(MemberReplacement { old: None, new });
                }
            }
            master.start_after(&mut self.core, duration);
        }
    }

    /// Performs the next step of the first pending member replacement, as an operator would.
    pub(crate) fn replace_members(&mut self) {
        let Some(MemberReplacement { old, new }) = self.replacements.first().copied() else {
            return;
        };
        let Some(leader) = self.leader() else { return };
        let Some(process) = &self.masters[leader].process else {
            return;
        };
        let node = process.raft.node();
        let members = node.members().clone();
        if !members.voters_outgoing.is_empty() {
            return;
        }
        let is_gone = old.is_none_or(|it| !members.voters.contains(&it));
        if members.voters.contains(&new) && is_gone {
            self.replacements.remove(0);
            return;
        }
        let changes = if members.learners.contains(&new) {
            // Promote the learner once it has almost caught up.
            let leader_index = node.last_index();
            let learner = self
                .core
                .nodes
                .get(&new)
                .and_then(|it| self.masters.get(*it));
            let learner_index = learner
                .and_then(|it| it.process.as_ref())
                .map_or(0, |it| it.raft.node().last_index());
            if learner_index + 50 < leader_index {
                return;
            }
            let mut changes = vec![MemberChange::AddVoter(new)];
            changes.extend(old.map(MemberChange::Remove));
            changes
        } else {
            vec![MemberChange::AddLearner(new)]
        };
        note!(self.core, SimHost::Operator, "changes members: {changes:?}");
        self.masters[leader].change_members(&mut self.core, &changes);
    }

    // ------------------------------------------------------------ operator actions

    pub(crate) fn run_operator_action(&mut self, action: OperatorAction) {
        let request = match action {
            OperatorAction::RaiseVersion => {
                // Like the I/O shell, request only a version that every master supports.
                let versions = self.masters.iter().map(|it| it.host.supported_version);
                OperatorRequest::RaiseClusterVersion {
                    version: versions.min().unwrap_or(1),
                }
            }
            OperatorAction::Quota {
                role,
                limit,
                guarantee,
                force,
            } => OperatorRequest::UpdateQuota {
                force,
                configs: vec![invalid_requests::quota(&role, limit, guarantee)],
            },
            OperatorAction::Explain { framework, role } => {
                let framework = framework.and_then(|it| self.frameworks[it].store.id.clone());
                OperatorRequest::Explain {
                    framework_id: framework.map(|it| it.as_str().into()),
                    role: role.map(|it| Role::from(it.as_str())),
                }
            }
            OperatorAction::InvalidRequest(number) => {
                let request = invalid_requests::INVALID_OPERATOR_REQUESTS
                    [number % invalid_requests::INVALID_OPERATOR_REQUESTS.len()](
                );
                let number = self.operator.submit(&mut self.core, request);
                self.core.checkers.operator_requests.mark_invalid(number);
                return;
            }
            OperatorAction::Reserve { agent, role } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let reserve = wire::offer::operation::Reserve {
                    resources: vec![reserved_half_cpu(&role)],
                    ..wire::offer::operation::Reserve::default()
                };
                let operation = wire::offer::Operation {
                    r#type: Some(wire::offer::operation::Type::Reserve as i32),
                    reserve: Some(reserve),
                    ..wire::offer::Operation::default()
                };
                agent_operation_request(agent_id, operation)
            }
            OperatorAction::Unreserve { agent, role } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let resources = vec![reserved_half_cpu(&role)];
                let operation = wire::offer::Operation {
                    r#type: Some(wire::offer::operation::Type::Unreserve as i32),
                    unreserve: Some(wire::offer::operation::Unreserve { resources }),
                    ..wire::offer::Operation::default()
                };
                agent_operation_request(agent_id, operation)
            }
            OperatorAction::Weight { role, millionths } => OperatorRequest::UpdateWeights {
                weights: vec![(role, millionths)],
            },
            OperatorAction::Schedule { agents } => {
                let machines: BTreeSet<usize> = agents;
                // A valid schedule must still include the hosts that are down.
                let machines: BTreeSet<usize> = machines
                    .union(&self.operator.down_agents)
                    .copied()
                    .collect();
                OperatorRequest::UpdateMaintenanceSchedule {
                    schedule: maintenance_schedule(&machines),
                }
            }
            OperatorAction::MachineDown { agent } => {
                self.evict(agent, Eviction::Down);
                self.operator.down_agents.insert(agent);
                OperatorRequest::StartMaintenance {
                    machines: vec![machine_id(agent)],
                }
            }
            OperatorAction::MachineUp { agent } => {
                self.operator.down_agents.remove(&agent);
                OperatorRequest::StopMaintenance {
                    machines: vec![machine_id(agent)],
                }
            }
            OperatorAction::Drain { agent, mark_gone } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let eviction = if mark_gone {
                    Eviction::Gone
                } else {
                    Eviction::Emptied
                };
                self.evict(agent, eviction);
                OperatorRequest::DrainAgent {
                    agent_id,
                    max_grace_period_ns: Some(SECOND),
                    mark_gone,
                }
            }
            OperatorAction::DrainGracefully { agent, deadline } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                // Its deadline is so short that it usually ends as a forced drain.
                self.evict(agent, Eviction::Emptied);
                OperatorRequest::DrainAgentGracefully {
                    agent_id,
                    deadline: std::time::Duration::from_secs(deadline),
                    max_grace_period_ns: Some(SECOND),
                    mark_gone: false,
                }
            }
            OperatorAction::MarkGone { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                self.evict(agent, Eviction::Gone);
                OperatorRequest::MarkAgentGone { agent_id }
            }
            OperatorAction::Deactivate { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                OperatorRequest::DeactivateAgent { agent_id }
            }
            OperatorAction::Reactivate { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                OperatorRequest::ReactivateAgent { agent_id }
            }
            OperatorAction::Teardown { framework } => {
                let Some(id) = self.frameworks[framework].store.id.clone() else {
                    return;
                };
                self.core.checkers.frameworks.on_teardown_requested(&id);
                self.core.checkers.tasks.on_kill_all_requested(framework);
                OperatorRequest::Teardown {
                    framework_id: id.as_str().into(),
                }
            }
            OperatorAction::Kill { framework } => {
                let it = &self.frameworks[framework];
                let (Some(id), Some(task)) = (it.store.id.clone(), it.store.tasks.keys().next())
                else {
                    return;
                };
                self.core.checkers.tasks.on_kill_requested(task);
                OperatorRequest::KillTask {
                    framework_id: id.as_str().into(),
                    task_id: task.as_str().into(),
                }
            }
        };
        self.operator.submit(&mut self.core, request);
    }

    /// Takes one step toward bringing all hosts up and clearing the maintenance schedule, at the
    /// end of a run.
    pub(crate) fn clear_maintenance(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let state = self.leader_state().and_then(|(_, it)| it.maintenance());
        let Some(maintenance) = state.cloned() else {
            return;
        };
        let down = maintenance
            .machines
            .iter()
            .filter(|it| it.mode == wire::machine_info::Mode::Down as i32)
            .map(|it| wire::MachineId {
                hostname: Some(it.hostname.clone()),
                ip: None,
            });
        let down: Vec<_> = down.collect();
        let request = if !down.is_empty() {
            OperatorRequest::StopMaintenance { machines: down }
        } else if maintenance
            .schedules
            .iter()
            .any(|it| !it.windows.is_empty())
        {
            let schedule = wire::maintenance::Schedule::default();
            OperatorRequest::UpdateMaintenanceSchedule { schedule }
        } else {
            return;
        };
        self.operator.submit(&mut self.core, request);
    }

    /// Declares an agent gone if a task there must not run twice and its host has come back under
    /// another ID, as the scheduler's alert asks, at the end of a run.
    pub(crate) fn declare_awaited_agent_gone(&mut self) {
        let tasks = self.frameworks.iter().flat_map(|it| &it.store.tasks);
        let mut awaited = tasks.filter(|(id, it)| {
            let instance = InstanceId::from_task_id(id);
            let is_member_or_pre_deploy = instance
                .is_some_and(|(it, _)| it.index().is_some() || it.app.pre_deploy_of().is_some());
            (is_member_or_pre_deploy || id.starts_with(SINGLE_INSTANCE_TASK_PREFIX))
                && it.state == Some(wire::TaskState::TaskUnreachable)
        });
        let is_replaced = |id: &str| {
            let mut current = self.agents.iter().map(|it| it.id());
            // The task may be from before a restore, and its agent removed since.
            let record = self
                .leader_state()
                .and_then(|(_, state)| state.agent(&id.into()));
            current.all(|it| !it.is_empty() && it != id)
                && record.is_some_and(|record| record.absence.is_none())
        };
        if let Some((id, task)) = awaited.find(|(_, it)| is_replaced(&it.agent_id))
            && self.core.checkers.operator_requests.pending_count() == 0
        {
            let agent_id = task.agent_id.as_str().into();
            if let Some(plan) = self.core.checkers.tasks.plan(id) {
                self.evict(plan.agent, Eviction::Gone);
            }
            let request = OperatorRequest::MarkAgentGone { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Declares an agent gone that cannot return and is waited for, as the alerts ask, at the end of a
    /// run. In odd seeds, users wipe the instances of a removed agent instead.
    pub(crate) fn give_up_lost_agent(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        if let Some((agent_id, host)) = self.find_lost_agent() {
            self.evict(host, Eviction::Gone);
            let request = OperatorRequest::MarkAgentGone { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Returns an agent that a restore awaits or whose volumes were wiped, if its host has a new ID.
    fn find_lost_agent(&self) -> Option<(AgentId, usize)> {
        let mut services = self
            .frameworks
            .iter()
            .flat_map(|framework| framework.style.released);
        services.next()?;
        let mut records = self.leader_state()?.1.agents();
        records.find_map(|(id, record)| {
            let host = parse_agent_index(&Host::from_payload(&record.info_payload).hostname);
            let disks = record
                .total()
                .into_iter()
                .filter_map(|resource| resource.disk);
            let mut volumes = disks.filter_map(|disk| disk.persistence);
            let is_wiped =
                volumes.any(|volume| self.core.checkers.volumes.is_lost(host, &volume.id));
            let is_waited_for = match record.state() {
                AgentState::Unreachable => is_wiped || record.is_awaited,
                _ => is_wiped && record.absence.is_some() && self.core.shape.seed.is_multiple_of(2),
            };
            (is_waited_for && self.agent_id(host)? != *id).then(|| (id.clone(), host))
        })
    }

    /// Reactivates an agent at the end of a run, if a service may wait for it. The agent may have its
    /// volumes, or be the only one of the rack that is next in turn.
    pub(crate) fn reactivate_needed_agent(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let fixed_size = self.frameworks.iter().filter(|it| !it.style.is_elastic);
        let reports = fixed_size.filter_map(|it| it.demand(&self.core));
        let mut workloads = reports.flat_map(|it| it.workloads);
        let is_constrained = workloads.any(|it| it.pending > 0 && !it.constraints.is_empty());
        let has_volumes = self.frameworks.iter().any(|framework| {
            framework
                .style
                .released
                .iter()
                .any(|service| service.has_volume())
        });
        if !is_constrained && !has_volumes {
            return;
        }
        let Some((_, state)) = self.leader_state() else {
            return;
        };
        let unused = state
            .agents()
            .filter(|(_, record)| record.state() == AgentState::Admitted)
            .find(|(_, it)| !it.is_draining() && (it.deactivated || it.drain.is_some()))
            .map(|(id, _)| id.clone());
        if let Some(agent_id) = unused {
            let request = OperatorRequest::ReactivateAgent { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Removes all quota guarantees at the end of a run.
    pub(crate) fn clear_quota_guarantees(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let Some((_, state)) = self.leader_state() else {
            return;
        };
        let guaranteed = state.quotas().filter(|(_, it)| !it.guarantees.is_empty());
        let configs = guaranteed.map(|(_, it)| wire::quota::QuotaConfig {
            guarantees: BTreeMap::new(),
            ..wire::quota::QuotaConfig::clone(it)
        });
        let configs: Vec<_> = configs.collect();
        if !configs.is_empty() {
            let force = true;
            let request = OperatorRequest::UpdateQuota { force, configs };
            self.operator.submit(&mut self.core, request);
        }
    }

    fn agent_id(&self, agent: usize) -> Option<AgentId> {
        let id = self.agents[agent].id();
        (!id.is_empty()).then(|| id.as_str().into())
    }

    /// Tells the checkers that an operator ends the tasks of an agent.
    fn evict(&mut self, agent: usize, eviction: Eviction) {
        let checkers = &mut self.core.checkers;
        checkers.tasks.on_agent_decommissioned(agent);
        checkers.availability.on_agent_evicted(agent, eviction);
    }
}

fn agent_operation_request(
    agent_id: AgentId,
    operation: wire::offer::Operation,
) -> OperatorRequest {
    let operation = Box::new(operation);
    OperatorRequest::AgentOperation {
        agent_id,
        operation,
    }
}

fn reserved_half_cpu(role: &str) -> wire::Resource {
    let reservation = Reservation::dynamic(Role::from(role), None);
    let cpus = Resource::scalar("cpus", Scalar::from_millis(500));
    cpus.with_reservation(reservation).to_wire()
}

/// Returns the maintenance machine id of an agent's host.
pub(crate) fn machine_id(agent: usize) -> wire::MachineId {
    wire::MachineId {
        hostname: Some(format!("host{agent}")),
        ip: None,
    }
}

fn maintenance_schedule(agents: &BTreeSet<usize>) -> wire::maintenance::Schedule {
    let window = |agent: &usize| wire::maintenance::Window {
        machine_ids: vec![machine_id(*agent)],
        unavailability: wire::Unavailability {
            start: wire::TimeInfo {
                nanoseconds: 1_800_000_000_000_000_000,
            },
            duration: None,
        },
    };
    wire::maintenance::Schedule {
        windows: agents.iter().map(window).collect(),
    }
}
