//! Protocol detection on a new connection: TLS or plaintext, HTTP/2 or HTTP/1, or a custom preamble
//! that identifies the connection's purpose.

use crate::security::tls::ListenerTls;
use bytes::{Buf, BytesMut};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;

/// The HTTP/2 connection preface.
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS handshake. No HTTP request starts with it.
const TLS_HANDSHAKE_BYTE: u8 = 22;

/// A bidirectional byte stream.
pub(crate) trait AsyncStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> AsyncStream for T {}

/// A connection whose protocol has been detected, ready for its first request.
pub(crate) struct DetectedConnection {
    pub(crate) io: Box<dyn AsyncStream>,
    pub(crate) is_http2: bool,
    /// The connection is encrypted, or the port allows plaintext.
    pub(crate) meets_tls_policy: bool,
    /// Common name of the client certificate.
    pub(crate) principal: Option<String>,
}

/// Detects the protocol from the client's first bytes, performing the TLS handshake if needed.
/// Returns `None` if the client closes the connection first.
///
/// # Errors
/// An I/O error occurred, or one side rejected the other's certificate.
pub(crate) async fn detect_protocol(
    mut socket: TcpStream,
    tls: Option<&ListenerTls>,
) -> io::Result<Option<DetectedConnection>> {
    let Some(prefix) = read_prefix(&mut socket, HTTP2_PREFACE).await? else {
        return Ok(None);
    };
    let is_plaintext = prefix.first() != Some(&TLS_HANDSHAKE_BYTE);
    let is_http2 = prefix.starts_with(HTTP2_PREFACE);
    let socket = PrefixedStream {
        prefix,
        inner: socket,
    };
    let Some(tls) = tls.filter(|_| !is_plaintext) else {
        return Ok(Some(DetectedConnection {
            io: Box::new(socket),
            is_http2,
            meets_tls_policy: tls.is_none_or(|it| it.allows_plaintext),
            principal: None,
        }));
    };
    let mut stream = TlsAcceptor::from(tls.config.current())
        .accept(socket)
        .await?;
    let peer_certs = stream.get_ref().1.peer_certificates();
    let principal = peer_certs.and_then(|it| tepui_tls::common_name(it.first()?));
    let prefix = read_prefix(&mut stream, HTTP2_PREFACE).await?;
    Ok(prefix.map(|prefix| DetectedConnection {
        is_http2: prefix.starts_with(HTTP2_PREFACE),
        io: Box::new(PrefixedStream {
            prefix,
            inner: stream,
        }),
        meets_tls_policy: true,
        principal,
    }))
}

/// Reads until it is known whether the stream starts with `expected`. Returns the bytes read, which
/// can be replayed with [`PrefixedStream`], or `None` at end of stream.
///
/// # Errors
/// Reading from the stream failed.
pub async fn read_prefix(
    io: &mut (impl AsyncRead + Unpin),
    expected: &[u8],
) -> io::Result<Option<BytesMut>> {
    let mut prefix = BytesMut::with_capacity(expected.len());
    loop {
        if io.read_buf(&mut prefix).await? == 0 {
            return Ok(None);
        }
        if prefix.len() >= expected.len() || !expected.starts_with(&prefix) {
            return Ok(Some(prefix));
        }
    }
}

/// A stream that replays already consumed bytes before reading from the underlying stream.
#[derive(Debug)]
pub struct PrefixedStream<T> {
    /// The bytes to replay.
    pub prefix: BytesMut,
    /// The underlying stream.
    pub inner: T,
}

impl<T: AsyncRead + Unpin> AsyncRead for PrefixedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.inner).poll_read(context, buffer);
        }
        let length = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix[..length]);
        self.prefix.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
