//! Handler of `/tepui/v1/volumes/copy`: carries one pass of a volume's copy from one agent to another,
//! or all passes of a backup from the archive.
//!
//! The first request for a pass starts it, and each waits briefly for its end. The agents need no
//! connection to each other, and a client never sees or supplies the data.

use super::{
    archive::volume_data::{self, NewVolumes},
    volumes::{authorize_destroy, param},
};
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
    from: Source,
    /// The agent of the new volumes, and their IDs.
    to: (AgentId, Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Source {
    Volume {
        agent: AgentId,
        id: String,
        pass: u32,
        is_last: bool,
    },
    Backup(String),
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

/// Handles `POST /tepui/v1/volumes/copy?from_agent=&from=&to_agent=&to=&pass=&last=`, and
/// `?backup=&to_agent=&to=` with a line in `to` for each volume of the backup.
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
    let mut volumes = Vec::new();
    if let Source::Volume { agent, id, .. } = &key.from {
        volumes.push(find_volume(&app, &client, agent, id).await?);
    }
    for id in &key.to.1 {
        volumes.push(find_volume(&app, &client, &key.to.0, id).await?);
    }
    let from = volumes.swap_remove(0);
    if volumes
        .iter()
        .any(|to| from.role != to.role || from.framework_id != to.framework_id)
    {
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
    let agent = |key| param(parts, key).map(|id| AgentId::from(id.as_str()));
    let to = param(parts, "to")?;
    let (from, to) = match param(parts, "backup") {
        Some(id) => (
            Source::Backup(id),
            to.split('\n').map(str::to_owned).collect(),
        ),
        None => {
            let volume = Source::Volume {
                agent: agent("from_agent")?,
                id: param(parts, "from")?,
                pass: param(parts, "pass")?.parse().ok()?,
                is_last: param(parts, "last")?.parse().ok()?,
            };
            (volume, vec![to])
        }
    };
    Some(PassKey {
        from,
        to: (agent("to_agent")?, to),
    })
}

/// Returns a volume that the client may destroy.
async fn find_volume(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    id: &str,
) -> Result<VolumeInfo, ApiError> {
    let view = app.authorized_view(client).await?;
    let record = view.unfiltered().state().agent(agent);
    let existing = record.map_or(Vec::new(), |record| {
        AgentVolumes::new(record, None).existing
    });
    let mut existing = existing.into_iter();
    let found = existing.find(|volume| volume.id == id && volumes::is_visible(&view, volume));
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
        let from = match &key.from {
            Source::Volume { agent, id, .. } => format!("volume {id} on agent {agent}"),
            Source::Backup(id) => format!("backup {id}"),
        };
        let action = format!(
            "COPY {from} to {} on agent {}",
            key.to.1.join(", "),
            key.to.0
        );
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
    let count = move |bytes: usize| {
        pass.progress.send_if_modified(|progress| {
            progress.bytes += bytes as u64;
            false
        });
    };
    let (to_agent, ids) = &key.to;
    match &key.from {
        Source::Volume {
            agent,
            id,
            pass,
            is_last,
        } => {
            let [role, from, to] = [role, id, &ids[0]].map(percent_encode);
            let route =
                format!("{SEND_ROUTE}?role={role}&id={from}&to={to}&pass={pass}&last={is_last}");
            let data = post_to(app, agent, &route, Body::empty()).await?;
            let counted = data
                .into_data_stream()
                .inspect_ok(move |chunk| count(chunk.len()));
            let route = format!("{RECEIVE_ROUTE}?role={role}&id={to}&last={is_last}");
            post_to(app, to_agent, &route, Body::from_stream(counted))
                .await
                .map(drop)
        }
        Source::Backup(id) => {
            let volumes = NewVolumes {
                agent: to_agent,
                role,
                ids,
            };
            let restored = volume_data::restore(app, client, id, volumes, Arc::new(count)).await;
            restored.map_err(|error| ApiError::new(StatusCode::BAD_GATEWAY, format!("{error:#}")))
        }
    }
}

/// Posts to one of the routes that an agent has for the masters, and returns the body of its successful
/// response.
pub(super) async fn post_to(
    app: &AppContext,
    agent: &AgentId,
    route: &str,
    body: Body,
) -> Result<Body, ApiError> {
    let fetch = Fetch {
        path: format!("/{route}"),
        ..Fetch::default()
    };
    let response = app.agent_relay.post(&app.dispatcher, agent, fetch, body);
    let (head, body) = response.await?;
    let reason = match head.status {
        200 => return Ok(body),
        404 => "its release is too old for this; upgrade it".to_owned(),
        _ => {
            let text = axum::body::to_bytes(body, MAX_ERROR_BYTES).await;
            String::from_utf8_lossy(&text.unwrap_or_default()).into_owned()
        }
    };
    let message = format!("agent {agent}: {reason}");
    Err(ApiError::new(StatusCode::BAD_GATEWAY, message))
}
