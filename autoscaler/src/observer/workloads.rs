//! Reads what the built-in schedulers run and wait for, and what other frameworks have requested or put
//! into their label.

use super::get;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_autoscaler_machine::{Amounts, Observation};
use tepui_model::{role, truncate::truncate_str};
use tepui_operator_api::{Api, Error, text};
use tepui_workload::{
    constraint::Constraint,
    demand::{DEMAND_LABEL, DemandReport, StatedDemand, WorkloadDemand},
};

/// How long one scheduler can delay a decision.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits on what frameworks can add to the status.
const MAX_WARNINGS: usize = 20;
const MAX_WARNING_BYTES: usize = 400;
const MAX_NAME_BYTES: usize = 200;

#[derive(Deserialize)]
struct Gateway {
    services: Vec<Scheduler>,
}

#[derive(Deserialize)]
struct Scheduler {
    name: String,
    kind: String,
    available: bool,
}

/// Adds the workloads to `observation`, and a warning for each framework that cannot be read.
pub(crate) async fn read_workloads(api: &Api, observation: &mut Observation) -> Result<()> {
    let (mut gateway, mut stated, frameworks) = tokio::try_join!(
        get::<Gateway>(api, "/tepui/v1/gateway", &[]),
        read_stated(api),
        async {
            let call = json!({"type": "GET_FRAMEWORKS"});
            let response = api.request("POST", "/api/v1", &[], &call).await;
            response.context("GET_FRAMEWORKS")
        }
    )?;
    gateway.services.retain(|it| it.kind != "other");
    let reads: Vec<_> = gateway.services.iter().map(|it| ask(api, it)).collect();
    let names = gateway.services.iter().map(|it| it.name.as_str());
    let mut reports: Vec<_> = names.zip(join_all(reads).await).collect();

    let frameworks = frameworks["get_frameworks"]["frameworks"].as_array();
    for framework in frameworks.into_iter().flatten() {
        if framework["connected"] == true && framework["active"] == true {
            let info = &framework["framework_info"];
            let demand = match stated.frameworks.remove(text(&info["id"], "value")) {
                Some(workloads) => {
                    let checked = workloads
                        .into_iter()
                        .map(|demand| check_foreign(demand, info));
                    checked.collect::<Result<_>>().context("REQUEST")
                }
                None => labeled_demand(info)
                    .map(Vec::from_iter)
                    .with_context(|| format!("label {DEMAND_LABEL}")),
            };
            reports.push((text(info, "name"), demand));
        }
    }
    for (name, report) in reports {
        match report {
            Ok(workloads) => observation.workloads.extend(workloads),
            Err(_) if observation.warnings.len() >= MAX_WARNINGS => {}
            Err(error) => {
                let name = truncate_str(name, MAX_NAME_BYTES);
                let warning = format!("the demand of framework {name:?} is unknown: {error:#}");
                let warning = truncate_str(&warning, MAX_WARNING_BYTES);
                observation
                    .warnings
                    .push(warning.replace(char::is_control, " "));
            }
        }
    }
    Ok(())
}

async fn read_stated(api: &Api) -> Result<StatedDemand> {
    let stated = get(api, "/tepui/v1/demand", &[]).await;
    stated.or_else(|error| match error.downcast_ref() {
        // A master of release 0.2.0 or earlier.
        Some(Error::Refused { status, .. }) if *status == 404 => Ok(StatedDemand::default()),
        _ => Err(error),
    })
}

async fn ask(api: &Api, scheduler: &Scheduler) -> Result<Vec<WorkloadDemand>> {
    ensure!(scheduler.available, "it is not connected to the masters");
    let api = api.service(&scheduler.name);
    let read = get::<DemandReport>(&api, "/tepui/v1/demand", &[]);
    let error = match tokio::time::timeout(SCHEDULER_TIMEOUT, read).await {
        Ok(Ok(report)) => return Ok(report.workloads),
        Ok(Err(error)) => error,
        Err(_) => bail!("it did not respond within {SCHEDULER_TIMEOUT:?}"),
    };
    Err(match error.downcast_ref() {
        Some(Error::Refused { status, .. }) if *status == 403 => anyhow!(
            "access is denied; add the autoscaler's principal to the masters' --operators, or \
             give it an account of the same name on the scheduler"
        ),
        Some(Error::Refused { status, .. }) if *status == 404 => {
            anyhow!("it does not serve /tepui/v1/demand; upgrade it")
        }
        _ => error,
    })
}

/// Returns the pending instances that a `FrameworkInfo` announces.
fn labeled_demand(info: &Value) -> Result<Option<WorkloadDemand>> {
    let mut labels = info["labels"]["labels"].as_array().into_iter().flatten();
    let Some(label) = labels.find(|it| it["key"] == DEMAND_LABEL) else {
        return Ok(None);
    };
    let value = text(label, "value");
    // Serde would also accept an array of the fields.
    ensure!(
        value.trim_start().starts_with('{'),
        "expected a JSON object"
    );
    let demand: WorkloadDemand = serde_json::from_str(value)?;
    if demand.pending == 0 {
        return Ok(None);
    }
    check_foreign(demand, info).map(Some)
}

/// Checks and completes the demand of a framework that is not built in.
fn check_foreign(mut demand: WorkloadDemand, info: &Value) -> Result<WorkloadDemand> {
    let roles: Vec<&str> = match info["roles"].as_array() {
        Some(roles) => roles.iter().filter_map(Value::as_str).collect(),
        None => vec![info["role"].as_str().unwrap_or("*")],
    };
    if demand.role.is_empty() {
        demand.role = roles.first().copied().unwrap_or("*").to_owned();
    }
    ensure!(
        roles.contains(&demand.role.as_str()),
        "role: expected one of the framework's roles"
    );
    validate_demand(&demand)?;
    let name = Some(demand.name.as_str()).filter(|it| !it.is_empty());
    let name = truncate_str(name.unwrap_or(text(info, "name")), MAX_NAME_BYTES);
    demand.name = name.replace(char::is_control, " ");
    // Any framework can state demand, so it must not make other tasks look movable.
    demand.placed.clear();
    Ok(demand)
}

/// Checks demand that a person wrote. An error starts with the name of the field.
pub(crate) fn validate_demand(demand: &WorkloadDemand) -> Result<()> {
    let amounts = [demand.cpus, demand.mem, demand.disk, demand.gpus];
    for (name, amount) in Amounts::NAMES.iter().zip(amounts) {
        let is_valid = (0.0..=1e12).contains(&amount);
        ensure!(is_valid, "{name}: expected a number from 0 to 10^12");
    }
    ensure!(
        demand.cpus >= 0.001 || demand.mem >= 0.001,
        "cpus and mem: at least one of them must be positive"
    );
    if demand.role != "*" {
        role::validate(&demand.role).context("role")?;
    }
    for (index, constraint) in demand.constraints.iter().enumerate() {
        Constraint::parse_untrusted(constraint)
            .map_err(|error| anyhow!("constraints[{index}]: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(label: &str) -> Result<Option<WorkloadDemand>> {
        let labels = json!({"labels": [{"key": DEMAND_LABEL, "value": label}]});
        labeled_demand(&json!({"name": "spark", "roles": ["etl"], "labels": labels}))
    }

    #[test]
    fn a_label_gives_only_pending_demand() {
        let demand = parse(r#"{"cpus": 1, "pending": 2, "placed": ["a"], "on_drain": "moves"}"#);
        let demand = demand.unwrap().unwrap();
        assert_eq!((&*demand.name, &*demand.role), ("spark", "etl"));
        assert_eq!((demand.pending, demand.placed.len()), (2, 0));
        assert_eq!(parse(r#"{"cpus": 1, "placed": ["a"]}"#).unwrap(), None);
    }

    #[test]
    fn invalid_labels_are_explained() {
        for (label, expected) in [
            ("[]", "expected a JSON object"),
            (r#"{"pending": -1}"#, "expected u32"),
            (r#"{"pending": 1, "cpu": 1}"#, "cpus and mem:"),
            (r#"{"pending": 1, "cpus": 1, "mem": -1}"#, "mem:"),
            (r#"{"pending": 1, "cpus": 1, "role": "web"}"#, "role:"),
            (
                r#"{"pending": 1, "cpus": 1, "constraints": [["a"]]}"#,
                "constraints[0]:",
            ),
        ] {
            let error = format!("{:#}", parse(label).unwrap_err());
            assert!(error.contains(expected), "{label}: {error}");
        }
    }
}
