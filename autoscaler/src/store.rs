//! The autoscaler's variables in the state service: the leader's lease, the records, the status
//! and the events.

use anyhow::{Context as _, Result, bail};
use std::{collections::BTreeSet, convert::Infallible, time::Duration};
use tepui_autoscaler_machine::{Event, Status};
use tepui_framework_machine::{RecordWrite, StoredRecord};
use tepui_model::truncate::truncate_str;
use tepui_scheduler_api::{
    Error,
    state::{Commit, Committed, Elected, Expect, State, elect},
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

const LEADER: &str = "tepui/autoscaler/leader";
const RECORDS: &str = "tepui/autoscaler/rows/";
const STATUS: &str = "tepui/autoscaler/status";
const EVENTS: &str = "tepui/autoscaler/events";

const LEADER_LOG_INTERVAL: Duration = Duration::from_secs(1);
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const EVENTS_INTERVAL: Duration = Duration::from_millis(100);
/// Records are small, so this many stay far below the size limit of a commit.
const MAX_COMMIT_RECORDS: usize = 500;
/// The size limit of a variable.
const MAX_STATUS_BYTES: usize = 1 << 20;
/// With [`MAX_EVENT_TEXT`], and even if all of it needs escaping, a batch stays within the
/// masters' limits of 100 events and 32 KiB.
const EVENT_BATCH_BYTES: usize = 6 << 10;
const MAX_EVENT_TEXT: usize = 1000;

/// One term as the leader.
pub(crate) struct Term {
    pub(crate) state: State,
    pub(crate) elected: Elected,
}

impl Term {
    /// Waits until this process is the leader.
    pub(crate) async fn campaign(state: &State, address: &str, ttl: Duration) -> Result<Term> {
        let elected = tokio::select! {
            biased;
            elected = elect(state, LEADER, address.to_owned(), ttl) => elected,
            error = log_leaders(state) => Err(error),
        };
        Ok(Term {
            state: state.clone(),
            elected: elected.map_err(add_remedy)?,
        })
    }

    /// Lets another process take over at once. If this fails, the lease expires.
    pub(crate) async fn resign(self) {
        let _ = timeout(RESIGN_TIMEOUT, self.elected.resign()).await;
    }

    /// Stores `writes` in order. Even if there are none, it fails unless this is still the leader.
    pub(crate) async fn write_records(&self, writes: Vec<RecordWrite>) -> Result<()> {
        let (mut commit, mut names) = (Commit::new(), BTreeSet::new());
        for write in writes {
            let (name, value) = match write {
                RecordWrite::Put(it) => (it.name, Some(it.value)),
                RecordWrite::Remove(name) => (name, None),
            };
            // A commit may write each name only once.
            if names.len() == MAX_COMMIT_RECORDS || names.contains(&name) {
                self.commit(std::mem::take(&mut commit)).await?;
                names.clear();
            }
            commit = match value {
                Some(value) => commit.set(format!("{RECORDS}{name}"), value),
                None => commit.expunge(format!("{RECORDS}{name}")),
            };
            names.insert(name);
        }
        self.commit(commit).await
    }

    /// Writes the status whenever it changes.
    pub(crate) async fn publish_status(
        &self,
        mut status: watch::Receiver<Status>,
    ) -> Result<Infallible> {
        loop {
            let value = encode_status(status.borrow_and_update().clone())?;
            let commit = Commit::new().set_leased(STATUS, value, self.elected.lease());
            self.commit(commit).await?;
            sleep(STATUS_INTERVAL).await;
            status.changed().await?;
        }
    }

    /// Writes the events in batches, from which the masters derive their history.
    pub(crate) async fn publish_events(
        &self,
        mut events: mpsc::Receiver<Event>,
    ) -> Result<Infallible> {
        loop {
            let mut next = Some(events.recv().await.context("the term has ended")?);
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(mut event) = next.take() {
                event.text = truncate_str(&event.text, MAX_EVENT_TEXT).into_owned();
                let event = serde_json::to_string(&event)?;
                bytes += event.len();
                batch.push(event);
                if bytes < EVENT_BATCH_BYTES && batch.len() < 100 {
                    next = events.try_recv().ok();
                }
            }
            let value = format!(r#"{{"events":[{}]}}"#, batch.join(","));
            self.commit(Commit::new().set(EVENTS, value)).await?;
            sleep(EVENTS_INTERVAL).await;
        }
    }

    async fn commit(&self, commit: Commit) -> Result<()> {
        let commit = commit.expect(LEADER, Expect::Version(self.elected.token()));
        match self.state.commit(commit).await.map_err(add_remedy)? {
            Committed::Done(_) => Ok(()),
            Committed::Unmet(_) => bail!("another process is the leader"),
        }
    }
}

/// Logs each leader that a standby sees, until a read fails. The election itself waits silently,
/// even for masters that cannot be reached.
async fn log_leaders(state: &State) -> Error {
    let mut logged = None;
    loop {
        match state.get(LEADER).await {
            Ok(Some(leader)) if logged != Some(leader.version) => {
                logged = Some(leader.version);
                let leader = String::from_utf8_lossy(&leader.value);
                tracing::info!(leader = &*leader, "standing by");
            }
            Ok(_) => {}
            Err(error) => return error,
        }
        sleep(LEADER_LOG_INTERVAL).await;
    }
}

/// Reads the state machine's records.
pub(crate) async fn read_records(state: &State) -> Result<Vec<StoredRecord>> {
    let variables = state.list(RECORDS).await.map_err(add_remedy)?;
    let records = variables.into_iter().map(|it| StoredRecord {
        name: it.name[RECORDS.len()..].to_owned(),
        value: it.value,
    });
    Ok(records.collect())
}

fn encode_status(mut status: Status) -> Result<Vec<u8>> {
    let value = serde_json::to_vec(&status)?;
    if value.len() <= MAX_STATUS_BYTES {
        return Ok(value);
    }
    status.pools.iter_mut().for_each(|it| it.nodes.clear());
    let warning = "there are too many nodes to list; the metrics have their numbers";
    status.warnings.push(warning.to_owned());
    Ok(serde_json::to_vec(&status)?)
}

fn add_remedy(error: Error) -> anyhow::Error {
    let remedy = match &error {
        Error::Rejected { status: 401, .. } => " (pass --principal and --secret_file)",
        Error::Rejected { status: 403, .. } => " (the principal needs the ACL use_variables)",
        Error::Rejected { status: 429, .. } => " (raise the masters' --state_quota)",
        _ => "",
    };
    anyhow::Error::new(error).context(format!("cannot use the state service{remedy}"))
}
