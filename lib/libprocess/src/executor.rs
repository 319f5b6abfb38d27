//! Translates the messages that an agent receives to v1 executor calls, and v1 events to messages
//! for an executor.

use crate::{InvalidMessage, Message};
use bytes::Bytes;
use tepui_service::proto::mesos::{
    internal as v0,
    v1::{
        self,
        executor::{Call, Event, call, call::Type, event},
        task_status::Source,
    },
};

/// The actor name in an agent's public PID.
pub const AGENT_ACTOR: &str = "slave(1)";

/// What a client asks of an agent.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentRequest {
    /// A call from an executor.
    Call {
        /// The call.
        call: Box<Call>,
        /// Whether it is the SUBSCRIBE of an executor that was registered before.
        is_reregistration: bool,
    },
    /// A scheduler's message for an executor, which bypasses the master.
    FrameworkMessage {
        /// The executor's framework.
        framework_id: String,
        /// The executor.
        executor_id: String,
        /// The content.
        data: Bytes,
    },
}

/// Translates a message that an agent received.
///
/// # Errors
/// The message is malformed, or not one that executors or schedulers send to an agent.
pub fn to_request(message: &Message) -> Result<AgentRequest, InvalidMessage> {
    let mut call = Box::<Call>::default();
    let mut is_reregistration = false;
    (call.framework_id, call.executor_id) = match message.internal_name() {
        "RegisterExecutorMessage" => {
            let it: v0::RegisterExecutorMessage = message.decode()?;
            call.set_type(Type::Subscribe);
            call.subscribe = Some(call::Subscribe::default());
            (it.framework_id, it.executor_id)
        }
        "ReregisterExecutorMessage" => {
            let it: v0::ReregisterExecutorMessage = message.decode()?;
            is_reregistration = true;
            call.set_type(Type::Subscribe);
            call.subscribe = Some(call::Subscribe {
                unacknowledged_tasks: it.tasks,
                unacknowledged_updates: it.updates.into_iter().map(to_update).collect(),
            });
            (it.framework_id, it.executor_id)
        }
        "StatusUpdateMessage" => {
            let update = message.decode::<v0::StatusUpdateMessage>()?.update;
            let executor_id = update.executor_id.clone().ok_or_else(|| {
                let reason = "StatusUpdateMessage: update.executor_id: required field is missing";
                InvalidMessage(reason.to_owned())
            })?;
            let framework_id = update.framework_id.clone();
            call.set_type(Type::Update);
            call.update = Some(to_update(update));
            (framework_id, executor_id)
        }
        "ExecutorToFrameworkMessage" => {
            let it: v0::ExecutorToFrameworkMessage = message.decode()?;
            call.set_type(Type::Message);
            call.message = Some(call::Message { data: it.data });
            (it.framework_id, it.executor_id)
        }
        "FrameworkToExecutorMessage" => {
            let it: v0::FrameworkToExecutorMessage = message.decode()?;
            return Ok(AgentRequest::FrameworkMessage {
                framework_id: it.framework_id.value,
                executor_id: it.executor_id.value,
                data: it.data,
            });
        }
        _ => return Err(message.unsupported("an agent")),
    };
    Ok(AgentRequest::Call {
        call,
        is_reregistration,
    })
}

/// Older drivers set the UUID and the timestamp only in the envelope, and none sets the source.
fn to_update(update: v0::StatusUpdate) -> call::Update {
    let mut status = update.status;
    status.uuid = update.uuid.or(status.uuid);
    status.timestamp = status.timestamp.or(Some(update.timestamp));
    status.set_source(Source::Executor);
    call::Update { status }
}

/// Returns the message that makes an executor reregister.
pub fn reconnect(agent_id: &str) -> Message {
    let value = agent_id.to_owned();
    Message::new(&v0::ReconnectExecutorMessage {
        slave_id: v1::AgentId { value },
    })
}

/// Translates the events of one subscription.
#[derive(Debug, Clone)]
pub struct EventTranslator {
    is_reregistration: bool,
    /// The first event, whose IDs every later message repeats.
    subscribed: Option<event::Subscribed>,
}

impl EventTranslator {
    /// Creates the translator for the subscription of a registering or reregistering executor.
    pub fn new(is_reregistration: bool) -> EventTranslator {
        EventTranslator {
            is_reregistration,
            subscribed: None,
        }
    }

    /// Returns the message for an event, or `None` if drivers have no callback for it.
    pub fn translate(&mut self, mut event: Event) -> Option<Message> {
        if let Some(subscribed) = event.subscribed.take() {
            self.subscribed = Some(subscribed);
        }
        let subscribed = self.subscribed.as_ref()?;
        let framework_id = subscribed.framework_info.id.clone().unwrap_or_default();
        let slave_id = subscribed.agent_info.id.clone().unwrap_or_default();
        Some(match event.r#type() {
            event::Type::Subscribed if self.is_reregistration => {
                Message::new(&v0::ExecutorReregisteredMessage {
                    slave_id,
                    slave_info: subscribed.agent_info.clone(),
                })
            }
            event::Type::Subscribed => Message::new(&v0::ExecutorRegisteredMessage {
                executor_info: subscribed.executor_info.clone(),
                framework_id,
                framework_info: subscribed.framework_info.clone(),
                slave_id,
                slave_info: subscribed.agent_info.clone(),
            }),
            // Older drivers require `framework_id` and `pid`, but do not use them.
            event::Type::Launch => Message::new(&v0::RunTaskMessage {
                framework_id: Some(framework_id),
                framework: subscribed.framework_info.clone(),
                pid: Some(String::new()),
                task: event.launch?.task,
            }),
            event::Type::Kill => {
                let it = event.kill?;
                Message::new(&v0::KillTaskMessage {
                    framework_id,
                    task_id: it.task_id,
                    kill_policy: it.kill_policy,
                })
            }
            event::Type::Acknowledged => {
                let it = event.acknowledged?;
                Message::new(&v0::StatusUpdateAcknowledgementMessage {
                    slave_id,
                    framework_id,
                    task_id: it.task_id,
                    uuid: it.uuid,
                })
            }
            event::Type::Message => Message::new(&v0::FrameworkToExecutorMessage {
                slave_id,
                framework_id,
                executor_id: subscribed.executor_info.executor_id.clone(),
                data: event.message?.data,
            }),
            event::Type::Shutdown => Message::new(&v0::ShutdownExecutorMessage {}),
            _ => return None,
        })
    }
}
