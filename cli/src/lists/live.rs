//! Subscriptions to the server-sent event streams in docs/reference/web-api.md.
//!
//! A stream ends when its master stops. The subscription then reconnects to the next leader and
//! receives the whole page again, from which [`LivePage`] works out what changed.

use super::pages::{ListQuery, MAX_PAGE_SIZE, check_response, name_flag};
use anyhow::{Result, bail, ensure};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_operator_api::{Api, Error, Response, text};
use tokio::sync::mpsc;

/// Timeout after which the client closes a stream. The master sends a heartbeat every 2 s.
const STREAM_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Initial and maximum delay between attempts to reach a leader.
const RECONNECT_BACKOFF: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];
/// Maximum size of an event, which can hold a full page of rows of a few kilobytes each.
const MAX_EVENT_BYTES: usize = 64 << 20;

/// Number of events buffered for the consumer. Beyond that, backpressure reaches the master.
const CHANNEL_CAPACITY: usize = 2;

/// One event of a stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ServerSentEvent {
    pub(crate) name: String,
    pub(crate) data: Value,
}

/// An event stream that reconnects across master failovers.
#[derive(Debug)]
pub(crate) struct ListSubscription {
    api: Api,
    path: String,
    query: Vec<(String, String)>,
    response: Option<Response>,
    /// Received bytes that do not form a complete event yet.
    buffer: Vec<u8>,
    backoff: Duration,
    /// Whether any event was received. Until then, errors are returned instead of retried.
    has_received: bool,
    /// See [`ListQuery::is_from_flags`].
    is_from_flags: bool,
}

impl ListSubscription {
    pub(crate) fn new(api: Api, path: &str, query: &[(&str, &str)]) -> ListSubscription {
        let query = query
            .iter()
            .map(|(name, it)| ((*name).into(), (*it).into()));
        ListSubscription {
            api,
            path: format!("/tepui/v1/{path}"),
            query: query.collect(),
            response: None,
            buffer: Vec::new(),
            backoff: RECONNECT_BACKOFF[0],
            has_received: false,
            is_from_flags: false,
        }
    }

    /// Subscribes to the first page of a list, at the maximum page size.
    pub(crate) fn for_list(api: Api, list_query: &ListQuery) -> ListSubscription {
        let limit = MAX_PAGE_SIZE.to_string();
        let mut query = list_query.to_params();
        query.push(("limit", &limit));
        ListSubscription {
            is_from_flags: list_query.is_from_flags,
            ..ListSubscription::new(api, list_query.path, &query)
        }
    }

    /// Returns the next event.
    ///
    /// # Errors
    /// Before the first event, any failure is returned. After it, only a rejection by the master
    /// is.
    pub(crate) async fn next(&mut self) -> Result<ServerSentEvent> {
        loop {
            match self.try_next().await {
                Ok(event) => {
                    self.has_received = true;
                    self.backoff = RECONNECT_BACKOFF[0];
                    return Ok(event);
                }
                Err(error) if !self.has_received || is_permanent(&error) => {
                    return Err(name_flag(error, self.is_from_flags));
                }
                Err(_) => {
                    self.response = None;
                    tokio::time::sleep(self.backoff).await;
                    self.backoff = (self.backoff * 2).min(RECONNECT_BACKOFF[1]);
                }
            }
        }
    }

    /// Reads the stream in a background task, which ends after an error or when the receiver is
    /// dropped.
    pub(crate) fn spawn(mut self) -> mpsc::Receiver<Result<ServerSentEvent>> {
        let (sender, events) = mpsc::channel(CHANNEL_CAPACITY);
        tokio::spawn(async move {
            loop {
                let event = self.next().await;
                let is_last = event.is_err();
                if sender.send(event).await.is_err() || is_last {
                    return;
                }
            }
        });
        events
    }

    async fn try_next(&mut self) -> Result<ServerSentEvent> {
        if self.response.is_none() {
            let query = self
                .query
                .iter()
                .map(|(name, it)| (name.as_str(), it.as_str()));
            let query: Vec<_> = query.collect();
            let accept = "text/event-stream";
            let response = self
                .api
                .read(&self.path, &query, accept, STREAM_TIMEOUT)
                .await?;
            self.buffer.clear();
            self.response = Some(check_response(response, &self.path).await?);
        }
        loop {
            if let Some(event) = take_event(&mut self.buffer)? {
                return Ok(event);
            }
            let response = self.response.as_mut();
            let chunk = match response {
                Some(response) => response.chunk().await?,
                None => None,
            };
            let Some(chunk) = chunk else {
                bail!("the master closed the event stream");
            };
            self.buffer.extend_from_slice(&chunk);
            ensure!(
                self.buffer.len() < MAX_EVENT_BYTES,
                "an event from the master exceeds the size limit"
            );
        }
    }
}

/// Returns whether the master rejected the request, so that a retry would fail too.
fn is_permanent(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<Error>() {
        Some(Error::Refused { status, .. }) => status.is_client_error(),
        Some(error) => error.is_unauthorized(),
        None => crate::exit_code::FailureKind::from_error(error).is_some(),
    }
}

/// Removes the first complete event from `buffer` and parses it.
fn take_event(buffer: &mut Vec<u8>) -> Result<Option<ServerSentEvent>> {
    let Some(end) = buffer.windows(2).position(|it| it == b"\n\n") else {
        return Ok(None);
    };
    let event: Vec<u8> = buffer.drain(..end + 2).collect();
    let (mut name, mut data) = (String::new(), String::new());
    for line in String::from_utf8_lossy(&event).lines() {
        match line.split_once(": ") {
            Some(("event", value)) => value.clone_into(&mut name),
            Some(("data", value)) => data.push_str(value),
            _ => {}
        }
    }
    let data = serde_json::from_str(&data)?;
    Ok(Some(ServerSentEvent { name, data }))
}

/// A change to one row.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RowChange {
    /// The row was added or updated.
    Set(Value),
    /// The row with this key left the page.
    Removed(String),
}

/// A page of rows, kept up to date from stream events.
#[derive(Debug, Default)]
pub(crate) struct LivePage {
    rows: BTreeMap<String, Value>,
    keys: Vec<String>,
    /// Total number of rows that match the query.
    pub(crate) matched: usize,
}

impl LivePage {
    /// Applies an event and returns the resulting changes.
    pub(crate) fn apply(&mut self, event: ServerSentEvent) -> Vec<RowChange> {
        let ServerSentEvent { name, mut data } = event;
        if name != "page" && name != "change" {
            return Vec::new();
        }
        if let Some(matched) = data["matched"].as_u64() {
            self.matched = usize::try_from(matched).unwrap_or(usize::MAX);
        }
        let Value::Array(rows) = data["rows"].take() else {
            return Vec::new();
        };
        let keys: Option<Vec<String>> = match (name.as_str(), data["keys"].take()) {
            ("page", _) => Some(rows.iter().map(|row| text(row, "key").to_owned()).collect()),
            (_, Value::Array(keys)) => {
                let keys = keys.iter().filter_map(Value::as_str);
                Some(keys.map(str::to_owned).collect())
            }
            _ => None,
        };
        let mut changes = Vec::new();
        for row in rows {
            let key = text(&row, "key").to_owned();
            let previous = self.rows.insert(key, row.clone());
            if previous.as_ref() != Some(&row) {
                changes.push(RowChange::Set(row));
            }
        }
        if let Some(keys) = keys {
            let retained: BTreeSet<&String> = keys.iter().collect();
            let removed = |it: &&String| !retained.contains(it);
            let removed: Vec<String> = self.keys.iter().filter(removed).cloned().collect();
            for key in &removed {
                self.rows.remove(key);
            }
            changes.extend(removed.into_iter().map(RowChange::Removed));
            self.keys = keys;
        }
        changes
    }

    /// Returns the rows in list order.
    pub(crate) fn to_vec(&self) -> Vec<Value> {
        let rows = self.keys.iter().filter_map(|key| self.rows.get(key));
        rows.cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn splits_events_at_blank_lines() -> Result<()> {
        let mut buffer = b"event: page\ndata: {\"rows\":[]}\n\nevent: beat\nda".to_vec();
        let event = take_event(&mut buffer)?.unwrap();
        assert_eq!(
            (event.name.as_str(), event.data),
            ("page", json!({ "rows": [] }))
        );
        assert_eq!(take_event(&mut buffer)?, None);
        buffer.extend(b"ta: {\"at\":1}\n\n");
        assert_eq!(take_event(&mut buffer)?.unwrap().data["at"], 1);
        assert!(buffer.is_empty());
        Ok(())
    }

    #[test]
    fn page_applies_events_and_reports_changes() {
        let mut rows = LivePage::default();
        let mut apply_event = |name: &str, data: Value| {
            let name = name.to_owned();
            let changes = rows.apply(ServerSentEvent { name, data });
            let keys = rows
                .to_vec()
                .iter()
                .map(|it| text(it, "key").to_owned())
                .collect::<String>();
            (changes, keys)
        };
        let row = |key: &str, state: &str| json!({ "key": key, "state": state });
        let (a, b, c) = (row("a", "x"), row("b", "x"), row("c", "x"));
        let set = |row: &Value| RowChange::Set(row.clone());
        let (changes, keys) = apply_event("page", json!({ "rows": [a, b], "matched": 2 }));
        assert_eq!((changes, &*keys), (vec![set(&a), set(&b)], "ab"));
        assert_eq!(apply_event("beat", json!({ "at": 1 })).0, vec![]);
        let (changes, keys) = apply_event("change", json!({ "rows": [c], "keys": ["c", "b"] }));
        assert_eq!(
            (changes, &*keys),
            (vec![set(&c), RowChange::Removed("a".into())], "cb")
        );
        // After a failover the whole page is sent again; unchanged rows are not reported.
        let other = row("b", "y");
        let (changes, keys) = apply_event("page", json!({ "rows": [c, other] }));
        assert_eq!((changes, &*keys), (vec![set(&other)], "cb"));
    }
}
