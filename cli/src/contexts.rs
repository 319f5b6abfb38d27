//! Clusters that a person talks to, by name: `~/.config/tepui/config.toml`.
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

use crate::exit_code::Kind;
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    io::{ErrorKind, Write as _},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};
use toml_edit::{DocumentMut, Item, Table, value};

/// How long a command may take to print a secret; somebody may have to type a password for it.
const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster as the file has it.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Saved {
    /// As `--master` takes them.
    pub(crate) masters: String,
    /// The account's name.
    pub(crate) principal: Option<String>,
    /// A shell command that prints its secret.
    pub(crate) secret_command: Option<String>,
    /// As `--tls_ca_file` and its siblings.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    /// Whether everything that changes the cluster is asked about first.
    #[serde(default)]
    pub(crate) confirm: bool,
}

/// The whole file.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The one that is used when none is named.
    pub(crate) current: Option<String>,
    #[serde(default, rename = "context")]
    pub(crate) all: BTreeMap<String, Saved>,
}

/// Where the file is.
pub(crate) fn path() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty());
    let folder = set("XDG_CONFIG_HOME").map(PathBuf::from);
    let folder = folder.or_else(|| Some(PathBuf::from(set("HOME")?).join(".config")))?;
    Some(folder.join("tepui/config.toml"))
}

fn text() -> Result<String> {
    let Some(path) = path() else {
        return Ok(String::new());
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => {
            Err(error).context(Kind::Usage.with(format!("{} cannot be read", path.display())))
        }
    }
}

/// What the file says; nothing when there is none.
///
/// # Errors
/// It cannot be read or understood.
pub(crate) fn read() -> Result<Contexts> {
    let read = toml_edit::de::from_str(&text()?);
    read.with_context(|| {
        let path = path().unwrap_or_default();
        Kind::Usage.with(format!("{} makes no sense", path.display()))
    })
}

impl Contexts {
    /// The one that is named, or else the current one, if there is one.
    ///
    /// # Errors
    /// There is none of that name.
    pub(crate) fn choose(mut self, named: Option<&str>) -> Result<Option<Saved>> {
        let Some(name) = named.or(self.current.as_deref()) else {
            return Ok(None);
        };
        let names: Vec<&str> = self.all.keys().map(String::as_str).collect();
        let text = match names.is_empty() {
            true => format!("there is no context {name:?}; `tepui context add` makes one"),
            false => format!("there is no context {name:?}, but {}", names.join(", ")),
        };
        let name = name.to_owned();
        let found = self.all.remove(&name);
        found.map(Some).ok_or_else(|| Kind::Usage.error(text))
    }
}

impl Saved {
    /// Has the secret printed.
    ///
    /// # Errors
    /// The command fails, or prints nothing.
    pub(crate) async fn secret(&self) -> Result<Option<String>> {
        let Some(command) = &self.secret_command else {
            return Ok(None);
        };
        let mut shell = tokio::process::Command::new("/bin/sh");
        shell
            .args(["-c", command])
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let said = || Kind::Usage.with(format!("secret_command {command:?}"));
        let output = shell.spawn().with_context(said)?.wait_with_output();
        let output = tokio::time::timeout(PATIENCE, output)
            .await
            .with_context(said)?;
        let output = output.with_context(said)?;
        let secret = String::from_utf8(output.stdout).with_context(said)?;
        let secret = secret.trim_end_matches(['\r', '\n']);
        let failed = || Kind::Usage.error(format!("secret_command {command:?}: {}", output.status));
        ensure!(output.status.success(), failed());
        ensure!(
            !secret.is_empty(),
            Kind::Usage.error(format!("secret_command {command:?} printed nothing"))
        );
        Ok(Some(secret.to_owned()))
    }
}

/// Changes the file and leaves the rest of it, comments too, as it is.
fn edit(change: impl FnOnce(&mut DocumentMut) -> Result<()>) -> Result<PathBuf> {
    let path = path().context("there is no home folder: set HOME or XDG_CONFIG_HOME")?;
    // Nothing is written into what was not understood.
    read()?;
    let mut document: DocumentMut = text()?.parse()?;
    change(&mut document)?;
    let folder = path.parent().context("the file is in no folder")?;
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(document.to_string().as_bytes())?;
    let kept = file
        .persist(&path)
        .with_context(|| path.display().to_string());
    kept.map(|_| path)
}

/// Makes a context the current one.
///
/// # Errors
/// There is none of that name, or the file cannot be written.
pub(crate) fn choose(name: &str) -> Result<PathBuf> {
    read()?.choose(Some(name))?;
    edit(|file| {
        file["current"] = value(name);
        Ok(())
    })
}

/// Adds a context, or replaces the one of that name. The first one is the current one.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn put(name: &str, saved: &Saved) -> Result<PathBuf> {
    edit(|file| insert(file, name, saved))
}

/// Applies [`put`] to a parsed file.
pub(crate) fn insert(file: &mut DocumentMut, name: &str, saved: &Saved) -> Result<()> {
    let mut table = Table::new();
    table["masters"] = value(&saved.masters);
    let mut text = |name: &str, it: Option<String>| {
        if let Some(it) = it {
            table[name] = value(it);
        }
    };
    let shown = |it: &Option<PathBuf>| it.as_ref().map(|it| it.display().to_string());
    text("principal", saved.principal.clone());
    text("secret_command", saved.secret_command.clone());
    text("ca_file", shown(&saved.ca_file));
    text("cert_file", shown(&saved.cert_file));
    text("key_file", shown(&saved.key_file));
    if saved.confirm {
        table["confirm"] = value(true);
    }
    let all = file.entry("context").or_insert_with(|| {
        let mut all = Table::new();
        all.set_implicit(true);
        Item::Table(all)
    });
    let all = all.as_table_mut().context("context is no table")?;
    all.insert(name, Item::Table(table));
    if file.get("current").is_none() {
        file["current"] = value(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_one_goes_before_the_current_one() -> Result<()> {
        let text = "current = 'a'\n[context.a]\nmasters = 'm1'\n[context.b]\nmasters = 'm2'\nconfirm = true\n";
        let all: Contexts = toml_edit::de::from_str(text)?;
        let masters = |named| {
            let chosen = all.clone().choose(named);
            chosen.map(|it| it.map_or(String::new(), |it| it.masters))
        };
        assert_eq!(masters(None)?, "m1");
        assert_eq!(masters(Some("b"))?, "m2");
        let error = masters(Some("c")).unwrap_err().to_string();
        assert!(error.ends_with("\"c\", but a, b"), "{error}");
        assert_eq!(Contexts::default().choose(None)?, None);
        assert!(toml_edit::de::from_str::<Contexts>("[context.a]\nmaster = 'm'").is_err());
        Ok(())
    }

    #[tokio::test]
    async fn secrets_are_printed_by_commands() -> Result<()> {
        let saved = |command: &str| Saved {
            secret_command: Some(command.to_owned()),
            ..Saved::default()
        };
        let secret = saved("echo ' hidden words'").secret().await?;
        assert_eq!(secret.as_deref(), Some(" hidden words"));
        for command in ["exit 3", "true"] {
            let error = saved(command).secret().await.unwrap_err();
            assert_eq!(Kind::of(&error), Some(Kind::Usage), "{error}");
        }
        Ok(())
    }
}
