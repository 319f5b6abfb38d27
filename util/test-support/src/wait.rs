//! Waits for a condition, with a timeout.

use anyhow::{Result, bail};
use std::time::{Duration, Instant};

/// Polls `condition` until it returns a value.
///
/// # Errors
/// If `timeout` expires. The error includes that of the last attempt, if any.
pub fn wait_for<T>(
    description: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let result = condition();
        if let Ok(Some(value)) = result {
            return Ok(value);
        }
        if started.elapsed() > timeout {
            return match result {
                Err(error) => Err(error.context(format!("timed out waiting for {description}"))),
                _ => bail!("timed out waiting for {description}"),
            };
        }
        // Poll interval.
        std::thread::park_timeout(Duration::from_millis(10));
    }
}
