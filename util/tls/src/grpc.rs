//! gRPC channels over plaintext or TLS.

use crate::{Client, stream};
use hyper_util::rt::TokioIo;
use std::io;
use tonic::transport::{Channel, Endpoint};

/// Connects to `endpoint`, whose URL must use the `http:` scheme even with TLS.
///
/// # Errors
/// Fails if the endpoint is unreachable or the TLS handshake fails. The error's source gives the
/// cause.
pub async fn connect(
    endpoint: Endpoint,
    tls: Option<&Client>,
) -> Result<Channel, tonic::transport::Error> {
    connect_boxed(endpoint, tls).await
}

/// Boxed so that the HTTP/2 client is compiled here, and not in every crate that connects.
#[inline(never)]
fn connect_boxed<'a>(
    endpoint: Endpoint,
    tls: Option<&'a Client>,
) -> std::pin::Pin<Box<dyn Future<Output = Result<Channel, tonic::transport::Error>> + Send + 'a>> {
    Box::pin(async move {
        match tls {
            None => endpoint.connect().await,
            Some(tls) => {
                let tls = tls.clone();
                let connector = tower::service_fn(move |uri| dial(tls.clone(), uri));
                endpoint.connect_with_connector(connector).await
            }
        }
    })
}

async fn dial(tls: Client, uri: tonic::transport::Uri) -> io::Result<TokioIo<Box<dyn stream::Io>>> {
    let address = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80));
    stream::connect(address, Some(&tls), &["h2"])
        .await
        .map(TokioIo::new)
}
