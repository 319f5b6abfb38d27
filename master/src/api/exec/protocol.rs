//! The text messages of the exec WebSocket. `docs/reference/web-api.md` describes them.

use http::StatusCode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use tepui_service::http::api_error::ApiError;
use tokio_tungstenite::tungstenite::Message;

/// The client's first message.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StartMessage {
    pub(super) framework_id: String,
    pub(super) task_id: String,
    #[serde(default)]
    pub(super) command: Vec<String>,
    #[serde(default)]
    pub(super) attach: bool,
    #[serde(default)]
    pub(super) stdin: bool,
    pub(super) tty: Option<WindowSize>,
    #[serde(default)]
    pub(super) env: BTreeMap<String, String>,
    pub(super) user: Option<String>,
    /// Whether both ends acknowledge binary messages.
    #[serde(default)]
    pub(super) flow_control: bool,
}

impl StartMessage {
    pub(super) fn parse(text: &str) -> Result<StartMessage, SessionError> {
        let start: StartMessage = parse(text)?;
        let problem = match start.attach {
            false if start.command.is_empty() => "set 'command' or 'attach'",
            true if !(start.command.is_empty() && start.env.is_empty() && start.user.is_none()) => {
                "'attach' cannot be combined with 'command', 'env' or 'user'"
            }
            _ => return Ok(start),
        };
        Err(Reason::Invalid.error(problem))
    }
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct WindowSize {
    pub(super) rows: u16,
    pub(super) columns: u16,
}

/// The client's later messages.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum ClientMessage {
    Resize(WindowSize),
    Eof,
    Signal { signal: u8 },
    Ack,
}

pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, SessionError> {
    serde_json::from_str(text).map_err(|it| Reason::Invalid.error(format!("invalid message: {it}")))
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum ServerMessage {
    Started,
    Ack,
    /// The code of an attached task may be unknown.
    Exit {
        code: Option<i32>,
    },
    Error(SessionError),
}

impl From<ServerMessage> for Message {
    fn from(message: ServerMessage) -> Message {
        Message::text(serde_json::json!(message).to_string())
    }
}

/// Why a session ended without an exit status.
#[derive(Debug, Serialize)]
pub(super) struct SessionError {
    pub(super) reason: Reason,
    pub(super) message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    Invalid,
    NotFound,
    NotRunning,
    Forbidden,
    AgentLost,
    Unsupported,
}

impl Reason {
    pub(super) fn error(self, message: impl Into<String>) -> SessionError {
        SessionError {
            reason: self,
            message: message.into(),
        }
    }
}

impl From<ApiError> for SessionError {
    fn from(error: ApiError) -> SessionError {
        let reason = match error.status {
            StatusCode::FORBIDDEN => Reason::Forbidden,
            StatusCode::NOT_FOUND => Reason::NotRunning,
            StatusCode::NOT_IMPLEMENTED => Reason::Unsupported,
            status if status.is_client_error() => Reason::Invalid,
            _ => Reason::AgentLost,
        };
        reason.error(error.message.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_start_messages_name_the_field() {
        for (fields, expected) in [
            (r#""command":[]"#, "set 'command' or 'attach'"),
            (r#""attach":true,"user":"root""#, "'user'"),
            (r#""command":["sh"],"usr":"nobody""#, "usr"),
            (r#""command":["sh"],"tty":{"rows":24}"#, "columns"),
        ] {
            let text = format!(r#"{{"framework_id":"f","task_id":"t",{fields}}}"#);
            let error = StartMessage::parse(&text).unwrap_err();
            assert_eq!(error.reason, Reason::Invalid);
            assert!(error.message.contains(expected), "{error:?}");
        }
    }
}
