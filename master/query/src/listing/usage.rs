//! Renders the latest resource usage of an agent and its tasks.

use super::tables::{ListRow, ListingTables};
use crate::{agent_reports::MeasuredUsage, json::JsonWriter, view::authorization::Approver};

fn write_usage_fields(writer: &mut JsonWriter, usage: MeasuredUsage) {
    let fields = [
        ("cpus", usage.cpus),
        ("mem", usage.mem),
        ("disk", usage.disk),
    ];
    for (name, value) in fields {
        if let Some(value) = value {
            writer.double_field(name, value);
        }
    }
}

/// Returns the usage of agent `id` and of its visible tasks as JSON.
///
/// # Errors
/// The agent is unknown or has not reported its usage yet.
pub fn render_usage(
    tables: &ListingTables,
    approver: &Approver,
    id: &str,
) -> Result<String, String> {
    let agent = tables.agent(id);
    let agent = agent.ok_or_else(|| format!("agent: unknown agent {id:?}\n"))?;
    let usage = agent.usage.as_ref();
    let usage =
        usage.ok_or_else(|| format!("agent {id} has not reported its resource usage yet\n"))?;
    let tasks = tables.tasks();
    let tasks =
        tasks.filter(|it| it.record.agent_id.as_str() == id && it.is_visible(tables, approver));
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.double_field("at", usage.measured_at);
        write_usage_fields(it, usage.host);
        it.array_field("tasks", |it| {
            for task in tasks {
                if let Some(used) = usage.container_usage(task.record.container_id()) {
                    it.object(|it| {
                        it.string_field("framework", task.record.framework_id.as_str());
                        it.string_field("id", task.record.task_id.as_str());
                        write_usage_fields(it, used);
                    });
                }
            }
        });
    });
    Ok(writer.finish())
}
