//! Client for the Marathon API of `tepui-marathon`.

use crate::{
    Context, ids,
    scheduler_client::{SchedulerClient, SchedulerProfile},
};
use anyhow::Result;
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{list, text};

const MARATHON_PROFILE: SchedulerProfile = SchedulerProfile {
    workload: "services",
    binary: "tepui-marathon",
    address_flag: "--services",
    default_address: "127.0.0.1:8080",
    framework_name: "marathon",
    conflict_hint: Some("use --update to modify the existing service"),
};
/// Interval between checks whether a deployment has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Client for the service scheduler.
pub(super) struct MarathonClient(SchedulerClient);

impl MarathonClient {
    /// Creates a client for `address` or, by default, for the web UI URL that the framework
    /// advertises.
    pub(super) async fn connect(
        context: &Context,
        address: Option<&str>,
    ) -> Result<MarathonClient> {
        Ok(MarathonClient(
            SchedulerClient::connect(context, &MARATHON_PROFILE, address).await?,
        ))
    }

    /// Sends a request and converts an error response into a readable error.
    pub(super) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        self.0.request(method, path, query, body).await
    }

    /// Resolves a full service ID, or a unique suffix of path segments, to the service ID.
    pub(super) async fn resolve_id(&self, name: &str) -> Result<String> {
        let apps = self.request("GET", "/v2/apps", &[], &Value::Null).await?;
        let apps = list(apps, "apps")?;
        let paths = apps.iter().map(|it| text(it, "id"));
        let absolute = format!("/{}", name.trim_matches('/'));
        if let Some(path) = paths.clone().find(|it| *it == absolute) {
            return Ok(path.to_owned());
        }
        let matches = paths.filter(|it| it.ends_with(&absolute)).collect();
        ids::require_unique("service", "tepui service list", name, matches)
    }

    /// Fetches a service with its tasks.
    pub(super) async fn fetch_app(&self, name: &str) -> Result<Value> {
        let path = super::app_path(&self.resolve_id(name).await?);
        Ok(self.request("GET", &path, &[], &Value::Null).await?["app"].take())
    }

    /// Fetches the stored versions of a service, newest first.
    pub(super) async fn fetch_versions(&self, id: &str) -> Result<Vec<String>> {
        let path = format!("{}/versions", super::app_path(id));
        let versions = list(
            self.request("GET", &path, &[], &Value::Null).await?,
            "versions",
        )?;
        let versions = versions.iter().filter_map(Value::as_str);
        let mut versions: Vec<String> = versions.map(str::to_owned).collect();
        // Marathon returns versions unordered.
        versions.sort_unstable_by(|a, b| b.cmp(a));
        Ok(versions)
    }

    /// Waits until a deployment has finished.
    pub(super) async fn wait_for_deployment(&self, id: &str) -> Result<()> {
        loop {
            let deployments = self
                .request("GET", "/v2/deployments", &[], &Value::Null)
                .await?;
            let mut deployments = deployments.as_array().into_iter().flatten();
            if !deployments.any(|it| it["id"] == id) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
