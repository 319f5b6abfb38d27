//! The byte stream of an HTTP/1 connection.
//!
//! A connection may stay idle indefinitely, because Mesos clients keep their connections open and
//! treat a closed one as the loss of the master. Once a client starts a request, it must complete
//! the headers in time
//! ([`ConnectionTracker::close_timed_out`](crate::http::connection_limits::ConnectionTracker::close_timed_out)).
//!
//! A client may also pipeline requests and exit without reading the responses. Its requests are
//! still handled if the responses are [optional](crate::http::respond::optional).

use crate::http::connection_limits::ConnectionSlot;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Wraps an HTTP/1 connection and reports incoming data to its slot, which starts the header
/// timeout.
pub(crate) struct Http1Io<T> {
    io: T,
    slot: Arc<ConnectionSlot>,
    /// The end of the input, until it is reported.
    end: Option<io::Result<()>>,
}

impl<T> Http1Io<T> {
    pub(crate) fn new(io: T, slot: Arc<ConnectionSlot>) -> Http1Io<T> {
        Http1Io {
            io,
            slot,
            end: None,
        }
    }

    /// Replaces a write error with `written` if the client does not need the response.
    fn ignore_if_optional<R>(
        &self,
        result: Poll<io::Result<R>>,
        written: R,
    ) -> Poll<io::Result<R>> {
        match result {
            Poll::Ready(Err(_)) if self.slot.is_response_optional() => Poll::Ready(Ok(written)),
            result => result,
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Http1Io<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(end) = self.end.take() {
            return Poll::Ready(end);
        }
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.io).poll_read(context, buffer));
        if result.is_ok() && buffer.filled().len() > before {
            self.slot.note_data_received();
            return Poll::Ready(result);
        }
        // hyper closes the connection at the end of the input. Report it one poll later, so that
        // the handler of the last request has started.
        self.end = Some(result);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Http1Io<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(context, buffer);
        self.ignore_if_optional(result, buffer.len())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(context);
        self.ignore_if_optional(result, ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(context, buffers);
        self.ignore_if_optional(result, buffers.iter().map(|it| it.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
