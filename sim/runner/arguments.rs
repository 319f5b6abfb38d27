//! Command-line parsing for `tepui-sim`.

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};
use tepui_sim::generate::PlanProfile;

/// The help text.
pub(crate) const USAGE: &str =
    "tepui-sim run [SEED | FIRST..LAST] [--minutes M] [--threads N] [PROFILE]
              [--no-shrink] [--first] [--verbose]
    Runs the plan of each seed (random seeds by default). For each failing seed, prints the
    minimized plan and the command that replays it. --first stops at the first
    failure. PROFILE is --large for a larger cluster, --services or --pods for the built-in
    Marathon scheduler, --jobs for the built-in Chronos scheduler, --executors for a framework
    with custom executors and task groups, or --autoscaler for the cluster autoscaler.
tepui-sim replay SEED [PROFILE] [--keep 1,2,... | none]
                      [--length SECONDS | NANOSECONDSns] [--calm] [--thorough] [--quiet]
    Runs one plan, or selected parts of it, and prints the full trace.
tepui-sim mutations [NAME TREE]
    Lists the mutations, or applies mutation NAME to the source tree TREE.
tepui-sim scenarios [NAME] [SEED | FIRST..LAST] [--trace]
    Runs all scenarios, or only scenario NAME.";

/// The subcommand.
#[derive(Debug, PartialEq)]
pub(crate) enum SimCommand {
    Run,
    Replay,
    Scenarios,
    Mutations,
    Help,
}

/// The parsed command line.
#[derive(Debug)]
pub(crate) struct SimArguments {
    pub(crate) command: SimCommand,
    pub(crate) name: Option<String>,
    pub(crate) source_tree: Option<PathBuf>,
    /// Empty if no seed was given.
    pub(crate) seeds: RangeInclusive<u64>,
    pub(crate) time_limit: Option<Duration>,
    pub(crate) threads: usize,
    pub(crate) size: PlanProfile,
    pub(crate) no_shrink: bool,
    pub(crate) stop_at_first_failure: bool,
    pub(crate) verbose: bool,
    pub(crate) keep: Option<Vec<usize>>,
    pub(crate) length: Option<u64>,
    pub(crate) calm: bool,
    pub(crate) thorough: bool,
    pub(crate) quiet: bool,
    pub(crate) trace: bool,
}

impl SimArguments {
    /// Parses the arguments that follow the program name.
    ///
    /// # Errors
    /// Returns a message that describes the invalid argument.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<SimArguments, String> {
        let command = match args.next().as_deref() {
            Some("run") => SimCommand::Run,
            Some("replay") => SimCommand::Replay,
            Some("scenarios") => SimCommand::Scenarios,
            Some("mutations") => SimCommand::Mutations,
            None | Some("help" | "--help") => SimCommand::Help,
            Some(other) => return Err(format!("unknown command {other:?}")),
        };
        #[allow(clippy::reversed_empty_ranges)] // an empty range means that no seed was given
        let mut arguments = SimArguments {
            command,
            name: None,
            source_tree: None,
            seeds: 1..=0,
            time_limit: None,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            size: PlanProfile::Small,
            no_shrink: false,
            stop_at_first_failure: false,
            verbose: false,
            keep: None,
            length: None,
            calm: false,
            thorough: false,
            quiet: false,
            trace: false,
        };
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or(format!("{arg} requires a value"));
            match arg.as_str() {
                "--minutes" => {
                    let minutes: f64 = parse_number("--minutes", &value()?)?;
                    arguments.time_limit = Some(Duration::from_secs_f64(minutes * 60.0));
                }
                "--threads" => arguments.threads = parse_number("--threads", &value()?)?,
                "--large" => arguments.size = PlanProfile::Large,
                "--services" => arguments.size = PlanProfile::Services,
                "--jobs" => arguments.size = PlanProfile::Jobs,
                "--pods" => arguments.size = PlanProfile::Pods,
                "--executors" => arguments.size = PlanProfile::Executors,
                "--autoscaler" => arguments.size = PlanProfile::Autoscaler,
                "--no-shrink" => arguments.no_shrink = true,
                "--first" => arguments.stop_at_first_failure = true,
                "--verbose" => arguments.verbose = true,
                "--keep" => {
                    let text = value()?;
                    let numbers = text.split(',').filter(|it| *it != "none");
                    let numbers = numbers.map(|it| parse_number("--keep", it));
                    arguments.keep = Some(numbers.collect::<Result<_, _>>()?);
                }
                "--length" => {
                    let text = value()?;
                    arguments.length = Some(match text.strip_suffix("ns") {
                        Some(nanos) => parse_number("--length", nanos)?,
                        None => (parse_number::<f64>("--length", &text)? * 1e9) as u64,
                    });
                }
                "--calm" => arguments.calm = true,
                "--thorough" => arguments.thorough = true,
                "--quiet" => arguments.quiet = true,
                "--trace" => arguments.trace = true,
                flag if flag.starts_with('-') => return Err(format!("unknown flag {flag}")),
                positional => arguments.parse_positional(positional)?,
            }
        }
        Ok(arguments)
    }

    fn parse_positional(&mut self, text: &str) -> Result<(), String> {
        if self.command == SimCommand::Mutations {
            match self.name {
                None => self.name = Some(current_name(text)),
                Some(_) => self.source_tree = Some(text.into()),
            }
        } else if let Some((first, last)) = text.split_once("..") {
            self.seeds = parse_number("seed", first)?..=parse_number("seed", last)?;
        } else if text.starts_with(|it: char| it.is_ascii_digit()) {
            let seed = parse_number("seed", text)?;
            self.seeds = seed..=seed;
        } else if self.command == SimCommand::Scenarios {
            self.name = Some(current_name(text));
        } else {
            return Err(format!(
                "invalid seed {text:?}: expected SEED or FIRST..LAST"
            ));
        }
        Ok(())
    }

    /// Returns the flag that selects the plan size, with a leading space, or "" for the default.
    pub(crate) fn size_flag(&self) -> &'static str {
        match self.size {
            PlanProfile::Small => "",
            PlanProfile::Large => " --large",
            PlanProfile::Services => " --services",
            PlanProfile::Jobs => " --jobs",
            PlanProfile::Pods => " --pods",
            PlanProfile::Executors => " --executors",
            PlanProfile::Autoscaler => " --autoscaler",
        }
    }
}

fn parse_number<T: std::str::FromStr>(label: &str, text: &str) -> Result<T, String> {
    text.parse()
        .map_err(|_| format!("{label}: {text:?} is not a valid number"))
}

/// Accepts the names that a scenario or mutation has in earlier releases.
fn current_name(name: &str) -> String {
    String::from(match name {
        "rough_manners" => "unruly_frameworks",
        "untold_end" => "terminal_status_lost",
        "hanging_disk_keeps_office" => "stalled_leader_stays",
        name => name,
    })
}
