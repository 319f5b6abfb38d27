//! What a connection begins with: TLS or clear text, HTTP/2 or an older HTTP, or a word that says what it is
//! for.

use crate::tls::Tls;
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

/// How every connection of HTTP/2 begins.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a connection that speaks TLS, and of none that speaks HTTP.
const HANDSHAKE: u8 = 22;

/// Bytes both ways.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection on which a request is about to come.
pub(crate) struct Opened {
    pub(crate) io: Box<dyn Io>,
    pub(crate) is_http2: bool,
    /// It is encrypted, or need not be.
    pub(crate) is_safe: bool,
    /// Whom the client's certificate names.
    pub(crate) principal: Option<String>,
}

/// Waits until the client has said in which language it goes on; `None` when it says no more.
///
/// # Errors
/// The connection broke, or one end does not accept the other's certificate.
pub(crate) async fn open(mut socket: TcpStream, tls: Option<&Tls>) -> io::Result<Option<Opened>> {
    let Some(start) = beginning(&mut socket, PREFACE).await? else {
        return Ok(None);
    };
    let is_clear = start.first() != Some(&HANDSHAKE);
    let is_http2 = start.starts_with(PREFACE);
    let socket = Begun {
        start,
        rest: socket,
    };
    let Some(tls) = tls.filter(|_| !is_clear) else {
        return Ok(Some(Opened {
            io: Box::new(socket),
            is_http2,
            is_safe: tls.is_none_or(|it| it.takes_clear_text),
            principal: None,
        }));
    };
    let mut stream = TlsAcceptor::from(tls.settings.now()).accept(socket).await?;
    let shown = stream.get_ref().1.peer_certificates();
    let principal = shown.and_then(|it| tepui_tls::common_name(it.first()?));
    let start = beginning(&mut stream, PREFACE).await?;
    Ok(start.map(|start| Opened {
        is_http2: start.starts_with(PREFACE),
        io: Box::new(Begun {
            start,
            rest: stream,
        }),
        is_safe: true,
        principal,
    }))
}

/// Reads until it is clear whether a connection begins with `word`; `None` when the other end says no
/// more. What was read belongs into [`Begun`].
///
/// # Errors
/// The connection broke.
pub async fn beginning(
    io: &mut (impl AsyncRead + Unpin),
    word: &[u8],
) -> io::Result<Option<BytesMut>> {
    let mut start = BytesMut::with_capacity(word.len());
    loop {
        if io.read_buf(&mut start).await? == 0 {
            return Ok(None);
        }
        if start.len() >= word.len() || !word.starts_with(&start) {
            return Ok(Some(start));
        }
    }
}

/// A stream whose first bytes were read already.
#[derive(Debug)]
pub struct Begun<T> {
    /// Those bytes.
    pub start: BytesMut,
    /// Where the others come from.
    pub rest: T,
}

impl<T: AsyncRead + Unpin> AsyncRead for Begun<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.start.is_empty() {
            return Pin::new(&mut self.rest).poll_read(context, buffer);
        }
        let length = self.start.len().min(buffer.remaining());
        buffer.put_slice(&self.start[..length]);
        self.start.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Begun<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.rest.is_write_vectored()
    }
}
