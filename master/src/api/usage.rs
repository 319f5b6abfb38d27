//! What was measured: `/tepui/v1/usage` now, `/tepui/v1/series` for a day.

use super::listing::{mark, tables};
use crate::{
    listing::{
        series::{self, Series},
        tables::{Listed, Tables},
    },
    api::context::App,
    render::json::Writer,
    shell::agent_reports::Figures,
    view::authorization::Sight,
};
use axum::response::Response;
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use tepui_server::{
    body::Refusal,
    api_error::Failure,
    respond::{self, Shape},
    routing::{Request, parameter},
    common_endpoints::disk,
    system,
};

/// Between two tries while there is nothing to count yet.
const BEGINNING: Duration = Duration::from_secs(1);

/// `/tepui/v1/usage?agent=ID`.
pub(crate) async fn usage(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let id = parameter(parts.uri.query(), "agent").filter(|it| !it.is_empty());
    let id = id.ok_or_else(|| Failure::bad_request("expecting 'agent=ID' in the query\n"))?;
    let (tables, is_past) = tables(&app).await?;
    let sight = app.sight(&client);
    let answer = disk(move || write(&tables, &sight, &id)).await;
    let answer = answer.map_err(|text| Failure::new(StatusCode::NOT_FOUND, text))?;
    Ok(mark(Shape::of(&parts).json(answer), is_past))
}

fn figures(it: &mut Writer, figures: Figures) {
    let all = [
        ("cpus", figures.cpus),
        ("mem", figures.mem),
        ("disk", figures.disk),
    ];
    for (name, figure) in all {
        if let Some(figure) = figure {
            it.double_field(name, figure);
        }
    }
}

fn write(tables: &Tables, sight: &Sight, id: &str) -> Result<String, String> {
    let agent = tables.agent(id);
    let agent = agent.ok_or_else(|| format!("agent: there is no agent {id:?}\n"))?;
    let usage = agent.usage.as_ref();
    let usage = usage.ok_or_else(|| format!("agent {id} has not said yet what is used there\n"))?;
    let tasks = tables.tasks();
    let tasks = tasks.filter(|it| it.row.agent_id.as_str() == id && it.is_seen(tables, sight));
    let mut writer = Writer::new();
    writer.object(|it| {
        it.double_field("at", usage.at);
        figures(it, usage.machine);
        it.array_field("tasks", |it| {
            for task in tasks {
                if let Some(used) = usage.of(task.row.container_id()) {
                    it.object(|it| {
                        it.string_field("framework", task.row.framework_id.as_str());
                        it.string_field("id", task.row.task_id.as_str());
                        figures(it, used);
                    });
                }
            }
        });
    });
    Ok(writer.finish())
}

/// `/tepui/v1/series?from=&step=`.
pub(crate) async fn series(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let query = parts.uri.query();
    let text = |name| parameter(query, name).unwrap_or_default();
    let number = |name: &str, text: String, otherwise: f64| match text.as_str() {
        "" => Ok(otherwise),
        text => text
            .parse::<f64>()
            .map_err(|_| Failure::bad_request(format!("{name} is {text:?}: expected seconds\n"))),
    };
    let from = number("from", text("from"), 0.0)?;
    let step = number("step", text("step"), 60.0)?;
    let answer = app.series.write(from, step as u64, &text("columns"));
    Ok(Shape::of(&parts).json(answer.map_err(Failure::from)?))
}

/// Takes the figures of every minute, leader or not, until this master stops.
pub(crate) async fn keep_series(app: Arc<App>) {
    let mut has_begun = false;
    loop {
        has_begun |= take(&app, &app.series).await;
        let wait = match has_begun {
            true => Duration::from_secs_f64(60.0 - system::now() % 60.0),
            false => BEGINNING,
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = app.stop.stopped() => return,
        }
    }
}

/// False when there is no cluster yet.
async fn take(app: &Arc<App>, series: &Series) -> bool {
    let Ok((tables, is_past)) = tables(app).await else {
        return false;
    };
    let history = app.history.clone();
    let count = move || {
        let now = system::now();
        let lately = history.recent(now - 60.0);
        let failed = lately.iter().filter(|it| it.is_failure());
        let failed = failed.map(|it| u64::from(it.count.unwrap_or(1))).sum();
        (now, series::figures(&tables, !is_past, failed))
    };
    let (now, figures) = disk(count).await;
    series.take(now, figures);
    true
}
