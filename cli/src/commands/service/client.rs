//! The way to `tepui-marathon`.

use crate::{
    Context, ids,
    scheduler_client::{Profile, Scheduler},
};
use anyhow::Result;
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{list, text};

const SERVICES: Profile = Profile {
    what: "services",
    binary: "tepui-marathon",
    option: "--services",
    near: "127.0.0.1:8080",
    name: "marathon",
    conflict: Some("--update changes what is there"),
};
/// Between two looks whether a deployment has ended.
const LOOK: Duration = Duration::from_millis(300);

/// Who answers for services.
pub(super) struct Way(Scheduler);

impl Way {
    /// At `named`, or where the framework says that people find it.
    pub(super) async fn find(context: &Context, named: Option<&str>) -> Result<Way> {
        Ok(Way(Scheduler::find(context, &SERVICES, named).await?))
    }

    /// Asks, and reads the reason of a refusal.
    pub(super) async fn ask(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        self.0.ask(method, path, query, body).await
    }

    /// The path of a service that was named in full, or by an end that no other has.
    pub(super) async fn id(&self, named: &str) -> Result<String> {
        let apps = self.ask("GET", "/v2/apps", &[], &Value::Null).await?;
        let apps = list(apps, "apps")?;
        let paths = apps.iter().map(|it| text(it, "id"));
        let whole = format!("/{}", named.trim_matches('/'));
        if let Some(path) = paths.clone().find(|it| *it == whole) {
            return Ok(path.to_owned());
        }
        let found = paths.filter(|it| it.ends_with(&whole)).collect();
        ids::only("service", "tepui service list", named, found)
    }

    /// A service with its tasks.
    pub(super) async fn app(&self, named: &str) -> Result<Value> {
        let path = super::app(&self.id(named).await?);
        Ok(self.ask("GET", &path, &[], &Value::Null).await?["app"].take())
    }

    /// All that is known of a service's past, newest first.
    pub(super) async fn versions(&self, id: &str) -> Result<Vec<String>> {
        let path = format!("{}/versions", super::app(id));
        let versions = list(self.ask("GET", &path, &[], &Value::Null).await?, "versions")?;
        let versions = versions.iter().filter_map(Value::as_str);
        let mut versions: Vec<String> = versions.map(str::to_owned).collect();
        // Marathon itself has them in no order.
        versions.sort_unstable_by(|one, other| other.cmp(one));
        Ok(versions)
    }

    /// Waits until a deployment has ended.
    pub(super) async fn wait(&self, id: &str) -> Result<()> {
        loop {
            let deployments = self
                .ask("GET", "/v2/deployments", &[], &Value::Null)
                .await?;
            let mut deployments = deployments.as_array().into_iter().flatten();
            if !deployments.any(|it| it["id"] == id) {
                return Ok(());
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}
