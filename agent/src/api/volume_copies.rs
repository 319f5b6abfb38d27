//! The handlers that send and receive the passes of a volume's copy. They serve only the link to a
//! master, which has checked the ACLs and carries the data from one agent to the other.

use super::context::ApiContext;
use crate::shell::{
    container_spec::volume_path,
    volume_copy::{self, Manifest},
};
use axum::{body::Body, response::Response};
use futures_util::TryStreamExt as _;
use http::{StatusCode, request::Parts};
use parking_lot::Mutex;
use std::{collections::HashMap, io, path::PathBuf, sync::Arc, time::Duration};
use tepui_agent_machine::model::Resource;
use tepui_protocol::volumes::VolumeInfo;
use tepui_service::{
    http::{
        api_error::ApiError,
        blocking_pipe,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond,
        routing::{RoutedRequest, query_param},
    },
    security::access::ForwardedPrincipal,
};
use tokio::time::sleep;

/// How long a pass is remembered for the next. Without it, the next sends everything.
const MANIFEST_LIFETIME: Duration = Duration::from_secs(30 * 60);
/// A new volume is offered before its agent has created it.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
const CREATION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What the latest passes have sent, by the ID of the new volume and the number of the pass.
#[derive(Default)]
pub(crate) struct SentPasses(Mutex<HashMap<(String, u32), Manifest>>);

fn param(parts: &Parts, name: &str) -> String {
    query_param(parts.uri.query(), name).unwrap_or_default()
}

/// Admits only a master's POST. `command` is what a user runs instead.
pub(super) fn require_master(parts: &Parts, command: &str) -> Result<(), HttpRejection> {
    if parts.extensions.get::<ForwardedPrincipal>().is_none() {
        let text = format!("only the masters may ask this: use `{command}`\n");
        return Err(ApiError::new(StatusCode::FORBIDDEN, text).into());
    }
    respond::check_method(&parts.method, "POST")
}

/// Returns the directory of the volume that the request names.
async fn find_volume(app: &ApiContext, parts: &Parts) -> Result<PathBuf, HttpRejection> {
    require_master(parts, "tepui volume move")?;
    volume_dir(app, &param(parts, "role"), &param(parts, "id")).await
}

pub(super) async fn volume_dir(
    app: &ApiContext,
    role: &str,
    id: &str,
) -> Result<PathBuf, HttpRejection> {
    let is_named = |volume: VolumeInfo| volume.role == role && volume.id == id;
    let find = async {
        loop {
            let total = app.inbox.view().await?.total;
            let mut all = total.iter();
            if let Some(volume) = all.find(|own| VolumeInfo::from_wire(own).is_some_and(is_named)) {
                let volume = Resource::from_wire(volume).ok()?;
                return volume_path(&volume, &app.settings.work_dir);
            }
            sleep(CREATION_POLL_INTERVAL).await;
        }
    };
    let path = tokio::time::timeout(CREATION_TIMEOUT, find).await;
    let missing = || ApiError::new(StatusCode::CONFLICT, format!("it has no volume {id}\n"));
    Ok(path.ok().flatten().ok_or_else(missing)?)
}

/// Serves [`SEND_ROUTE`](tepui_protocol::volumes::SEND_ROUTE).
pub(super) async fn handle_send(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = request.parts;
    let path = find_volume(&app, &parts).await?;
    if let Err(reason) = app.volumes.check_data(&path) {
        return Ok(respond::text(StatusCode::CONFLICT, format!("{reason}\n")));
    }
    let (to, is_last) = (param(&parts, "to"), param(&parts, "last") == "true");
    let pass: u32 = param(&parts, "pass").parse().unwrap_or_default();
    let previous = (to.clone(), pass.wrapping_sub(1));
    let previous = app.sent_passes.0.lock().remove(&previous);
    let (mut output, stream) = blocking_pipe::writer();
    tokio::spawn(async move {
        let (sender, key) = (app.clone(), (to.clone(), pass));
        run_blocking(move || {
            match volume_copy::send(&path, previous.unwrap_or_default(), is_last, &mut output) {
                Ok(_) if is_last => {}
                // Before the response ends, which lets the next pass begin.
                Ok(sent) => drop(sender.sent_passes.0.lock().insert(key, sent)),
                Err(error) => {
                    tracing::warn!(volume = %path.display(), %error, "cannot send a volume")
                }
            }
        })
        .await;
        sleep(MANIFEST_LIFETIME).await;
        app.sent_passes.0.lock().remove(&(to, pass));
    });
    Ok(Response::new(Body::from_stream(stream)))
}

/// Serves [`RECEIVE_ROUTE`](tepui_protocol::volumes::RECEIVE_ROUTE).
pub(super) async fn handle_receive(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let path = find_volume(&app, &request.parts).await?;
    let is_last = param(&request.parts, "last") == "true";
    let body = request.body.into_data_stream();
    let (input, forward) =
        blocking_pipe::reader(body.map_err(|_| io::ErrorKind::UnexpectedEof.into()));
    let receive = run_blocking(move || app.volumes.receive(&path, input, is_last));
    Ok(match tokio::join!(forward, receive).1 {
        Ok(()) => respond::text(StatusCode::OK, ""),
        Err(error) => respond::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    })
}
