//! Handlers of `/tepui/v1/list`, `history`, `overview`, `search`, `fit`, `drain/plan` and `map`.
//! Lists, history and the overview are also available as server-sent events (SSE).
//!
//! A list stream rebuilds its page periodically, compares it with the page sent last, and sends
//! only the rows that changed. The poll interval is 50 times the CPU time of a rebuild, and at
//! least one second.

use crate::api::{
    alerts,
    context::{AppContext, mark_stale},
};
use axum::{body::Body, response::Response};
use futures_util::Stream;
use http::{HeaderValue, header, request::Parts};
use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};
use tepui_master_query::{
    history::LogPosition,
    json::JsonWriter,
    listing::{
        ClusterSummary, CpuTimer, FitQuery, InvalidQuery, ListKind, ListPage, ListingTables,
        PageQuery, RenderedRow, build_history_page, render_drain_plan, render_fit, render_heatmap,
        render_overview, render_search, throttle_delay,
    },
    view::{View, authorization::Approver},
};
use tepui_service::{
    auth::{Principal, Realm},
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    observability::{system, version},
    security::{
        access::{Authenticator, ClientIdentity},
        accounts,
    },
};

/// Minimum interval between two polls for changes.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of history events loaded for a response. Clients reach older ones with `to`.
const MAX_HISTORY_EVENTS: usize = 50_000;
/// A stream that is idle for this long sends a heartbeat, so that clients can detect a dead
/// connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the tables to serve a request from, and whether they may be stale because this master is
/// not the leader.
pub(super) async fn current_tables(
    app: &AppContext,
) -> Result<(Arc<ListingTables>, bool), ApiError> {
    let (view, is_stale) = current_view(app).await?;
    Ok((app.tables_cache.get_or_build(view).await, is_stale))
}

/// Like [`current_tables`], but returns the view.
pub(super) async fn current_view(app: &AppContext) -> Result<(Arc<View>, bool), ApiError> {
    Ok(match app.snapshot().await {
        Ok(view) => (view, false),
        Err(no_leader_error) => match app.replica.get().cloned() {
            Some(replica) => {
                let cached = app.stale_views.current_snapshot();
                let view = cached.view(move || View::for_follower(*replica.committed_state()));
                (view.await, true)
            }
            None => return Err(no_leader_error),
        },
    })
}

pub(super) fn mark_if_stale(response: Response, is_stale: bool) -> Response {
    if is_stale {
        mark_stale(response)
    } else {
        response
    }
}

/// Returns the poll interval for a response that took `cpu_time` to build.
fn poll_interval(cpu_time: Duration) -> Duration {
    throttle_delay(cpu_time).max(MIN_POLL_INTERVAL)
}

/// The client of a list request.
#[derive(Debug, Clone)]
struct ListingClient {
    identity: ClientIdentity,
    /// The client's principal in the read-write realm, which may require authentication even if
    /// reads do not. `None` if authentication fails there.
    write_principal: Option<Option<Principal>>,
}

impl ListingClient {
    fn new(app: &AppContext, parts: &Parts, identity: ClientIdentity) -> ListingClient {
        let authenticator = app.settings.authenticator.current();
        let write_principal =
            accounts::authenticate(&authenticator, Realm::ReadWrite, &parts.headers);
        ListingClient {
            identity,
            write_principal: write_principal.ok(),
        }
    }

    /// Returns what the client may see and do under the current ACLs.
    fn approver(&self, app: &AppContext) -> Approver {
        let approver = app.approver(&self.identity);
        approver.with_write_principal(app.rules(), self.write_principal.clone())
    }
}

pub(super) fn wants_event_stream(parts: &Parts) -> bool {
    let accept = parts.headers.get(header::ACCEPT);
    accept.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
}

/// Writes the fields that full pages and deltas have in common.
fn write_page_metadata(
    writer: &mut JsonWriter,
    tables: &ListingTables,
    page: &ListPage,
    interval: Duration,
) {
    writer.integer_field("matched", page.matched as u64);
    writer.integer_field("total", page.total as u64);
    writer.double_field("at", tables.timestamp);
    writer.double_field("every", interval.as_secs_f64());
}

fn render_page(tables: &ListingTables, page: &ListPage, interval: Duration) -> String {
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("rows", |it| {
            page.rows.iter().for_each(|row| it.raw(&row.json))
        });
        if let Some(next) = &page.next {
            it.string_field("next", next);
        }
        write_page_metadata(it, tables, page, interval);
    });
    writer.finish()
}

/// Returns the changes from `previous` to `page` as JSON, or `None` if there are none.
fn render_page_delta(
    tables: &ListingTables,
    previous: &ListPage,
    page: &ListPage,
    interval: Duration,
) -> Option<String> {
    let previous_rows: BTreeMap<&str, &str> = previous
        .rows
        .iter()
        .map(|it| (&*it.key, &*it.json))
        .collect();
    let is_changed = |row: &&RenderedRow| {
        previous_rows
            .get(&*row.key)
            .is_none_or(|it| *it != row.json)
    };
    let rows: Vec<&RenderedRow> = page.rows.iter().filter(is_changed).collect();
    let keys = |page: &'_ ListPage| {
        page.rows
            .iter()
            .map(|it| it.key.clone())
            .collect::<Vec<_>>()
    };
    let order = Some(keys(page)).filter(|it| *it != keys(previous));
    let same_counts = (previous.matched, previous.total) == (page.matched, page.total);
    if rows.is_empty() && order.is_none() && same_counts {
        return None;
    }
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.array_field("rows", |it| rows.iter().for_each(|row| it.raw(&row.json)));
        if let Some(order) = &order {
            it.array_field("keys", |it| order.iter().for_each(|key| it.string(key)));
            if let Some(next) = &page.next {
                it.string_field("next", next);
            }
        }
        write_page_metadata(it, tables, page, interval);
    });
    Some(writer.finish())
}

/// Handles `GET /tepui/v1/list/KIND`.
pub(crate) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        subpath,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET")?;
    let list = ListKind::from_name(&subpath).ok_or_else(|| {
        let names = ListKind::ALL.map(|(name, _)| name).join(", ");
        ApiError::new(
            http::StatusCode::NOT_FOUND,
            format!("unknown list {subpath:?}; expected one of {names}\n"),
        )
    })?;
    let page_query = PageQuery::parse(parts.uri.query()).map_err(ApiError::from)?;
    let build = move |tables: &ListingTables, approver: &Approver| {
        list.build_page(tables, approver, &page_query)
    };
    respond_with_page(app, &parts, client, RowSource::Cluster, build).await
}

/// Handles `GET /tepui/v1/history?from=&to=`.
pub(crate) async fn handle_history(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let query = parts.uri.query();
    let parse_time = |name, default| match query_param(query, name).filter(|it| !it.is_empty()) {
        None => Ok(default),
        Some(text) => text.parse::<f64>().map_err(|_| {
            let text = format!("{name} is {text:?}: expected seconds since the epoch\n");
            ApiError::bad_request(text)
        }),
    };
    let source = RowSource::History {
        from: parse_time("from", 0.0)?,
        to: parse_time("to", f64::INFINITY)?,
        cached: None,
    };
    let page_query = PageQuery::parse(query).map_err(ApiError::from)?;
    let build = move |tables: &ListingTables, approver: &Approver| {
        build_history_page(tables, approver, &page_query)
    };
    respond_with_page(app, &parts, client, source, build).await
}

/// The source of a response's rows.
enum RowSource {
    /// The current cluster state.
    Cluster,
    /// The history events in a time range. The tables are cached until a new event is recorded.
    History {
        from: f64,
        to: f64,
        cached: Option<(LogPosition, Arc<ListingTables>)>,
    },
}

impl RowSource {
    /// Returns the latest tables, and whether they may be stale.
    async fn load_tables(
        &mut self,
        app: &Arc<AppContext>,
    ) -> Result<(Arc<ListingTables>, bool), ApiError> {
        let RowSource::History { from, to, cached } = self else {
            return current_tables(app).await;
        };
        let newest = *app.history.watch_latest_position().borrow();
        if let Some((position, tables)) = cached
            && *position == newest
        {
            return Ok((tables.clone(), false));
        }
        let (history, from, to) = (app.history.clone(), *from, *to);
        let read = move || {
            let timer = CpuTimer::start();
            let events = history.query_range(from, to, MAX_HISTORY_EVENTS);
            let mut tables = ListingTables::from_events(events);
            tables.build_time = timer.elapsed();
            Arc::new(tables)
        };
        let tables = run_blocking(read).await;
        *cached = Some((newest, tables.clone()));
        Ok((tables, false))
    }
}

/// Responds with the page that `build` produces, or with an SSE stream of its changes.
async fn respond_with_page(
    app: Arc<AppContext>,
    parts: &Parts,
    client: ClientIdentity,
    mut source: RowSource,
    build: impl Fn(&ListingTables, &Approver) -> Result<ListPage, InvalidQuery> + Send + 'static,
) -> Result<Response, HttpRejection> {
    let (initial_tables, is_stale) = source.load_tables(&app).await?;
    let reader = ListingClient::new(&app, parts, client);
    let approver = reader.approver(&app);
    // Build the first page up front for streams too, so that an invalid query gets an HTTP error
    // status instead of an event.
    let (build, page, cpu_time) = run_blocking({
        let initial_tables = initial_tables.clone();
        move || {
            let timer = CpuTimer::start();
            let page = build(&initial_tables, &approver);
            (build, page, timer.elapsed())
        }
    })
    .await;
    let page = page.map_err(ApiError::from)?;
    if !wants_event_stream(parts) {
        let options = ResponseOptions::from_request(parts);
        let response = options.json(render_page(
            &initial_tables,
            &page,
            poll_interval(initial_tables.build_time + cpu_time),
        ));
        return Ok(mark_if_stale(response, is_stale));
    }
    let initial = InitialEvent {
        event: format_sse_event(
            "page",
            &render_page(
                &initial_tables,
                &page,
                poll_interval(initial_tables.build_time),
            ),
        ),
        delay: poll_interval(initial_tables.build_time).max(throttle_delay(cpu_time)),
    };
    let mut last_sent = page;
    let renderer = move |tables: &ListingTables, approver: &Approver, interval: Duration| {
        // Cannot fail: the same query succeeded for the first page.
        let page = build(tables, approver).unwrap_or_default();
        let delta = render_page_delta(tables, &last_sent, &page, interval);
        last_sent = page;
        delta.map(|it| ("change", it))
    };
    Ok(mark_if_stale(
        event_stream_response(app, reader, source, Some(initial), renderer),
        is_stale,
    ))
}

/// Handles `GET /tepui/v1/overview`.
pub(crate) async fn handle_overview(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    if !wants_event_stream(&parts) {
        let (tables, is_stale) = current_tables(&app).await?;
        let (options, approver) = (ResponseOptions::from_request(&parts), app.approver(&client));
        let cluster = cluster_summary(&app, &approver);
        let interval = poll_interval(tables.build_time).as_secs_f64();
        let render = move || options.json(render_overview(&tables, &approver, cluster, interval));
        return Ok(mark_if_stale(run_blocking(render).await, is_stale));
    }
    let stream_app = app.clone();
    let renderer = move |tables: &ListingTables, approver: &Approver, interval: Duration| {
        let json = render_overview(
            tables,
            approver,
            cluster_summary(&stream_app, approver),
            interval.as_secs_f64(),
        );
        Some(("page", json))
    };
    let reader = ListingClient::new(&app, &parts, client);
    Ok(event_stream_response(
        app,
        reader,
        RowSource::Cluster,
        None,
        renderer,
    ))
}

fn cluster_summary(app: &AppContext, approver: &Approver) -> ClusterSummary {
    ClusterSummary {
        name: app.settings.flags.cluster.clone(),
        leader: app.leader(),
        version: version::TEPUI.to_owned(),
        alerts: alerts::collect_alerts(app, approver),
    }
}

/// Handles `GET /tepui/v1/search?q=TEXT`.
pub(crate) async fn handle_search(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let query = query_param(parts.uri.query(), "q").unwrap_or_default();
    let (tables, is_stale) = current_tables(&app).await?;
    let (options, approver) = (ResponseOptions::from_request(&parts), app.approver(&client));
    let render = move || options.json(render_search(&tables, &approver, &query));
    Ok(mark_if_stale(run_blocking(render).await, is_stale))
}

/// Handles `GET /tepui/v1/drain/plan?agent=`.
pub(crate) async fn handle_drain_plan(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let agent_id = query_param(parts.uri.query(), "agent").unwrap_or_default();
    let (tables, is_stale) = current_tables(&app).await?;
    let approver = app.approver(&client);
    let result = run_blocking(move || render_drain_plan(&tables, &approver, &agent_id)).await;
    let result = ResponseOptions::from_request(&parts).json(result.map_err(ApiError::from)?);
    Ok(mark_if_stale(result, is_stale))
}

/// Handles `GET /tepui/v1/fit?cpus=&mem=`.
pub(crate) async fn handle_fit(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let fit_query = FitQuery::parse(parts.uri.query()).map_err(ApiError::from)?;
    let (tables, is_stale) = current_tables(&app).await?;
    let result = run_blocking(move || render_fit(&tables, &fit_query)).await;
    let result = ResponseOptions::from_request(&parts).json(result.map_err(ApiError::from)?);
    Ok(mark_if_stale(result, is_stale))
}

/// Handles `GET /tepui/v1/map?of=cpus&where=`.
pub(crate) async fn handle_heatmap(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let (tables, is_stale) = current_tables(&app).await?;
    let bytes = run_blocking(move || render_heatmap(&tables, parts.uri.query())).await;
    let mut response = Response::new(Body::from(bytes.map_err(ApiError::from)?));
    let content_type = HeaderValue::from_static("application/octet-stream");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    Ok(mark_if_stale(response, is_stale))
}

/// Produces a stream's next event from the current tables: its name and data, or `None` if nothing
/// changed.
trait EventRenderer:
    FnMut(&ListingTables, &Approver, Duration) -> Option<(&'static str, String)> + Send + 'static
{
}
impl<F> EventRenderer for F where
    F: FnMut(&ListingTables, &Approver, Duration) -> Option<(&'static str, String)>
        + Send
        + 'static
{
}

/// Formats a server-sent event. `data` is JSON without line breaks, so one `data:` line suffices.
pub(super) fn format_sse_event(name: &str, data: &str) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

/// The already rendered first event of a stream, and the delay before the first poll.
struct InitialEvent {
    event: String,
    delay: Duration,
}

/// Returns an SSE response that lasts until the leader changes or the client disconnects.
fn event_stream_response(
    app: Arc<AppContext>,
    reader: ListingClient,
    source: RowSource,
    initial: Option<InitialEvent>,
    renderer: impl EventRenderer,
) -> Response {
    sse_response(event_stream(app, reader, source, initial, renderer))
}

/// Returns a response that streams formatted server-sent events.
pub(super) fn sse_response(
    events: impl Stream<Item = Result<String, Infallible>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    let content_type = HeaderValue::from_static("text/event-stream");
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Disable response buffering in reverse proxies.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

struct EventStreamState<T> {
    app: Arc<AppContext>,
    reader: ListingClient,
    source: RowSource,
    /// Sent before any other event.
    initial_event: Option<String>,
    /// `None` while a poll runs on the blocking pool, where it may panic.
    renderer: Option<T>,
    next_poll: tokio::time::Instant,
    /// The leader when the stream began.
    leader: Option<String>,
}

fn event_stream<T: EventRenderer>(
    app: Arc<AppContext>,
    reader: ListingClient,
    source: RowSource,
    initial: Option<InitialEvent>,
    renderer: T,
) -> impl Stream<Item = Result<String, Infallible>> + Send + use<T> {
    let delay = initial.as_ref().map_or(Duration::ZERO, |it| it.delay);
    let state = EventStreamState {
        leader: app.leader(),
        app,
        reader,
        source,
        initial_event: initial.map(|it| it.event),
        renderer: Some(renderer),
        next_poll: tokio::time::Instant::now() + delay,
    };
    futures_util::stream::unfold(state, |mut it| async move {
        if let Some(first) = it.initial_event.take() {
            return Some((Ok(first), it));
        }
        let heartbeat_at = tokio::time::Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(it.next_poll.min(heartbeat_at)) => {}
                () = it.app.stop.stopped() => return None,
            }
            // The leader has changed. End the stream, so that the client reconnects and is routed
            // to the new one.
            if it.app.leader() != it.leader {
                return None;
            }
            if it.next_poll > heartbeat_at {
                let data = format!("{{\"at\":{:?}}}", system::now());
                return Some((Ok(format_sse_event("beat", &data)), it));
            }
            let (tables, _) = it.source.load_tables(&it.app).await.ok()?;
            // Recreated for each poll, because the ACLs may have been reloaded.
            let approver = it.reader.approver(&it.app);
            let mut renderer = it.renderer.take()?;
            let poll = move || {
                let timer = CpuTimer::start();
                let interval = poll_interval(tables.build_time);
                let rendered = renderer(&tables, &approver, interval);
                (
                    renderer,
                    rendered,
                    interval.max(throttle_delay(timer.elapsed())),
                )
            };
            let (renderer, rendered, delay) = run_blocking(poll).await;
            it.renderer = Some(renderer);
            it.next_poll = tokio::time::Instant::now() + delay;
            if let Some((name, data)) = rendered {
                return Some((Ok(format_sse_event(name, &data)), it));
            }
        }
    })
}
