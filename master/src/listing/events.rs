//! The list of what happened: its fields, and who may see an event.

use super::{
    tables::{Listed, Tables},
    value::{
        Field,
        Kind::{Number, Text, Time},
        Value,
    },
};
use crate::{history::Event, view::authorization::Sight};
use std::sync::Arc;
use tepui_master_machine::auth::acls::Action;

impl Listed for Arc<Event> {
    const FIELDS: &'static [Field<Arc<Event>>] = &[
        Field::new("at", Time, |_, it| Value::time(it.at)),
        Field::searched("event", |_, it| Value::text(&it.event)),
        Field::new("level", Text, |_, it| Value::Text(it.level.name().into())),
        Field::searched("text", |_, it| Value::text(&it.text)),
        Field::searched("framework", |_, it| Value::text(&it.framework)),
        Field::searched("framework_name", |_, it| Value::text(&it.framework_name)),
        Field::searched("task", |_, it| Value::text(&it.task)),
        Field::searched("name", |_, it| Value::text(&it.name)),
        Field::searched("agent", |_, it| Value::text(&it.agent)),
        Field::searched("host", |_, it| Value::text(&it.host)),
        Field::searched("role", |_, it| Value::text(&it.role)),
        Field::searched("principal", |_, it| Value::text(&it.principal)),
        Field::new("count", Number, |_, it| {
            it.count
                .map_or(Value::Nothing, |it| Value::Number(it.into()))
        }),
        Field::new("place", Text, |_, it| Value::text(&it.key)),
    ];
    const ORDER: &'static str = "-at,-place";

    fn all(tables: &Tables) -> impl Iterator<Item = &Arc<Event>> {
        tables.events.iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.key, "", ""]
    }

    /// As what it is about: the rules ask for users, whom the event has.
    fn is_seen(&self, _: &Tables, sight: &Sight) -> bool {
        if sight.of().is_none() {
            return true;
        }
        if let Some(user) = &self.framework_user {
            let runs_as = self.task_user.as_ref().unwrap_or(user);
            return sight.framework(user) && (self.task.is_empty() || sight.task(runs_as));
        }
        match &*self.event {
            "quota_changed" => sight.role(&self.role) && sight.quota(&self.role),
            "maintenance_changed" => sight.permits(Action::GetMaintenanceSchedules),
            _ => self.role.is_empty() || sight.role(&self.role),
        }
    }
}
