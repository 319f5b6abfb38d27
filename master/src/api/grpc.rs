//! The gRPC services: scheduler, operator, state, agent link, health and reflection.

use crate::api::{
    agent_links::{AgentExchangeService, AgentLinkService},
    context::{AppContext, LeaderLocation},
    operator, operator_stream,
    scheduler_grpc::SchedulerService,
    state_service::StateService,
};
use axum::Router;
use futures_util::{Stream, StreamExt};
use http::StatusCode;
use std::{pin::Pin, sync::Arc};
use tepui_master_machine::{model::wire, output};
use tepui_service::{
    auth::Realm,
    http::api_error::ApiError,
    proto::{
        FILE_DESCRIPTOR_SET,
        tepui::{
            operator::v1::operator_server::{Operator, OperatorServer},
            state::v1::state_server::StateServer,
        },
    },
    security::access::{ClientIdentity, deny},
};
use tonic::{
    Code, Request, Response, Status,
    codec::CompressionEncoding,
    service::{Interceptor, Routes, interceptor::InterceptedService},
};
use tonic_health::server::HealthReporter;
use tower::ServiceExt as _;

/// Maximum size of a request message. Equal to the limit for HTTP bodies.
pub(crate) const MAX_MESSAGE_BYTES: usize = tepui_service::http::body::MAX_BODY;
/// Maximum size of a message, once decompressed, in a request that uses compression. The memory
/// budget for large messages counts only the bytes that are received.
const MAX_COMPRESSED_MESSAGE_BYTES: usize = 4 << 20;
/// Maximum size of a request message for the unauthenticated services (health and reflection).
const MAX_UNAUTHENTICATED_MESSAGE_BYTES: usize = 4 << 10;
/// The metadata key under which a follower's rejection carries the leader's address.
const LEADER_METADATA_KEY: &str = "tepui-leader";

pub(crate) type EventStream<E> = Pin<Box<dyn Stream<Item = Result<E, Status>> + Send>>;

/// Builds a router with all gRPC services.
///
/// # Errors
/// The embedded file descriptor sets are invalid.
pub(crate) fn router(app: &Arc<AppContext>) -> anyhow::Result<Router> {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(report_leadership(app.clone(), reporter));
    // The generated servers have these methods, but no trait for them.
    macro_rules! limited {
        ($server:expr, $limit:expr) => {
            $server
                .accept_compressed(CompressionEncoding::Gzip)
                .max_decoding_message_size($limit)
        };
    }
    let health = limited!(health, MAX_UNAUTHENTICATED_MESSAGE_BYTES);
    let v1 = limited!(reflection().build_v1()?, MAX_UNAUTHENTICATED_MESSAGE_BYTES);
    let v1alpha = limited!(
        reflection().build_v1alpha()?,
        MAX_UNAUTHENTICATED_MESSAGE_BYTES
    );
    let state = Arc::new(StateService::new(app.clone()));
    let router_with_limit = |limit: usize| {
        let scheduler = SchedulerService::new(app.clone(), limit);
        let operator = limited!(OperatorServer::new(OperatorService(app.clone())), limit)
            .max_encoding_message_size(usize::MAX);
        let state = limited!(StateServer::from_arc(state.clone()), limit);
        let mut routes = Routes::builder();
        routes
            .add_service(with_authentication(app, Realm::Frameworks, scheduler))
            .add_service(with_authentication(app, Realm::ReadWrite, operator))
            .add_service(with_authentication(app, Realm::Frameworks, state))
            // Agent link streams authenticate themselves, before they read their first message.
            .add_service(AgentLinkService::new(app.clone()))
            .add_service(AgentExchangeService(app.clone()))
            .add_service(health.clone())
            .add_service(v1.clone())
            .add_service(v1alpha.clone());
        routes.routes().prepare().into_axum_router()
    };
    let plain = router_with_limit(MAX_MESSAGE_BYTES);
    let compressed = router_with_limit(MAX_COMPRESSED_MESSAGE_BYTES);
    Ok(
        Router::new().fallback(move |request: axum::extract::Request| {
            let encoding = request.headers().get("grpc-encoding");
            let router = if encoding.is_some_and(|it| it != "identity") {
                &compressed
            } else {
                &plain
            };
            router.clone().oneshot(request)
        }),
    )
}

/// Keeps the health of the scheduler service at SERVING while this master leads, so that a client
/// or a proxy can find the leader.
async fn report_leadership(app: Arc<AppContext>, reporter: HealthReporter) {
    let (mut leadership, mut term) = (app.leadership.clone(), app.shared.subscribe_fence());
    loop {
        if app.is_serving_as_leader() {
            reporter.set_serving::<SchedulerService>().await;
        } else {
            reporter.set_not_serving::<SchedulerService>().await;
        }
        let is_running = tokio::select! {
            changed = leadership.changed() => changed.is_ok(),
            changed = term.changed() => changed.is_ok(),
            () = app.stop.stopped() => false,
        };
        if !is_running {
            return;
        }
    }
}

/// Wraps a service so that it authenticates a request before reading any message. Unauthenticated
/// clients thus cannot make it buffer data.
fn with_authentication<S>(
    app: &Arc<AppContext>,
    realm: Realm,
    service: S,
) -> InterceptedService<S, impl Interceptor + Clone + use<S>> {
    let app = app.clone();
    InterceptedService::new(service, move |request: Request<()>| {
        authenticate(&app, realm, &request).map(|_| request)
    })
}

/// Authenticates a request and returns the client's identity. Rejects quarantined principals.
pub(crate) fn authenticate<T>(
    app: &AppContext,
    realm: Realm,
    request: &Request<T>,
) -> Result<ClientIdentity, Status> {
    let headers = request.metadata().clone().into_headers();
    let principal = app
        .authenticate(realm, &headers)
        .map_err(Status::unauthenticated)?;
    let client = ClientIdentity::new(principal, request.extensions());
    let rules = app.settings.authorizer.current();
    let admitted = rules.authorize_realm(client.principal.as_ref(), realm);
    admitted.map_err(|it| to_grpc_status(deny(&client, "gRPC call", &it)))?;
    if app.is_quarantined(client.principal.as_ref()) {
        Err(Status::unavailable(
            "this principal is temporarily blocked because one of its requests caused an \
             internal error; retry later",
        ))
    } else {
        Ok(client)
    }
}

/// Fails with UNAVAILABLE unless this master is the leader. The status carries the leader's address
/// if it is known.
pub(crate) async fn require_leader<T>(
    app: &AppContext,
    request: &Request<T>,
) -> Result<(), Status> {
    let headers = request.metadata().clone().into_headers();
    let leader = match app.locate_leader(&headers).await {
        LeaderLocation::Local => return Ok(()),
        LeaderLocation::Remote(leader) => leader,
        LeaderLocation::Unknown => {
            return Err(Status::unavailable("no leader is currently elected"));
        }
    };
    let mut status = Status::unavailable(format!(
        "this master is not the leader; the leader is {leader}"
    ));
    if let Ok(leader) = leader.parse() {
        status.metadata_mut().insert(LEADER_METADATA_KEY, leader);
    }
    Err(status)
}

fn grpc_code(status: StatusCode) -> Code {
    match status.as_u16() {
        400 | 405 | 406 | 413 | 415 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        409 => Code::Aborted,
        429 => Code::ResourceExhausted,
        501 => Code::Unimplemented,
        503 => Code::Unavailable,
        _ => Code::Internal,
    }
}

/// Converts a gRPC status into an error for HTTP clients.
pub(crate) fn to_api_error(grpc_status: &Status) -> ApiError {
    let status = match grpc_status.code() {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ApiError::new(status, format!("{}\n", grpc_status.message()))
}

/// Converts an API error into a gRPC status with the corresponding code.
pub(crate) fn to_grpc_status(error: ApiError) -> Status {
    Status::new(grpc_code(error.status), error.message)
}

/// Returns the error status with which to close a stream, or `None` for a normal end.
pub(crate) fn stream_close_status(status: output::ResponseStatus, reason: &str) -> Option<Status> {
    let http_status =
        StatusCode::from_u16(status.http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (!http_status.is_success()).then(|| Status::new(grpc_code(http_status), reason))
}

/// Returns the status of a stream that ends because this master lost leadership, or because the
/// client reads too slowly.
pub(crate) fn subscription_closed() -> Status {
    Status::unavailable("the master closed the subscription: subscribe again")
}

/// The gRPC operator service.
#[derive(Debug)]
struct OperatorService(Arc<AppContext>);

#[tonic::async_trait]
impl Operator for OperatorService {
    type WatchStream = EventStream<wire::master::Event>;

    async fn call(
        &self,
        request: Request<wire::master::Call>,
    ) -> Result<Response<wire::master::Response>, Status> {
        let client = authenticate(&self.0, Realm::ReadWrite, &request)?;
        require_leader(&self.0, &request).await?;
        let call = request.into_inner();
        let kind = operator::validate_call(&call).map_err(to_grpc_status)?;
        if kind == wire::master::call::Type::Subscribe {
            return Err(Status::invalid_argument(
                "SUBSCRIBE is a streaming call: use Watch",
            ));
        }
        match operator::handle_call(&self.0, &client, kind, call)
            .await
            .map_err(to_grpc_status)?
        {
            operator::OperatorReply::Message(message) => Ok(Response::new(*message)),
            operator::OperatorReply::Status(_) => Ok(Response::new(Default::default())),
        }
    }

    async fn watch(
        &self,
        request: Request<wire::master::Call>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let client = authenticate(&self.0, Realm::ReadWrite, &request)?;
        require_leader(&self.0, &request).await?;
        let kind = operator::validate_call(request.get_ref()).map_err(to_grpc_status)?;
        if kind != wire::master::call::Type::Subscribe {
            return Err(Status::invalid_argument(
                "Watch accepts only SUBSCRIBE: use Call for other calls",
            ));
        }
        let events = operator_stream::subscribe(&self.0, client, None).map_err(to_grpc_status)?;
        // The first event holds the whole state and is not shared, so it is moved instead of
        // cloned.
        let events = events
            .map(|it| Ok(Arc::try_unwrap(it).map_or_else(|it| it.event.clone(), |it| it.event)));
        let end = futures_util::stream::iter([Err(subscription_closed())]);
        Ok(Response::new(Box::pin(events.chain(end))))
    }
}
