//! Scheduler settings: the flag values that the state machine is started with in each leader term.

use crate::job::JobDefaults;
use std::time::Duration;
use tepui_workload::placement::Placement;

/// Settings of the Chronos scheduler. Flag names and defaults match Chronos; see
/// `tepui-chronos --help`.
#[derive(Clone, Debug)]
pub struct ChronosSettings {
    /// `--mesos_framework_name`
    pub framework_name: String,
    /// `--mesos_role`
    pub role: String,
    /// `--mesos_authentication_principal`
    pub principal: Option<String>,
    /// `--webui_url`, or the URL of this process by default.
    pub webui_url: String,
    /// `--failover_timeout`
    pub failover_timeout: Duration,
    /// Defaults for fields that a job omits. The default user is also the framework's user.
    pub defaults: JobDefaults,
    /// `--failure_retry`: the delay before a failed attempt is retried.
    pub failure_retry_delay: Duration,
    /// `--disable_after_failures`: a job is disabled after this many consecutive failed runs; 0
    /// means never.
    pub disable_after_failures: i64,
    /// `--job_history_limit`: the number of runs shown in `job/stat`.
    pub history_limit: usize,
    /// The number of finished runs retained per job. More are retained only while a workflow run
    /// needs them.
    pub retained_runs: usize,
    /// The number of previous definitions retained per job.
    pub retained_versions: usize,
    /// `--default_time_limit`: that of a submitted script that names none.
    pub default_time_limit: Option<Duration>,
    /// `--submission_retention`: how long a finished script is kept.
    pub submission_retention: Duration,
    /// Whether a notification channel is configured, so that job owners are notified.
    pub notifications_enabled: bool,
    /// `--state_quota`: the number of bytes that the masters store for this scheduler.
    pub state_quota: u64,
    /// `--decline_offer_duration`: the filter duration for declined offers.
    pub decline_duration: Duration,
    /// `--placement`
    pub placement: Placement,
    /// `--min_revive_offers_interval`: the delay before another REVIVE if runs are still queued.
    pub revive_interval: Duration,
    /// `--reconciliation_interval`
    pub reconcile_interval: Duration,
    /// A task counts as failed once its agent has been unreachable for this long. It is killed if
    /// it comes back.
    pub unreachable_timeout: Duration,
    /// KILL is resent at this interval until the task terminates.
    pub kill_retry_interval: Duration,
    /// Random bytes, from which the key of each MPI gang is derived.
    pub mpi_secret: [u8; 32],
}

impl Default for ChronosSettings {
    /// Returns the settings that apply when no flags are given.
    fn default() -> ChronosSettings {
        let seconds = Duration::from_secs;
        ChronosSettings {
            framework_name: "chronos".into(),
            role: "*".into(),
            principal: None,
            webui_url: "http://localhost:4400".into(),
            failover_timeout: seconds(604_800),
            defaults: JobDefaults::default(),
            failure_retry_delay: seconds(60),
            disable_after_failures: 0,
            history_limit: 5,
            retained_runs: 20,
            retained_versions: 10,
            default_time_limit: None,
            submission_retention: seconds(604_800),
            notifications_enabled: false,
            state_quota: 64 << 20,
            decline_duration: seconds(120),
            placement: Placement::Pack,
            revive_interval: seconds(5),
            reconcile_interval: seconds(600),
            unreachable_timeout: seconds(300),
            kill_retry_interval: seconds(30),
            mpi_secret: [0; 32],
        }
    }
}
