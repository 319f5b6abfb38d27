//! What the rows of each list have. A field that is added here can be shown, filtered and sorted by
//! everywhere; docs/web-api.md lists them, which a test checks.

use super::{
    amounts::Amounts,
    rows::{AgentRow, FrameworkRow, RoleRow, TaskRow},
    tables::{Listed, Tables},
    value::{
        Field,
        Kind::{Megabytes, Number, Pairs, Text, Texts, Time},
        Value,
    },
};
use crate::{render::tasks, view::authorization::Sight};
use std::{borrow::Cow, sync::Arc};
use tepui_master_machine::{
    auth::acls::Action,
    model::{
        Scalar, log,
        offer::Offer,
        wire::{self, TaskState},
    },
};

const CPUS: usize = 0;
const MEM: usize = 1;
const DISK: usize = 2;
const GPUS: usize = 3;

fn amount(amounts: &Amounts, which: usize) -> Value<'static> {
    Value::Number(amounts.0[which].as_f64())
}

/// An amount that most rows have nothing of.
fn rare(amounts: &Amounts, which: usize) -> Value<'static> {
    match amounts.0[which] {
        Scalar::ZERO => Value::Nothing,
        some => Value::Number(some.as_f64()),
    }
}

/// What was measured, if it was.
fn measured(figure: Option<f64>) -> Value<'static> {
    figure.map_or(Value::Nothing, Value::Number)
}

/// A constant's name without what all of its kind begin with, in small letters.
fn plain(name: &'static str, prefix: &str) -> Value<'static> {
    let short = name.strip_prefix(prefix).unwrap_or(name);
    Value::Text(short.to_ascii_lowercase().into())
}

/// `running` for TASK_RUNNING.
pub(crate) fn state_of(task: &TaskRow) -> &'static str {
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

/// What is known of somebody, or nothing.
fn known<'a>(text: Option<&'a str>) -> Value<'a> {
    text.map_or(Value::Nothing, Value::text)
}

/// Ports as they are written: `31000`, `31002-31005`.
fn ports(resources: &[wire::Resource]) -> Value<'static> {
    let ranges = resources.iter().filter(|it| it.name == "ports");
    let ranges = ranges.filter_map(|it| it.ranges.as_ref());
    let texts = ranges
        .flat_map(|it| &it.range)
        .map(|it| match it.begin == it.end {
            true => Cow::Owned(it.begin.to_string()),
            false => Cow::Owned(format!("{}-{}", it.begin, it.end)),
        });
    match texts.collect::<Vec<_>>() {
        none if none.is_empty() => Value::Nothing,
        some => Value::Texts(some),
    }
}

/// Whose a framework is, for rules about its end.
fn owner(row: &log::Framework) -> Option<&str> {
    Some(row.principal.as_str()).filter(|it| !it.is_empty())
}

impl Listed for TaskRow {
    const FIELDS: &'static [Field<TaskRow>] = &[
        Field::searched("id", |_, it| Value::text(it.row.task_id.as_str())),
        Field::searched("name", |_, it| Value::text(it.row.name())),
        Field::searched("state", |_, it| Value::text(state_of(it))),
        Field::new("since", Time, |_, it| Value::time(it.since)),
        Field::searched("framework", |_, it| {
            Value::text(it.row.framework_id.as_str())
        }),
        Field::searched("framework_name", |tables, it| {
            known(tables.framework_of(it).map(|it| &*it.name))
        }),
        Field::searched("agent", |_, it| Value::text(it.row.agent_id.as_str())),
        Field::searched("host", |tables, it| known(tables.host_of(it))),
        Field::new("cpus", Number, |_, it| amount(&it.given, CPUS)),
        Field::new("mem", Megabytes, |_, it| amount(&it.given, MEM)),
        Field::new("disk", Megabytes, |_, it| rare(&it.given, DISK)),
        Field::new("gpus", Number, |_, it| rare(&it.given, GPUS)),
        Field::new("cpus_measured", Number, |tables, it| {
            measured(tables.usage_of(it).and_then(|it| it.cpus))
        }),
        Field::new("mem_measured", Megabytes, |tables, it| {
            measured(tables.usage_of(it).and_then(|it| it.mem))
        }),
        Field::new("ports", Texts, |_, it| ports(&it.row.resources())),
        Field::searched("message", |_, it| {
            it.status()
                .map_or(Value::Nothing, |it| Value::text(it.message()))
        }),
        Field::new("reason", Text, |_, it| {
            let reason = it.status().and_then(|it| it.reason);
            match reason.map(wire::task_status::Reason::try_from) {
                Some(Ok(reason)) => plain(reason.as_str_name(), "REASON_"),
                _ => Value::Nothing,
            }
        }),
        Field::new("healthy", Text, |_, it| {
            let healthy = it.status().and_then(|it| it.healthy);
            healthy.map_or(Value::Nothing, Value::Flag)
        }),
        Field::searched("role", |_, it| Value::text(it.row.role())),
        Field::new("user", Text, |tables, it| Value::text(tables.user_of(it))),
        Field::new("launched", Time, |_, it| Value::time(it.row.wall_launched)),
        Field::new("executor", Text, |_, it| Value::text(it.row.executor_id())),
        Field::new("container", Text, |_, it| {
            Value::text(it.row.container_id())
        }),
        Field::new("over", Text, |_, it| Value::Flag(it.row.completed)),
        Field::new("labels", Pairs, |_, it| {
            let labels = tasks::label_texts(it.row.info_payload()).into_iter();
            let labels = labels.map(|(name, value)| (name.into(), value.into()));
            match labels.collect::<Vec<_>>() {
                none if none.is_empty() => Value::Nothing,
                some => Value::Pairs(some),
            }
        }),
    ];
    const ORDER: &'static str = "-since";

    fn all(tables: &Tables) -> impl Iterator<Item = &TaskRow> {
        tables.tasks()
    }

    fn key(&self) -> [&str; 3] {
        [
            self.row.framework_id.as_str(),
            self.row.task_id.as_str(),
            self.row.container_id(),
        ]
    }

    /// Containers are looked up where nothing else tells two apart.
    fn order_of_keys(&self, other: &TaskRow) -> std::cmp::Ordering {
        let (one, other) = (&self.row, &other.row);
        let ids = (&one.framework_id, &one.task_id).cmp(&(&other.framework_id, &other.task_id));
        ids.then_with(|| one.container_id().cmp(other.container_id()))
    }

    fn is_seen(&self, tables: &Tables, sight: &Sight) -> bool {
        sight.of().is_none() || {
            let framework = tables.framework_of(self);
            framework.is_some_and(|it| sight.framework(&it.user))
                && sight.task(tables.user_of(self))
        }
    }

    fn acts<'a>(&'a self, tables: &'a Tables) -> (&'static [Action], Option<&'a str>) {
        let framework = tables.framework_of(self);
        let owner = framework.and_then(|it| owner(&it.row));
        (&[Action::TeardownFrameworks], owner)
    }
}

impl Listed for AgentRow {
    const FIELDS: &'static [Field<AgentRow>] = &[
        Field::searched("id", |_, it| Value::text(&it.facts.row.agent_id)),
        Field::searched("host", |_, it| Value::text(&it.facts.host)),
        Field::searched("state", |_, it| Value::text(it.state())),
        Field::new("since", Time, |_, it| {
            let row = &it.facts.row;
            let began = row.drain.as_ref().and_then(|it| it.wall_began);
            let since = row.wall_gone.or(row.wall_unreachable).or(began);
            Value::time(
                since
                    .or(row.wall_reregistered)
                    .unwrap_or(row.wall_registered),
            )
        }),
        Field::new("tasks", Number, |_, it| Value::count(it.tasks)),
        Field::new("cpus_total", Number, |_, it| amount(&it.total, CPUS)),
        Field::new("cpus_used", Number, |_, it| amount(&it.used, CPUS)),
        Field::new("cpus_reserved", Number, |_, it| amount(&it.reserved, CPUS)),
        Field::new("cpus_offered", Number, |_, it| amount(&it.offered, CPUS)),
        Field::new("mem_total", Megabytes, |_, it| amount(&it.total, MEM)),
        Field::new("mem_used", Megabytes, |_, it| amount(&it.used, MEM)),
        Field::new("mem_reserved", Megabytes, |_, it| amount(&it.reserved, MEM)),
        Field::new("mem_offered", Megabytes, |_, it| amount(&it.offered, MEM)),
        Field::new("disk_total", Megabytes, |_, it| amount(&it.total, DISK)),
        Field::new("disk_used", Megabytes, |_, it| amount(&it.used, DISK)),
        Field::new("disk_reserved", Megabytes, |_, it| {
            amount(&it.reserved, DISK)
        }),
        Field::new("disk_offered", Megabytes, |_, it| amount(&it.offered, DISK)),
        Field::new("gpus_total", Number, |_, it| rare(&it.total, GPUS)),
        Field::new("gpus_used", Number, |_, it| rare(&it.used, GPUS)),
        Field::new("cpus_measured", Number, |_, it| {
            measured(it.usage.as_ref().and_then(|it| it.machine.cpus))
        }),
        Field::new("mem_measured", Megabytes, |_, it| {
            measured(it.usage.as_ref().and_then(|it| it.machine.mem))
        }),
        Field::new("disk_measured", Megabytes, |_, it| {
            measured(it.usage.as_ref().and_then(|it| it.machine.disk))
        }),
        Field::new("attributes", Pairs, |_, it| {
            let pairs = it.facts.attributes.iter();
            let pairs = pairs.map(|(name, value)| (Cow::from(&**name), Cow::from(&**value)));
            match pairs.collect::<Vec<_>>() {
                none if none.is_empty() => Value::Nothing,
                some => Value::Pairs(some),
            }
        }),
        Field::new("region", Text, |_, it| {
            let domain = it.facts.domain.as_ref();
            domain.map_or(Value::Nothing, |(region, _)| Value::text(region))
        }),
        Field::new("zone", Text, |_, it| {
            let domain = it.facts.domain.as_ref();
            domain.map_or(Value::Nothing, |(_, zone)| Value::text(zone))
        }),
        Field::searched("address", |_, it| Value::text(&it.facts.row.address)),
        Field::new("version", Text, |_, it| {
            Value::text(it.release.as_deref().unwrap_or_default())
        }),
        Field::new("registered", Time, |_, it| {
            Value::time(it.facts.row.wall_registered)
        }),
    ];
    const ORDER: &'static str = "host,id";

    fn all(tables: &Tables) -> impl Iterator<Item = &AgentRow> {
        tables.agents().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.facts.row.agent_id, "", ""]
    }

    /// As at `/slaves`.
    fn is_seen(&self, _: &Tables, _: &Sight) -> bool {
        true
    }
}

/// Tasks of a framework in some states.
fn tasks_in(it: &FrameworkRow, states: &[TaskState]) -> Value<'static> {
    let counts = states
        .iter()
        .filter_map(|state| it.tasks.get(&(*state as i32)));
    Value::count(counts.sum())
}

impl Listed for FrameworkRow {
    const FIELDS: &'static [Field<FrameworkRow>] = &[
        Field::searched("id", |_, it| Value::text(&it.facts.row.framework_id)),
        Field::searched("name", |_, it| Value::text(&it.facts.name)),
        Field::searched("state", |_, it| Value::text(it.state())),
        Field::new("since", Time, |_, it| {
            let row = &it.facts.row;
            let gone = row.wall_unregistered.or(row.wall_disconnected);
            Value::time(
                gone.or(row.wall_reregistered)
                    .unwrap_or(row.wall_registered),
            )
        }),
        Field::new("ends_at", Time, |_, it| {
            it.ends_at().map_or(Value::Nothing, Value::time)
        }),
        Field::new("running", Number, |_, it| {
            tasks_in(it, &[TaskState::TaskRunning])
        }),
        Field::new("starting", Number, |_, it| {
            tasks_in(it, &[TaskState::TaskStaging, TaskState::TaskStarting])
        }),
        Field::new("finished", Number, |_, it| {
            tasks_in(it, &[TaskState::TaskFinished])
        }),
        Field::new("failed", Number, |_, it| {
            let failed = [
                TaskState::TaskFailed,
                TaskState::TaskError,
                TaskState::TaskLost,
                TaskState::TaskDropped,
                TaskState::TaskGone,
                TaskState::TaskGoneByOperator,
            ];
            tasks_in(it, &failed)
        }),
        Field::new("killed", Number, |_, it| {
            tasks_in(it, &[TaskState::TaskKilled])
        }),
        Field::new("unreachable", Number, |_, it| {
            tasks_in(it, &[TaskState::TaskUnreachable])
        }),
        Field::new("offers", Number, |_, it| Value::count(it.offers)),
        Field::new("cpus_used", Number, |_, it| amount(&it.used, CPUS)),
        Field::new("cpus_offered", Number, |_, it| amount(&it.offered, CPUS)),
        Field::new("mem_used", Megabytes, |_, it| amount(&it.used, MEM)),
        Field::new("mem_offered", Megabytes, |_, it| amount(&it.offered, MEM)),
        Field::new("disk_used", Megabytes, |_, it| amount(&it.used, DISK)),
        Field::new("disk_offered", Megabytes, |_, it| amount(&it.offered, DISK)),
        Field::new("gpus_used", Number, |_, it| rare(&it.used, GPUS)),
        Field::new("cpus_measured", Number, |_, it| {
            measured(it.measured.cpus.map(|it| (it * 100.0).round() / 100.0))
        }),
        Field::new("mem_measured", Megabytes, |_, it| {
            measured(it.measured.mem.map(|it| (it * 10.0).round() / 10.0))
        }),
        Field::new("roles", Texts, |_, it| {
            let roles = it.facts.roles.iter();
            Value::Texts(roles.map(|it| it.as_str().into()).collect())
        }),
        Field::new("user", Text, |_, it| Value::text(&it.facts.user)),
        Field::searched("principal", |_, it| Value::text(&it.facts.row.principal)),
        Field::searched("host", |_, it| Value::text(&it.facts.host)),
        Field::new("url", Text, |_, it| Value::text(&it.facts.url)),
        Field::new("registered", Time, |_, it| {
            Value::time(it.facts.row.wall_registered)
        }),
    ];
    const ORDER: &'static str = "state,name,id";

    fn all(tables: &Tables) -> impl Iterator<Item = &FrameworkRow> {
        tables.frameworks().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.facts.row.framework_id, "", ""]
    }

    fn is_seen(&self, _: &Tables, sight: &Sight) -> bool {
        sight.of().is_none() || sight.framework(&self.facts.user)
    }

    fn acts<'a>(&'a self, _: &'a Tables) -> (&'static [Action], Option<&'a str>) {
        (&[Action::TeardownFrameworks], owner(&self.facts.row))
    }
}

/// What a quota says of one resource.
fn bound(
    amounts: Option<&std::collections::BTreeMap<String, wire::value::Scalar>>,
    name: &str,
) -> Value<'static> {
    let amount = amounts.and_then(|it| it.get(name));
    amount.map_or(Value::Nothing, |it| Value::Number(it.value))
}

fn guarantee(it: &RoleRow, name: &str) -> Value<'static> {
    bound(it.quota.as_ref().map(|it| &it.guarantees), name)
}

fn limit(it: &RoleRow, name: &str) -> Value<'static> {
    bound(it.quota.as_ref().map(|it| &it.limits), name)
}

impl Listed for RoleRow {
    const FIELDS: &'static [Field<RoleRow>] = &[
        Field::searched("name", |_, it| Value::text(&it.name)),
        Field::new("weight", Number, |_, it| {
            Value::Number(it.weight.map_or(1.0, |micro| micro as f64 / 1e6))
        }),
        Field::new("frameworks", Number, |_, it| Value::count(it.frameworks)),
        Field::new("waiting", Number, |_, it| Value::count(it.waiting)),
        Field::new("tasks", Number, |_, it| Value::count(it.holding.tasks)),
        Field::new("cpus_used", Number, |_, it| amount(&it.holding.used, CPUS)),
        Field::new("cpus_offered", Number, |_, it| {
            amount(&it.holding.offered, CPUS)
        }),
        Field::new("cpus_reserved", Number, |_, it| {
            amount(&it.holding.reserved, CPUS)
        }),
        Field::new("cpus_consumed", Number, |_, it| {
            amount(&it.holding.consumed(), CPUS)
        }),
        Field::new("cpus_guarantee", Number, |_, it| guarantee(it, "cpus")),
        Field::new("cpus_limit", Number, |_, it| limit(it, "cpus")),
        Field::new("mem_used", Megabytes, |_, it| amount(&it.holding.used, MEM)),
        Field::new("mem_offered", Megabytes, |_, it| {
            amount(&it.holding.offered, MEM)
        }),
        Field::new("mem_reserved", Megabytes, |_, it| {
            amount(&it.holding.reserved, MEM)
        }),
        Field::new("mem_consumed", Megabytes, |_, it| {
            amount(&it.holding.consumed(), MEM)
        }),
        Field::new("mem_guarantee", Megabytes, |_, it| guarantee(it, "mem")),
        Field::new("mem_limit", Megabytes, |_, it| limit(it, "mem")),
        Field::new("disk_used", Megabytes, |_, it| {
            amount(&it.holding.used, DISK)
        }),
        Field::new("disk_reserved", Megabytes, |_, it| {
            amount(&it.holding.reserved, DISK)
        }),
        Field::new("disk_consumed", Megabytes, |_, it| {
            amount(&it.holding.consumed(), DISK)
        }),
        Field::new("disk_guarantee", Megabytes, |_, it| guarantee(it, "disk")),
        Field::new("disk_limit", Megabytes, |_, it| limit(it, "disk")),
        Field::new("gpus_used", Number, |_, it| rare(&it.holding.used, GPUS)),
        Field::new("gpus_guarantee", Number, |_, it| guarantee(it, "gpus")),
        Field::new("gpus_limit", Number, |_, it| limit(it, "gpus")),
    ];
    const ORDER: &'static str = "name";

    fn all(tables: &Tables) -> impl Iterator<Item = &RoleRow> {
        tables.roles().iter()
    }

    fn key(&self) -> [&str; 3] {
        [&self.name, "", ""]
    }

    fn is_seen(&self, _: &Tables, sight: &Sight) -> bool {
        sight.role(&self.name)
    }

    fn acts<'a>(&'a self, _: &'a Tables) -> (&'static [Action], Option<&'a str>) {
        (
            &[Action::UpdateQuotas, Action::UpdateWeights],
            Some(&self.name),
        )
    }
}

/// What of an offer there is, revocable resources included.
fn offered(offer: &Offer, name: &str) -> Value<'static> {
    let amounts = offer.resources.iter().filter(|it| &*it.name == name);
    let sum: Scalar = amounts.filter_map(|it| it.amount()).sum();
    Value::Number(sum.as_f64())
}

impl Listed for Arc<Offer> {
    const FIELDS: &'static [Field<Arc<Offer>>] = &[
        Field::searched("id", |_, it| Value::text(it.id.as_str())),
        Field::searched("framework", |_, it| Value::text(it.framework_id.as_str())),
        Field::searched("framework_name", |tables, it| {
            known(
                tables
                    .framework(it.framework_id.as_str())
                    .map(|it| &*it.name),
            )
        }),
        Field::searched("agent", |_, it| Value::text(it.agent_id.as_str())),
        Field::searched("host", |_, it| Value::text(&it.hostname)),
        Field::searched("role", |_, it| Value::text(it.role.as_str())),
        Field::new("cpus", Number, |_, it| offered(it, "cpus")),
        Field::new("mem", Megabytes, |_, it| offered(it, "mem")),
        Field::new("disk", Megabytes, |_, it| offered(it, "disk")),
        Field::new("gpus", Number, |_, it| offered(it, "gpus")),
    ];
    const ORDER: &'static str = "framework_name,host,id";

    fn all(tables: &Tables) -> impl Iterator<Item = &Arc<Offer>> {
        tables.offers()
    }

    fn key(&self) -> [&str; 3] {
        [self.id.as_str(), "", ""]
    }

    fn is_seen(&self, tables: &Tables, sight: &Sight) -> bool {
        let framework = || tables.framework(self.framework_id.as_str());
        sight.of().is_none() || framework().is_some_and(|it| sight.framework(&it.user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Event;

    fn check<R: Listed>(title: &str) {
        let text = include_str!("../../../docs/web-api.md");
        let at = text.find(&format!("\n### {title}\n")).expect(title);
        let section = text[at + 1..].split("\n#").next().unwrap();
        let lines = section.lines().filter_map(|it| it.strip_prefix("| `"));
        let said: Vec<_> = lines.flat_map(|it| it.split('|').next()).collect();
        let said = said
            .iter()
            .flat_map(|it| it.split(','))
            .map(|it| it.trim().replace('`', ""));
        let said: Vec<_> = said.collect();
        let are: Vec<_> = R::FIELDS.iter().map(|it| it.name).collect();
        assert_eq!(said, are, "{title}");
    }

    #[test]
    fn fields_are_documented() {
        check::<TaskRow>("tasks");
        check::<AgentRow>("agents");
        check::<FrameworkRow>("frameworks");
        check::<RoleRow>("roles");
        check::<Arc<Offer>>("offers");
        check::<Arc<Event>>("events");
    }
}
