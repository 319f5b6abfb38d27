//! `tepui host upgrade`: has the unit tepui-host on each host restart the servers that run a replaced
//! program or have new settings, one host at a time.
//!
//! The command keeps no state, so repeating it goes on where it stopped.

mod plan;

pub(super) use plan::HostList;

use super::{
    fetch,
    mailbox::Mailbox,
    setup::{self, wait_for},
    units::{CHRONOS, MARATHON, MASTER},
};
use crate::{
    Context,
    confirm::{self, Impact},
    output::{self, try_println},
};
use anyhow::{Context as _, Result, bail};
use plan::{HostRow, LATER_GROUPS, Membership};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{collections::BTreeSet, io::IsTerminal as _, process::ExitCode, time::Duration};
use tepui_operator_api::{Api, Error, StatusCode};
use tepui_service::auth::hosts::{
    Role,
    protocol::{RestartRequest, RestartState, ServerStatus},
};
use tokio::time::{Instant, sleep};

/// Longer than a leader takes to call a host silent.
const REPORT_TIMEOUT: Duration = Duration::from_secs(75);
/// Three of a host's polls.
const MAILBOX_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub(super) struct UpgradeOptions {
    /// Afterwards, raise the cluster version without asking. Older masters then no longer start
    #[arg(long = "raise_version", alias = "raise-version")]
    raise_version: bool,
}

/// The result of the command.
#[derive(Debug, Default, Serialize)]
struct Outcome {
    restarted: Vec<Restarted>,
    skipped: Vec<Skipped>,
    cluster_version: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Restarted {
    host: String,
    servers: BTreeSet<Role>,
}

#[derive(Debug, Serialize)]
struct Skipped {
    host: String,
    reason: String,
}

/// The response to `POST /tepui/v1/hosts/restart`.
#[derive(Deserialize)]
struct RestartResponse {
    servers: Option<ServerStatus>,
}

struct Upgrade<'a> {
    context: &'a Context,
    api: &'a Api,
    mailbox: Mailbox,
    outcome: Outcome,
}

pub(super) async fn run(context: &Context, api: &Api, options: UpgradeOptions) -> Result<ExitCode> {
    confirm::prompt(context, Impact::Normal, "Restart the outdated servers?")?;
    let mut upgrade = Upgrade {
        context,
        api,
        mailbox: Mailbox::new(context)?,
        outcome: Outcome::default(),
    };
    let mut list = upgrade.survey().await?;
    let mut release = list.check()?;
    membership(api)
        .await?
        .check()
        .context("nothing was restarted")?;
    upgrade.restart_masters(&list).await?;
    if !upgrade.outcome.restarted.is_empty() {
        // Only now may the leader know the hosts that have no master.
        list = upgrade.survey().await?;
        release = list.check()?;
    }
    let mut ready = Vec::new();
    for row in &list.hosts {
        match row.obstacle(&release) {
            None => ready.push(row),
            Some(reason) => upgrade.outcome.skipped.push(Skipped {
                host: row.host.name.clone(),
                reason,
            }),
        }
    }
    for group in LATER_GROUPS {
        for row in &ready {
            upgrade.restart(row, row.outdated(group)).await?;
        }
    }
    upgrade.finish(&list, &release, options).await
}

async fn membership(api: &Api) -> Result<Membership> {
    Ok(serde_json::from_value(api.members().await?)?)
}

async fn wait_for_masters(api: &Api) -> Result<Membership> {
    let are_healthy = async || {
        let membership = membership(api).await?;
        membership.check()?;
        Ok(Some(membership))
    };
    wait_for("all masters", MASTER.name, are_healthy).await
}

fn unit_names(servers: &BTreeSet<Role>, separator: &str) -> String {
    let names = servers.iter().map(|role| format!("tepui-{}", role.name()));
    names.collect::<Vec<_>>().join(separator)
}

impl Upgrade<'_> {
    /// Returns the hosts, once each has reported anew: it may just have got a package or settings.
    async fn survey(&self) -> Result<HostList> {
        let started = Instant::now();
        loop {
            let waited = started.elapsed();
            let mut list: HostList = serde_json::from_value(fetch(self.api).await?)?;
            let is_complete = if list.cluster_version.is_some() {
                let is_settled = |row: &HostRow| row.is_settled(waited.as_secs_f64());
                list.hosts.iter().all(is_settled) || waited > REPORT_TIMEOUT
            } else {
                for row in list.hosts.iter_mut().filter(|row| row.host.is_master()) {
                    row.servers = self.mailbox.status(&row.id).await?;
                }
                list.masters().all(|row| row.servers.is_some()) || waited > MAILBOX_TIMEOUT
            };
            if is_complete {
                return Ok(list);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Restarts the followers, and then the leader after a transfer of leadership.
    async fn restart_masters(&mut self, list: &HostList) -> Result<()> {
        let outdated = list
            .masters()
            .filter(|row| !row.outdated(&[Role::Master]).is_empty());
        let mut pending: Vec<&HostRow> = outdated.collect();
        while !pending.is_empty() {
            let membership = wait_for_masters(self.api).await?;
            let follower = pending
                .iter()
                .position(|row| !membership.is_led_by(&row.host));
            let row = pending.remove(follower.unwrap_or(0));
            if follower.is_none() && membership.has_other_voters() {
                self.say(&format!("{}: transferring leadership", row.host.name));
                let body = json!({});
                let transfer = self.api.post("/tepui/v1/masters/transfer", &body);
                transfer.await.context("cannot transfer leadership")?;
            }
            self.restart(row, [Role::Master].into()).await?;
        }
        Ok(())
    }

    /// Restarts servers of one host, and waits until the cluster has them back.
    async fn restart(&mut self, row: &HostRow, servers: BTreeSet<Role>) -> Result<()> {
        if servers.is_empty() {
            return Ok(());
        }
        let name = &row.host.name;
        self.say(&format!(
            "{name}: restarting {}",
            unit_names(&servers, ", ")
        ));
        let request = RestartRequest {
            id: rand::random(),
            servers: servers.clone(),
        };
        let has_ended = async || {
            let status = match self.deliver(&row.id, &request).await {
                Err(error) if is_forbidden(&error) => return Ok(Some(Err(error))),
                status => status?,
            };
            let progress = status.and_then(|status| status.restart);
            let progress = progress.filter(|progress| progress.id == request.id);
            let state = progress.map(|progress| progress.state);
            Ok(state
                .filter(|state| *state != RestartState::Running)
                .map(Ok))
        };
        let state = wait_for(&format!("the restart on {name}"), "tepui-host", has_ended).await??;
        if let RestartState::Failed(reason) = state {
            bail!(
                "stopped at {name}: {}\nSee `journalctl -u {}` there, correct the cause, and run \
                 this command again.",
                output::sanitize(&reason),
                unit_names(&servers, " -u ")
            );
        }
        for role in &servers {
            match role {
                Role::Master => wait_for_masters(self.api).await.map(drop)?,
                Role::Agent => setup::wait_for_agent(self.api, &row.host).await?,
                Role::Marathon => setup::wait_for_scheduler(self.api, MARATHON).await?,
                Role::Chronos => setup::wait_for_scheduler(self.api, CHRONOS).await?,
                // The host has checked these itself.
                _ => {}
            }
        }
        let host = name.clone();
        self.outcome.restarted.push(Restarted { host, servers });
        Ok(())
    }

    /// Leaves a request for a host, and returns the host's last status.
    async fn deliver(
        &mut self,
        id: &str,
        request: &RestartRequest,
    ) -> Result<Option<ServerStatus>> {
        let body = json!({"host": id, "request": request});
        // An older follower would respond with 404 too, and not redirect.
        let leader = self
            .api
            .first(membership(self.api).await?.leader_address()?);
        match leader.post("/tepui/v1/hosts/restart", &body).await {
            Err(Error::Refused { status, .. }) if status == StatusCode::NOT_FOUND => {
                self.mailbox.request(id, request).await?;
                self.mailbox.status(id).await
            }
            response => Ok(serde_json::from_str::<RestartResponse>(&response?)?.servers),
        }
    }

    fn say(&self, line: &str) {
        if !self.context.json {
            try_println!("{line}");
        }
    }

    async fn finish(
        mut self,
        list: &HostList,
        release: &str,
        options: UpgradeOptions,
    ) -> Result<ExitCode> {
        let release = output::sanitize(release);
        let is_complete = self.outcome.skipped.is_empty();
        for Skipped { host, reason } in &self.outcome.skipped {
            eprintln!("tepui: left out {host}: {}", output::sanitize(reason));
        }
        let which = if is_complete { "all" } else { "the other" };
        self.say(&format!(
            "{which} hosts run {release} with their current settings"
        ));
        self.outcome.cluster_version = list.cluster_version;
        let higher = list.supported_cluster_version;
        if let Some(version) = higher.filter(|_| is_complete && higher > list.cluster_version) {
            if options.raise_version || self.user_agrees_to_raise(version) {
                let body = json!({"version": version});
                self.api.post("/tepui/v1/masters/upgrade", &body).await?;
                self.outcome.cluster_version = Some(version);
                self.say(&format!(
                    "the cluster is at version {version}; `tepui host settings defaults` shows what \
                     a new cluster would get"
                ));
            } else {
                self.say(&format!(
                    "`tepui master upgrade` raises the cluster version to {version}, which the new \
                     features need; older masters then no longer start"
                ));
            }
        }
        if self.context.json {
            output::print_result(self.context, &json!(self.outcome), "")?;
        }
        Ok(if is_complete {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    /// Asks on a terminal. It cannot be undone, so neither a script nor `--yes` implies it.
    fn user_agrees_to_raise(&self, version: u64) -> bool {
        let is_interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        let question = format!(
            "Raise the cluster version to {version}? Masters of older releases then no longer start."
        );
        is_interactive
            && !self.context.yes
            && confirm::prompt(self.context, Impact::Irreversible, &question).is_ok()
    }
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    let refused = error.downcast_ref();
    matches!(refused, Some(Error::Refused { status, .. }) if *status == StatusCode::FORBIDDEN)
}
