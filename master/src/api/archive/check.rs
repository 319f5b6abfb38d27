//! Handles [`CHECK_PATH`](tepui_archive::api::CHECK_PATH): this master and, if it leads, every agent
//! writes an object, which the master then reads, lists and deletes.

use super::{report::host_name, require};
use crate::api::{context::AppContext, post_handlers, volume_copies::post_to};
use anyhow::{Context as _, Result, anyhow, ensure};
use axum::response::Response;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tepui_archive::{Location, api::Check, layout};
use tepui_archive_store::Store;
use tepui_master_machine::model::AgentId;
use tepui_protocol::{ARCHIVE_CHECK_ROUTE, ARCHIVE_CHECK_TEXT};
use tepui_service::http::{
    api_error::ApiError,
    body::{self, HttpRejection},
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
};
use tokio::time::{Instant, timeout_at};

/// For the master, for all agents, and for the deletion.
const TIMEOUT: Duration = Duration::from_secs(25);
const PARALLEL_AGENTS: usize = 256;

pub(in crate::api) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, body, .. } = request;
    respond::check_method(&parts.method, "POST")?;
    let location: Option<Location> =
        post_handlers::parse_typed(&body::read(&parts.headers, body).await?)?;
    let location = match location {
        Some(location) => location,
        None => require(&app)?.settings.location.clone(),
    };
    location
        .validate()
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let mut check = Check::default();
    let mut add = |host: String, outcome: Result<()>| match outcome {
        Ok(()) => check.passed += 1,
        Err(error) => check.problems.push(format!("{host}: {error:#}")),
    };
    let master = format!("master {}", app.settings.client_address());
    let folder = &format!("check/{}", uuid::Uuid::new_v4().simple());
    match in_time(
        Instant::now() + TIMEOUT,
        check_master(&app, &location, folder),
    )
    .await
    {
        Ok(store) => {
            let (app, store, deadline) = (&app, &store, Instant::now() + TIMEOUT);
            let agents = stream::iter(app.archive.agents.list()).map(|agent| async move {
                let outcome = in_time(deadline, check_agent(app, store, &agent.id, folder)).await;
                (agent.id, outcome)
            });
            let outcomes: Vec<_> = agents.buffer_unordered(PARALLEL_AGENTS).collect().await;
            for (agent, outcome) in outcomes {
                add(host_name(app, &agent), outcome);
            }
            add(
                master,
                in_time(Instant::now() + TIMEOUT, delete_all(store, folder)).await,
            );
        }
        Err(error) => add(master, Err(error)),
    }
    Ok(ResponseOptions::from_request(&parts).json(serde_json::json!(check).to_string()))
}

async fn in_time<T>(deadline: Instant, check: impl Future<Output = Result<T>>) -> Result<T> {
    timeout_at(deadline, check)
        .await
        .context("the archive does not answer")?
}

async fn check_master(app: &AppContext, location: &Location, folder: &str) -> Result<Store> {
    let replica = app.replica.get().context("it is starting")?;
    let root = layout::cluster_folder(&replica.committed_state().cluster().cluster_id);
    let (store, key) = (Store::open(location, &root)?, format!("{folder}/master"));
    store.create().await?;
    store.put(&key, ARCHIVE_CHECK_TEXT.into()).await?;
    read_back(&store, key).await?;
    Ok(store)
}

async fn check_agent(app: &AppContext, store: &Store, agent: &AgentId, folder: &str) -> Result<()> {
    let key = format!("{folder}/{}", layout::escape(agent.as_str()));
    let address = store.upload_address(&key).await?;
    let written = post_to(
        app,
        agent,
        ARCHIVE_CHECK_ROUTE,
        address.encode_to_vec().into(),
    )
    .await;
    written
        .map(drop)
        .map_err(|error| anyhow!("{}", error.message.trim_end()))?;
    read_back(store, key)
        .await
        .context("the leading master does not see what this host writes")
}

async fn read_back(store: &Store, key: String) -> Result<()> {
    let content = store.get(&key, ARCHIVE_CHECK_TEXT.len() as u64).await?;
    ensure!(
        content == ARCHIVE_CHECK_TEXT,
        "the archive has changed an object"
    );
    Ok(())
}

async fn delete_all(store: &Store, folder: &str) -> Result<()> {
    let keys: Vec<String> = store
        .list(folder)
        .map_ok(|object| object.key)
        .try_collect()
        .await?;
    ensure!(!keys.is_empty(), "the archive does not list new objects");
    Ok(store.delete(&keys).await?)
}
