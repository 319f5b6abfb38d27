//! Client for the Marathon API of `tepui-marathon`.

use super::{definition, withheld};
use crate::{
    Context,
    commands::volume,
    exit_code::FailureKind,
    ids,
    response::WithJson,
    scheduler_client::{SchedulerClient, SchedulerProfile},
};
use anyhow::Result;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Display};
use tepui_marathon::responses::{
    AppJson, AppListJson, AutoscaleStatusJson, DeploymentJson, OrphanJson, OrphanListJson,
    QueueItemJson, QueueJson, SingleAppJson, Version, VersionListJson,
};

/// An app or a pod, with its status.
pub(crate) type Service = WithJson<AppJson<'static>>;
pub(super) type Deployment = WithJson<DeploymentJson<'static>>;
pub(super) type QueueItem = WithJson<QueueItemJson<'static>>;

/// Describes pods in the form of `/v2/apps`. The definition is in `pod`, and each of the `tasks` is
/// an instance with its `containers`.
const PODS_PATH: &str = "/tepui/v1/pods";

pub(crate) const MARATHON_PROFILE: SchedulerProfile = SchedulerProfile {
    workload: "services",
    binary: "tepui-marathon",
    address_flag: "--services",
    saved_address: |context| context.services.as_deref(),
    default_address: "127.0.0.1:8080",
    framework_name: "marathon",
    conflict_hint: Some("use `tepui service apply` to update what exists"),
};

#[derive(Debug, clap::Args)]
pub(crate) struct MarathonAddress {
    /// Address of the service scheduler, `tepui-marathon` (default: reached through the masters)
    #[arg(long, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
    pub services: Option<String>,
}

/// Client for the service scheduler.
pub(crate) struct MarathonClient(SchedulerClient);

impl MarathonClient {
    /// Creates a client for `address` or, by default, for the scheduler that the masters know.
    pub(crate) async fn connect(
        context: &Context,
        address: Option<&str>,
    ) -> Result<MarathonClient> {
        Ok(MarathonClient(
            SchedulerClient::connect(context, &MARATHON_PROFILE, address).await?,
        ))
    }

    /// Looks up a service for a command that accepts other names too. Returns `None` if there is no
    /// such service, or no scheduler to ask.
    ///
    /// # Errors
    /// The name matches several services.
    pub(crate) async fn find_service(
        context: &Context,
        name: &str,
    ) -> Result<Option<(MarathonClient, Service)>> {
        let client = SchedulerClient::find(context, &MARATHON_PROFILE, "TEPUI_SERVICES").await;
        let Some(client) = client.map(MarathonClient) else {
            return Ok(None);
        };
        let Ok(apps) = client.fetch_apps(&[]).await else {
            return Ok(None);
        };
        let id = match resolve_among(&apps, name) {
            Err(error) if is_not_found(&error) => return Ok(None),
            id => id?,
        };
        let app = client.fetch_app_by_id(&id).await?;
        Ok(Some((client, app)))
    }

    /// Returns the command's connection settings, which also lead to the masters.
    pub(crate) fn context(&self) -> &Context {
        self.0.context()
    }

    /// Fetches the scheduler's framework ID and settings, or null if that fails.
    pub(crate) async fn fetch_info(&self) -> Value {
        self.0.get("/v2/info", &[]).await.unwrap_or_default()
    }

    /// Names the volumes that the deletion of these services releases.
    pub(crate) async fn print_released_volumes(&self, ids: &[String]) {
        if ids.is_empty() {
            return;
        }
        let mut apps = self.fetch_apps(&[]).await.unwrap_or_default();
        apps.retain(|it| {
            ids.contains(&it.definition.id) && definition::has_persistent_volumes(&it.json)
        });
        let ids = Vec::from_iter(apps.iter().map(|it| it.id()));
        volume::notice::print(self, &ids, false).await;
    }

    /// Returns the quotas and claims for which the master withholds resources from a waiting service.
    pub(super) async fn fetch_withheld(&self, entry: &QueueItem) -> Vec<String> {
        match self.fetch_info().await["frameworkId"].as_str() {
            Some(framework) => {
                withheld::fetch(self.0.context(), framework, entry.json["role"].as_str()).await
            }
            None => Vec::new(),
        }
    }

    /// Sends arbitrary bytes with PUT.
    pub(crate) async fn put_bytes(&self, path: &str, body: &[u8]) -> Result<()> {
        self.0.put_bytes(path, body).await
    }

    /// Sends a request and converts an error response into a readable error. A write asks
    /// `tepui-marathon` to accept what only Marathon refuses, such as more memory beside a volume.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let mut query = query.to_vec();
        query.extend(matches!(method, "PUT" | "POST").then_some(("relaxed", "true")));
        self.0.request(method, path, &query, body).await
    }

    /// Fetches the apps, and the pods in the same form.
    pub(crate) async fn fetch_apps(&self, query: &[(&str, &str)]) -> Result<Vec<Service>> {
        let get = |path| self.0.get::<AppListJson<Vec<Service>>>(path, query);
        let (apps, pods) = tokio::join!(get("/v2/apps"), get(PODS_PATH));
        let mut apps = apps?.apps;
        match pods {
            // Marathon and earlier releases lack this endpoint.
            Err(error) if is_not_found(&error) => {}
            pods => apps.extend(pods?.apps),
        }
        Ok(apps)
    }

    /// Fetches only the apps.
    pub(crate) async fn fetch_apps_without_pods(
        &self,
        query: &[(&str, &str)],
    ) -> Result<Vec<Service>> {
        let list: AppListJson<Vec<Service>> = self.0.get("/v2/apps", query).await?;
        Ok(list.apps)
    }

    /// Fetches a service without its tasks, by its full ID or a unique suffix of path segments.
    pub(super) async fn resolve(&self, name: &str) -> Result<Service> {
        let apps = self.fetch_apps(&[]).await?;
        let id = resolve_among(&apps, name)?;
        Ok(apps
            .into_iter()
            .find(|app| app.id() == id)
            .unwrap_or_default())
    }

    /// Fetches a service with its tasks, by a name that [`Self::resolve`] accepts.
    pub(crate) async fn fetch_app(&self, name: &str) -> Result<Service> {
        let id = resolve_among(&self.fetch_apps(&[]).await?, name)?;
        self.fetch_app_by_id(&id).await
    }

    /// Fetches a service with its tasks.
    pub(crate) async fn fetch_app_by_id(&self, id: &str) -> Result<Service> {
        let query = [("embed", "app.readiness"), ("embed", "app.images")];
        let get = async |path: String| self.0.get::<SingleAppJson<Service>>(&path, &query).await;
        let response = match get(super::app_path(id)).await {
            Err(error) if is_not_found(&error) => get(format!("{PODS_PATH}{id}")).await,
            response => response,
        }?;
        Ok(response.app)
    }

    /// Like [`Self::fetch_app_by_id`], but returns `None` if there is no such service.
    pub(crate) async fn fetch_app_if_exists(&self, id: &str) -> Result<Option<Service>> {
        match self.fetch_app_by_id(id).await {
            Err(error) if is_not_found(&error) => Ok(None),
            app => app.map(Some),
        }
    }

    /// Fetches one snapshot of at least these services, with their tasks, keyed by ID.
    pub(super) async fn fetch_apps_with_tasks(
        &self,
        ids: &[&str],
    ) -> Result<BTreeMap<String, Service>> {
        let mut prefix = ids.first().copied().unwrap_or_default();
        while !ids.iter().all(|it| it.starts_with(prefix)) {
            prefix = prefix.rsplit_once('/').map_or("", |it| it.0);
        }
        let query = [
            ("id", prefix),
            ("embed", "apps.tasks"),
            ("embed", "apps.deployments"),
            ("embed", "apps.lastTaskFailure"),
            ("embed", "apps.readiness"),
        ];
        let apps = self.fetch_apps(&query).await?.into_iter();
        Ok(apps.map(|app| (app.id().to_owned(), app)).collect())
    }

    /// Fetches the definition that a service had in one version.
    pub(super) async fn fetch_version(
        &self,
        app: &Service,
        version: impl Display,
    ) -> Result<Value> {
        let path = format!("{}/{version}", subresource_path(app, "versions"));
        self.request("GET", &path, &[], &Value::Null).await
    }

    /// Fetches the stored versions of a service, newest first.
    pub(super) async fn fetch_versions(&self, app: &Service) -> Result<Vec<Version>> {
        let path = subresource_path(app, "versions");
        let mut versions: Vec<Version> = if app.is_pod() {
            self.0.get(&path, &[]).await?
        } else {
            self.0.get::<VersionListJson>(&path, &[]).await?.versions
        };
        // Marathon returns versions unordered.
        versions.sort_unstable_by(|a, b| b.cmp(a));
        Ok(versions)
    }

    /// Fetches the deployments in progress, oldest first.
    pub(super) async fn fetch_deployments(&self) -> Result<Vec<Deployment>> {
        let mut deployments: Vec<Deployment> = self.0.get("/v2/deployments", &[]).await?;
        deployments.sort_by_key(|deployment| deployment.version);
        Ok(deployments)
    }

    /// Fetches the instances that the scheduler has no record of.
    pub(crate) async fn fetch_orphans(&self) -> Result<Vec<OrphanJson>> {
        let list: OrphanListJson = self.0.get(super::orphans::ORPHANS_PATH, &[]).await?;
        Ok(list.orphans)
    }

    /// Fetches the launch queue, keyed by service ID.
    pub(super) async fn fetch_launch_queue(&self) -> Result<BTreeMap<String, QueueItem>> {
        let response: QueueJson<Vec<QueueItem>> = self.0.get("/v2/queue", &[]).await?;
        let items = response.queue.into_iter().filter_map(|item| {
            let id = item.pod.as_ref().or(item.app.as_ref())?.id.clone();
            Some((id, item))
        });
        Ok(items.collect())
    }

    /// Fetches the launch queue's entry of a service or, while that waits for it, of its `preDeploy`
    /// command.
    pub(super) async fn fetch_queue_entry(
        &self,
        id: &str,
        is_in_pre_deploy: bool,
    ) -> Result<Option<QueueItem>> {
        if !is_in_pre_deploy {
            return Ok(self.fetch_launch_queue().await?.remove(id));
        }
        let path = format!("/tepui/v1/queue{id}");
        let mut response: QueueJson<Vec<QueueItem>> = self.0.get(&path, &[]).await?;
        Ok(response.queue.pop())
    }

    pub(super) async fn fetch_autoscale_status(
        &self,
        id: &str,
    ) -> Result<WithJson<AutoscaleStatusJson<'static>>> {
        self.0.get(&format!("/tepui/v1/autoscale{id}"), &[]).await
    }
}

/// Returns the path of an app's or a pod's `versions`, `restart` and the like.
pub(super) fn subresource_path(app: &AppJson, name: &str) -> String {
    let id = app.id();
    if app.is_pod() {
        format!("/v2/pods{id}::{name}")
    } else {
        format!("/v2/apps{id}/{name}")
    }
}

pub(super) fn is_not_found(error: &anyhow::Error) -> bool {
    FailureKind::from_error(error) == Some(FailureKind::NotFound)
}

fn resolve_among(apps: &[Service], name: &str) -> Result<String> {
    let paths = apps.iter().map(|app| app.id());
    let absolute = format!("/{}", name.trim_matches('/'));
    if let Some(path) = paths.clone().find(|it| *it == absolute) {
        return Ok(path.to_owned());
    }
    let matches = paths.filter(|it| it.ends_with(&absolute)).collect();
    ids::require_unique("service", "tepui service list", name, matches)
}
