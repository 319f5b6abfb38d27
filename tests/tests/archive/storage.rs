//! The places that tests use as an archive.

use super::installed;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;
use tepui_tests::{
    cluster::{free_ports, wait_for},
    http,
    process::{Process, Signal},
};

pub const SECRET: &str = "secret-of-the-bucket";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PORT_FLAGS: [&str; 8] = [
    "s3.port",
    "filer.port",
    "master.port",
    "volume.port",
    "s3.port.grpc",
    "filer.port.grpc",
    "master.port.grpc",
    "volume.port.grpc",
];

pub struct Storage {
    /// The URL and the flags of `tepui archive set`.
    pub arguments: String,
    server: Option<Process>,
    dir: TempDir,
}

impl Storage {
    pub fn directory() -> Result<Storage> {
        let dir = tempfile::tempdir()?;
        let root = dir.path().join("archive");
        fs::create_dir(&root)?;
        Ok(Storage {
            arguments: root.display().to_string(),
            server: None,
            dir,
        })
    }

    /// Starts SeaweedFS on loopback.
    pub fn bucket() -> Result<Storage> {
        let (dir, ports) = (tempfile::tempdir()?, free_ports(8)?);
        let identity = json!({
            "name": "masters",
            "credentials": [{"accessKey": "masters", "secretKey": SECRET}],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        fs::write(
            dir.path().join("s3.json"),
            json!({"identities": [identity]}).to_string(),
        )?;
        let secret = dir.path().join("secret");
        fs::write(&secret, SECRET)?;
        let mut weed = Command::new(installed("seaweedfs.sh")?);
        weed.current_dir(dir.path()).args([
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=512",
            "-volume.max=16",
        ]);
        weed.args(
            PORT_FLAGS
                .iter()
                .zip(ports.clone())
                .map(|(flag, port)| format!("-{flag}={port}")),
        );
        let server = Process::spawn(&mut weed, dir.path().join("weed.log"))?;
        let [s3, filer] = [0, 1].map(|place| ([127, 0, 0, 1], ports.start + place).into());
        wait_for("SeaweedFS", START_TIMEOUT, || {
            http::send(s3, "GET", "/", &[], &[])?;
            let created = http::send(filer, "POST", "/buckets/cluster/", &[], &[])?;
            ensure!(created.status == 201, "{}", created.text());
            Ok(Some(()))
        })?;
        let arguments = format!(
            "s3://cluster/tepui --endpoint http://{s3} --access-key-id masters --secret-key-file {}",
            secret.display()
        );
        Ok(Storage {
            arguments,
            server: Some(server),
            dir,
        })
    }

    /// Returns the directory of [`Storage::directory`].
    pub fn root(&self) -> PathBuf {
        self.dir.path().join("archive")
    }

    /// Returns the cluster's folder in it.
    pub fn folder(&self) -> Result<PathBuf> {
        let entry = fs::read_dir(self.root())?.next();
        Ok(entry.context("the archive is empty")??.path())
    }

    /// Runs `during` while a directory refuses every request, or a bucket answers none.
    pub fn outage(&self, during: impl FnOnce() -> Result<()>) -> Result<()> {
        if let Some(server) = &self.server {
            server.signal(Signal::STOP)?;
            during()?;
            return server.signal(Signal::CONT);
        }
        let (root, away) = (self.root(), self.dir.path().join("away"));
        // A file in its place keeps the master from creating it again.
        fs::write(&away, "")?;
        exchange(&root, &away)?;
        during()?;
        exchange(&root, &away)
    }
}

fn exchange(one: &Path, other: &Path) -> Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}
