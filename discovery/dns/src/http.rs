//! The HTTP API of mesos-dns.

use crate::{
    clients::Protocol,
    config::Config,
    names::{self, Data, Instance},
    server::Shared,
    tcp::{self, Admission, CLIENT_TIMEOUT},
    zone::{Kind, Zone},
};
use axum::{
    Json, Router,
    body::Body,
    extract::{Path, State},
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use rand::seq::SliceRandom;
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    iter::once,
    sync::Arc,
};
use tepui_discovery::{Feed, Tables, Viewers};
use tepui_endpoints::{EndpointState, Table, Task};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

const NO_TABLE: (StatusCode, &str) = (
    StatusCode::SERVICE_UNAVAILABLE,
    "no master has sent the endpoint table yet\n",
);

const REFUSAL: (StatusCode, &str) = (
    StatusCode::FORBIDDEN,
    "this client's address is not in --allow_clients\n",
);

#[derive(Clone)]
struct Api {
    shared: Arc<Shared>,
    tables: Tables,
    /// A copy of the zone is large, so one is made at a time.
    transfer: Arc<Semaphore>,
}

/// Serves the API on a port. With `viewers`, only they may list all names.
pub(crate) async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    feed: Feed,
    viewers: Option<Viewers>,
) -> Infallible {
    let counted = shared.clone();
    let status_routes = feed.routes_with_metrics(move || counted.clients.metrics().to_string());
    let routes = routes(shared.clone(), feed.tables, viewers).merge(status_routes);
    let refusal = Router::new().fallback(REFUSAL);
    let serve = move |stream, admission| match admission {
        Admission::Allowed => serve_connection(stream, routes.clone()),
        Admission::Refused => serve_connection(stream, refusal.clone()),
    };
    tcp::accept(listener, &shared.clients, Protocol::Http, serve).await
}

fn routes(shared: Arc<Shared>, tables: Tables, viewers: Option<Viewers>) -> Router {
    let version = json!({"Service": "Tepui DNS", "Version": env!("CARGO_PKG_VERSION"), "URL": ""});
    let mut routes = Router::new()
        .route("/health", get(health))
        .route("/v1/version", get(Json(version)))
        .route("/v1/config", get(Json((*shared.config).clone())))
        .route("/v1/hosts/{host}", get(hosts))
        // mesos-dns has this route, and this is all that it ever answered.
        .route(
            "/v1/hosts/{host}/ports",
            get((StatusCode::NOT_IMPLEMENTED, "To be implemented...")),
        )
        .route("/v1/services/{service}", get(services));
    if shared.config.enumeration_on {
        let lists = Router::new()
            .route("/v1/enumerate", get(enumerate))
            .route("/v1/axfr", get(axfr));
        routes = routes.merge(match viewers {
            Some(viewers) => lists.route_layer(from_fn_with_state(viewers, Viewers::admit)),
            None => lists,
        });
    }
    routes.with_state(Api {
        shared,
        tables,
        transfer: Arc::new(Semaphore::new(1)),
    })
}

async fn serve_connection(stream: TcpStream, routes: Router) -> hyper::Result<()> {
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(CLIENT_TIMEOUT)
        .max_buf_size(64 << 10);
    http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes))
        .await
}

async fn health(State(api): State<Api>) -> Response {
    if api.shared.zone().is_some() {
        "OK\n".into_response()
    } else {
        NO_TABLE.into_response()
    }
}

/// Responds with the rows that `find` returns for a name, in random order, or else with `blank`.
fn look_up(
    api: &Api,
    name: &str,
    blank: Value,
    find: impl Fn(&Zone, &str) -> Vec<Value>,
) -> Response {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let name = names::relative(&name, &api.shared.config.domain);
    let rows = api
        .shared
        .zone()
        .as_ref()
        .map(|zone| name.map(|it| find(zone, it)).unwrap_or_default());
    let Some(mut rows) = rows else {
        return NO_TABLE.into_response();
    };
    rows.shuffle(&mut rand::rng());
    rows.extend(rows.is_empty().then_some(blank));
    Json(rows).into_response()
}

async fn hosts(State(api): State<Api>, Path(host): Path<String>) -> Response {
    look_up(&api, &host, json!({"host": "", "ip": ""}), |zone, name| {
        let host = absolute(name, &api.shared.config);
        zone.addresses(name)
            .iter()
            .map(|ip| json!({"host": host, "ip": ip}))
            .collect()
    })
}

async fn services(State(api): State<Api>, Path(service): Path<String>) -> Response {
    let blank = json!({"service": "", "host": "", "ip": "", "port": ""});
    look_up(&api, &service, blank, |zone, name| {
        let (mut rows, mut target) = (Vec::new(), String::new());
        for (data, _) in zone.get(name, Kind::Srv).iter() {
            let port = data.target(&mut target).unwrap_or_default().to_string();
            let host = absolute(&target, &api.shared.config);
            let ip = zone
                .target_addresses(data)
                .first()
                .map(|it| it.to_string())
                .unwrap_or_default();
            rows.push(json!({"service": service, "host": host, "ip": ip, "port": port}));
        }
        rows
    })
}

fn absolute(name: &str, config: &Config) -> String {
    format!("{name}.{}.", config.domain)
}

/// Returns the type of a record, and its data as an address or as `TARGET:PORT`.
fn describe(data: &Data, config: &Config) -> (&'static str, String) {
    if let Data::Address(address) = data {
        return (
            if address.is_ipv4() { "A" } else { "AAAA" },
            address.to_string(),
        );
    }
    let mut target = String::new();
    let port = data.target(&mut target).unwrap_or_default();
    ("SRV", format!("{}:{port}", absolute(&target, config)))
}

fn describe_task(task: &Task, table: &Table, config: &Config) -> Value {
    let mut records = BTreeSet::new();
    let mut add = |name: &str, data: Data| {
        records.insert((absolute(name, config), describe(&data, config)));
    };
    if let Some(instance) = Instance::new(task, table, config).map(Arc::new) {
        instance.service_records(config, false, &mut add);
        instance.own_names(false, |name, all| {
            all.iter().for_each(|it| add(name, Data::Address(*it)))
        });
    }
    let records = records
        .iter()
        .map(|(name, (rtype, host))| json!({"name": name, "host": host, "rtype": rtype}));
    json!({"name": task.name, "id": task.id, "records": Vec::from_iter(records)})
}

/// Lists the ready tasks and their records. The response takes about 2 kB for each task, so it is
/// streamed.
async fn enumerate(State(api): State<Api>) -> Response {
    let Some(table) = api.tables.borrow().clone() else {
        return NO_TABLE.into_response();
    };
    let mut tasks = BTreeMap::<_, Vec<_>>::new();
    for service in table.services.values() {
        let ready = table
            .tasks_of(&service.key)
            .filter(|it| it.state == EndpointState::Ready);
        tasks
            .entry(&service.framework_id)
            .or_default()
            .extend(ready.cloned());
    }
    let frameworks = table.frameworks.values();
    let frameworks: Vec<_> = frameworks
        .map(|it| (json!(it.name), tasks.remove(&it.id).unwrap_or_default()))
        .collect();
    let comma = |index| if index == 0 { "" } else { "," };
    let frameworks = frameworks
        .into_iter()
        .enumerate()
        .flat_map(move |(index, (name, tasks))| {
            let (table, config) = (table.clone(), api.shared.config.clone());
            let tasks = tasks.into_iter().enumerate();
            let tasks = tasks.map(move |(index, it)| {
                format!("{}{}", comma(index), describe_task(&it, &table, &config))
            });
            once(format!(r#"{}{{"name":{name},"tasks":["#, comma(index)))
                .chain(tasks)
                .chain(once("]}".into()))
        });
    let parts = once(r#"{"frameworks":["#.into())
        .chain(frameworks)
        .chain(once("]}".into()));
    let body = Body::from_stream(futures_util::stream::iter(
        parts.map(Ok::<String, Infallible>),
    ));
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

/// The response of `/v1/axfr`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Transfer<'a> {
    #[serde(rename = "TTL")]
    ttl: u32,
    serial: u32,
    refresh_seconds: u32,
    mname: String,
    rname: String,
    domain: &'a str,
    /// The data by name, under `As`, `AAAAs` and `SRVs`.
    records: BTreeMap<String, BTreeMap<String, Vec<String>>>,
}

async fn axfr(State(api): State<Api>) -> Response {
    let turn = api.transfer.clone().acquire_owned().await;
    let respond = move || {
        let (_turn, config) = (turn, &*api.shared.config);
        // A waiting update holds up queries, so the records are formatted without the lock.
        let Some(zone) = api.shared.zone().clone() else {
            return NO_TABLE.into_response();
        };
        let mut transfer = Transfer {
            ttl: config.ttl,
            serial: zone.serial,
            refresh_seconds: config.soa_refresh,
            mname: format!("{}.", config.soa_mname),
            rname: format!("{}.", config.soa_rname),
            domain: &config.domain,
            records: ["As", "AAAAs", "SRVs"]
                .map(|it| (it.into(), BTreeMap::new()))
                .into(),
        };
        zone.records(|name, data| {
            let (rtype, data) = describe(data, config);
            let names = transfer.records.entry(format!("{rtype}s")).or_default();
            names.entry(absolute(name, config)).or_default().push(data);
        });
        Json(transfer).into_response()
    };
    let response = tokio::task::spawn_blocking(respond).await;
    response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}
