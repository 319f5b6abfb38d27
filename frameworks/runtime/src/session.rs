//! The framework's session with the leading master, and its framework ID.
//!
//! The ID is generated here and stored before the framework subscribes with it, so a crash never
//! leaves an orphaned framework. If the master removes the framework, and its tasks with it, the
//! scheduler subscribes again with a new ID.

use crate::{RuntimeOptions, leader_loop::FencedWriter};
use std::{collections::VecDeque, future::Future, pin::Pin, time::Duration};
use tepui_framework_machine::{
    SchedulerInput, Uuid,
    offer_demand::mentions_role,
    wire::{self, scheduler::Call},
};
use tepui_scheduler_api::{Acknowledge, Error, Event, Result, Session, state::Variable};
use tokio::time::Instant;

/// Number of queued calls at which the state machine receives no further input.
const MAX_QUEUED_CALLS: usize = 1024;
/// Delay before subscribing again after the master rejects the framework.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(5);
/// The master's error message for a framework that was torn down or exceeded its failover timeout.
const FRAMEWORK_REMOVED_MESSAGE: &str = "Framework has been removed";

/// The master's pending response to an UPDATE_FRAMEWORK.
type UpdateFrameworkFuture = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// An event from the session with the master.
pub(crate) enum MasterSessionEvent {
    Event(Box<Event>),
    /// The session has ended.
    Ended(Error),
    /// The master rejected the `FrameworkInfo` or an update to it.
    Rejected(String),
    /// The call queue has drained below its limit, so the state machine may take input again.
    BackpressureReleased,
}

pub(crate) struct MasterSession {
    options: tepui_scheduler_api::Options,
    writer: FencedWriter,
    framework_id: String,
    /// This process's host. Mesos-DNS resolves the framework's name to it.
    hostname: Option<String>,
    session: Option<Session>,
    /// The roles in the most recent SUBSCRIBE or UPDATE_FRAMEWORK.
    roles: Vec<String>,
    /// The response to the most recent UPDATE_FRAMEWORK.
    pending_update: Option<UpdateFrameworkFuture>,
    /// Why the last subscription was rejected, until this is reported to the state machine.
    pending_rejection: Option<String>,
    /// No new session is started before this time.
    resubscribe_at: Instant,
    calls: VecDeque<Call>,
}

impl MasterSession {
    /// Prepares a session with the stored framework ID, or generates and stores a new ID.
    ///
    /// # Errors
    /// The new framework ID could not be stored.
    pub async fn new<T>(
        options: &RuntimeOptions<T>,
        writer: FencedWriter,
        stored_id: Option<Variable>,
    ) -> Result<MasterSession> {
        let info = wire::FrameworkInfo::default();
        let masters = options.masters.clone();
        let mut session = tepui_scheduler_api::Options::new(masters, info);
        session.credentials.clone_from(&options.credentials);
        session.tls.clone_from(&options.tls);
        session.acknowledge = Acknowledge::Explicit;
        // The state machine does its own task reconciliation.
        session.reconcile = false;
        let stored_id = stored_id.and_then(|it| String::from_utf8(it.value.into()).ok());
        Ok(MasterSession {
            options: session,
            framework_id: match stored_id {
                Some(id) => id,
                None => generate_framework_id(&writer).await?,
            },
            hostname: host_of(&options.url),
            writer,
            session: None,
            roles: Vec::new(),
            pending_update: None,
            pending_rejection: None,
            resubscribe_at: Instant::now(),
            calls: VecDeque::new(),
        })
    }

    pub fn framework_id(&self) -> &str {
        &self.framework_id
    }

    /// Returns whether so many calls are queued that the state machine should get no further input.
    pub fn is_full(&self) -> bool {
        self.calls.len() >= MAX_QUEUED_CALLS
    }

    pub fn queue_calls(&mut self, calls: Vec<Call>) {
        self.calls.extend(calls);
    }

    /// Sends queued calls until the next session event occurs. Events from the master are read only
    /// if `accepts_events` is set. `info` provides the `FrameworkInfo` for subscribing. Cancel
    /// safe.
    pub async fn next_event(
        &mut self,
        accepts_events: bool,
        info: impl Fn() -> wire::FrameworkInfo,
    ) -> MasterSessionEvent {
        loop {
            if let Some(reason) = self.pending_rejection.take() {
                return MasterSessionEvent::Rejected(reason);
            }
            let Some(session) = &mut self.session else {
                tokio::time::sleep_until(self.resubscribe_at).await;
                match self.subscribe(info()) {
                    Ok(session) => self.session = Some(session),
                    Err(error) => return MasterSessionEvent::Ended(error),
                }
                continue;
            };
            let update_result = async {
                match &mut self.pending_update {
                    Some(response) => response.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                response = update_result => {
                    self.pending_update = None;
                    if let Err(Error::Rejected { message, .. }) = response {
                        return MasterSessionEvent::Rejected(message);
                    }
                }
                event = session.events.next(), if accepts_events => {
                    return match event.unwrap_or(Err(Error::Closed)) {
                        Ok(event) => MasterSessionEvent::Event(Box::new(event)),
                        Err(error) => MasterSessionEvent::Ended(error),
                    };
                }
                permit = session.driver.reserve(), if !self.calls.is_empty() => {
                    if let (Ok(permit), Some(mut call)) = (permit, self.calls.pop_front()) {
                        match &mut call.update_framework {
                            Some(it) => {
                                // The update replaces the whole `FrameworkInfo`.
                                it.framework_info.hostname.clone_from(&self.hostname);
                                self.roles.clone_from(&it.framework_info.roles);
                                self.pending_update = Some(Box::pin(permit.call_with_response(call)));
                            }
                            None => permit.call(call),
                        }
                    }
                    if !accepts_events && self.calls.len() + 1 == MAX_QUEUED_CALLS {
                        return MasterSessionEvent::BackpressureReleased;
                    }
                }
            }
        }
    }

    fn subscribe(&mut self, info: wire::FrameworkInfo) -> Result<Session> {
        self.roles.clone_from(&info.roles);
        self.options.masters = self.writer.state.masters();
        let mut options = self.options.clone();
        let principal = options.credentials.as_ref().map(|it| it.principal.clone());
        let value = self.framework_id.clone();
        options.framework = wire::FrameworkInfo {
            id: Some(wire::FrameworkId { value }),
            principal: principal.or(info.principal),
            hostname: self.hostname.clone(),
            ..info
        };
        Session::start(options)
    }

    /// Converts a session event into an input for the state machine, if it has one.
    ///
    /// # Errors
    /// A new framework ID could not be stored.
    pub async fn translate_event<A>(
        &mut self,
        session_event: MasterSessionEvent,
    ) -> Result<Option<SchedulerInput<A>>> {
        let event = match session_event {
            MasterSessionEvent::BackpressureReleased => return Ok(None),
            MasterSessionEvent::Event(event) => *event,
            MasterSessionEvent::Ended(error) => return self.handle_session_end(error).await,
            MasterSessionEvent::Rejected(reason) => {
                tracing::warn!(reason, "the master rejected the framework's FrameworkInfo");
                return Ok(Some(SchedulerInput::FrameworkRejected(reason)));
            }
        };
        Ok(Some(match event {
            Event::Subscribed {
                framework_id,
                master,
                ..
            } => {
                let domain = master.and_then(|it| it.domain?.fault_domain);
                SchedulerInput::Subscribed {
                    framework_id,
                    region: domain.map(|it| it.region.name),
                }
            }
            Event::Disconnected { .. } => {
                // Drop queued calls: the offers and tasks they refer to may be stale after
                // reconnecting.
                self.calls.clear();
                // A session learns of masters only when it subscribes, whereas the state client does
                // with each renewal of the lease.
                let masters = self.writer.state.masters();
                if masters.iter().any(|it| !self.options.masters.contains(it)) {
                    (self.session, self.pending_update) = (None, None);
                }
                SchedulerInput::Disconnected
            }
            Event::Offers(offers) => SchedulerInput::Offers(offers),
            Event::Rescind(offer) => SchedulerInput::Rescind(offer),
            Event::InverseOffers(offers) => SchedulerInput::InverseOffers(offers),
            Event::RescindInverseOffer(offer) => SchedulerInput::RescindInverseOffer(offer),
            Event::Update(status) => SchedulerInput::StatusUpdate(status),
            Event::Failure {
                agent_id: Some(agent),
                executor_id: None,
                ..
            } => SchedulerInput::AgentLost(agent),
            _ => return Ok(None),
        }))
    }

    async fn handle_session_end<A>(&mut self, error: Error) -> Result<Option<SchedulerInput<A>>> {
        self.session = None;
        self.pending_update = None;
        self.calls.clear();
        match error {
            Error::Refused(reason) if reason.contains(FRAMEWORK_REMOVED_MESSAGE) => {
                tracing::warn!(
                    "the master has removed the framework; subscribing with a new framework ID"
                );
                self.framework_id = generate_framework_id(&self.writer).await?;
            }
            // A role was rejected: subscribe again immediately without it.
            Error::Refused(reason) if self.roles.iter().any(|it| mentions_role(it, &reason)) => {
                self.pending_rejection = Some(reason);
            }
            error => {
                tracing::error!(%error, "the session with the master ended; retrying");
                self.resubscribe_at = Instant::now() + RESUBSCRIBE_DELAY;
            }
        }
        Ok(Some(SchedulerInput::Disconnected))
    }
}

/// Returns the host of `scheme://host:port`, without the brackets of an IPv6 address.
fn host_of(url: &str) -> Option<String> {
    let (host, _port) = url.split_once("://")?.1.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

/// Generates and stores a globally unique framework ID, in the format that masters use.
async fn generate_framework_id(writer: &FencedWriter) -> Result<String> {
    let id = format!("{}-0000", Uuid(rand::random()));
    let commit = writer
        .new_commit()
        .set(&writer.keys.framework_id, id.clone());
    writer.write(commit).await?;
    tracing::info!(framework_id = id, "generated a new framework ID");
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::host_of;

    #[test]
    fn hostname_is_the_host_of_the_url() {
        for (url, host) in [
            ("http://a.example:8080", "a.example"),
            ("https://10.0.0.1:4400", "10.0.0.1"),
            ("http://[fd00::1]:8080", "fd00::1"),
        ] {
            assert_eq!(host_of(url).as_deref(), Some(host));
        }
    }
}
