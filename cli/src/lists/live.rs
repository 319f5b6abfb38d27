//! Changes as they happen: the event streams of docs/web-api.md.
//!
//! A stream ends when its master does; whoever reads is led to the next one, and gets the whole page once
//! more, of which [`Rows`] tells what is new.

use super::pages::{PAGE, Question, checked};
use anyhow::{Result, bail, ensure};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_operator_api::{Api, Error, Response, text};
use tokio::sync::mpsc;

/// Of a master that says nothing for longer the client breaks the connection; streams beat every 2 s.
const LONG: Duration = Duration::from_secs(24 * 3600);
/// Between two tries to find a master that leads: the first, and the longest.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];
/// An event has a page of rows, at some kilobytes each.
const LARGEST: usize = 64 << 20;

/// Events that wait for their reader: the master holds back the rest.
const AHEAD: usize = 2;

/// One event of a stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) data: Value,
}

/// A stream that goes on with another master where one stops.
#[derive(Debug)]
pub(crate) struct Live {
    api: Api,
    path: String,
    query: Vec<(String, String)>,
    answer: Option<Response>,
    /// What came and is no whole event yet.
    waiting: Vec<u8>,
    pause: Duration,
    /// Whether anything was heard so far: until then a problem is the caller's.
    heard: bool,
}

impl Live {
    pub(crate) fn new(api: Api, path: &str, query: &[(&str, &str)]) -> Live {
        let query = query
            .iter()
            .map(|(name, it)| ((*name).into(), (*it).into()));
        Live {
            api,
            path: format!("/tepui/v1/{path}"),
            query: query.collect(),
            answer: None,
            waiting: Vec::new(),
            pause: PAUSES[0],
            heard: false,
        }
    }

    /// Of the first rows of a list, as many as a page has at most.
    pub(crate) fn of(api: Api, question: &Question) -> Live {
        let limit = PAGE.to_string();
        let mut query = question.query();
        query.push(("limit", &limit));
        Live::new(api, question.path, &query)
    }

    /// The next event.
    ///
    /// # Errors
    /// The first time, when no master answers; later, when one does not let us read on.
    pub(crate) async fn next(&mut self) -> Result<Event> {
        loop {
            match self.try_next().await {
                Ok(event) => {
                    self.heard = true;
                    self.pause = PAUSES[0];
                    return Ok(event);
                }
                Err(error) if !self.heard || is_for_good(&error) => return Err(error),
                Err(_) => {
                    self.answer = None;
                    tokio::time::sleep(self.pause).await;
                    self.pause = (self.pause * 2).min(PAUSES[1]);
                }
            }
        }
    }

    /// Reads on whatever else its reader waits for; ends with an error, or when nobody listens.
    pub(crate) fn in_background(mut self) -> mpsc::Receiver<Result<Event>> {
        let (sender, events) = mpsc::channel(AHEAD);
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

    async fn try_next(&mut self) -> Result<Event> {
        if self.answer.is_none() {
            let query = self
                .query
                .iter()
                .map(|(name, it)| (name.as_str(), it.as_str()));
            let query: Vec<_> = query.collect();
            let kind = "text/event-stream";
            let answer = self.api.read(&self.path, &query, kind, LONG).await?;
            self.waiting.clear();
            self.answer = Some(checked(answer, &self.path).await?);
        }
        loop {
            if let Some(event) = cut(&mut self.waiting)? {
                return Ok(event);
            }
            let answer = self.answer.as_mut();
            let more = match answer {
                Some(answer) => answer.chunk().await?,
                None => None,
            };
            let Some(more) = more else {
                bail!("the master ended the stream");
            };
            self.waiting.extend_from_slice(&more);
            ensure!(self.waiting.len() < LARGEST, "an event is too long");
        }
    }
}

/// Whether asking again is of no use: the master has understood, and refuses.
fn is_for_good(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<Error>() {
        Some(Error::Refused { status, .. }) => status.is_client_error(),
        Some(error) => error.is_not_admitted(),
        None => crate::exit_code::Kind::of(error).is_some(),
    }
}

/// Takes the first whole event out of what has come.
fn cut(waiting: &mut Vec<u8>) -> Result<Option<Event>> {
    let Some(end) = waiting.windows(2).position(|it| it == b"\n\n") else {
        return Ok(None);
    };
    let event: Vec<u8> = waiting.drain(..end + 2).collect();
    let (mut name, mut data) = (String::new(), String::new());
    for line in String::from_utf8_lossy(&event).lines() {
        match line.split_once(": ") {
            Some(("event", it)) => it.clone_into(&mut name),
            Some(("data", it)) => data.push_str(it),
            _ => {}
        }
    }
    let data = serde_json::from_str(&data)?;
    Ok(Some(Event { name, data }))
}

/// What happened to a row.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    /// It came, or is another now.
    Set(Value),
    /// It does not belong to the list any more.
    Gone(String),
}

/// The rows of a page, kept up to date.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    rows: BTreeMap<String, Value>,
    keys: Vec<String>,
    /// Rows of the whole list.
    pub(crate) matched: usize,
}

impl Rows {
    /// Takes an event in, and says what it changed.
    pub(crate) fn take(&mut self, event: Event) -> Vec<Change> {
        let Event { name, mut data } = event;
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
            let before = self.rows.insert(key, row.clone());
            if before.as_ref() != Some(&row) {
                changes.push(Change::Set(row));
            }
        }
        if let Some(keys) = keys {
            let stay: BTreeSet<&String> = keys.iter().collect();
            let gone = |it: &&String| !stay.contains(it);
            let gone: Vec<String> = self.keys.iter().filter(gone).cloned().collect();
            for key in &gone {
                self.rows.remove(key);
            }
            changes.extend(gone.into_iter().map(Change::Gone));
            self.keys = keys;
        }
        changes
    }

    /// In the order of the list.
    pub(crate) fn all(&self) -> Vec<Value> {
        let rows = self.keys.iter().filter_map(|key| self.rows.get(key));
        rows.cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn events_are_cut_where_they_end() -> Result<()> {
        let mut waiting = b"event: page\ndata: {\"rows\":[]}\n\nevent: beat\nda".to_vec();
        let event = cut(&mut waiting)?.unwrap();
        assert_eq!(
            (event.name.as_str(), event.data),
            ("page", json!({ "rows": [] }))
        );
        assert_eq!(cut(&mut waiting)?, None);
        waiting.extend(b"ta: {\"at\":1}\n\n");
        assert_eq!(cut(&mut waiting)?.unwrap().data["at"], 1);
        assert!(waiting.is_empty());
        Ok(())
    }

    #[test]
    fn rows_follow_their_list() {
        let mut rows = Rows::default();
        let mut tell = |name: &str, data: Value| {
            let name = name.to_owned();
            let changes = rows.take(Event { name, data });
            let keys = rows
                .all()
                .iter()
                .map(|it| text(it, "key").to_owned())
                .collect::<String>();
            (changes, keys)
        };
        let row = |key: &str, state: &str| json!({ "key": key, "state": state });
        let (a, b, c) = (row("a", "x"), row("b", "x"), row("c", "x"));
        let set = |row: &Value| Change::Set(row.clone());
        let (changes, keys) = tell("page", json!({ "rows": [a, b], "matched": 2 }));
        assert_eq!((changes, &*keys), (vec![set(&a), set(&b)], "ab"));
        assert_eq!(tell("beat", json!({ "at": 1 })).0, vec![]);
        let (changes, keys) = tell("change", json!({ "rows": [c], "keys": ["c", "b"] }));
        assert_eq!(
            (changes, &*keys),
            (vec![set(&c), Change::Gone("a".into())], "cb")
        );
        // Another master leads: the same rows are no news.
        let other = row("b", "y");
        let (changes, keys) = tell("page", json!({ "rows": [c, other] }));
        assert_eq!((changes, &*keys), (vec![set(&other)], "cb"));
    }
}
