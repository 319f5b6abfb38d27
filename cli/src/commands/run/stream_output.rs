//! Streams the output of a task while it runs.

use crate::sandbox::{self, LinePrefixer, LogDestination, LogStream, StartPosition, TaskLogReader};
use anyhow::Result;
use tokio::{sync::mpsc, task::JoinHandle};

/// Result of streaming a task's output.
#[derive(Debug, Default)]
pub(super) struct CopiedOutput {
    /// Captured output. Filled only with `--json`; otherwise the output is written immediately.
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// Number of bytes that were rotated away before they could be read.
    pub(super) lost: u64,
}

/// Background copy of a task's stdout and stderr.
pub(super) struct OutputStreamer {
    copy: JoinHandle<[(LogDestination, u64); 2]>,
    _reader_guard: sandbox::AttachGuard,
}

const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];

impl OutputStreamer {
    /// Starts streaming. `prefix` is prepended to each line when several tasks share the output.
    /// Copy errors are sent to `error_sender`.
    pub(super) fn start(
        source: &TaskLogReader,
        json: bool,
        prefix: Option<String>,
        error_sender: &mpsc::Sender<anyhow::Error>,
    ) -> OutputStreamer {
        let destinations = STREAMS.map(|stream| match &prefix {
            _ if json => LogDestination::Memory(Vec::new()),
            Some(prefix) => LogDestination::Prefixed(stream, LinePrefixer::new(prefix.clone())),
            None => LogDestination::Stdio(stream),
        });
        let interleave = !json && sandbox::stdout_and_stderr_are_same_file();
        let (source_clone, error_sender) = (source.clone(), error_sender.clone());
        OutputStreamer {
            _reader_guard: source.attach(&STREAMS),
            copy: tokio::spawn(async move {
                copy_streams(&source_clone, destinations, interleave, &error_sender).await
            }),
        }
    }

    /// Ends the copy for a task that never existed.
    pub(super) fn abort(self) {
        self.copy.abort();
    }

    /// Waits until both streams have been copied to their end.
    pub(super) async fn finish(self) -> Result<CopiedOutput> {
        let [(stdout, stdout_lost), (stderr, stderr_lost)] = self.copy.await?;
        let into_buffer = |destination| match destination {
            LogDestination::Memory(data) => data,
            LogDestination::Stdio(_) | LogDestination::Prefixed(..) => Vec::new(),
        };
        Ok(CopiedOutput {
            stdout: into_buffer(stdout),
            stderr: into_buffer(stderr),
            lost: stdout_lost + stderr_lost,
        })
    }
}

/// Copies both streams to their end. Returns each stream's destination and number of bytes lost.
async fn copy_streams(
    source: &TaskLogReader,
    mut to: [LogDestination; 2],
    interleave: bool,
    error_sender: &mpsc::Sender<anyhow::Error>,
) -> [(LogDestination, u64); 2] {
    let copied = if interleave {
        match source.copy_interleaved(true, &mut to).await {
            Ok(lost) => lost.map(Ok),
            Err(error) => [Err(error), Ok(0)],
        }
    } else {
        let [stdout, stderr] = &mut to;
        let stdout = source.copy(LogStream::Stdout, StartPosition::Start, true, stdout);
        let stderr = source.copy(LogStream::Stderr, StartPosition::Start, true, stderr);
        tokio::join!(stdout, stderr).into()
    };
    let mut losses = [0; 2];
    for ((to, copied), stream) in to.iter_mut().zip(copied).zip(STREAMS) {
        match copied {
            Ok(lost) => losses[stream as usize] = lost,
            Err(error) => drop(error_sender.send(error).await),
        }
        if let Err(error) = to.finish().await {
            let _ = error_sender.send(error).await;
        }
        sandbox::report_lost(stream, losses[stream as usize]);
    }
    let [stdout, stderr] = to;
    [(stdout, losses[0]), (stderr, losses[1])]
}
