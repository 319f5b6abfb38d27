//! `tepui network`: virtual networks that span the cluster's hosts.

use crate::{
    Context,
    commands::rows,
    confirm::{self, Impact},
    output::{self, TableColumn},
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, text};
use tokio::time::{Instant, sleep};

pub(crate) const PATH: &str = "/tepui/v1/networks";
pub(crate) const UPDATE_PATH: &str = "/tepui/v1/networks/update";
/// The UDP port of a network that has none of its own.
pub(crate) const USUAL_PORT: u16 = 4789;
/// How long `create` waits for the agents' reports.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Options of `tepui network`.
#[derive(Debug, clap::Args)]
pub(crate) struct NetworkOptions {
    #[command(subcommand)]
    command: NetworkCommand,
}

#[derive(Debug, Subcommand)]
enum NetworkCommand {
    /// List the virtual networks
    #[command(visible_alias = "ls")]
    List,
    /// Show each agent's subnet, and why an agent is not on the network
    Show {
        /// Network name
        name: String,
    },
    /// Create a network on all agents; its traffic is not encrypted
    Create(CreateOptions),
    /// Remove a network that has no tasks
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// Network name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct CreateOptions {
    /// Network name; TEAM.NAME belongs to that team
    name: String,
    /// IPv4 range that nothing else uses, such as 10.64.0.0/16
    #[arg(long, value_name = "CIDR")]
    subnet: String,
    /// Prefix length of each host's part [default: 24, for 253 tasks]
    #[arg(long = "host_prefix", alias = "host-prefix", value_name = "BITS")]
    host_prefix: Option<u8>,
    /// MTU of the tasks' interfaces [default: 50 less than each host's]
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u16>,
    /// UDP port of its VXLAN packets, from 1024 [default: 4789]
    #[arg(long)]
    port: Option<u16>,
}

const NETWORK_COLUMNS: [TableColumn; 7] = [
    ("NAME", |it| text(it, "name").to_owned()),
    ("TEAM", |it| text(it, "team").to_owned()),
    ("SUBNET", |it| text(it, "subnet").to_owned()),
    ("HOSTS", |it| format!("{}/{}", it["hosts"], it["max_hosts"])),
    ("READY", ready_agents),
    ("PORT", |network| {
        network["port"]
            .as_u64()
            .unwrap_or(USUAL_PORT.into())
            .to_string()
    }),
    ("PROBLEM", |it| text(it, "problem").to_owned()),
];

const AGENT_COLUMNS: [TableColumn; 6] = [
    ("AGENT", |it| text(it, "id").to_owned()),
    ("ADDRESS", |it| text(it, "address").to_owned()),
    ("SUBNET", |it| text(it, "subnet").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("HOST", |agent| text(agent, "host_name").to_owned()),
    ("PROBLEM", |it| text(it, "problem").to_owned()),
];

pub(crate) fn ready_agents(network: &Value) -> String {
    let counts = ["ready", "pending", "failed"].map(|it| network[it].as_u64().unwrap_or(0));
    format!("{} of {} agents", counts[0], counts.iter().sum::<u64>())
}

/// Runs a `tepui network` subcommand.
pub(crate) async fn run(context: &Context, options: NetworkOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        NetworkCommand::List => {
            let list = api.master(PATH, &[]).await?;
            match rows(&list, "networks") {
                networks @ [_, ..] if !context.json => {
                    output::print_text_table(networks, &NETWORK_COLUMNS)?
                }
                _ => output::print_result(
                    context,
                    &list["networks"],
                    "no networks; add one with `tepui network create`",
                )?,
            }
        }
        NetworkCommand::Show { name } => {
            let network = api.master(PATH, &[("name", &name)]).await?;
            output::print_result(context, &network, &summary(&network))?;
            if !context.json {
                let names = crate::host_names::HostNames::fetch(context).await;
                let mut agents = rows(&network, "agents").to_vec();
                for agent in &mut agents {
                    agent["host_name"] = names.get(text(agent, "address")).into();
                }
                output::print_text_table(&agents, &AGENT_COLUMNS)?;
            }
        }
        NetworkCommand::Create(options) => create(context, &api, options).await?,
        NetworkCommand::Remove { name } => {
            confirm::prompt(
                context,
                Impact::Normal,
                &format!("Remove the network {name}?"),
            )?;
            let named = json!({ "name": name });
            api.post(UPDATE_PATH, &json!({ "remove": named })).await?;
            output::print_result(context, &named, &format!("removed the network {name}"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn summary(network: &Value) -> String {
    let (name, subnet) = (text(network, "name"), text(network, "subnet"));
    format!(
        "{name} ({subnet}) is ready on {}; its traffic is not encrypted",
        ready_agents(network)
    )
}

async fn create(context: &Context, api: &Api, options: CreateOptions) -> Result<()> {
    let CreateOptions {
        name,
        subnet,
        host_prefix,
        mtu,
        port,
    } = options;
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Create the network {name}?"),
    )?;
    let mut new = json!({"name": name, "subnet": subnet, "host_prefix": host_prefix, "mtu": mtu});
    // Older masters refuse the field.
    if let Some(port) = port {
        new["port"] = port.into();
    }
    api.post(UPDATE_PATH, &json!({ "create": new })).await?;
    let network = wait_for_agents(api, &name).await?;
    output::print_result(context, &network, &summary(&network))
}

/// Returns a network once the agents have reported on it, and warns if one is not on it.
pub(crate) async fn wait_for_agents(api: &Api, name: &str) -> Result<Value> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let network = loop {
        let network = api.master(PATH, &[("name", name)]).await?;
        if network["pending"] == 0 || Instant::now() >= deadline {
            break network;
        }
        sleep(POLL_INTERVAL).await;
    };
    if let Some(problem) = network["problem"].as_str() {
        let problem = problem.replace(char::is_control, " ");
        eprintln!(
            "tepui: warning: an agent is not on the network: {problem}; see `tepui network show {name}`"
        );
    }
    Ok(network)
}
