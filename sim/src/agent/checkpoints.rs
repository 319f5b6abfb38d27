//! An agent's disk: its checkpoint log, reserved space and persistent volumes.

use super::{DiskReserve, SimAgent};
use crate::core::SimContext;
use bytes::Bytes;
use prost::Message as _;
use tepui_agent_machine::{
    checkpoint_barrier::{self, DiskRequest},
    model::wire,
    output::VolumeCommand,
};
use tepui_protocol::link;

impl SimAgent {
    fn append(&mut self, core: &mut SimContext, records: &[link::Record]) {
        for record in records {
            core.checkers.on_agent_record(self.number, record);
            let verdict = core.checkers.commands.check_record(self.number, record);
            core.report_if_err("commands", verdict);
            let bytes = Bytes::from(record.encode_to_vec());
            core.trace.hash_bytes(&bytes);
            self.records.push(bytes);
        }
    }

    pub(super) fn execute_volume_command(&self, core: &mut SimContext, command: &VolumeCommand) {
        let verdict = match command {
            VolumeCommand::Create(it) => core
                .checkers
                .volumes
                .check_created(self.number, &persistence_id(it)),
            VolumeCommand::Destroy(volume) => {
                let checkers = &mut core.checkers;
                checkers.volumes.check_destroyed(
                    self.number,
                    &persistence_id(volume),
                    &checkers.tasks,
                )
            }
        };
        core.report_if_err("volumes", verdict);
    }

    /// Applies a request to the simulated disk and returns the result.
    pub(super) fn execute_disk_request(
        &mut self,
        core: &mut SimContext,
        request: DiskRequest,
    ) -> checkpoint_barrier::BarrierInput {
        match request {
            DiskRequest::Write { records, .. } => {
                let is_total = |record: &link::Record| {
                    matches!(record.kind, Some(link::record::Kind::Totals(_)))
                };
                self.are_reservations_copied &= !records.iter().any(is_total);
                self.copy_reservations();
                if self.disk_full {
                    let Some(remaining) = self.free_records.checked_sub(records.len()) else {
                        return checkpoint_barrier::BarrierInput::DiskFailed;
                    };
                    self.free_records = remaining;
                }
                if self.reserve == DiskReserve::Allocated && rejects_task_for_full_disk(&records) {
                    let text = format!(
                        "agent {} rejects tasks although it has disk space",
                        self.number
                    );
                    core.report_violation("disks", text);
                }
                if self.reserve == DiskReserve::JustAllocated {
                    self.reserve = DiskReserve::Allocated;
                }
                self.append(core, &records);
            }
            DiskRequest::ReleaseReserve => {
                self.reserve = DiskReserve::Released;
                self.free_records = core.shape.limits.reserve_records;
            }
            // An existing reserve is overwritten in place, which succeeds even on a full disk.
            DiskRequest::AllocateReserve
                if self.disk_full && self.reserve == DiskReserve::Released =>
            {
                return checkpoint_barrier::BarrierInput::DiskFailed;
            }
            DiskRequest::AllocateReserve => {
                self.reserve = DiskReserve::JustAllocated;
                self.free_records = 0;
                self.copy_reservations();
            }
            DiskRequest::Compact(_) if self.disk_full => {
                return checkpoint_barrier::BarrierInput::DiskFailed;
            }
            DiskRequest::Compact(records) => self.rewrite(&records),
        }
        checkpoint_barrier::BarrierInput::DiskDone {
            needs_compaction: self.records.len()
                > core
                    .shape
                    .limits
                    .compaction_records
                    .max(2 * self.compacted_len),
        }
    }

    fn copy_reservations(&mut self) {
        if !self.are_reservations_copied
            && let Some(process) = &self.process
            && let Some(current) = process.barrier.machine().confirmed_resources()
        {
            self.save_former_resources(current);
        }
    }

    pub(super) fn rewrite(&mut self, records: &[link::Record]) {
        self.records = records.iter().map(|it| it.encode_to_vec().into()).collect();
        self.compacted_len = records.len();
    }
}

pub(super) fn persistence_id(resource: &wire::Resource) -> String {
    let disk = resource.disk.as_ref();
    let persistence = disk.and_then(|it| it.persistence.as_ref());
    persistence.map_or_else(String::new, |it| it.id.clone())
}

/// Returns whether these records reject a task because the disk is full.
fn rejects_task_for_full_disk(records: &[link::Record]) -> bool {
    use link::record::Kind;
    let is_rejection = |it: &link::Record| {
        let Some(Kind::AppendUpdate(it)) = &it.kind else {
            return false;
        };
        let status = wire::TaskStatus::decode(it.status_payload.clone()).unwrap_or_default();
        status.reason() == wire::task_status::Reason::GcError
    };
    // The rejection is written together with the task's first record.
    let is_new = |it: &link::Record| matches!(it.kind, Some(Kind::Task(_)));
    records.iter().any(is_new) && records.iter().any(is_rejection)
}
