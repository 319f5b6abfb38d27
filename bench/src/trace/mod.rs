//! Job traces: the CSV format and a seeded generator of synthetic traces.

pub(crate) mod omniscient;
pub(crate) mod parameters;

use crate::harness::{measurement::Measurement, random::WorkloadRng, result::MetricUnit};
use anyhow::{Context, Result, bail};
use std::{
    fmt::Write,
    path::{Path, PathBuf},
};

use omniscient::{JobTiming, ResourceSize};

/// The CSV header line.
pub(crate) const COLUMNS: &str = "submit_s,job,user,tier,tasks,cpus,mem_mb,duration_s";

/// Maximum size of a trace file, about ten million jobs.
const MAX_FILE_BYTES: u64 = 1 << 30;
const MAX_JOBS: usize = 10_000_000;

/// A group of identical tasks that are submitted together.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TraceJob {
    /// Submission time in seconds from the start of the trace.
    pub(crate) submit_secs: f64,
    /// Job name.
    pub(crate) name: String,
    /// The user that submitted the job.
    pub(crate) user: String,
    /// The job's role. Roles listed in [`TIERS`] have weights.
    pub(crate) tier: String,
    /// Number of tasks.
    pub(crate) tasks: u64,
    /// CPUs per task, in thousandths.
    pub(crate) cpus_millis: u64,
    /// Memory per task, in MB.
    pub(crate) mem_mb: u64,
    /// Duration of each task, in seconds.
    pub(crate) duration: f64,
}

/// A priority tier of a synthetic trace.
pub(crate) struct Tier {
    /// Role name.
    pub(crate) name: &'static str,
    /// Role weight, in millionths.
    pub(crate) weight: u64,
    /// Percentage of all jobs that belong to this tier.
    percent_of_jobs: u64,
    /// Log-normal distribution of task durations: the median in seconds, and sigma.
    duration: (f64, f64),
}

/// Tiers modeled on the public cluster traces. Their papers agree that most jobs are small, short
/// and of low priority, while a few long ones occupy most hosts.
pub(crate) const TIERS: [Tier; 4] = [
    Tier {
        name: "production",
        weight: 8_000_000,
        percent_of_jobs: 8,
        duration: (7_200.0, 1.2),
    },
    Tier {
        name: "mid",
        weight: 4_000_000,
        percent_of_jobs: 12,
        duration: (900.0, 1.4),
    },
    Tier {
        name: "batch",
        weight: 2_000_000,
        percent_of_jobs: 45,
        duration: (240.0, 1.5),
    },
    Tier {
        name: "free",
        weight: 1_000_000,
        percent_of_jobs: 35,
        duration: (90.0, 1.5),
    },
];

/// Options of `tepui-bench generate-trace`.
#[derive(Debug, clap::Args)]
pub(crate) struct GenerateTraceOptions {
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of jobs
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    jobs: u64,
    /// Number of users
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=2_000))]
    users: u64,
    /// Average total CPU demand; the arrival rate is chosen to match it
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    cpus: u64,
    /// Maximum task duration in seconds
    #[arg(long, default_value_t = 86_400, value_parser = clap::value_parser!(u64).range(5..=10_000_000))]
    longest_s: u64,
    /// Output file
    #[arg(long, value_name = "FILE.csv")]
    out: PathBuf,
}

/// Generates a synthetic trace and writes it as CSV.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn generate(options: &GenerateTraceOptions) -> Result<()> {
    let jobs = synthesize(&SyntheticTraceSpec {
        seed: options.seed,
        jobs: options.jobs,
        users: options.users,
        cpus: options.cpus,
        max_duration_secs: options.longest_s,
    });
    crate::harness::result::write_atomically(&options.out, &to_csv(&jobs))
}

/// Parameters of a synthetic trace.
pub(crate) struct SyntheticTraceSpec {
    pub(crate) seed: u64,
    pub(crate) jobs: u64,
    pub(crate) users: u64,
    /// Average total CPU demand.
    pub(crate) cpus: u64,
    /// Maximum task duration in seconds, at least 5.
    pub(crate) max_duration_secs: u64,
}

/// Names of the omniscient scheduler's wait time and response time metrics.
pub(crate) const OMNISCIENT_METRICS: (&str, &str) =
    ("wait of a job, omniscient", "response of a job, omniscient");

/// Reads or generates the jobs that the run's parameters specify.
///
/// # Errors
/// Fails if the file is not a valid trace, or if a task does not fit on a host.
pub(crate) fn load_jobs(
    measure: &Measurement,
    host_size: ResourceSize,
    agents: u64,
) -> Result<Vec<TraceJob>> {
    let file = measure.values.text("file");
    let jobs = if file.is_empty() {
        synthesize(&SyntheticTraceSpec {
            seed: measure.seed,
            jobs: measure.number("jobs"),
            users: measure.number("users"),
            cpus: (agents * host_size.cpus as u64 * measure.number("full_percent") / 100_000)
                .max(1),
            max_duration_secs: measure.number("longest_s"),
        })
    } else {
        read(Path::new(file))?
    };
    if let Some(it) = jobs
        .iter()
        .find(|it| !host_size.contains(ResourceSize::of_task(it)))
    {
        bail!(
            "tasks of job {:?} need {} cpus and {} MB, but hosts have only {} cpus and {} MB",
            it.name,
            it.cpus_millis as f64 / 1e3,
            it.mem_mb,
            host_size.cpus / 1_000,
            host_size.mem,
        );
    }
    Ok(jobs)
}

/// Records two samples per finished job: the wait time (submission to the first task's start) and
/// the response time (submission to the last task's end).
pub(crate) fn record_response_times(
    measure: &mut Measurement,
    jobs: &[TraceJob],
    (wait, response): (&str, &str),
    timings: &[JobTiming],
) {
    for (job, timing) in jobs.iter().zip(timings).filter(|it| it.1.ended > 0.0) {
        measure.record_sample(wait, MetricUnit::Seconds, timing.started - job.submit_secs);
        measure.record_sample(
            response,
            MetricUnit::Seconds,
            timing.ended - job.submit_secs,
        );
    }
}

/// Generates a synthetic trace. Three quarters of the jobs have one task; the rest have a
/// Pareto-distributed count of up to 2,000. Sizes and durations are log-normal, arrivals are a
/// Poisson process, and a few users submit most jobs.
pub(crate) fn synthesize(spec: &SyntheticTraceSpec) -> Vec<TraceJob> {
    let mut random = WorkloadRng::new(spec.seed, 6);
    let mut jobs = Vec::new();
    let mut cpu_seconds = 0.0;
    for index in 0..spec.jobs {
        let mut percentile = random.below(100);
        let tier = TIERS
            .iter()
            .find(|it| match percentile.checked_sub(it.percent_of_jobs) {
                Some(rest) => {
                    percentile = rest;
                    false
                }
                None => true,
            });
        let tier = tier.unwrap_or(&TIERS[2]);
        let tasks = match random.below(4) {
            0 => (2.0 / (1.0 - random.unit_interval()).powf(1.0 / 1.1)).min(2_000.0) as u64,
            _ => 1,
        };
        // A tenth of the users submit half of the jobs.
        let heavy_users = spec.users.div_ceil(10);
        let user = match random.below(2) {
            0 => random.below(heavy_users),
            _ => random.below(spec.users),
        };
        let cpus = random.log_normal(600.0, 0.9).clamp(50.0, 8_000.0) as u64;
        let mem_mb = random.log_normal(1_500.0, 1.0).clamp(32.0, 16_000.0) as u64;
        let (median, sigma) = tier.duration;
        let duration = random
            .log_normal(median, sigma)
            .clamp(5.0, spec.max_duration_secs as f64)
            .round();
        cpu_seconds += tasks as f64 * cpus as f64 / 1e3 * duration;
        jobs.push(TraceJob {
            submit_secs: 0.0,
            name: format!("job-{index}"),
            user: format!("user-{user}"),
            tier: tier.name.to_owned(),
            tasks,
            cpus_millis: cpus,
            mem_mb,
            duration,
        });
    }
    // Space the arrivals so that the average CPU demand matches the target.
    let mean_interarrival = cpu_seconds / spec.cpus.max(1) as f64 / spec.jobs.max(1) as f64;
    let mut now = 0.0;
    for it in &mut jobs {
        now += random.exponential(mean_interarrival);
        it.submit_secs = (now * 1e3).round() / 1e3;
    }
    jobs
}

/// Formats jobs as a CSV file.
fn to_csv(jobs: &[TraceJob]) -> String {
    let mut text = format!("{COLUMNS}\n");
    for it in jobs {
        let cpus = it.cpus_millis as f64 / 1e3;
        let _ = writeln!(
            text,
            "{},{},{},{},{},{cpus},{},{}",
            it.submit_secs, it.name, it.user, it.tier, it.tasks, it.mem_mb, it.duration
        );
    }
    text
}

/// Reads a trace file and returns its jobs in submission order.
///
/// # Errors
/// Fails if the file is unreadable, too large or malformed. A parse error includes the line number.
pub(crate) fn read(path: &Path) -> Result<Vec<TraceJob>> {
    let name = path.display();
    let size = std::fs::metadata(path)
        .with_context(|| format!("cannot read {name}"))?
        .len();
    if size > MAX_FILE_BYTES {
        bail!("{name} is {size} bytes; the limit for a trace is {MAX_FILE_BYTES}");
    }
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
    parse(&text).with_context(|| format!("{name} is not a valid trace"))
}

fn parse(text: &str) -> Result<Vec<TraceJob>> {
    let mut lines = text.lines().zip(1..);
    match lines.next() {
        Some((header, _)) if header.trim() == COLUMNS => {}
        _ => bail!("line 1: expected the columns {COLUMNS}"),
    }
    let mut jobs = Vec::new();
    for (line, number) in lines.filter(|it| !it.0.trim().is_empty()) {
        let job = parse_line(line).map_err(|error| anyhow::anyhow!("line {number}: {error}"))?;
        if jobs.len() == MAX_JOBS {
            bail!("line {number}: more than {MAX_JOBS} jobs");
        }
        jobs.push(job);
    }
    if jobs.is_empty() {
        bail!("the file contains no jobs");
    }
    jobs.sort_by(|a: &TraceJob, b: &TraceJob| a.submit_secs.total_cmp(&b.submit_secs));
    Ok(jobs)
}

fn parse_line(line: &str) -> Result<TraceJob, String> {
    let fields: Vec<&str> = line.split(',').map(str::trim).collect();
    let [submit, name, user, tier, tasks, cpus, mem, duration] = fields[..] else {
        return Err(format!("{} columns; expected {COLUMNS}", fields.len()));
    };
    let number = |column: &str, text: &str, min: f64, max: f64| match text.parse::<f64>() {
        Ok(it) if (min..=max).contains(&it) => Ok(it),
        _ => Err(format!(
            "{column} is {text:?}; expected a number from {min} to {max}"
        )),
    };
    tepui_model::role::validate(tier).map_err(|error| format!("tier: {error}"))?;
    if name.is_empty() || user.is_empty() {
        return Err("job and user cannot be empty".to_owned());
    }
    Ok(TraceJob {
        submit_secs: number("submit_s", submit, 0.0, 1e9)?,
        name: name.to_owned(),
        user: user.to_owned(),
        tier: tier.to_owned(),
        tasks: number("tasks", tasks, 1.0, 1e6)? as u64,
        cpus_millis: (number("cpus", cpus, 0.001, 1e4)? * 1e3).round() as u64,
        mem_mb: number("mem_mb", mem, 1.0, 1e8)? as u64,
        duration: number("duration_s", duration, 0.001, 1e8)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_jobs() -> Vec<TraceJob> {
        synthesize(&SyntheticTraceSpec {
            seed: 1,
            jobs: 2_000,
            users: 20,
            cpus: 1_000,
            max_duration_secs: 86_400,
        })
    }

    #[test]
    fn synthetic_trace_round_trips_and_is_deterministic() {
        let jobs = sample_jobs();
        assert_eq!(parse(&to_csv(&jobs)).unwrap(), jobs);
        assert_eq!(sample_jobs(), jobs);
        // The average CPU demand matches the target.
        let cpu_seconds: f64 = jobs
            .iter()
            .map(|it| it.tasks as f64 * it.cpus_millis as f64 / 1e3 * it.duration)
            .sum();
        let mean_cpu_demand = cpu_seconds / jobs.last().unwrap().submit_secs;
        assert!(
            (800.0..1_250.0).contains(&mean_cpu_demand),
            "{mean_cpu_demand}"
        );
        let single = jobs.iter().filter(|it| it.tasks == 1).count();
        assert!((1_350..1_650).contains(&single), "{single}");
    }

    #[test]
    fn parse_errors_name_the_line_and_column() {
        for (line, expected) in [
            ("", "no job"),
            ("1,j,u,free,1,1,1", "7 columns"),
            ("-1,j,u,free,1,1,1,1", "line 2: submit_s is \"-1\""),
            ("1,j,u,free,0,1,1,1", "tasks"),
            ("1,j,u,free,1,NaN,1,1", "cpus is \"NaN\""),
            ("1,j,u,free,1,1,1e18,1", "mem_mb"),
            ("1,j,u,/free,1,1,1,1", "tier"),
            ("1,j,,free,1,1,1,1", "empty"),
        ] {
            let error = parse(&format!("{COLUMNS}\n{line}\n"))
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
        assert!(parse("a,b\n").unwrap_err().to_string().contains("columns"));
    }
}
