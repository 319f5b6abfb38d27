//! Finds the tasks of a run on the agents. The scheduler keeps a record of only some successful indexes,
//! and the masters forget ended tasks, so the agents are asked what they have, and then the archive.

use super::client::{self, ChronosClient, ListedRun};
use crate::{
    Context,
    commands::{agent, archive},
    exit_code::{FailureKind, format_error},
    ids,
    lists::{
        columns::{AGENTS, TASKS},
        pages::ListQuery,
    },
    sandbox::{AgentClient, AgentLocation, Refusal},
};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::BufReader,
    sync::Arc,
};
use tepui_chronos::responses::{IndexRanges, RunCause};
use tepui_operator_api::{Api, StatusCode, text};
use tepui_workload::results::{LIST_ROUTE, TaskResults};

/// Below a team's share of the masters' proxy.
pub(super) const PARALLEL_REQUESTS: usize = 16;
const MEMBERS_PER_PAGE: u16 = 1000;

/// The index of a task, or `None` for the only task of a run.
pub(super) type Index = Option<u32>;

/// A task on the agent that has its sandbox.
#[derive(Clone)]
pub(super) struct LocatedTask {
    pub agent: Arc<Agent>,
    pub results: TaskResults,
}

pub(super) struct Agent {
    pub id: String,
    pub host: String,
    /// Its state, if that is one in which it cannot answer.
    absence: Option<String>,
    pub client: AgentClient,
}

impl Agent {
    fn archive(api: &Api) -> Agent {
        let location = AgentLocation::archive();
        Agent {
            id: location.agent.clone(),
            host: "the archive".to_owned(),
            absence: None,
            client: AgentClient::new(api, location),
        }
    }
}

/// What the scheduler says of an index.
enum Wanted {
    NotStarted,
    Attempt {
        task: String,
        agent: String,
        host: String,
    },
    /// It has no record, or belongs to a run that this one retries.
    AnySuccess,
}

impl Wanted {
    fn of(run: &ListedRun) -> Wanted {
        run.attempts
            .last()
            .map_or(Wanted::NotStarted, |attempt| Wanted::Attempt {
                task: attempt.task_id.to_string(),
                agent: attempt.agent_id.to_string(),
                host: attempt.hostname.to_string(),
            })
    }
}

/// Returns whether a task that has started is not among those that were found.
fn lacks_any(wanted: &BTreeMap<Index, Wanted>, found: &HashMap<String, LocatedTask>) -> bool {
    let successes = found.values().filter(|task| task.results.succeeded);
    let successes: BTreeSet<Index> = successes.map(|task| task.results.index).collect();
    wanted.iter().any(|(index, wanted)| match wanted {
        Wanted::NotStarted => false,
        Wanted::Attempt { task, .. } => !found.contains_key(task),
        Wanted::AnySuccess => !successes.contains(index),
    })
}

/// One run of a job, together with the runs that it retries.
pub(super) struct RunLocator<'a> {
    client: &'a ChronosClient,
    name: &'a str,
    pub run: ListedRun,
    /// The timestamps in the IDs of all those runs.
    pub run_times: BTreeSet<i64>,
    pub framework: String,
}

impl<'a> RunLocator<'a> {
    /// Selects `run` or, if that is `None`, the latest run that has started.
    pub(super) async fn new(
        client: &'a ChronosClient,
        name: &'a str,
        run: Option<&str>,
    ) -> Result<RunLocator<'a>> {
        let run = super::started_run(client, name, run).await?;
        let time_of = |id: &str| client::run_timestamp(id).parse::<i64>().ok();
        let own_time = time_of(&run.id).context("the scheduler has sent an invalid run ID")?;
        let mut run_times = BTreeSet::from([own_time]);
        for other in client.runs(name).await? {
            if let Some(RunCause::Repeat(repeated)) = other.known_cause()
                && other.flow == run.flow
                && let Some(time) = time_of(&other.id).filter(|time| *time <= own_time)
            {
                run_times.extend([time, repeated.at.0]);
            }
        }
        let framework = client.queue(None, 0).await?.framework;
        let framework = framework.context("the job scheduler is not connected to the masters")?;
        Ok(RunLocator {
            client,
            name,
            run,
            run_times,
            framework,
        })
    }

    /// Returns the task of each of these indexes, or of all, or why it cannot be had.
    pub(super) async fn locate(
        &self,
        api: &Api,
        indexes: &BTreeSet<u32>,
    ) -> Result<BTreeMap<Index, Result<LocatedTask>>> {
        let wanted = self.wanted(indexes).await?;
        let agents = list_agents(api).await?;
        let query = self.list_query(&wanted);
        let query = Vec::from_iter(query.iter().map(|(name, value)| (*name, value.as_str())));
        let (mut by_task, mut unanswered) = self.ask_agents(&agents, &wanted, &query).await;
        if lacks_any(&wanted, &by_task) && archive::is_set(api).await {
            let archive = Arc::new(Agent::archive(api));
            match self.list(&archive, &query).await {
                Ok(archived) => {
                    for task in archived {
                        by_task.entry(task.results.executor.clone()).or_insert(task);
                    }
                }
                Err(error) => drop(unanswered.insert(archive.id.clone(), format_error(&error))),
            }
        }
        let successes = by_task.values().filter(|task| task.results.succeeded);
        let mut successes: Vec<&LocatedTask> = successes.collect();
        // The IDs start with a timestamp, and the last entry for an index stays.
        successes.sort_by_key(|task| &task.results.executor);
        let successes = successes.into_iter();
        let successes: HashMap<Index, String> = successes
            .map(|task| (task.results.index, task.results.executor.clone()))
            .collect();
        let (agents, unanswered) = (&agents, &unanswered);
        let located = wanted.iter().map(|(index, wanted)| {
            let listed = match wanted {
                Wanted::NotStarted => None,
                Wanted::Attempt { task, .. } => by_task.remove(task),
                Wanted::AnySuccess => successes.get(index).and_then(|task| by_task.remove(task)),
            };
            async move {
                let task = match listed {
                    Some(task) => Ok(task),
                    None => self.ask_for_task(agents, unanswered, wanted).await,
                };
                (*index, task)
            }
        });
        let located = stream::iter(located).buffer_unordered(PARALLEL_REQUESTS);
        Ok(located.collect().await)
    }

    async fn wanted(&self, indexes: &BTreeSet<u32>) -> Result<BTreeMap<Index, Wanted>> {
        let id = &self.run.id;
        let Some(count) = self.run.tasks.map(|tasks| tasks.count) else {
            let message = format!("--index: run {id} is neither an array nor a gang; omit it");
            ensure!(indexes.is_empty(), FailureKind::Usage.error(message));
            return Ok([(None, Wanted::of(&self.run))].into());
        };
        let last = indexes.last().copied().unwrap_or(count.saturating_sub(1));
        if last >= count {
            let message = format!("--index: run {id} has {count} indexes, counted from 0");
            return Err(FailureKind::NotFound.error(message));
        }
        let mut from = indexes.first().copied().unwrap_or(0);
        let selected = (from..=last).filter(|index| indexes.is_empty() || indexes.contains(index));
        let mut wanted: BTreeMap<Index, Wanted> = selected
            .map(|index| (Some(index), Wanted::AnySuccess))
            .collect();
        let mut pending = IndexRanges::default();
        while from <= last {
            let limit = u16::try_from(last - from + 1).unwrap_or(u16::MAX);
            let limit = limit.min(MEMBERS_PER_PAGE);
            let mut page = self.client.tasks(self.name, id, None, from, limit).await?;
            pending = page.indexes.remove("pending").unwrap_or_default();
            for member in &page.tasks {
                wanted
                    .entry(member.index)
                    .and_modify(|entry| *entry = Wanted::of(member));
            }
            let last_listed = page.tasks.get(usize::from(limit) - 1);
            from = last_listed.and_then(|member| member.index).unwrap_or(last) + 1;
        }
        for (first, last) in pending.ranges() {
            let entries = wanted.range_mut(Some(first)..=Some(last));
            entries.for_each(|(_, entry)| *entry = Wanted::NotStarted);
        }
        Ok(wanted)
    }

    /// Returns the query that lists the ended tasks of the run.
    fn list_query(&self, wanted: &BTreeMap<Index, Wanted>) -> Vec<(&'static str, String)> {
        let run_times: Vec<String> = match self.run.tasks {
            Some(_) => self.run_times.iter().map(i64::to_string).collect(),
            None => self
                .run
                .stamp
                .iter()
                .map(|stamp| stamp.0.to_string())
                .collect(),
        };
        let only_index = wanted.keys().flatten().next().filter(|_| wanted.len() == 1);
        let mut query = vec![("job", self.name.to_owned()), ("runs", run_times.join(","))];
        query.extend(only_index.map(|index| ("index", index.to_string())));
        query
    }

    /// Returns the ended tasks that agents have, by ID, and the errors of agents by theirs.
    async fn ask_agents(
        &self,
        agents: &BTreeMap<String, Arc<Agent>>,
        wanted: &BTreeMap<Index, Wanted>,
        query: &[(&str, &str)],
    ) -> (HashMap<String, LocatedTask>, BTreeMap<String, String>) {
        let is_present = |agent: &&Arc<Agent>| agent.absence.is_none();
        let named = wanted.values().filter_map(|wanted| match wanted {
            Wanted::NotStarted => None,
            // A host that has returned under a new ID still has its sandboxes.
            Wanted::Attempt { agent, .. } => {
                Some(agents.get(agent).filter(is_present).map(|_| agent))
            }
            Wanted::AnySuccess => Some(None),
        });
        let named: Option<BTreeSet<&String>> = named.collect();
        let asked = agents.values().filter(is_present);
        let asked =
            asked.filter(|agent| named.as_ref().is_none_or(|named| named.contains(&agent.id)));
        let answers = asked.map(|agent| async move { (agent, self.list(agent, query).await) });
        let mut answers = stream::iter(answers).buffer_unordered(PARALLEL_REQUESTS);
        let (mut tasks, mut errors) = (HashMap::new(), BTreeMap::new());
        while let Some((agent, answer)) = answers.next().await {
            match answer {
                Ok(listed) => {
                    let listed = listed.into_iter();
                    tasks.extend(listed.map(|task| (task.results.executor.clone(), task)));
                }
                Err(error) => {
                    let problem =
                        format!("{} cannot be asked: {}", agent.host, format_error(&error));
                    errors.insert(agent.id.clone(), problem);
                }
            }
        }
        (tasks, errors)
    }

    /// Looks for a task that no agent has listed, as it does not for one that still runs.
    async fn ask_for_task(
        &self,
        agents: &BTreeMap<String, Arc<Agent>>,
        unanswered: &BTreeMap<String, String>,
        wanted: &Wanted,
    ) -> Result<LocatedTask> {
        const DELETED: &str = "the sandbox has been deleted";
        let (task, agent, host) = match wanted {
            Wanted::NotStarted => bail!("not started"),
            Wanted::Attempt { task, agent, host } => (task, agent, host),
            Wanted::AnySuccess => {
                let absent = agents.values().filter_map(|agent| {
                    Some(format!("{} is {}", agent.host, agent.absence.as_ref()?))
                });
                let problems: Vec<String> =
                    unanswered.values().cloned().chain(absent).take(3).collect();
                ensure!(
                    problems.is_empty(),
                    "on no agent that answers; {}",
                    problems.join("; ")
                );
                bail!("{DELETED}, or its agent has left the cluster");
            }
        };
        let agent = agents.get(agent);
        let agent = agent.with_context(|| format!("{host} has left the cluster"))?;
        if let Some(state) = &agent.absence {
            bail!("{} is {state}", agent.host);
        }
        if let Some(problem) = unanswered.get(&agent.id) {
            bail!("{problem}");
        }
        let is_missing = |error: &anyhow::Error| {
            let refusal = error.downcast_ref::<Refusal>();
            refusal.is_some_and(|refusal| refusal.status == StatusCode::NOT_FOUND)
        };
        match self.list(agent, &[("executor", task)]).await {
            Err(error) if is_missing(&error) => bail!(DELETED),
            listed => listed?.pop().context(DELETED),
        }
    }

    async fn list(&self, agent: &Arc<Agent>, query: &[(&str, &str)]) -> Result<Vec<LocatedTask>> {
        let query = [&[("framework", &*self.framework)], query].concat();
        let body = agent.client.download(LIST_ROUTE, &query).await?;
        let agent = agent.clone();
        let decode = move || {
            let lines = serde_json::Deserializer::from_reader(BufReader::new(body)).into_iter();
            let tasks = lines.map(|results| {
                let (agent, results) = (agent.clone(), results?);
                Ok(LocatedTask { agent, results })
            });
            tasks.collect()
        };
        tokio::task::spawn_blocking(decode).await?
    }
}

async fn list_agents(api: &Api) -> Result<BTreeMap<String, Arc<Agent>>> {
    let query = ListQuery {
        path: AGENTS.path,
        filter: AGENTS.live_filter.to_owned(),
        ..ListQuery::default()
    };
    let to_agent = |row: Value| {
        let (id, state) = (text(&row, "id").to_owned(), text(&row, "state"));
        let location = AgentLocation {
            agent: id.clone(),
            address: text(&row, "address").to_owned(),
            is_absent: false,
        };
        let absence = match state {
            "unreachable" | "disconnected" => Some(state),
            "recovering" => None,
            _ => agent::is_lost(&row).then_some("silent"),
        };
        let agent = Agent {
            id: id.clone(),
            host: row["host_name"]
                .as_str()
                .unwrap_or(text(&row, "host"))
                .to_owned(),
            absence: absence.map(str::to_owned),
            client: AgentClient::new(api, location),
        };
        (id, Arc::new(agent))
    };
    Ok(query
        .fetch_all(api)
        .await?
        .into_iter()
        .map(to_agent)
        .collect())
}

/// The task of a job that `logs`, `exec` or `cp` works on.
pub(crate) struct ChosenTask {
    /// Its row of the task list, or as much of one as these commands need.
    pub row: Result<Value>,
    /// The end of its output, as the scheduler has stored it.
    pub last_lines: String,
}

/// Returns the latest task of a run, or of one of its indexes. Without an index, the scheduler says which
/// task stands for an array or gang.
pub(super) async fn choose_task(
    context: &Context,
    client: &ChronosClient,
    name: &str,
    run: Option<&str>,
    index: Option<u32>,
) -> Result<ChosenTask> {
    let started = super::started_run(client, name, run).await?;
    let run = Some(started.id.clone());
    let recorded = match index {
        None => Some(started),
        Some(index) => {
            let page = client.tasks(name, &started.id, None, index, 1).await?;
            page.tasks
                .into_iter()
                .find(|member| member.index == Some(index))
        }
    };
    let attempt = recorded.and_then(|mut run| run.decoded.attempts.pop());
    let last_lines = attempt
        .as_ref()
        .map(|attempt| attempt.last_lines.to_string());
    let find_row = async {
        let api = context.api()?;
        if let Some(attempt) = &attempt {
            match ids::resolve(&api, &TASKS, &attempt.task_id).await {
                Ok(row) if text(&row, "id") == attempt.task_id => return Ok(row),
                Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NoMaster) => {
                    return Err(error);
                }
                // The ID of index 1 is also the start of that of index 10.
                _ => {}
            }
        }
        let locator = RunLocator::new(client, name, run.as_deref()).await?;
        let (task, agent) = match attempt {
            Some(attempt) => (attempt.task_id.into_owned(), attempt.agent_id.into_owned()),
            None => {
                let mut located = locator.locate(&api, &index.into_iter().collect()).await?;
                let task = located
                    .remove(&index)
                    .context("the index was not looked up")?;
                let task = task.map_err(|error| {
                    let (id, index) = (&locator.run.id, index.unwrap_or_default());
                    FailureKind::NotFound.error(format!("index {index} of run {id}: {error:#}"))
                })?;
                (task.results.executor, task.agent.id.clone())
            }
        };
        // The masters know every task that has not ended.
        Ok(json!({"id": task, "framework": locator.framework, "agent": agent, "state": "finished"}))
    };
    Ok(ChosenTask {
        row: find_row.await,
        last_lines: last_lines.unwrap_or_default(),
    })
}

/// Like [`choose_task`], for the latest run. Returns `None` if there is no job of this name.
pub(crate) async fn find_task(
    context: &Context,
    name: &str,
    index: Option<u32>,
) -> Result<Option<ChosenTask>> {
    let Some(client) = ChronosClient::find_with_job(context, name).await else {
        return Ok(None);
    };
    Ok(Some(
        choose_task(context, &client, name, None, index).await?,
    ))
}
