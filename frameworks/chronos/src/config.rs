//! The configuration of `tepui-chronos`, built from the flags and validated at startup.

use crate::{
    api,
    flags::{FLAG_TABLE, Flags},
    notifications::Notifier,
};
use anyhow::Result;
use axum::Router;
use http::HeaderName;
use tepui_chronos_machine::{ChronosScheduler, ChronosSettings, job::JobDefaults};
use tepui_framework_runtime::process::{
    ProcessConfig, ProcessFlags, SchedulerProgram, ServerContext,
};
use tepui_service::{
    flags::{FlagTable, ParsedFlags, StartupInfo},
    startup_errors::StartupErrors,
};

/// The validated configuration of `tepui-chronos`.
pub(crate) struct ChronosConfig {
    process: ProcessConfig,
    flags: Flags,
    startup: StartupInfo,
    /// The configured notification channels.
    pub(crate) notifier: Notifier,
}

impl SchedulerProgram for ChronosConfig {
    type Flags = Flags;
    type Scheduler = ChronosScheduler;

    const FLAG_TABLE: FlagTable<Flags> = FLAG_TABLE;
    const CONFIG_DIR: &'static str = "/etc/tepui-chronos";
    const VIA_HEADER: HeaderName = HeaderName::from_static("x-chronos-via");

    fn from_flags(parsed: ParsedFlags<Flags>, errors: &mut StartupErrors) -> ChronosConfig {
        let ParsedFlags {
            flags,
            startup,
            errors: flag_errors,
        } = parsed;
        for error in flag_errors {
            errors.check(Err(error));
        }
        let process_flags = ProcessFlags {
            master: flags.master.clone(),
            hostname: flags.hostname.clone(),
            http_address: flags.http_address,
            http_port: flags.http_port,
            http_credentials: flags.http_credentials.clone(),
            http_realm: flags.http_realm.clone(),
            credentials: flags.credentials.clone(),
            mesos_authentication: None,
            mesos_authentication_principal: flags.mesos_authentication_principal.clone(),
            mesos_authentication_secret: None,
            mesos_authentication_secret_file: flags.mesos_authentication_secret_file.clone(),
        };
        ChronosConfig {
            process: ProcessConfig::from_flags(process_flags, &startup, errors),
            notifier: Notifier::from_flags(&flags, errors),
            flags,
            startup,
        }
    }

    fn startup_info(&self) -> &StartupInfo {
        &self.startup
    }

    fn process_config(&self) -> &ProcessConfig {
        &self.process
    }

    fn framework_name(&self) -> &str {
        &self.flags.mesos_framework_name
    }

    fn settings(&self, url: &str) -> ChronosSettings {
        let flags = &self.flags;
        let to_usize = |it: u64| usize::try_from(it).unwrap_or(usize::MAX);
        ChronosSettings {
            framework_name: flags.mesos_framework_name.clone(),
            role: flags.mesos_role.clone(),
            principal: flags.mesos_authentication_principal.clone(),
            webui_url: flags.webui_url.clone().unwrap_or_else(|| url.to_owned()),
            failover_timeout: flags.failover_timeout.0,
            defaults: JobDefaults {
                cpus: flags.mesos_task_cpu,
                mem: flags.mesos_task_mem,
                disk: flags.mesos_task_disk,
                user: flags.user.clone(),
            },
            failure_retry_delay: flags.failure_retry.0,
            disable_after_failures: i64::try_from(flags.disable_after_failures).unwrap_or(i64::MAX),
            notifications_enabled: self.notifier.has_channels(),
            history_limit: to_usize(flags.job_history_limit),
            retained_runs: to_usize(flags.kept_runs),
            default_time_limit: flags.default_time_limit.filter(|limit| limit.as_secs() > 0),
            submission_retention: flags.submission_retention,
            state_quota: flags.state_quota.0,
            decline_duration: flags.decline_offer_duration.0,
            placement: flags.placement.0,
            revive_interval: flags.min_revive_offers_interval.0,
            reconcile_interval: flags.reconciliation_interval.0,
            mpi_secret: rand::random(),
            ..ChronosSettings::default()
        }
    }

    fn build_router(self, context: ServerContext<ChronosScheduler>) -> Result<Router> {
        Ok(api::router(self, context))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn parse_config(flags: &[&str]) -> Result<ChronosConfig, String> {
        let parsed = FLAG_TABLE.parse(flags.iter().copied(), [], None).unwrap();
        let mut errors = StartupErrors::default();
        let config = ChronosConfig::from_flags(parsed, &mut errors);
        errors
            .finish()
            .map(|()| config)
            .map_err(|it| it.to_string())
    }

    fn valid_config(flags: &[&str]) -> ChronosConfig {
        parse_config(flags).unwrap_or_else(|errors| panic!("{flags:?}: {errors}"))
    }

    /// Uses a command line that is common in Chronos installations.
    #[test]
    fn typical_chronos_command_line_is_accepted() {
        let config = valid_config(&[
            "--master",
            "zk://10.0.0.1:2181,10.0.0.2:2181/mesos",
            "--zk_hosts",
            "10.0.0.1:2181,10.0.0.2:2181",
            "--http_port",
            "4400",
            "--failure_retry=30000",
            "--mesos_checkpoint",
            "--cluster_name=blue",
            "--mail_server=localhost:25",
            "--mail_from=chronos@example.org",
        ]);
        let settings = config.settings("http://a:4400");
        assert_eq!(settings.failure_retry_delay, Duration::from_secs(30));
        assert_eq!(settings.webui_url, "http://a:4400");
        assert!(config.notifier.has_mail());
        let ignored = &config.startup.ignored;
        assert_eq!(ignored.len(), 2, "{ignored:?}");
        assert!(
            ignored
                .iter()
                .any(|it| it.contains("--zk_hosts: the masters"))
        );
        assert_eq!(
            valid_config(&[]).process.listen.to_string(),
            "127.0.0.1:4400"
        );
        let authenticated = valid_config(&["--http_credentials=ann:secret"]);
        assert_eq!(authenticated.process.listen.to_string(), "0.0.0.0:4400");
    }

    #[test]
    fn invalid_flags_are_reported() {
        for (flags, expected) in [
            (&["--mail_server=a:25"][..], "needs --mail_from"),
            (
                &["--mail_server=a:b", "--mail_from=a@b"],
                "expected HOST:PORT",
            ),
            (&["--mail_server=a:25", "--mail_from=nobody"], "--mail_from"),
            (&["--slack_url=hooks.slack.com"], "--slack_url"),
            (&["--raven_dsn=http://a"], "--slack_url"),
            (&["--no-mesos_checkpoint"], "survive an agent restart"),
        ] {
            let error = parse_config(flags).err().unwrap_or_default();
            assert!(error.contains(expected), "{flags:?}: {error}");
        }
    }
}
