//! The output of an attached session: follows the container's log files until it has exited.

use super::{CHUNK_BYTES, SessionOutput};
use crate::{
    blocking_io::run_blocking_with_timeout,
    containerizer::ContainerHandle,
    output::OutputStream,
    output_interleaved::{InterleavedOutput, OutputCursor, STREAMS},
    readers::OutputReaders,
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// First and longest delay before files that have not grown are read again. Input resets the delay,
/// so that its echo is prompt.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(40)];

/// Interval at which the reader's lease is renewed; well within its duration.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// Bytes read from the files at a time.
const BATCH_BYTES: usize = 8 * CHUNK_BYTES;

/// A reader of one container's output.
pub(crate) struct Follower {
    pub container: Arc<ContainerHandle>,
    pub cursor: OutputCursor,
    /// Whether to end lines with CRLF, for a terminal that does not do so itself.
    pub adds_carriage_returns: bool,
    /// Changes whenever the container is sent input.
    pub activity: watch::Receiver<()>,
    pub output: mpsc::Sender<SessionOutput>,
}

impl Follower {
    /// Sends the output until the container has exited or the client has gone. Holds a lease
    /// meanwhile, so that unread output is not rotated away.
    pub async fn run(mut self, readers: &OutputReaders) {
        let id = self.container.spec.container_id.clone();
        let name = format!("attach-{}", uuid::Uuid::new_v4());
        let advance = |cursor: OutputCursor| {
            for stream in STREAMS {
                readers.advance(&id, &name, stream, cursor[stream as usize]);
            }
        };
        advance(self.cursor);
        let renew = async {
            loop {
                for stream in STREAMS {
                    readers.renew(&id, &name, stream, 0);
                }
                tokio::time::sleep(RENEWAL_INTERVAL).await;
            }
        };
        let output = self.output.clone();
        tokio::select! {
            copied = self.copy(advance) => {
                if let Err(error) = copied {
                    tracing::warn!(container = id, error, "failed to read the container's output");
                }
            }
            () = output.closed() => {}
            () = renew => {}
        }
        readers.disconnect(&id, &name);
    }

    async fn copy(&mut self, advance: impl Fn(OutputCursor)) -> Result<(), String> {
        let mut interval = POLL_INTERVAL_RANGE[0];
        loop {
            // Only a read that starts after the exit is sure to see all output.
            let exit = self.container.exit();
            if self.copy_batch().await? {
                advance(self.cursor);
                interval = POLL_INTERVAL_RANGE[0];
            } else if let Some(exit) = exit {
                let _ = self.output.send(SessionOutput::Exited(exit)).await;
                return Ok(());
            } else {
                interval = tokio::select! {
                    () = tokio::time::sleep(interval) => (interval * 2).min(POLL_INTERVAL_RANGE[1]),
                    Ok(()) = self.activity.changed() => POLL_INTERVAL_RANGE[0],
                };
            }
        }
    }

    /// Sends the next output. Returns whether there was any.
    async fn copy_batch(&mut self) -> Result<bool, String> {
        let (sandbox, before) = (self.container.spec.sandbox.clone(), self.cursor);
        let read = move || {
            let files = InterleavedOutput::open(&sandbox, &STREAMS);
            let chunks = files.read(before, files.end(), BATCH_BYTES);
            (files.skip_rotated(before), chunks)
        };
        let (start, chunks) = run_blocking_with_timeout(read).await?;
        self.cursor = start;
        let skipped = (start[0] - before[0]) + (start[1] - before[1]);
        if skipped > 0 {
            let notice = format!("[{skipped} bytes of output were deleted by log rotation]\r\n");
            let _ = self.output.send(SessionOutput::Stderr(notice.into())).await;
        }
        for chunk in chunks.map_err(|it| it.to_string())? {
            self.cursor[chunk.stream as usize] += chunk.data.len() as u64;
            for part in chunk.data.chunks(CHUNK_BYTES) {
                let data = if self.adds_carriage_returns {
                    Vec::from_iter(part.split(|it| *it == b'\n'))
                        .join(&b"\r\n"[..])
                        .into()
                } else {
                    Bytes::copy_from_slice(part)
                };
                let message = match chunk.stream {
                    OutputStream::Stdout => SessionOutput::Stdout(data),
                    OutputStream::Stderr => SessionOutput::Stderr(data),
                };
                let _ = self.output.send(message).await;
            }
        }
        Ok(self.cursor != before)
    }
}
