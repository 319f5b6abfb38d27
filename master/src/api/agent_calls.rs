//! `POST /agent/ID/api/v1` and `POST /slave/ID/api/v1`: forwards a call of the agent API, for
//! clients that cannot reach the agent directly. Both bodies are streamed.
//!
//! The master authenticates the client and applies its own ACLs. The agent then applies its own.

use crate::api::{agent_call_acls, agent_proxy, context::AppContext};
use axum::{body::Body, response::Response};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, StatusCode, header};
use prost::Message;
use std::{sync::Arc, time::Duration};
use tepui_master_machine::model::{AgentId, Principal, wire::agent::Call};
use tepui_protocol::link::{Fetch, Header};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond,
        routing::RoutedRequest,
    },
    proto::{media::ContentType, recordio},
    security::{access::ClientIdentity, accounts, audit::PendingAuditRecord},
};
use tokio::time::timeout;

/// The request headers that are forwarded to the agent, in addition to `Content-Type`.
const FORWARDED_HEADERS: [&str; 3] = ["accept", "message-accept", "message-content-type"];
/// Maximum size of one record of a RecordIO stream.
pub(super) const MAX_RECORD_BYTES: usize = 4 << 20;
/// Timeout for the first record of a streaming call.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends calls to one agent on behalf of one client.
pub(super) struct AgentCaller<'a> {
    pub(super) app: &'a AppContext,
    pub(super) agent: AgentId,
    pub(super) principal: Option<Principal>,
}

impl AgentCaller<'_> {
    /// Posts to the agent's `/api/v1`. The caller has checked the master's ACLs.
    pub(super) async fn post(
        &self,
        query: Option<&str>,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Response, ApiError> {
        let headers = headers.iter().map(|(name, value)| Header {
            name: (*name).to_owned(),
            value: (*value).to_owned(),
        });
        let query = query.map(|it| format!("?{it}")).unwrap_or_default();
        let fetch = Fetch {
            path: format!("/api/v1{query}"),
            principal: self
                .principal
                .as_ref()
                .map(|it| it.to_string())
                .unwrap_or_default(),
            headers: headers.collect(),
            ..Fetch::default()
        };
        let relay = &self.app.agent_relay;
        let (head, body) = relay
            .post(&self.app.dispatcher, &self.agent, fetch, body)
            .await?;
        if head.status == 401 {
            // A challenge would be useless: passwords are never sent on to an agent.
            let reason = "the agent requires authentication: use an account that is in both the \
                          masters' --credentials and the agent's --http_credentials\n";
            return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
        }
        Ok(agent_proxy::client_response(
            self.agent.as_str(),
            head,
            body,
        ))
    }
}

/// Returns the principal to name to an agent, which may require one even if the master does not.
pub(super) fn principal_for_agent(
    app: &AppContext,
    client: &ClientIdentity,
    headers: &HeaderMap,
) -> Option<Principal> {
    let identify = || accounts::identify(&app.settings.authenticator.current(), headers);
    client.principal.clone().or_else(identify)
}

/// Handles a call for an agent.
pub(crate) async fn handle_call(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        subpath,
        client,
    } = request;
    let Some((id, "api/v1")) = subpath.split_once('/') else {
        return Err(Box::new(respond::not_found()));
    };
    respond::check_method(&parts.method, "POST")?;
    app.redirect_if_follower(&parts).await?;
    let permit = app.session_slot(&client)?;
    let content_type = parts.headers.get(header::CONTENT_TYPE);
    let (call, content_type, body) =
        if content_type.is_some_and(|it| it == ContentType::RecordIo.as_str()) {
            let (call, body) = peek_first_call(&parts.headers, body).await?;
            (call, ContentType::RecordIo, body)
        } else {
            let call = body::read_call::<Call>(&parts.method, &parts.headers, body)
                .await?
                .message;
            // Encoded anew, so that the agent sees exactly what was authorized.
            let body = Body::from(call.encode_to_vec());
            (call, ContentType::Protobuf, body)
        };
    let caller = AgentCaller {
        app: &app,
        agent: id.into(),
        principal: principal_for_agent(&app, &client, &parts.headers),
    };
    agent_call_acls::authorize_call(&app, &client, &caller.agent, &call).await?;
    let kind = call.r#type().as_str_name();
    let is_read = ["GET_", "LIST_", "READ_", "WAIT_"]
        .iter()
        .any(|it| kind.starts_with(it));
    let audit =
        (!is_read).then(|| PendingAuditRecord::new(&client, format!("{kind} on agent {id}")));

    let mut headers = vec![("content-type", content_type.as_str())];
    for name in FORWARDED_HEADERS {
        let values = parts.headers.get_all(name).iter();
        headers.extend(values.filter_map(|it| Some((name, it.to_str().ok()?))));
    }
    let response = caller.post(parts.uri.query(), &headers, body).await;
    if let Some(audit) = audit {
        audit.finish(match &response {
            Ok(it) if it.status().is_success() => Ok(()),
            Ok(it) => Err(it.status().canonical_reason().unwrap_or_default()),
            Err(error) => Err(&error.message),
        });
    }
    Ok(response?.map(|body| {
        Body::from_stream(body.into_data_stream().inspect(move |_| {
            // The permit is held for as long as the body.
            let _ = &permit;
        }))
    }))
}

/// Decodes the first call of a RecordIO stream, and returns it with the whole stream.
async fn peek_first_call(headers: &HeaderMap, body: Body) -> Result<(Call, Body), HttpRejection> {
    let (mut rest, mut prefix) = (body.into_data_stream().fuse(), Vec::new());
    let mut decoder = recordio::Decoder::new(MAX_RECORD_BYTES);
    let read_record = async {
        while decoder.next_record() == Ok(None)
            && let Some(Ok(chunk)) = rest.next().await
        {
            decoder.push(&chunk);
            prefix.extend_from_slice(&chunk);
        }
    };
    // If the record is invalid or incomplete, decoding it gives the reason.
    let _ = timeout(FIRST_RECORD_TIMEOUT, read_record).await;
    let (call, _) = body::CallStream::open::<Call>(headers, prefix.clone().into()).await?;
    let whole = stream::iter([Ok(prefix.into())]).chain(rest);
    Ok((call, Body::from_stream(whole)))
}
