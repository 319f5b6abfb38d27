//! The output of a task, copied while it runs.

use crate::sandbox::{self, From, Lines, Source, Stream, To};
use anyhow::Result;
use tokio::{sync::mpsc, task::JoinHandle};

/// What was copied of a task's output.
#[derive(Debug, Default)]
pub(super) struct Copied {
    /// Only where it is not written at once.
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// Bytes that were gone before they could be read.
    pub(super) lost: u64,
}

/// The copying of both streams.
pub(super) struct Output {
    copy: JoinHandle<[(To, u64); 2]>,
    _held: sandbox::Held,
}

const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

impl Output {
    /// `prefix` comes before each line where several tasks write; `failed` is told what cannot be copied.
    pub(super) fn start(
        source: &Source,
        json: bool,
        prefix: Option<String>,
        failed: &mpsc::Sender<anyhow::Error>,
    ) -> Output {
        let to = STREAMS.map(|stream| match &prefix {
            _ if json => To::Memory(Vec::new()),
            Some(prefix) => To::Lines(stream, Lines::new(prefix.clone())),
            None => To::Own(stream),
        });
        let in_order = !json && sandbox::go_to_one_place();
        let (own, failed) = (source.clone(), failed.clone());
        Output {
            _held: source.hold(&STREAMS),
            copy: tokio::spawn(async move { copy(&own, to, in_order, &failed).await }),
        }
    }

    /// Waits until everything is copied.
    pub(super) async fn finish(self) -> Result<Copied> {
        let [(stdout, lost), (stderr, more)] = self.copy.await?;
        let memory = |to| match to {
            To::Memory(data) => data,
            To::Own(_) | To::Lines(..) => Vec::new(),
        };
        Ok(Copied {
            stdout: memory(stdout),
            stderr: memory(stderr),
            lost: lost + more,
        })
    }
}

/// Copies both to their ends. The answer is where they went, and how many bytes were lost.
async fn copy(
    source: &Source,
    mut to: [To; 2],
    in_order: bool,
    failed: &mpsc::Sender<anyhow::Error>,
) -> [(To, u64); 2] {
    let copied = match in_order {
        true => match source.copy_both(true, &mut to).await {
            Ok(lost) => lost.map(Ok),
            Err(error) => [Err(error), Ok(0)],
        },
        false => {
            let [stdout, stderr] = &mut to;
            let stdout = source.copy(Stream::Stdout, From::Start, true, stdout);
            let stderr = source.copy(Stream::Stderr, From::Start, true, stderr);
            tokio::join!(stdout, stderr).into()
        }
    };
    let mut losses = [0; 2];
    for ((to, copied), stream) in to.iter_mut().zip(copied).zip(STREAMS) {
        match copied {
            Ok(lost) => losses[stream as usize] = lost,
            Err(error) => drop(failed.send(error).await),
        }
        if let Err(error) = to.finish().await {
            let _ = failed.send(error).await;
        }
        sandbox::tell_lost(stream, losses[stream as usize]);
    }
    let [stdout, stderr] = to;
    [(stdout, losses[0]), (stderr, losses[1])]
}
