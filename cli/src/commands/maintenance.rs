//! `tepui maintenance`: manages the Mesos maintenance schedule and the state of hosts under
//! maintenance.
//!
//! Frameworks are asked to vacate hosts that have an upcoming window. `tepui agent drain`, by
//! contrast, kills tasks without asking.

use crate::{
    Context,
    commands::volume::{self, notice::Stranding},
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::{
        columns::AGENTS,
        pages::{ListQuery, quote_value},
    },
    output::{self, TableColumn},
    time_format,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, text};

/// Options of `tepui maintenance`.
#[derive(Debug, clap::Args)]
pub(crate) struct MaintenanceOptions {
    #[command(subcommand)]
    command: MaintenanceCommand,
}

#[derive(Debug, Subcommand)]
enum MaintenanceCommand {
    /// List maintenance windows and the state of their hosts
    #[command(visible_aliases = ["ls", "show"])]
    List,
    /// Schedule a maintenance window for hosts
    Schedule {
        #[command(flatten)]
        machines: HostArgs,
        /// Start of the window: 22:00, "2026-12-24 22:00" or 2026-12-24T22:00:00Z (default: now)
        #[arg(long, visible_alias = "at", value_name = "TIME")]
        start: Option<String>,
        /// Length of the window, such as 2h or 1h30m (default: open-ended)
        #[arg(long, visible_alias = "for", value_name = "TIME", value_parser = time_format::parse_duration)]
        duration: Option<Duration>,
    },
    /// Remove hosts from the maintenance schedule
    Cancel(HostArgs),
    /// Start maintenance: shut down the hosts' agents and reject them until `up`
    #[command(visible_alias = "start")]
    Down(HostArgs),
    /// End maintenance: allow the hosts' agents to register again
    #[command(visible_alias = "stop")]
    Up(HostArgs),
}

#[derive(Debug, clap::Args)]
struct HostArgs {
    /// Names of hosts, hostnames or agent IDs; use HOST/IP for a host that has no agent
    #[arg(required = true)]
    agents: Vec<String>,
}

const COLUMNS: &[TableColumn] = &[
    ("HOST", |row| {
        let name = row["host_name"].as_str();
        name.unwrap_or(text(row, "hostname")).to_owned()
    }),
    ("IP", |it| text(it, "ip").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("FROM", |it| {
        it["from"]
            .as_f64()
            .map_or(String::new(), time_format::format_local)
    }),
    ("TO", |it| {
        it["to"]
            .as_f64()
            .map_or(String::new(), time_format::format_local)
    }),
];

/// Runs a `tepui maintenance` subcommand.
pub(crate) async fn run(context: &Context, options: MaintenanceOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let hosts = JoinedHosts::fetch(&api).await;
    match options.command {
        MaintenanceCommand::List => {
            let empty_message =
                "no maintenance is scheduled; add a window with `tepui maintenance schedule HOST`";
            output::print_table_or(
                context,
                &schedule_rows(&api, &hosts).await?,
                COLUMNS,
                empty_message,
            )?;
        }
        MaintenanceCommand::Schedule {
            machines,
            start,
            duration,
        } => {
            let machines = machines.resolve(&api, &hosts).await?;
            let now = time_format::now();
            let at = start.map_or(Ok(now), |it| time_format::parse_time(&it, now));
            let at = at.map_err(|it| FailureKind::Usage.error(format!("--start {it}")))?;
            let mut window = json!({ "start": to_time_info(at) });
            if let Some(length) = duration {
                window["duration"] = to_time_info(length.as_secs_f64());
            }
            let question = format!(
                "Schedule maintenance for {} starting at {}?",
                hosts.display(&machines),
                time_format::format_local(at)
            );
            confirm::prompt(context, Impact::Normal, &question)?;
            let mut schedule = remove_machines(get_schedule(&api).await?, &machines);
            schedule.push(json!({ "machine_ids": machines, "unavailability": window }));
            update_schedule(&api, schedule).await?;
            print_result(context, &hosts, &machines, "is scheduled for maintenance")?;
        }
        MaintenanceCommand::Cancel(machines) => {
            let machines = machines.resolve(&api, &hosts).await?;
            let question = format!("Cancel the maintenance of {}?", hosts.display(&machines));
            confirm::prompt(context, Impact::Normal, &question)?;
            update_schedule(&api, remove_machines(get_schedule(&api).await?, &machines)).await?;
            print_result(
                context,
                &hosts,
                &machines,
                "is no longer scheduled for maintenance",
            )?;
        }
        MaintenanceCommand::Down(machines) => {
            let machines = machines.resolve(&api, &hosts).await?;
            let names: Vec<&str> = machines
                .iter()
                .map(|machine| text(machine, "hostname"))
                .collect();
            volume::notice::print_stranded(context, &names, Stranding::UntilReturn).await;
            let question = format!("Shut down the agents on {}?", hosts.display(&machines));
            confirm::prompt(context, Impact::Irreversible, &question)?;
            let request = json!({ "machines": machines });
            api.call("START_MAINTENANCE", request).await?;
            print_result(context, &hosts, &machines, "is down")?;
        }
        MaintenanceCommand::Up(machines) => {
            let machines = machines.resolve(&api, &hosts).await?;
            let question = format!("End the maintenance of {}?", hosts.display(&machines));
            confirm::prompt(context, Impact::Normal, &question)?;
            let request = json!({ "machines": machines });
            api.call("STOP_MAINTENANCE", request).await?;
            print_result(context, &hosts, &machines, "is up")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl HostArgs {
    /// Resolves the arguments to Mesos machine IDs (hostname and IP address).
    async fn resolve(&self, api: &Api, hosts: &JoinedHosts) -> Result<Vec<Value>> {
        let mut machines = Vec::new();
        for name_or_id in &self.agents {
            // Look up by hostname first, because several agents can share one host.
            let query = ListQuery {
                path: AGENTS.path,
                filter: format!("host={}", quote_value(name_or_id)),
                columns: "host,address".into(),
                ..ListQuery::default()
            };
            let mut found: Vec<Value> =
                query.fetch_all(api).await?.iter().map(machine_id).collect();
            if found.is_empty() {
                found = hosts.scheduled_machines(api, name_or_id).await?;
            }
            if found.is_empty() {
                found.push(match name_or_id.split_once('/') {
                    Some((host, ip)) => json!({ "hostname": host, "ip": ip }),
                    None => machine_id(&ids::resolve(api, &AGENTS, name_or_id).await?),
                });
            }
            for machine in found {
                if !machines.contains(&machine) {
                    machines.push(machine);
                }
            }
        }
        Ok(machines)
    }
}

/// Returns the Mesos machine ID of the host that an agent runs on.
fn machine_id(agent: &Value) -> Value {
    let address = text(agent, "address");
    let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
    json!({ "hostname": agent["host"], "ip": ip.trim_matches(['[', ']']) })
}

/// The hosts that have joined. They outlast the agents, which a machine that is down does not have.
struct JoinedHosts(Vec<Value>);

impl JoinedHosts {
    /// There are none for a caller that may not list them.
    async fn fetch(api: &Api) -> JoinedHosts {
        let response = api.master("/tepui/v1/hosts", &[]).await;
        JoinedHosts(super::rows(&response.unwrap_or_default(), "hosts").to_vec())
    }

    fn name_of(&self, machine: &Value) -> Option<&str> {
        let host = self
            .0
            .iter()
            .find(|host| host["address"] == machine["ip"])?;
        host["name"].as_str()
    }

    /// Returns the names of machines for a message.
    fn display(&self, machines: &[Value]) -> String {
        let names = machines
            .iter()
            .map(|machine| self.name_of(machine).unwrap_or(text(machine, "hostname")));
        names.collect::<Vec<_>>().join(", ")
    }

    /// Returns the machines of the schedule that are on the host of this name.
    async fn scheduled_machines(&self, api: &Api, name: &str) -> Result<Vec<Value>> {
        let windows = get_schedule(api).await?;
        let machines = windows
            .iter()
            .flat_map(|window| super::rows(window, "machine_ids"));
        let named = machines.filter(|machine| {
            self.name_of(machine) == Some(name)
                || machine["hostname"] == name
                || machine["ip"] == name
        });
        Ok(named.cloned().collect())
    }
}

fn print_result(
    context: &Context,
    hosts: &JoinedHosts,
    machines: &[Value],
    outcome: &str,
) -> Result<()> {
    let result = json!({ "machines": machines });
    let messages = machines
        .chunks(1)
        .map(|machine| format!("{} {outcome}", hosts.display(machine)));
    let messages: Vec<_> = messages.collect();
    output::print_result(context, &result, &messages.join("\n"))
}

fn to_time_info(seconds: f64) -> Value {
    json!({ "nanoseconds": (seconds * 1e9) as i64 })
}

fn from_time_info(time: &Value) -> Option<f64> {
    Some(time["nanoseconds"].as_f64()? / 1e9)
}

/// Returns the scheduled maintenance windows.
async fn get_schedule(api: &Api) -> Result<Vec<Value>> {
    let mut response = api.call("GET_MAINTENANCE_SCHEDULE", Value::Null).await?;
    match response["get_maintenance_schedule"]["schedule"]["windows"].take() {
        Value::Array(windows) => Ok(windows),
        _ => Ok(Vec::new()),
    }
}

async fn update_schedule(api: &Api, windows: Vec<Value>) -> Result<()> {
    let request = json!({ "schedule": { "windows": windows } });
    api.call("UPDATE_MAINTENANCE_SCHEDULE", request).await?;
    Ok(())
}

/// Removes `machines` from the windows, and drops windows that become empty.
fn remove_machines(windows: Vec<Value>, machines: &[Value]) -> Vec<Value> {
    let remaining = windows.into_iter().filter_map(|mut window| {
        let machine_ids = window["machine_ids"].as_array_mut()?;
        machine_ids.retain(|it| !machines.contains(it));
        (!machine_ids.is_empty()).then_some(window)
    });
    remaining.collect()
}

/// Returns one row per host in the schedule, with the state `planned`, `draining` or `down`.
async fn schedule_rows(api: &Api, hosts: &JoinedHosts) -> Result<Vec<Value>> {
    let windows = get_schedule(api).await?;
    let mut status = api.call("GET_MAINTENANCE_STATUS", Value::Null).await?;
    let status = status["get_maintenance_status"]["status"].take();
    let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
    let (down, draining) = (list("down_machines"), list("draining_machines"));
    let state = |machine: &Value| match () {
        () if down.contains(machine) => "down",
        () if draining.iter().any(|it| it["id"] == *machine) => "draining",
        () => "planned",
    };
    let mut rows = Vec::new();
    for window in &windows {
        let time = &window["unavailability"];
        let from = from_time_info(&time["start"]);
        let to = from
            .zip(from_time_info(&time["duration"]))
            .map(|(at, it)| at + it);
        for machine in window["machine_ids"].as_array().into_iter().flatten() {
            let mut row = machine.clone();
            if let Some(name) = hosts.name_of(machine) {
                row["host_name"] = name.into();
            }
            row["state"] = state(machine).into();
            for (name, at) in [("from", from), ("to", to)] {
                if let Some(at) = at {
                    row[name] = at.into();
                }
            }
            rows.push(row);
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_last_machine_drops_window() {
        let agent = json!({ "host": "a", "address": "[::1]:5051" });
        let (first, second) = (
            machine_id(&agent),
            json!({ "hostname": "b", "ip": "10.0.0.2" }),
        );
        assert_eq!(first, json!({ "hostname": "a", "ip": "::1" }));
        let window = |machines: &[&Value]| json!({ "machine_ids": machines, "unavailability": {} });
        let windows = vec![window(&[&first]), window(&[&first, &second])];
        assert_eq!(remove_machines(windows, &[first]), vec![window(&[&second])]);
    }
}
