//! The `ProcessIO` streams of sessions and attached connections.

use crate::nested::{Stdio, window_size};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use prost::Message as _;
use std::{convert::Infallible, time::Duration};
use tepui_agent_machine::model::wire::{
    DurationInfo,
    agent::{
        Call, ProcessIo,
        call::{Type, attach_container_input},
        process_io::{self, Control, Data, control, data},
    },
};
use tepui_containerizer::{SessionInput, SessionOutput};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, CallStream, HttpRejection},
    },
    proto::{
        json,
        media::{self, ContentType},
        recordio,
    },
};
use tokio::sync::mpsc;

/// An output stream that is idle for this long gets a heartbeat, so that proxies keep it open and
/// a lost client is detected. Mesos has the same interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);

/// The content types of a response and of the messages in it.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamFormat {
    response: ContentType,
    messages: ContentType,
}

/// Selects the format of the response to a call on a container.
///
/// # Errors
/// Returns 406 or 415 if the headers do not suit the call.
pub(super) fn negotiate(kind: Type, headers: &HeaderMap) -> Result<StreamFormat, HttpRejection> {
    let reject = |status, text: &str| HttpRejection::from(ApiError::new(status, text));
    if kind != Type::AttachContainerInput && headers.contains_key("message-content-type") {
        let text = "Expecting 'Message-Content-Type' only in a streaming request\n";
        return Err(reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let can_stream = matches!(
        kind,
        Type::AttachContainerInput
            | Type::AttachContainerOutput
            | Type::LaunchNestedContainerSession
    );
    let accept = body::accept_header(headers);
    let message_accept = headers.get("message-accept");
    let message_type = || {
        let text = "Expecting 'Message-Accept' to allow application/json or \
             application/x-protobuf\n";
        let accept = message_accept.map(|it| it.to_str().unwrap_or_default());
        media::negotiate(accept).map_err(|_| reject(StatusCode::NOT_ACCEPTABLE, text))
    };
    let accepts_stream = can_stream && media::accepts(accept.as_deref(), ContentType::RecordIo);
    // mesos-go asks for a stream with a second `Accept` header, because Mesos reads only the last.
    let last_accept = headers.get_all(header::ACCEPT).iter().next_back();
    let prefers_stream = last_accept.is_some_and(|it| it == ContentType::RecordIo.as_str());
    let (response, messages) = match body::negotiate(headers) {
        Ok(_) if accepts_stream && prefers_stream && message_accept.is_some() => {
            (ContentType::RecordIo, message_type()?)
        }
        Ok(_) if message_accept.is_some() => {
            let text = "Expecting 'Message-Accept' only if 'Accept' is application/recordio\n";
            return Err(reject(StatusCode::NOT_ACCEPTABLE, text));
        }
        Ok(content_type) => (content_type, content_type),
        Err(_) if accepts_stream => (ContentType::RecordIo, message_type()?),
        Err(rejection) => return Err(rejection),
    };
    Ok(StreamFormat { response, messages })
}

fn heartbeat() -> ProcessIo {
    let interval = Some(DurationInfo {
        nanoseconds: HEARTBEAT_INTERVAL.as_nanos() as i64,
    });
    ProcessIo {
        r#type: Some(process_io::Type::Control as i32),
        data: None,
        control: Some(Control {
            r#type: Some(control::Type::Heartbeat as i32),
            tty_info: None,
            heartbeat: Some(control::Heartbeat { interval }),
        }),
    }
}

/// Returns the next message of an output stream, or `None` at its end.
async fn next_output(output: &mut mpsc::Receiver<SessionOutput>) -> Option<ProcessIo> {
    loop {
        let Ok(message) = tokio::time::timeout(HEARTBEAT_INTERVAL, output.recv()).await else {
            return Some(heartbeat());
        };
        let (stream, bytes) = match message? {
            SessionOutput::Stdout(bytes) => (data::Type::Stdout, bytes),
            SessionOutput::Stderr(bytes) => (data::Type::Stderr, bytes),
            SessionOutput::Exited(_) => return None,
        };
        // The Mesos clients treat empty data as an error.
        if !bytes.is_empty() {
            return Some(ProcessIo {
                r#type: Some(process_io::Type::Data as i32),
                data: Some(Data {
                    r#type: Some(stream as i32),
                    data: Some(bytes),
                }),
                control: None,
            });
        }
    }
}

/// Streams a container's output. `guard` is dropped when the stream ends or the client leaves.
pub(super) fn output_response(
    format: StreamFormat,
    output: mpsc::Receiver<SessionOutput>,
    guard: impl Send + 'static,
) -> Response {
    let records = stream::unfold((output, guard), move |(mut output, guard)| async move {
        let message = next_output(&mut output).await?;
        let payload = match format.messages {
            ContentType::Json => Bytes::from(json::encode(&message)),
            _ => message.encode_to_vec().into(),
        };
        let record = Ok::<_, Infallible>(recordio::encode(&payload));
        Some((record, (output, guard)))
    });
    let mut response = Response::new(Body::from_stream(records));
    let value = |it: ContentType| HeaderValue::from_static(it.as_str());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, value(format.response));
    if format.response == ContentType::RecordIo {
        headers.insert("message-content-type", value(format.messages));
    }
    response
}

/// Converts a call that follows the first one of an input stream. Returns `None` if it has no
/// effect, and the name of the field that is missing or wrong as the error.
fn parse_input(call: Call, has_terminal: bool) -> Result<Option<SessionInput>, &'static str> {
    let is_input = call.r#type() == Type::AttachContainerInput;
    let input = call.attach_container_input.filter(|_| is_input);
    let input = input.filter(|it| it.r#type() == attach_container_input::Type::ProcessIo);
    let message = input.ok_or("type")?.process_io.ok_or("process_io")?;
    match message.r#type() {
        process_io::Type::Data => {
            let data = message.data.ok_or("process_io.data")?;
            if data.r#type() != data::Type::Stdin {
                return Err("process_io.data.type");
            }
            let bytes = data.data.ok_or("process_io.data.data")?;
            Ok(if bytes.is_empty() {
                // A terminal has no end of input. Clients send this when they detach.
                (!has_terminal).then_some(SessionInput::CloseStdin)
            } else {
                Some(SessionInput::Stdin(bytes))
            })
        }
        process_io::Type::Control => {
            let control = message.control.ok_or("process_io.control")?;
            match control.r#type() {
                control::Type::Heartbeat => Ok(None),
                control::Type::TtyInfo => {
                    let terminal = control.tty_info.filter(|it| it.window_size.is_some());
                    let terminal = terminal.ok_or("process_io.control.tty_info.window_size")?;
                    Ok(Some(SessionInput::Resize(window_size(&terminal))))
                }
                control::Type::Unknown => Err("process_io.control.type"),
            }
        }
        process_io::Type::Unknown => Err("process_io.type"),
    }
}

/// Passes input to a container until the request ends, or until `output` shows that the container
/// has. The end of the request leaves standard input open, for another connection.
///
/// # Errors
/// Returns 400 for an invalid record.
pub(super) async fn relay_input(
    mut calls: CallStream,
    stdio: &Stdio,
    mut output: mpsc::Receiver<SessionOutput>,
) -> Result<(), HttpRejection> {
    let relay = async {
        while let Some(call) = calls.next_call().await? {
            let input = parse_input(call, stdio.has_terminal).map_err(|field| {
                ApiError::bad_request(format!(
                    "'attach_container_input.{field}' is missing or invalid: expected PROCESS_IO \
                     with STDIN data, TTY_INFO or HEARTBEAT\n"
                ))
            })?;
            if let Some(input) = input {
                // Fails if the command has closed its input, which may be long before it exits.
                let _ = stdio.input.send(input).await;
            }
        }
        Ok(())
    };
    tokio::select! {
        result = relay => result,
        () = async { while output.recv().await.is_some() {} } => Ok(()),
    }
}
