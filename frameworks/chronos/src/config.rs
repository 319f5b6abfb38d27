//! What the flags mean, checked once at the start.

use crate::{
    api,
    flags::{Flags, TABLE},
    notifications::Notices,
};
use anyhow::Result;
use axum::Router;
use http::HeaderName;
use tepui_chronos_machine::{Jobs, Settings, job::Defaults};
use tepui_driver::process::{Asked, Port, Program, Surroundings};
use tepui_server::{
    flags::{Parsed, Start, Table},
    startup_errors::Problems,
};

/// Everything that `tepui-chronos` needs to start.
pub(crate) struct Config {
    around: Surroundings,
    flags: Flags,
    start: Start,
    /// Who is told, and how.
    pub(crate) notices: Notices,
}

impl Program for Config {
    type Flags = Flags;
    type Scheduler = Jobs;

    const TABLE: Table<Flags> = TABLE;
    const FOLDER: &'static str = "/etc/tepui-chronos";
    const VIA: HeaderName = HeaderName::from_static("x-chronos-via");

    fn read(parsed: Parsed<Flags>, wrong: &mut Problems) -> Config {
        let Parsed {
            flags,
            start,
            problems,
        } = parsed;
        for problem in problems {
            wrong.check(Err(problem));
        }
        let asked = Asked {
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
        Config {
            around: Surroundings::read(asked, &start, wrong),
            notices: Notices::read(&flags, wrong),
            flags,
            start,
        }
    }

    fn start(&self) -> &Start {
        &self.start
    }

    fn surroundings(&self) -> &Surroundings {
        &self.around
    }

    fn name(&self) -> &str {
        &self.flags.mesos_framework_name
    }

    fn settings(&self, url: &str) -> Settings {
        let flags = &self.flags;
        let count = |it: u64| usize::try_from(it).unwrap_or(usize::MAX);
        Settings {
            framework_name: flags.mesos_framework_name.clone(),
            role: flags.mesos_role.clone(),
            principal: flags.mesos_authentication_principal.clone(),
            webui_url: flags.webui_url.clone().unwrap_or_else(|| url.to_owned()),
            failover_timeout: flags.failover_timeout.0,
            defaults: Defaults {
                cpus: flags.mesos_task_cpu,
                mem: flags.mesos_task_mem,
                disk: flags.mesos_task_disk,
                user: flags.user.clone(),
            },
            failure_retry: flags.failure_retry.0,
            disable_after_failures: i64::try_from(flags.disable_after_failures).unwrap_or(i64::MAX),
            has_news: self.notices.has_ways(),
            history_limit: count(flags.job_history_limit),
            kept_runs: count(flags.kept_runs),
            state_quota: flags.state_quota.0,
            decline_duration: flags.decline_offer_duration.0,
            revive_interval: flags.min_revive_offers_interval.0,
            reconcile_interval: flags.reconciliation_interval.0,
            ..Settings::default()
        }
    }

    fn open(self, port: Port<Jobs>) -> Result<Router> {
        Ok(api::router(self, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn read(flags: &[&str]) -> Result<Config, String> {
        let parsed = TABLE.parse(flags.iter().copied(), [], None).unwrap();
        let mut wrong = Problems::default();
        let config = Config::read(parsed, &mut wrong);
        wrong.finish().map(|()| config).map_err(|it| it.to_string())
    }

    fn taken(flags: &[&str]) -> Config {
        read(flags).unwrap_or_else(|wrong| panic!("{flags:?}: {wrong}"))
    }

    /// Operators of Chronos start it so.
    #[test]
    fn a_usual_command_line_is_understood() {
        let config = taken(&[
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
        assert_eq!(settings.failure_retry, Duration::from_secs(30));
        assert_eq!(settings.webui_url, "http://a:4400");
        assert!(config.notices.has_mail());
        let left_out = &config.start.left_out;
        assert_eq!(left_out.len(), 2, "{left_out:?}");
        assert!(
            left_out
                .iter()
                .any(|it| it.contains("--zk_hosts: the masters"))
        );
        assert_eq!(taken(&[]).around.listen.to_string(), "127.0.0.1:4400");
        let guarded = taken(&["--http_credentials=ann:secret"]);
        assert_eq!(guarded.around.listen.to_string(), "0.0.0.0:4400");
    }

    #[test]
    fn what_does_not_go_together_is_said() {
        for (flags, text) in [
            (&["--mail_server=a:25"][..], "needs --mail_from"),
            (&["--mail_server=a:b", "--mail_from=a@b"], "not HOST:PORT"),
            (&["--mail_server=a:25", "--mail_from=nobody"], "--mail_from"),
            (&["--slack_url=hooks.slack.com"], "--slack_url"),
            (&["--raven_dsn=http://a"], "--slack_url"),
            (&["--no-mesos_checkpoint"], "outlive a restart"),
        ] {
            let error = read(flags).err().unwrap_or_default();
            assert!(error.contains(text), "{flags:?}: {error}");
        }
    }
}
