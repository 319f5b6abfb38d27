//! What a leadership is started with: the flags that decide something.

use crate::job::JobDefaults;
use std::time::Duration;

/// See `--help` of `tepui-chronos` for each; names and defaults are Chronos'.
#[derive(Clone, Debug)]
pub struct ChronosSettings {
    /// `--mesos_framework_name`
    pub framework_name: String,
    /// `--mesos_role`
    pub role: String,
    /// `--mesos_authentication_principal`
    pub principal: Option<String>,
    /// `--webui_url`, or where this process is.
    pub webui_url: String,
    /// `--failover_timeout`
    pub failover_timeout: Duration,
    /// What jobs are that do not say themselves. Their user is also the framework's.
    pub defaults: JobDefaults,
    /// `--failure_retry`: the pause before another attempt.
    pub failure_retry_delay: Duration,
    /// `--disable_after_failures`: a job is disabled when so many runs in a row have failed; 0: never.
    pub disable_after_failures: i64,
    /// `--job_history_limit`: so many runs are shown in `job/stat`.
    pub history_limit: usize,
    /// So many runs of a job that are over are kept, and more only while a workflow run needs them.
    pub retained_runs: usize,
    /// So many former definitions of a job are kept.
    pub retained_versions: usize,
    /// Owners are told what happens to their jobs: there is a way to them.
    pub notifications_enabled: bool,
    /// `--state_quota`: bytes that the masters keep for this scheduler.
    pub state_quota: u64,
    /// `--decline_offer_duration`: what was of no use is not offered again for so long.
    pub decline_duration: Duration,
    /// `--min_revive_offers_interval`: after it offers are asked for once more, for what still waits.
    pub revive_interval: Duration,
    /// `--reconciliation_interval`
    pub reconcile_interval: Duration,
    /// A task whose agent is not reached for so long has failed. It is killed if it comes back.
    pub unreachable_timeout: Duration,
    /// A task that was told to end, and has not, is told again after this time.
    pub kill_retry_interval: Duration,
}

impl Default for ChronosSettings {
    /// As without any flags.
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
            notifications_enabled: false,
            state_quota: 64 << 20,
            decline_duration: seconds(120),
            revive_interval: seconds(5),
            reconcile_interval: seconds(600),
            unreachable_timeout: seconds(300),
            kill_retry_interval: seconds(30),
        }
    }
}
