//! Credentials for registries, found where `docker pull` would find them: in a `config.json`, or
//! with the programs that it names (`docker-credential-NAME`).
//!
//! Nothing here ends a pull. A public image needs no credentials, whatever is wrong with those
//! that are there; so what went wrong is told only if the registry then refuses.

use super::pull::DOCKER_HUB;
use crate::users::User;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bollard::auth::DockerCredentials;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    io,
    process::{Output, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::Command,
};

/// What `docker login` calls Docker Hub.
const DOCKER_HUB_AUTH_KEY: &str = "https://index.docker.io/v1/";
/// A helper's name for "the secret is a token".
const TOKEN_USERNAME: &str = "<token>";
/// What a helper prints when it has nothing for a registry, by the protocol's own library.
const NOT_FOUND: &str = "credentials not found";
/// Bytes that a helper may say.
const MAX_HELPER_OUTPUT: u64 = 64 << 10;

/// Where helpers of tasks are looked for.
const TASK_HELPER_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The content of a Docker `config.json`, and in whose name its helpers run.
#[derive(Clone, Debug)]
pub(super) struct CredentialSource {
    /// What it is, for people: `--docker_config`.
    pub name: &'static str,
    pub content: String,
    /// `None` for one of the agent's own.
    pub task: Option<TaskIdentity>,
}

/// A task that brought a `config.json` of its own. What helpers read at home is the task's as
/// well, so they must not run with the agent's rights.
#[derive(Clone, Debug)]
pub(super) struct TaskIdentity {
    pub user: Option<User>,
}

/// The part of a `config.json` that is about credentials. All of it may be missing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfigFile {
    auths: Option<BTreeMap<String, AuthEntry>>,
    creds_store: Option<String>,
    cred_helpers: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct AuthEntry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
}

/// A helper's answer.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// The first credentials for a registry that any source has, and what went wrong on the way.
/// `limit` is the time of one helper.
pub(super) async fn find_credentials(
    sources: &[CredentialSource],
    registry: &str,
    timeout: Duration,
) -> (Option<DockerCredentials>, Vec<String>) {
    let mut errors = Vec::new();
    for source in sources {
        let name = source.name;
        let file = match parse_config(&source.content) {
            Ok(file) => file,
            Err(error) => {
                errors.push(format!("{name}: {error}"));
                continue;
            }
        };
        let helpers = file.cred_helpers.as_ref();
        let helper = helpers.and_then(|entries| find_registry_entry(entries, registry));
        if let Some(helper) = helper.map(|it| it.1).or(file.creds_store.as_ref())
            && !helper.is_empty()
        {
            match query_helper(
                helper,
                server_address(registry),
                source.task.as_ref(),
                timeout,
            )
            .await
            {
                Ok(None) => {}
                Ok(Some(response)) => return (Some(response.into_credentials(registry)), errors),
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }
        let entry = file.auths.as_ref();
        match entry.and_then(|entries| find_registry_entry(entries, registry)) {
            None => {}
            Some((key, auth)) => match auth.to_credentials(registry) {
                Ok(None) => {}
                Ok(found) => return (found, errors),
                Err(error) => errors.push(format!("{name}: auths[{key}]{error}")),
            },
        }
    }
    (None, errors)
}

/// Reads a `config.json`, or the older `.dockercfg`, which is the map of its `auths` alone.
/// Secrets are never part of the message.
fn parse_config(text: &str) -> Result<DockerConfigFile, &'static str> {
    let invalid = "must be a JSON object such as {\"auths\": {\"registry\": {\"auth\": \"...\"}}}";
    let value: serde_json::Value = serde_json::from_str(text).map_err(|_| invalid)?;
    let object = value.as_object().ok_or(invalid)?;
    let is_entry = |it: &serde_json::Value| it.get("auth").is_some_and(|it| it.is_string());
    if !object.is_empty() && object.values().all(is_entry) {
        let auths = serde_json::from_value(value).map_err(|_| invalid)?;
        return Ok(DockerConfigFile {
            auths: Some(auths),
            ..DockerConfigFile::default()
        });
    }
    serde_json::from_value(value).map_err(|_| invalid)
}

/// How a registry is called where credentials are kept.
fn server_address(registry: &str) -> &str {
    match registry {
        DOCKER_HUB => DOCKER_HUB_AUTH_KEY,
        other => other,
    }
}

/// The entry for a registry: under its very name, else under a URL of its host.
fn find_registry_entry<'a, T>(
    entries: &'a BTreeMap<String, T>,
    registry: &str,
) -> Option<(&'a String, &'a T)> {
    let host = |key: &str| {
        let key = key.split_once("://").map_or(key, |it| it.1);
        key.split('/').next().unwrap_or_default().to_owned()
    };
    let matches_registry = |key: &str| match registry {
        DOCKER_HUB => matches!(
            host(key).as_str(),
            "index.docker.io" | "docker.io" | "registry-1.docker.io"
        ),
        other => host(key) == other,
    };
    let exact = entries.get_key_value(server_address(registry));
    exact.or_else(|| entries.iter().find(|(key, _)| matches_registry(key)))
}

impl AuthEntry {
    /// `None` for an entry that only says that somebody has logged in: a helper has the secret.
    fn to_credentials(&self, registry: &str) -> Result<Option<DockerCredentials>, &'static str> {
        let (mut username, mut password) = (self.username.clone(), self.password.clone());
        if let Some(encoded) = self.auth.as_ref().filter(|it| !it.is_empty()) {
            let decoded = STANDARD.decode(encoded).ok();
            let decoded = decoded.and_then(|it| String::from_utf8(it).ok());
            let (user, secret) = decoded
                .as_ref()
                .and_then(|it| it.split_once(':'))
                .ok_or(".auth must be base64 of user:password")?;
            username = Some(user.to_owned());
            password = Some(secret.trim_end_matches('\0').to_owned());
        }
        let is_set = |it: &Option<String>| it.as_ref().is_some_and(|it| !it.is_empty());
        let has_credentials = [&username, &self.identitytoken, &self.registrytoken];
        let has_credentials = has_credentials.into_iter().any(is_set);
        Ok(has_credentials.then(|| DockerCredentials {
            username,
            password,
            identitytoken: self.identitytoken.clone(),
            registrytoken: self.registrytoken.clone(),
            serveraddress: Some(server_address(registry).to_owned()),
            ..DockerCredentials::default()
        }))
    }
}

impl HelperResponse {
    fn into_credentials(self, registry: &str) -> DockerCredentials {
        let serveraddress = Some(server_address(registry).to_owned());
        if self.username == TOKEN_USERNAME {
            return DockerCredentials {
                identitytoken: Some(self.secret),
                serveraddress,
                ..DockerCredentials::default()
            };
        }
        DockerCredentials {
            username: Some(self.username),
            password: Some(self.secret),
            serveraddress,
            ..DockerCredentials::default()
        }
    }
}

/// Asks a helper; `None` when it knows nothing of the server.
async fn query_helper(
    helper: &str,
    server: &str,
    task: Option<&TaskIdentity>,
    timeout: Duration,
) -> Result<Option<HelperResponse>, String> {
    // It becomes a part of a program's name, and must not become a path.
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
    if !helper.chars().all(is_allowed) {
        return Err(format!("invalid credential helper name {helper:?}"));
    }
    let program = format!("docker-credential-{helper}");
    let mut command = Command::new(&program);
    command.arg("get").kill_on_drop(true);
    if let Some(task) = task {
        drop_privileges(&mut command, task);
    }
    run_helper(&program, command, server, timeout).await
}

/// The protocol: the server on standard input, JSON on standard output.
async fn run_helper(
    program: &str,
    mut command: Command,
    server: &str,
    timeout: Duration,
) -> Result<Option<HelperResponse>, String> {
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let exchange = async {
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // One that needs no question may have ended already.
            let _ = stdin.write_all(server.as_bytes()).await;
        }
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let (stdout, stderr, status) =
            tokio::try_join!(read_limited(stdout), read_limited(stderr), child.wait())?;
        Ok::<_, io::Error>(Output {
            status,
            stdout,
            stderr,
        })
    };
    let output = match tokio::time::timeout(timeout, exchange).await {
        Err(_) => return Err(format!("{program} timed out after {} s", timeout.as_secs())),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("{program} is not installed on this agent"));
        }
        Ok(Err(error)) => return Err(format!("{program}: {error}")),
        Ok(Ok(output)) => output,
    };
    if output.status.success() {
        return match serde_json::from_slice(&output.stdout) {
            Ok(response) => Ok(Some(response)),
            // The text may hold a secret.
            Err(_) => Err(format!(
                "{program} did not return JSON with Username and Secret"
            )),
        };
    }
    let message = [output.stdout, output.stderr].concat();
    let message = String::from_utf8_lossy(&message);
    if message.contains(NOT_FOUND) {
        return Ok(None);
    }
    let line = message.lines().next().unwrap_or_default();
    Err(format!("{program}: {}: {line}", output.status))
}

/// What a helper says, as far as any has to. It ends when it writes more.
async fn read_limited(stream: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream
            .take(MAX_HELPER_OUTPUT)
            .read_to_end(&mut bytes)
            .await?;
    }
    Ok(bytes)
}

fn drop_privileges(command: &mut Command, task: &TaskIdentity) {
    // Some helpers run programs that files at home name. No task writes there.
    command
        .env_clear()
        .env("PATH", TASK_HELPER_PATH)
        .env("HOME", "/");
    command.current_dir("/");
    if let Some(user) = &task.user {
        command.gid(user.gid).uid(user.uid).env("USER", &user.name);
    }
    // No program makes its caller root.
    let set_no_new_privs = || rustix::thread::set_no_new_privs(true).map_err(io::Error::from);
    // SAFETY: one system call, which allocates nothing and takes no lock.
    unsafe { command.pre_exec(set_no_new_privs) };
}

#[cfg(test)]
#[path = "credentials_tests.rs"]
mod tests;
