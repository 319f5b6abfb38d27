//! Flags by table, with the names and ways of what a binary takes the place of: Mesos, Marathon.
//!
//! A binary has one table of [`Flag`]s, and of the flags of its [`Original`] that it does without
//! ([`Absent`]). Values come, in rising order of precedence, from the default, the files of a Mesos
//! installation (`--mesos_config`), a folder with a file per flag, `MESOS_<NAME>`, `TEPUI_<NAME>`
//! and the command line; `--name=value`, `--name value`, `--name` and `--no-name` are taken as
//! Mesos takes them. A value `file://path` is replaced by the file's content, except of flags that
//! are paths. Nothing outside this module reads the environment.

mod declare;
mod sources;
pub mod unsupported;
pub mod value;

pub use declare::{DeclaredFlags, FlagSpec, RawValues};
#[doc(hidden)]
pub use declare::{optional, parse_default, parse_in_range};
pub use sources::MesosInstallation;
pub use unsupported::UnsupportedFlag;
pub use value::{FlagValue, FlagValueError, ValueKind};

use crate::logging::LogFormat;
use clap::{Arg, ArgAction, Command, builder::StyledStr};
use sources::RawSetting;
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    path::{Path, PathBuf},
};
use tepui_tls::ClientAuth;

crate::flags! {
    /// Flags shared by all daemons.
    pub struct CommonFlags {
        /// Validate the flags, environment and files, report all errors and exit. The exit status
        /// is 0 if the process would start.
        pub check: bool,
        /// Path of an externally managed log file to serve through /files.
        pub external_log_file: Option<PathBuf>,
        /// Comma-separated list of unsupported Mesos, Marathon or Chronos flags to ignore instead
        /// of failing at startup.
        pub leave_out: Vec<String>,
        /// Directory for log files. Logs are also written to standard error.
        pub log_dir: Option<PathBuf>,
        /// Maximum number of seconds to buffer log lines before writing them to --log_dir.
        pub logbufsecs: u64 = "0",
        /// Log format: text, or json for one object per line.
        pub log_format: LogFormat = "text",
        /// Log level: TRACE, DEBUG, INFO, WARNING or ERROR.
        pub logging_level: String = "INFO",
        /// Configuration root of a Mesos installation (usually /etc). Its files are read in the
        /// same way as by the Mesos packages.
        pub mesos_config: Option<PathBuf>,
        /// Disable logging to standard error.
        pub quiet: bool = "false",
        /// Enable TLS. Enabled by default if --tls_cert_file is set.
        pub tls: Option<bool>,
        /// PEM file of CA certificates used to verify peers.
        pub tls_ca_file: Option<PathBuf>,
        /// PEM file with this process's certificate and any intermediate certificates.
        pub tls_cert_file: Option<PathBuf>,
        /// Client certificate mode: none, optional or required. Certificates must be signed by a CA
        /// in --tls_ca_file. A client that sends a certificate and no password is authenticated as
        /// the certificate's common name.
        pub tls_client_certs: ClientAuth = "none",
        /// PEM file with the private key for --tls_cert_file.
        pub tls_key_file: Option<PathBuf>,
        /// Also accept plaintext connections on the TLS port.
        pub tls_support_downgrade: bool = "false",
    }
}

/// What a binary takes the place of, and whose settings it understands.
#[derive(Debug, Clone, Copy)]
pub struct UpstreamProgram {
    /// As people call it.
    pub name: &'static str,
    /// How names of its variables begin, in lower case.
    pub env_prefix: &'static str,
    /// What turns a switch off, in front of its name; `no-` always does.
    pub negation_prefix: &'static str,
    /// Whether a variable without a value turns a switch on.
    pub empty_env_enables: bool,
    /// Variables of other names, in lower case, and the flags that they stand for.
    pub env_aliases: &'static [(&'static str, &'static str)],
}

impl UpstreamProgram {
    /// Mesos' masters and agents.
    pub const MESOS: UpstreamProgram = UpstreamProgram {
        name: "Mesos",
        env_prefix: "mesos_",
        negation_prefix: "no-",
        empty_env_enables: false,
        env_aliases: &[],
    };

    /// The name of a switch that is turned off.
    fn strip_negation<'a>(&self, name: &'a str) -> Option<&'a str> {
        let stripped = name.strip_prefix("no-");
        stripped.or_else(|| name.strip_prefix(self.negation_prefix))
    }
}

/// Settings of Mesos that are in the environment alone (`LIBPROCESS_SSL_...`).
const UNSUPPORTED_SSL_SETTINGS: &[UnsupportedFlag] = &[
    UnsupportedFlag::rejected(
        "libprocess_ssl_ca_dir",
        "put the CA certificates in one file and set LIBPROCESS_SSL_CA_FILE or --tls_ca_file",
    ),
    UnsupportedFlag::ignored("libprocess_ssl_ciphers", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_ecdh_curves", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_enable_ssl_v3", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_enable_tls_v1_0", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_enable_tls_v1_1", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_enable_tls_v1_2", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_enable_tls_v1_3", TLS_VERSIONS_REASON),
    UnsupportedFlag::ignored(
        "libprocess_ssl_hostname_validation_scheme",
        VERIFICATION_REASON,
    ),
    UnsupportedFlag::ignored("libprocess_ssl_verify_cert", VERIFICATION_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_verify_depth", VERIFICATION_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_verify_ipadd", VERIFICATION_REASON),
    UnsupportedFlag::ignored("libprocess_ssl_verify_server_cert", VERIFICATION_REASON),
];
const TLS_VERSIONS_REASON: &str =
    "TLS 1.2 and 1.3 are always enabled, with secure default algorithms";
const VERIFICATION_REASON: &str =
    "server certificates are always verified, including host names and IP addresses";

/// Everything that a binary knows about its flags.
#[derive(Debug, Clone, Copy)]
pub struct FlagTable<F> {
    /// Name of the binary.
    pub binary: &'static str,
    /// One sentence for `--help`.
    pub about: &'static str,
    /// The flags, beside those that all binaries have.
    pub flags: DeclaredFlags<F>,
    /// What it takes the place of.
    pub upstream: UpstreamProgram,
    /// Flags of that which do not exist here.
    pub unsupported: &'static [UnsupportedFlag],
    /// The files that Mesos' packages leave for it.
    pub installation: MesosInstallation,
}

/// Why flags cannot be used. `origin` is what the setting is called where it was given: `--port`,
/// `MESOS_PORT`, or a file's path.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    /// Not an error: the text that `--help` or `--version` prints.
    #[error("{0}")]
    Print(StyledStr),
    /// A flag that does not exist; names the nearest one.
    #[error("unknown flag {origin}{}", suggestion.as_ref().map(|it| format!("; did you mean --{it}?")).unwrap_or_default())]
    Unknown {
        /// As given.
        origin: String,
        /// The most similar one that exists.
        suggestion: Option<&'static str>,
    },
    /// A flag of Mesos that does not exist here, and without which things would change.
    #[error("{origin} is not supported: {advice}; pass --leave_out={name} to ignore it")]
    Unsupported {
        /// As given.
        origin: String,
        /// The flag.
        name: &'static str,
        /// What to do instead.
        advice: String,
    },
    /// The same flag twice.
    #[error("--{0} is specified more than once")]
    Duplicate(&'static str),
    /// A value that is missing or does not fit.
    #[error("{origin}: {reason}")]
    InvalidValue {
        /// As given.
        origin: String,
        /// What is wrong and what would be right.
        reason: String,
    },
    /// A word that is no flag.
    #[error("unexpected argument {0:?}: expected --name=value")]
    NotAFlag(String),
}

impl FlagError {
    fn invalid_value(origin: &str, reason: impl Into<String>) -> FlagError {
        FlagError::InvalidValue {
            origin: origin.to_owned(),
            reason: reason.into(),
        }
    }
}

/// How a binary was started, beside its own flags.
#[derive(Debug, Clone)]
pub struct StartupInfo {
    /// The flags that every binary has.
    pub common: CommonFlags,
    /// Every flag that has a value, as `/flags` shows it: without secrets.
    pub display_values: BTreeMap<String, String>,
    /// Flags of the original that were given and that nothing here reads, each with the reason.
    pub ignored: Vec<String>,
    /// What that is called.
    pub upstream_name: &'static str,
}

/// What was read, and what was wrong with it.
#[derive(Debug)]
pub struct ParsedFlags<F> {
    /// The binary's own flags; what cannot be used is replaced.
    pub flags: F,
    /// The rest of what was given.
    pub startup: StartupInfo,
    /// Everything that cannot be used.
    pub errors: Vec<FlagError>,
}

/// A name that means something.
#[derive(Debug, Clone, Copy)]
enum KnownFlag {
    Supported(&'static FlagSpec),
    Unsupported(&'static UnsupportedFlag),
}

impl KnownFlag {
    fn name(self) -> &'static str {
        match self {
            KnownFlag::Supported(flag) => flag.name,
            KnownFlag::Unsupported(unsupported) => unsupported.name,
        }
    }

    /// Whether it may stand without a value.
    fn is_switch(self) -> bool {
        match self {
            KnownFlag::Supported(flag) => flag.kind == ValueKind::Boolean,
            KnownFlag::Unsupported(_) => true,
        }
    }
}

/// Variables of the units: they count where nothing else says the same.
const FALLBACK_ENV_PREFIX: &str = "TEPUI_ELSE_";

/// The value that counts of all that were given for one name.
type ResolvedFlags = BTreeMap<&'static str, (KnownFlag, String, String)>;

impl<F> FlagTable<F> {
    /// Reads the flags, and goes on with what is right. `arguments` without the program's name;
    /// `environment` as pairs; `folder` holds a file per flag and may be missing.
    ///
    /// # Errors
    /// [`Error::Print`] alone.
    pub fn parse<A: Into<String>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        environment: impl IntoIterator<Item = (String, String)>,
        dir: Option<&Path>,
    ) -> Result<ParsedFlags<F>, FlagError> {
        let mut errors = Vec::new();
        let mut overrides = ResolvedFlags::new();
        if let Some(dir) = dir {
            let raw = sources::from_directory(dir, &mut errors);
            self.merge(raw, true, &mut overrides, &mut errors);
        }
        let (mut fallbacks, mut others) = (Vec::new(), Vec::new());
        for (name, value) in environment {
            match name.strip_prefix(FALLBACK_ENV_PREFIX) {
                Some(flag) => fallbacks.push((format!("TEPUI_{flag}"), value)),
                None => others.push((name, value)),
            }
        }
        let variables = sources::from_environment(others, &self.upstream);
        self.merge(variables, false, &mut overrides, &mut errors);
        self.parse_arguments(arguments, &mut overrides, &mut errors)?;
        let mut resolved = ResolvedFlags::new();
        let fallbacks = sources::from_environment(fallbacks, &self.upstream);
        self.merge(fallbacks, false, &mut resolved, &mut errors);
        if let Some((_, _, etc)) = overrides.get("mesos_config") {
            let raw = sources::from_installation(
                Path::new(etc),
                &self.installation,
                &self.upstream,
                &mut errors,
            );
            self.merge(raw, true, &mut resolved, &mut errors);
        }
        resolved.append(&mut overrides);
        let mut raw_values = RawValues::default();
        for (name, (known, origin, value)) in &resolved {
            if let KnownFlag::Supported(flag) = known {
                match flag.resolve_value(value) {
                    Ok(text) => drop(raw_values.values.insert(name, (origin.clone(), text))),
                    Err(reason) => errors.push(FlagError::invalid_value(origin, reason)),
                }
            }
        }
        let flags = (self.flags.build)(&mut raw_values);
        let common = (CommonFlags::DECLARED.build)(&mut raw_values);
        errors.append(&mut raw_values.errors);
        let leave_out = self.parse_leave_out(&common.leave_out, &mut errors);
        let mut ignored = Vec::new();
        for (name, (known, origin, value)) in resolved {
            if let KnownFlag::Unsupported(unsupported) = known {
                match unsupported.rejection_reason(&value) {
                    Some(advice) if !leave_out.contains(&name) => {
                        errors.push(FlagError::Unsupported {
                            origin,
                            name,
                            advice,
                        })
                    }
                    _ => ignored.push(format!("{origin}: {}", unsupported.reason)),
                }
            }
        }
        let display_values = self.all_flags().filter_map(|flag| {
            let raw = raw_values.values.get(flag.name).map(|(_, text)| &**text);
            let text = raw.or(flag.default)?;
            Some((flag.name.to_owned(), (flag.display)(text)))
        });
        let startup = StartupInfo {
            common,
            display_values: display_values.collect(),
            ignored,
            upstream_name: self.upstream.name,
        };
        Ok(ParsedFlags {
            flags,
            startup,
            errors,
        })
    }

    fn all_flags(&self) -> impl Iterator<Item = &'static FlagSpec> {
        self.flags.specs.iter().chain(CommonFlags::DECLARED.specs)
    }

    fn find(&self, name: &str) -> Option<KnownFlag> {
        let name = name.to_ascii_lowercase();
        let has_name = |it: &str, alias: Option<&str>| it == name || alias == Some(name.as_str());
        let flag = self.all_flags().find(|it| has_name(it.name, it.alias));
        let mut all_unsupported = self.unsupported.iter().chain(UNSUPPORTED_SSL_SETTINGS);
        let unsupported = all_unsupported.find(|it| has_name(it.name, it.alias));
        flag.map(KnownFlag::Supported)
            .or(unsupported.map(KnownFlag::Unsupported))
    }

    /// Names of `--leave_out`; one that is no flag of Mesos is a mistake.
    fn parse_leave_out(&self, names: &[String], errors: &mut Vec<FlagError>) -> Vec<&'static str> {
        let mut leave_out = Vec::new();
        for name in names {
            match self.find(name) {
                Some(KnownFlag::Unsupported(unsupported)) => leave_out.push(unsupported.name),
                Some(KnownFlag::Supported(_)) => errors.push(FlagError::invalid_value(
                    "--leave_out",
                    format!(
                        "--{name} is supported and cannot be ignored: remove it where it is set"
                    ),
                )),
                None => errors.push(self.unknown_flag_error(format!("--{name}"), name)),
            }
        }
        leave_out
    }

    /// What a name and a value stand for.
    fn resolve(&self, setting: RawSetting) -> Result<Option<(KnownFlag, String)>, FlagError> {
        let RawSetting {
            origin,
            name,
            value,
        } = setting;
        let invalid = |reason: &str| Err(FlagError::invalid_value(&origin, reason));
        if let Some(known) = self.find(&name) {
            let is_empty_switch = |it: &String| it.is_empty() && self.upstream.empty_env_enables;
            return match value.filter(|it| !(known.is_switch() && is_empty_switch(it))) {
                Some(value) => Ok(Some((known, value))),
                None if known.is_switch() => Ok(Some((known, "true".to_owned()))),
                None => invalid("missing value: expected --name=value"),
            };
        }
        let value = value.filter(|it| !(it.is_empty() && self.upstream.empty_env_enables));
        match self
            .upstream
            .strip_negation(&name)
            .and_then(|it| self.find(it))
        {
            Some(known) if known.is_switch() && value.is_none() => {
                Ok(Some((known, "false".to_owned())))
            }
            Some(_) => invalid(&format!(
                "{} applies only to boolean flags and takes no value",
                self.upstream.negation_prefix
            )),
            None => Ok(None),
        }
    }

    /// Later ones win. Without `all` those that mean nothing are somebody else's.
    fn merge(
        &self,
        raw: Vec<RawSetting>,
        reject_unknown: bool,
        resolved: &mut ResolvedFlags,
        errors: &mut Vec<FlagError>,
    ) {
        for raw in raw {
            let (origin, name) = (raw.origin.clone(), raw.name.clone());
            match self.resolve(raw) {
                Ok(Some((known, value))) => {
                    resolved.insert(known.name(), (known, origin, value));
                }
                Ok(None) if reject_unknown => errors.push(self.unknown_flag_error(origin, &name)),
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
    }

    fn parse_arguments<A: Into<String>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        resolved: &mut ResolvedFlags,
        errors: &mut Vec<FlagError>,
    ) -> Result<(), FlagError> {
        let mut seen: Vec<&'static str> = Vec::new();
        let mut arguments = arguments.into_iter().map(Into::into).peekable();
        while let Some(argument) = arguments.next() {
            if argument == "--" {
                break;
            }
            let Some(body) = argument.strip_prefix("--") else {
                match argument.as_str() {
                    "-h" => return Err(self.help()),
                    "-V" => return Err(self.version()),
                    _ => errors.push(FlagError::NotAFlag(argument)),
                }
                continue;
            };
            let (name, value) = match body.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (body, None),
            };
            match name {
                "help" => return Err(self.help()),
                "version" => return Err(self.version()),
                _ => {}
            }
            let takes_next = value.is_none()
                && match self.find(name) {
                    Some(KnownFlag::Supported(flag)) => flag.kind != ValueKind::Boolean,
                    // Of its kind nothing is known: a word behind it can only be its value.
                    Some(KnownFlag::Unsupported(_)) => true,
                    None => false,
                };
            let value = match takes_next {
                true => arguments.next_if(|next| !next.starts_with("--")),
                false => value,
            };
            let setting = RawSetting {
                origin: format!("--{name}"),
                name: name.to_ascii_lowercase(),
                value,
            };
            match self.resolve(setting) {
                Ok(Some((known, _))) if seen.contains(&known.name()) => {
                    errors.push(FlagError::Duplicate(known.name()));
                }
                Ok(Some((known, value))) => {
                    seen.push(known.name());
                    resolved.insert(known.name(), (known, format!("--{name}"), value));
                }
                Ok(None) => errors.push(self.unknown_flag_error(format!("--{name}"), name)),
                Err(error) => errors.push(error),
            }
        }
        Ok(())
    }

    fn unknown_flag_error(&self, origin: String, name: &str) -> FlagError {
        let base_name = self.upstream.strip_negation(name).unwrap_or(name);
        let nearest = self
            .all_flags()
            .map(|flag| (strsim::levenshtein(base_name, flag.name), flag.name))
            .min()
            .filter(|(distance, _)| *distance <= base_name.len().max(4) / 2)
            .map(|(_, name)| name);
        FlagError::Unknown {
            origin,
            suggestion: nearest,
        }
    }

    fn clap_command(&self) -> Command {
        let prefix = self.upstream.env_prefix.to_ascii_uppercase();
        let mut command = Command::new(self.binary)
            .about(self.about)
            .version(env!("CARGO_PKG_VERSION"))
            .disable_help_flag(false)
            .override_usage(format!("{} [--flag=value ...]", self.binary))
            .after_help(format!(
                "Every flag can also be set as TEPUI_<NAME> or {prefix}<NAME> in the \
                 environment; a value of the form file://PATH is read from that file.",
            ));
        let mut flags: Vec<&FlagSpec> = self.all_flags().collect();
        flags.sort_by_key(|it| it.name);
        for flag in flags {
            let mut argument = Arg::new(flag.name).long(flag.name).help(flag.help);
            argument = match flag.kind {
                ValueKind::Boolean => argument.action(ArgAction::SetTrue),
                _ => argument.value_name("VALUE"),
            };
            if let Some(default) = flag.default {
                argument = argument.help(format!("{} [default: {default}]", flag.help));
            }
            command = command.arg(argument);
        }
        command
    }

    fn help(&self) -> FlagError {
        FlagError::Print(self.clap_command().render_help())
    }

    fn version(&self) -> FlagError {
        FlagError::Print(self.clap_command().render_version().into())
    }

    /// What becomes of each flag of the original, as rows of Markdown. `theirs` has them a line each:
    /// process, name and older name, separated by tabs.
    ///
    /// # Errors
    /// A flag of which nothing is said, or one that the original does not have.
    pub fn compatibility_table(
        &self,
        upstream_flags: &str,
        process: &str,
    ) -> Result<String, String> {
        let mut table = String::from("| flag | here | |\n|---|---|---|\n");
        let mut seen = Vec::new();
        for line in upstream_flags.lines() {
            let mut columns = line.split('\t');
            if columns.next() != Some(process) {
                continue;
            }
            let name = columns.next().unwrap_or_default();
            let alias = columns.next().unwrap_or_default();
            // The command line alone has these two.
            if matches!(name, "help" | "version") {
                continue;
            }
            let known = self
                .find(name)
                .ok_or(format!("--{name} is missing from the flag table"))?;
            if !alias.is_empty() && self.find(alias).map(KnownFlag::name) != Some(name) {
                return Err(format!(
                    "--{alias} must be declared as an alias of --{name}"
                ));
            }
            seen.push(name);
            let (support, description) = match known {
                KnownFlag::Supported(flag) => ("supported".to_owned(), flag.help),
                KnownFlag::Unsupported(unsupported) => match unsupported.policy {
                    unsupported::UnsupportedPolicy::Ignore => {
                        ("ignored".to_owned(), unsupported.reason)
                    }
                    unsupported::UnsupportedPolicy::Reject => {
                        ("**rejected**".to_owned(), unsupported.reason)
                    }
                    unsupported::UnsupportedPolicy::AllowOnly(values) => {
                        let values = format!("`{}`", values.join("`, `"));
                        (format!("{values}; others **rejected**"), unsupported.reason)
                    }
                },
            };
            let description = description.replace('|', "\\|");
            // Writing to a text cannot fail.
            let _ = writeln!(table, "| `{name}` | {support} | {description} |");
        }
        match self.unsupported.iter().find(|it| !seen.contains(&it.name)) {
            Some(unsupported) => Err(format!(
                "{} has no --{}",
                self.upstream.name, unsupported.name
            )),
            None => Ok(table),
        }
    }
}

impl FlagSpec {
    /// The text that was meant: what a file holds that is named in its place.
    fn resolve_value(&self, raw: &str) -> Result<String, String> {
        let path = match (raw.strip_prefix("file://"), self.kind) {
            (Some(path), ValueKind::Path) => return Ok(path.to_owned()),
            (Some(path), _) => path,
            // As Mesos takes JSON.
            (None, ValueKind::Json) if raw.starts_with('/') => raw,
            (None, _) => return Ok(raw.to_owned()),
        };
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot read {path}: {error}"))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

#[cfg(test)]
mod tests;
