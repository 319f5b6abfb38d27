//! Runs PostgreSQL's programs, and a client that writes while its server comes and goes.

use super::external::find_program;
use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

const PROGRAMS: [&str; 6] = [
    "initdb",
    "postgres",
    "pg_ctl",
    "pg_basebackup",
    "pgbench",
    "psql",
];
const ADVICE: &str = "install PostgreSQL (`apt-get install postgresql`, or `micromamba create -p \
    /opt/pg -c conda-forge postgresql`), and put its bin directory into PATH or `-p postgres_dir=DIR`";
/// The pause between two attempts to write.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// PostgreSQL refuses to run as root, which runs it as this user and group.
const NOBODY: u32 = 65_534;

/// An installation, and the loopback port of one server.
#[derive(Clone)]
pub(super) struct Postgres {
    pub(super) programs: PathBuf,
    pub(super) port: u16,
}

/// Returns the name of the user that the server must run as, unless that is the current one.
pub(super) fn server_user() -> Option<&'static str> {
    rustix::process::geteuid().is_root().then_some("nobody")
}

/// Runs a command that must succeed, and returns its output.
pub(super) fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {stderr}");
    Ok(String::from_utf8(output.stdout)?)
}

impl Postgres {
    /// Finds the programs in `dir`, or in `PATH` if that is empty.
    pub(super) fn find(dir: &str, port: u16) -> Result<Postgres> {
        let programs = match dir {
            "" => find_program("initdb")
                .context(ADVICE)?
                .canonicalize()?
                .with_file_name(""),
            dir => std::path::absolute(dir)?,
        };
        for name in PROGRAMS {
            let file = programs.join(name);
            ensure!(file.is_file(), "{} is missing: {ADVICE}", file.display());
        }
        Ok(Postgres { programs, port })
    }

    /// Returns the options of the server.
    pub(super) fn options(&self) -> String {
        format!("-h 127.0.0.1 -p {} -k '' -c max_wal_size=256MB", self.port)
    }

    /// Returns a command that runs as the server's user, and connects to this server.
    pub(super) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        command.current_dir("/").env_clear();
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "postgres")]);
        command.env("PGPORT", self.port.to_string());
        if server_user().is_some() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Creates a directory that the server may write to.
    pub(super) fn create_dir(dir: &Path) -> Result<()> {
        std::fs::create_dir(dir)?;
        let owner = server_user().map(|_| NOBODY);
        Ok(std::os::unix::fs::chown(dir, owner, owner)?)
    }

    /// Runs statements in one transaction, and returns the rows.
    pub(super) fn query(&self, sql: &str) -> Result<String> {
        run(self.command("psql").args(["-XqAtc", sql]))
    }

    /// Starts the server on `data`, and waits until it accepts connections.
    pub(super) fn start(&self, data: &Path) -> Result<()> {
        let mut command = self.command("pg_ctl");
        command
            .args(["start", "-o", &self.options(), "-D"])
            .arg(data);
        run(command.arg("-l").arg(data.with_file_name("log"))).map(drop)
    }

    /// Stops the server on `data` with SIGTERM, as an agent does.
    pub(super) fn stop(&self, data: &Path) -> Result<()> {
        run(self
            .command("pg_ctl")
            .args(["stop", "-m", "smart", "-D"])
            .arg(data))
        .map(drop)
    }
}

/// The number of each acknowledged write, and when that was.
type Acknowledgments = Mutex<Vec<(u64, Instant)>>;

/// Changes a row of `pgbench_accounts` and adds one to `writes`, on a new connection each time,
/// until it is dropped.
pub(super) struct Writer {
    acknowledged: Arc<Acknowledgments>,
}

impl Writer {
    /// Empties `writes`, and starts. `accounts` is the number of rows to choose from.
    pub(super) fn start(server: &Postgres, accounts: u64) -> Result<Writer> {
        server.query("drop table if exists writes; create table writes (number bigint)")?;
        let (server, acknowledged) = (server.clone(), Arc::default());
        let log: Weak<Acknowledgments> = Arc::downgrade(&acknowledged);
        std::thread::spawn(move || {
            for number in 1_u64.. {
                // A large prime scatters the changes over the table.
                let account = number * 15_485_863 % accounts + 1;
                let written = server.query(&format!(
                    "update pgbench_accounts set abalance = abalance + 1 where aid = {account}; \
                     insert into writes values ({number})"
                ));
                let Some(log) = log.upgrade() else { return };
                log.lock()
                    .extend(written.ok().map(|_| (number, Instant::now())));
                std::thread::sleep(WRITE_INTERVAL);
            }
        });
        Ok(Writer { acknowledged })
    }

    /// Returns the number of acknowledged writes.
    pub(super) fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Returns the longest time between two acknowledgments, and how many of them `server` lacks.
    pub(super) fn finish(self, server: &Postgres) -> Result<(Duration, usize)> {
        let acknowledged = self.acknowledged.lock().clone();
        drop(self);
        let stored = server.query("select number from writes")?;
        let stored = stored.lines().map(str::parse);
        let stored = stored.collect::<Result<BTreeSet<u64>, _>>()?;
        let lost = acknowledged
            .iter()
            .filter(|(number, _)| !stored.contains(number));
        let gaps = acknowledged.windows(2).map(|pair| pair[1].1 - pair[0].1);
        Ok((gaps.max().context("nothing was written")?, lost.count()))
    }
}
