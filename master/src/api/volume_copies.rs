//! Handler of `/tepui/v1/volumes/copy`: carries one pass of a volume's copy from one agent to another.
//!
//! The first request for a pass starts it, and each waits briefly for its end. The agents need no
//! connection to each other, and a client never sees or supplies the data.

use super::volumes::{authorize_destroy, param};
use crate::api::context::AppContext;
use axum::{body::Body, response::Response};
use futures_util::TryStreamExt as _;
use http::{StatusCode, request::Parts};
use parking_lot::Mutex;
use serde::Serialize;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tepui_master_machine::model::AgentId;
use tepui_master_query::volumes::{self, AgentVolumes};
use tepui_protocol::{
    link::Fetch,
    volumes::{RECEIVE_ROUTE, SEND_ROUTE, VolumeInfo},
};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    security::{access::ClientIdentity, audit::PendingAuditRecord},
    tunnel::percent_encode,
};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

/// How long a request waits for the end of its pass.
const POLL_TIME: Duration = Duration::from_secs(1);
/// A pass is canceled and dropped this long after its last request.
const ABANDONED_AFTER: Duration = Duration::from_secs(20);
const MAX_ERROR_BYTES: usize = 64 << 10;

/// The passes that clients are asking about.
#[derive(Debug, Default)]
pub(crate) struct VolumeCopies(Mutex<HashMap<PassKey, Arc<Pass>>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PassKey {
    /// Each volume's agent and ID.
    from: (AgentId, String),
    to: (AgentId, String),
    number: u32,
    is_last: bool,
}

#[derive(Debug, Default)]
struct Pass {
    progress: watch::Sender<Progress>,
    asked: Notify,
}

/// The response.
#[derive(Clone, Debug, Default, Serialize)]
struct Progress {
    bytes: u64,
    ended: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Handles `POST /tepui/v1/volumes/copy?from_agent=&from=&to_agent=&to=&pass=&last=`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let key = parse(&parts).ok_or_else(|| {
        let expected =
            "from_agent=ID&from=VOLUME&to_agent=ID&to=VOLUME&pass=NUMBER&last=true|false";
        ApiError::bad_request(format!("expected the query '{expected}'\n"))
    })?;
    let from = find_volume(&app, &client, &key.from).await?;
    let to = find_volume(&app, &client, &key.to).await?;
    if from.role != to.role || from.framework_id != to.framework_id {
        return Err(ApiError::bad_request("to: it has another role or framework\n").into());
    }
    let pass = {
        let mut passes = app.volume_copies.0.lock();
        let entry = passes.entry(key.clone()).or_insert_with(|| {
            let pass = Arc::new(Pass::default());
            tokio::spawn(run(app.clone(), client, key, from.role, pass.clone()));
            pass
        });
        entry.clone()
    };
    pass.asked.notify_one();
    let mut progress = pass.progress.subscribe();
    let _ = timeout(POLL_TIME, progress.wait_for(|progress| progress.ended)).await;
    let body = serde_json::json!(*progress.borrow()).to_string();
    Ok(ResponseOptions::from_request(&parts).json(body))
}

fn parse(parts: &Parts) -> Option<PassKey> {
    let volume = |agent, id| {
        Some((
            AgentId::from(param(parts, agent)?.as_str()),
            param(parts, id)?,
        ))
    };
    Some(PassKey {
        from: volume("from_agent", "from")?,
        to: volume("to_agent", "to")?,
        number: param(parts, "pass")?.parse().ok()?,
        is_last: param(parts, "last")?.parse().ok()?,
    })
}

/// Returns a volume that the client may destroy.
async fn find_volume(
    app: &AppContext,
    client: &ClientIdentity,
    (agent, id): &(AgentId, String),
) -> Result<VolumeInfo, ApiError> {
    let view = app.authorized_view(client).await?;
    let record = view.unfiltered().state().agent(agent);
    let existing = record.map_or(Vec::new(), |record| {
        AgentVolumes::new(record, None).existing
    });
    let mut existing = existing.into_iter();
    let found = existing.find(|volume| volume.id == *id && volumes::is_visible(&view, volume));
    let missing = format!("agent {agent} has no volume {id}\n");
    let volume = found.ok_or_else(|| ApiError::new(StatusCode::CONFLICT, missing))?;
    authorize_destroy(app, client, &volume)?;
    Ok(volume)
}

async fn run(
    app: Arc<AppContext>,
    client: ClientIdentity,
    key: PassKey,
    role: String,
    pass: Arc<Pass>,
) {
    let copy = async {
        let ((from_agent, from), (to_agent, to)) = (&key.from, &key.to);
        let action =
            format!("COPY volume {from} on agent {from_agent} to {to} on agent {to_agent}");
        let audit = PendingAuditRecord::new(&client, action);
        let error = carry(&app, &client, &key, &role, pass.clone()).await.err();
        let error = error.map(|error| error.message.trim_end().to_owned());
        audit.finish(error.as_deref().map_or(Ok(()), Err));
        (pass.progress).send_modify(|progress| (progress.ended, progress.error) = (true, error));
        std::future::pending::<()>().await;
    };
    let abandoned = async {
        while timeout(ABANDONED_AFTER, pass.asked.notified())
            .await
            .is_ok()
        {}
    };
    tokio::select! {
        () = copy => {}
        () = abandoned => {}
    }
    app.volume_copies.0.lock().remove(&key);
}

async fn carry(
    app: &AppContext,
    client: &ClientIdentity,
    key: &PassKey,
    role: &str,
    pass: Arc<Pass>,
) -> Result<(), ApiError> {
    let _permit = app.session_slot(client)?;
    let [role, from, to] = [role, &key.from.1, &key.to.1].map(percent_encode);
    let (number, is_last) = (key.number, key.is_last);
    let path = format!("/{SEND_ROUTE}?role={role}&id={from}&to={to}&pass={number}&last={is_last}");
    let data = post(app, client, &key.from.0, path, Body::empty()).await?;
    let counted = data.into_data_stream().inspect_ok(move |chunk| {
        pass.progress.send_if_modified(|progress| {
            progress.bytes += chunk.len() as u64;
            false
        });
    });
    let path = format!("/{RECEIVE_ROUTE}?role={role}&id={to}&last={is_last}");
    let received = post(app, client, &key.to.0, path, Body::from_stream(counted));
    received.await.map(drop)
}

/// Returns the body of an agent's successful response.
async fn post(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    path: String,
    body: Body,
) -> Result<Body, ApiError> {
    let principal = client.principal.as_ref();
    let fetch = Fetch {
        path,
        principal: principal.map_or(String::new(), ToString::to_string),
        ..Fetch::default()
    };
    let response = app.agent_relay.post(&app.dispatcher, agent, fetch, body);
    let (head, body) = response.await?;
    let reason = match head.status {
        200 => return Ok(body),
        404 => "its release cannot move volumes; upgrade it".to_owned(),
        _ => {
            let text = axum::body::to_bytes(body, MAX_ERROR_BYTES).await;
            String::from_utf8_lossy(&text.unwrap_or_default()).into_owned()
        }
    };
    let message = format!("agent {agent}: {reason}");
    Err(ApiError::new(StatusCode::BAD_GATEWAY, message))
}
