//! `GET /tepui/v1/exec`: a WebSocket that runs a command in a task, or attaches to the task's own.
//!
//! The leader serves the WebSocket (`socket`) and translates its messages (`protocol`) into calls of
//! the agent API (`session`). Browsers cannot follow a redirect here, so a follower completes the
//! handshake and tunnels the connection's bytes to the leader, as the two bodies of one forwarded
//! request. `Origin` has been checked by then, as for every request.

mod protocol;
mod session;
mod socket;

use crate::api::{
    agent_calls::principal_for_agent,
    context::{AppContext, LeaderLocation, no_leader_response},
    forward,
};
use axum::{body::Body, response::Response};
use bytes::BytesMut;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, StatusCode, header, request::Parts};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use session::Client;
use std::{io, sync::Arc};
use tepui_service::{
    auth::Realm,
    http::{api_error::ApiError, body::HttpRejection, respond, routing::RoutedRequest},
    security::teams::Revocation,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, WriteHalf};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

/// Size of a tunnel's buffer in each direction.
const TUNNEL_BUFFER_BYTES: usize = 64 << 10;

/// Handles a client's handshake, or the tunnel from a follower.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    mut request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &mut request.parts;
    respond::check_method(&parts.method, "GET")?;
    let handshake = if forward::is_forwarded(parts) {
        None
    } else {
        Some(accept_handshake(parts)?)
    };
    let client = Client {
        identity: request.client.clone(),
        principal_for_agent: principal_for_agent(&app, &request.client, &parts.headers),
        is_browser: parts.headers.contains_key(header::ORIGIN),
    };
    let (accounts, principal) = (
        &app.settings.authenticator,
        request.client.principal.clone(),
    );
    let revocation = Revocation::new(accounts, principal, Realm::ReadWrite);
    match (app.locate_leader(&parts.headers).await, handshake) {
        (LeaderLocation::Local, Some((upgrade, response))) => {
            let permit = app.session_slot(&client.identity)?;
            tokio::spawn(async move {
                if let Ok(connection) = upgrade.await {
                    tokio::select! {
                        () = socket::serve(&app, &client, TokioIo::new(connection)) => {}
                        () = revocation.revoked() => {}
                    }
                }
                drop(permit);
            });
            Ok(response)
        }
        (LeaderLocation::Local, None) => {
            let permit = app.session_slot(&client.identity)?;
            let (connection, outgoing, writer) = open_tunnel();
            tokio::spawn(copy_body(request.body, writer));
            tokio::spawn(async move {
                tokio::select! {
                    () = socket::serve(&app, &client, connection) => {}
                    () = revocation.revoked() => {}
                }
                drop(permit);
            });
            Ok(Response::new(outgoing))
        }
        (LeaderLocation::Remote(_), Some((upgrade, response))) => {
            let (mut tunnel, body, writer) = open_tunnel();
            let sent = forward::send_to_leader(&app, RoutedRequest { body, ..request }).await;
            let from_leader = sent.map_err(|error| {
                let reason = format!("no response from the leader: {error:#}\n");
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
            })?;
            if from_leader.status() != StatusCode::OK {
                return Ok(from_leader);
            }
            tokio::spawn(async move {
                let copy = async {
                    let mut connection = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
                    tokio::io::copy_bidirectional(&mut connection, &mut tunnel).await
                };
                let from_leader = async {
                    let _ = copy_body(from_leader.into_body(), writer).await;
                    // A client that never closes its end must not keep the connection.
                    tokio::time::sleep(socket::CLIENT_TIMEOUT).await;
                };
                tokio::select! {
                    _ = copy => {}
                    () = from_leader => {}
                }
            });
            Ok(response)
        }
        _ => Ok(no_leader_response()),
    }
}

/// Returns the pending upgrade and the response that completes the handshake (RFC 6455, 4.2).
fn accept_handshake(parts: &mut Parts) -> Result<(OnUpgrade, Response), ApiError> {
    let has = |name, value: &str| {
        let found = parts.headers.get(name);
        found.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
    };
    let is_websocket =
        has(header::UPGRADE, "websocket") && has(header::SEC_WEBSOCKET_VERSION, "13");
    let key = parts
        .headers
        .get(header::SEC_WEBSOCKET_KEY)
        .filter(|_| is_websocket);
    let accept = key.and_then(|it| HeaderValue::try_from(derive_accept_key(it.as_bytes())).ok());
    let (upgrade, accept) = parts.extensions.remove().zip(accept).ok_or_else(|| {
        ApiError::bad_request(
            "expected a WebSocket handshake (version 13, over HTTP/1.1); a proxy must pass on the \
             'Upgrade' header\n",
        )
    })?;
    let mut response = respond::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    Ok((upgrade, response))
}

/// Returns a connection, a body of what is written to it, and the writer of what is read from it.
fn open_tunnel() -> (DuplexStream, Body, WriteHalf<DuplexStream>) {
    let (near, far) = tokio::io::duplex(TUNNEL_BUFFER_BYTES);
    let (reader, writer) = tokio::io::split(far);
    let chunks = stream::try_unfold(reader, |mut reader| async move {
        let mut chunk = BytesMut::with_capacity(TUNNEL_BUFFER_BYTES);
        let length = reader.read_buf(&mut chunk).await?;
        io::Result::Ok((length > 0).then(|| (chunk.freeze(), reader)))
    });
    (near, Body::from_stream(chunks), writer)
}

/// Copies a body into a tunnel, which is closed when the body ends or fails.
async fn copy_body(body: Body, mut writer: WriteHalf<DuplexStream>) -> io::Result<()> {
    let mut chunks = body.into_data_stream();
    while let Some(Ok(chunk)) = chunks.next().await {
        writer.write_all(&chunk).await?;
    }
    writer.shutdown().await
}
