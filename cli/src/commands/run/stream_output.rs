//! The output of a task, copied while it runs.

use crate::sandbox::{self, LinePrefixer, LogDestination, LogStream, StartPosition, TaskLogReader};
use anyhow::Result;
use tokio::{sync::mpsc, task::JoinHandle};

/// What was copied of a task's output.
#[derive(Debug, Default)]
pub(super) struct CopiedOutput {
    /// Only where it is not written at once.
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// Bytes that were gone before they could be read.
    pub(super) lost: u64,
}

/// The copying of both streams.
pub(super) struct OutputStreamer {
    copy: JoinHandle<[(LogDestination, u64); 2]>,
    _reader_guard: sandbox::AttachGuard,
}

const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];

impl OutputStreamer {
    /// `prefix` comes before each line where several tasks write; `failed` is told what cannot be copied.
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

    /// Waits until everything is copied.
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

/// Copies both to their ends. The answer is where they went, and how many bytes were lost.
async fn copy_streams(
    source: &TaskLogReader,
    mut to: [LogDestination; 2],
    interleave: bool,
    error_sender: &mpsc::Sender<anyhow::Error>,
) -> [(LogDestination, u64); 2] {
    let copied = match interleave {
        true => match source.copy_interleaved(true, &mut to).await {
            Ok(lost) => lost.map(Ok),
            Err(error) => [Err(error), Ok(0)],
        },
        false => {
            let [stdout, stderr] = &mut to;
            let stdout = source.copy(LogStream::Stdout, StartPosition::Start, true, stdout);
            let stderr = source.copy(LogStream::Stderr, StartPosition::Start, true, stderr);
            tokio::join!(stdout, stderr).into()
        }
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
