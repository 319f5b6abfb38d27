//! The options that `tepui submit` and a script's `#SBATCH` lines have in common.

use super::values::{self, ArraySpec, Dependencies, GpuCount, NamedResources, TimeLimit};
use clap::{Arg, ArgMatches, Command};
use std::path::PathBuf;

/// The options of `sbatch` that change nothing about what a script computes.
const IGNORED: [(&str, Option<char>); 20] = [
    ("account", Some('A')),
    ("clusters", Some('M')),
    ("comment", None),
    ("distribution", None),
    ("gpu-bind", None),
    ("gres-flags", None),
    ("hint", None),
    ("kill-on-invalid-dep", None),
    ("mail-type", None),
    ("mail-user", None),
    ("mem-bind", None),
    ("ntasks-per-core", None),
    ("ntasks-per-socket", None),
    ("partition", Some('p')),
    ("profile", None),
    ("qos", Some('q')),
    ("switches", None),
    ("threads-per-core", None),
    ("time-min", None),
    ("wckey", None),
];

/// What one `#SBATCH` line or the command line sets.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct BatchOptions {
    /// Name of the job (default: that of the script)
    #[arg(short = 'J', long, value_name = "NAME")]
    pub job_name: Option<String>,
    /// Time limit, as MINUTES, HH:MM:SS or DAYS-HH
    #[arg(short, long, value_parser = values::time)]
    pub time: Option<TimeLimit>,
    /// Number of nodes (default: as few as possible)
    #[arg(short = 'N', long, value_name = "COUNT", value_parser = values::nodes)]
    pub nodes: Option<u32>,
    /// Number of processes that srun and mpiexec start (default: one for each node)
    #[arg(short, long, value_name = "COUNT", value_parser = values::count)]
    pub ntasks: Option<u32>,
    /// Number of those on each node
    #[arg(long, alias = "tasks-per-node", value_name = "COUNT", value_parser = values::count)]
    pub ntasks_per_node: Option<u32>,
    /// CPUs of each of them (default: 1)
    #[arg(short, long, value_name = "COUNT", value_parser = values::count)]
    pub cpus_per_task: Option<u32>,
    /// Make those CPUs whole cores that no other task runs on
    #[arg(long)]
    pub whole_cores: bool,
    /// Memory of each node, in megabytes or with a unit such as 16G (default: 1G for each CPU)
    #[arg(long, value_name = "SIZE", value_parser = values::megabytes)]
    pub mem: Option<f64>,
    /// Memory for each CPU
    #[arg(long, value_name = "SIZE", value_parser = values::megabytes, conflicts_with = "mem")]
    pub mem_per_cpu: Option<f64>,
    /// Disk of each node's sandbox
    #[arg(long, value_name = "SIZE", value_parser = values::megabytes)]
    pub tmp: Option<f64>,
    /// GPUs of all nodes together
    #[arg(short = 'G', long, value_name = "[MODEL:]COUNT", value_parser = values::gpus)]
    pub gpus: Option<GpuCount>,
    /// GPUs of each node
    #[arg(long, value_name = "[MODEL:]COUNT", value_parser = values::gpus)]
    pub gpus_per_node: Option<GpuCount>,
    /// GPUs for each task
    #[arg(long, value_name = "[MODEL:]COUNT", value_parser = values::gpus)]
    pub gpus_per_task: Option<GpuCount>,
    /// Least memory of each GPU
    #[arg(long, value_name = "SIZE", value_parser = values::megabytes)]
    pub gpu_memory: Option<f64>,
    /// GPUs and custom resources of each node, such as gpu:a100:2
    #[arg(long, value_name = "NAME[:COUNT],...", value_parser = values::named_resources)]
    pub gres: Option<NamedResources>,
    /// Custom resources of each node, such as matlab:2
    #[arg(short = 'L', long, value_name = "NAME[:COUNT],...", value_parser = values::named_resources)]
    pub licenses: Option<NamedResources>,
    /// Run it once for each number, such as 0-99, 1,3,7 or 0-100:10; %4 runs four at a time
    #[arg(short, long, value_name = "INDEXES", value_parser = values::array)]
    pub array: Option<ArraySpec>,
    /// Run short indexes of the array in turn in one task, which is many times faster
    #[arg(long)]
    pub chunk: bool,
    /// Wait for other scripts: after, afterany, afterok or afternotok, as in afterok:ID; or singleton
    #[arg(short, long, value_name = "KIND:ID,...", value_parser = values::dependencies)]
    pub dependency: Option<Dependencies>,
    /// File for the output, with %j for the ID, %x for the name, and %A and %a in an array (default:
    /// slurm-%j.out)
    #[arg(short, long, value_name = "PATTERN")]
    pub output: Option<String>,
    /// File for the errors (default: that of the output)
    #[arg(short, long, value_name = "PATTERN")]
    pub error: Option<String>,
    /// Whether those files keep what they had (default: truncate)
    #[arg(long, value_name = "MODE", value_parser = ["append", "truncate"])]
    pub open_mode: Option<String>,
    /// Directory to run in, on a shared file system
    #[arg(short = 'D', long, alias = "workdir", value_name = "DIR")]
    pub chdir: Option<PathBuf>,
    /// Variables to pass on: ALL, NONE, or a list of NAME and NAME=VALUE that may start with ALL
    /// (default: ALL)
    #[arg(long, value_name = "VARIABLES")]
    pub export: Option<String>,
    /// Run only on these hosts
    #[arg(short = 'w', long, value_name = "HOST,...", value_parser = values::hosts)]
    pub nodelist: Option<String>,
    /// Do not run on these hosts
    #[arg(short = 'x', long, value_name = "HOST,...", value_parser = values::hosts)]
    pub exclude: Option<String>,
    /// Wait behind the team's scripts with a lower number
    #[arg(long, value_name = "NUMBER", num_args = 0..=1, require_equals = true, default_missing_value = "100")]
    pub nice: Option<u16>,
    /// Run it in this image
    #[arg(long, value_name = "IMAGE")]
    pub container_image: Option<String>,
    /// Start it again if it is preempted, or if its host is drained
    #[arg(long, overrides_with = "no_requeue")]
    pub requeue: bool,
    /// Do not; this is the default
    #[arg(long)]
    pub no_requeue: bool,
    /// Start it again after a failure, at most this often (default: 0)
    #[arg(long, value_name = "COUNT")]
    pub retries: Option<u16>,
    /// Wait for its end, and exit with its status
    #[arg(short = 'W', long)]
    pub wait: bool,
    /// Accepted for sbatch's users: the output is always just the ID
    #[arg(long, hide = true)]
    pub parsable: bool,
    #[command(flatten)]
    pub ignored: IgnoredOptions,
}

/// Those of [`IGNORED`] that were given.
#[derive(Clone, Debug, Default)]
pub(super) struct IgnoredOptions(pub Vec<&'static str>);

impl clap::FromArgMatches for IgnoredOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<IgnoredOptions, clap::Error> {
        let names = IGNORED.iter().map(|(name, _)| *name);
        Ok(IgnoredOptions(
            names.filter(|name| matches.contains_id(name)).collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(IgnoredOptions::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl clap::Args for IgnoredOptions {
    fn augment_args(command: Command) -> Command {
        command.args(IGNORED.map(|(name, short)| Arg::new(name).long(name).short(short).hide(true)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        IgnoredOptions::augment_args(command)
    }
}

impl BatchOptions {
    /// Returns these options, with those of `earlier` that they leave open.
    pub(super) fn over(self, mut earlier: BatchOptions) -> BatchOptions {
        if self.mem.is_some() || self.mem_per_cpu.is_some() {
            (earlier.mem, earlier.mem_per_cpu) = (None, None);
        }
        let has_gres_gpus = self.gres.as_ref().is_some_and(|gres| gres.gpus.is_some());
        if has_gres_gpus || [&self.gpus, &self.gpus_per_node, &self.gpus_per_task] != [&None; 3] {
            (earlier.gpus, earlier.gpus_per_node, earlier.gpus_per_task) = (None, None, None);
            earlier.gres.iter_mut().for_each(|gres| gres.gpus = None);
        }
        earlier.ignored.0.extend(self.ignored.0);
        BatchOptions {
            job_name: self.job_name.or(earlier.job_name),
            time: self.time.or(earlier.time),
            nodes: self.nodes.or(earlier.nodes),
            ntasks: self.ntasks.or(earlier.ntasks),
            ntasks_per_node: self.ntasks_per_node.or(earlier.ntasks_per_node),
            cpus_per_task: self.cpus_per_task.or(earlier.cpus_per_task),
            whole_cores: self.whole_cores || earlier.whole_cores,
            mem: self.mem.or(earlier.mem),
            mem_per_cpu: self.mem_per_cpu.or(earlier.mem_per_cpu),
            tmp: self.tmp.or(earlier.tmp),
            gpus: self.gpus.or(earlier.gpus),
            gpus_per_node: self.gpus_per_node.or(earlier.gpus_per_node),
            gpus_per_task: self.gpus_per_task.or(earlier.gpus_per_task),
            gpu_memory: self.gpu_memory.or(earlier.gpu_memory),
            gres: self.gres.or(earlier.gres),
            licenses: self.licenses.or(earlier.licenses),
            array: self.array.or(earlier.array),
            chunk: self.chunk || earlier.chunk,
            dependency: self.dependency.or(earlier.dependency),
            output: self.output.or(earlier.output),
            error: self.error.or(earlier.error),
            open_mode: self.open_mode.or(earlier.open_mode),
            chdir: self.chdir.or(earlier.chdir),
            export: self.export.or(earlier.export),
            nodelist: self.nodelist.or(earlier.nodelist),
            exclude: self.exclude.or(earlier.exclude),
            nice: self.nice.or(earlier.nice),
            container_image: self.container_image.or(earlier.container_image),
            requeue: self.requeue || earlier.requeue && !self.no_requeue,
            no_requeue: false,
            retries: self.retries.or(earlier.retries),
            wait: self.wait || earlier.wait,
            parsable: self.parsable || earlier.parsable,
            ignored: earlier.ignored,
        }
    }
}
