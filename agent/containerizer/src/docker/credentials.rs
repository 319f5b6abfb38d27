//! Registry credentials, looked up as `docker pull` does: in a `config.json`, or through the
//! credential helpers that it names (`docker-credential-NAME`).
//!
//! A lookup error never fails a pull, since a public image needs no credentials. Lookup errors are
//! reported only if the pull itself fails.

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

/// Key under which `docker login` stores Docker Hub credentials.
const DOCKER_HUB_AUTH_KEY: &str = "https://index.docker.io/v1/";
/// User name by which a helper indicates that the secret is an identity token.
const TOKEN_USERNAME: &str = "<token>";
/// Message that the `docker-credential-helpers` library prints if it has no entry for a registry.
const NOT_FOUND: &str = "credentials not found";
/// Maximum number of bytes read from each output stream of a helper.
const MAX_HELPER_OUTPUT: u64 = 64 << 10;

/// `PATH` for helpers named by a task's config.
const TASK_HELPER_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The content of a Docker `config.json`, and the identity under which its helpers run.
#[derive(Clone, Debug)]
pub(super) struct CredentialSource {
    /// Name of the source in error messages, such as `--docker_config`.
    pub name: &'static str,
    pub content: String,
    /// `None` for the agent's own config.
    pub task: Option<TaskIdentity>,
}

/// Identity of a task that supplied its own `config.json`. Whatever its helpers read from a home
/// directory is used for the task, so they must not run with the agent's privileges.
#[derive(Clone, Debug)]
pub(super) struct TaskIdentity {
    pub user: Option<User>,
}

/// The credential fields of a `config.json`. All are optional.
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

/// Response of a credential helper.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// Returns the first credentials that any source has for `registry`, and the errors encountered
/// before. `timeout` applies to each helper.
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

/// Parses a `config.json`, or a legacy `.dockercfg`, which consists of the `auths` map alone. The
/// error never contains secrets.
fn parse_config(text: &str) -> Result<DockerConfigFile, String> {
    let invalid = "must be a JSON object such as {\"auths\": {\"registry\": {\"auth\": \"...\"}}}";
    // A syntax error has a position and quotes nothing.
    let value: serde_json::Value =
        serde_json::from_str(&tepui_text_file::strip_json_comments(text))
            .map_err(|error| format!("{invalid}: {error}"))?;
    let object = value.as_object().ok_or(invalid)?;
    let is_entry = |it: &serde_json::Value| it.get("auth").is_some_and(|it| it.is_string());
    if !object.is_empty() && object.values().all(is_entry) {
        let auths = serde_json::from_value(value).map_err(|_| invalid)?;
        return Ok(DockerConfigFile {
            auths: Some(auths),
            ..DockerConfigFile::default()
        });
    }
    // Docker has many other keys, so a misspelling is reported only if nothing else is usable.
    let keys = ["auths", "credsStore", "credHelpers"];
    if !keys.iter().any(|it| object.contains_key(*it)) {
        for key in object.keys() {
            if let Some(meant) = tepui_text_file::closest(key, keys) {
                return Err(format!("unknown key {key:?}; did you mean {meant:?}?"));
            }
        }
    }
    serde_json::from_value(value).map_err(|_| invalid.to_owned())
}

/// Returns the key under which credentials for `registry` are stored.
fn server_address(registry: &str) -> &str {
    match registry {
        DOCKER_HUB => DOCKER_HUB_AUTH_KEY,
        other => other,
    }
}

/// Returns the entry for `registry`: an exact key match, or else a URL with the same host.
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
    /// Returns `None` for an entry that only marks a login whose secret is stored by a helper.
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

/// Queries a credential helper. Returns `None` if it has no credentials for `server`.
async fn query_helper(
    helper: &str,
    server: &str,
    task: Option<&TaskIdentity>,
    timeout: Duration,
) -> Result<Option<HelperResponse>, String> {
    // The name becomes part of a program name and must not turn it into a path.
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

/// Runs the credential helper protocol: the server address on stdin, JSON on stdout.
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
            // A helper that ignores its input may already have exited.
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
            // Do not quote the output: it may contain a secret.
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

/// Reads up to [`MAX_HELPER_OUTPUT`] bytes, then closes the pipe, which terminates a helper that
/// writes more.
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
    // Some helpers run programs named by files in the home directory, so use one that no task can
    // write to.
    command
        .env_clear()
        .env("PATH", TASK_HELPER_PATH)
        .env("HOME", "/");
    command.current_dir("/");
    if let Some(user) = &task.user {
        command.gid(user.gid).uid(user.uid).env("USER", &user.name);
    }
    // Prevent privilege escalation through setuid programs.
    let set_no_new_privs = || rustix::thread::set_no_new_privs(true).map_err(io::Error::from);
    // SAFETY: the closure makes one system call, does not allocate and takes no lock.
    unsafe { command.pre_exec(set_no_new_privs) };
}

#[cfg(test)]
#[path = "credentials_tests.rs"]
mod tests;
