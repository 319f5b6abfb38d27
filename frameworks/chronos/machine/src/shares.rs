//! The pools of the job scheduler that teams share.

use crate::scheduler::ESTIMATED_RUN_BYTES;
use tepui_auth::{
    shares::{Pool, Share, ShareReport},
    teams::{Access, Directory},
};
use tepui_framework_machine::shares::{Tally, reported_teams};
use tepui_model::framework::{MAX_LEVELS, MAX_ROLES};

/// The storage that one queued run stands for.
const BYTES_PER_QUEUED_RUN: u64 = 1 << 10;

/// The use of the pools. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub struct JobPools {
    /// The bytes that clients may fill.
    pub(crate) capacity: u64,
    /// The bytes of the records.
    pub(crate) stored: Tally,
    /// The runs that have never had a task.
    pub(crate) queued_runs: Tally,
    /// The [weights](role_weight) of the roles that jobs name.
    pub(crate) roles: Tally,
}

impl JobPools {
    /// Returns a team's share of the storage. A queued run counts with what its launch will add.
    pub(crate) fn state_share(&self, team: &str, directory: &Directory) -> Share {
        let bytes = |stored: u64, queued_runs: u64| stored + queued_runs * ESTIMATED_RUN_BYTES;
        let used = bytes(self.stored.of(team), self.queued_runs.of(team));
        let others = bytes(self.stored.total(), self.queued_runs.total()) - used;
        Share::of(
            Pool::JobState,
            self.capacity,
            used,
            others,
            directory.teams.len(),
        )
    }

    pub(crate) fn queue_share(&self, team: &str, directory: &Directory) -> Share {
        let capacity = self.capacity / BYTES_PER_QUEUED_RUN;
        (self.queued_runs).share(Pool::QueuedRuns, capacity, team, directory)
    }

    pub(crate) fn role_share(&self, team: &str, directory: &Directory) -> Share {
        (self.roles).share(Pool::JobRoles, MAX_ROLES as u64, team, directory)
    }

    /// Returns the shares of the teams that the caller may view.
    pub fn report(&self, access: &Access) -> ShareReport {
        let mut report = ShareReport::default();
        if let Some(directory) = access.directory() {
            for team in reported_teams(access) {
                report.add(team, self.queue_share(team, directory));
                report.add(team, self.role_share(team, directory));
                report.add(team, self.state_share(team, directory));
            }
        }
        report
    }
}

/// Returns the part of a job's name that would be a team's.
pub(crate) fn owner_of_job(name: &str) -> Option<&str> {
    name.split_once('.').map(|(owner, _)| owner)
}

/// Returns how many roles a role counts as. The masters also limit the levels of a framework's roles.
pub(crate) fn role_weight(role: &str) -> u64 {
    role.split('/').count().div_ceil(MAX_LEVELS / MAX_ROLES) as u64
}
