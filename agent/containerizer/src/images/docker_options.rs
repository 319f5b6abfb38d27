//! What a `DOCKER` container that runs without the engine needs beyond a `MESOS` container.

use crate::process::{LaunchError, SpecWriter};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// The parameters of a `DOCKER` container that `ContainerInfo` cannot express.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DockerOptions {
    /// Whether it runs as the task's user on the host. `user` and `groups` then have no effect.
    pub(crate) is_confined: bool,
    pub(crate) user: Option<String>,
    pub(crate) groups: Vec<String>,
    pub(crate) working_dir: Option<String>,
    pub(crate) stop_signal: Option<String>,
    pub(crate) env_files: Vec<String>,
    /// Paths that are treated like a `VOLUME` of the image.
    pub(crate) volumes: Vec<String>,
    /// Mount options by path.
    pub(crate) tmpfs: BTreeMap<String, String>,
    pub(crate) is_read_only: bool,
    pub(crate) no_new_privs: bool,
    pub(crate) sysctls: BTreeMap<String, String>,
    /// Set only on the host's network. Any other takes it from `container.hostname`.
    pub(crate) hostname: Option<String>,
    /// Each is `NAME:ADDRESS`.
    pub(crate) extra_hosts: Vec<String>,
    pub(crate) dns: Vec<String>,
    pub(crate) dns_search: Vec<String>,
    pub(crate) dns_options: Vec<String>,
}

/// The files in `/etc` that a task would get without its options.
pub(crate) struct NameFiles {
    pub resolv_conf: PathBuf,
    pub hosts: PathBuf,
}

impl DockerOptions {
    /// Writes the options for the shim. Changed copies of `files` go into `dir`.
    pub(crate) fn put(
        &self,
        out: &mut SpecWriter,
        dir: &Path,
        files: &NameFiles,
    ) -> Result<(), LaunchError> {
        for (path, options) in &self.tmpfs {
            out.put("tmpfs", options).put("to", path);
        }
        if self.is_read_only {
            out.put("read_only_root", "1");
        }
        for (name, value) in &self.sysctls {
            // Without dots, the path cannot leave `/proc/sys/net`.
            out.put("sysctl", name.replace('.', "/")).put("to", value);
        }
        let mut put_file = |key: &'static str, content: String| {
            let file = dir.join(key);
            write_readable(&file, &content).map_err(|error| {
                LaunchError::runtime(format!("cannot write {}: {error}", file.display()))
            })?;
            out.put(key, file);
            Ok::<(), LaunchError>(())
        };
        let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
        if !self.extra_hosts.is_empty() {
            put_file("hosts_file", self.hosts(&read(&files.hosts))?)?;
        }
        if [&self.dns, &self.dns_search, &self.dns_options] != [&Vec::<String>::new(); 3] {
            put_file("resolv_conf", self.resolv_conf(&read(&files.resolv_conf)))?;
        }
        if let Some(name) = &self.hostname {
            put_file("hostname_file", format!("{name}\n"))?;
            out.put("hostname", name);
        }
        Ok(())
    }

    fn hosts(&self, base: &str) -> Result<String, LaunchError> {
        let mut lines: Vec<String> = base.lines().map(str::to_owned).collect();
        for entry in &self.extra_hosts {
            let (name, address) = entry.split_once(':').unwrap_or((entry, ""));
            if address.parse::<std::net::IpAddr>().is_err() || name.contains(char::is_whitespace) {
                return Err(LaunchError::invalid(format!(
                    "invalid docker parameter add-host={entry:?}: expected name:address"
                )));
            }
            lines.push(format!("{address}\t{name}"));
        }
        Ok(lines.join("\n") + "\n")
    }

    /// As in Docker, each kind of parameter replaces the lines of its own kind.
    fn resolv_conf(&self, base: &str) -> String {
        let is_kept = |line: &&str| match line.split_whitespace().next() {
            Some("nameserver") => self.dns.is_empty(),
            Some("search" | "domain") => self.dns_search.is_empty(),
            Some("options") => self.dns_options.is_empty(),
            _ => true,
        };
        let mut lines: Vec<String> = base.lines().filter(is_kept).map(str::to_owned).collect();
        lines.extend(self.dns.iter().map(|server| format!("nameserver {server}")));
        for (key, values) in [("search", &self.dns_search), ("options", &self.dns_options)] {
            let words = values.iter().flat_map(|value| value.split_whitespace());
            // A dot asks for no search domain.
            let words: Vec<&str> = words.filter(|word| *word != ".").collect();
            if !words.is_empty() {
                lines.push(format!("{key} {}", words.join(" ")));
            }
        }
        lines.join("\n") + "\n"
    }
}

fn write_readable(file: &Path, content: &str) -> io::Result<()> {
    fs::write(file, content)?;
    fs::set_permissions(file, fs::Permissions::from_mode(0o644))
}
