//! The way to the masters: the framework's session, and its id.
//!
//! The id is made here and stored before the masters hear of it, so that no framework is ever left behind.
//! When the masters have removed it, and its tasks with it, the framework goes on under a new one.

use crate::{Options, leader_loop::Pen};
use std::{collections::VecDeque, future::Future, pin::Pin, time::Duration};
use tepui_driver_machine::{
    Input, Uuid,
    offer_demand::is_named,
    wire::{self, scheduler::Call},
};
use tepui_scheduler_api::{Acknowledge, Error, Event, Result, Session, state::Variable};
use tokio::time::Instant;

/// Calls that may wait here before the machine is asked for no more.
const CALLS: usize = 1024;
/// After the masters have refused the framework.
const REFUSED: Duration = Duration::from_secs(5);
/// What masters say to a framework that was torn down, or away for too long.
const REMOVED: &str = "Framework has been removed";

/// What the masters answer to a change of who the framework is.
type Answer = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// What comes from the masters.
pub(crate) enum Heard {
    Event(Box<Event>),
    /// The session has ended.
    Over(Error),
    /// They refuse who the framework is, or a change of it.
    Refused(String),
    /// So much has been said that the machine may decide more.
    Eased,
}

pub(crate) struct Way {
    options: tepui_scheduler_api::Options,
    pen: Pen,
    framework: String,
    session: Option<Session>,
    /// Those that the framework was last said to have.
    roles: Vec<String>,
    /// Of the last change that was said.
    change: Option<Answer>,
    /// Why the last session was refused, which the machine is still to be told.
    refusal: Option<String>,
    /// No session is started before.
    rests_until: Instant,
    calls: VecDeque<Call>,
}

impl Way {
    /// # Errors
    /// A new framework's id could not be stored.
    pub async fn new<T>(
        options: &Options<T>,
        pen: Pen,
        framework: Option<Variable>,
    ) -> Result<Way> {
        let info = wire::FrameworkInfo::default();
        let masters = options.masters.clone();
        let mut session = tepui_scheduler_api::Options::new(masters, info);
        session.credentials.clone_from(&options.credentials);
        session.tls.clone_from(&options.tls);
        session.acknowledge = Acknowledge::Explicit;
        // The machine asks for what it does not know.
        session.reconcile = false;
        let framework = framework.and_then(|it| String::from_utf8(it.value.into()).ok());
        Ok(Way {
            options: session,
            framework: match framework {
                Some(id) => id,
                None => new_id(&pen).await?,
            },
            pen,
            session: None,
            roles: Vec::new(),
            change: None,
            refusal: None,
            rests_until: Instant::now(),
            calls: VecDeque::new(),
        })
    }

    /// Whether so much waits to be said that nothing more had better be decided.
    pub fn is_full(&self) -> bool {
        self.calls.len() >= CALLS
    }

    pub fn say(&mut self, calls: Vec<Call>) {
        self.calls.extend(calls);
    }

    /// What comes next from the masters, if it is wanted; says meanwhile what is to be said. `info` is who
    /// the framework is. Cancel safe.
    pub async fn next(&mut self, wanted: bool, info: impl Fn() -> wire::FrameworkInfo) -> Heard {
        loop {
            if let Some(reason) = self.refusal.take() {
                return Heard::Refused(reason);
            }
            let Some(session) = &mut self.session else {
                tokio::time::sleep_until(self.rests_until).await;
                match self.start(info()) {
                    Ok(session) => self.session = Some(session),
                    Err(error) => return Heard::Over(error),
                }
                continue;
            };
            let change = async {
                match &mut self.change {
                    Some(answer) => answer.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                answer = change => {
                    self.change = None;
                    if let Err(Error::Rejected { message, .. }) = answer {
                        return Heard::Refused(message);
                    }
                }
                event = session.events.next(), if wanted => {
                    return match event.unwrap_or(Err(Error::Closed)) {
                        Ok(event) => Heard::Event(Box::new(event)),
                        Err(error) => Heard::Over(error),
                    };
                }
                room = session.driver.room(), if !self.calls.is_empty() => {
                    if let (Ok(room), Some(call)) = (room, self.calls.pop_front()) {
                        match &call.update_framework {
                            Some(it) => {
                                self.roles.clone_from(&it.framework_info.roles);
                                self.change = Some(Box::pin(room.ask(call)));
                            }
                            None => room.call(call),
                        }
                    }
                    if !wanted && self.calls.len() + 1 == CALLS {
                        return Heard::Eased;
                    }
                }
            }
        }
    }

    fn start(&mut self, info: wire::FrameworkInfo) -> Result<Session> {
        self.roles.clone_from(&info.roles);
        let mut options = self.options.clone();
        let principal = options.credentials.as_ref().map(|it| it.principal.clone());
        let value = self.framework.clone();
        options.framework = wire::FrameworkInfo {
            id: Some(wire::FrameworkId { value }),
            principal: principal.or(info.principal),
            ..info
        };
        Session::start(options)
    }

    /// What the machine is told of it, if anything.
    ///
    /// # Errors
    /// The id could not be stored.
    pub async fn input<A>(&mut self, heard: Heard) -> Result<Option<Input<A>>> {
        let event = match heard {
            Heard::Eased => return Ok(None),
            Heard::Event(event) => *event,
            Heard::Over(error) => return self.over(error).await,
            Heard::Refused(reason) => {
                tracing::warn!(reason, "the masters refuse what the framework wants to be");
                return Ok(Some(Input::Refused(reason)));
            }
        };
        Ok(Some(match event {
            Event::Subscribed {
                framework_id,
                master,
                ..
            } => {
                let domain = master.and_then(|it| it.domain?.fault_domain);
                Input::Subscribed {
                    framework: framework_id,
                    region: domain.map(|it| it.region.name),
                }
            }
            Event::Disconnected { .. } => {
                // What they are about may be void by the time when somebody listens again.
                self.calls.clear();
                Input::Disconnected
            }
            Event::Offers(offers) => Input::Offers(offers),
            Event::Rescind(offer) => Input::Rescind(offer),
            Event::Update(status) => Input::Status(status),
            Event::Failure {
                agent_id: Some(agent),
                executor_id: None,
                ..
            } => Input::AgentLost(agent),
            _ => return Ok(None),
        }))
    }

    async fn over<A>(&mut self, error: Error) -> Result<Option<Input<A>>> {
        self.session = None;
        self.change = None;
        self.calls.clear();
        match error {
            Error::Refused(why) if why.contains(REMOVED) => {
                tracing::warn!("the masters have removed the framework: it goes on under a new id");
                self.framework = new_id(&self.pen).await?;
            }
            // It goes on at once without them.
            Error::Refused(why) if self.roles.iter().any(|it| is_named(it, &why)) => {
                self.refusal = Some(why);
            }
            error => {
                tracing::error!(%error, "the masters refuse the framework");
                self.rests_until = Instant::now() + REFUSED;
            }
        }
        Ok(Some(Input::Disconnected))
    }
}

/// An id that no cluster has seen, in the form of those that masters make.
async fn new_id(pen: &Pen) -> Result<String> {
    let id = format!("{}-0000", Uuid(rand::random()));
    let commit = pen.commit().set(&pen.folder.framework, id.clone());
    pen.write(commit).await?;
    tracing::info!(framework_id = id, "the framework has a new id");
    Ok(id)
}
