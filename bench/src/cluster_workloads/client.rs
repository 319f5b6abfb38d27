//! Framework client for each scheduler API transport that the master supports.

use super::http_framework::{self, Encoding, HttpCalls, HttpEvents};
use anyhow::{Context as _, Result, anyhow};
use std::sync::Arc;
use tepui_cli_connection::Context;
use tepui_proto::mesos::v1::scheduler;
use tepui_scheduler_api::{Driver, Event, Events, Session, Transport, call, task, v1};

/// Values of the `transport` parameter.
pub(super) const TRANSPORTS: &[&str] = &["grpc", "http", "json"];

/// A scheduler event that a framework received.
pub(super) enum FrameworkEvent {
    Offers(Vec<v1::Offer>),
    Rescind(v1::OfferId),
    /// A status update, already acknowledged.
    Update(Box<v1::TaskStatus>),
    /// The session is reconnecting. Its offers are void, and calls in flight may be lost.
    Disconnected,
    Other,
}

/// One framework's subscription: its event stream and its call sender.
pub(super) struct FrameworkClient {
    pub(super) calls: FrameworkCalls,
    events: EventSource,
    /// Whether to let the session reconnect instead of failing. Only the client library
    /// reconnects.
    pub(super) allow_reconnect: bool,
}

/// Sends scheduler calls. Cheap to clone.
#[derive(Clone)]
pub(super) enum FrameworkCalls {
    Session(Driver),
    Http(Arc<HttpCalls>),
}

enum EventSource {
    Session(Events),
    Http(HttpEvents),
}

impl FrameworkClient {
    /// Subscribes a framework named `name` with the single role `role`.
    pub(super) async fn subscribe(
        masters: &Context,
        transport: &str,
        name: &str,
        role: &str,
    ) -> Result<FrameworkClient> {
        FrameworkClient::subscribe_with_connections(masters, transport, 1, name, role).await
    }

    /// Like [`Self::subscribe`], but over HTTP the framework acknowledges updates on `connections`
    /// connections at once. gRPC always uses one stream.
    pub(super) async fn subscribe_with_connections(
        masters: &Context,
        transport: &str,
        connections: usize,
        name: &str,
        role: &str,
    ) -> Result<FrameworkClient> {
        let mut info = task::framework("root", name);
        info.roles = vec![role.to_owned()];
        info.capabilities = vec![v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
        }];
        let encoding = match transport {
            "json" => Encoding::Json,
            // The client library sends only protobuf, and only one call at a time.
            "http" if connections > 1 => Encoding::Protobuf,
            "http" => return FrameworkClient::start_session(masters, info, Transport::Http),
            _ => return FrameworkClient::start_session(masters, info, Transport::Grpc),
        };
        let (calls, events) =
            http_framework::subscribe(masters, info, encoding, connections).await?;
        Ok(FrameworkClient {
            calls: FrameworkCalls::Http(calls),
            events: EventSource::Http(events),
            allow_reconnect: false,
        })
    }

    fn start_session(
        masters: &Context,
        info: v1::FrameworkInfo,
        transport: Transport,
    ) -> Result<FrameworkClient> {
        let Session { driver, events } =
            Session::start(masters.scheduler_options(info).transport(transport))?;
        Ok(FrameworkClient {
            calls: FrameworkCalls::Session(driver),
            events: EventSource::Session(events),
            allow_reconnect: false,
        })
    }

    /// Returns the next event, or an error once the subscription has ended. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<FrameworkEvent> {
        let event = match &mut self.events {
            EventSource::Session(events) => events.next().await.context("the session ended")??,
            EventSource::Http(events) => return events.next().await,
        };
        match event {
            Event::Offers(offers) => Ok(FrameworkEvent::Offers(offers)),
            Event::Rescind(id) => Ok(FrameworkEvent::Rescind(id)),
            Event::Update(status) => Ok(FrameworkEvent::Update(status)),
            Event::Disconnected { cause } if !self.allow_reconnect => {
                Err(anyhow!("disconnected: {cause}"))
            }
            Event::Disconnected { .. } => Ok(FrameworkEvent::Disconnected),
            _ => Ok(FrameworkEvent::Other),
        }
    }
}

impl FrameworkCalls {
    pub(super) async fn call(&self, call: scheduler::Call) -> Result<()> {
        match self {
            FrameworkCalls::Session(driver) => Ok(driver.call(call).await?),
            FrameworkCalls::Http(calls) => calls.call(call).await,
        }
    }

    /// Launches tasks on an offer. The remainder may be re-offered immediately.
    pub(super) async fn launch(&self, offer: &v1::Offer, tasks: Vec<v1::TaskInfo>) -> Result<()> {
        let offers = vec![offer.id.clone()];
        let accept = call::accept(offers, vec![call::launch(tasks)], Some(refuse_filter(0.0)));
        self.call(accept).await.context("launching")
    }

    /// Declines offers with a filter of `seconds`.
    pub(super) async fn decline(&self, offers: Vec<v1::OfferId>, seconds: f64) -> Result<()> {
        let decline = call::decline(offers, Some(refuse_filter(seconds)));
        self.call(decline).await.context("declining")
    }
}

fn refuse_filter(seconds: f64) -> v1::Filters {
    v1::Filters {
        refuse_seconds: Some(seconds),
    }
}
