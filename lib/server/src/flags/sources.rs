//! Flag sources: environment variables, directories with one file per flag, and the configuration
//! files of a Mesos installation.
//!
//! Each setting records its origin, for error messages.

use super::{FlagError, UpstreamProgram};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// One unparsed setting from any source.
#[derive(Debug, Clone)]
pub(super) struct RawSetting {
    /// The setting's name in messages: `--port`, `MESOS_PORT`, `/etc/mesos-master/port`.
    pub(super) origin: String,
    /// The flag name in lower case; may start with `no-`.
    pub(super) name: String,
    /// `None` for a boolean flag without a value.
    pub(super) value: Option<String>,
    /// The file whose whole content is `value`, if any.
    pub(super) file: Option<PathBuf>,
}

/// The configuration files of a Mesos installation that apply to a binary.
#[derive(Debug, Clone, Copy)]
pub struct MesosInstallation {
    /// Names of the binary's directory in `/etc` and its file in `/etc/default`; later names take
    /// precedence.
    pub names: &'static [&'static str],
    /// Variables of the packages' init script, and the flags that they set.
    pub variables: &'static [(&'static str, &'static str)],
    /// The flag that `/etc/mesos/zk` sets.
    pub zookeeper_flag: &'static str,
    /// Flags that may be given as a subdirectory with one file per list item.
    pub list_flags: &'static [&'static str],
}

/// libprocess environment variables, and the flags that they set unless another variable or an
/// argument does.
const LIBPROCESS_VARIABLES: [(&str, &str); 3] = [
    ("ip", "ip"),
    ("advertise_ip", "advertise_ip"),
    ("advertise_port", "advertise_port"),
];

/// libprocess TLS variables, without the prefix `LIBPROCESS_SSL_` or `SSL_`, and the flags that
/// they set.
const SSL_VARIABLES: [(&str, &str); 7] = [
    ("enabled", "tls"),
    ("ca_file", "tls_ca_file"),
    ("cert_file", "tls_cert_file"),
    ("key_file", "tls_key_file"),
    ("require_cert", "tls_client_certs"),
    ("require_client_cert", "tls_client_certs"),
    ("support_downgrade", "tls_support_downgrade"),
];

/// Returns the flag that a libprocess variable sets. TLS variables are ignored unless
/// `tls_enabled`, because other programs also use `SSL_CERT_FILE`.
fn libprocess_flag_name(name: &str, tls_enabled: bool) -> Option<String> {
    let lookup = |table: &[(&str, &str)], name: &str| {
        let entry = table.iter().find(|(it, _)| *it == name);
        entry.map(|(_, setting)| (*setting).to_owned())
    };
    let unprefixed = name.strip_prefix("libprocess_");
    match unprefixed.unwrap_or(name).strip_prefix("ssl_") {
        Some(_) if !tls_enabled => None,
        // Other TLS variables keep their full name, under which they may be listed as unsupported.
        Some(rest) => lookup(&SSL_VARIABLES, rest).or(Some(format!("libprocess_ssl_{rest}"))),
        None => lookup(&LIBPROCESS_VARIABLES, unprefixed?),
    }
}

/// Returns the settings in the environment, in increasing order of precedence: libprocess variables
/// and aliases, upstream variables (`MESOS_NAME`), then `TEPUI_NAME`.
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
        // Mesos container images set `MESOS_VERSION`, which is not a flag.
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
                file: None,
            },
        ));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, setting)| setting).collect()
}

/// Reads a directory with one file per flag. Files named `?name` and `?no-name` set boolean flags.
/// A missing directory yields no settings.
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
            file: Some(path),
        });
    }
    settings
}

/// Lists the non-hidden files of a directory, sorted by name.
fn list_files(dir: &Path) -> Vec<(String, PathBuf)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries.filter(|it| it.path().is_file());
    let names = files.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
    let mut names: Vec<_> = names.filter(|(name, _)| !name.starts_with('.')).collect();
    names.sort();
    names
}

fn read_value(path: &Path, errors: &mut Vec<FlagError>) -> Option<String> {
    match tepui_text_file::read(path) {
        Ok(text) => Some(text),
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

/// Reads the settings under `etc` that the init script of the Mesos packages turns into flags.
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
        && tepui_text_file::lines(&value).next().is_some()
    {
        settings.push(RawSetting {
            origin: zk.display().to_string(),
            name: installation.zookeeper_flag.to_owned(),
            value: Some(value),
            file: Some(zk),
        });
    }
    for (variable, flag) in installation.variables {
        if let Some((origin, value)) = lookup(variable) {
            settings.push(RawSetting {
                origin,
                name: (*flag).to_owned(),
                value: Some(value),
                file: None,
            });
        }
    }
    for name in installation.names {
        settings.extend(from_directory(&etc.join(name), errors));
        for list in installation.list_flags {
            let parts = list_files(&etc.join(name).join(list));
            let parts = parts.into_iter().filter_map(|(part, path)| {
                let text = read_value(&path, errors)?;
                let lines = tepui_text_file::value_lines(&text).map(|(_, line)| line);
                let value = match text.split_whitespace().count() {
                    // A single word such as `#fff` is not a comment.
                    1 => text.trim().to_owned(),
                    _ => lines.collect::<Vec<_>>().join("\n"),
                };
                (!value.is_empty()).then(|| format!("{part}:{value}"))
            });
            let value = parts.collect::<Vec<_>>().join(";");
            if !value.is_empty() {
                settings.push(RawSetting {
                    origin: etc.join(name).join(list).display().to_string(),
                    name: (*list).to_owned(),
                    value: Some(value),
                    file: None,
                });
            }
        }
    }
    settings
}

/// Sources the files in a shell, as the packages' init script does, and returns the resulting
/// variables. The files are scripts and may run commands (``ZK=`cat /etc/mesos/zk` ``).
fn source_shell_files(files: &[PathBuf]) -> Result<Vec<(String, String)>, String> {
    let files: Vec<_> = files.iter().filter(|it| it.is_file()).collect();
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let (mut script, mut decoded_files) = (String::new(), Vec::new());
    for (number, file) in (1..).zip(&files) {
        let bytes = std::fs::read(file).unwrap_or_default();
        match tepui_text_file::decode(&bytes) {
            // A shell cannot read a byte order mark, UTF-16 or CRLF. The text may contain secrets,
            // so it is passed in the environment.
            Ok(text) if text.as_bytes() != bytes => {
                script += &format!("eval \"$DECODED_FILE_{number}\"; ");
                decoded_files.push((format!("DECODED_FILE_{number}"), text));
            }
            _ => script += &format!(". \"${{{number}}}\"; "),
        }
    }
    // The files are written for bash, but most work in any shell.
    let shells = ["/bin/bash", "/bin/sh"];
    let shell = shells.iter().find(|it| Path::new(it).exists());
    let output = Command::new(
        shell.ok_or("cannot source these files: neither /bin/bash nor /bin/sh exists")?,
    )
    .args(["-c", &format!("set -a; {script}exec env -0"), "sh"])
    .args(files)
    .env_clear()
    .envs(decoded_files)
    .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
    .stdin(Stdio::null())
    .output()
    .map_err(|error| format!("cannot start a shell to source these files: {error}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !stderr.trim().is_empty() {
        return Err(format!("cannot source these files: {}", stderr.trim()));
    }
    if !output.status.success() {
        let status = output.status;
        return Err(format!(
            "cannot source these files: the shell failed ({status})"
        ));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let pairs = text.split('\0').filter_map(|it| it.split_once('='));
    Ok(pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
