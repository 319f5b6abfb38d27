//! `tepui server prepare`, which the systemd units run as root before a server starts or reloads.
//!
//! It gives the unit's user what the configuration names and the user cannot reach: files that only
//! root can read, and directories that an earlier release or `tepui master restore` wrote as root.

mod access;
mod acl;
mod settings;

use access::Node;
use anyhow::{Context as _, Result, ensure};
use settings::Setting;
use std::{
    path::{Path, PathBuf},
    process::Command,
};
use tepui_service::flags::{FlagTable, MesosInstallation, UpstreamProgram};

#[derive(Debug, clap::Args)]
pub(crate) struct PrepareOptions {
    /// The server, as in the name of its unit
    #[arg(value_parser = ["master", "marathon", "chronos", "dns", "consul", "lb", "autoscaler"])]
    server: String,
    /// Leave the work and log directories alone, since the server runs
    #[arg(long)]
    reload: bool,
}

/// The user of a unit.
#[derive(Debug)]
struct Account {
    uid: u32,
    gid: u32,
    groups: Vec<u32>,
}

tepui_service::flags! {
    /// The flag that is needed besides those that all servers have.
    pub(crate) struct WorkDirFlag {
        /// The work directory.
        pub work_dir: Option<PathBuf>,
    }
}

/// Where a server's settings and data are.
struct Layout {
    env_prefix: &'static str,
    /// The server's names in the `/etc` of a Mesos installation. None if it reads no flag files.
    mesos_names: &'static [&'static str],
    /// The server's entries in its work directory. `*` stands for a beginning or an end.
    entries: &'static [&'static str],
}

fn layout(server: &str) -> Layout {
    let (env_prefix, mesos_names, entries): (_, &[_], &[_]) = match server {
        "master" => (
            "mesos_",
            &["mesos-master"],
            &["replica", "replica.new", "history", "panics"],
        ),
        "marathon" => ("marathon_", &["marathon", "marathon/conf"], &[]),
        "chronos" => ("chronos_", &["chronos", "chronos/conf"], &[]),
        "lb" => (
            "tepui_",
            &[],
            &[
                "haproxy.*",
                "keepalived.*",
                "*.map",
                "candidate.cfg",
                "certificate-copies",
                "master.sock",
                "owners.json",
                "peers.json",
                "self-signed.pem",
                "status.sock",
                "table.json*",
                "vrrp.pid",
            ],
        ),
        _ => ("tepui_", &[], &["table.json*"]),
    };
    Layout {
        env_prefix,
        mesos_names,
        entries,
    }
}

pub(crate) fn run(options: &PrepareOptions) -> Result<()> {
    let unit = format!("tepui-{}", options.server);
    // systemd sets USER to the unit's User=, which a drop-in may have changed.
    let user = std::env::var("USER").unwrap_or_else(|_| "root".to_owned());
    let account = find_account(&user)?;
    if account.uid == 0 {
        return Ok(());
    }
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let preparer = Preparer { user, account };
    let default_dir = Path::new("/var/lib/tepui").join(&options.server);
    if options.server == "autoscaler" {
        // Only the way to its home: its configuration also names the secrets of agents.
        preparer.warn(&default_dir, preparer.directory(&default_dir).map(drop));
        return Ok(());
    }
    let layout = layout(&options.server);
    let variables: Vec<Setting> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let shown = output("systemctl", &["show", "--property=ExecStart", &unit])?;
    let arguments = settings::command_line(&shown, &variables);
    let mut found = settings::from_environment(&variables);
    found.extend(settings::from_arguments(&arguments));

    let has_flag_files = !layout.mesos_names.is_empty();
    let flag_dir = has_flag_files.then(|| Path::new("/etc").join(&unit));
    let is_trusted = match &flag_dir {
        Some(dir) => preparer.read_flag_files(dir, &layout, &mut found)?,
        None => true,
    };
    let (mut work_dir, mut log_dir) = (Some(default_dir.clone()), None);
    if is_trusted {
        for (name, value) in &found {
            for path in settings::paths(value) {
                preparer.warn(&path, preparer.allow_file(name, &path));
            }
        }
        // The servers' parser knows which source wins. The server itself reports any error.
        let parsed = flag_table(&layout).parse(arguments, variables, flag_dir.as_deref())?;
        work_dir = parsed.flags.work_dir;
        log_dir = parsed.startup.common.log_dir.filter(|_| has_flag_files);
    } else {
        let user = &preparer.user;
        eprintln!(
            "tepui: {user} can change its flag files, so it gets no access to what they name"
        );
    }
    if options.server == "lb" {
        // The default of `HAPROXY_n_SSL_CERT`. Other paths in labels are users' input.
        let path = Path::new("/etc/ssl/cert.pem");
        preparer.warn(path, preparer.allow_file("", path));
    }
    if options.reload {
        return Ok(());
    }
    if let Some(dir) = work_dir.filter(|_| !layout.entries.is_empty()) {
        let allowed = preparer.allow_work_dir(&dir, layout.entries, dir == default_dir);
        preparer.warn(&dir, allowed);
    }
    if let Some(dir) = log_dir {
        let mut patterns = vec![format!("{unit}.*")];
        patterns.extend(layout.mesos_names.iter().map(|it| format!("{it}.*")));
        preparer.warn(&dir, preparer.allow_log_dir(&dir, &patterns));
    }
    Ok(())
}

fn flag_table(layout: &Layout) -> FlagTable<WorkDirFlag> {
    FlagTable {
        binary: "tepui",
        about: "",
        flags: WorkDirFlag::DECLARED,
        upstream: UpstreamProgram {
            env_prefix: layout.env_prefix,
            ..UpstreamProgram::MESOS
        },
        unsupported: &[],
        installation: MesosInstallation {
            names: layout.mesos_names,
            variables: match layout.env_prefix {
                "mesos_" => &[("LOGS", "log_dir")],
                _ => &[],
            },
            zookeeper_flag: "zk",
            list_flags: &[],
        },
    }
}

pub(super) fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program}: {}", error.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Asks `id`, which also knows the users of a directory service.
fn find_account(user: &str) -> Result<Account> {
    let uid = output("id", &["-u", user])?.trim().parse()?;
    let groups = output("id", &["-G", user])?;
    let groups: Result<Vec<u32>, _> = groups.split_whitespace().map(str::parse).collect();
    let groups = groups?;
    let gid = *groups.first().context("the user has no group")?;
    Ok(Account { uid, gid, groups })
}

fn matches_any(name: &std::ffi::OsStr, patterns: &[impl AsRef<str>]) -> bool {
    let name = name.to_string_lossy();
    patterns.iter().any(|it| match it.as_ref().split_once('*') {
        Some((start, end)) => name.starts_with(start) && name.ends_with(end),
        None => name == it.as_ref(),
    })
}

struct Preparer {
    user: String,
    account: Account,
}

impl Preparer {
    fn failure(&self, path: &Path) -> String {
        let (user, path) = (&self.user, path.display());
        format!("cannot give {user} access to {path}; set its owner or group yourself")
    }

    /// Only warns, since the server fails by itself if it needs the path.
    fn warn(&self, path: &Path, result: Result<()>) {
        if let Err(error) = result {
            eprintln!("tepui: {}: {error:#}", self.failure(path));
        }
    }

    fn readable(&self, path: &Path) -> Result<Option<Node<'_>>> {
        let node = Node::reach(path, &self.account, false)?;
        node.iter().try_for_each(Node::allow_reading)?;
        Ok(node)
    }

    /// Makes the flag files readable and adds their settings to `found`. Returns whether the user is
    /// unable to change them.
    ///
    /// # Errors
    /// One stays unreadable. A server would take such a directory for empty, and start without its
    /// authentication.
    fn read_flag_files(
        &self,
        dir: &Path,
        layout: &Layout,
        found: &mut Vec<Setting>,
    ) -> Result<bool> {
        let mut is_trusted = true;
        let mut read = |path: &Path| -> Result<_> {
            let Some(node) = self.readable(path).with_context(|| self.failure(path))? else {
                return Ok((Vec::new(), String::new()));
            };
            is_trusted &= !node.is_writable()?;
            Ok((node.names()?, node.text().unwrap_or_default()))
        };
        let mut dirs = vec![dir.to_owned()];
        while let Some(next) = dirs.pop() {
            let (names, _) = read(&next)?;
            for name in names.iter().filter(|it| !matches_any(it, &[".*"])) {
                let (_, text) = read(&next.join(name))?;
                found.push((name.to_string_lossy().into_owned(), text));
            }
            let roots = found
                .iter()
                .filter(|it| next == dir && it.0 == "mesos_config");
            for etc in roots
                .flat_map(|it| settings::paths(&it.1))
                .collect::<Vec<_>>()
            {
                read(&etc.join("mesos/zk"))?;
                for name in ["mesos"].iter().chain(layout.mesos_names) {
                    let (_, text) = read(&etc.join("default").join(name))?;
                    found.extend(settings::from_shell(&text));
                }
                let mesos_dirs = layout.mesos_names.iter().map(|it| etc.join(it));
                dirs.extend(mesos_dirs.filter(|it| it != dir));
            }
        }
        Ok(is_trusted)
    }

    /// Makes the file readable that `flag` names, and those that come with it.
    fn allow_file(&self, flag: &str, path: &Path) -> Result<()> {
        if flag != "ssl_certs" && !path.is_file() {
            return Ok(());
        }
        let Some(node) = self.readable(path)? else {
            return Ok(());
        };
        let text = match flag {
            "config" | "extra_config" if !node.is_writable()? => node.text().unwrap_or_default(),
            _ => String::new(),
        };
        let mut others: Vec<PathBuf> = match flag {
            "config" => text.split('"').flat_map(settings::paths).collect(),
            _ => (tepui_text_file::lines(&text).flat_map(|(_, line)| line.split_whitespace()))
                .flat_map(settings::paths)
                .collect(),
        };
        if flag == "ssl_certs" {
            others.push(path.with_added_extension("key"));
            others.extend(node.names()?.iter().map(|it| path.join(it)));
        }
        for other in others.iter().filter(|it| it.is_file()) {
            self.warn(other, self.readable(other).map(drop));
        }
        Ok(())
    }

    fn directory(&self, path: &Path) -> Result<Node<'_>> {
        Node::reach(&std::path::absolute(path)?, &self.account, true)?.context("not a directory")
    }

    /// Hands `entries` over, and the rest only in the default directory: an agent may use another.
    fn allow_work_dir(&self, path: &Path, entries: &[&str], is_default: bool) -> Result<()> {
        let dir = self.directory(path)?;
        for name in dir.names()?.iter().filter(|it| matches_any(it, entries)) {
            // Root may have linked an entry to another disk.
            let entry = if dir.allows_renaming()? {
                dir.child(name)?
            } else {
                Node::reach(&std::path::absolute(path.join(name))?, &self.account, false)?
            };
            entry.iter().try_for_each(|it| it.hand_over(0))?;
        }
        if is_default {
            dir.hand_over(0)
        } else {
            dir.share()
        }
    }

    /// The server replaces its links to the current log files, and removes its old files.
    fn allow_log_dir(&self, path: &Path, patterns: &[String]) -> Result<()> {
        let dir = self.directory(path)?;
        for name in dir.names()?.iter().filter(|it| matches_any(it, patterns)) {
            dir.child(name)?.iter().try_for_each(|it| it.hand_over(0))?;
        }
        dir.share()
    }
}
