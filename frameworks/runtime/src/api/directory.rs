//! A scheduler process's copy of the masters' directory of teams, with which it authenticates and
//! authorizes the clients of its own port and of the gateway.

use crate::{SchedulerHandle, SendScheduler, api::gateway::leading_master_first};
use http::StatusCode;
use std::{sync::Arc, time::Duration};
use tepui_operator_api::Api;
use tepui_service::{
    auth::{BasicAuthenticator, teams::Directory},
    http::listener::ShutdownSignal,
    reload::Reloadable,
    security::teams::COPY_PATH,
};
use tokio::sync::watch;

/// The masters respond within 10 seconds, even without a change.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay after a failure doubles, within these limits.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The version of the copy, or `None` while it is not known whether teams are on.
pub(crate) type CopyVersion = watch::Receiver<Option<u64>>;

/// Keeps the copy current.
pub(crate) struct DirectoryFollower<S: SendScheduler> {
    pub(crate) handle: SchedulerHandle<S>,
    pub(crate) cluster: Api,
    pub(crate) accounts: Reloadable<BasicAuthenticator>,
    pub(crate) version: watch::Sender<Option<u64>>,
}

impl<S: SendScheduler> DirectoryFollower<S> {
    /// Runs until `stop` is triggered.
    pub(crate) async fn run(self, stop: ShutdownSignal) {
        let mut subscriptions = self.handle.watch_framework_id();
        let (mut delay, mut is_copy_current) = (MIN_RETRY_DELAY, false);
        loop {
            let follow = async {
                let held = self.version.borrow().filter(|_| is_copy_current);
                match self.fetch(held).await {
                    Some(()) => (delay, is_copy_current) = (MIN_RETRY_DELAY, true),
                    None => {
                        is_copy_current = false;
                        tokio::time::sleep(delay).await;
                        delay = (delay * 2).min(MAX_RETRY_DELAY);
                    }
                }
            };
            tokio::select! {
                () = follow => {}
                // A new subscription can mean a new leading master, with other `--operators`. The
                // old one may hang.
                Ok(()) = subscriptions.changed() => is_copy_current = false,
                () = stop.stopped() => return,
            }
        }
    }

    /// Waits for a version other than `held`, and installs it. Returns `None` after a failure, which
    /// leaves the last copy in force.
    async fn fetch(&self, held: Option<u64>) -> Option<()> {
        let cluster = leading_master_first(&self.cluster, &self.handle);
        let held = held.map(|it| it.to_string());
        let query = Vec::from_iter(held.iter().map(|it| ("version", it.as_str())));
        let response = cluster.read(COPY_PATH, &query, "application/json", REQUEST_TIMEOUT);
        let response = response.await.ok()?;
        match response.status() {
            StatusCode::NO_CONTENT => {}
            StatusCode::OK => match serde_json::from_slice(&response.bytes().await.ok()?) {
                Ok(directory) => self.install(directory),
                Err(error) => return self.lock_out(&error.to_string()),
            },
            StatusCode::FORBIDDEN => return self.lock_out(response.text().await.ok()?.trim()),
            // A master of an earlier release, which teams cannot be on with.
            StatusCode::NOT_FOUND if self.version.borrow().is_none() => {
                self.install(Directory::default());
                return None;
            }
            _ => return None,
        }
        Some(())
    }

    fn install(&self, directory: Directory) {
        let (version, directory) = (directory.version, Arc::new(directory));
        // In this order, the state machine knows the team of every client that is admitted.
        self.handle.set_directory(directory.clone());
        (self.accounts).update(|accounts| accounts.with_directory(directory));
        self.version.send_replace(Some(version));
    }

    /// Admits no client, because teams are on and their grants are not available.
    fn lock_out(&self, reason: &str) -> Option<()> {
        if **self.accounts.current().directory() != Directory::locked() {
            tracing::error!(
                reason,
                "cannot get the teams' grants, so no client is admitted"
            );
            self.install(Directory::locked());
        }
        None
    }
}
