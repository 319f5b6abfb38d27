//! Fault injection: applies the plan's faults to the cluster, and heals them.

use crate::{
    checkers::availability::Eviction,
    clock::MILLI,
    core::SimEvent,
    network::{NetworkQuality, SimHost},
    plan::{Fault, PlanStep},
    trace::note,
    world::World,
};
use std::collections::BTreeSet;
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
}
