//! Settings as they were given, each with the place where it was: the command line, the
//! environment, folders with a file per flag, and the files of a Mesos installation.

use super::{Error, Original};
use std::{
    path::Path,
    process::{Command, Stdio},
};

/// One setting.
#[derive(Debug, Clone)]
pub(super) struct Given {
    /// What a message calls it: `--port`, `MESOS_PORT`, `/etc/mesos-master/port`.
    pub(super) origin: String,
    /// Lower case; may begin with `no-`.
    pub(super) name: String,
    /// Nothing for a bare switch.
    pub(super) value: Option<String>,
}

/// Which files of a Mesos installation are a binary's.
#[derive(Debug, Clone, Copy)]
pub struct Installation {
    /// Names of its folder below `/etc`, and of its file below `/etc/default`; later ones win.
    pub names: &'static [&'static str],
    /// Variables of the packages' start script, and the flags that they stand for.
    pub variables: &'static [(&'static str, &'static str)],
    /// The flag that `/etc/mesos/zk` is for.
    pub zookeeper: &'static str,
    /// Folders with a file per part of a flag's value.
    pub lists: &'static [&'static str],
}

/// Variables of Mesos' network library, and the settings that they stand for where no flag says
/// the same.
const LIBPROCESS: [(&str, &str); 3] = [
    ("ip", "ip"),
    ("advertise_ip", "advertise_ip"),
    ("advertise_port", "advertise_port"),
];

/// The same for what it has of TLS, behind `LIBPROCESS_SSL_` or `SSL_`.
const SSL: [(&str, &str); 7] = [
    ("enabled", "tls"),
    ("ca_file", "tls_ca_file"),
    ("cert_file", "tls_cert_file"),
    ("key_file", "tls_key_file"),
    ("require_cert", "tls_client_certs"),
    ("require_client_cert", "tls_client_certs"),
    ("support_downgrade", "tls_support_downgrade"),
];

/// The setting that a variable of that library stands for. Those of TLS mean nothing when `has_tls`
/// does not say that it is spoken of: other programs have an `SSL_CERT_FILE` as well.
fn of_libprocess(name: &str, has_tls: bool) -> Option<String> {
    let found = |table: &[(&str, &str)], name: &str| {
        let row = table.iter().find(|(it, _)| *it == name);
        row.map(|(_, setting)| (*setting).to_owned())
    };
    let own = name.strip_prefix("libprocess_");
    match own.unwrap_or(name).strip_prefix("ssl_") {
        Some(_) if !has_tls => None,
        // Others are known by their whole name, if at all.
        Some(rest) => found(&SSL, rest).or(Some(format!("libprocess_ssl_{rest}"))),
        None => found(&LIBPROCESS, own?),
    }
}

/// Variables `TEPUI_NAME`, those of the original (`MESOS_NAME`) and those of Mesos' network library, the
/// first of them last.
pub(super) fn environment(
    variables: impl IntoIterator<Item = (String, String)>,
    original: &Original,
) -> Vec<Given> {
    let variables = variables.into_iter();
    let variables: Vec<_> = variables
        .map(|(origin, value)| (origin.to_ascii_lowercase(), origin, value))
        .collect();
    let speaks_of_tls = |it: &str| matches!(it, "libprocess_ssl_enabled" | "ssl_enabled");
    let mut spoken = variables.iter().filter(|(name, ..)| speaks_of_tls(name));
    let has_tls = spoken.any(|(.., value)| !matches!(value.as_str(), "0" | "false"));
    let mut found = Vec::new();
    for (name, origin, value) in variables {
        let other = original.variables.iter().find(|(it, _)| *it == name);
        let other = other.map(|(_, flag)| (*flag).to_owned());
        let other = other.or_else(|| of_libprocess(&name, has_tls));
        let names = (
            name.strip_prefix(original.prefix),
            name.strip_prefix("tepui_"),
        );
        let (rank, name) = match names {
            (Some(name), _) => (1, name.to_owned()),
            (_, Some(name)) => (2, name.to_owned()),
            _ => match other {
                Some(name) => (0, name),
                None => continue,
            },
        };
        // Images of Mesos say their version there.
        if matches!(name.as_str(), "help" | "version") {
            continue;
        }
        let is_switch = name.starts_with("no-");
        found.push((
            rank,
            Given {
                name,
                origin,
                value: (!is_switch).then_some(value),
            },
        ));
    }
    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, given)| given).collect()
}

/// A folder with a file per flag; `?name` and `?no-name` are switches. One that is not there says
/// nothing.
pub(super) fn folder(folder: &Path, problems: &mut Vec<Error>) -> Vec<Given> {
    let mut given = Vec::new();
    for (name, path) in files(folder) {
        let origin = path.display().to_string();
        let (name, value) = match name.strip_prefix('?') {
            Some(switch) => (switch, None),
            None => match read(&path, problems) {
                Some(value) => (&*name, Some(value)),
                None => continue,
            },
        };
        given.push(Given {
            name: name.to_ascii_lowercase(),
            origin,
            value,
        });
    }
    given
}

/// Files of a folder in order of their names, without hidden ones.
fn files(folder: &Path) -> Vec<(String, std::path::PathBuf)> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.filter(|it| it.path().is_file());
    let names = files.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
    let mut names: Vec<_> = names.filter(|(name, _)| !name.starts_with('.')).collect();
    names.sort();
    names
}

fn read(path: &Path, problems: &mut Vec<Error>) -> Option<String> {
    match std::fs::read_to_string(path) {
        Ok(text) => Some(text.trim_end_matches(['\r', '\n']).to_owned()),
        Err(error) => {
            let origin = path.display().to_string();
            problems.push(Error::value(&origin, format!("it cannot be read: {error}")));
            None
        }
    }
}

/// What the start script of Mesos' packages makes flags of, below `etc`.
pub(super) fn installation(
    etc: &Path,
    installation: &Installation,
    original: &Original,
    problems: &mut Vec<Error>,
) -> Vec<Given> {
    let defaults = ["mesos"].iter().chain(installation.names);
    let defaults: Vec<_> = defaults.map(|it| etc.join("default").join(it)).collect();
    let variables = match source(&defaults) {
        Ok(variables) => variables,
        Err(problem) => {
            let origin = etc.join("default/mesos*").display().to_string();
            problems.push(Error::value(&origin, problem));
            Vec::new()
        }
    };
    let named = |variable: &str| {
        let origin = format!("{variable} of {}", etc.join("default/mesos*").display());
        let found = variables.iter().find(|(name, _)| name == variable);
        let value = found.map(|(_, value)| value.trim().to_owned());
        Some((origin, value.filter(|it| !it.is_empty())?))
    };
    let mut given = environment(variables.iter().cloned(), original);
    let zk = etc.join("mesos/zk");
    if zk.is_file()
        && let Some(value) = read(&zk, problems)
        && !value.trim().is_empty()
    {
        given.push(Given {
            origin: zk.display().to_string(),
            name: installation.zookeeper.to_owned(),
            value: Some(value),
        });
    }
    for (variable, flag) in installation.variables {
        if let Some((origin, value)) = named(variable) {
            given.push(Given {
                origin,
                name: (*flag).to_owned(),
                value: Some(value),
            });
        }
    }
    for name in installation.names {
        given.extend(folder(&etc.join(name), problems));
        for list in installation.lists {
            let parts = files(&etc.join(name).join(list));
            let parts = parts.into_iter().filter_map(|(part, path)| {
                let value = read(&path, problems)?;
                (!value.is_empty()).then(|| format!("{part}:{value}"))
            });
            let value = parts.collect::<Vec<_>>().join(";");
            if !value.is_empty() {
                given.push(Given {
                    origin: etc.join(name).join(list).display().to_string(),
                    name: (*list).to_owned(),
                    value: Some(value),
                });
            }
        }
    }
    given
}

/// The variables that a shell has after these files, as the packages' script reads them: they are
/// programs (``ZK=`cat /etc/mesos/zk` ``).
fn source(files: &[std::path::PathBuf]) -> Result<Vec<(String, String)>, String> {
    let files: Vec<_> = files.iter().filter(|it| it.is_file()).collect();
    if files.is_empty() {
        return Ok(Vec::new());
    }
    // Written for bash, and most read by any shell.
    let shells = ["/bin/bash", "/bin/sh"];
    let shell = shells.iter().find(|it| Path::new(it).exists());
    let output = Command::new(shell.ok_or("there is no shell to read them")?)
        .args([
            "-c",
            "set -a; for it; do . \"$it\"; done; exec env -0",
            "sh",
        ])
        .args(files)
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() || !said.trim().is_empty() {
        return Err(format!("the shell that reads them says: {}", said.trim()));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let pairs = text.split('\0').filter_map(|it| it.split_once('='));
    Ok(pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
