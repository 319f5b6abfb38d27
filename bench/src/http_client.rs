//! Minimal HTTP client for the control requests that a benchmark sends to masters outside its
//! workload.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{collections::BTreeMap, net::SocketAddr};
use tepui_test_support::http;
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
    let request = json_request(address, method, path, body);
    stream.write_all(&request).await?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    let response = http::read_response(&mut bytes.as_slice(), &request)?
        .with_context(|| format!("{address} sent no response to {path}"))?;
    Ok((response.status, response.text()))
}

/// Serializes the only request of a connection.
pub(crate) fn json_request(address: SocketAddr, method: &str, path: &str, body: &str) -> Vec<u8> {
    let headers = [
        ("Connection", "close"),
        ("Authorization", crate::teams::AUTHORIZATION),
        ("Accept", "application/json"),
        ("Content-Type", "application/json"),
        ("Content-Length", &body.len().to_string()),
    ];
    (http::request_head(&address.to_string(), method, path, &headers) + body).into_bytes()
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
