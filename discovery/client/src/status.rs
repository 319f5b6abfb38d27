//! How current a program's table is, and the routes that tell it.

use crate::Tables;
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use serde::{Deserialize, Serialize};
use std::{fmt::Write as _, net::SocketAddr, time::Duration};
use tepui_endpoints::consumers::KeptTable;
use tepui_operator_api::Api;
use tokio::{sync::watch, time::timeout};

const STATUS_PATH: &str = "/tepui/status";
const METRICS_PATH: &str = "/tepui/metrics";
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_STATUS_BYTES: usize = 64 << 10;

/// How current the served table is. Its JSON form is the response of `/tepui/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether there is no table, or its cluster may have changed it unnoticed.
    pub stale: bool,
    /// The cluster of the table.
    pub cluster_id: Option<String>,
    /// For how long its leader has been streaming the table.
    pub connected_seconds: Option<u64>,
    /// For how long it has not, at most since the program started.
    pub disconnected_seconds: Option<u64>,
    /// The cluster that answered in its place.
    pub other_cluster_id: Option<String>,
    /// The earlier table that is served although a master offers another.
    pub kept: Option<KeptTable>,
    /// The cluster whose table this process gave up last.
    pub replaced_cluster_id: Option<String>,
    /// Why the table cannot be saved.
    pub save_error: Option<String>,
}

impl Status {
    /// Asks the program at `address`. Returns `None` if it gives no valid response in time.
    pub async fn fetch(address: SocketAddr) -> Option<Status> {
        let fetch = async {
            let (api, address) = (Api::new([""; 0]).ok()?, address.to_string());
            let response = api.agent(&address, STATUS_PATH, &[], FETCH_TIMEOUT).await;
            let (mut response, mut body) = (response.ok()?, Vec::new());
            while let Some(chunk) = response.chunk().await.ok()?
                && body.len() < MAX_STATUS_BYTES
            {
                body.extend(chunk);
            }
            serde_json::from_slice(&body).ok()
        };
        timeout(FETCH_TIMEOUT, fetch).await.ok()?
    }

    fn metrics(&self) -> String {
        let mut text = String::new();
        for (name, help, value) in [
            (
                "table_stale",
                "1 if the endpoint table is stale or missing.",
                u64::from(self.stale),
            ),
            (
                "disconnected_seconds",
                "Time without contact with the table's cluster.",
                self.disconnected_seconds.unwrap_or(0),
            ),
            (
                "other_cluster",
                "1 if another cluster answers in place of the table's.",
                u64::from(self.other_cluster_id.is_some()),
            ),
            (
                "kept_services",
                "Services that are served from an earlier table than the master's.",
                self.kept.as_ref().map_or(0, |it| it.services as u64),
            ),
            (
                "save_failing",
                "1 if the last attempt to save the table failed.",
                u64::from(self.save_error.is_some()),
            ),
        ] {
            let name = format!("tepui_discovery_{name}");
            _ = writeln!(
                text,
                "# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}"
            );
        }
        text
    }
}

/// The table that a program serves, and its status.
#[derive(Clone, Debug)]
pub struct Feed {
    /// The table.
    pub tables: Tables,
    /// The status, which changes at least once a second.
    pub status: watch::Receiver<Status>,
}

/// Tables that come from no master always count as current.
impl From<Tables> for Feed {
    fn from(tables: Tables) -> Feed {
        let status = watch::channel(Status::default()).1;
        Feed { tables, status }
    }
}

impl Feed {
    /// Returns the routes `/tepui/status` and `/tepui/metrics`.
    pub fn routes(&self) -> Router {
        self.routes_with_metrics(String::new)
    }

    /// Returns the same routes, with the program's own metrics in Prometheus' text format.
    pub fn routes_with_metrics(
        &self,
        own: impl Fn() -> String + Clone + Send + Sync + 'static,
    ) -> Router {
        let metrics = move |State(status): State<watch::Receiver<Status>>| {
            let text = status.borrow().metrics() + &own();
            std::future::ready(([(CONTENT_TYPE, "text/plain; version=0.0.4")], text))
        };
        Router::new()
            .route(STATUS_PATH, get(status))
            .route(METRICS_PATH, get(metrics))
            .with_state(self.status.clone())
    }
}

async fn status(State(status): State<watch::Receiver<Status>>) -> impl IntoResponse {
    let status = status.borrow().clone();
    if status.stale {
        (StatusCode::SERVICE_UNAVAILABLE, Json(status))
    } else {
        (StatusCode::OK, Json(status))
    }
}
