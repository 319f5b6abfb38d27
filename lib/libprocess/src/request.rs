//! Recognizes and reads the HTTP requests that carry messages.

use crate::{InvalidMessage, Message, Pid};
use axum::{body::Body, extract::ConnectInfo};
use http::{HeaderMap, Method, Request, StatusCode, header};
use std::net::SocketAddr;
use tepui_service::http::{
    api_error::ApiError,
    body::{self, HttpRejection},
    routing::percent_decode,
};

/// The addressing of a received message.
#[derive(Debug, Clone)]
pub struct Envelope {
    /// The PID that the sender claims.
    pub from: Pid,
    /// The remote address of the connection.
    pub peer: SocketAddr,
    /// The receiving actor.
    pub actor: String,
    /// The full name of the message type.
    pub name: String,
}

/// Returns whether a request is a message rather than a call to an HTTP endpoint.
pub fn is_message<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST
        && split_path(request.uri().path()).is_some()
        && sender(request.headers()).is_some()
}

/// Returns the refusal of a server that does not have the protocol enabled.
pub fn disabled(server: &str) -> ApiError {
    let reason = format!(
        "the v0 (libprocess) protocol is disabled: start this {server} with --enable_v0_api\n"
    );
    ApiError::new(StatusCode::FORBIDDEN, reason)
}

fn split_path(path: &str) -> Option<(&str, &str)> {
    let (actor, name) = path.strip_prefix('/')?.split_once('/')?;
    (name.starts_with("mesos.") && !name.contains('/')).then_some((actor, name))
}

fn sender(headers: &HeaderMap) -> Option<&[u8]> {
    let from = headers.get("libprocess-from").map(|it| it.as_bytes());
    let user_agent = headers.get(header::USER_AGENT);
    from.or_else(|| user_agent?.as_bytes().strip_prefix(b"libprocess/"))
}

impl Envelope {
    /// Parses the head of a request for which [`is_message`] holds.
    ///
    /// # Errors
    /// The sender's PID is invalid, or the request was relayed instead of arriving on a socket.
    pub fn parse<B>(request: &Request<B>) -> Result<Envelope, InvalidMessage> {
        let (Some((actor, name)), Some(from), Some(peer)) = (
            split_path(request.uri().path()),
            sender(request.headers()),
            request.extensions().get::<ConnectInfo<SocketAddr>>(),
        ) else {
            let reason = "a v0 message must be sent directly to its receiver";
            return Err(InvalidMessage(reason.to_owned()));
        };
        let from = String::from_utf8_lossy(from).parse();
        Ok(Envelope {
            from: from.map_err(|error| InvalidMessage(format!("Libprocess-From: {error}")))?,
            peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            actor: percent_decode(actor),
            name: name.to_owned(),
        })
    }

    /// Reads a body of at most `limit` bytes and applies `translate` to it.
    ///
    /// # Errors
    /// The body is too large, too slow or malformed.
    pub async fn read<T: Send + 'static>(
        &self,
        body: Body,
        limit: usize,
        translate: fn(&Message) -> Result<T, InvalidMessage>,
    ) -> Result<T, HttpRejection> {
        let limited = Body::new(http_body_util::Limited::new(body, limit));
        // Without the request's headers the body is not decompressed, which would defeat the limit.
        let bytes = body::read(&HeaderMap::new(), limited).await?;
        let name = self.name.clone();
        let translated = body::run_decoder(bytes, move |body| translate(&Message { name, body }));
        let translated = translated.await;
        let translated =
            translated.ok_or_else(|| ApiError::bad_request("cannot decode the body"))?;
        Ok(translated.map_err(ApiError::from)?)
    }
}
