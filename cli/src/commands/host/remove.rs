//! `tepui host remove`: takes a host's agent and master out of the cluster, and then its identity.

use super::{change, fetch, identity::Identity, rows, units};
use crate::{
    Context,
    commands::{
        agent, master,
        volume::notice::{Stranding, print_stranded},
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    lists::{ListOptions, columns::AGENTS},
    output, time_format,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tepui_operator_api::{Api, list, text};
use tepui_service::auth::hosts::Host;

#[derive(Debug, clap::Args)]
pub(super) struct RemoveOptions {
    /// Name or address, as in `tepui host list`
    host: String,
    /// Stop the tasks that have not moved after this time (default: 10m)
    #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
    deadline: Option<Duration>,
}

fn is_at(row: &Value, address: IpAddr) -> bool {
    text(row, "address")
        .parse()
        .is_ok_and(|it: SocketAddr| it.ip() == address)
}

/// Returns the agents on a host that are not gone.
pub(super) async fn agents_at(api: &Api, address: IpAddr) -> Result<Vec<Value>> {
    let options = ListOptions {
        filter: Some(format!("address~\"{address}\"")),
        ..ListOptions::default()
    };
    let mut agents = options
        .to_query(&AGENTS, false, true)
        .fetch_all(api)
        .await?;
    agents.retain(|it| is_at(it, address));
    Ok(agents)
}

pub(super) async fn run(context: &Context, api: &Api, options: RemoveOptions) -> Result<()> {
    let hosts = fetch(api).await.inspect_err(|_| {
        eprintln!("tepui: if the cluster has ended, run `tepui host reset` on the host instead");
    })?;
    let wanted = &options.host;
    let hosts = rows(&hosts, "hosts");
    let row = hosts
        .iter()
        .find(|it| it["name"] == **wanted || it["address"] == **wanted);
    let missing = || {
        FailureKind::NotFound.error(format!(
            "there is no host {wanted:?}; see `tepui host list`"
        ))
    };
    let row = row.ok_or_else(missing)?;
    let host: Host = serde_json::from_value(row.clone())?;
    if hosts.len() == 1
        && Identity::read()
            .ok()
            .flatten()
            .is_some_and(|it| row["id"] == it.id())
    {
        let question = "Remove the only host? This ends the cluster and its tasks.";
        confirm::prompt(context, Impact::Irreversible, question)?;
        units::systemctl("stop", &[units::RENEWAL_UNIT])?;
        units::retire(&host)?;
        return output::print_result(
            context,
            row,
            "ended the cluster; `tepui init` starts another",
        );
    }
    let members = list(api.members().await?, "masters")?;
    let member = members.iter().find(|it| is_at(it, host.address));
    ensure!(
        member.is_none() || members.len() > 1,
        "{} runs the only master: add another with `tepui join` first; or, to end the cluster, remove \
         all other hosts and run this command as root on it",
        host.name
    );
    let mut agents = Vec::new();
    for agent in agents_at(api, host.address).await? {
        let has_volumes =
            print_stranded(context, &[text(&agent, "id")], Stranding::UntilReturn).await;
        agents.push((agent, has_volumes));
    }
    if agents.iter().any(|(agent, _)| agent::is_lost(agent)) {
        eprintln!(
            "tepui: warning: {} does not answer, so its tasks cannot be stopped. Unless it is switched \
             off, they go on running beside their replacements, also the members of stateful services",
            host.name
        );
    }
    let question = format!(
        "Remove host {}? Its tasks move, and its volumes stay behind.",
        host.name
    );
    confirm::prompt(context, Impact::Irreversible, &question)?;

    for (agent, has_volumes) in agents {
        agent::retire(api, &agent, options.deadline, has_volumes).await?;
    }
    if let Some(member) = member {
        master::remove_member(context, &member["id"].to_string(), false).await?;
    }
    change(api, "remove", json!({"id": row["id"]})).await?;
    let mut message = format!("removed host {}", host.name);
    if host.is_master() {
        message += "; it had the CA's key, so run `tepui host rotate-ca` unless its disk is safe";
    }
    output::print_result(context, row, &message)
}
