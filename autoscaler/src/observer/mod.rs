//! Reads an [`Observation`] from the masters and the schedulers.

mod agents;
mod maintenance;
mod workloads;

pub(crate) use agents::capacity;
pub(crate) use workloads::{read_workloads, validate_demand};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_archive::api::{STATUS_PATH, Status};
use tepui_autoscaler_machine::{AgentState, Amounts, Observation, Quota};
use tepui_operator_api::{Api, Error, StatusCode, error_for_status, is_stale};

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns an observation without workloads. [`read_workloads`] adds them.
pub(crate) async fn read_agents_and_quotas(api: &Api) -> Result<Observation> {
    let hosts = maintenance::read_unavailable_hosts(api);
    let (mut agents, quotas, hosts, region) = tokio::try_join!(
        agents::read_agents(api),
        read_quotas(api),
        hosts,
        read_region(api)
    )?;
    for agent in agents
        .iter_mut()
        .filter(|it| it.state == AgentState::Active)
    {
        if hosts.contains(&agent.fields.hostname.to_lowercase()) {
            agent.state = AgentState::Deactivated;
        }
    }
    // After the agents, so that a drained one's last outputs are seen.
    let unsent = read_agents_with_unsent_outputs(api).await?;
    for agent in &mut agents {
        agent.has_unsent_outputs = unsent.contains(&agent.id);
    }
    Ok(Observation {
        agents,
        region,
        quotas,
        ..Observation::default()
    })
}

/// Reads a JSON endpoint, and rejects the response of a master that has no leader.
async fn get<T: DeserializeOwned>(api: &Api, path: &str, query: &[(&str, &str)]) -> Result<T> {
    let response = api.read(path, query, "application/json", READ_TIMEOUT);
    let response = response.await?;
    ensure!(!is_stale(&response), "the masters have no leader");
    let context = format!("{path} returned {}", response.status());
    let body = error_for_status(response).await.context(context)?.bytes();
    serde_json::from_slice(&body.await?).with_context(|| format!("invalid response of {path}"))
}

async fn read_agents_with_unsent_outputs(api: &Api) -> Result<BTreeSet<String>> {
    let status = match api.master(STATUS_PATH, &[]).await {
        // A master of an earlier release has no archive.
        Err(Error::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => return Ok(BTreeSet::new()),
        response => Status::deserialize(response.context(STATUS_PATH)?)?,
    };
    let agents = status
        .agents
        .into_iter()
        .filter(|agent| agent.unsent_outputs > 0);
    Ok(agents.map(|agent| agent.id).collect())
}

async fn read_region(api: &Api) -> Result<Option<String>> {
    let call = json!({"type": "GET_MASTER"});
    let response = api.request("POST", "/api/v1", &[], &call).await;
    let domain = &response.context("GET_MASTER")?["get_master"]["master_info"]["domain"];
    let region = domain["fault_domain"]["region"]["name"].as_str();
    Ok(region.map(str::to_owned))
}

async fn read_quotas(api: &Api) -> Result<Vec<Quota>> {
    #[derive(Deserialize)]
    struct Roles {
        roles: Vec<Role>,
    }
    #[derive(Deserialize)]
    struct Role {
        name: String,
        quota: RoleQuota,
    }
    #[derive(Deserialize)]
    struct RoleQuota {
        guarantee: BTreeMap<String, f64>,
        limit: BTreeMap<String, f64>,
        consumed: BTreeMap<String, f64>,
    }
    let amounts = |values: &BTreeMap<String, f64>, default: f64| {
        amounts_by_name(|name| values.get(name).copied().unwrap_or(default))
    };
    let mut roles = get::<Roles>(api, "/roles", &[]).await?.roles;
    roles.retain(|it| !it.quota.guarantee.is_empty() || !it.quota.limit.is_empty());
    let quotas = roles.into_iter().map(|Role { name, quota }| Quota {
        role: name,
        guarantee: amounts(&quota.guarantee, 0.0),
        limit: amounts(&quota.limit, f64::INFINITY),
        consumed: amounts(&quota.consumed, 0.0),
    });
    Ok(quotas.collect())
}

fn amounts_by_name(amount: impl Fn(&str) -> f64) -> Amounts {
    let [cpus, mem, disk, gpus] = Amounts::NAMES.map(amount);
    Amounts::new(cpus, mem, disk, gpus)
}
