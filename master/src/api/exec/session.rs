//! The agent end of a session: the calls that start a command, carry its input and output, signal
//! it and fetch its exit status.

use super::protocol::{Reason, ServerMessage, SessionError, StartMessage, WindowSize};
use crate::api::{
    agent_call_acls::{authorize_call, task_container},
    agent_calls::{AgentCaller, MAX_RECORD_BYTES},
    context::AppContext,
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use http::StatusCode;
use prost::Message as _;
use std::{convert::Infallible, sync::Arc};
use tepui_master_machine::model::{
    Principal,
    wire::{
        self, ContainerId,
        agent::{
            Call, ProcessIo, Response,
            call::{self, Type, attach_container_input::Type as InputType},
            process_io::{self, data::Type as DataType},
        },
    },
};
use tepui_service::{
    http::api_error::ApiError,
    proto::{media::ContentType, recordio},
    security::{access::ClientIdentity, audit::PendingAuditRecord},
};
use tepui_state::{TaskRecord, is_terminal};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::Message;

const PROTOBUF: &str = ContentType::Protobuf.as_str();
const RECORDIO: &str = ContentType::RecordIo.as_str();

/// Who opened a session.
pub(super) struct Client {
    pub(super) identity: ClientIdentity,
    pub(super) principal_for_agent: Option<Principal>,
    pub(super) is_browser: bool,
}

/// A session's connection to its WebSocket.
pub(super) struct ClientChannels<'a> {
    pub(super) outgoing: &'a mpsc::Sender<Message>,
    /// One permit for each binary message that may be sent; `None` without flow control.
    pub(super) output_window: Option<&'a Semaphore>,
    /// Closed at the end of the input.
    pub(super) stdin: mpsc::Receiver<Bytes>,
    pub(super) signals: mpsc::Receiver<u8>,
    pub(super) window_size: watch::Receiver<Option<WindowSize>>,
}

struct Session<'a> {
    caller: AgentCaller<'a>,
    client: &'a ClientIdentity,
    start: &'a StartMessage,
    /// The command's container, or the task's for an attach.
    container: ContainerId,
    outgoing: &'a mpsc::Sender<Message>,
}

/// Runs a session and returns the command's exit code.
pub(super) async fn run(
    app: &AppContext,
    client: &Client,
    start: &StartMessage,
    channels: ClientChannels<'_>,
) -> Result<Option<i32>, SessionError> {
    let StartMessage {
        framework_id,
        task_id,
        ..
    } = start;
    // The arguments are left out, because they may be secret.
    let program = start.command.first();
    let operation = program.map_or("ATTACH to".to_owned(), |it| format!("EXEC of {it} in"));
    let user = start
        .user
        .as_ref()
        .map(|it| format!(" as {it}"))
        .unwrap_or_default();
    let what = format!("{operation} task {task_id} of framework {framework_id}{user}");
    let audit = PendingAuditRecord::new(&client.identity, what);
    let opened = open(app, client, start, channels.outgoing).await;
    audit.finish(opened.as_ref().map(drop).map_err(|it| it.message.as_str()));
    let (session, output) = opened?;
    let _ = channels.outgoing.send(ServerMessage::Started.into()).await;
    let finish = async {
        session.copy_output(output, channels.output_window).await?;
        session.exit_code().await
    };
    tokio::select! {
        code = finish => code,
        Err(error) = session.copy_input(channels.stdin, channels.window_size) => Err(error),
        Err(error) = session.forward_signals(channels.signals) => Err(error),
    }
}

/// Starts the command or attaches, and records the event. Returns the stream of output.
async fn open<'a>(
    app: &'a AppContext,
    client: &'a Client,
    start: &'a StartMessage,
    outgoing: &'a mpsc::Sender<Message>,
) -> Result<(Session<'a>, Body), SessionError> {
    if client.is_browser && app.settings.flags.webui_readonly {
        let message = "the web UI is read-only (--webui_readonly); use `tepui exec`";
        return Err(Reason::Forbidden.error(message));
    }
    let (task, parent) = find_task(app, start).await?;
    let session = Session {
        caller: AgentCaller {
            app,
            agent: task.agent_id.clone(),
            principal: client.principal_for_agent.clone(),
        },
        client: &client.identity,
        start,
        container: if start.attach {
            parent
        } else {
            ContainerId {
                value: uuid::Uuid::new_v4().to_string(),
                parent: Some(Box::new(parent)),
            }
        },
        outgoing,
    };
    // Refuse now what would fail after the command has started.
    let call = session.start_call();
    session.authorize(&call).await?;
    if start.stdin {
        session.authorize(&session.attach_input_call()).await?;
    }
    if !start.attach {
        session.authorize(&session.wait_call()).await?;
    }
    let headers = [
        ("content-type", PROTOBUF),
        ("accept", RECORDIO),
        ("message-accept", PROTOBUF),
    ];
    let query = start.attach.then_some("from_start=true");
    let output = session
        .post(query, &headers, call.encode_to_vec().into())
        .await?;
    let principal = client
        .identity
        .principal
        .as_ref()
        .map_or("", |it| it.as_str());
    let program = start.command.first().cloned();
    app.history
        .record_session(app.snapshot().await?.state(), task, principal, program);
    Ok((session, output))
}

/// Returns a running task and its container.
async fn find_task(
    app: &AppContext,
    start: &StartMessage,
) -> Result<(Arc<TaskRecord>, ContainerId), SessionError> {
    let StartMessage {
        framework_id,
        task_id,
        ..
    } = start;
    let view = app.snapshot().await?;
    let state = view.state();
    let completed = || {
        let mut tasks = state.completed_tasks(&framework_id.as_str().into());
        tasks.find(|it| it.task_id.as_str() == task_id)
    };
    let task = state.task_by_str(framework_id, task_id).or_else(completed);
    let task = task.ok_or_else(|| {
        Reason::NotFound.error(format!("framework {framework_id} has no task {task_id}"))
    })?;
    if task.completed || is_terminal(task.state) {
        Err(Reason::NotRunning.error(format!("task {task_id} has ended")))
    } else {
        Ok((task.clone(), task_container(task)))
    }
}

fn new_call(kind: Type) -> Call {
    Call {
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

fn tty_info(size: WindowSize) -> wire::TtyInfo {
    let (rows, columns) = (size.rows.into(), size.columns.into());
    wire::TtyInfo {
        window_size: Some(wire::tty_info::WindowSize { rows, columns }),
    }
}

fn input_call(input: call::AttachContainerInput) -> Call {
    Call {
        attach_container_input: Some(input),
        ..new_call(Type::AttachContainerInput)
    }
}

fn process_io_call(kind: process_io::Type, io: ProcessIo) -> Call {
    input_call(call::AttachContainerInput {
        r#type: Some(InputType::ProcessIo as i32),
        container_id: None,
        process_io: Some(ProcessIo {
            r#type: Some(kind as i32),
            ..io
        }),
    })
}

/// Empty data ends the input.
fn stdin_call(data: Bytes) -> Call {
    let data = Some(process_io::Data {
        r#type: Some(DataType::Stdin as i32),
        data: Some(data),
    });
    process_io_call(
        process_io::Type::Data,
        ProcessIo {
            data,
            ..ProcessIo::default()
        },
    )
}

fn resize_call(size: WindowSize) -> Call {
    let control = Some(process_io::Control {
        r#type: Some(process_io::control::Type::TtyInfo as i32),
        tty_info: Some(tty_info(size)),
        heartbeat: None,
    });
    process_io_call(
        process_io::Type::Control,
        ProcessIo {
            control,
            ..ProcessIo::default()
        },
    )
}

fn agent_lost(error: impl std::fmt::Display) -> SessionError {
    Reason::AgentLost.error(format!("the connection to the agent failed: {error}"))
}

impl Session<'_> {
    fn start_call(&self) -> Call {
        let (start, container_id) = (self.start, self.container.clone());
        if start.attach {
            return Call {
                attach_container_output: Some(call::AttachContainerOutput { container_id }),
                ..new_call(Type::AttachContainerOutput)
            };
        }
        let variables = start
            .env
            .iter()
            .map(|(name, value)| wire::environment::Variable {
                name: name.clone(),
                value: Some(value.clone()),
                ..Default::default()
            });
        let command = Some(wire::CommandInfo {
            shell: Some(false),
            value: start.command.first().cloned(),
            arguments: start.command.clone(),
            environment: Some(wire::Environment {
                variables: variables.collect(),
            }),
            user: start.user.clone(),
            ..Default::default()
        });
        let container = start.tty.map(|size| wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            tty_info: Some(tty_info(size)),
            ..Default::default()
        });
        let launch = call::LaunchNestedContainerSession {
            container_id,
            command,
            container,
        };
        Call {
            launch_nested_container_session: Some(launch),
            ..new_call(Type::LaunchNestedContainerSession)
        }
    }

    fn attach_input_call(&self) -> Call {
        input_call(call::AttachContainerInput {
            r#type: Some(InputType::ContainerId as i32),
            container_id: Some(self.container.clone()),
            process_io: None,
        })
    }

    fn wait_call(&self) -> Call {
        let container_id = self.container.clone();
        Call {
            wait_container: Some(call::WaitContainer { container_id }),
            ..new_call(Type::WaitContainer)
        }
    }

    async fn authorize(&self, call: &Call) -> Result<(), ApiError> {
        authorize_call(self.caller.app, self.client, &self.caller.agent, call).await
    }

    /// Returns the body of the agent's response if it is successful.
    async fn post(
        &self,
        query: Option<&str>,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Body, ApiError> {
        let response = self.caller.post(query, headers, body).await;
        let response = response.map_err(|it| match it.status {
            // It is the agent that was not found.
            StatusCode::NOT_FOUND => ApiError::new(StatusCode::BAD_GATEWAY, it.message),
            _ => it,
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let text = axum::body::to_bytes(response.into_body(), MAX_RECORD_BYTES).await;
        let text = String::from_utf8_lossy(&text.unwrap_or_default()).into_owned();
        // As in Mesos, a launch in a container that is not running is a bad request.
        let is_not_running = status == StatusCode::BAD_REQUEST && text.contains("is not running");
        Err(ApiError::new(
            if is_not_running {
                StatusCode::NOT_FOUND
            } else {
                status
            },
            text,
        ))
    }

    /// Authorizes and sends a call that streams nothing.
    async fn call(&self, call: &Call) -> Result<Response, SessionError> {
        self.authorize(call).await?;
        let headers = [("content-type", PROTOBUF), ("accept", PROTOBUF)];
        let body = self
            .post(None, &headers, call.encode_to_vec().into())
            .await?;
        let body = axum::body::to_bytes(body, MAX_RECORD_BYTES).await;
        Response::decode(body.map_err(agent_lost)?).map_err(agent_lost)
    }

    async fn copy_output(
        &self,
        body: Body,
        window: Option<&Semaphore>,
    ) -> Result<(), SessionError> {
        let mut chunks = body.into_data_stream();
        let mut decoder = recordio::Decoder::new(MAX_RECORD_BYTES);
        while let Some(chunk) = chunks.next().await {
            decoder.push(&chunk.map_err(agent_lost)?);
            while let Some(record) = decoder.next_record().map_err(agent_lost)? {
                // Records without data are heartbeats.
                let Some(data) = ProcessIo::decode(record).map_err(agent_lost)?.data else {
                    continue;
                };
                let stream = if data.r#type() == DataType::Stderr {
                    2
                } else {
                    1
                };
                if let Some(window) = window {
                    window.acquire().await.map_err(agent_lost)?.forget();
                }
                let message = [&[stream][..], data.data()].concat();
                let _ = self.outgoing.send(Message::binary(message)).await;
            }
        }
        Ok(())
    }

    async fn exit_code(&self) -> Result<Option<i32>, SessionError> {
        let status = match self.call(&self.wait_call()).await {
            Ok(response) => response.wait_container.and_then(|it| it.exit_status),
            // The agent forgets a task that has ended. Its status update has the exit code.
            Err(error) if self.start.attach && error.reason != Reason::AgentLost => None,
            Err(error) => return Err(error),
        };
        // A wait status has the signal in its low seven bits and the exit code in its second byte.
        Ok(status.map(|it| match it & 0x7f {
            0 => (it >> 8) & 0xff,
            signal => 128 + signal,
        }))
    }

    /// Sends standard input and window sizes. Fails only if the agent refuses the client's input.
    async fn copy_input(
        &self,
        mut stdin: mpsc::Receiver<Bytes>,
        mut window_size: watch::Receiver<Option<WindowSize>>,
    ) -> Result<(), SessionError> {
        let start = self.start;
        if start.attach && !start.stdin && start.tty.is_none() {
            return Ok(());
        }
        // One slot: the input waits for the command.
        let (sender, records) = mpsc::channel(1);
        let feed = async move {
            // Once the agent's call has ended, input is discarded, like that for a closed pipe.
            let send = |call: Call| {
                sender.send(Ok::<_, Infallible>(recordio::encode(&call.encode_to_vec())))
            };
            let _ = send(self.attach_input_call()).await;
            if start.attach {
                window_size.mark_changed();
            }
            // Without `stdin` the input ends at once, except on a terminal.
            let mut is_open = start.stdin || start.tty.is_none();
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = window_size.changed() => {
                        let size = *window_size.borrow_and_update();
                        if let Some(size) = size {
                            let _ = send(resize_call(size)).await;
                        }
                    }
                    data = stdin.recv(), if is_open => {
                        is_open = data.is_some();
                        let _ = send(stdin_call(data.unwrap_or_default())).await;
                        if is_open && start.flow_control {
                            let _ = self.outgoing.send(ServerMessage::Ack.into()).await;
                        }
                    }
                    else => return Ok(()),
                }
            }
        };
        // Other failures mean that the command or the agent is gone, which the output shows too.
        // A task's one input may be taken by another client.
        let is_refusal = |status| match status {
            StatusCode::CONFLICT => start.attach,
            status => matches!(status, StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST),
        };
        let attach = async {
            let headers = [
                ("content-type", RECORDIO),
                ("message-content-type", PROTOBUF),
            ];
            let body = Body::from_stream(ReceiverStream::new(records));
            match self.post(None, &headers, body).await {
                Err(error) if start.stdin && is_refusal(error.status) => {
                    Err(SessionError::from(error))
                }
                _ => Ok(()),
            }
        };
        tokio::try_join!(feed, attach).map(drop)
    }

    /// Fails, and so ends the command, if a signal is not permitted.
    async fn forward_signals(&self, mut signals: mpsc::Receiver<u8>) -> Result<(), SessionError> {
        while let Some(signal) = signals.recv().await {
            let kill = call::KillContainer {
                container_id: self.container.clone(),
                signal: Some(signal.into()),
            };
            let call = Call {
                kill_container: Some(kill),
                ..new_call(Type::KillContainer)
            };
            match self.call(&call).await {
                Err(error) if error.reason != Reason::NotRunning => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
