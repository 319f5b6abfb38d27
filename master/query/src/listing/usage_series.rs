//! The CPU and memory usage of services and tasks over time.
//!
//! The leader samples the sums of each service and keeps them in memory. A task's samples are kept
//! by its agent, so that the master's memory does not grow with the number of tasks.

use super::{
    rows::TaskRow,
    tables::{ListRow, ListingTables},
    task_sums::TaskSums,
};
use crate::{
    json::JsonWriter,
    records::owner_of,
    view::{authorization::Approver, totals::holds_resources},
};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::atomic::{AtomicBool, Ordering},
};
use tepui_master_machine::model::AgentId;

const SERIES_NAMES: [&str; 5] = [
    "cpus_used",
    "cpus_allocated",
    "mem_used",
    "mem_allocated",
    "instances",
];
const HOUR_SECS: u32 = 3600;
const DAY_SECS: u32 = 86_400;
/// Seconds between samples. Each sample scans all tasks, so large clusters take fewer.
const STEP_SECS: u32 = 10;
const LARGE_CLUSTER_STEP_SECS: u32 = 60;
const LARGE_CLUSTER_TASKS: usize = 2000;
/// Samples that are older than an hour are kept as averages over this many seconds.
const AVERAGE_STEP_SECS: u32 = 600;
/// Maximum number of services with a series. One takes at most 5 KB in a large cluster.
const MAX_SERVICES: usize = 10_000;
/// Maximum number of points in a response. It limits the effect of an agent's wrong clock.
const MAX_POINTS: u32 = 400;

/// Values in the order of [`SERIES_NAMES`]. NaN marks a missing one.
type Values = [f32; SERIES_NAMES.len()];
/// The time in seconds since the epoch, and the values.
type Sample = (u32, Values);

/// Returns the sum and the number of the values that are not missing, in each series.
fn sum_present(samples: impl Iterator<Item = Values>) -> [(f32, f32); SERIES_NAMES.len()] {
    let mut sums = [(0.0, 0.0); SERIES_NAMES.len()];
    for values in samples {
        for (sum, value) in sums.iter_mut().zip(values).filter(|(_, it)| !it.is_nan()) {
            *sum = (sum.0 + value, sum.1 + 1.0);
        }
    }
    sums
}

/// Returns the sum of several lists of samples, each oldest first, as JSON with one point per `step`.
fn render(lists: &[Vec<Sample>], from: f64, step: u32) -> String {
    let slots = lists.iter().flatten().map(|(at, _)| at / step);
    let end = slots.clone().max().map_or(0, |it| it + 1);
    let first = slots
        .min()
        .unwrap_or(0)
        .max(from as u32 / step)
        .max(end.saturating_sub(MAX_POINTS));
    let points = (first..end).map(|slot| {
        // Measurements drift, so a slot without one takes a sample from shortly before it.
        let earliest = (slot * step).saturating_sub(step / 2);
        sum_present(lists.iter().filter_map(|samples| {
            let count = samples.partition_point(|(at, _)| at / step <= slot);
            let (at, values) = samples[..count].last()?;
            (*at >= earliest).then_some(*values)
        }))
    });
    let points: Vec<_> = points.collect();
    let mut writer = JsonWriter::new();
    writer.object(|it| {
        it.integer_field("from", u64::from(first) * u64::from(step));
        it.integer_field("step", step.into());
        it.object_field("series", |it| {
            for (index, name) in SERIES_NAMES.into_iter().enumerate() {
                it.array_field(name, |it| {
                    for (sum, count) in points.iter().map(|it| it[index]) {
                        if count > 0.0 && sum.is_finite() {
                            it.double((f64::from(sum) * 1000.0).round() / 1000.0)
                        } else {
                            it.raw("null")
                        }
                    }
                });
            }
        });
    });
    writer.finish()
}

/// Appends a sample, which replaces any that are not older, and drops those beyond `retention`.
fn push_sample(samples: &mut VecDeque<Sample>, sample: Sample, retention: u32) {
    while samples.back().is_some_and(|(at, _)| *at >= sample.0) {
        samples.pop_back();
    }
    while samples
        .front()
        .is_some_and(|(at, _)| sample.0 - at > retention)
    {
        samples.pop_front();
    }
    if samples.len() == samples.capacity() {
        // Doubling would waste up to half of the memory.
        samples.reserve_exact(16);
    }
    samples.push_back(sample);
}

/// Tasks that run as different users are summed separately, because the ACLs may hide some.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    service: String,
    framework: String,
    framework_user: String,
    user: String,
}

#[derive(Debug, Default)]
struct ServiceSeries {
    last_hour: VecDeque<Sample>,
    averages: VecDeque<Sample>,
    /// When the service last had a task.
    active_at: u32,
}

impl ServiceSeries {
    fn push(&mut self, at: u32, values: Values) {
        push_sample(&mut self.last_hour, (at, values), HOUR_SECS);
        let start = at - at % AVERAGE_STEP_SECS;
        let recent = self
            .last_hour
            .iter()
            .rev()
            .take_while(|(at, _)| *at >= start);
        // A series without values gives 0 / 0, which is NaN.
        let average = sum_present(recent.map(|(_, it)| *it)).map(|(sum, count)| sum / count);
        push_sample(&mut self.averages, (start, average), DAY_SECS);
    }
}

/// Returns the current values of each service that has tasks.
fn measure_services(tables: &ListingTables) -> BTreeMap<SeriesKey, Values> {
    // The tasks of a pod instance share an executor, and count as one instance.
    let mut services: BTreeMap<_, (&TaskRow, TaskSums<'_>, usize, BTreeSet<&str>)> =
        BTreeMap::new();
    for task in tables
        .active_tasks()
        .filter(|task| holds_resources(&task.record))
    {
        let owner = owner_of(&task.record);
        if !owner.is_service() {
            continue;
        }
        let service = services.entry((task.framework_slot, owner, tables.user_of(task)));
        let (_, sums, instances, executors) =
            service.or_insert_with(|| (task, TaskSums::default(), 0, BTreeSet::new()));
        sums.add(tables, task);
        let executor = task.record.executor_id();
        *instances += usize::from(executor.is_empty() || executors.insert(executor));
    }
    let services =
        services
            .into_iter()
            .filter_map(|((_, owner, user), (task, sums, instances, _))| {
                let key = SeriesKey {
                    service: owner.name(),
                    framework: task.record.framework_id.as_str().to_owned(),
                    framework_user: tables.framework_of(task)?.user.clone(),
                    user: user.to_owned(),
                };
                let [cpus, mem, _, cpus_used, mem_used] =
                    sums.values().map(|it| it.map_or(f32::NAN, |it| it as f32));
                Some((key, [cpus_used, cpus, mem_used, mem, instances as f32]))
            });
    services.collect()
}

/// The usage of each service in the last 24 hours.
#[derive(Debug, Default)]
pub struct ServiceUsageSeries {
    services: Mutex<BTreeMap<SeriesKey, ServiceSeries>>,
    is_large_cluster: AtomicBool,
}

impl ServiceUsageSeries {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<SeriesKey, ServiceSeries>> {
        self.services.lock()
    }

    /// Returns the seconds between two samples.
    pub fn step(&self) -> u32 {
        if self.is_large_cluster.load(Ordering::Relaxed) {
            LARGE_CLUSTER_STEP_SECS
        } else {
            STEP_SECS
        }
    }

    /// Samples every service. `now` is in seconds since the epoch.
    pub fn record(&self, tables: &ListingTables, now: f64) {
        let at = now as u32;
        let mut current = measure_services(tables);
        let tasks: usize = tables.agents().iter().map(|it| it.tasks).sum();
        let mut services = self.lock();
        services.retain(|key, series| {
            let values = current.remove(key);
            if values.is_some() {
                series.active_at = at;
            }
            series.push(at, values.unwrap_or_default());
            at.saturating_sub(series.active_at) < DAY_SECS
        });
        if services.len() + current.len() > MAX_SERVICES {
            services.retain(|_, it| it.active_at == at);
        }
        for (key, values) in current.into_iter().take(MAX_SERVICES - services.len()) {
            let series = services.entry(key).or_default();
            series.active_at = at;
            series.push(at, values);
        }
        let is_large = tasks.max(services.len()) > LARGE_CLUSTER_TASKS;
        self.is_large_cluster.store(is_large, Ordering::Relaxed);
    }

    /// Returns the series of the service's visible tasks as JSON, optionally of one framework only.
    /// If `from` is well over an hour ago, the points are averages over ten minutes.
    pub fn render(
        &self,
        approver: &Approver,
        service: &str,
        framework: Option<&str>,
        from: f64,
        now: f64,
    ) -> String {
        let first = SeriesKey {
            service: format!("/{}", service.trim_matches('/')),
            framework: String::new(),
            framework_user: String::new(),
            user: String::new(),
        };
        let is_recent = now - from <= f64::from(HOUR_SECS + AVERAGE_STEP_SECS);
        let services = self.lock();
        let matching = services
            .range(&first..)
            .take_while(|(it, _)| it.service == first.service);
        let visible = matching.filter(|(it, _)| {
            framework.is_none_or(|id| id == it.framework)
                && approver.can_view_framework(&it.framework_user)
                && approver.can_view_task(&it.user, &it.service)
        });
        let lists = visible.map(|(_, it)| {
            if is_recent {
                &it.last_hour
            } else {
                &it.averages
            }
        });
        let lists: Vec<_> = lists.map(|it| Vec::from(it.clone())).collect();
        drop(services);
        render(
            &lists,
            from,
            if is_recent {
                self.step()
            } else {
                AVERAGE_STEP_SECS
            },
        )
    }
}

/// An agent's response to `GET /tepui/v1/usage/samples`.
#[derive(Debug, Default, Deserialize)]
pub struct AgentSamples {
    step: u32,
    /// The time, CPUs and megabytes of memory.
    samples: Vec<(u32, Option<f32>, Option<f32>)>,
}

/// A task whose usage is requested.
#[derive(Debug)]
pub struct MeasuredTask {
    /// The agent that has the samples.
    pub agent: AgentId,
    /// The ID of the task's container.
    pub container: String,
    cpus: f32,
    mem: f32,
}

impl MeasuredTask {
    /// Finds the latest task with this ID.
    ///
    /// # Errors
    /// There is none that the reader may see.
    pub fn find(
        tables: &ListingTables,
        approver: &Approver,
        framework: &str,
        id: &str,
    ) -> Result<MeasuredTask, String> {
        let task = tables
            .task(framework, id)
            .filter(|it| it.is_visible(tables, approver));
        let task =
            task.ok_or_else(|| format!("task: framework {framework:?} has no task {id:?}\n"))?;
        let [cpus, mem, ..] = task.allocated.0.map(|it| it.as_f64() as f32);
        Ok(MeasuredTask {
            agent: task.record.agent_id.clone(),
            container: task.record.container_id().to_owned(),
            cpus,
            mem,
        })
    }

    /// Returns the task's series as JSON.
    pub fn render(&self, response: &AgentSamples, from: f64) -> String {
        let samples = response.samples.iter().map(|(at, cpus, mem)| {
            let [cpus, mem] = [cpus, mem].map(|it| it.unwrap_or(f32::NAN));
            (*at, [cpus, self.cpus, mem, self.mem, 1.0])
        });
        render(&[samples.collect()], from, response.step.max(STEP_SECS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listing::test_cluster::{TestCluster, TestTask, parse_json};
    use serde_json::json;
    use std::sync::Arc;
    use tepui_master_machine::auth::acls::{Acls, Authorizer, OperatorSet};

    #[test]
    fn a_service_has_an_hour_of_samples_and_a_day_of_averages() {
        let mut cluster = TestCluster::new();
        let (series, idle) = (ServiceUsageSeries::default(), cluster.tables());
        cluster.add(TestTask::service("shop_web", "A"));
        cluster.add(TestTask::service("shop_web", "B"));
        let busy = cluster.tables();
        let render = |service, from, now| {
            parse_json(&series.render(&Approver::default(), service, None, from, now))
        };
        series.record(&busy, 6000.0);
        series.record(&idle, 6020.0);
        let expected = json!({ "from": 6000, "step": 10, "series": {
            "cpus_used": [0.5, null, 0.0], "cpus_allocated": [2.0, null, 0.0],
            "mem_used": [20.0, null, 0.0], "mem_allocated": [200.0, null, 0.0],
            "instances": [2.0, null, 0.0],
        }});
        assert_eq!(render("shop/web", 5000.0, 6030.0), expected);
        assert_eq!(
            render("/shop", 5000.0, 6030.0)["series"]["instances"],
            json!([])
        );
        assert_eq!(
            render("/shop/web", 0.0, 6030.0)["series"]["instances"],
            json!([1.0])
        );
        (601..10_000).for_each(|it| series.record(&busy, f64::from(it) * 10.0));
        let lengths = |it: &ServiceSeries| [it.last_hour.len(), it.averages.len()];
        assert_eq!(
            series.lock().values().map(lengths).collect::<Vec<_>>(),
            [[361, 145]]
        );
        series.record(&idle, 200_000.0);
        assert!(series.lock().is_empty());
    }

    #[test]
    fn view_acls_hide_services_and_tasks() {
        let mut cluster = TestCluster::new();
        let id = cluster.add(TestTask::service("web", "A"));
        let (series, tables) = (ServiceUsageSeries::default(), cluster.tables());
        series.record(&tables, 6000.0);
        for action in ["view_tasks", "view_frameworks"] {
            let rule = json!({ "principals": { "values": ["eve"] }, "users": { "type": "NONE" } });
            let (acls, _) = Acls::parse(&json!({ action: [rule] }).to_string()).unwrap();
            let rules = Arc::new(Authorizer::new(
                Some(acls),
                OperatorSet::Named(Default::default()),
            ));
            for (principal, points) in [("ann", json!([1.0])), ("eve", json!([]))] {
                let approver = Approver::new(rules.clone(), Some(principal.into()));
                let json = parse_json(&series.render(&approver, "/web", None, 6000.0, 6000.0));
                assert_eq!(json["series"]["instances"], points, "{action}");
                let task = MeasuredTask::find(&tables, &approver, "F", &id);
                assert_eq!(task.is_ok(), principal == "ann", "{action}");
            }
        }
    }

    #[test]
    fn a_pod_instance_counts_once() {
        let mut cluster = TestCluster::new();
        for _ in 0..2 {
            cluster.add(TestTask::service("pod", "A").in_executor("instance"));
        }
        let [.., mem, instances] = measure_services(&cluster.tables())
            .into_values()
            .next()
            .unwrap();
        assert_eq!([mem, instances], [200.0, 1.0]);
    }

    #[test]
    fn drifting_samples_of_a_task_leave_no_gap() {
        let mut cluster = TestCluster::new();
        let id = cluster.add(TestTask::plain("web", "A"));
        let find = |id| MeasuredTask::find(&cluster.tables(), &Approver::default(), "F", id);
        assert!(find("other").unwrap_err().contains("has no task"));
        let task = find(&id).unwrap();
        let samples = [59, 90, 181].map(|at| (at, None, Some(at as f32))).to_vec();
        let json = parse_json(&task.render(&AgentSamples { step: 30, samples }, 0.0));
        assert_eq!(json["from"], 30);
        assert_eq!(
            json["series"]["mem_used"],
            json!([59.0, 59.0, 90.0, null, null, 181.0])
        );
        let json = parse_json(&task.render(&AgentSamples::default(), 50.0));
        assert_eq!(json["series"]["mem_used"], json!([]));
    }
}
