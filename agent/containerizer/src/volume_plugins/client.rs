//! A client for the Docker volume plugin protocol: JSON over HTTP, on a Unix socket or TCP.

use super::request::VolumeRequest;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Timeout of one call. Creating or attaching a cloud disk can take minutes.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a call keeps the next one waiting. rclone deadlocks under concurrent mounts, so calls
/// take turns. A slow one, such as the attachment of a cloud disk, lets the others pass.
const MAX_TURN: Duration = Duration::from_secs(3);

static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PluginError {
    /// The plugin reported an error, so the call had no effect.
    #[error("{0}")]
    Refused(String),
    /// The plugin is missing or gave no usable answer. The call may have had an effect.
    #[error("{0}")]
    Unavailable(String),
}

/// The fields of all responses.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Reply {
    #[serde(alias = "err")]
    err: Option<String>,
    #[serde(alias = "mountpoint")]
    mountpoint: Option<String>,
    #[serde(alias = "volume")]
    volume: Option<Value>,
}

/// A connection to one plugin.
pub(super) struct Plugin {
    client: reqwest::Client,
    base_url: String,
}

impl Plugin {
    /// Finds a plugin as the Docker engine does: by its socket, or by a `.spec` or `.json` file
    /// with its address.
    pub fn find(dirs: &[PathBuf], driver: &str) -> Result<Plugin, PluginError> {
        let address = find_address(dirs, driver).map_err(PluginError::Unavailable)?;
        let builder = reqwest::Client::builder().no_proxy().timeout(CALL_TIMEOUT);
        let builder = builder.redirect(reqwest::redirect::Policy::none());
        let (builder, base_url) = match address.split_once("://") {
            Some(("unix", path)) => (builder.unix_socket(path), "http://plugin".to_owned()),
            Some(("tcp" | "http", host)) => (builder, format!("http://{host}")),
            _ => {
                return Err(PluginError::Unavailable(format!(
                    "the plugin's address is {address:?}: expected unix://PATH or tcp://HOST:PORT"
                )));
            }
        };
        tepui_tls::install_crypto();
        let client = builder.tls_certs_only([]).build().map_err(unavailable)?;
        Ok(Plugin { client, base_url })
    }

    /// Creates the volume with the request's options, unless it exists.
    pub async fn ensure_volume(&self, request: &VolumeRequest) -> Result<(), PluginError> {
        self.call("Plugin.Activate", json!({})).await?;
        let volume = json!({ "Name": request.name });
        let exists = async || {
            let reply = self.call("VolumeDriver.Get", volume.clone()).await?;
            // Some plugins report no error for an unknown volume.
            let missing = || PluginError::Refused("VolumeDriver.Get: no such volume".to_owned());
            reply.volume.map(drop).ok_or_else(missing)
        };
        match exists().await {
            Err(PluginError::Refused(_)) if request.may_create => {}
            other => return other,
        }
        let create = json!({ "Name": request.name, "Opts": request.options });
        match self.call("VolumeDriver.Create", create).await {
            // Another task may have created it meanwhile.
            Err(error) => exists().await.map_err(|_| error),
            Ok(_) => Ok(()),
        }
    }

    /// Mounts a volume and returns its directory on the host.
    pub async fn mount(&self, name: &str, id: &str) -> Result<String, PluginError> {
        let request = json!({ "Name": name, "ID": id });
        let path = self.call("VolumeDriver.Mount", request).await?.mountpoint;
        match path.unwrap_or_default() {
            path if path.starts_with('/') => Ok(path),
            path => Err(PluginError::Unavailable(format!(
                "the plugin returned the mount point {path:?}: expected an absolute path"
            ))),
        }
    }

    /// Ends the mount with this ID.
    pub async fn unmount(&self, name: &str, id: &str) -> Result<(), PluginError> {
        let request = json!({ "Name": name, "ID": id });
        self.call("VolumeDriver.Unmount", request).await.map(drop)
    }

    async fn call(&self, method: &str, body: Value) -> Result<Reply, PluginError> {
        let request = self.client.post(format!("{}/{method}", self.base_url));
        let request = request.header("accept", MEDIA_TYPE);
        let request = request.header("content-type", MEDIA_TYPE);
        let turn = TURN.lock().await;
        let mut response = std::pin::pin!(request.body(body.to_string()).send());
        let early = tokio::time::timeout(MAX_TURN, &mut response).await;
        drop(turn);
        let response = match early {
            Ok(response) => response,
            Err(_) => response.await,
        };
        let response = response.map_err(unavailable)?;
        let is_success = response.status().is_success();
        let text = response.text().await.map_err(unavailable)?;
        let mut reply: Reply = serde_json::from_str(&text).unwrap_or_default();
        let error = reply.err.take().filter(|it| !it.is_empty());
        match error.or_else(|| (!is_success).then(|| text.trim().to_owned())) {
            Some(error) => Err(PluginError::Refused(format!("{method}: {error}"))),
            None => Ok(reply),
        }
    }
}

fn unavailable(error: reqwest::Error) -> PluginError {
    let cause = tepui_errors::chain(&error);
    PluginError::Unavailable(format!("the plugin does not respond: {cause}"))
}

fn find_address(dirs: &[PathBuf], driver: &str) -> Result<String, String> {
    let files = dirs.iter().flat_map(|dir| [dir.join(driver), dir.clone()]);
    let mut files = files.flat_map(|dir| {
        ["sock", "spec", "json"].map(|extension| dir.join(format!("{driver}.{extension}")))
    });
    let Some(file) = files.find(|it| it.exists()) else {
        let dirs: Vec<_> = dirs.iter().map(|it| it.to_string_lossy()).collect();
        return Err(format!(
            "there is no {driver}.sock, .spec or .json in {}: start the plugin as a service on \
             this agent. A plugin from `docker plugin install` serves only tasks with an image",
            dirs.join(", ")
        ));
    };
    read_address(&file).map_err(|error| format!("{}: {error}", file.display()))
}

fn read_address(file: &Path) -> Result<String, String> {
    let read = || fs::read_to_string(file).map_err(|error| error.to_string());
    match file.extension().and_then(|it| it.to_str()) {
        Some("spec") => Ok(read()?.trim().to_owned()),
        Some("json") => {
            let spec: Value = serde_json::from_str(&read()?).map_err(|it| it.to_string())?;
            if !spec["TLSConfig"].is_null() {
                return Err("TLSConfig is not supported: let the plugin use a Unix socket".into());
            }
            let address = spec["Addr"].as_str().ok_or("Addr is missing")?;
            Ok(address.to_owned())
        }
        _ => Ok(format!("unix://{}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Router, http::Uri};

    #[tokio::test]
    async fn empty_answer_to_get_means_that_the_volume_is_missing() {
        let (sender, mut calls) = tokio::sync::mpsc::channel(8);
        let plugin = Router::new().fallback(async move |uri: Uri| {
            sender.send(uri.path().to_owned()).await.unwrap();
            "null"
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let address = format!("tcp://{}", listener.local_addr().unwrap());
        fs::write(dir.path().join("nfs.spec"), address).unwrap();
        tokio::spawn(axum::serve(listener, plugin).into_future());
        let request = VolumeRequest {
            driver: "nfs".into(),
            name: "share".into(),
            options: Default::default(),
            may_create: true,
            target: super::super::request::Target::Entry(0),
        };
        let plugin = Plugin::find(&[dir.path().to_owned()], "nfs").unwrap();
        plugin.ensure_volume(&request).await.unwrap();
        let calls = Vec::from_iter(std::iter::from_fn(|| calls.try_recv().ok()));
        assert_eq!(
            calls,
            [
                "/Plugin.Activate",
                "/VolumeDriver.Get",
                "/VolumeDriver.Create"
            ]
        );
    }
}
