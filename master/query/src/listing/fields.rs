//! The fields of each list's rows. A field added here can be displayed, filtered and sorted by in
//! every client. docs/reference/web-api.md documents the fields, and a test checks that it is complete.

use super::{
    amounts::ColumnAmounts,
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{ListRow, ListingTables},
    task_sums::SUM_NAMES,
    value::{
        FieldType::{Megabytes, Number, Text, TextList, TextMap, Time},
        FieldValue, ListField,
    },
};
use crate::{records, view::authorization::Approver};
use std::{borrow::Cow, sync::Arc};
use tepui_master_machine::{
    auth::acls::Action,
    model::{
        Scalar,
        offer::Offer,
        wire::{self, TaskState},
    },
};
use tepui_protocol::log;

const CPUS: usize = 0;
const MEM: usize = 1;
const DISK: usize = 2;
const GPUS: usize = 3;

fn amount(amounts: &ColumnAmounts, index: usize) -> FieldValue<'static> {
    FieldValue::Number(amounts.0[index].as_f64())
}

/// Returns the amount, or null if it is zero. For resources that most rows do not have.
fn nonzero_amount(amounts: &ColumnAmounts, index: usize) -> FieldValue<'static> {
    match amounts.0[index] {
        Scalar::ZERO => FieldValue::Null,
        some => FieldValue::Number(some.as_f64()),
    }
}

/// Returns the number, or null if there is no measurement.
fn optional_number(number: Option<f64>) -> FieldValue<'static> {
    number.map_or(FieldValue::Null, FieldValue::Number)
}

/// Returns a protobuf enum value's name in lowercase, without `prefix`.
fn short_enum_name(name: &'static str, prefix: &str) -> FieldValue<'static> {
    let short = name.strip_prefix(prefix).unwrap_or(name);
    FieldValue::Text(short.to_ascii_lowercase().into())
}

/// Returns the short name of a task's state, such as `running` for TASK_RUNNING.
pub(crate) fn task_state_name(task: &TaskRow) -> &'static str {
    match TaskState::try_from(task.state) {
        Ok(TaskState::TaskStaging) => "staging",
        Ok(TaskState::TaskStarting) => "starting",
        Ok(TaskState::TaskRunning) => "running",
        Ok(TaskState::TaskKilling) => "killing",
        Ok(TaskState::TaskFinished) => "finished",
        Ok(TaskState::TaskFailed) => "failed",
        Ok(TaskState::TaskKilled) => "killed",
        Ok(TaskState::TaskError) => "error",
        Ok(TaskState::TaskLost) => "lost",
        Ok(TaskState::TaskDropped) => "dropped",
        Ok(TaskState::TaskUnreachable) => "unreachable",
        Ok(TaskState::TaskGone) => "gone",
        Ok(TaskState::TaskGoneByOperator) => "gone_by_operator",
        Ok(TaskState::TaskUnknown) | Err(_) => "unknown",
    }
}

/// Returns the string, or null if it is missing or empty.
fn optional_text<'a>(text: Option<&'a str>) -> FieldValue<'a> {
    text.map_or(FieldValue::Null, FieldValue::text)
}

/// Formats port ranges, such as `31000` or `31002-31005`.
fn ports(resources: &[wire::Resource]) -> FieldValue<'static> {
    let ranges = resources.iter().filter(|it| it.name == "ports");
    let ranges = ranges.filter_map(|it| it.ranges.as_ref());
    let formatted = ranges.flat_map(|it| &it.range).map(|it| {
        if it.begin == it.end {
            Cow::Owned(it.begin.to_string())
        } else {
            Cow::Owned(format!("{}-{}", it.begin, it.end))
        }
    });
    match formatted.collect::<Vec<_>>() {
        empty if empty.is_empty() => FieldValue::Null,
        port_ranges => FieldValue::TextList(port_ranges),
    }
}

/// Returns the framework's principal, which is the object of the teardown ACL.
fn framework_principal(framework: &log::Framework) -> Option<&str> {
    Some(framework.principal.as_str()).filter(|it| !it.is_empty())
}

impl ListRow for TaskRow {
    const FIELDS: &'static [ListField<TaskRow>] = &[
        ListField::searchable("id", |_, it| FieldValue::text(it.record.task_id.as_str())),
        ListField::searchable("name", |_, it| FieldValue::text(it.record.name())),
        ListField::searchable("service", |_, it| {
            let service = records::owner_of(&it.record).service();
            service.map_or(FieldValue::Null, |it| FieldValue::Text(it.into()))
        }),
        ListField::new("version", Text, |_, it| {
            optional_text(records::service_version(&it.record))
        }),
        ListField::searchable("job", |_, it| {
            optional_text(records::owner_of(&it.record).job())
        }),
        ListField::searchable("state", |_, it| FieldValue::text(task_state_name(it))),
        ListField::new("since", Time, |_, it| FieldValue::time(it.since)),
        ListField::searchable("framework", |_, it| {
            FieldValue::text(it.record.framework_id.as_str())
        }),
        ListField::searchable("framework_name", |tables, it| {
            optional_text(tables.framework_of(it).map(|it| &*it.name))
        }),
        ListField::searchable("agent", |_, it| {
            FieldValue::text(it.record.agent_id.as_str())
        }),
        ListField::searchable("host", |tables, it| optional_text(tables.host_of(it))),
        ListField::searchable("host_name", |tables, task| {
            optional_text(tables.host_name_of(task))
        }),
        ListField::new("cpus", Number, |_, it| amount(&it.allocated, CPUS)),
        ListField::new("mem", Megabytes, |_, it| amount(&it.allocated, MEM)),
        ListField::new("disk", Megabytes, |_, it| {
            nonzero_amount(&it.allocated, DISK)
        }),
        ListField::new("gpus", Number, |_, it| nonzero_amount(&it.allocated, GPUS)),
        ListField::new("cpus_measured", Number, |tables, it| {
            optional_number(tables.usage_of(it).and_then(|it| it.cpus))
        }),
        ListField::new("mem_measured", Megabytes, |tables, it| {
            optional_number(tables.usage_of(it).and_then(|it| it.mem))
        }),
        ListField::new("gpus_measured", Number, |tables, task| {
            optional_number(tables.usage_of(task).and_then(|usage| usage.gpus))
        }),
        ListField::new("gpu_mem_measured", Megabytes, |tables, task| {
            optional_number(tables.usage_of(task).and_then(|usage| usage.gpu_mem))
        }),
        ListField::new("ports", TextList, |_, it| ports(&it.record.resources())),
        ListField::searchable("message", |_, it| {
            it.last_status()
                .map_or(FieldValue::Null, |it| FieldValue::text(it.message()))
        }),
        ListField::new("reason", Text, |_, it| {
            let reason = it.last_status().and_then(|it| it.reason);
            match reason.map(wire::task_status::Reason::try_from) {
                Some(Ok(reason)) => short_enum_name(reason.as_str_name(), "REASON_"),
                _ => FieldValue::Null,
            }
        }),
        ListField::new("healthy", Text, |_, it| {
            let healthy = it.last_status().and_then(|it| it.healthy);
            healthy.map_or(FieldValue::Null, FieldValue::Bool)
        }),
        ListField::searchable("role", |_, it| FieldValue::text(it.record.role())),
        ListField::new("user", Text, |tables, it| {
            FieldValue::text(tables.user_of(it))
        }),
        ListField::new("launched", Time, |_, it| {
            FieldValue::time(it.record.wall_launched)
        }),
        ListField::new("executor", Text, |_, it| {
            FieldValue::text(it.record.executor_id())
        }),
        ListField::new("container", Text, |_, it| {
            FieldValue::text(it.record.container_id())
        }),
        ListField::new("over", Text, |_, it| FieldValue::Bool(it.record.completed)),
        ListField::new("labels", TextMap, |_, it| {
            let labels = records::label_pairs(it.record.info_payload()).into_iter();
            let labels = labels.map(|(name, value)| (name.into(), value.into()));
            match labels.collect::<Vec<_>>() {
                none if none.is_empty() => FieldValue::Null,
                some => FieldValue::TextMap(some),
            }
        }),
    ];
    const DEFAULT_SORT: &'static str = "-since";
    const GROUP_SUMS: &'static [&'static str] = &SUM_NAMES;

    fn all(tables: &ListingTables) -> impl Iterator<Item = &TaskRow> {
        tables.tasks()
    }

    fn key(&self) -> [&str; 3] {
        [
            self.record.framework_id.as_str(),
            self.record.task_id.as_str(),
            self.record.container_id(),
        ]
    }

    fn as_task(&self) -> Option<&TaskRow> {
        Some(self)
    }

    /// Looks up container IDs only if the framework and task IDs are equal.
    fn compare_keys(&self, other: &TaskRow) -> std::cmp::Ordering {
        let (left, other) = (&self.record, &other.record);
        let ids = (&left.framework_id, &left.task_id).cmp(&(&other.framework_id, &other.task_id));
        ids.then_with(|| left.container_id().cmp(other.container_id()))
    }

    fn is_visible(&self, tables: &ListingTables, approver: &Approver) -> bool {
        approver.restricted_principal().is_none() || {
            let framework = tables.framework_of(self);
            framework.is_some_and(|it| approver.can_view_framework(&it.user))
                && approver.can_view_task(tables.user_of(self), self.record.role())
        }
    }

    fn acl_actions<'a>(
        &'a self,
        tables: &'a ListingTables,
    ) -> (&'static [Action], Option<&'a str>) {
        let framework = tables.framework_of(self);
        let principal = framework.and_then(|it| framework_principal(&it.record));
        (&[Action::TeardownFrameworks], principal)
    }
}

impl ListRow for AgentRow {
    const FIELDS: &'static [ListField<AgentRow>] = &[
        ListField::searchable("id", |_, it| FieldValue::text(&it.info.record.agent_id)),
        ListField::searchable("host", |_, it| FieldValue::text(&it.info.host)),
        ListField::searchable("host_name", |_, agent| {
            optional_text(agent.host_name.as_deref())
        }),
        ListField::searchable("state", |_, it| FieldValue::text(it.state())),
        ListField::new("since", Time, |_, it| {
            let row = &it.info.record;
            if row.drain_deadline().is_some() && row.wall_gone.or(row.wall_unreachable).is_none() {
                // A graceful drain records only its deadline.
                return FieldValue::Null;
            }
            let began = row.drain.as_ref().and_then(|it| it.wall_began);
            let since = row.wall_gone.or(row.wall_unreachable).or(began);
            FieldValue::time(
                since
                    .or(row.wall_reregistered)
                    .unwrap_or(row.wall_registered),
            )
        }),
        ListField::new("conditions", TextList, |_, it| {
            let names = it.conditions.iter().map(|it| Cow::from(it.name()));
            if it.conditions.is_empty() {
                FieldValue::Null
            } else {
                FieldValue::TextList(names.collect())
            }
        }),
        ListField::new("drain_deadline", Time, |_, it| {
            let deadline = it.info.record.drain_deadline();
            let deadline = deadline.filter(|_| it.state() != "gone");
            deadline.map_or(FieldValue::Null, FieldValue::time)
        }),
        ListField::new("tasks", Number, |_, it| FieldValue::count(it.tasks)),
        ListField::new("cpus_total", Number, |_, it| amount(&it.total, CPUS)),
        ListField::new("cpus_used", Number, |_, it| amount(&it.used, CPUS)),
        ListField::new("cpus_reserved", Number, |_, it| amount(&it.reserved, CPUS)),
        ListField::new("cpus_offered", Number, |_, it| amount(&it.offered, CPUS)),
        ListField::new("mem_total", Megabytes, |_, it| amount(&it.total, MEM)),
        ListField::new("mem_used", Megabytes, |_, it| amount(&it.used, MEM)),
        ListField::new("mem_reserved", Megabytes, |_, it| amount(&it.reserved, MEM)),
        ListField::new("mem_offered", Megabytes, |_, it| amount(&it.offered, MEM)),
        ListField::new("disk_total", Megabytes, |_, it| amount(&it.total, DISK)),
        ListField::new("disk_used", Megabytes, |_, it| amount(&it.used, DISK)),
        ListField::new("disk_reserved", Megabytes, |_, it| {
            amount(&it.reserved, DISK)
        }),
        ListField::new("disk_offered", Megabytes, |_, it| amount(&it.offered, DISK)),
        ListField::new("gpus_total", Number, |_, it| {
            nonzero_amount(&it.total, GPUS)
        }),
        ListField::new("gpus_used", Number, |_, it| nonzero_amount(&it.used, GPUS)),
        ListField::new("cpus_measured", Number, |_, it| {
            optional_number(it.usage.as_ref().and_then(|it| it.host.cpus))
        }),
        ListField::new("mem_measured", Megabytes, |_, it| {
            optional_number(it.usage.as_ref().and_then(|it| it.host.mem))
        }),
        ListField::new("disk_measured", Megabytes, |_, it| {
            optional_number(it.usage.as_ref().and_then(|it| it.host.disk))
        }),
        ListField::new("gpus_measured", Number, |_, agent| {
            optional_number(agent.usage.as_ref().and_then(|usage| usage.host.gpus))
        }),
        ListField::new("gpu_mem_measured", Megabytes, |_, agent| {
            optional_number(agent.usage.as_ref().and_then(|usage| usage.host.gpu_mem))
        }),
        ListField::new("attributes", TextMap, |_, it| {
            let pairs = it.info.attributes.iter();
            let pairs = pairs.map(|(name, value)| (Cow::from(&**name), Cow::from(&**value)));
            match pairs.collect::<Vec<_>>() {
                none if none.is_empty() => FieldValue::Null,
                some => FieldValue::TextMap(some),
            }
        }),
        ListField::new("region", Text, |_, it| {
            let domain = it.info.domain.as_ref();
            domain.map_or(FieldValue::Null, |(region, _)| FieldValue::text(region))
        }),
        ListField::new("zone", Text, |_, it| {
            let domain = it.info.domain.as_ref();
            domain.map_or(FieldValue::Null, |(_, zone)| FieldValue::text(zone))
        }),
        ListField::searchable("address", |_, it| FieldValue::text(&it.info.record.address)),
        ListField::new("version", Text, |_, it| {
            FieldValue::text(it.version.as_deref().unwrap_or_default())
        }),
        // Never false, because agents of earlier releases do not report it.
        ListField::new("open", Text, |_, agent| {
            if agent.is_open {
                FieldValue::Bool(true)
            } else {
                FieldValue::Null
            }
        }),
        ListField::new("registered", Time, |_, it| {
            FieldValue::time(it.info.record.wall_registered)
        }),
    ];
    const DEFAULT_SORT: &'static str = "host,id";

    fn all(tables: &ListingTables) -> impl Iterator<Item = &AgentRow> {
        tables.agents().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.info.record.agent_id, "", ""]
    }

    /// Agents are visible to every reader, as in `/slaves`.
    fn is_visible(&self, _: &ListingTables, _: &Approver) -> bool {
        true
    }
}

/// Counts a framework's tasks that are in one of `states`.
fn count_tasks_in_states(framework: &FrameworkRow, states: &[TaskState]) -> FieldValue<'static> {
    let counts = states
        .iter()
        .filter_map(|state| framework.tasks.get(&(*state as i32)));
    FieldValue::count(counts.sum())
}

impl ListRow for FrameworkRow {
    const FIELDS: &'static [ListField<FrameworkRow>] = &[
        ListField::searchable("id", |_, it| FieldValue::text(&it.info.record.framework_id)),
        ListField::searchable("name", |_, it| FieldValue::text(&it.info.name)),
        ListField::searchable("state", |_, it| FieldValue::text(it.state())),
        ListField::new("since", Time, |_, it| {
            let row = &it.info.record;
            let gone = row.wall_unregistered.or(row.wall_disconnected);
            FieldValue::time(
                gone.or(row.wall_reregistered)
                    .unwrap_or(row.wall_registered),
            )
        }),
        ListField::new("ends_at", Time, |_, it| {
            it.failover_deadline()
                .map_or(FieldValue::Null, FieldValue::time)
        }),
        ListField::new("running", Number, |_, it| {
            count_tasks_in_states(it, &[TaskState::TaskRunning])
        }),
        ListField::new("starting", Number, |_, it| {
            count_tasks_in_states(it, &[TaskState::TaskStaging, TaskState::TaskStarting])
        }),
        ListField::new("finished", Number, |_, it| {
            count_tasks_in_states(it, &[TaskState::TaskFinished])
        }),
        ListField::new("failed", Number, |_, it| {
            let failed = [
                TaskState::TaskFailed,
                TaskState::TaskError,
                TaskState::TaskLost,
                TaskState::TaskDropped,
                TaskState::TaskGone,
                TaskState::TaskGoneByOperator,
            ];
            count_tasks_in_states(it, &failed)
        }),
        ListField::new("killed", Number, |_, it| {
            count_tasks_in_states(it, &[TaskState::TaskKilled])
        }),
        ListField::new("unreachable", Number, |_, it| {
            count_tasks_in_states(it, &[TaskState::TaskUnreachable])
        }),
        ListField::new("offers", Number, |_, it| FieldValue::count(it.offers)),
        ListField::new("cpus_used", Number, |_, it| amount(&it.used, CPUS)),
        ListField::new("cpus_offered", Number, |_, it| amount(&it.offered, CPUS)),
        ListField::new("mem_used", Megabytes, |_, it| amount(&it.used, MEM)),
        ListField::new("mem_offered", Megabytes, |_, it| amount(&it.offered, MEM)),
        ListField::new("disk_used", Megabytes, |_, it| amount(&it.used, DISK)),
        ListField::new("disk_offered", Megabytes, |_, it| amount(&it.offered, DISK)),
        ListField::new("gpus_used", Number, |_, it| nonzero_amount(&it.used, GPUS)),
        ListField::new("cpus_measured", Number, |_, it| {
            optional_number(it.measured.cpus.map(|it| (it * 100.0).round() / 100.0))
        }),
        ListField::new("mem_measured", Megabytes, |_, it| {
            optional_number(it.measured.mem.map(|it| (it * 10.0).round() / 10.0))
        }),
        ListField::new("roles", TextList, |_, it| {
            let roles = it.info.roles.iter();
            FieldValue::TextList(roles.map(|it| it.as_str().into()).collect())
        }),
        ListField::new("user", Text, |_, it| FieldValue::text(&it.info.user)),
        ListField::searchable("principal", |_, it| {
            FieldValue::text(&it.info.record.principal)
        }),
        ListField::searchable("host", |_, it| FieldValue::text(&it.info.host)),
        ListField::new("url", Text, |_, it| FieldValue::text(&it.info.url)),
        ListField::new("registered", Time, |_, it| {
            FieldValue::time(it.info.record.wall_registered)
        }),
    ];
    const DEFAULT_SORT: &'static str = "state,name,id";

    fn all(tables: &ListingTables) -> impl Iterator<Item = &FrameworkRow> {
        tables.frameworks().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.info.record.framework_id, "", ""]
    }

    fn is_visible(&self, _: &ListingTables, approver: &Approver) -> bool {
        approver.restricted_principal().is_none() || approver.can_view_framework(&self.info.user)
    }

    fn acl_actions<'a>(&'a self, _: &'a ListingTables) -> (&'static [Action], Option<&'a str>) {
        (
            &[Action::TeardownFrameworks],
            framework_principal(&self.info.record),
        )
    }
}

/// Returns a quota's guarantee or limit for one resource.
fn quota_amount(
    amounts: Option<&std::collections::BTreeMap<String, wire::value::Scalar>>,
    name: &str,
) -> FieldValue<'static> {
    let amount = amounts.and_then(|it| it.get(name));
    amount.map_or(FieldValue::Null, |it| FieldValue::Number(it.value))
}

fn quota_guarantee(role: &RoleRow, name: &str) -> FieldValue<'static> {
    quota_amount(role.quota.as_ref().map(|it| &it.guarantees), name)
}

fn quota_limit(role: &RoleRow, name: &str) -> FieldValue<'static> {
    quota_amount(role.quota.as_ref().map(|it| &it.limits), name)
}

impl ListRow for RoleRow {
    const FIELDS: &'static [ListField<RoleRow>] = &[
        ListField::searchable("name", |_, it| FieldValue::text(&it.name)),
        ListField::new("weight", Number, |_, it| {
            FieldValue::Number(it.weight.map_or(1.0, |micro| micro as f64 / 1e6))
        }),
        ListField::new("frameworks", Number, |_, it| {
            FieldValue::count(it.frameworks)
        }),
        ListField::new("waiting", Number, |_, it| FieldValue::count(it.waiting)),
        ListField::new("tasks", Number, |_, it| FieldValue::count(it.totals.tasks)),
        ListField::new("cpus_used", Number, |_, it| amount(&it.totals.used, CPUS)),
        ListField::new("cpus_offered", Number, |_, it| {
            amount(&it.totals.offered, CPUS)
        }),
        ListField::new("cpus_reserved", Number, |_, it| {
            amount(&it.totals.reserved, CPUS)
        }),
        ListField::new("cpus_consumed", Number, |_, it| {
            amount(&it.totals.quota_consumed(), CPUS)
        }),
        ListField::new("cpus_guarantee", Number, |_, it| {
            quota_guarantee(it, "cpus")
        }),
        ListField::new("cpus_limit", Number, |_, it| quota_limit(it, "cpus")),
        ListField::new("mem_used", Megabytes, |_, it| amount(&it.totals.used, MEM)),
        ListField::new("mem_offered", Megabytes, |_, it| {
            amount(&it.totals.offered, MEM)
        }),
        ListField::new("mem_reserved", Megabytes, |_, it| {
            amount(&it.totals.reserved, MEM)
        }),
        ListField::new("mem_consumed", Megabytes, |_, it| {
            amount(&it.totals.quota_consumed(), MEM)
        }),
        ListField::new("mem_guarantee", Megabytes, |_, it| {
            quota_guarantee(it, "mem")
        }),
        ListField::new("mem_limit", Megabytes, |_, it| quota_limit(it, "mem")),
        ListField::new("disk_used", Megabytes, |_, it| {
            amount(&it.totals.used, DISK)
        }),
        ListField::new("disk_reserved", Megabytes, |_, it| {
            amount(&it.totals.reserved, DISK)
        }),
        ListField::new("disk_consumed", Megabytes, |_, it| {
            amount(&it.totals.quota_consumed(), DISK)
        }),
        ListField::new("disk_guarantee", Megabytes, |_, it| {
            quota_guarantee(it, "disk")
        }),
        ListField::new("disk_limit", Megabytes, |_, it| quota_limit(it, "disk")),
        ListField::new("gpus_used", Number, |_, it| {
            nonzero_amount(&it.totals.used, GPUS)
        }),
        ListField::new("gpus_guarantee", Number, |_, it| {
            quota_guarantee(it, "gpus")
        }),
        ListField::new("gpus_limit", Number, |_, it| quota_limit(it, "gpus")),
    ];
    const DEFAULT_SORT: &'static str = "name";

    fn all(tables: &ListingTables) -> impl Iterator<Item = &RoleRow> {
        tables.roles().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.name, "", ""]
    }

    fn is_visible(&self, _: &ListingTables, approver: &Approver) -> bool {
        approver.can_view_role(&self.name)
    }

    fn acl_actions<'a>(&'a self, _: &'a ListingTables) -> (&'static [Action], Option<&'a str>) {
        (
            &[Action::UpdateQuotas, Action::UpdateWeights],
            Some(&self.name),
        )
    }
}

/// Returns the amount of one resource in an offer, including revocable resources.
fn offered_amount(offer: &Offer, name: &str) -> FieldValue<'static> {
    let amounts = offer.resources.iter().filter(|it| &*it.name == name);
    let sum: Scalar = amounts.filter_map(|it| it.amount()).sum();
    FieldValue::Number(sum.as_f64())
}

impl ListRow for Arc<Offer> {
    const FIELDS: &'static [ListField<Arc<Offer>>] = &[
        ListField::searchable("id", |_, it| FieldValue::text(it.id.as_str())),
        ListField::searchable("framework", |_, it| {
            FieldValue::text(it.framework_id.as_str())
        }),
        ListField::searchable("framework_name", |tables, it| {
            optional_text(
                tables
                    .framework(it.framework_id.as_str())
                    .map(|it| &*it.name),
            )
        }),
        ListField::searchable("agent", |_, it| FieldValue::text(it.agent_id.as_str())),
        ListField::searchable("host", |_, it| FieldValue::text(&it.hostname)),
        ListField::searchable("host_name", |tables, offer| {
            let agent = tables.agent(offer.agent_id.as_str());
            optional_text(agent.and_then(|agent| agent.host_name.as_deref()))
        }),
        ListField::searchable("role", |_, it| FieldValue::text(it.role.as_str())),
        ListField::new("cpus", Number, |_, it| offered_amount(it, "cpus")),
        ListField::new("mem", Megabytes, |_, it| offered_amount(it, "mem")),
        ListField::new("disk", Megabytes, |_, it| offered_amount(it, "disk")),
        ListField::new("gpus", Number, |_, it| offered_amount(it, "gpus")),
    ];
    const DEFAULT_SORT: &'static str = "framework_name,host,id";

    fn all(tables: &ListingTables) -> impl Iterator<Item = &Arc<Offer>> {
        tables.offers()
    }

    fn key(&self) -> [&str; 3] {
        [self.id.as_str(), "", ""]
    }

    fn is_visible(&self, tables: &ListingTables, approver: &Approver) -> bool {
        let framework = || tables.framework(self.framework_id.as_str());
        approver.restricted_principal().is_none()
            || framework().is_some_and(|it| approver.can_view_framework(&it.user))
                && approver.can_view_framework_in(self.role.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::HistoryEvent;

    fn assert_fields_documented<R: ListRow>(title: &str) {
        let doc = include_str!("../../../../docs/reference/web-api.md");
        let start = doc.find(&format!("\n### {title}\n")).expect(title);
        let section = doc[start + 1..].split("\n#").next().unwrap();
        let lines = section.lines().filter_map(|it| it.strip_prefix("| `"));
        let documented: Vec<_> = lines.flat_map(|it| it.split('|').next()).collect();
        let documented = documented
            .iter()
            .flat_map(|it| it.split(','))
            .map(|it| it.trim().replace('`', ""));
        let documented: Vec<_> = documented.collect();
        let actual: Vec<_> = R::FIELDS.iter().map(|it| it.name).collect();
        assert_eq!(documented, actual, "{title}");
    }

    #[test]
    fn fields_are_documented() {
        assert_fields_documented::<TaskRow>("tasks");
        assert_fields_documented::<AgentRow>("agents");
        assert_fields_documented::<FrameworkRow>("frameworks");
        assert_fields_documented::<RoleRow>("roles");
        assert_fields_documented::<Arc<Offer>>("offers");
        assert_fields_documented::<Arc<HistoryEvent>>("events");
    }
}
