//! `/tepui/v1/list`, `overview`, `search` and `fit`: what people ask, in pages and live.
//!
//! A live answer is made like any other, again and again, and compared with what was sent before: who reads
//! gets the rows that changed. Between two of them lies fifty times what one took, and a second at least.

use crate::{
    listing::{
        Effort,
        fit::{Wanted, fit},
        heatmap::map,
        overview::{Cluster, overview},
        page::{Asked, List, Page, Row, page},
        pause,
        query::Unclear,
        search::search,
        tables::Tables,
    },
    api::{
        context::{App, mark_stale},
        alerts,
    },
    render::json::Writer,
    history::{Event, Place},
    view::{View, authorization::Sight},
};
use axum::{body::Body, response::Response};
use futures_util::Stream;
use http::{HeaderValue, header, request::Parts};
use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};
use tepui_server::{
    access::{Client, Doorkeeper},
    accounts,
    auth::{Principal, Realm},
    body::Refusal,
    api_error::Failure,
    respond::{self, Shape},
    routing::{Request, parameter},
    common_endpoints::disk,
    system, version,
};

/// Between two looks at what has changed, at least.
const SHORTEST: Duration = Duration::from_secs(1);
/// Events that an answer is made of, at most; who wants older ones says until when.
const LOOKED_AT: usize = 50_000;
/// A stream is never silent for longer: who reads knows by that whether it is alive.
const BEAT: Duration = Duration::from_secs(2);

impl From<Unclear> for Failure {
    fn from(unclear: Unclear) -> Failure {
        Failure::bad_request(format!("{unclear}\n"))
    }
}

/// The tables that one who asks is answered from, and whether they may be of the past.
pub(super) async fn tables(app: &App) -> Result<(Arc<Tables>, bool), Failure> {
    let (view, is_past) = match app.snapshot().await {
        Ok(view) => (view, false),
        Err(nobody) => match app.replica.get().cloned() {
            Some(replica) => {
                let past = app.stale.newest();
                let view = past.view(move || View::stale(*replica.committed()));
                (view.await, true)
            }
            None => return Err(nobody),
        },
    };
    Ok((app.browser.tables(view).await, is_past))
}

pub(super) fn mark(response: Response, is_past: bool) -> Response {
    match is_past {
        true => mark_stale(response),
        false => response,
    }
}

/// How long to wait after an answer that took so long.
fn every(took: Duration) -> Duration {
    pause(took).max(SHORTEST)
}

/// Who reads.
#[derive(Debug, Clone)]
struct Reader {
    client: Client,
    /// Who he is when he changes something, which may need an account where reading needs none; nothing when he
    /// is not admitted then.
    writer: Option<Option<Principal>>,
}

impl Reader {
    fn new(app: &App, parts: &Parts, client: Client) -> Reader {
        let authority = app.settings.authority.now();
        let writer = accounts::admit(&authority, Realm::ReadWrite, &parts.headers);
        Reader {
            client,
            writer: writer.ok(),
        }
    }

    /// What he may see and do, by the rules of now.
    fn sight(&self, app: &App) -> Sight {
        let sight = app.sight(&self.client);
        sight.writing_as(app.rules(), self.writer.clone())
    }
}

fn is_live(parts: &Parts) -> bool {
    let accept = parts.headers.get(header::ACCEPT);
    accept.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
}

/// What both parts of an answer about rows have.
fn numbers(it: &mut Writer, tables: &Tables, page: &Page, every: Duration) {
    it.integer_field("matched", page.matched as u64);
    it.integer_field("total", page.total as u64);
    it.double_field("at", tables.at);
    it.double_field("every", every.as_secs_f64());
}

fn whole(tables: &Tables, page: &Page, every: Duration) -> String {
    let mut writer = Writer::new();
    writer.object(|it| {
        it.array_field("rows", |it| {
            page.rows.iter().for_each(|row| it.raw(&row.json))
        });
        if let Some(next) = &page.next {
            it.string_field("next", next);
        }
        numbers(it, tables, page, every);
    });
    writer.finish()
}

/// What is new in `page`; `None` when nothing is.
fn news(tables: &Tables, old: &Page, page: &Page, every: Duration) -> Option<String> {
    let known: BTreeMap<&str, &str> = old.rows.iter().map(|it| (&*it.key, &*it.json)).collect();
    let is_new = |row: &&Row| known.get(&*row.key).is_none_or(|it| *it != row.json);
    let rows: Vec<&Row> = page.rows.iter().filter(is_new).collect();
    let keys = |page: &'_ Page| {
        page.rows
            .iter()
            .map(|it| it.key.clone())
            .collect::<Vec<_>>()
    };
    let order = Some(keys(page)).filter(|it| *it != keys(old));
    let same = (old.matched, old.total) == (page.matched, page.total);
    if rows.is_empty() && order.is_none() && same {
        return None;
    }
    let mut writer = Writer::new();
    writer.object(|it| {
        it.array_field("rows", |it| rows.iter().for_each(|row| it.raw(&row.json)));
        if let Some(order) = &order {
            it.array_field("keys", |it| order.iter().for_each(|key| it.string(key)));
            if let Some(next) = &page.next {
                it.string_field("next", next);
            }
        }
        numbers(it, tables, page, every);
    });
    Some(writer.finish())
}

/// `/tepui/v1/list/KIND`.
pub(crate) async fn list(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request {
        parts,
        rest,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET")?;
    let list = List::named(&rest).ok_or_else(|| {
        let names = List::ALL.map(|(name, _)| name).join(", ");
        Failure::new(
            http::StatusCode::NOT_FOUND,
            format!("there is no list {rest:?}; expected one of {names}\n"),
        )
    })?;
    let asked = Asked::read(parts.uri.query()).map_err(Failure::from)?;
    let look = move |tables: &Tables, sight: &Sight| list.page(tables, sight, &asked);
    pages(app, &parts, client, Source::Cluster, look).await
}

/// `/tepui/v1/history?from=&to=`.
pub(crate) async fn history(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let query = parts.uri.query();
    let time = |name, otherwise| match parameter(query, name).filter(|it| !it.is_empty()) {
        None => Ok(otherwise),
        Some(text) => text.parse::<f64>().map_err(|_| {
            let text = format!("{name} is {text:?}: expected seconds since the epoch\n");
            Failure::bad_request(text)
        }),
    };
    let source = Source::History {
        from: time("from", 0.0)?,
        to: time("to", f64::INFINITY)?,
        made: None,
    };
    let asked = Asked::read(query).map_err(Failure::from)?;
    let look = move |tables: &Tables, sight: &Sight| page::<Arc<Event>>(tables, sight, &asked);
    pages(app, &parts, client, source, look).await
}

/// Where the rows of an answer are from.
enum Source {
    /// The cluster as it is.
    Cluster,
    /// What happened between two times; as it was made last, which holds until something else happens.
    History {
        from: f64,
        to: f64,
        made: Option<(Place, Arc<Tables>)>,
    },
}

impl Source {
    /// The newest tables, and whether they may be of the past.
    async fn tables(&mut self, app: &Arc<App>) -> Result<(Arc<Tables>, bool), Failure> {
        let Source::History { from, to, made } = self else {
            return tables(app).await;
        };
        let newest = *app.history.newest().borrow();
        if let Some((place, tables)) = made
            && *place == newest
        {
            return Ok((tables.clone(), false));
        }
        let (history, from, to) = (app.history.clone(), *from, *to);
        let read = move || {
            let effort = Effort::begin();
            let events = history.between(from, to, LOOKED_AT);
            let mut tables = Tables::of_events(events);
            tables.took = effort.took();
            Arc::new(tables)
        };
        let tables = disk(read).await;
        *made = Some((newest, tables.clone()));
        Ok((tables, false))
    }
}

/// Answers with the page that `look` makes, or with a stream of its changes.
async fn pages(
    app: Arc<App>,
    parts: &Parts,
    client: Client,
    mut source: Source,
    look: impl Fn(&Tables, &Sight) -> Result<Page, Unclear> + Send + 'static,
) -> Result<Response, Refusal> {
    let (first, is_past) = source.tables(&app).await?;
    let reader = Reader::new(&app, parts, client);
    let sight = reader.sight(&app);
    // Also of a live answer: what is unclear is a status, and no event.
    let (look, page, took) = disk({
        let first = first.clone();
        move || {
            let effort = Effort::begin();
            let page = look(&first, &sight);
            (look, page, effort.took())
        }
    })
    .await;
    let page = page.map_err(Failure::from)?;
    if !is_live(parts) {
        let shape = Shape::of(parts);
        let answer = shape.json(whole(&first, &page, every(first.took + took)));
        return Ok(mark(answer, is_past));
    }
    let begun = Begun {
        event: event("page", &whole(&first, &page, every(first.took))),
        wait: every(first.took).max(pause(took)),
    };
    let mut sent = page;
    let tell = move |tables: &Tables, sight: &Sight, every: Duration| {
        // It was understood before; a field does not go away.
        let page = look(tables, sight).unwrap_or_default();
        let news = news(tables, &sent, &page, every);
        sent = page;
        news.map(|it| ("change", it))
    };
    Ok(mark(live(app, reader, source, Some(begun), tell), is_past))
}

/// `/tepui/v1/overview`.
pub(crate) async fn cluster(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    if !is_live(&parts) {
        let (tables, is_past) = tables(&app).await?;
        let (shape, sight) = (Shape::of(&parts), app.sight(&client));
        let cluster = about(&app);
        let every = every(tables.took).as_secs_f64();
        let write = move || shape.json(overview(&tables, &sight, cluster, every));
        return Ok(mark(disk(write).await, is_past));
    }
    let own = app.clone();
    let tell = move |tables: &Tables, sight: &Sight, every: Duration| {
        let answer = overview(tables, sight, about(&own), every.as_secs_f64());
        Some(("page", answer))
    };
    let reader = Reader::new(&app, &parts, client);
    Ok(live(app, reader, Source::Cluster, None, tell))
}

fn about(app: &App) -> Cluster {
    Cluster {
        name: app.settings.flags.cluster.clone(),
        leader: app.leader(),
        version: version::OWN.to_owned(),
        concerns: alerts::concerns(app),
    }
}

/// `/tepui/v1/search?q=TEXT`.
pub(crate) async fn find(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let text = parameter(parts.uri.query(), "q").unwrap_or_default();
    let (tables, is_past) = tables(&app).await?;
    let (shape, sight) = (Shape::of(&parts), app.sight(&client));
    let write = move || shape.json(search(&tables, &sight, &text));
    Ok(mark(disk(write).await, is_past))
}

/// `/tepui/v1/fit?cpus=&mem=`.
pub(crate) async fn room(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let wanted = Wanted::read(parts.uri.query()).map_err(Failure::from)?;
    let (tables, is_past) = tables(&app).await?;
    let answer = disk(move || fit(&tables, &wanted)).await;
    let answer = Shape::of(&parts).json(answer.map_err(Failure::from)?);
    Ok(mark(answer, is_past))
}

/// `/tepui/v1/map?of=cpus&where=`.
pub(crate) async fn fullness(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let parts = request.parts;
    respond::check_method(&parts.method, "GET")?;
    let (tables, is_past) = tables(&app).await?;
    let bytes = disk(move || map(&tables, parts.uri.query())).await;
    let mut response = Response::new(Body::from(bytes.map_err(Failure::from)?));
    let kind = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(mark(response, is_past))
}

/// Writes what is new in the tables, as an event with its data.
trait Tell:
    FnMut(&Tables, &Sight, Duration) -> Option<(&'static str, String)> + Send + 'static
{
}
impl<F> Tell for F where
    F: FnMut(&Tables, &Sight, Duration) -> Option<(&'static str, String)> + Send + 'static
{
}

/// An event of `text/event-stream`. JSON has no line breaks.
fn event(name: &str, data: &str) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

/// The first event of a stream, made already, and how long to wait behind it.
struct Begun {
    event: String,
    wait: Duration,
}

/// A stream of events until another master leads than at its beginning, or nobody reads.
fn live(
    app: Arc<App>,
    reader: Reader,
    source: Source,
    begun: Option<Begun>,
    tell: impl Tell,
) -> Response {
    let events = events(app, reader, source, begun, tell);
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static("text/event-stream");
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Proxies would otherwise wait for more.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

struct Telling<T> {
    app: Arc<App>,
    reader: Reader,
    source: Source,
    /// To be sent before anything else.
    first: Option<String>,
    /// Nothing while a look takes place, which may end in a panic.
    tell: Option<T>,
    next: tokio::time::Instant,
    /// Who led when it began.
    leader: Option<String>,
}

fn events<T: Tell>(
    app: Arc<App>,
    reader: Reader,
    source: Source,
    begun: Option<Begun>,
    tell: T,
) -> impl Stream<Item = Result<String, Infallible>> + Send + use<T> {
    let wait = begun.as_ref().map_or(Duration::ZERO, |it| it.wait);
    let telling = Telling {
        leader: app.leader(),
        app,
        reader,
        source,
        first: begun.map(|it| it.event),
        tell: Some(tell),
        next: tokio::time::Instant::now() + wait,
    };
    futures_util::stream::unfold(telling, |mut it| async move {
        if let Some(first) = it.first.take() {
            return Some((Ok(first), it));
        }
        let beat = tokio::time::Instant::now() + BEAT;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(it.next.min(beat)) => {}
                () = it.app.stop.stopped() => return None,
            }
            // Another master has newer ones: the reader comes again, and is led there.
            if it.app.leader() != it.leader {
                return None;
            }
            if it.next > beat {
                let data = format!("{{\"at\":{:?}}}", system::now());
                return Some((Ok(event("beat", &data)), it));
            }
            let (tables, _) = it.source.tables(&it.app).await.ok()?;
            // Anew each time: the rules may have changed.
            let sight = it.reader.sight(&it.app);
            let mut tell = it.tell.take()?;
            let look = move || {
                let effort = Effort::begin();
                let every = every(tables.took);
                let told = tell(&tables, &sight, every);
                (tell, told, every.max(pause(effort.took())))
            };
            let (tell, told, wait) = disk(look).await;
            it.tell = Some(tell);
            it.next = tokio::time::Instant::now() + wait;
            if let Some((name, data)) = told {
                return Some((Ok(event(name, &data)), it));
            }
        }
    })
}
