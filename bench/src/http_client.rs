//! Minimal HTTP client for the control requests that a benchmark sends to masters outside its
//! workload.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{collections::BTreeMap, net::SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Sends one request and returns the status code and body of the response.
pub(crate) async fn send_request(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\nAccept: application/json\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .with_context(|| format!("{address} sent a truncated response to {path}"))?;
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    let status = status
        .with_context(|| format!("{address} sent an invalid response to {path}: {head:?}"))?;
    Ok((status, body.to_owned()))
}

/// Returns the master's metrics snapshot, keyed by metric name.
pub(crate) async fn fetch_metrics(address: SocketAddr) -> Result<BTreeMap<String, f64>> {
    let (status, body) = send_request(address, "GET", "/metrics/snapshot", "").await?;
    if status != 200 {
        bail!("{address} returned status {status} for /metrics/snapshot: {body}");
    }
    Ok(serde_json::from_str(&body)?)
}

/// Returns the highest Raft term among the masters. It increases with each leader change.
pub(crate) async fn fetch_raft_term(masters: &[SocketAddr]) -> Result<u64> {
    let mut max_term = 0;
    for address in masters {
        let metrics = fetch_metrics(*address).await?;
        max_term = max_term.max(metrics.get("tepui/raft/term").copied().unwrap_or(0.0) as u64);
    }
    Ok(max_term)
}

/// Returns whether the master at `address` is the leader or knows the leader.
pub(crate) async fn knows_leader(address: SocketAddr) -> Result<bool> {
    Ok(send_request(address, "GET", "/redirect", "").await?.0 == 307)
}

/// Returns the index of the leader in `masters`.
pub(crate) async fn find_leader(masters: &[SocketAddr]) -> Result<usize> {
    for (index, address) in masters.iter().enumerate() {
        if fetch_metrics(*address).await?.get("master/elected") == Some(&1.0) {
            return Ok(index);
        }
    }
    bail!("no master is the leader")
}

/// Transfers leadership to any other master and waits for the transfer to complete.
pub(crate) async fn transfer_leadership(leader: SocketAddr) -> Result<Value> {
    let path = "/tepui/v1/masters/transfer";
    let (status, body) = send_request(leader, "POST", path, "{}").await?;
    if status != 200 {
        bail!("leadership transfer failed with status {status}: {body}");
    }
    Ok(serde_json::from_str(&body)?)
}
