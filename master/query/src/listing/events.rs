//! The list of history events: its fields and visibility rules.

use super::{
    tables::{ListRow, ListingTables},
    value::{
        FieldType::{Number, Text, Time},
        FieldValue, ListField,
    },
};
use crate::{history::HistoryEvent, view::authorization::Approver};
use std::sync::Arc;
use tepui_master_machine::auth::{acls::Action, teams::AccessEvent};

impl ListRow for Arc<HistoryEvent> {
    const FIELDS: &'static [ListField<Arc<HistoryEvent>>] = &[
        ListField::new("at", Time, |_, it| FieldValue::time(it.at)),
        ListField::searchable("event", |_, it| FieldValue::text(&it.event)),
        ListField::new("level", Text, |_, it| {
            FieldValue::Text(it.level.as_str().into())
        }),
        ListField::searchable("text", |_, it| FieldValue::text(&it.text)),
        ListField::searchable("framework", |_, it| FieldValue::text(&it.framework)),
        ListField::searchable("framework_name", |_, it| {
            FieldValue::text(&it.framework_name)
        }),
        ListField::searchable("task", |_, it| FieldValue::text(&it.task)),
        ListField::searchable("name", |_, it| FieldValue::text(&it.name)),
        ListField::searchable("service", |_, it| FieldValue::text(&it.service)),
        ListField::searchable("job", |_, it| FieldValue::text(&it.job)),
        ListField::searchable("agent", |_, it| FieldValue::text(&it.agent)),
        ListField::searchable("host", |_, it| FieldValue::text(&it.host)),
        ListField::searchable("host_name", |_, event| FieldValue::text(&event.host_name)),
        ListField::searchable("role", |_, it| FieldValue::text(&it.role)),
        ListField::searchable("pool", |_, it| FieldValue::text(&it.pool)),
        ListField::searchable("principal", |_, it| FieldValue::text(&it.principal)),
        ListField::new("version", Text, |_, it| FieldValue::text(&it.version)),
        ListField::new("count", Number, |_, it| {
            it.count
                .map_or(FieldValue::Null, |it| FieldValue::Number(it.into()))
        }),
        ListField::new("place", Text, |_, it| FieldValue::text(&it.key)),
    ];
    const DEFAULT_SORT: &'static str = "-at,-place";

    fn all(tables: &ListingTables) -> impl Iterator<Item = &Arc<HistoryEvent>> {
        tables.events.iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.key, "", ""]
    }

    /// An event is visible if its subject is. The ACLs match on users, which are recorded in the
    /// event.
    fn is_visible(&self, _: &ListingTables, approver: &Approver) -> bool {
        if approver.restricted_principal().is_none() {
            return true;
        }
        // The autoscaler's events can name any workload.
        if !self.pool.is_empty() {
            return approver.can_view_all_workloads();
        }
        if let Some(user) = &self.framework_user {
            let task_user = self.task_user.as_ref().unwrap_or(user);
            let concerns_tasks = !self.task.is_empty() || self.task_user.is_some();
            // What a scheduler reports has no role, but its subject's name starts with the team's.
            let job_team = self.job.split_once('.').map_or("", |it| it.0);
            let mut roles = [&*self.role, &*self.service, job_team].into_iter();
            let role = roles.find(|it| !it.is_empty()).unwrap_or_default();
            // It names the task that is preempted, which may be another team's.
            let names_others = &*self.event == "preemption_started" && approver.has_teams();
            return approver.can_view_framework(user)
                && (self.role.is_empty() || approver.can_view_framework_in(&self.role))
                && (!names_others || approver.can_view_all_workloads())
                && (!concerns_tasks || approver.can_view_task(task_user, role));
        }
        match &*self.event {
            "quota_changed" => {
                approver.can_view_role(&self.role) && approver.can_view_quota(&self.role)
            }
            kind if AccessEvent::KINDS.contains(&kind) => approver.can_view_access(&self.role),
            "maintenance_changed" => approver.is_allowed(Action::GetMaintenanceSchedules),
            _ => self.role.is_empty() || approver.can_view_role(&self.role),
        }
    }
}
