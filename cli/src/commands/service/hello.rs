//! The demo service of `tepui local --demo`. Each instance serves a page that identifies it.

use super::client::MarathonClient;
use crate::{Context, exit_code::FailureKind, output::try_println};
use anyhow::{Context as _, Result, bail};
use axum::{Router, response::Html, routing::get};
use serde_json::json;
use std::{
    net::{Ipv4Addr, SocketAddr},
    process::ExitCode,
    time::{Duration, Instant},
};
use tepui_operator_api::Api;
use tokio::net::TcpListener;

const SERVICE_ID: &str = "/hello";
const INSTANCES: u32 = 2;
/// Timeout from creating the service until all instances are healthy.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout from then until the load balancer serves it.
const ROUTED_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs one instance: serves the page on loopback until the process is killed.
pub(crate) async fn serve() -> Result<ExitCode> {
    let env_var = |name: &str| std::env::var(name).unwrap_or_default();
    let port = env_var("PORT0")
        .parse::<u16>()
        .context(FailureKind::Usage.with_message(
            "PORT0 is not set to a valid port; run this command as a service (see `tepui service \
             create`)",
        ))?;
    let (task, version) = (env_var("MESOS_TASK_ID"), env_var("MARATHON_APP_VERSION"));
    let page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><title>Hello</title>\n<h1>Hello</h1>\n<p>This is \
         {task} on port {port}, app version {version}.</p></html>\n"
    );
    let router = Router::new().fallback(get(move || async { Html(page) }));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    axum::serve(listener, router).await?;
    Ok(ExitCode::SUCCESS)
}

/// Creates the demo service and prints the URL of each instance. Returns the service's URL at
/// `balancer`, once a request to it has succeeded.
pub(crate) async fn run(
    context: &Context,
    scheduler_address: SocketAddr,
    balancer: Option<SocketAddr>,
) -> Result<Option<String>> {
    try_println!("==> creating a web service with {INSTANCES} instances");
    let started = Instant::now();
    let client = MarathonClient::connect(context, Some(&scheduler_address.to_string())).await?;
    let program = std::env::current_exe()?;
    let app = json!({
        "id": SERVICE_ID,
        "args": [program, "hello"],
        "instances": INSTANCES,
        "cpus": 0.1,
        "mem": 32,
        "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "127.0.0.1,localhost"},
        "healthChecks": [{
            "protocol": "MESOS_HTTP",
            "portIndex": 0,
            "intervalSeconds": 2,
            "delaySeconds": 0,
        }],
    });
    client.request("POST", "/v2/apps", &[], &app).await?;
    let app = loop {
        let app = client.fetch_app(SERVICE_ID).await?;
        if app.counts().tasks_healthy == INSTANCES {
            break app;
        }
        if started.elapsed() > HEALTHY_TIMEOUT {
            let failure = app
                .last_task_failure
                .as_ref()
                .map(|failure| &*failure.message);
            bail!(
                "timed out waiting for the demo service to become healthy: {}",
                failure.unwrap_or("no task failure was reported")
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    for task in app.tasks() {
        let port = task.ports.first().copied().unwrap_or_default();
        try_println!("    http://127.0.0.1:{port}  {}", task.id);
    }
    let seconds = started.elapsed().as_secs_f64();
    try_println!(
        "==> healthy after {seconds:.1} s; add an instance with `tepui service scale hello 3`"
    );
    let Some(balancer) = balancer else {
        return Ok(None);
    };
    let api = Api::new([balancer.to_string()])?;
    let healthy_at = Instant::now();
    while healthy_at.elapsed() < ROUTED_TIMEOUT {
        let response = api.read("/", &[], "text/html", ROUTED_TIMEOUT).await;
        if response.is_ok_and(|it| it.status().is_success()) {
            return Ok(Some(format!("http://{balancer}/")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    try_println!("    the load balancer does not serve it; see `tepui service show hello`");
    Ok(None)
}

/// Prints the service's URL and, if the cluster keeps running, how to see that it stays valid.
pub(crate) fn print_url(master: &str, url: &str, keeps_running: bool) -> Result<()> {
    if !keeps_running {
        try_println!("==> the web service answered at {url}");
        return Ok(());
    }
    try_println!("==> the web service keeps one URL while it is scaled and upgraded; try:");
    try_println!("    while sleep 0.2; do curl -sS {url} | tail -n 1; done");
    try_println!("    tepui --master={master} service scale hello 4 --wait");
    try_println!("    tepui --master={master} service restart hello --wait");
    try_println!("==> open {url}");
    Ok(())
}
