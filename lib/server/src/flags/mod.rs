//! Table-driven flag parsing, compatible with the flag names and syntax of the upstream program
//! (Mesos, Marathon or Chronos).
//!
//! Each binary has one [`FlagTable`]. It lists the supported [`FlagSpec`]s and the flags of the
//! [`UpstreamProgram`] that are not supported ([`UnsupportedFlag`]). Values come from these
//! sources, in increasing order of precedence:
//!
//! 1. the default;
//! 2. the files of a Mesos installation (`--mesos_config`);
//! 3. a directory with one file per flag;
//! 4. `MESOS_<NAME>`;
//! 5. `TEPUI_<NAME>`;
//! 6. the command line.
//!
//! `--name=value`, `--name value`, `--name` and `--no-name` are parsed as in Mesos. A value
//! `file://path` is replaced by the file's content, except for flags whose value is a path. Nothing
//! outside this module reads the environment.

mod declare;
mod files;
mod formerly_unsupported;
mod ip_discovery;
mod reference;
mod sources;
pub mod unsupported;
pub mod value;

pub use declare::{DeclaredFlags, FlagSpec, RawValues};
#[doc(hidden)]
pub use declare::{optional, parse_default, parse_in_range};
pub use sources::MesosInstallation;
pub use unsupported::UnsupportedFlag;
pub use value::{FlagValue, FlagValueError, ValueKind};

use crate::observability::logging::LogFormat;
use clap::{Arg, ArgAction, Command, builder::StyledStr};
use formerly_unsupported::FORMERLY_UNSUPPORTED;
use sources::RawSetting;
use std::{
    collections::BTreeMap,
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

/// The program that a binary replaces, and whose flag conventions it follows.
#[derive(Debug, Clone, Copy)]
pub struct UpstreamProgram {
    /// Display name.
    pub name: &'static str,
    /// Prefix of its environment variables, in lower case.
    pub env_prefix: &'static str,
    /// Prefix that turns a boolean flag off. `no-` is always accepted too.
    pub negation_prefix: &'static str,
    /// Whether an empty environment variable turns a boolean flag on.
    pub empty_env_enables: bool,
    /// Additional environment variables, in lower case, and the flags that they set.
    pub env_aliases: &'static [(&'static str, &'static str)],
}

impl UpstreamProgram {
    /// The conventions of the Mesos master and agent.
    pub const MESOS: UpstreamProgram = UpstreamProgram {
        name: "Mesos",
        env_prefix: "mesos_",
        negation_prefix: "no-",
        empty_env_enables: false,
        env_aliases: &[],
    };

    /// Returns the flag name without its negation prefix, or `None` if it has no such prefix.
    fn strip_negation<'a>(&self, name: &'a str) -> Option<&'a str> {
        let stripped = name.strip_prefix("no-");
        stripped.or_else(|| name.strip_prefix(self.negation_prefix))
    }
}

/// Unsupported Mesos settings that exist only as environment variables (`LIBPROCESS_SSL_...`).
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

/// The complete flag definition of a binary.
#[derive(Debug, Clone, Copy)]
pub struct FlagTable<F> {
    /// Name of the binary.
    pub binary: &'static str,
    /// One sentence for `--help`.
    pub about: &'static str,
    /// The binary's flags, in addition to [`CommonFlags`].
    pub flags: DeclaredFlags<F>,
    /// The program that this binary replaces.
    pub upstream: UpstreamProgram,
    /// Upstream flags that this binary does not support.
    pub unsupported: &'static [UnsupportedFlag],
    /// The configuration files that the Mesos packages install for this binary.
    pub installation: MesosInstallation,
}

/// A flag parsing error. `origin` names the setting as the user gave it: `--port`, `MESOS_PORT`, or
/// a file path.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    /// Not an error: the output of `--help` or `--version`.
    #[error("{0}")]
    Print(StyledStr),
    /// An unknown flag. The message suggests the most similar known one.
    #[error("unknown flag {origin}{}", suggestion.as_ref().map(|it| format!("; did you mean --{it}?")).unwrap_or_default())]
    Unknown {
        /// The setting as the user gave it.
        origin: String,
        /// The most similar known flag.
        suggestion: Option<&'static str>,
    },
    /// An unsupported upstream flag that cannot be ignored without changing behavior.
    #[error("{origin} is not supported: {advice}; pass --leave_out={name} to ignore it")]
    Unsupported {
        /// The setting as the user gave it.
        origin: String,
        /// The flag's name.
        name: &'static str,
        /// What to do instead.
        advice: String,
    },
    /// A flag is repeated on the command line.
    #[error("--{0} is specified more than once")]
    Duplicate(&'static str),
    /// A missing or invalid value.
    #[error("{origin}: {reason}")]
    InvalidValue {
        /// The setting as the user gave it.
        origin: String,
        /// What is wrong and what was expected.
        reason: String,
    },
    /// A positional argument.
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

/// Startup settings other than the binary's own flags.
#[derive(Debug, Clone)]
pub struct StartupInfo {
    /// The flags shared by all daemons.
    pub common: CommonFlags,
    /// Every flag that has a value, formatted for `/flags` with secrets redacted.
    pub display_values: BTreeMap<String, String>,
    /// Upstream flags that were set but are ignored, each with the reason.
    pub ignored: Vec<String>,
    /// The values of the upstream flags that are not declared, but were set to an accepted value.
    pub accepted_values: BTreeMap<&'static str, String>,
    /// Settings that are valid but look like mistakes.
    pub warnings: Vec<String>,
    /// Name of the upstream program.
    pub upstream_name: &'static str,
}

/// The parsed flags and all errors found.
#[derive(Debug)]
pub struct ParsedFlags<F> {
    /// The binary's own flags. Invalid values are replaced by fallbacks.
    pub flags: F,
    /// The remaining settings.
    pub startup: StartupInfo,
    /// All errors found.
    pub errors: Vec<FlagError>,
}

/// A recognized flag name, supported or not.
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

    fn kind(self) -> ValueKind {
        match self {
            KnownFlag::Supported(flag) => flag.kind,
            // The type is unknown, and a list accepts any number of lines.
            KnownFlag::Unsupported(_) => ValueKind::List,
        }
    }

    /// Returns whether the flag may be given without a value.
    fn is_switch(self) -> bool {
        match self {
            KnownFlag::Supported(flag) => flag.kind == ValueKind::Boolean,
            KnownFlag::Unsupported(_) => true,
        }
    }
}

/// Prefix of the environment variables set by the systemd units. They apply only if no other source
/// sets the flag.
const FALLBACK_ENV_PREFIX: &str = "TEPUI_ELSE_";

/// The highest-precedence setting of each flag: its definition, origin and value.
type ResolvedFlags = BTreeMap<&'static str, (KnownFlag, String, String)>;

impl<F> FlagTable<F> {
    /// Parses the flags from all sources, collecting errors instead of stopping at the first.
    ///
    /// `arguments` excludes the program name. `environment` holds name-value pairs. `dir` contains
    /// one file per flag and need not exist.
    ///
    /// # Errors
    /// Only [`FlagError::Print`].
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
        let mut ignored = self.remove_formerly_unsupported(&mut resolved);
        let mut raw_values = RawValues::default();
        for (name, (known, origin, value)) in &resolved {
            if let KnownFlag::Supported(flag) = known {
                match files::resolve(flag.kind, value) {
                    Ok(text) => drop(raw_values.values.insert(name, (origin.clone(), text))),
                    Err(reason) => errors.push(FlagError::invalid_value(origin, reason)),
                }
            }
        }
        ip_discovery::resolve(&mut raw_values);
        let flags = (self.flags.build)(&mut raw_values);
        let common = (CommonFlags::DECLARED.build)(&mut raw_values);
        errors.append(&mut raw_values.errors);
        let leave_out = self.parse_leave_out(&common.leave_out, &mut errors);
        let mut accepted_values = BTreeMap::new();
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
                    rejection => {
                        ignored.push(format!("{origin}: {}", unsupported.reason));
                        if rejection.is_none() && !leave_out.contains(&name) {
                            accepted_values.insert(name, value.clone());
                        }
                    }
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
            accepted_values,
            warnings: Vec::new(),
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

    /// Removes the settings of supported flags that `--leave_out` may name, and describes them.
    fn remove_formerly_unsupported(&self, resolved: &mut ResolvedFlags) -> Vec<String> {
        let names = resolved.get("leave_out").map(|(_, _, it)| it.clone());
        let names = names.iter().flat_map(|it| it.split(','));
        let removed = names.filter_map(|name| match self.find(name.trim())? {
            KnownFlag::Supported(it) if FORMERLY_UNSUPPORTED.contains(&it.name) => {
                resolved.remove(it.name)
            }
            _ => None,
        });
        let describe =
            |(_, origin, _)| format!("{origin}: listed in --leave_out, though supported");
        removed.map(describe).collect()
    }

    /// Resolves the names in `--leave_out`. A name that is not an unsupported upstream flag is an
    /// error.
    fn parse_leave_out(&self, names: &[String], errors: &mut Vec<FlagError>) -> Vec<&'static str> {
        let mut leave_out = Vec::new();
        for name in names {
            match self.find(name) {
                Some(KnownFlag::Unsupported(unsupported)) => leave_out.push(unsupported.name),
                Some(KnownFlag::Supported(it)) if FORMERLY_UNSUPPORTED.contains(&it.name) => {}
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

    /// Resolves a setting to its flag and value. Returns `None` for an unknown name.
    fn resolve(&self, setting: RawSetting) -> Result<Option<(KnownFlag, String)>, FlagError> {
        let RawSetting {
            origin,
            name,
            value,
            file,
        } = setting;
        let invalid = |reason: &str| Err(FlagError::invalid_value(&origin, reason));
        if let Some(known) = self.find(&name) {
            let value = match (value, file) {
                (Some(text), Some(file)) => Some(
                    files::setting_value(known.kind(), &file, &text)
                        .map_err(|reason| FlagError::invalid_value(&origin, reason))?,
                ),
                (value, _) => value,
            };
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

    /// Merges settings into `resolved`; later ones win. Unless `reject_unknown` is set, unknown
    /// names are assumed to belong to another program and are skipped.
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
                    // The flag's type is unknown, but a following non-flag argument can only be its
                    // value.
                    Some(KnownFlag::Unsupported(_)) => true,
                    None => false,
                };
            let value = if takes_next {
                arguments.next_if(|next| !next.starts_with("--"))
            } else {
                value
            };
            let setting = RawSetting {
                origin: format!("--{name}"),
                name: name.to_ascii_lowercase(),
                value,
                file: None,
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
            .version(crate::observability::version::with_commit())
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
}

#[cfg(test)]
mod tests;
