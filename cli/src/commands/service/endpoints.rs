//! `tepui service endpoints`: lists where the tasks of every framework can be reached.

use crate::{
    Context,
    host_names::{self, HostNames},
    ids,
    lists::watch::{redraw, visible_rows},
    output::{self, TableColumn, TableStyle},
};
use anyhow::Result;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
};
use tepui_discovery::{TableWatch, WatchOptions};
use tepui_endpoints::{Service, Table, Task};
use tepui_operator_api::{Error, StatusCode, text};

const COLUMNS: &[TableColumn] = &[
    ("SERVICE", |it| text(it, "service").to_owned()),
    ("FRAMEWORK", |it| text(it, "framework").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("ENDPOINT", |it| text(it, "endpoint").to_owned()),
    ("PROTOCOL", |it| text(it, "protocol").to_owned()),
    ("NAME", |it| text(it, "port_name").to_owned()),
    ("TASK", |it| text(it, "task").to_owned()),
    ("HOST", |row| host_names::of_row(row).to_owned()),
];

/// Options of `tepui service endpoints`.
#[derive(Debug, clap::Args)]
pub(super) struct EndpointsOptions {
    /// Service ID such as /shop/web or a unique suffix of it, or the name of another framework's
    /// tasks (default: all services)
    service: Option<String>,
    /// List only the services of the framework with this name or ID
    #[arg(long, value_name = "FRAMEWORK")]
    framework: Option<String>,
    /// Keep the table up to date; with --json or without a terminal, print one JSON object per
    /// change
    #[arg(short, long)]
    watch: bool,
}

impl EndpointsOptions {
    /// Replaces an abbreviated service name with the full one.
    fn resolve(mut self, table: &Table) -> Result<EndpointsOptions> {
        if let Some(name) = &self.framework {
            let mut frameworks = table.frameworks.values();
            if !frameworks.any(|it| it.name == *name || *it.id == **name) {
                ids::require_unique("framework", "tepui framework list", name, Vec::new())?;
            }
        }
        let Some(name) = self.service.take() else {
            return Ok(self);
        };
        let names: Vec<&str> = self.services(table).map(|it| it.name.as_str()).collect();
        let path = format!("/{}", name.trim_matches('/'));
        // An app goes before another framework's tasks, as in the other service commands.
        let exact = [&*path, &*name].into_iter().find(|it| names.contains(it));
        let matches = match exact {
            Some(exact) => vec![exact],
            None => names.into_iter().filter(|it| it.ends_with(&path)).collect(),
        };
        let full = ids::require_unique("service", "tepui service endpoints", &name, matches)?;
        self.service = Some(full);
        Ok(self)
    }

    fn services<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a Service> {
        let services = table.services.values().map(|it| &**it);
        services.filter(|it| {
            let is_its_framework =
                |name: &String| it.framework == *name || *it.framework_id == **name;
            self.service.as_ref().is_none_or(|name| it.name == *name)
                && self.framework.as_ref().is_none_or(is_its_framework)
        })
    }

    fn rows(&self, table: &Table) -> Vec<Value> {
        let mut services: Vec<&Service> = self.services(table).collect();
        services.sort_by_key(|&it| (&it.name, &it.framework));
        let rows = services.into_iter().flat_map(|service| {
            let tasks = table.tasks_of(&service.key);
            tasks.flat_map(move |task| task_rows(service, task))
        });
        rows.collect()
    }
}

/// Adds `host_name` to the rows whose host has a name.
fn with_host_names(mut rows: Vec<Value>, names: &HostNames) -> Vec<Value> {
    for row in &mut rows {
        if let Some(name) = names.get(text(row, "host")) {
            row["host_name"] = name.into();
        }
    }
    rows
}

/// Returns a row for each endpoint of a task, or one with only its address if it has no port.
fn task_rows(service: &Service, task: &Task) -> Vec<Value> {
    let endpoints = task.endpoints.iter().map(Some);
    let endpoints = endpoints.chain(task.endpoints.is_empty().then_some(None));
    let own_address = task.addresses.first().unwrap_or(&task.host_address);
    let rows = endpoints.enumerate().map(|(number, it)| {
        json!({
            "key": format!("{}/{}/{number}", service.framework_id, task.id),
            "service": service.name,
            "framework": service.framework,
            "framework_id": &*service.framework_id,
            "task": &*task.id,
            "host": task.host,
            "state": task.state,
            "endpoint": it.map_or(own_address.to_string(), |it| it.socket_address().to_string()),
            "address": it.map_or(own_address, |it| &it.address),
            "port": it.map(|it| it.port),
            "port_index": it.map(|it| it.index),
            "port_name": it.map(|it| &it.name),
            "protocol": it.map(|it| it.protocol),
            "labels": task.labels(service),
            "port_labels": it.map(|it| &it.labels),
        })
    });
    rows.collect()
}

pub(super) async fn run(context: &Context, options: EndpointsOptions) -> Result<()> {
    let table = tepui_discovery::fetch_table(&context.api()?, &[]).await;
    let table = table.map_err(|error| match error.downcast_ref() {
        Some(Error::Refused { status, .. }) if *status == StatusCode::NOT_FOUND => {
            anyhow::anyhow!("this master has no endpoint table; upgrade the masters")
        }
        _ => error,
    })?;
    let options = options.resolve(&table)?;
    let names = HostNames::fetch(context).await;
    if options.watch {
        return watch(context, &options, &names).await;
    }
    let empty_message = "no endpoints found; only running tasks have them";
    let rows = with_host_names(options.rows(&table), &names);
    output::print_table_or(context, &rows, COLUMNS, empty_message)?;
    for service in options.services(&table) {
        super::routing::print_errors(&service.name, &service.route_errors);
    }
    Ok(())
}

/// Follows the table until interrupted, in the formats of the other `--watch` options.
async fn watch(context: &Context, options: &EndpointsOptions, names: &HostNames) -> Result<()> {
    let watch = TableWatch::start(context.api()?, WatchOptions::default());
    let mut tables = watch.tables();
    let mut printed = BTreeMap::new();
    tables.mark_changed();
    loop {
        tables.changed().await?;
        let Some(table) = tables.borrow_and_update().clone() else {
            continue;
        };
        let rows = with_host_names(options.rows(&table), names);
        if io::stdout().is_terminal() && !context.json {
            draw(&rows)?;
            continue;
        }
        let mut removed = std::mem::take(&mut printed);
        for row in rows {
            let key = text(&row, "key").to_owned();
            if removed.remove(&key).as_ref() != Some(&row) {
                output::print_line(format_args!("{}", json!({ "set": row })))?;
            }
            printed.insert(key, row);
        }
        for key in removed.into_keys() {
            output::print_line(format_args!("{}", json!({ "deleted": { "key": key } })))?;
        }
    }
}

fn draw(rows: &[Value]) -> Result<()> {
    let visible = &rows[..rows.len().min(visible_rows())];
    let headings = COLUMNS.iter().map(|it| it.0.to_owned()).collect();
    let cells = |row| COLUMNS.iter().map(|(_, show)| show(row)).collect();
    let style = TableStyle {
        wrap: false,
        ..TableStyle::for_stdout()
    };
    let lines = output::render_table(&style, headings, visible.iter().map(cells).collect());
    redraw(lines, rows.len() - visible.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit_code::FailureKind;

    #[test]
    fn service_names_resolve_across_frameworks() {
        let mut table = Table::default();
        for name in ["/shop/web", "/blog/web", "/shop/cart", "cart", "/db", "db"] {
            table.put_service(Service {
                key: name.into(),
                name: name.to_owned(),
                ..Service::default()
            });
        }
        let resolve = |name: &str| {
            let options = EndpointsOptions {
                service: Some(name.to_owned()),
                framework: None,
                watch: false,
            };
            let resolved = options.resolve(&table).map(|it| it.service);
            resolved.map_err(|it| FailureKind::from_error(&it))
        };
        for (name, full) in [("shop/web", "/shop/web"), ("cart", "cart"), ("db", "/db")] {
            assert_eq!(resolve(name), Ok(Some(full.to_owned())));
        }
        assert_eq!(resolve("web"), Err(Some(FailureKind::Usage)));
        assert_eq!(resolve("eb"), Err(Some(FailureKind::NotFound)));
    }
}
