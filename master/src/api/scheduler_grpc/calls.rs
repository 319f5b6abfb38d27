//! Forwards the calls of a `Connect` stream to the state machine, and finds out which are rejected.

use super::{RawCall, parse_call};
use crate::api::{
    audit_names,
    context::{AppContext, is_leadership_lost},
    grpc::to_grpc_status,
    scheduler_http::SchedulerSubscription,
};
use futures_util::{StreamExt, future::OptionFuture, stream::FuturesOrdered};
use http::StatusCode;
use std::sync::Arc;
use tepui_master_machine::{
    input::{MasterInput, SchedulerCall, StreamRef},
    model::call::Call,
};
use tepui_service::{
    http::api_error::ApiError,
    security::{access::ClientIdentity, audit::record},
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming, metadata::MetadataMap};

/// Metadata key with which a client selects a [`RejectionPolicy`].
const POLICY_METADATA: &str = "tepui-rejected-calls";
/// Maximum number of calls of a stream whose outcome is awaited.
const MAX_PENDING_CALLS: usize = 1024;

/// What a rejected call does to its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectionPolicy {
    /// The stream ends with the error.
    Close,
    /// The client gets an event, and the stream stays open.
    Report,
}

impl RejectionPolicy {
    pub(super) fn from_metadata(metadata: &MetadataMap) -> Result<RejectionPolicy, Status> {
        match metadata.get(POLICY_METADATA).map(|it| it.as_bytes()) {
            None | Some(b"close") => Ok(RejectionPolicy::Close),
            Some(b"report") => Ok(RejectionPolicy::Report),
            Some(_) => Err(Status::invalid_argument(format!(
                "{POLICY_METADATA}: expected close or report"
            ))),
        }
    }
}

/// A rejected call.
#[derive(Debug)]
pub(super) enum Rejection {
    /// The stream ends with this status.
    Fatal(Status),
    /// The client gets this message.
    Reported(String),
}

/// Reads the calls after SUBSCRIBE. Dropping it ends the subscription.
pub(super) struct CallReader {
    pub(super) app: Arc<AppContext>,
    pub(super) client: ClientIdentity,
    pub(super) subscription: SchedulerSubscription,
    pub(super) policy: RejectionPolicy,
}

impl CallReader {
    /// Returns only after a fatal rejection. A client that closes its side still receives events.
    pub(super) async fn run(self, calls: Streaming<RawCall>, rejections: mpsc::Sender<Rejection>) {
        let max_pending = match self.policy {
            // No call after a rejected one may take effect.
            RejectionPolicy::Close => 1,
            RejectionPolicy::Report => MAX_PENDING_CALLS,
        };
        let (mut calls, mut pending) = (calls.enumerate().fuse(), FuturesOrdered::new());
        loop {
            tokio::select! {
                biased;
                Some(rejection) = pending.next() => {
                    let Some(rejection) = rejection else { continue };
                    let is_fatal = matches!(rejection, Rejection::Fatal(_));
                    if rejections.send(rejection).await.is_err() || is_fatal {
                        return;
                    }
                }
                Some((index, call)) = calls.next(), if pending.len() < max_pending => {
                    // The stream cannot be read past a message that gRPC refuses.
                    let is_fatal = call.is_err() || self.policy == RejectionPolicy::Close;
                    // SUBSCRIBE was call 1.
                    pending.push_back(rejection_of(self.submit(call).await, index + 2, is_fatal));
                }
                else => std::future::pending().await,
            }
        }
    }

    /// Queues a call for the state machine, and returns the future of its outcome.
    async fn submit(
        &self,
        call: Result<RawCall, Status>,
    ) -> Result<impl Future<Output = Result<(), Status>>, Status> {
        let CallReader {
            app,
            client,
            subscription,
            ..
        } = self;
        let (session, producer) = (&subscription.session, &subscription.producer);
        let stream = StreamRef::Connection(subscription.connection);
        let call = parse_call(call?, stream, client.principal.clone()).await?;
        let throttled = app.throttle_call(client, session, &call.call).await;
        throttled.map_err(to_grpc_status)?;
        let mut response = None;
        if matches!(call.call, Call::UpdateFramework(_)) {
            // Wait for the outcome, which the audit log records.
            let result = app.submit_call_in_session(client, session, call).await;
            result.map_err(to_grpc_status)?;
        } else {
            // Audited up front, because a TEARDOWN ends the stream.
            if let Some(description) = audit_names::describe_scheduler_call(&call) {
                let outcome = if session.is_for_other_framework(&call) {
                    Err("the stream belongs to another framework")
                } else {
                    Ok(())
                };
                record(client, description, outcome);
            }
            let input = move |reply| MasterInput::SchedulerCall(SchedulerCall { reply, ..call });
            match self.policy {
                // Without a request to respond to, the state machine closes the stream itself.
                RejectionPolicy::Close => producer.send(input(None)).await,
                RejectionPolicy::Report => {
                    response = Some(app.send_request(producer, move |it| input(Some(it))).await);
                }
            }
        }
        Ok(async {
            let Some(response) = OptionFuture::from(response).await else {
                return Ok(());
            };
            match response.and_then(Result::<StatusCode, ApiError>::from) {
                // Whether such a call took effect is unknown. The stream is about to end.
                Err(error) if !is_leadership_lost(&error) => Err(to_grpc_status(error)),
                _ => Ok(()),
            }
        })
    }
}

/// Waits for the outcome of a submitted call.
async fn rejection_of(
    submitted: Result<impl Future<Output = Result<(), Status>>, Status>,
    number: usize,
    is_fatal: bool,
) -> Option<Rejection> {
    let status = match submitted {
        Ok(outcome) => outcome.await.err()?,
        Err(status) => status,
    };
    Some(if is_fatal {
        Rejection::Fatal(status)
    } else {
        Rejection::Reported(format!(
            "call {number} was rejected: {}",
            status.message().trim_end()
        ))
    })
}
