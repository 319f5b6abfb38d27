//! Settings as they were given, each with the place where it was: the command line, the
//! environment, folders with a file per flag, and the files of a Mesos installation.

use super::{FlagError, UpstreamProgram};
use std::{
    path::Path,
    process::{Command, Stdio},
};

/// One setting.
#[derive(Debug, Clone)]
pub(super) struct RawSetting {
    /// What a message calls it: `--port`, `MESOS_PORT`, `/etc/mesos-master/port`.
    pub(super) origin: String,
    /// Lower case; may begin with `no-`.
    pub(super) name: String,
    /// Nothing for a bare switch.
    pub(super) value: Option<String>,
}

/// Which files of a Mesos installation are a binary's.
#[derive(Debug, Clone, Copy)]
pub struct MesosInstallation {
    /// Names of its folder below `/etc`, and of its file below `/etc/default`; later ones win.
    pub names: &'static [&'static str],
    /// Variables of the packages' start script, and the flags that they stand for.
    pub variables: &'static [(&'static str, &'static str)],
    /// The flag that `/etc/mesos/zk` is for.
    pub zookeeper_flag: &'static str,
    /// Folders with a file per part of a flag's value.
    pub list_flags: &'static [&'static str],
}

/// Variables of Mesos' network library, and the settings that they stand for where no flag says
/// the same.
const LIBPROCESS_VARIABLES: [(&str, &str); 3] = [
    ("ip", "ip"),
    ("advertise_ip", "advertise_ip"),
    ("advertise_port", "advertise_port"),
];

/// The same for what it has of TLS, behind `LIBPROCESS_SSL_` or `SSL_`.
const SSL_VARIABLES: [(&str, &str); 7] = [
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
fn libprocess_flag_name(name: &str, tls_enabled: bool) -> Option<String> {
    let lookup = |table: &[(&str, &str)], name: &str| {
        let entry = table.iter().find(|(it, _)| *it == name);
        entry.map(|(_, setting)| (*setting).to_owned())
    };
    let unprefixed = name.strip_prefix("libprocess_");
    match unprefixed.unwrap_or(name).strip_prefix("ssl_") {
        Some(_) if !tls_enabled => None,
        // Others are known by their whole name, if at all.
        Some(rest) => lookup(&SSL_VARIABLES, rest).or(Some(format!("libprocess_ssl_{rest}"))),
        None => lookup(&LIBPROCESS_VARIABLES, unprefixed?),
    }
}

/// Variables `TEPUI_NAME`, those of the original (`MESOS_NAME`) and those of Mesos' network library, the
/// first of them last.
pub(super) fn from_environment(
    variables: impl IntoIterator<Item = (String, String)>,
    upstream: &UpstreamProgram,
) -> Vec<RawSetting> {
    let variables = variables.into_iter();
    let variables: Vec<_> = variables
        .map(|(origin, value)| (origin.to_ascii_lowercase(), origin, value))
        .collect();
    let is_tls_switch = |it: &str| matches!(it, "libprocess_ssl_enabled" | "ssl_enabled");
    let mut tls_switches = variables.iter().filter(|(name, ..)| is_tls_switch(name));
    let tls_enabled = tls_switches.any(|(.., value)| !matches!(value.as_str(), "0" | "false"));
    let mut ranked = Vec::new();
    for (name, origin, value) in variables {
        let alias = upstream.env_aliases.iter().find(|(it, _)| *it == name);
        let alias = alias.map(|(_, flag)| (*flag).to_owned());
        let alias = alias.or_else(|| libprocess_flag_name(&name, tls_enabled));
        let names = (
            name.strip_prefix(upstream.env_prefix),
            name.strip_prefix("tepui_"),
        );
        let (rank, name) = match names {
            (Some(name), _) => (1, name.to_owned()),
            (_, Some(name)) => (2, name.to_owned()),
            _ => match alias {
                Some(name) => (0, name),
                None => continue,
            },
        };
        // Images of Mesos say their version there.
        if matches!(name.as_str(), "help" | "version") {
            continue;
        }
        let is_switch = name.starts_with("no-");
        ranked.push((
            rank,
            RawSetting {
                name,
                origin,
                value: (!is_switch).then_some(value),
            },
        ));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, setting)| setting).collect()
}

/// A folder with a file per flag; `?name` and `?no-name` are switches. One that is not there says
/// nothing.
pub(super) fn from_directory(dir: &Path, errors: &mut Vec<FlagError>) -> Vec<RawSetting> {
    let mut settings = Vec::new();
    for (name, path) in list_files(dir) {
        let origin = path.display().to_string();
        let (name, value) = match name.strip_prefix('?') {
            Some(switch) => (switch, None),
            None => match read_value(&path, errors) {
                Some(value) => (&*name, Some(value)),
                None => continue,
            },
        };
        settings.push(RawSetting {
            name: name.to_ascii_lowercase(),
            origin,
            value,
        });
    }
    settings
}

/// Files of a folder in order of their names, without hidden ones.
fn list_files(dir: &Path) -> Vec<(String, std::path::PathBuf)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries.filter(|it| it.path().is_file());
    let names = files.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
    let mut names: Vec<_> = names.filter(|(name, _)| !name.starts_with('.')).collect();
    names.sort();
    names
}

fn read_value(path: &Path, errors: &mut Vec<FlagError>) -> Option<String> {
    match std::fs::read_to_string(path) {
        Ok(text) => Some(text.trim_end_matches(['\r', '\n']).to_owned()),
        Err(error) => {
            let origin = path.display().to_string();
            errors.push(FlagError::invalid_value(
                &origin,
                format!("cannot read the file: {error}"),
            ));
            None
        }
    }
}

/// What the start script of Mesos' packages makes flags of, below `etc`.
pub(super) fn from_installation(
    etc: &Path,
    installation: &MesosInstallation,
    upstream: &UpstreamProgram,
    errors: &mut Vec<FlagError>,
) -> Vec<RawSetting> {
    let defaults = ["mesos"].iter().chain(installation.names);
    let defaults: Vec<_> = defaults.map(|it| etc.join("default").join(it)).collect();
    let variables = match source_shell_files(&defaults) {
        Ok(variables) => variables,
        Err(reason) => {
            let origin = etc.join("default/mesos*").display().to_string();
            errors.push(FlagError::invalid_value(&origin, reason));
            Vec::new()
        }
    };
    let lookup = |variable: &str| {
        let origin = format!("{variable} in {}", etc.join("default/mesos*").display());
        let found = variables.iter().find(|(name, _)| name == variable);
        let value = found.map(|(_, value)| value.trim().to_owned());
        Some((origin, value.filter(|it| !it.is_empty())?))
    };
    let mut settings = from_environment(variables.iter().cloned(), upstream);
    let zk = etc.join("mesos/zk");
    if zk.is_file()
        && let Some(value) = read_value(&zk, errors)
        && !value.trim().is_empty()
    {
        settings.push(RawSetting {
            origin: zk.display().to_string(),
            name: installation.zookeeper_flag.to_owned(),
            value: Some(value),
        });
    }
    for (variable, flag) in installation.variables {
        if let Some((origin, value)) = lookup(variable) {
            settings.push(RawSetting {
                origin,
                name: (*flag).to_owned(),
                value: Some(value),
            });
        }
    }
    for name in installation.names {
        settings.extend(from_directory(&etc.join(name), errors));
        for list in installation.list_flags {
            let parts = list_files(&etc.join(name).join(list));
            let parts = parts.into_iter().filter_map(|(part, path)| {
                let value = read_value(&path, errors)?;
                (!value.is_empty()).then(|| format!("{part}:{value}"))
            });
            let value = parts.collect::<Vec<_>>().join(";");
            if !value.is_empty() {
                settings.push(RawSetting {
                    origin: etc.join(name).join(list).display().to_string(),
                    name: (*list).to_owned(),
                    value: Some(value),
                });
            }
        }
    }
    settings
}

/// The variables that a shell has after these files, as the packages' script reads them: they are
/// programs (``ZK=`cat /etc/mesos/zk` ``).
fn source_shell_files(files: &[std::path::PathBuf]) -> Result<Vec<(String, String)>, String> {
    let files: Vec<_> = files.iter().filter(|it| it.is_file()).collect();
    if files.is_empty() {
        return Ok(Vec::new());
    }
    // Written for bash, and most read by any shell.
    let shells = ["/bin/bash", "/bin/sh"];
    let shell = shells.iter().find(|it| Path::new(it).exists());
    let output = Command::new(
        shell.ok_or("cannot source these files: neither /bin/bash nor /bin/sh exists")?,
    )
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
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() || !stderr.trim().is_empty() {
        return Err(format!("cannot source these files: {}", stderr.trim()));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let pairs = text.split('\0').filter_map(|it| it.split_once('='));
    Ok(pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
