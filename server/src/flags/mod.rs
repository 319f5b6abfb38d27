//! Flags by table, with the names and ways of what a binary takes the place of: Mesos, Marathon.
//!
//! A binary has one table of [`Flag`]s, and of the flags of its [`Original`] that it does without
//! ([`Absent`]). Values come, in rising order of precedence, from the default, the files of a Mesos
//! installation (`--mesos_config`), a folder with a file per flag, `MESOS_<NAME>`, `TEPUI_<NAME>`
//! and the command line; `--name=value`, `--name value`, `--name` and `--no-name` are taken as
//! Mesos takes them. A value `file://path` is replaced by the file's content, except of flags that
//! are paths. Nothing outside this module reads the environment.

pub mod unsupported;
mod declare;
mod sources;
pub mod value;

pub use unsupported::Absent;
pub use declare::{Declared, Flag, Texts};
#[doc(hidden)]
pub use declare::{default, optional, within};
pub use sources::Installation;
pub use value::{Form, Problem, Value};

use crate::logging::Format;
use clap::{Arg, ArgAction, Command, builder::StyledStr};
use sources::Given;
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    path::{Path, PathBuf},
};
use tepui_tls::Asked;

crate::flags! {
    /// Flags that every binary with a table has.
    pub struct Common {
        /// Say everything that is wrong with flags, environment and files, and end: with 0 when
        /// this would start.
        pub check: bool,
        /// File to which the log is written by others, for readers of /files.
        pub external_log_file: Option<PathBuf>,
        /// Flags of what this takes the place of, separated by commas, that are refused here and that
        /// you do without.
        pub leave_out: Vec<String>,
        /// Folder for log files, beside what goes to standard error.
        pub log_dir: Option<PathBuf>,
        /// Seconds for which lines may wait on their way to the files of --log_dir.
        pub logbufsecs: u64 = "0",
        /// How lines of the log are written: text, or json with an object each.
        pub log_format: Format = "text",
        /// TRACE, DEBUG, INFO, WARNING or ERROR.
        pub logging_level: String = "INFO",
        /// Folder in which a Mesos installation has its files (/etc): they are read as its packages
        /// read them.
        pub mesos_config: Option<PathBuf>,
        /// Write no log to standard error.
        pub quiet: bool = "false",
        /// Speak TLS; so it is when --tls_cert_file is given.
        pub tls: Option<bool>,
        /// Certificates that sign those of others, as PEM.
        pub tls_ca_file: Option<PathBuf>,
        /// This process' certificate and those that lead to its authority, as PEM.
        pub tls_cert_file: Option<PathBuf>,
        /// Ask clients for a certificate that --tls_ca_file has signed: none, optional or required.
        /// Who shows one and no password is the principal that its common name says.
        pub tls_client_certs: Asked = "none",
        /// The key of --tls_cert_file, as PEM.
        pub tls_key_file: Option<PathBuf>,
        /// Serve clients that speak no TLS as well, on the same port.
        pub tls_support_downgrade: bool = "false",
    }
}

/// What a binary takes the place of, and whose settings it understands.
#[derive(Debug, Clone, Copy)]
pub struct Original {
    /// As people call it.
    pub name: &'static str,
    /// How names of its variables begin, in lower case.
    pub prefix: &'static str,
    /// What turns a switch off, in front of its name; `no-` always does.
    pub off: &'static str,
    /// Whether a variable without a value turns a switch on.
    pub is_bare_on: bool,
    /// Variables of other names, in lower case, and the flags that they stand for.
    pub variables: &'static [(&'static str, &'static str)],
}

impl Original {
    /// Mesos' masters and agents.
    pub const MESOS: Original = Original {
        name: "Mesos",
        prefix: "mesos_",
        off: "no-",
        is_bare_on: false,
        variables: &[],
    };

    /// The name of a switch that is turned off.
    fn off<'a>(&self, name: &'a str) -> Option<&'a str> {
        let off = name.strip_prefix("no-");
        off.or_else(|| name.strip_prefix(self.off))
    }
}

/// Settings of Mesos that are in the environment alone (`LIBPROCESS_SSL_...`).
const ENVIRONMENT: &[Absent] = &[
    Absent::refused(
        "libprocess_ssl_ca_dir",
        "put the authorities into one file, LIBPROCESS_SSL_CA_FILE or --tls_ca_file",
    ),
    Absent::harmless("libprocess_ssl_ciphers", SUITES),
    Absent::harmless("libprocess_ssl_ecdh_curves", SUITES),
    Absent::harmless("libprocess_ssl_enable_ssl_v3", SUITES),
    Absent::harmless("libprocess_ssl_enable_tls_v1_0", SUITES),
    Absent::harmless("libprocess_ssl_enable_tls_v1_1", SUITES),
    Absent::harmless("libprocess_ssl_enable_tls_v1_2", SUITES),
    Absent::harmless("libprocess_ssl_enable_tls_v1_3", SUITES),
    Absent::harmless("libprocess_ssl_hostname_validation_scheme", CHECKED),
    Absent::harmless("libprocess_ssl_verify_cert", CHECKED),
    Absent::harmless("libprocess_ssl_verify_depth", CHECKED),
    Absent::harmless("libprocess_ssl_verify_ipadd", CHECKED),
    Absent::harmless("libprocess_ssl_verify_server_cert", CHECKED),
];
const SUITES: &str = "TLS 1.2 and 1.3 are spoken, with what is safe today";
const CHECKED: &str = "certificates of servers are always checked, with their names and addresses";

/// Everything that a binary knows about its flags.
#[derive(Debug, Clone, Copy)]
pub struct Table<F> {
    /// Name of the binary.
    pub binary: &'static str,
    /// One sentence for `--help`.
    pub about: &'static str,
    /// The flags, beside those that all binaries have.
    pub flags: Declared<F>,
    /// What it takes the place of.
    pub original: Original,
    /// Flags of that which do not exist here.
    pub absent: &'static [Absent],
    /// The files that Mesos' packages leave for it.
    pub installation: Installation,
}

/// Why flags cannot be used. `origin` is what the setting is called where it was given: `--port`,
/// `MESOS_PORT`, or a file's path.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Not an error: the text that `--help` or `--version` prints.
    #[error("{0}")]
    Print(StyledStr),
    /// A flag that does not exist; names the nearest one.
    #[error("there is no flag {origin}{}", nearest.as_ref().map(|it| format!("; did you mean --{it}?")).unwrap_or_default())]
    Unknown {
        /// As given.
        origin: String,
        /// The most similar one that exists.
        nearest: Option<&'static str>,
    },
    /// A flag of Mesos that does not exist here, and without which things would change.
    #[error("{origin} is not taken: {advice}; --leave_out={name} does without it")]
    Refused {
        /// As given.
        origin: String,
        /// The flag.
        name: &'static str,
        /// What to do instead.
        advice: String,
    },
    /// The same flag twice.
    #[error("--{0} is given twice")]
    Twice(&'static str),
    /// A value that is missing or does not fit.
    #[error("{origin}: {problem}")]
    Value {
        /// As given.
        origin: String,
        /// What is wrong and what would be right.
        problem: String,
    },
    /// A word that is no flag.
    #[error("{0:?} is not a flag: flags look like --name=value")]
    NotAFlag(String),
}

impl Error {
    fn value(origin: &str, problem: impl Into<String>) -> Error {
        Error::Value {
            origin: origin.to_owned(),
            problem: problem.into(),
        }
    }
}

/// How a binary was started, beside its own flags.
#[derive(Debug, Clone)]
pub struct Start {
    /// The flags that every binary has.
    pub common: Common,
    /// Every flag that has a value, as `/flags` shows it: without secrets.
    pub shown: BTreeMap<String, String>,
    /// Flags of the original that were given and that nothing here reads, each with the reason.
    pub left_out: Vec<String>,
    /// What that is called.
    pub original: &'static str,
}

/// What was read, and what was wrong with it.
#[derive(Debug)]
pub struct Parsed<F> {
    /// The binary's own flags; what cannot be used is replaced.
    pub flags: F,
    /// The rest of what was given.
    pub start: Start,
    /// Everything that cannot be used.
    pub problems: Vec<Error>,
}

/// A name that means something.
#[derive(Debug, Clone, Copy)]
enum Known {
    Flag(&'static Flag),
    Absent(&'static Absent),
}

impl Known {
    fn name(self) -> &'static str {
        match self {
            Known::Flag(flag) => flag.name,
            Known::Absent(absent) => absent.name,
        }
    }

    /// Whether it may stand without a value.
    fn is_switch(self) -> bool {
        match self {
            Known::Flag(flag) => flag.form == Form::Switch,
            Known::Absent(_) => true,
        }
    }
}

/// Variables of the units: they count where nothing else says the same.
const ELSE: &str = "TEPUI_ELSE_";

/// The value that counts of all that were given for one name.
type Chosen = BTreeMap<&'static str, (Known, String, String)>;

impl<F> Table<F> {
    /// Reads the flags, and goes on with what is right. `arguments` without the program's name;
    /// `environment` as pairs; `folder` holds a file per flag and may be missing.
    ///
    /// # Errors
    /// [`Error::Print`] alone.
    pub fn parse<A: Into<String>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        environment: impl IntoIterator<Item = (String, String)>,
        folder: Option<&Path>,
    ) -> Result<Parsed<F>, Error> {
        let mut problems = Vec::new();
        let mut upper = Chosen::new();
        if let Some(folder) = folder {
            let given = sources::folder(folder, &mut problems);
            self.choose(given, true, &mut upper, &mut problems);
        }
        let (mut usual, mut others) = (Vec::new(), Vec::new());
        for (name, value) in environment {
            match name.strip_prefix(ELSE) {
                Some(flag) => usual.push((format!("TEPUI_{flag}"), value)),
                None => others.push((name, value)),
            }
        }
        let variables = sources::environment(others, &self.original);
        self.choose(variables, false, &mut upper, &mut problems);
        self.read_arguments(arguments, &mut upper, &mut problems)?;
        let mut chosen = Chosen::new();
        let usual = sources::environment(usual, &self.original);
        self.choose(usual, false, &mut chosen, &mut problems);
        if let Some((_, _, etc)) = upper.get("mesos_config") {
            let given = sources::installation(
                Path::new(etc),
                &self.installation,
                &self.original,
                &mut problems,
            );
            self.choose(given, true, &mut chosen, &mut problems);
        }
        chosen.append(&mut upper);
        let mut texts = Texts::default();
        for (name, (known, origin, value)) in &chosen {
            if let Known::Flag(flag) = known {
                match flag.text(value) {
                    Ok(text) => drop(texts.given.insert(name, (origin.clone(), text))),
                    Err(problem) => problems.push(Error::value(origin, problem)),
                }
            }
        }
        let flags = (self.flags.read)(&mut texts);
        let common = (Common::DECLARED.read)(&mut texts);
        problems.append(&mut texts.problems);
        let without = self.without(&common.leave_out, &mut problems);
        let mut left_out = Vec::new();
        for (name, (known, origin, value)) in chosen {
            if let Known::Absent(absent) = known {
                match absent.objection(&value) {
                    Some(advice) if !without.contains(&name) => problems.push(Error::Refused {
                        origin,
                        name,
                        advice,
                    }),
                    _ => left_out.push(format!("{origin}: {}", absent.reason)),
                }
            }
        }
        let shown = self.flags().filter_map(|flag| {
            let given = texts.given.get(flag.name).map(|(_, text)| &**text);
            let text = given.or(flag.default)?;
            Some((flag.name.to_owned(), (flag.shown)(text)))
        });
        let start = Start {
            common,
            shown: shown.collect(),
            left_out,
            original: self.original.name,
        };
        Ok(Parsed {
            flags,
            start,
            problems,
        })
    }

    fn flags(&self) -> impl Iterator<Item = &'static Flag> {
        self.flags.rows.iter().chain(Common::DECLARED.rows)
    }

    fn find(&self, name: &str) -> Option<Known> {
        let name = name.to_ascii_lowercase();
        let is = |it: &str, alias: Option<&str>| it == name || alias == Some(name.as_str());
        let flag = self.flags().find(|it| is(it.name, it.alias));
        let mut all = self.absent.iter().chain(ENVIRONMENT);
        let absent = all.find(|it| is(it.name, it.alias));
        flag.map(Known::Flag).or(absent.map(Known::Absent))
    }

    /// Names of `--leave_out`; one that is no flag of Mesos is a mistake.
    fn without(&self, names: &[String], problems: &mut Vec<Error>) -> Vec<&'static str> {
        let mut without = Vec::new();
        for name in names {
            match self.find(name) {
                Some(Known::Absent(absent)) => without.push(absent.name),
                Some(Known::Flag(_)) => problems.push(Error::value(
                    "--leave_out",
                    format!("--{name} is taken here: take it away where it is given"),
                )),
                None => problems.push(self.unknown(format!("--{name}"), name)),
            }
        }
        without
    }

    /// What a name and a value stand for.
    fn resolve(&self, given: Given) -> Result<Option<(Known, String)>, Error> {
        let Given {
            origin,
            name,
            value,
        } = given;
        let wrong = |problem: &str| Err(Error::value(&origin, problem));
        if let Some(known) = self.find(&name) {
            let is_bare = |it: &String| it.is_empty() && self.original.is_bare_on;
            return match value.filter(|it| !(known.is_switch() && is_bare(it))) {
                Some(value) => Ok(Some((known, value))),
                None if known.is_switch() => Ok(Some((known, "true".to_owned()))),
                None => wrong("needs a value, as in --name=value"),
            };
        }
        let value = value.filter(|it| !(it.is_empty() && self.original.is_bare_on));
        match self.original.off(&name).and_then(|it| self.find(it)) {
            Some(known) if known.is_switch() && value.is_none() => {
                Ok(Some((known, "false".to_owned())))
            }
            Some(_) => wrong(&format!(
                "{} is only for switches, without a value",
                self.original.off
            )),
            None => Ok(None),
        }
    }

    /// Later ones win. Without `all` those that mean nothing are somebody else's.
    fn choose(&self, given: Vec<Given>, all: bool, chosen: &mut Chosen, problems: &mut Vec<Error>) {
        for given in given {
            let (origin, name) = (given.origin.clone(), given.name.clone());
            match self.resolve(given) {
                Ok(Some((known, value))) => {
                    chosen.insert(known.name(), (known, origin, value));
                }
                Ok(None) if all => problems.push(self.unknown(origin, &name)),
                Ok(None) => {}
                Err(error) => problems.push(error),
            }
        }
    }

    fn read_arguments<A: Into<String>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        chosen: &mut Chosen,
        problems: &mut Vec<Error>,
    ) -> Result<(), Error> {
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
                    _ => problems.push(Error::NotAFlag(argument)),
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
                    Some(Known::Flag(flag)) => flag.form != Form::Switch,
                    // Of its kind nothing is known: a word behind it can only be its value.
                    Some(Known::Absent(_)) => true,
                    None => false,
                };
            let value = match takes_next {
                true => arguments.next_if(|next| !next.starts_with("--")),
                false => value,
            };
            let given = Given {
                origin: format!("--{name}"),
                name: name.to_ascii_lowercase(),
                value,
            };
            match self.resolve(given) {
                Ok(Some((known, _))) if seen.contains(&known.name()) => {
                    problems.push(Error::Twice(known.name()));
                }
                Ok(Some((known, value))) => {
                    seen.push(known.name());
                    chosen.insert(known.name(), (known, format!("--{name}"), value));
                }
                Ok(None) => problems.push(self.unknown(format!("--{name}"), name)),
                Err(error) => problems.push(error),
            }
        }
        Ok(())
    }

    fn unknown(&self, origin: String, name: &str) -> Error {
        let plain = self.original.off(name).unwrap_or(name);
        let nearest = self
            .flags()
            .map(|flag| (strsim::levenshtein(plain, flag.name), flag.name))
            .min()
            .filter(|(distance, _)| *distance <= plain.len().max(4) / 2)
            .map(|(_, name)| name);
        Error::Unknown { origin, nearest }
    }

    fn command(&self) -> Command {
        let prefix = self.original.prefix.to_ascii_uppercase();
        let mut command = Command::new(self.binary)
            .about(self.about)
            .version(env!("CARGO_PKG_VERSION"))
            .disable_help_flag(false)
            .override_usage(format!("{} [--flag=value ...]", self.binary))
            .after_help(format!(
                "Every flag may also be given as TEPUI_<NAME> or {prefix}<NAME> in the environment; \
                 a value file://PATH is read from that file.",
            ));
        let mut flags: Vec<&Flag> = self.flags().collect();
        flags.sort_by_key(|it| it.name);
        for flag in flags {
            let mut argument = Arg::new(flag.name).long(flag.name).help(flag.help);
            argument = match flag.form {
                Form::Switch => argument.action(ArgAction::SetTrue),
                _ => argument.value_name("VALUE"),
            };
            if let Some(default) = flag.default {
                argument = argument.help(format!("{} [default: {default}]", flag.help));
            }
            command = command.arg(argument);
        }
        command
    }

    fn help(&self) -> Error {
        Error::Print(self.command().render_help())
    }

    fn version(&self) -> Error {
        Error::Print(self.command().render_version().into())
    }

    /// What becomes of each flag of the original, as rows of Markdown. `theirs` has them a line each:
    /// process, name and older name, separated by tabs.
    ///
    /// # Errors
    /// A flag of which nothing is said, or one that the original does not have.
    pub fn of_original(&self, theirs: &str, process: &str) -> Result<String, String> {
        let mut text = String::from("| flag | here | |\n|---|---|---|\n");
        let mut seen = Vec::new();
        for line in theirs.lines() {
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
            let known = self.find(name).ok_or(format!("--{name} is not decided"))?;
            if !alias.is_empty() && self.find(alias).map(Known::name) != Some(name) {
                return Err(format!("--{alias} is an older name of --{name}"));
            }
            seen.push(name);
            let (here, why) = match known {
                Known::Flag(flag) => ("taken".to_owned(), flag.help),
                Known::Absent(it) => match it.without {
                    unsupported::Without::Harmless => ("left out".to_owned(), it.reason),
                    unsupported::Without::Refused => ("**refused**".to_owned(), it.reason),
                    unsupported::Without::Only(values) => {
                        let values = format!("`{}`", values.join("`, `"));
                        (format!("{values}; others **refused**"), it.reason)
                    }
                },
            };
            let why = why.replace('|', "\\|");
            // Writing to a text cannot fail.
            let _ = writeln!(text, "| `{name}` | {here} | {why} |");
        }
        match self.absent.iter().find(|it| !seen.contains(&it.name)) {
            Some(it) => Err(format!("{} has no --{}", self.original.name, it.name)),
            None => Ok(text),
        }
    }
}

impl Flag {
    /// The text that was meant: what a file holds that is named in its place.
    fn text(&self, given: &str) -> Result<String, String> {
        let path = match (given.strip_prefix("file://"), self.form) {
            (Some(path), Form::Path) => return Ok(path.to_owned()),
            (Some(path), _) => path,
            // As Mesos takes JSON.
            (None, Form::Json) if given.starts_with('/') => given,
            (None, _) => return Ok(given.to_owned()),
        };
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("{path} cannot be read: {error}"))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

#[cfg(test)]
mod tests;
