//! The way to `tepui-marathon`.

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
/// Between two looks whether a deployment has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Who answers for services.
pub(super) struct MarathonClient(SchedulerClient);

impl MarathonClient {
    /// At `named`, or where the framework says that people find it.
    pub(super) async fn connect(
        context: &Context,
        address: Option<&str>,
    ) -> Result<MarathonClient> {
        Ok(MarathonClient(
            SchedulerClient::connect(context, &MARATHON_PROFILE, address).await?,
        ))
    }

    /// Asks, and reads the reason of a refusal.
    pub(super) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        self.0.request(method, path, query, body).await
    }

    /// The path of a service that was named in full, or by an end that no other has.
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

    /// A service with its tasks.
    pub(super) async fn fetch_app(&self, name: &str) -> Result<Value> {
        let path = super::app_path(&self.resolve_id(name).await?);
        Ok(self.request("GET", &path, &[], &Value::Null).await?["app"].take())
    }

    /// All that is known of a service's past, newest first.
    pub(super) async fn fetch_versions(&self, id: &str) -> Result<Vec<String>> {
        let path = format!("{}/versions", super::app_path(id));
        let versions = list(
            self.request("GET", &path, &[], &Value::Null).await?,
            "versions",
        )?;
        let versions = versions.iter().filter_map(Value::as_str);
        let mut versions: Vec<String> = versions.map(str::to_owned).collect();
        // Marathon itself has them in no order.
        versions.sort_unstable_by(|a, b| b.cmp(a));
        Ok(versions)
    }

    /// Waits until a deployment has ended.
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
