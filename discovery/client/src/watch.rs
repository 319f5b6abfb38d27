//! Keeps a copy of the endpoint table up to date, across master failovers.

use crate::EventStream;
use anyhow::{Context as _, Result};
use std::{
    convert::Infallible,
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};
use tepui_endpoints::{KnownRows, Masters, Table, Update};
use tepui_operator_api::{Api, Error, error_for_status};
use tokio::{sync::watch, task::JoinHandle};

const PATH: &str = "/tepui/v1/endpoints";
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// One master that has no leader can hide that the others refuse the method.
const MAX_FAILED_POSTS: u32 = 10;

/// The latest table: `None` before the first one, and the last known one while no master leads. A
/// slow reader skips versions, and compares the table that it handled last with the current one.
pub type Tables = watch::Receiver<Option<Table>>;

/// Selects what a watch delivers.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchOptions {
    /// Ask for the definitions of apps.
    pub definitions: bool,
}

/// A watch of the endpoint table, which ends when it is dropped.
#[derive(Debug)]
pub struct TableWatch {
    tables: Tables,
    task: JoinHandle<()>,
}

impl TableWatch {
    /// Starts to watch. Failures are logged and retried for as long as the watch exists.
    pub fn start(api: Api, options: WatchOptions) -> TableWatch {
        let (sender, tables) = watch::channel(None);
        let task = tokio::spawn(follow(api, options, sender));
        TableWatch { tables, task }
    }

    /// Returns a receiver of the table.
    pub fn tables(&self) -> Tables {
        self.tables.clone()
    }
}

impl Drop for TableWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Fetches the table once. `query` may select a `framework` and a `service` by name.
///
/// # Errors
/// No master leads, or it refuses the request.
pub async fn fetch_table(api: &Api, query: &[(&str, &str)]) -> Result<Table> {
    let response = api
        .read(PATH, query, "application/json", Duration::from_secs(60))
        .await?;
    let snapshot = error_for_status(response).await?.json().await;
    let mut table = Table::default();
    table.replace(snapshot.context("cannot read the endpoint table")?);
    Ok(table)
}

async fn follow(seed: Api, options: WatchOptions, sender: watch::Sender<Option<Table>>) {
    let (mut backoff, mut copy) = (Backoff::default(), TableCopy::default());
    loop {
        let mut has_connected = false;
        let api = with_known_masters(&seed, Some(&copy.table.masters));
        let publish = |table: &Table| {
            has_connected = true;
            sender.send_replace(Some(table.clone()));
        };
        let Err(error) = copy.read_stream(&api, options, publish).await;
        backoff.wait(&error, has_connected).await;
    }
}

/// Paces the attempts to open a stream, and logs their distinct failures.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    delay: Duration,
    last_error: String,
}

impl Backoff {
    pub async fn wait(&mut self, error: &anyhow::Error, has_connected: bool) {
        let error = format!("{error:#}");
        if has_connected || error != self.last_error {
            tracing::warn!(error, "cannot watch the endpoint table; retrying");
        }
        self.last_error = error;
        self.delay = if has_connected {
            MIN_RETRY_DELAY
        } else {
            (self.delay * 2).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
        };
        tokio::time::sleep(self.delay).await;
    }
}

/// Adds the masters of the last table, because the configured one may be the one that failed. The
/// last leader is tried after the others.
pub(crate) fn with_known_masters(seed: &Api, masters: Option<&Masters>) -> Api {
    let Some(masters) = masters else {
        return seed.clone();
    };
    let followers = masters.members.iter().filter(|it| **it != masters.leader);
    followers.fold(seed.clone(), |api, it| api.first(it.to_string()))
}

/// A client's copy of the table, which lasts from one stream to the next.
#[derive(Debug, Default)]
pub(crate) struct TableCopy {
    table: Table,
    /// The [`KnownRows`] of `table`, kept for further attempts to connect.
    known_rows: Option<String>,
    /// How often they were sent in vain.
    failed_posts: u32,
}

impl TableCopy {
    pub fn new(table: Table) -> TableCopy {
        TableCopy {
            table,
            ..TableCopy::default()
        }
    }

    /// Keeps the copy equal to a master's table, and calls `publish` with each version.
    pub async fn read_stream(
        &mut self,
        api: &Api,
        options: WatchOptions,
        mut publish: impl FnMut(&Table),
    ) -> Result<Infallible> {
        let path = format!("{PATH}?watch=true&definitions={}", options.definitions);
        let mut events = EventStream::new(self.open_stream(api, &path).await?);
        loop {
            let (name, update) = events.next::<Update>().await?;
            match name.as_str() {
                "snapshot" => {
                    let sent = update.tasks.len();
                    self.table.replace(update);
                    let tasks = self.table.tasks.len();
                    tracing::info!(tasks, sent, "received the endpoint table");
                }
                "change" => self.table.apply(update),
                _ => continue,
            }
            (self.known_rows, self.failed_posts) = (None, 0);
            publish(&self.table);
        }
    }

    async fn open_stream(&mut self, api: &Api, path: &str) -> Result<reqwest::Response> {
        if self.known_rows.is_none() && !self.table.tasks.is_empty() {
            let (table, salt) = (self.table.clone(), RandomState::new().hash_one(()));
            let hash_rows = move || KnownRows::of(&table, salt).to_string();
            self.known_rows = Some(tokio::task::spawn_blocking(hash_rows).await?);
        }
        if let Some(known_rows) = &self.known_rows {
            match api.stream_with_body(path, known_rows).await {
                Ok(response) => return Ok(response),
                Err(error @ Error::NoLeader(_)) if self.failed_posts < MAX_FAILED_POSTS => {
                    self.failed_posts += 1;
                    return Err(error.into());
                }
                // An older master refuses the method, or closes the connection during the body.
                Err(error) => tracing::debug!("asking for the whole endpoint table: {error}"),
            }
        }
        Ok(api.stream(path).await?)
    }
}
