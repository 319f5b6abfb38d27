//! Serves DNS over TCP, and accepts the connections of the HTTP API.

use crate::{
    clients::{ClientFilter, Protocol},
    message::{self, Transport},
    responder::Responder,
};
use std::{collections::VecDeque, convert::Infallible, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

/// The connections on each port. Two ports and the forwarder stay within 1,024 open files.
const MAX_CONNECTIONS: usize = 256;
/// Further connections on each port, of clients that are only told that they may not ask.
const MAX_REFUSED_CONNECTIONS: usize = 16;
/// The time that a client has to send a request, and to take a DNS response.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the client of a connection may ask.
#[derive(Clone, Copy)]
pub(crate) enum Admission {
    Allowed,
    Refused,
}

/// Serves each connection in a task. At the limit, the oldest one is closed, so that idle clients
/// cannot lock others out. Refused clients have their own limit, and displace only each other.
pub(crate) async fn accept<F>(
    listener: TcpListener,
    clients: &ClientFilter,
    protocol: Protocol,
    serve: impl Fn(TcpStream, Admission) -> F,
) -> Infallible
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    let (mut allowed, mut refused) = (VecDeque::<AbortHandle>::new(), VecDeque::new());
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            // The process may be out of file descriptors.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        let (admission, open, limit) = if clients.admit(client.ip(), protocol) {
            (Admission::Allowed, &mut allowed, MAX_CONNECTIONS)
        } else {
            (Admission::Refused, &mut refused, MAX_REFUSED_CONNECTIONS)
        };
        open.retain(|task| !task.is_finished());
        if open.len() >= limit {
            open.drain(..1).for_each(|task| task.abort());
        }
        let _ = stream.set_nodelay(true);
        open.push_back(tasks.spawn(serve(stream, admission)));
    }
}

/// Serves DNS on a port.
pub(crate) async fn serve_dns(listener: TcpListener, responder: Arc<dyn Responder>) -> Infallible {
    let serve = |stream, admission| answer_queries(stream, admission, responder.clone());
    accept(listener, responder.clients(), Protocol::Tcp, serve).await
}

/// Answers the queries of one connection in their order.
async fn answer_queries(
    mut stream: TcpStream,
    admission: Admission,
    responder: Arc<dyn Responder>,
) -> io::Result<()> {
    loop {
        let query = timeout(CLIENT_TIMEOUT, read_message(&mut stream)).await??;
        let mut response = Vec::new();
        match admission {
            Admission::Refused => message::refuse(&query, Transport::Tcp, &mut response),
            Admission::Allowed => {
                if let Some(forward) = responder.handle(&query, Transport::Tcp, &mut response) {
                    response = forward.resolve().await;
                }
            }
        }
        if response.is_empty() {
            return Ok(());
        }
        timeout(CLIENT_TIMEOUT, write_message(&mut stream, &response)).await??;
    }
}

pub(crate) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let size = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&size.to_be_bytes(), message].concat())
        .await
}
