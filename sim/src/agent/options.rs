//! The configuration that a simulated agent starts with.

use super::{RESOURCES, SimAgent};
use crate::{clock::SECOND, plan::ClusterSpec, workload::RACKS};
use std::time::Duration;
use tepui_agent_machine::{
    AgentOptions,
    input::AgentTimeouts,
    model::{resources::Resources, wire},
};

/// Time for a custom executor to subscribe after its start, or after its agent's.
pub(super) const SUBSCRIPTION_TIMEOUT: u64 = 6 * SECOND;

pub(super) fn agent_options(shape: &ClusterSpec, agent: &SimAgent) -> AgentOptions {
    let (number, boot_count) = (agent.number, agent.boot_count);
    let (retry_min, retry_max) = shape.timing.update_retry_backoff;
    let duration = Duration::from_nanos;
    let resources = Resources::parse(RESOURCES, "*").unwrap_or_default();
    let mut capabilities = vec![
        "MULTI_ROLE",
        "HIERARCHICAL_ROLE",
        "RESERVATION_REFINEMENT",
        "RESOURCE_PROVIDER",
        "RESIZE_VOLUME",
        "AGENT_OPERATION_FEEDBACK",
        "TEPUI_CUSTOM_EXECUTOR",
    ];
    // Other clusters have agents of a release without task groups.
    if shape.frameworks.iter().any(|it| it.kind.launches_groups()) {
        capabilities.push("TEPUI_DEFAULT_EXECUTOR");
    }
    let rack = ("rack", (number % RACKS).to_string());
    let attributes = [&rack].into_iter().chain(&agent.extra_attributes);
    let attributes = attributes.map(|(name, value)| wire::Attribute {
        name: (*name).to_owned(),
        r#type: wire::value::Type::Text as i32,
        text: Some(wire::value::Text {
            value: value.clone(),
        }),
        ..wire::Attribute::default()
    });
    AgentOptions {
        info: wire::AgentInfo {
            hostname: format!("host{}", number),
            port: Some(5051),
            resources: resources.to_wire(),
            attributes: attributes.collect(),
            ..wire::AgentInfo::default()
        },
        address: format!("10.1.{}.{}:5051", number / 250, number % 250 + 1),
        version: "0.1.0".to_owned(),
        capabilities: capabilities.into_iter().map(str::to_owned).collect(),
        boot_id: format!("boot{}", boot_count),
        pid: 1,
        timeouts: AgentTimeouts {
            retry_min: duration(retry_min),
            retry_max: duration(retry_max),
            registration_backoff: duration(SECOND / 2),
            registration_backoff_max: duration(10 * SECOND),
            executor_registration: duration(SUBSCRIPTION_TIMEOUT),
            executor_reregistration: duration(SUBSCRIPTION_TIMEOUT),
            executor_shutdown: duration(2 * SECOND),
        },
        detected_resources: Vec::new(),
        detected_attributes: Vec::new(),
        reconfiguration_policy: None,
    }
}
