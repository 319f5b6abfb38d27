//! Finds out whether endpoints still accept connections.

use futures_util::{StreamExt as _, stream};
use std::{future::ready, net::SocketAddr, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Usually one of the first few answers, and the others are spared.
const FIRST_BATCH: usize = 4;
const MAX_CONCURRENT: usize = 64;

/// Returns whether any of the addresses accepts a TCP connection.
pub async fn any_answers(addresses: &[SocketAddr]) -> bool {
    let (first, rest) = addresses.split_at(FIRST_BATCH.min(addresses.len()));
    for batch in [first, rest] {
        let results = stream::iter(batch.to_vec()).map(answers);
        if results.buffer_unordered(MAX_CONCURRENT).any(ready).await {
            return true;
        }
    }
    false
}

async fn answers(address: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        // A connection to a free local port can be given that port as its own.
        Ok(Ok(stream)) => stream.local_addr().is_ok_and(|it| it != address),
        _ => false,
    }
}
