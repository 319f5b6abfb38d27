//! `tepui explain --gpus`: which hosts have the GPUs that a task asks for.

use crate::{
    Context, host_names,
    lists::{columns::AGENTS, pages::ListQuery},
    output,
};
use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{SocketAddr, UdpSocket},
};
use tepui_workload::{
    constraint::{AgentFields, ConstraintTracker},
    hardware::{GPU_MEMORY_ATTRIBUTE, GPU_MODEL_ATTRIBUTE, HardwareNeeds},
};

/// The options that choose a kind of GPU.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct GpuKind {
    /// Words of the GPUs' model, such as A100 or 'L4|T4'
    #[arg(long, value_name = "MODEL")]
    gpu_model: Option<String>,
    /// Least memory of each GPU, in megabytes or with a unit such as 40G
    #[arg(long, value_name = "SIZE", value_parser = crate::sizes::parse_megabytes)]
    gpu_memory: Option<f64>,
}

/// An agent, as far as its size matters.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    #[serde(skip)]
    name: String,
    address: String,
    state: String,
    pub(crate) cpus_total: f64,
    gpus_total: f64,
    gpus_used: f64,
    conditions: Vec<String>,
    attributes: BTreeMap<String, String>,
}

impl GpuKind {
    pub(crate) fn needs(&self) -> HardwareNeeds {
        HardwareNeeds {
            gpu_model: self.gpu_model.clone(),
            gpu_memory: self.gpu_memory.map(|megabytes| megabytes.ceil() as u32),
            ..HardwareNeeds::default()
        }
    }
}

impl Host {
    /// Returns whether its GPUs are of the kind that is needed, if any is.
    pub(crate) fn suits(&self, needs: &HardwareNeeds) -> bool {
        let fields = AgentFields {
            attributes: self.attributes.clone(),
            ..AgentFields::default()
        };
        let tracker = ConstraintTracker::new(&needs.constraints().collect::<Vec<_>>());
        tracker.is_ok_and(|tracker| tracker.first_violated(&fields).is_none())
    }

    /// Only a computer's own addresses can be bound. Nothing is sent.
    pub(crate) fn is_this_computer(&self) -> bool {
        let address = self.address.parse::<SocketAddr>();
        address.is_ok_and(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    fn verdict(&self, needs: &HardwareNeeds) -> &str {
        if !self.suits(needs) {
            "another kind"
        } else if self.state != "active" {
            &self.state
        } else if self.conditions.iter().any(|name| name == "gpu_fault") {
            "has a faulty GPU"
        } else if self.gpus_used >= self.gpus_total {
            "all in use"
        } else {
            "available"
        }
    }
}

pub(crate) async fn fetch(context: &Context) -> Result<Vec<Host>> {
    let query = ListQuery {
        columns:
            "host,host_name,address,state,cpus_total,gpus_total,gpus_used,conditions,attributes"
                .into(),
        path: AGENTS.path,
        filter: AGENTS.live_filter.to_owned(),
        sort: String::new(),
        extra_params: Vec::new(),
        is_from_flags: false,
    };
    let read = |row: &Value| {
        let mut host = Host::deserialize(row)?;
        host_names::of_row(row).clone_into(&mut host.name);
        Ok(host)
    };
    query
        .fetch_all(&context.api()?)
        .await?
        .iter()
        .map(read)
        .collect()
}

/// Lists the hosts with GPUs, first those that have what is needed.
pub(crate) async fn explain(context: &Context, needs: &HardwareNeeds) -> Result<()> {
    const COLUMNS: [output::TableColumn; 5] = [
        ("HOST", |row| {
            tepui_operator_api::text(row, "host").to_owned()
        }),
        ("MODEL", |row| {
            row["model"].as_str().unwrap_or("unknown").to_owned()
        }),
        ("MEMORY (MB)", |row| {
            row["memory"]
                .as_u64()
                .map_or("unknown".to_owned(), |size| size.to_string())
        }),
        ("FREE", |row| format!("{} of {}", row["free"], row["total"])),
        ("VERDICT", |row| {
            tepui_operator_api::text(row, "verdict").to_owned()
        }),
    ];
    let mut hosts = fetch(context).await?;
    hosts.retain(|host| host.gpus_total > 0.0);
    hosts.sort_by_cached_key(|host| (!host.suits(needs), host.name.clone()));
    let row = |host: &Host| {
        let memory = host.attribute(GPU_MEMORY_ATTRIBUTE);
        json!({
            "host": host.name,
            "model": host.attribute(GPU_MODEL_ATTRIBUTE),
            "memory": memory.and_then(|size| size.parse::<u64>().ok()),
            "free": (host.gpus_total - host.gpus_used) as u32,
            "total": host.gpus_total as u32,
            "verdict": host.verdict(needs),
        })
    };
    let rows: Vec<Value> = hosts.iter().map(row).collect();
    Ok(output::print_table_or(
        context,
        &rows,
        &COLUMNS,
        "no host has a GPU",
    )?)
}
