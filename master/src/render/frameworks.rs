//! Renders frameworks for `/frameworks`, `/state`, `/state-summary` and the v1 API.

use super::{resources, state, tasks};
use prost::Message;
use tepui_master_machine::model::{
    Resources, id::FrameworkId, resources::ResourceFormat, secrets, wire,
};
use tepui_master_query::{
    json::JsonWriter,
    records,
    view::{FrameworkConnection, View, authorization::AuthorizedView, totals},
};
use tepui_protocol::log;
use tepui_service::proto::json;

/// Renders `/frameworks`, restricted to one framework if `framework_id_filter` is set.
pub(crate) fn render_frameworks(
    visible: &AuthorizedView,
    framework_id_filter: Option<&str>,
) -> String {
    let mut writer = JsonWriter::new();
    writer.object(|out| {
        write_framework_lists(out, visible, framework_id_filter);
        out.array_field("unregistered_frameworks", |_| {});
    });
    writer.finish()
}

/// Writes the `frameworks` and `completed_frameworks` fields.
pub(crate) fn write_framework_lists(
    writer: &mut JsonWriter,
    visible: &AuthorizedView,
    framework_id_filter: Option<&str>,
) {
    let matches_filter = |id: &FrameworkId| {
        framework_id_filter.is_none_or(|framework_id_filter| id.as_str() == framework_id_filter)
    };
    writer.array_field("frameworks", |writer| {
        for (id, record) in visible.frameworks().filter(|(id, _)| matches_filter(id)) {
            write_framework(writer, visible, id, record);
        }
    });
    writer.array_field("completed_frameworks", |writer| {
        for (id, record) in visible
            .completed_frameworks()
            .filter(|(id, _)| matches_filter(id))
        {
            write_framework(writer, visible, id, record);
        }
    });
}

/// Writes the fields that `/state` and `/state-summary` have in common.
pub(crate) fn write_summary_fields(
    writer: &mut JsonWriter,
    record: &log::Framework,
    info: &wire::FrameworkInfo,
    link: FrameworkConnection,
    recovered: bool,
    usage: &totals::ResourceTotals,
) {
    writer.string_field("id", &record.framework_id);
    writer.string_field("name", &info.name);
    if let Some(pid) = &link.pid {
        writer.string_field("pid", pid);
    }
    resources::write_summary(writer.key("used_resources"), &usage.used);
    resources::write_summary(writer.key("offered_resources"), &usage.offered);
    writer.array_field("capabilities", |writer| {
        for capability in &info.capabilities {
            writer.string(capability.r#type().as_str_name());
        }
    });
    writer.string_field("hostname", info.hostname());
    writer.string_field("webui_url", info.webui_url());
    writer.bool_field("active", link.active);
    writer.bool_field("connected", link.connected);
    writer.bool_field("recovered", recovered);
}

/// Returns whether the framework was recovered from an earlier leader term and has neither
/// resubscribed nor completed.
pub(crate) fn is_recovered(view: &View, id: &FrameworkId, record: &log::Framework) -> bool {
    !record.completed && view.is_recovered(id)
}

fn write_framework(
    writer: &mut JsonWriter,
    visible: &AuthorizedView,
    id: &FrameworkId,
    record: &log::Framework,
) {
    let (view, info) = (visible.unfiltered(), records::decode_framework_info(record));
    let usage = totals::framework_totals(view, id);
    writer.object(|it| {
        let recovered = is_recovered(view, id, record);
        write_summary_fields(
            it,
            record,
            &info,
            view.framework_connection(id),
            recovered,
            &usage,
        );
        it.string_field("user", &info.user);
        it.double_field("failover_timeout", info.failover_timeout());
        it.bool_field("checkpoint", info.checkpoint());
        it.double_field("registered_time", record.wall_registered);
        it.double_field("unregistered_time", record.wall_unregistered.unwrap_or(0.0));
        if let Some(time) = record
            .wall_reregistered
            .filter(|it| *it != record.wall_registered)
        {
            it.double_field("reregistered_time", time);
        }
        if let Some(principal) = info.principal.as_deref().filter(|it| !it.is_empty()) {
            it.string_field("principal", principal);
        }
        let mut used_and_offered = usage.used.clone();
        used_and_offered.add(&usage.offered);
        resources::write_summary(it.key("resources"), &used_and_offered);
        if records::is_multi_role(&info) {
            it.array_field("roles", |it| {
                let roles = info.roles.iter();
                let roles = roles.filter(|it| visible.approver.can_view_framework_in(it));
                roles.for_each(|role| it.string(role))
            });
        } else {
            it.string_field("role", info.role());
        }
        it.array_field("tasks", |it| {
            for record in visible.tasks(id, record).filter(|it| !it.unreachable) {
                tasks::write_task(it, record);
            }
        });
        it.array_field("unreachable_tasks", |it| {
            for record in visible.tasks(id, record).filter(|it| it.unreachable) {
                tasks::write_task(it, record);
            }
        });
        it.array_field("completed_tasks", |it| {
            for record in visible.completed_tasks(id, record) {
                tasks::write_task(it, record);
            }
        });
        it.array_field("offers", |it| {
            let offers = view.offers_of_framework(id);
            for offer in
                offers.filter(|it| visible.approver.can_view_framework_in(it.role.as_str()))
            {
                it.object(|it| {
                    it.string_field("id", offer.id.as_str());
                    it.string_field("framework_id", offer.framework_id.as_str());
                    it.object_field("allocation_info", |it| {
                        it.string_field("role", offer.role.as_str());
                    });
                    it.string_field("slave_id", offer.agent_id.as_str());
                    resources::write_summary(it.key("resources"), &offer.resources);
                });
            }
        });
        it.array_field("executors", |it| {
            for record in visible.executors(id, record) {
                write_executor(it, record);
            }
        });
        if let Some(labels) = &info.labels {
            tasks::write_labels(it, &labels.encode_to_vec());
        }
        let constraints = &record.offer_constraints_payload;
        it.key("offer_constraints")
            .protobuf("mesos.v1.scheduler.OfferConstraints", constraints);
    });
}

/// Decodes the `ExecutorInfo` and redacts its secret values.
fn redacted_executor_info(record: &log::Executor) -> wire::ExecutorInfo {
    let info = wire::ExecutorInfo::decode(record.executor_info_payload.clone());
    let mut info = info.unwrap_or_default();
    secrets::redact_executor(&mut info);
    info
}

fn write_executor(writer: &mut JsonWriter, record: &log::Executor) {
    let info = redacted_executor_info(record);
    writer.object(|it| {
        it.string_field("executor_id", &record.executor_id);
        it.string_field("name", info.name());
        it.string_field("framework_id", &record.framework_id);
        // As in Mesos, the default executor has an empty command.
        let empty = wire::CommandInfo::default();
        write_command(it, info.command.as_ref().unwrap_or(&empty));
        resources::write_summary(
            it.key("resources"),
            &totals::decode_resources(&record.resources),
        );
        let role = record
            .resources
            .first()
            .and_then(|it| it.allocation_info.as_ref());
        if let Some(role) = role {
            it.string_field("role", role.role());
        }
        if let Some(labels) = &info.labels {
            tasks::write_labels(it, &labels.encode_to_vec());
        }
        if info.r#type.is_some() {
            it.string_field("type", info.r#type().as_str_name());
        }
        it.string_field("slave_id", &record.agent_id);
    });
}

fn write_command(writer: &mut JsonWriter, command: &wire::CommandInfo) {
    writer.object_field("command", |writer| {
        if let Some(shell) = command.shell {
            writer.bool_field("shell", shell);
        }
        if let Some(value) = &command.value {
            writer.string_field("value", value);
        }
        writer.array_field("argv", |writer| {
            command
                .arguments
                .iter()
                .for_each(|argument| writer.string(argument));
        });
        if let Some(environment) = &command.environment {
            writer.key("environment").raw(&json::encode(environment));
        }
        writer.array_field("uris", |writer| {
            for uri in &command.uris {
                writer.object(|writer| {
                    writer.string_field("value", &uri.value);
                    writer.bool_field("executable", uri.executable());
                });
            }
        });
    });
}

/// Builds the GET_FRAMEWORKS response.
pub(crate) fn get_frameworks(visible: &AuthorizedView) -> wire::master::response::GetFrameworks {
    let to_v1 = |(id, record): (_, &std::sync::Arc<_>)| {
        let mut framework = framework_v1(visible.unfiltered(), id, record);
        hide_other_teams(&mut framework, &visible.approver);
        framework
    };
    wire::master::response::GetFrameworks {
        frameworks: visible.frameworks().map(to_v1).collect(),
        completed_frameworks: visible.completed_frameworks().map(to_v1).collect(),
        ..Default::default()
    }
}

/// Returns the `FrameworkInfo` with the master-assigned framework ID filled in.
pub(crate) fn info_v1(record: &log::Framework) -> wire::FrameworkInfo {
    wire::FrameworkInfo {
        id: Some(wire::FrameworkId {
            value: record.framework_id.clone(),
        }),
        ..records::decode_framework_info(record)
    }
}

/// Removes the roles, offers and resources that a shared scheduler has for other teams.
pub(crate) fn hide_other_teams(
    framework: &mut wire::master::response::get_frameworks::Framework,
    approver: &tepui_master_query::view::authorization::Approver,
) {
    let is_visible = |it: &Option<wire::resource::AllocationInfo>| {
        it.as_ref()
            .is_none_or(|it| approver.can_view_framework_in(it.role()))
    };
    (framework.framework_info.roles).retain(|it| approver.can_view_framework_in(it));
    (framework.offers).retain(|it| is_visible(&it.allocation_info));
    (framework.allocated_resources).retain(|it| is_visible(&it.allocation_info));
    (framework.offered_resources).retain(|it| is_visible(&it.allocation_info));
}

/// Converts a framework to the form used in operator events, which omits offers and resources.
pub(crate) fn framework_for_event(
    view: &View,
    id: &FrameworkId,
    record: &log::Framework,
) -> wire::master::response::get_frameworks::Framework {
    let link = view.framework_connection(id);
    wire::master::response::get_frameworks::Framework {
        framework_info: info_v1(record),
        active: link.active,
        connected: link.connected,
        recovered: is_recovered(view, id, record),
        registered_time: Some(state::to_time_info(record.wall_registered)),
        reregistered_time: Some(state::to_time_info(
            record.wall_reregistered.unwrap_or(record.wall_registered),
        )),
        // Zero means that the framework has not been removed.
        unregistered_time: Some(state::to_time_info(
            record.wall_unregistered.unwrap_or_default(),
        )),
        ..Default::default()
    }
}

/// Converts a framework to its v1 API message.
pub(crate) fn framework_v1(
    view: &View,
    id: &FrameworkId,
    record: &log::Framework,
) -> wire::master::response::get_frameworks::Framework {
    let usage = totals::framework_totals(view, id);
    let to_wire = |resources: &Resources| resources.to_wire_for(ResourceFormat::Endpoint);
    wire::master::response::get_frameworks::Framework {
        unregistered_time: record.wall_unregistered.map(state::to_time_info),
        offers: view
            .offers_of_framework(id)
            .map(|it| it.to_wire(resources::OPERATOR_OFFER_FORMAT))
            .collect(),
        allocated_resources: to_wire(&usage.used),
        offered_resources: to_wire(&usage.offered),
        offer_constraints: Some(
            wire::scheduler::OfferConstraints::decode(record.offer_constraints_payload.clone())
                .unwrap_or_default(),
        ),
        ..framework_for_event(view, id, record)
    }
}

/// Builds the GET_EXECUTORS response.
pub(crate) fn get_executors(visible: &AuthorizedView) -> wire::master::response::GetExecutors {
    let frameworks = visible.frameworks();
    let executors = frameworks.flat_map(|(id, record)| visible.executors(id, record));
    let executors = executors.map(|record| wire::master::response::get_executors::Executor {
        executor_info: redacted_executor_info(record),
        agent_id: wire::AgentId {
            value: record.agent_id.clone(),
        },
    });
    wire::master::response::GetExecutors {
        executors: executors.collect(),
        ..Default::default()
    }
}
