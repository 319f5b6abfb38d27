//! The waits of a supercomputer's jobs, on one pool of processors, under Tepui and EASY backfill.

use super::{Figures, world::World};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use tepui_framework_machine::wire::TaskState;
use tepui_workload::room::Room;

const HOUR: f64 = 3600.0;
/// The time limit of a job that states none, unless it runs longer.
const DEFAULT_LIMIT: u64 = 86_400;
/// For the slowdown, shorter runs count as this many seconds.
const MIN_RUN: u64 = 10;

/// Times are in seconds.
#[derive(Clone, Copy)]
struct Job {
    submit: u64,
    run: u64,
    limit: u64,
    width: u64,
    user: u64,
}

pub(super) struct Log {
    /// In the order of submission.
    jobs: Vec<Job>,
    processors: u64,
}

/// Reads the jobs that ran. The machine has `MaxProcs` processors, or as many as the widest job.
pub(super) fn parse(text: &str) -> Result<Log> {
    let (mut jobs, mut processors) = (Vec::new(), None);
    for (line, number) in text
        .lines()
        .map(str::trim)
        .zip(1..)
        .filter(|it| !it.0.is_empty())
    {
        if let Some(header) = line.strip_prefix(';') {
            let value = header.trim().strip_prefix("MaxProcs:");
            processors = processors.or(value.and_then(|it| it.trim().parse::<u32>().ok()));
            continue;
        }
        // An unknown value is -1, and becomes 0.
        let value = |it: &str| Some(it.parse::<f64>().ok().filter(|it| *it <= 2e9)? as u64);
        let fields = Vec::from_iter(line.split_whitespace().map(value));
        let [
            _,
            Some(submit),
            _,
            Some(run),
            Some(used),
            _,
            _,
            Some(asked),
            Some(limit),
            _,
            _,
            Some(user),
            ..,
        ] = fields[..]
        else {
            bail!(
                "line {number}: expected the numbers of a job in the Standard Workload Format, each at most 2e9"
            );
        };
        let limit = if limit > 0 {
            limit
        } else {
            run.max(DEFAULT_LIMIT)
        };
        let width = if asked > 0 { asked } else { used };
        jobs.push(Job {
            submit,
            run: run.min(limit),
            limit,
            width,
            user,
        });
    }
    let widest = jobs.iter().map(|it| it.width).max();
    let processors = processors.map(u64::from).or(widest).unwrap_or(0);
    jobs.retain(|it| it.run > 0 && (1..=processors).contains(&it.width));
    ensure!(
        !jobs.is_empty(),
        "expected at least one job with a run time and processors"
    );
    jobs.sort_by_key(|it| it.submit);
    Ok(Log { jobs, processors })
}

/// Returns each job's wait. At each time, `decide` gets the jobs that have ended and those that have
/// arrived, and returns those that start.
fn replay(
    jobs: &[Job],
    mut decide: impl FnMut(u64, Vec<usize>, Vec<usize>) -> Result<Vec<usize>>,
) -> Result<Vec<u64>> {
    let mut events: BTreeMap<u64, (Vec<usize>, Vec<usize>)> = BTreeMap::new();
    for (index, job) in jobs.iter().enumerate() {
        events.entry(job.submit).or_default().1.push(index);
    }
    let mut waits = vec![None; jobs.len()];
    while let Some((now, (ended, arrived))) = events.pop_first() {
        for index in decide(now, ended, arrived)? {
            waits[index] = Some(now - jobs[index].submit);
            events
                .entry(now + jobs[index].run)
                .or_default()
                .0
                .push(index);
        }
    }
    Option::from_iter(waits).context("a job never started")
}

fn tepui(Log { jobs, processors }: &Log, has_owners: bool, has_limits: bool) -> Result<Vec<u64>> {
    let size = *processors as f64;
    let (mut world, mut tasks) = (
        World::new(&[Room::new([size, size, 0.0, 0.0])])?,
        vec![String::new(); jobs.len()],
    );
    replay(jobs, |now, ended, arrived| {
        world.seconds = now;
        for index in ended {
            world.set_state(&tasks[index], TaskState::TaskFinished);
            world.delete(index)?;
        }
        for index in arrived {
            let Job {
                width, limit, user, ..
            } = jobs[index];
            let (owner, limit) = (
                if has_owners { user } else { 0 },
                if has_limits { limit } else { 0 },
            );
            world.submit(index, json!({"cpus": width, "mem": 1, "maxCompletionTime": limit, "owner": format!("{owner}@example.com")}))?;
        }
        let launches = world.offer()?.into_iter().map(|it| {
            tasks[it.job] = it.task_id;
            it.job
        });
        Ok(launches.collect())
    })
}

/// Oldest first. A job passes the first one only if, by the time limits, that is not delayed.
fn easy(Log { jobs, processors }: &Log) -> Result<Vec<u64>> {
    let (mut free, mut queue, mut running) =
        (*processors, Vec::new(), BTreeSet::<(u64, usize)>::new());
    replay(jobs, |now, ended, arrived| {
        running.retain(|it| !ended.contains(&it.1));
        free += ended.iter().map(|it| jobs[*it].width).sum::<u64>();
        queue.extend(arrived);
        // When the first job that waits can start, and what is left beside it then.
        let mut promise: Option<(u64, u64)> = None;
        let starts = queue.extract_if(.., |index| {
            let Job { width, limit, .. } = jobs[*index];
            match &mut promise {
                None if width > free => {
                    let (mut at, mut room) = (now, free);
                    for (end, other) in &running {
                        if room < width || *end == at {
                            (at, room) = (*end, room + jobs[*other].width);
                        }
                    }
                    promise = Some((at, room - width));
                    return false;
                }
                Some((at, spare)) if width > free || now + limit > *at && width > *spare => {
                    return false;
                }
                Some((at, spare)) if now + limit > *at => *spare -= width,
                _ => {}
            }
            free -= width;
            running.insert((now + limit, *index))
        });
        Ok(starts.collect())
    })
}

pub(super) fn compare(
    log: &Log,
    has_owners: bool,
    has_limits: bool,
    figures: &mut Figures,
) -> Result<()> {
    let mean = |all: Vec<f64>| all.iter().sum::<f64>() / all.len().max(1) as f64;
    for (policy, waits) in [
        ("Tepui", tepui(log, has_owners, has_limits)?),
        ("EASY", easy(log)?),
    ] {
        let all = || log.jobs.iter().zip(&waits);
        let hours = |(_, wait): (&Job, &u64)| *wait as f64 / HOUR;
        let slowdowns =
            all().map(|(it, wait)| ((wait + it.run) as f64 / it.run.max(MIN_RUN) as f64).max(1.0));
        let wide = all().filter(|it| 2 * it.0.width > log.processors);
        for (name, value) in [
            ("mean slowdown", mean(slowdowns.collect())),
            ("mean wait, hours", mean(all().map(hours).collect())),
            (
                "mean wait of wide jobs, hours",
                mean(wide.map(hours).collect()),
            ),
            ("longest wait, hours", all().map(hours).fold(0.0, f64::max)),
        ] {
            figures
                .entry(name.to_owned())
                .or_default()
                .insert(policy, value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_job_that_ends_in_time_passes_a_wide_one() {
        let jobs = [(0, 100, 3), (1, 10, 4), (2, 500, 1), (3, 50, 1)];
        let lines =
            jobs.map(|(at, run, width)| format!("1 {at} 0 {run} {width} -1 -1 -1 {run} -1 1 7\n"));
        let log = parse(&format!("; MaxProcs: 4\n{}", lines.concat())).unwrap();
        assert_eq!(easy(&log).unwrap(), [0, 99, 108, 0]);
        assert_eq!(tepui(&log, true, true).unwrap(), [0, 99, 108, 0]);
        assert!(parse("\n1 2 x").is_err_and(|it| it.to_string().starts_with("line 2")));
    }
}
