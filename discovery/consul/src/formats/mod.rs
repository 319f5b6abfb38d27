//! Derives the desired entries from the endpoint table.

mod kv;
mod marathon;
mod mesos;
#[cfg(test)]
mod tests;

use crate::{
    Format, Options,
    entry::{Entry, Host},
};
use std::{collections::BTreeSet, sync::Arc};
use tepui_endpoints::{Table, Task};

/// A row of the table from which entries are derived.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Masters,
    Agent(Arc<str>),
    App(Arc<str>),
    Task((Arc<str>, Arc<str>)),
}

impl Source {
    fn of_task(task: &Arc<Task>) -> Source {
        Source::Task((task.service.clone(), task.id.clone()))
    }
}

/// Returns the sources whose entries may differ between two tables.
pub(crate) fn changed_sources(before: &Table, after: &Table) -> BTreeSet<Source> {
    let mut sources = BTreeSet::new();
    if before.masters != after.masters {
        sources.insert(Source::Masters);
    }
    if before.masters.uses_tls != after.masters.uses_tls {
        sources.extend(after.agents.keys().cloned().map(Source::Agent));
    }
    let agents = after.changed_agents(before);
    let agents = agents.filter_map(|it| it.after.or(it.before));
    sources.extend(agents.map(|it| Source::Agent(it.id.clone())));
    let tasks = after.changed_tasks(before);
    let tasks = tasks.filter_map(|it| it.after.or(it.before));
    sources.extend(tasks.map(Source::of_task));
    for change in after.changed_services(before) {
        let service = change.after.or(change.before);
        sources.extend(service.map(|it| Source::App(it.key.clone())));
        let Some((old, new)) = change.before.zip(change.after) else {
            continue;
        };
        // Only the tasks of apps take these from their service.
        let has_new_settings = new.is_app
            && (
                &old.labels,
                &old.ports,
                &old.health_checks,
                &old.earlier_checks,
            ) != (
                &new.labels,
                &new.ports,
                &new.health_checks,
                &new.earlier_checks,
            );
        if has_new_settings
            || old.canary != new.canary
            || (old.is_app, &old.name, &old.framework) != (new.is_app, &new.name, &new.framework)
        {
            sources.extend(after.tasks_of(&new.key).map(Source::of_task));
        }
    }
    sources
}

/// Returns the entries of a source, with distinct IDs. A source that is not in the table has none.
pub(crate) fn entries(options: &Options, table: &Table, source: &Source) -> Vec<Entry> {
    let writes = |format| options.formats.contains(&format);
    let mut entries = Vec::new();
    match source {
        Source::Masters if writes(Format::Mesos) => {
            entries.extend(mesos::masters(options, &table.masters));
        }
        Source::Agent(id) if writes(Format::Mesos) => {
            let agent = table.agents.get(id);
            entries.extend(agent.map(|it| mesos::agent(options, it, table.masters.uses_tls)));
        }
        Source::App(key) if writes(Format::Kv) => {
            let app = table.services.get(key).filter(|it| it.is_app);
            entries.extend(app.map(|it| kv::app(options, it)));
        }
        Source::Task(key) => {
            let Some((task, service)) = table.tasks.get(key).zip(table.services.get(&key.0)) else {
                return entries;
            };
            // Some formats list tasks that are starting, and this one would pass their checks.
            if task.canary_weight(service) == Some(0) {
                return entries;
            }
            if writes(Format::Mesos) {
                entries.extend(mesos::task(options, service, task));
            }
            if writes(Format::Marathon) && service.is_app {
                entries.extend(marathon::task(options, service, task));
            }
            if writes(Format::Kv) && service.is_app {
                entries.extend(kv::task(options, service, task));
            }
        }
        _ => {}
    }
    // The first of equal IDs wins, so a named port keeps its tags.
    let mut ids = BTreeSet::new();
    entries.retain(|it| ids.insert(it.id.clone()));
    entries
}

fn host_of(task: &Task) -> Host {
    Host {
        name: task.host.clone(),
        address: task.host_address.to_string(),
    }
}

/// Returns the items of a comma-separated list.
fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// Returns the tags without repetitions, in their order.
fn distinct<T: Into<String>>(tags: impl IntoIterator<Item = T>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let tags = tags.into_iter().map(Into::into);
    tags.filter(|it: &String| seen.insert(it.clone())).collect()
}
