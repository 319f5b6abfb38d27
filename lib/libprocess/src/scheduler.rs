//! Translates a scheduler's messages to v1 calls, and v1 events to messages for it.

use crate::{InvalidMessage, Message, Pid, cram_md5, cram_md5::ChallengeResponse};
use std::net::SocketAddr;
use tepui_service::proto::mesos::{
    self, internal as v0,
    v1::{
        self,
        offer::{Operation, operation},
        scheduler::{Call, Event, call, call::Type, event},
    },
};

/// The actor name in a master's PID.
pub const MASTER_ACTOR: &str = "master";

/// What a scheduler asks of the master.
#[derive(Debug, Clone, PartialEq)]
pub enum SchedulerRequest {
    /// Starts authentication on behalf of the scheduler with this PID. The sender is another actor.
    Authenticate(Pid),
    /// Selects CRAM-MD5 and asks for a challenge.
    AuthenticationStart,
    /// Answers the challenge.
    AuthenticationStep(ChallengeResponse),
    /// Registers or reregisters. Drivers repeat it until they get an answer.
    Subscribe {
        /// The SUBSCRIBE call.
        call: Box<Call>,
        /// Whether this is a new scheduler instance, which may replace a connected one.
        failover: bool,
    },
    /// Any other call.
    Call(Box<Call>),
}

/// Translates a message that a master received.
///
/// # Errors
/// The message is malformed, or not one that schedulers send.
pub fn to_request(message: &Message) -> Result<SchedulerRequest, InvalidMessage> {
    if message.name == "mesos.scheduler.Call" {
        return from_v0_call(message);
    }
    Ok(match message.internal_name() {
        "AuthenticateMessage" => {
            let pid = message.decode::<v0::AuthenticateMessage>()?.pid.parse();
            let invalid = |error| InvalidMessage(format!("AuthenticateMessage: pid: {error}"));
            SchedulerRequest::Authenticate(pid.map_err(invalid)?)
        }
        "AuthenticationStartMessage" => {
            let it: v0::AuthenticationStartMessage = message.decode()?;
            if it.mechanism != cram_md5::MECHANISM {
                let reason = "AuthenticationStartMessage: mechanism: expected CRAM-MD5";
                return Err(InvalidMessage(reason.to_owned()));
            }
            SchedulerRequest::AuthenticationStart
        }
        "AuthenticationStepMessage" => {
            let it: v0::AuthenticationStepMessage = message.decode()?;
            SchedulerRequest::AuthenticationStep(ChallengeResponse::parse(&it.data)?)
        }
        "RegisterFrameworkMessage" => {
            let it: v0::RegisterFrameworkMessage = message.decode()?;
            subscribe(with_info(it.framework), false)
        }
        "ReregisterFrameworkMessage" => {
            let it: v0::ReregisterFrameworkMessage = message.decode()?;
            subscribe(with_info(it.framework), it.failover)
        }
        _ => SchedulerRequest::Call(Box::new(to_call(message)?)),
    })
}

/// Translates a `mesos.scheduler.Call`, whose encoding differs from v1 only in SUBSCRIBE.
fn from_v0_call(message: &Message) -> Result<SchedulerRequest, InvalidMessage> {
    let call: mesos::scheduler::Call = message.decode()?;
    if call.r#type() != Type::Subscribe {
        return Ok(SchedulerRequest::Call(Box::new(message.decode()?)));
    }
    let missing = || InvalidMessage("Call: subscribe: required field is missing".to_owned());
    let it = call.subscribe.ok_or_else(missing)?;
    let failover = it.force();
    let translated = call::Subscribe {
        framework_info: it.framework_info,
        suppressed_roles: it.suppressed_roles,
        offer_constraints: it.offer_constraints,
    };
    Ok(subscribe(translated, failover))
}

fn with_info(framework_info: v1::FrameworkInfo) -> call::Subscribe {
    call::Subscribe {
        framework_info,
        ..Default::default()
    }
}

fn subscribe(mut subscribe: call::Subscribe, failover: bool) -> SchedulerRequest {
    // For drivers, an empty ID is the same as none.
    subscribe
        .framework_info
        .id
        .take_if(|it| it.value.is_empty());
    let call = Box::new(Call {
        framework_id: subscribe.framework_info.id.clone(),
        r#type: Some(Type::Subscribe.into()),
        subscribe: Some(subscribe),
        ..Call::default()
    });
    SchedulerRequest::Subscribe { call, failover }
}

/// Translates the messages that drivers sent before `mesos.scheduler.Call` existed.
fn to_call(message: &Message) -> Result<Call, InvalidMessage> {
    let mut call = Call::default();
    let (kind, framework_id) = match message.internal_name() {
        "UnregisterFrameworkMessage" => {
            let it: v0::UnregisterFrameworkMessage = message.decode()?;
            (Type::Teardown, it.framework_id)
        }
        // An aborted driver wants no more offers. Its failover timeout starts only when it exits.
        "DeactivateFrameworkMessage" => {
            let it: v0::DeactivateFrameworkMessage = message.decode()?;
            call.suppress = Some(call::Suppress::default());
            (Type::Suppress, it.framework_id)
        }
        "ResourceRequestMessage" => {
            let it: v0::ResourceRequestMessage = message.decode()?;
            let requests = it.requests;
            call.request = Some(call::Request { requests });
            (Type::Request, it.framework_id)
        }
        "LaunchTasksMessage" => {
            let it: v0::LaunchTasksMessage = message.decode()?;
            let (offer_ids, filters, task_infos) = (it.offer_ids, it.filters, it.tasks);
            if task_infos.is_empty() {
                call.decline = Some(call::Decline { offer_ids, filters });
                (Type::Decline, it.framework_id)
            } else {
                let operations = vec![Operation {
                    r#type: Some(operation::Type::Launch.into()),
                    launch: Some(operation::Launch { task_infos }),
                    ..Operation::default()
                }];
                call.accept = Some(call::Accept {
                    offer_ids,
                    operations,
                    filters,
                });
                (Type::Accept, it.framework_id)
            }
        }
        "ReviveOffersMessage" => {
            let it: v0::ReviveOffersMessage = message.decode()?;
            call.revive = Some(call::Revive { roles: it.roles });
            (Type::Revive, it.framework_id)
        }
        "KillTaskMessage" => {
            let it: v0::KillTaskMessage = message.decode()?;
            call.kill = Some(call::Kill {
                task_id: it.task_id,
                agent_id: None,
                kill_policy: it.kill_policy,
            });
            (Type::Kill, it.framework_id)
        }
        "StatusUpdateAcknowledgementMessage" => {
            let it: v0::StatusUpdateAcknowledgementMessage = message.decode()?;
            call.acknowledge = Some(call::Acknowledge {
                agent_id: it.slave_id,
                task_id: it.task_id,
                uuid: it.uuid,
            });
            (Type::Acknowledge, it.framework_id)
        }
        "ReconcileTasksMessage" => {
            let it: v0::ReconcileTasksMessage = message.decode()?;
            let tasks = it.statuses.into_iter().map(|it| call::reconcile::Task {
                task_id: it.task_id,
                agent_id: it.agent_id,
            });
            let tasks = tasks.collect();
            call.reconcile = Some(call::Reconcile { tasks });
            (Type::Reconcile, it.framework_id)
        }
        "FrameworkToExecutorMessage" => {
            let it: v0::FrameworkToExecutorMessage = message.decode()?;
            call.message = Some(call::Message {
                agent_id: it.slave_id,
                executor_id: it.executor_id,
                data: it.data,
            });
            (Type::Message, it.framework_id)
        }
        _ => return Err(message.unsupported("a master")),
    };
    call.set_type(kind);
    call.framework_id = Some(framework_id);
    Ok(call)
}

/// Returns the message that makes a driver report `reason` and abort.
pub fn error(reason: &str) -> Message {
    Message::new(&v0::FrameworkErrorMessage {
        message: reason.to_owned(),
    })
}

/// Translates the events of one subscription.
#[derive(Debug, Clone)]
pub struct EventTranslator {
    /// The subscribed framework.
    pub framework_id: v1::FrameworkId,
    /// The master that sends the events.
    pub master_info: v1::MasterInfo,
    /// Whether the same scheduler instance was registered before.
    pub is_reregistration: bool,
    /// Whether offers carry the PIDs of agents. Drivers send framework messages to those directly,
    /// where their sender cannot be authenticated, and otherwise through the master.
    pub reveals_agent_pids: bool,
}

impl EventTranslator {
    /// Returns the answer to a registration.
    pub fn registered(&self) -> Message {
        let (framework_id, master_info) = (self.framework_id.clone(), self.master_info.clone());
        if self.is_reregistration {
            Message::new(&v0::FrameworkReregisteredMessage {
                framework_id,
                master_info,
            })
        } else {
            Message::new(&v0::FrameworkRegisteredMessage {
                framework_id,
                master_info,
            })
        }
    }

    /// Returns the message for an event, or `None` if drivers have no callback for it.
    pub fn translate(&self, event: Event) -> Option<Message> {
        let framework_id = self.framework_id.clone();
        Some(match event.r#type() {
            event::Type::Subscribed => self.registered(),
            event::Type::Offers => {
                let offers = event.offers?.offers;
                let pids = offers.iter().map(|it| self.agent_pid(it));
                let pids = pids.map(Option::unwrap_or_default).collect();
                Message::new(&v0::ResourceOffersMessage { offers, pids })
            }
            event::Type::Rescind => Message::new(&v0::RescindResourceOfferMessage {
                offer_id: event.rescind?.offer_id,
            }),
            event::Type::Update => self.status_update(event.update?.status),
            event::Type::Message => {
                let it = event.message?;
                Message::new(&v0::ExecutorToFrameworkMessage {
                    slave_id: it.agent_id,
                    framework_id,
                    executor_id: it.executor_id,
                    data: it.data,
                })
            }
            event::Type::Failure => {
                let it = event.failure?;
                let slave_id = it.agent_id?;
                match it.executor_id {
                    Some(executor_id) => Message::new(&v0::ExitedExecutorMessage {
                        slave_id,
                        framework_id,
                        executor_id,
                        status: it.status.unwrap_or(-1),
                    }),
                    None => Message::new(&v0::LostSlaveMessage { slave_id }),
                }
            }
            event::Type::Error => error(&event.error?.message),
            _ => return None,
        })
    }

    fn agent_pid(&self, offer: &v1::Offer) -> Option<String> {
        let address = &offer
            .url
            .as_ref()
            .filter(|_| self.reveals_agent_pids)?
            .address;
        let address = SocketAddr::new(address.ip().parse().ok()?, address.port.try_into().ok()?);
        Some(format!("{}@{address}", crate::executor::AGENT_ACTOR))
    }

    fn status_update(&self, status: v1::TaskStatus) -> Message {
        // Drivers acknowledge only an update with a PID, and some send the acknowledgement there.
        // Mesos names the agent, but acknowledgements must pass through the master.
        let pid = status.uuid.as_ref().and(self.master_info.pid.clone());
        let update = v0::StatusUpdate {
            framework_id: self.framework_id.clone(),
            executor_id: status.executor_id.clone(),
            slave_id: status.agent_id.clone(),
            timestamp: status.timestamp(),
            uuid: status.uuid.clone(),
            status,
        };
        Message::new(&v0::StatusUpdateMessage { update, pid })
    }
}
