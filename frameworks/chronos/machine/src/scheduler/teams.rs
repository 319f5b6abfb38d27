//! Holds teams to their shares, and stops the jobs of a team that has been removed.

use super::{ChronosScheduler, ESTIMATED_RUN_BYTES, records};
use crate::{
    Job,
    command::ChronosRejection,
    graph::JobName,
    runs::RunState,
    shares::{JobPools, role_weight},
};
use std::collections::BTreeMap;
use tepui_auth::shares::{Share, ShareExceeded};
use tepui_framework_machine::{
    Timestamp,
    activity::{Activity, ActivityCause, ActivityKind},
    shares::removed_team_of,
    storage_quota::{CLIENT_LIMIT_PERCENT, client_limit},
};

/// Whether a command is held to the shares of its job's team.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shares {
    Enforced,
    Ignored,
}

impl From<ShareExceeded> for ChronosRejection {
    fn from(error: ShareExceeded) -> ChronosRejection {
        ChronosRejection::QuotaExceeded(error.to_string())
    }
}

impl ChronosScheduler {
    pub(super) fn pools(&self) -> JobPools {
        JobPools {
            capacity: client_limit(self.settings.state_quota),
            stored: self.quota.usage().clone(),
            queued_runs: self.unstarted_runs.clone(),
            roles: self.role_weights.clone(),
        }
    }

    fn state_share_of(&self, job: &str) -> Option<Share> {
        let team = self.directory.team_of_job(job)?;
        Some(self.pools().state_share(team, &self.directory))
    }

    /// Returns whether more than `percent` of the storage quota is in use. For a team's job, its share
    /// stands for the part of the quota that clients may fill, so that only its own use matters.
    pub(super) fn is_storage_above(&self, percent: u64, job: &str) -> bool {
        match self.state_share_of(job) {
            Some(share) => share.used > share.limit / CLIENT_LIMIT_PERCENT * percent,
            None => self.quota.exceeds_percent(percent),
        }
    }

    /// Returns whether the job's team stores more than its share. Each of its jobs can still have one
    /// run, because a share also shrinks when others grow.
    pub(super) fn is_over_share(&self, job: &str) -> bool {
        (self.state_share_of(job)).is_some_and(|share| share.used > share.limit)
    }

    fn limited_team<'a>(&self, job: &'a str, shares: Shares) -> Option<&'a str> {
        let team = self.directory.team_of_job(job);
        team.filter(|_| shares == Shares::Enforced)
    }

    /// Checks that the job's team may store `bytes` more.
    pub(super) fn check_growth(
        &self,
        job: &str,
        bytes: u64,
        shares: Shares,
    ) -> Result<(), ShareExceeded> {
        let Some(team) = self.limited_team(job, shares) else {
            return Ok(());
        };
        let share = self.pools().state_share(team, &self.directory);
        share.check(team, share.used + bytes)
    }

    /// Checks that a definition fits into the shares of its team.
    pub(super) fn check_definition_shares(
        &self,
        job: &Job,
        shares: Shares,
    ) -> Result<(), ShareExceeded> {
        let Some(team) = self.limited_team(&job.name, shares) else {
            return Ok(());
        };
        let is_new = |role: &&String| !self.role_ref_counts.contains_key(*role);
        if let Some(role) = job.role.as_ref().filter(is_new) {
            let share = self.pools().role_share(team, &self.directory);
            share.check(team, share.used + role_weight(role))?;
        }
        let write = records::write_job(&job.name.as_str().into(), Some(job));
        self.check_growth(&job.name, self.quota.usage_after(0, &[write]), shares)
    }

    /// Checks that the job's team may queue a run that has `bytes` of overrides.
    pub(super) fn check_run_shares(
        &self,
        job: &str,
        bytes: u64,
        shares: Shares,
    ) -> Result<(), ShareExceeded> {
        let Some(team) = self.limited_team(job, shares) else {
            return Ok(());
        };
        let share = self.pools().queue_share(team, &self.directory);
        share.check(team, share.used + 1)?;
        self.check_growth(job, bytes + ESTIMATED_RUN_BYTES, shares)
    }

    /// Returns the oldest pending notification of the team that has the most.
    pub(super) fn notification_to_drop(&self) -> Option<Timestamp> {
        if self.directory.teams.is_empty() {
            return self.state.notifications.keys().next().copied();
        }
        let mut by_team: BTreeMap<Option<&str>, (usize, Timestamp)> = BTreeMap::new();
        for (at, notification) in &self.state.notifications {
            let team = self.directory.team_of_job(&notification.job.name);
            by_team.entry(team).or_insert((0, *at)).0 += 1;
        }
        by_team.into_values().max().map(|(_, oldest)| oldest)
    }

    fn removed_team<'a>(&self, job: &'a Job) -> Option<&'a str> {
        removed_team_of(&self.directory, job.role.as_deref()?)
    }

    /// Rejects a command that would let a job run in the role of a removed team.
    pub(super) fn require_team_not_removed(&self, job: &Job) -> Result<(), ChronosRejection> {
        match self.removed_team(job) {
            Some(team) => Err(ChronosRejection::Conflict(format!(
                "job '{}' cannot run, because team '{team}' was removed: change its role, or create \
                 the team again",
                job.name
            ))),
            None => Ok(()),
        }
    }

    /// Has the jobs of removed teams reconciled.
    pub(super) fn mark_removed_teams_dirty(&mut self) {
        let jobs = self.state.jobs.iter();
        let removed = jobs.filter(|(_, job)| self.removed_team(job).is_some());
        let names = Vec::from_iter(removed.map(|(name, _)| name.clone()));
        self.dirty_jobs.extend(names);
    }

    /// Disables a job and stops its runs, if its role is that of a removed team.
    pub(super) fn stop_if_team_removed(&mut self, name: &JobName) {
        let Some(job) = self.state.jobs.get(name).cloned() else {
            return;
        };
        let Some(team) = self.removed_team(&job) else {
            return;
        };
        if !job.disabled {
            self.put_job(Job {
                disabled: true,
                ..(*job).clone()
            });
            let text = format!("{name} was disabled, because team '{team}' was removed");
            let (kind, cause) = (ActivityKind::JobChanged, ActivityCause::Scheduler);
            self.report(Activity::new(kind, cause, name, &text));
        }
        for run in self.unfinished_runs(name) {
            if run.stop.is_none() || matches!(run.state, RunState::Waiting { .. }) {
                // This fails only for a run that has finished.
                let _ = self.stop_run(&run.id);
            }
        }
    }
}
