//! Raw client byte streams over plaintext or TLS.

use crate::{Client, Error, is_clear_text};
use rustls::pki_types::ServerName;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Connects to a host, which may be an IPv6 address in brackets. With TLS, offers the ALPN
/// `protocols`.
///
/// # Errors
/// Fails if the host is unreachable or the TLS handshake fails.
pub async fn connect(
    (host, port): (&str, u16),
    tls: Option<&Client>,
    protocols: &[&str],
) -> io::Result<Box<dyn Io>> {
    let host = host.trim_matches(['[', ']']);
    let socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    let Some(tls) = tls else {
        return Ok(Box::new(socket));
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let config = tls.settings(protocols).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(name, socket).await;
    let stream = stream.map_err(|error| {
        if is_clear_text(&error) {
            io::Error::other(Error::ClearText)
        } else {
            error
        }
    })?;
    Ok(Box::new(stream))
}
