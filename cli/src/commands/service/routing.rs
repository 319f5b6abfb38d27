//! What the load balancers report about services.

use super::client::MarathonClient;
use crate::output;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};

/// The scheduler asks the masters, and no command should stall on this extra while none leads.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The balancers of one service, and why they have disabled routes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Routing {
    #[serde(skip_serializing)]
    name: String,
    /// The service's address on its virtual networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
    /// Only those whose table is current.
    pub(super) balancers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) stale_balancers: Vec<String>,
    #[serde(skip_serializing)]
    pub(crate) balancer_addresses: Vec<String>,
    pub(super) route_errors: Vec<String>,
}

/// Fetches the routing of at least these services, by service ID. The result is empty if the
/// scheduler or the masters have no endpoint table, as Marathon and earlier releases do not.
pub(crate) async fn fetch(client: &MarathonClient, ids: &[&str]) -> BTreeMap<String, Routing> {
    let mut routing = BTreeMap::new();
    let lookup = async {
        if ids.len() > 1
            && let Some(all) = fetch_table(client, None).await
        {
            routing = all;
            return;
        }
        // A team's members may not read the whole table.
        for id in ids {
            let Some(one) = fetch_table(client, Some(id)).await else {
                return;
            };
            routing.extend(one);
        }
    };
    let _ = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    routing
}

async fn fetch_table(
    client: &MarathonClient,
    id: Option<&str>,
) -> Option<BTreeMap<String, Routing>> {
    let query = Vec::from_iter(id.map(|it| ("service", it)));
    let request = client.request("GET", "/tepui/v1/endpoints", &query, &Value::Null);
    let table = request.await.ok()?;
    let services = Vec::<Routing>::deserialize(&table["services"]).unwrap_or_default();
    let services = services.into_iter().map(|mut it| {
        it.balancers
            .retain(|name| !it.stale_balancers.contains(name));
        (it.name.clone(), it)
    });
    Some(services.collect())
}

impl Routing {
    /// Adds the fields `address`, `balancers` and `route_errors` to an app.
    pub(super) fn add_to(&self, app: &mut Value) {
        if let Some(address) = &self.address {
            app["address"] = address.as_str().into();
        }
        app["balancers"] = self.balancers.as_slice().into();
        app["route_errors"] = self.route_errors.as_slice().into();
    }

    /// Prints the route errors, or else the balancers, to standard error.
    pub(super) fn print(&self) {
        if !self.balancers.is_empty() && self.route_errors.is_empty() {
            let balancers = output::sanitize(&self.balancers.join(", "));
            eprintln!("{}: balanced by {balancers}", self.name);
        }
        if !self.stale_balancers.is_empty() {
            let balancers = output::sanitize(&self.stale_balancers.join(", "));
            eprintln!(
                "{}: warning: stale endpoint table at {balancers}",
                self.name
            );
        }
        print_errors(&self.name, &self.route_errors);
    }
}

/// Prints a service's route errors to standard error.
pub(super) fn print_errors(service: &str, errors: &[String]) {
    for error in errors {
        let line = format!("{service}: warning: route disabled: {error}");
        eprintln!("{}", output::sanitize(&line));
    }
}
