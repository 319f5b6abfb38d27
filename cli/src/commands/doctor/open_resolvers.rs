//! Finds the DNS servers that answer the whole Internet.

use crate::commands::rows;
use anyhow::Result;
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::Value;
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tepui_operator_api::text;
use tepui_service::observability::alert::{Alert, AlertKind};

/// The port of a DNS server's HTTP API.
const API_PORT: u16 = 8123;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a server's `/v1/config` that matters here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    /// A server without `--allow_clients`, or of a release without that flag, has none.
    allow_clients: Option<Vec<String>>,
}

/// Returns the public addresses of masters whose DNS server has no list of clients.
pub(super) async fn find(hosts: &Value) -> Vec<IpAddr> {
    let hosts = rows(hosts, "hosts").iter();
    let masters = hosts.filter(|host| rows(host, "components").contains(&"master".into()));
    let addresses = masters.filter_map(|host| text(host, "address").parse().ok());
    let public = addresses.filter(|address| tepui_dns::is_public_address(*address));
    let checks = public.map(async |address| {
        // A server that refuses this client, or is behind a firewall, is not open.
        let settings = read_settings(address).await.ok()?;
        settings.allow_clients.is_none().then_some(address)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

async fn read_settings(address: IpAddr) -> Result<Settings> {
    let url = format!("http://{}/v1/config", SocketAddr::new(address, API_PORT));
    let client = reqwest::Client::builder().tls_certs_only([]);
    let client = client.no_proxy().timeout(TIMEOUT).build()?;
    let response = client.get(url).send().await?.error_for_status()?;
    Ok(response.json().await?)
}

pub(super) fn finding(address: &IpAddr) -> Alert {
    let problem = format!(
        "the DNS server at the public address {address} answers everyone, so others can use it \
         for attacks and list the cluster's names"
    );
    let remedy = "run `tepui host settings defaults --apply` and `tepui host upgrade`, or start it \
                  with --allow_clients=cluster; upgrade its host first if it runs 0.2.0";
    Alert::warning(AlertKind::Names, problem, remedy)
}
