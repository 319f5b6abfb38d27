//! Connects a thread that reads or writes with a body that streams. Each waits for the other.

use bytes::{Buf as _, Bytes};
use futures_util::{Stream, StreamExt as _, stream};
use std::{
    io::{self, BufWriter, Read, Write},
    pin::pin,
};
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;
const QUEUED_WRITES: usize = 32;
/// Few, because the chunks of a stream may be large.
const QUEUED_READS: usize = 2;

/// The end of [`writer`] for the thread. It fails once the stream has been dropped.
#[derive(Debug)]
pub struct PipeWriter(mpsc::Sender<Bytes>);

/// Returns a writer, which must be flushed, and the stream of what it writes.
pub fn writer() -> (
    BufWriter<PipeWriter>,
    impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) {
    let (sender, mut chunks) = mpsc::channel(QUEUED_WRITES);
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    (
        BufWriter::with_capacity(CHUNK_BYTES, PipeWriter(sender)),
        chunks.map(Ok),
    )
}

impl Write for PipeWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(data));
        sent.map_err(|_| io::Error::other("the copy was canceled"))?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The end of [`reader`] for the thread.
#[derive(Debug)]
pub struct PipeReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    rest: Bytes,
}

/// Returns a reader of `chunks`, and the future that feeds it. The reader ends if that is dropped.
pub fn reader(
    chunks: impl Stream<Item = io::Result<Bytes>>,
) -> (PipeReader, impl Future<Output = ()>) {
    let (sender, receiver) = mpsc::channel(QUEUED_READS);
    let feed = async move {
        let mut chunks = pin!(chunks.take_until(sender.closed()));
        while let Some(chunk) = chunks.next().await {
            let _ = sender.send(chunk).await;
        }
    };
    let reader = PipeReader {
        chunks: receiver,
        rest: Bytes::new(),
    };
    (reader, feed)
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.rest = chunk?,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
