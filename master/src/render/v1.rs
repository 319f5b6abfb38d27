//! JSON serialization of v1 operator API responses and events. Mesos has custom serializers for
//! some of them, which write empty lists; everywhere else empty lists are omitted.

use tepui_master_machine::model::wire::master::{Event, Response, event, response};
use tepui_master_query::json::JsonWriter;
use tepui_service::proto::json;

/// Serializes a response to JSON.
pub(crate) fn render_response(message: &Response) -> String {
    let mut writer = JsonWriter::new();
    let name = message.r#type().as_str_name();
    let mut render_with = |field: &str, content: &dyn Fn(&mut JsonWriter)| {
        writer.object(|it| {
            it.string_field("type", name);
            content(it.key(field));
        });
        std::mem::take(&mut writer).finish()
    };
    if let Some(it) = &message.get_state {
        render_with("get_state", &|writer| write_state(writer, it))
    } else if let Some(it) = &message.get_tasks {
        render_with("get_tasks", &|writer| write_tasks(writer, it))
    } else if let Some(it) = &message.get_executors {
        render_with("get_executors", &|writer| write_executors(writer, it))
    } else if let Some(it) = &message.get_frameworks {
        render_with("get_frameworks", &|writer| write_frameworks(writer, it))
    } else if let Some(it) = &message.get_agents {
        render_with("get_agents", &|writer| write_agents(writer, it))
    } else {
        json::encode(message)
    }
}

/// Serializes an event to JSON.
pub(crate) fn render_event(event: &Event) -> String {
    let Some(event::Subscribed {
        get_state: Some(get_state),
        heartbeat_interval_seconds,
    }) = &event.subscribed
    else {
        return json::encode(event);
    };
    let mut writer = JsonWriter::new();
    writer.object(|out| {
        out.string_field("type", event.r#type().as_str_name());
        out.object_field("subscribed", |out| {
            write_state(out.key("get_state"), get_state);
            if let Some(seconds) = heartbeat_interval_seconds {
                out.double_field("heartbeat_interval_seconds", *seconds);
            }
        });
    });
    writer.finish()
}

fn write_list<M: prost::Message + prost::Name>(
    writer: &mut JsonWriter,
    name: &str,
    messages: &[M],
) {
    writer.array_field(name, |writer| {
        for message in messages {
            writer.raw(&json::encode(message));
        }
    });
}

fn write_state(writer: &mut JsonWriter, state: &response::GetState) {
    writer.object(|writer| {
        if let Some(message) = &state.get_tasks {
            write_tasks(writer.key("get_tasks"), message);
        }
        if let Some(message) = &state.get_executors {
            write_executors(writer.key("get_executors"), message);
        }
        if let Some(message) = &state.get_frameworks {
            write_frameworks(writer.key("get_frameworks"), message);
        }
        if let Some(message) = &state.get_agents {
            write_agents(writer.key("get_agents"), message);
        }
    });
}

fn write_tasks(writer: &mut JsonWriter, message: &response::GetTasks) {
    writer.object(|writer| {
        write_list(writer, "tasks", &message.tasks);
        write_list(writer, "unreachable_tasks", &message.unreachable_tasks);
        write_list(writer, "completed_tasks", &message.completed_tasks);
    });
}

fn write_executors(writer: &mut JsonWriter, message: &response::GetExecutors) {
    writer.object(|writer| write_list(writer, "executors", &message.executors));
}

fn write_frameworks(writer: &mut JsonWriter, message: &response::GetFrameworks) {
    writer.object(|writer| {
        write_list(writer, "frameworks", &message.frameworks);
        write_list(
            writer,
            "completed_frameworks",
            &message.completed_frameworks,
        );
    });
}

fn write_agents(writer: &mut JsonWriter, message: &response::GetAgents) {
    writer.object(|writer| {
        write_list(writer, "agents", &message.agents);
        write_list(writer, "recovered_agents", &message.recovered_agents);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_lists_are_written_only_where_mesos_writes_them() {
        let mut message = Response::default();
        message.set_type(response::Type::GetAgents);
        message.get_agents = Some(response::GetAgents::default());
        assert_eq!(
            self::render_response(&message),
            r#"{"type":"GET_AGENTS","get_agents":{"agents":[],"recovered_agents":[]}}"#
        );
        let mut message = Response::default();
        message.set_type(response::Type::GetRoles);
        message.get_roles = Some(response::GetRoles::default());
        assert_eq!(
            self::render_response(&message),
            r#"{"type":"GET_ROLES","get_roles":{}}"#
        );
    }
}
