//! A client of `tepui-marathon` for the workloads that deploy apps.

use crate::cluster::ServerProcess;
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::StreamExt as _;
use reqwest::{Method, header};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Timeout for every wait for `tepui-marathon`.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns an HTTP client for a scheduler, which sends the token if there is one.
pub(super) fn token_client(token: Option<&str>) -> Result<reqwest::Client> {
    tepui_tls::install_crypto();
    let mut headers = header::HeaderMap::new();
    if let Some(token) = token {
        headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse()?);
    }
    let builder = reqwest::Client::builder().default_headers(headers);
    Ok(builder.tcp_nodelay(true).tls_certs_only([]).build()?)
}

/// HTTP client for one `tepui-marathon` process.
pub(super) struct MarathonBenchClient {
    http: reqwest::Client,
    url: String,
}

impl MarathonBenchClient {
    pub(super) fn for_process(process: &ServerProcess) -> Result<MarathonBenchClient> {
        MarathonBenchClient::with_token(process, None)
    }

    pub(super) fn with_token(
        process: &ServerProcess,
        token: Option<&str>,
    ) -> Result<MarathonBenchClient> {
        let http = token_client(token)?;
        let url = format!("http://{}", process.address);
        Ok(MarathonBenchClient { http, url })
    }

    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<bytes::Bytes> {
        let mut request = self.http.request(method, format!("{}{path}", self.url));
        if !body.is_null() {
            let content_type = (header::CONTENT_TYPE, "application/json");
            request = request
                .header(content_type.0, content_type.1)
                .body(body.to_string());
        }
        let response = request.send().await?;
        let status = response.status();
        let bytes = response.bytes().await?;
        let body_text = || String::from_utf8_lossy(&bytes).into_owned();
        ensure!(status.is_success(), "{path}: {status}: {}", body_text());
        Ok(bytes)
    }

    pub(super) async fn wait_for_leader(&self) -> Result<()> {
        let start = Instant::now();
        while self
            .request(Method::GET, "/v2/leader", &Value::Null)
            .await
            .is_err()
        {
            ensure!(
                start.elapsed() < WAIT_TIMEOUT,
                "timed out waiting for tepui-marathon to elect a leader"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    pub(super) async fn wait_for_deployments(&self) -> Result<()> {
        let start = Instant::now();
        while self
            .request(Method::GET, "/v2/deployments", &Value::Null)
            .await?
            != "[]"
        {
            ensure!(
                start.elapsed() < WAIT_TIMEOUT,
                "timed out waiting for deployments to finish"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    pub(super) async fn subscribe_events(&self) -> Result<MarathonEventStream> {
        let request = self.http.get(format!("{}/v2/events", self.url));
        let request = request.header(header::ACCEPT, "text/event-stream");
        let response = request.send().await?.error_for_status()?;
        Ok(MarathonEventStream(response))
    }
}

/// The server-sent event stream of `/v2/events`.
pub(super) struct MarathonEventStream(reqwest::Response);

impl MarathonEventStream {
    /// Reads until `tasks` tasks have reached TASK_RUNNING. Returns the number of events read.
    pub(super) async fn wait_for_running(self, tasks: u64) -> Result<u64> {
        let mut stream = self.0.bytes_stream();
        let (mut count, mut running, mut buffer) = (0, 0, Vec::new());
        while running < tasks {
            let next = tokio::time::timeout(WAIT_TIMEOUT, stream.next()).await;
            let Some(bytes) = next.context("timed out waiting for an event from tepui-marathon")?
            else {
                bail!("the event stream ended with {running} of {tasks} tasks running");
            };
            buffer.extend_from_slice(&bytes?);
            let Some(end) = buffer.iter().rposition(|it| *it == b'\n') else {
                continue;
            };
            let partial_line = buffer.split_off(end + 1);
            for line in buffer.split(|it| *it == b'\n') {
                count += u64::from(line.starts_with(b"event:"));
                running += u64::from(contains_bytes(line, br#""TASK_RUNNING""#));
            }
            buffer = partial_line;
        }
        Ok(count)
    }
}

fn contains_bytes(line: &[u8], needle: &[u8]) -> bool {
    line.windows(needle.len()).any(|it| it == needle)
}
