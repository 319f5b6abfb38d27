//! Polls for a condition, with a timeout.

use crate::harness::interrupt;
use anyhow::{Result, bail, ensure};
use std::time::{Duration, Instant};

/// Timeout for every wait. Consul needs longest, to store a large table.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls until `condition` is true, and returns when that was. An error counts as false.
pub(super) async fn wait_until(
    what: &str,
    interval: Duration,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result<Instant> {
    let start = Instant::now();
    loop {
        let outcome = condition().await;
        if let Ok(true) = outcome {
            return Ok(Instant::now());
        }
        ensure!(!interrupt::is_requested(), "interrupted");
        if start.elapsed() > WAIT_TIMEOUT {
            let cause = outcome.err().map(|it| format!(": {it:#}"));
            bail!("timed out waiting for {what}{}", cause.unwrap_or_default());
        }
        tokio::time::sleep(interval).await;
    }
}

/// Like [`wait_until`], for a wait whose duration is not measured.
pub(super) async fn wait_for(
    what: &str,
    condition: impl AsyncFnMut() -> Result<bool>,
) -> Result<()> {
    wait_until(what, Duration::from_millis(20), condition)
        .await
        .map(drop)
}
