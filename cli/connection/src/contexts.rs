//! Contexts: named cluster connections, saved in `~/.config/tepui/config.toml`.
//!
//! ```toml
//! current = "blue"
//!
//! [context.blue]
//! masters = "10.0.0.1:5050,10.0.0.2:5050"
//! principal = "ops"
//! secret_command = "pass show tepui/blue"
//! ca_file = "/etc/tepui/ca.pem"
//! confirm = true
//! ```

use crate::exit_code::FailureKind;
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use toml_edit::{DocumentMut, Item, Table, value};

/// Timeout for `secret_command`, long enough for the user to enter a password.
const SECRET_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// One context in the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedContext {
    /// Master addresses, in the format of `--master`.
    pub masters: String,
    /// The default of `--services`.
    pub services: Option<String>,
    /// The default of `--jobs`.
    pub jobs: Option<String>,
    /// Principal to authenticate as.
    pub principal: Option<String>,
    /// Shell command that prints the principal's secret.
    pub secret_command: Option<String>,
    /// The default of `--tls_ca_file`.
    pub ca_file: Option<PathBuf>,
    /// The default of `--tls_cert_file`.
    pub cert_file: Option<PathBuf>,
    /// The default of `--tls_key_file`.
    pub key_file: Option<PathBuf>,
    /// Whether every change to the cluster requires confirmation.
    #[serde(default)]
    pub confirm: bool,
}

/// Contents of the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContextsFile {
    /// Name of the default context.
    pub current: Option<String>,
    /// The contexts by name.
    #[serde(default, rename = "context")]
    pub all: BTreeMap<String, SavedContext>,
}

/// Returns the path of the configuration file, or `None` if neither `XDG_CONFIG_HOME` nor `HOME` is
/// set.
pub fn config_path() -> Option<PathBuf> {
    let non_empty_var = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty());
    let dir = non_empty_var("XDG_CONFIG_HOME").map(PathBuf::from);
    let dir = dir.or_else(|| Some(PathBuf::from(non_empty_var("HOME")?).join(".config")))?;
    Some(dir.join("tepui/config.toml"))
}

fn read_config_text() -> Result<String> {
    let Some(path) = config_path() else {
        return Ok(String::new());
    };
    match tepui_text_file::read(&path) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error)
            .context(FailureKind::Usage.with_message(format!("cannot read {}", path.display()))),
    }
}

/// Loads the configuration file. A missing file is treated as empty.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn load() -> Result<ContextsFile> {
    let parsed = toml_edit::de::from_str(&read_config_text()?);
    parsed.with_context(|| {
        let path = config_path().unwrap_or_default();
        FailureKind::Usage.with_message(format!("invalid configuration file {}", path.display()))
    })
}

impl ContextsFile {
    /// Returns the requested context or, by default, the current one if it is set.
    ///
    /// # Errors
    /// No context has that name.
    pub fn select(mut self, requested: Option<&str>) -> Result<Option<SavedContext>> {
        let Some(name) = requested.or(self.current.as_deref()) else {
            return Ok(None);
        };
        let names: Vec<&str> = self.all.keys().map(String::as_str).collect();
        let message = if names.is_empty() {
            format!("unknown context {name:?}; create it with `tepui context add`")
        } else {
            format!(
                "unknown context {name:?}; available contexts: {}",
                names.join(", ")
            )
        };
        let name = name.to_owned();
        let context = self.all.remove(&name);
        context
            .map(Some)
            .ok_or_else(|| FailureKind::Usage.error(message))
    }
}

impl SavedContext {
    /// Returns a copy that works in any directory.
    fn with_absolute_paths(&self) -> Result<SavedContext> {
        let absolute = |path: &Path| {
            std::path::absolute(path).with_context(|| format!("cannot locate {}", path.display()))
        };
        let mut saved = self.clone();
        for file in [
            &mut saved.ca_file,
            &mut saved.cert_file,
            &mut saved.key_file,
        ] {
            // An empty environment variable counts as unset.
            let given = file.as_deref().filter(|path| !path.as_os_str().is_empty());
            *file = given.map(absolute).transpose()?;
        }
        if let Some(path) = self.masters.trim().strip_prefix("file://") {
            saved.masters = format!("file://{}", absolute(path.as_ref())?.display());
        }
        Ok(saved)
    }

    /// Runs `secret_command`, if set, and returns its output.
    ///
    /// # Errors
    /// The command fails, times out or prints nothing.
    pub(crate) async fn run_secret_command(&self) -> Result<Option<String>> {
        let Some(command) = &self.secret_command else {
            return Ok(None);
        };
        let mut shell = tokio::process::Command::new("/bin/sh");
        shell
            .args(["-c", command])
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let error_context =
            || FailureKind::Usage.with_message(format!("secret_command {command:?} failed"));
        let output = shell
            .spawn()
            .with_context(error_context)?
            .wait_with_output();
        let Ok(output) = tokio::time::timeout(SECRET_COMMAND_TIMEOUT, output).await else {
            let seconds = SECRET_COMMAND_TIMEOUT.as_secs();
            let message = format!("secret_command {command:?} timed out after {seconds} s");
            return Err(FailureKind::Usage.error(message));
        };
        let output = output.with_context(error_context)?;
        let secret = tepui_text_file::decode(&output.stdout).with_context(error_context)?;
        let secret = secret.trim_end_matches(['\r', '\n']);
        let failed = || {
            FailureKind::Usage.error(format!(
                "secret_command {command:?} failed: {}",
                output.status
            ))
        };
        ensure!(output.status.success(), failed());
        ensure!(
            !secret.is_empty(),
            FailureKind::Usage.error(format!("secret_command {command:?} produced no output"))
        );
        Ok(Some(secret.to_owned()))
    }
}

/// Applies `change` to the configuration file, preserving everything else, including comments.
fn edit_config(change: impl FnOnce(&mut DocumentMut) -> Result<()>) -> Result<PathBuf> {
    let path = require_config_path()?;
    // Do not modify a file that does not parse.
    load()?;
    let mut document: DocumentMut = read_config_text()?.parse()?;
    change(&mut document)?;
    replace_file(&path, &document.to_string())?;
    Ok(path)
}

fn require_config_path() -> Result<PathBuf> {
    config_path().context("cannot locate the configuration directory: set HOME or XDG_CONFIG_HOME")
}

fn replace_file(path: &Path, text: &str) -> Result<()> {
    let dir = path
        .parent()
        .context("the configuration file has no parent directory")?;
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    let persisted = file
        .persist(path)
        .with_context(|| format!("cannot write {}", path.display()));
    persisted.map(drop)
}

/// Sets the current context.
///
/// # Errors
/// No context has that name, or the file cannot be written.
pub fn set_current(name: &str) -> Result<PathBuf> {
    load()?.select(Some(name))?;
    edit_config(|file| {
        file["current"] = value(name);
        Ok(())
    })
}

/// Adds or replaces a context, with absolute paths. It becomes the current context if none is set.
///
/// # Errors
/// The file cannot be written.
pub fn save(name: &str, saved: &SavedContext) -> Result<PathBuf> {
    let saved = saved.with_absolute_paths()?;
    edit_config(|file| insert_context(file, name, &saved))
}

/// Deletes a context and returns it. If it was the current one, there is then none.
///
/// # Errors
/// No context has that name, or the file cannot be written.
pub fn remove(name: &str) -> Result<SavedContext> {
    let removed = load()?.select(Some(name))?.unwrap_or_default();
    edit_config(|file| {
        if let Some(contexts) = file["context"].as_table_like_mut() {
            contexts.remove(name);
        }
        if file.get("current").and_then(Item::as_str) == Some(name) {
            file.remove("current");
        }
        Ok(())
    })?;
    Ok(removed)
}

/// Stores a CA beside the contexts, under its hash, and returns the file.
///
/// # Errors
/// The file cannot be written.
pub fn save_ca(hash: &str, certificates: &str) -> Result<PathBuf> {
    let path = require_config_path()?.with_file_name(format!("ca-{hash}.pem"));
    replace_file(&path, certificates)?;
    Ok(path)
}

/// Applies [`save`] to a parsed document.
pub fn insert_context(file: &mut DocumentMut, name: &str, saved: &SavedContext) -> Result<()> {
    let mut table = Table::new();
    table["masters"] = value(&saved.masters);
    let mut set_optional = |name: &str, it: Option<String>| {
        if let Some(it) = it {
            table[name] = value(it);
        }
    };
    let path_string = |it: &Option<PathBuf>| it.as_ref().map(|it| it.display().to_string());
    set_optional("services", saved.services.clone());
    set_optional("jobs", saved.jobs.clone());
    set_optional("principal", saved.principal.clone());
    set_optional("secret_command", saved.secret_command.clone());
    set_optional("ca_file", path_string(&saved.ca_file));
    set_optional("cert_file", path_string(&saved.cert_file));
    set_optional("key_file", path_string(&saved.key_file));
    if saved.confirm {
        table["confirm"] = value(true);
    }
    let contexts = file.entry("context").or_insert_with(|| {
        let mut contexts = Table::new();
        contexts.set_implicit(true);
        Item::Table(contexts)
    });
    let contexts = contexts
        .as_table_mut()
        .context("`context` in the configuration file is not a table")?;
    contexts.insert(name, Item::Table(table));
    if file.get("current").is_none() {
        file["current"] = value(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_context_overrides_current() -> Result<()> {
        let text = "current = 'a'\n[context.a]\nmasters = 'm1'\n[context.b]\nmasters = 'm2'\nconfirm = true\n";
        let config: ContextsFile = toml_edit::de::from_str(text)?;
        let masters = |requested| {
            let selected = config.clone().select(requested);
            selected.map(|it| it.map_or(String::new(), |it| it.masters))
        };
        assert_eq!(masters(None)?, "m1");
        assert_eq!(masters(Some("b"))?, "m2");
        let error = masters(Some("c")).unwrap_err().to_string();
        assert!(
            error.ends_with("\"c\"; available contexts: a, b"),
            "{error}"
        );
        assert_eq!(ContextsFile::default().select(None)?, None);
        assert!(toml_edit::de::from_str::<ContextsFile>("[context.a]\nmaster = 'm'").is_err());
        Ok(())
    }

    #[tokio::test]
    async fn secret_comes_from_secret_command() -> Result<()> {
        let saved = |command: &str| SavedContext {
            secret_command: Some(command.to_owned()),
            ..SavedContext::default()
        };
        let secret = saved("echo ' hidden words'").run_secret_command().await?;
        assert_eq!(secret.as_deref(), Some(" hidden words"));
        for command in ["exit 3", "true"] {
            let error = saved(command).run_secret_command().await.unwrap_err();
            assert_eq!(
                FailureKind::from_error(&error),
                Some(FailureKind::Usage),
                "{error}"
            );
        }
        Ok(())
    }
}
