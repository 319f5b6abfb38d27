//! Logs, results and backups outlive their hosts. `make test-archive` adds the tests that need SeaweedFS or
//! an OpenTelemetry collector.

mod collector;
mod logs;
mod results;
mod retention;
mod storage;
mod sweeps;
mod volumes;

use crate::teams::site::{Client, Site, private_file};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::{fs, path::Path, process::Command};
use storage::Storage;
use tempfile::TempDir;

/// Defines a test of each scenario with a directory, and one with a bucket.
macro_rules! with_each_storage {
    ($($scenario:ident),* $(,)?) => {
        mod directory {
            $(#[test]
            fn $scenario() -> anyhow::Result<()> {
                super::$scenario(crate::archive::Storage::directory()?)
            })*
        }
        mod bucket {
            $(#[test]
            #[ignore = "run by make test-archive"]
            fn $scenario() -> anyhow::Result<()> {
                super::$scenario(crate::archive::Storage::bucket()?)
            })*
        }
    };
}
use with_each_storage;

/// The masters' encryption key.
const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A cluster with two teams and an archive.
struct Archived {
    site: Site,
    shop: Client,
    lab: Client,
    storage: Storage,
    _keys: TempDir,
}

impl Archived {
    fn start(storage: Storage) -> Result<Archived> {
        Archived::start_with_agent(storage, &["--containerizers=process"])
    }

    fn start_with_agent(storage: Storage, agent_flags: &[&str]) -> Result<Archived> {
        let keys = tempfile::tempdir()?;
        let key = private_file(keys.path(), "encryption_key_file", KEY)?;
        let site = Site::start_with_master(&["--strict_shares", &key], agent_flags, &[])?;
        let (shop, lab) = site.enable_teams()?;
        site.ops
            .run(&format!("archive set {}", storage.arguments))?;
        Ok(Archived {
            site,
            shop,
            lab,
            storage,
            _keys: keys,
        })
    }

    /// Kills the first agent, and deletes its sandboxes.
    fn lose_first_agent(&mut self) -> Result<()> {
        self.site.cluster().agents[0].kill()?;
        let dir = self.site.agent_dir();
        Ok(fs::rename(dir.join("slaves"), dir.join("lost"))?)
    }
}

/// Runs a script of `scripts/` that installs a program, and returns the program's path.
fn installed(script: &str) -> Result<String> {
    let script = crate::dependency_rules::workspace_root()
        .join("scripts")
        .join(script);
    let output = Command::new(&script).output()?;
    ensure!(output.status.success(), "{}: {output:?}", script.display());
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn text(value: &Value) -> Result<String> {
    Ok(value
        .as_str()
        .with_context(|| format!("{value} is no text"))?
        .to_owned())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| path.display().to_string())
}
