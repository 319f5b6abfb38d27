//! The ways in which an agent loses its ID, and what its host keeps of it.
//!
//! Replaces `AgentHandle::finish` and `agent/src/shell/former_resources.rs`.

use super::{AgentEvent, DiskReserve, SimAgent, checkpoints::persistence_id};
use crate::{
    clock::{MILLI, SECOND},
    core::SimContext,
    network::{ConnEnd, SimFrame},
    trace::note,
};
use prost::Message as _;
use tepui_agent_machine::{Machine, input::AgentInput};
use tepui_protocol::link::{self, agent_message};

/// The time after which the supervisor restarts an agent that has exited.
const RESTART_DELAY: u64 = 3 * SECOND;

impl SimAgent {
    /// Reboots the host and deletes all of the agent's data.
    pub fn wipe(&mut self, core: &mut SimContext) {
        self.reboot(core);
        self.lose_checkpoints(core);
        self.former_resources = None;
        core.checkers.volumes.on_agent_wiped(self.number);
    }

    /// Kills the agent and deletes its checkpoints. Its containers run until it starts again.
    pub fn lose_checkpoints(&mut self, core: &mut SimContext) {
        self.crash(core);
        self.records.clear();
        self.has_lost_checkpoints = true;
        self.free_records = 0;
        self.reserve = DiskReserve::Released;
        core.checkers.commands.on_agent_wiped(self.number);
        core.checkers.fences.on_agent_wiped(self.number);
        core.checkers.tasks.on_agent_wiped(self.number);
    }

    /// Sends SIGUSR1 to the agent. It is started again `downtime` after its exit.
    pub fn leave(&mut self, core: &mut SimContext, downtime: u64) {
        self.planned_downtime = Some(downtime);
        self.enqueue_input(core, AgentInput::Unregister);
    }

    /// Stops the state machine of a removed agent, whose containers take a while to end.
    pub(super) fn begin_exit(&mut self, core: &mut SimContext, reason: &str) {
        note!(core, self.host(), "is removed: {reason}");
        let verdict = core.checkers.check_host_removal(self.number);
        core.report_if_err("nodes", verdict);
        core.checkers.tasks.on_agent_exited(self.number);
        if let Some(process) = &mut self.process {
            process.stopped = true;
        }
        let delay = core.random.between(MILLI, 2 * SECOND);
        self.schedule(core, delay, AgentEvent::Exit);
    }

    /// Tells the masters that all tasks have ended, and exits.
    pub(super) fn exit(&mut self, core: &mut SimContext) {
        self.containers.destroy_all(core, self.number);
        let kind = Some(agent_message::Kind::TasksStopped(link::TasksStopped {}));
        let message = link::AgentMessage { kind }.encode_to_vec();
        let links = self.process.iter().flat_map(|process| &process.links);
        for (_, conn) in links {
            let frame = SimFrame::FromAgent(message.clone().into());
            core.send(*conn, ConnEnd::Server, frame);
        }
        self.crash(core);
        let downtime = self.planned_downtime.take().filter(|_| !core.healed);
        self.start_after(core, downtime.unwrap_or(RESTART_DELAY));
    }

    /// Gives an agent without checkpoints the reservations whose volumes are still on its disk.
    pub(super) fn attach_former_resources(
        &mut self,
        core: &SimContext,
        machine: Machine,
    ) -> Machine {
        if let Some(current) = machine.confirmed_resources() {
            self.save_former_resources(current);
            return machine;
        }
        let directories = core.checkers.volumes.volumes_on(self.number);
        let mut former = self.former_resources.clone();
        if let Some(former) = &mut former {
            former.total.retain(|resource| {
                let volume = persistence_id(resource);
                volume.is_empty() || directories.contains(&volume)
            });
        }
        machine.with_former_resources(former)
    }

    /// Replaces the copy of the reservations. An agent without volumes has none.
    pub(super) fn save_former_resources(&mut self, current: link::FormerResources) {
        // On a full disk, it is written to the space that the reserve has freed.
        self.are_reservations_copied = !self.disk_full || self.free_records > 0;
        let mut volumes = current.total.iter().map(persistence_id);
        if volumes.all(|volume| volume.is_empty()) {
            self.former_resources = None;
        } else if self.are_reservations_copied {
            self.former_resources = Some(current);
        }
    }
}
