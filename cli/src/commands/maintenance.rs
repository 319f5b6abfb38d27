//! `tepui maintenance`: when machines are to be away, and which are.
//!
//! Frameworks are asked to leave machines whose window is near; `tepui agent drain` does not ask.

use crate::{
    Context,
    confirm::{self, Deed},
    time_format, ids,
    lists::{
        columns::AGENTS,
        pages::{Question, quoted},
    },
    output::{self, Column},
    exit_code::Kind,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, text};

/// Options of `tepui maintenance`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List windows, and what became of their machines
    #[command(visible_aliases = ["ls", "show"])]
    List,
    /// Plan a window in which machines are away
    Schedule {
        #[command(flatten)]
        machines: Machines,
        /// When it begins: 22:00, "2026-12-24 22:00", 2026-12-24T22:00:00Z; now unless said
        #[arg(long, visible_alias = "at", value_name = "TIME")]
        start: Option<String>,
        /// How long it lasts: 2h, 1h30m; open when not given
        #[arg(long, visible_alias = "for", value_name = "TIME", value_parser = time_format::duration)]
        duration: Option<Duration>,
    },
    /// Take machines out of their windows
    Cancel(Machines),
    /// Begin: the machines' agents are shut down, and are not let in again before `up`
    #[command(visible_alias = "start")]
    Down(Machines),
    /// End: the machines' agents may come back
    #[command(visible_alias = "stop")]
    Up(Machines),
}

#[derive(Debug, clap::Args)]
struct Machines {
    /// Agents on the machines: their hosts, or ids; a machine that has none: HOST/IP
    #[arg(required = true)]
    agents: Vec<String>,
}

const COLUMNS: &[Column] = &[
    ("HOST", |it| text(it, "hostname").to_owned()),
    ("IP", |it| text(it, "ip").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("FROM", |it| {
        it["from"].as_f64().map_or(String::new(), time_format::local)
    }),
    ("TO", |it| {
        it["to"].as_f64().map_or(String::new(), time_format::local)
    }),
];

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        Command::List => {
            let none = "no maintenance is planned; `tepui maintenance schedule HOST` plans some";
            output::print_or(context, &rows(&api).await?, COLUMNS, none)?;
        }
        Command::Schedule {
            machines,
            start,
            duration,
        } => {
            let machines = machines.find(&api).await?;
            let now = time_format::now();
            let at = start.map_or(Ok(now), |it| time_format::read(&it, now));
            let at = at.map_err(|it| Kind::Usage.error(format!("--start {it}")))?;
            let mut window = json!({ "start": nanoseconds(at) });
            if let Some(length) = duration {
                window["duration"] = nanoseconds(length.as_secs_f64());
            }
            let question = format!("Plan {} away from {}?", names(&machines), time_format::local(at));
            confirm::ask(context, Deed::Usual, &question)?;
            let mut schedule = without(schedule(&api).await?, &machines);
            schedule.push(json!({ "machine_ids": machines, "unavailability": window }));
            update(&api, schedule).await?;
            tell(context, &machines, "is planned away")?;
        }
        Command::Cancel(machines) => {
            let machines = machines.find(&api).await?;
            let question = format!("Take {} out of maintenance?", names(&machines));
            confirm::ask(context, Deed::Usual, &question)?;
            update(&api, without(schedule(&api).await?, &machines)).await?;
            tell(context, &machines, "is not planned away any more")?;
        }
        Command::Down(machines) => {
            let machines = machines.find(&api).await?;
            let question = format!("Shut down the agents of {}?", names(&machines));
            confirm::ask(context, Deed::Final, &question)?;
            let order = json!({ "machines": machines });
            api.call("START_MAINTENANCE", order).await?;
            tell(context, &machines, "is down")?;
        }
        Command::Up(machines) => {
            let machines = machines.find(&api).await?;
            let question = format!("Let {} come back?", names(&machines));
            confirm::ask(context, Deed::Usual, &question)?;
            let order = json!({ "machines": machines });
            api.call("STOP_MAINTENANCE", order).await?;
            tell(context, &machines, "is up")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Machines {
    /// As the master knows machines: by host and address.
    async fn find(&self, api: &Api) -> Result<Vec<Value>> {
        let mut machines = Vec::new();
        for wanted in &self.agents {
            // Several agents of a host are on one machine.
            let on_host = Question {
                path: AGENTS.path,
                filter: format!("host={}", quoted(wanted)),
                columns: "host,address".into(),
                ..Question::default()
            };
            let mut found: Vec<Value> = on_host.rows(api).await?.iter().map(machine).collect();
            if found.is_empty() {
                found.push(match wanted.split_once('/') {
                    Some((host, ip)) => json!({ "hostname": host, "ip": ip }),
                    None => machine(&ids::find(api, &AGENTS, wanted).await?),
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

/// That an agent runs on.
fn machine(agent: &Value) -> Value {
    let address = text(agent, "address");
    let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
    json!({ "hostname": agent["host"], "ip": ip.trim_matches(['[', ']']) })
}

fn names(machines: &[Value]) -> String {
    let names = machines.iter().map(|it| text(it, "hostname"));
    names.collect::<Vec<_>>().join(", ")
}

fn tell(context: &Context, machines: &[Value], what: &str) -> Result<()> {
    let answer = json!({ "machines": machines });
    let sentences = machines
        .iter()
        .map(|it| format!("{} {what}", text(it, "hostname")));
    let sentences: Vec<_> = sentences.collect();
    output::tell_answer(context, &answer, &sentences.join("\n"))
}

fn nanoseconds(seconds: f64) -> Value {
    json!({ "nanoseconds": (seconds * 1e9) as i64 })
}

fn seconds(time: &Value) -> Option<f64> {
    Some(time["nanoseconds"].as_f64()? / 1e9)
}

/// The windows that are planned.
async fn schedule(api: &Api) -> Result<Vec<Value>> {
    let mut answer = api.call("GET_MAINTENANCE_SCHEDULE", Value::Null).await?;
    match answer["get_maintenance_schedule"]["schedule"]["windows"].take() {
        Value::Array(windows) => Ok(windows),
        _ => Ok(Vec::new()),
    }
}

async fn update(api: &Api, windows: Vec<Value>) -> Result<()> {
    let order = json!({ "schedule": { "windows": windows } });
    api.call("UPDATE_MAINTENANCE_SCHEDULE", order).await?;
    Ok(())
}

/// What is left of windows when machines are taken out of them.
fn without(windows: Vec<Value>, machines: &[Value]) -> Vec<Value> {
    let left = windows.into_iter().filter_map(|mut window| {
        let all = window["machine_ids"].as_array_mut()?;
        all.retain(|it| !machines.contains(it));
        (!all.is_empty()).then_some(window)
    });
    left.collect()
}

/// A row for each machine that is planned away, draining or down.
async fn rows(api: &Api) -> Result<Vec<Value>> {
    let windows = schedule(api).await?;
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
        let from = seconds(&time["start"]);
        let to = from.zip(seconds(&time["duration"])).map(|(at, it)| at + it);
        for machine in window["machine_ids"].as_array().into_iter().flatten() {
            let mut row = machine.clone();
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
    fn windows_without_machines_go() {
        let agent = json!({ "host": "a", "address": "[::1]:5051" });
        let (one, other) = (
            machine(&agent),
            json!({ "hostname": "b", "ip": "10.0.0.2" }),
        );
        assert_eq!(one, json!({ "hostname": "a", "ip": "::1" }));
        let window = |machines: &[&Value]| json!({ "machine_ids": machines, "unavailability": {} });
        let windows = vec![window(&[&one]), window(&[&one, &other])];
        assert_eq!(without(windows, &[one]), vec![window(&[&other])]);
    }
}
