//! Renders agents for `/slaves`, `/state`, `/state-summary` and GET_AGENTS.

use super::resources;
use tepui_master_machine::model::{Resources, id::AgentId, resources::ResourceFormat, wire};
use tepui_master_query::{
    json::JsonWriter,
    records,
    view::{
        AgentConnection, View,
        authorization::{Approver, AuthorizedView},
        totals,
    },
};
use tepui_protocol::log;
use tepui_service::proto::json;
use tepui_state::AgentRecord;

/// Selects which agent fields are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AgentDetail {
    /// The fields in `/state`.
    Basic,
    /// The fields in `/slaves`, which adds the `*_full` keys.
    Full,
}

/// Renders `/slaves`, restricted to one agent if `agent_id_filter` is set.
pub(crate) fn render_slaves(visible: &AuthorizedView, agent_id_filter: Option<&str>) -> String {
    let view = visible.unfiltered();
    let matches_filter =
        |id: &AgentId| agent_id_filter.is_none_or(|agent_id_filter| id.as_str() == agent_id_filter);
    let mut writer = JsonWriter::new();
    writer.object(|out| {
        out.array_field("slaves", |out| {
            for (id, record, link) in view
                .registered_agents()
                .filter(|(id, ..)| matches_filter(id))
            {
                out.object(|it| {
                    write_agent_fields(it, visible, id, record, link, AgentDetail::Full)
                });
            }
        });
        out.array_field("recovered_slaves", |out| {
            for (_, record) in view.recovered_agents().filter(|(id, _)| matches_filter(id)) {
                write_recovered_agent(out, record);
            }
        });
    });
    writer.finish()
}

/// Writes the fields of a registered agent.
pub(crate) fn write_agent_fields(
    writer: &mut JsonWriter,
    visible: &AuthorizedView,
    id: &AgentId,
    record: &AgentRecord,
    link: AgentConnection,
    detail: AgentDetail,
) {
    let (view, info) = (visible.unfiltered(), records::decode_agent_info(record));
    let total = view.total_resources(id, record);
    let usage = totals::agent_totals(view, id);
    write_identity_fields(writer, record, &info);
    writer.string_field("pid", &format!("slave(1)@{}", record.address));
    writer.double_field("registered_time", record.wall_registered);
    if let Some(time) = record.wall_reregistered {
        writer.double_field("reregistered_time", time);
    }
    resources::write_summary(writer.key("resources"), &total);
    resources::write_summary(writer.key("used_resources"), &usage.used);
    resources::write_summary(writer.key("offered_resources"), &usage.offered);
    let mut reserved = total.reserved();
    reserved.retain(|role, _| visible.approver.can_view_role(role.as_str()));
    resources::write_reserved_summaries(writer.key("reserved_resources"), &reserved);
    resources::write_summary(writer.key("unreserved_resources"), &total.unreserved());
    writer.bool_field("active", link.active);
    writer.bool_field("deactivated", record.deactivated);
    writer.string_field("version", &record.version);
    writer.array_field("capabilities", |writer| {
        for capability in &*record.capabilities {
            writer.string(capability);
        }
    });
    if let Some(drain) = &record.drain {
        writer
            .key("drain_info")
            .raw(&json::encode(&drain_info(drain)));
        if let Some(started_at) = drain.wall_began {
            writer.double_field("estimated_drain_start_time_seconds", started_at);
        }
    }
    if detail == AgentDetail::Full {
        writer.object_field("reserved_resources_full", |writer| {
            for (role, reserved) in &reserved {
                resources::write_full(writer.key(role.as_str()), &visible.approver, reserved);
            }
        });
        let mut write_full = |name: &str, resources: &Resources| {
            resources::write_full(writer.key(name), &visible.approver, resources);
        };
        write_full("unreserved_resources_full", &total.unreserved());
        write_full("used_resources_full", &usage.used);
        write_full("offered_resources_full", &usage.offered);
    }
}

fn write_identity_fields(writer: &mut JsonWriter, record: &AgentRecord, info: &wire::AgentInfo) {
    writer.string_field("id", &record.agent_id);
    writer.string_field("hostname", &info.hostname);
    writer.integer_field("port", info.port().try_into().unwrap_or_default());
    writer.object_field("attributes", |it| write_attributes(it, &info.attributes));
    if let Some(domain) = &info.domain {
        writer.key("domain").raw(&json::encode(domain));
    }
}

/// Writes an agent that was admitted in an earlier leader term and has not reregistered.
pub(crate) fn write_recovered_agent(writer: &mut JsonWriter, record: &AgentRecord) {
    writer.object(|it| write_identity_fields(it, record, &records::decode_agent_info(record)));
}

/// Writes each attribute as a number or string field. If a name occurs more than once, the first
/// wins.
fn write_attributes(writer: &mut JsonWriter, attributes: &[wire::Attribute]) {
    let mut written_names: Vec<&str> = Vec::new();
    for attribute in attributes {
        if written_names.contains(&attribute.name.as_str()) {
            continue;
        }
        written_names.push(&attribute.name);
        if let Some(scalar) = &attribute.scalar {
            writer.double_field(&attribute.name, scalar.value);
        } else if let Some(text) = records::format_non_scalar_attribute(attribute) {
            writer.string_field(&attribute.name, &text);
        }
    }
}

/// Converts an agent's drain state to its wire form.
pub(crate) fn drain_info(drain: &log::DrainInfo) -> wire::DrainInfo {
    wire::DrainInfo {
        state: match drain.state {
            tepui_state::GRACEFUL_DRAIN => wire::DrainState::Draining as i32,
            state => state,
        },
        config: wire::DrainConfig {
            max_grace_period: drain
                .max_grace_period_ns
                .map(|nanoseconds| wire::DurationInfo {
                    nanoseconds: nanoseconds.try_into().unwrap_or(i64::MAX),
                }),
            mark_gone: Some(drain.mark_gone),
        },
    }
}

/// Builds the GET_AGENTS response.
pub(crate) fn get_agents(visible: &AuthorizedView) -> wire::master::response::GetAgents {
    let view = visible.unfiltered();
    wire::master::response::GetAgents {
        agents: view
            .registered_agents()
            .map(|(id, record, link)| {
                let mut agent = agent_v1(view, id, record, link);
                filter_resources(&mut agent, &visible.approver);
                agent
            })
            .collect(),
        recovered_agents: view
            .recovered_agents()
            .map(|(_, record)| {
                let mut info = info_v1(record);
                visible.approver.filter_resources(&mut info.resources);
                info
            })
            .collect(),
    }
}

/// Removes the resources that belong to roles the client may not view.
pub(crate) fn filter_resources(
    agent: &mut wire::master::response::get_agents::Agent,
    approver: &Approver,
) {
    approver.filter_resources(&mut agent.agent_info.resources);
    approver.filter_resources(&mut agent.total_resources);
    approver.filter_resources(&mut agent.allocated_resources);
    approver.filter_resources(&mut agent.offered_resources);
}

/// Returns the `AgentInfo` with the master-assigned agent ID filled in.
pub(crate) fn info_v1(record: &AgentRecord) -> wire::AgentInfo {
    wire::AgentInfo {
        id: Some(wire::AgentId {
            value: record.agent_id.clone(),
        }),
        ..records::decode_agent_info(record)
    }
}

/// Converts a registered agent to its v1 API message.
pub(crate) fn agent_v1(
    view: &View,
    id: &AgentId,
    record: &AgentRecord,
    link: AgentConnection,
) -> wire::master::response::get_agents::Agent {
    let usage = totals::agent_totals(view, id);
    let to_wire = |resources: &Resources| resources.to_wire_for(ResourceFormat::Endpoint);
    let drain = record.drain.as_ref();
    wire::master::response::get_agents::Agent {
        agent_info: info_v1(record),
        active: link.active,
        deactivated: Some(record.deactivated),
        version: record.version.clone(),
        pid: Some(format!("slave(1)@{}", record.address)),
        registered_time: Some(super::state::to_time_info(record.wall_registered)),
        reregistered_time: record.wall_reregistered.map(super::state::to_time_info),
        total_resources: to_wire(&view.total_resources(id, record)),
        allocated_resources: to_wire(&usage.used),
        offered_resources: to_wire(&usage.offered),
        capabilities: record
            .capabilities
            .iter()
            .filter_map(|name| {
                let kind = wire::agent_info::capability::Type::from_str_name(name)?;
                Some(wire::agent_info::Capability {
                    r#type: Some(kind as i32),
                })
            })
            .collect(),
        drain_info: drain.map(drain_info),
        estimated_drain_start_time: drain
            .and_then(|it| it.wall_began)
            .map(super::state::to_time_info),
        ..Default::default()
    }
}
