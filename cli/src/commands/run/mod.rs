//! `tepui run`: tasks now, as if they ran here.
//!
//! A framework of its own for each run: it takes the first offers with room ([`what`] says what a task
//! needs), copies the tasks' output from their agents, all of it ([`copying`]), and ends with their exit
//! status ([`ending`]). Ctrl-C kills them; a second one leaves at once, and so does the first where there
//! is nothing to wait for.
//!
//! With `--detach` it leaves once they run. The master knows such frameworks by a label, and looks after
//! their tasks itself.

mod stream_output;
mod exit_status;
mod spec;

use crate::{
    Context, credentials, output,
    exit_code::Kind,
    sandbox::{self, Place, Source},
    pending_reason,
};
use anyhow::{Context as _, Result};
use stream_output::{Copied, Output};
use serde_json::json;
use std::{collections::BTreeMap, pin::pin, process::ExitCode, time::Duration};
use tepui_model::label::{DETACHED, READER};
use tepui_operator_api::Api;
use tepui_scheduler_api::{Driver, Event, Events, Session, call, task, v1};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
pub(crate) use spec::Options;
use spec::Wanted;

/// How long a task waits for room before it is said why.
const UNEXPLAINED: Duration = Duration::from_secs(1);
/// How long Ctrl-C waits for a master that is away, to have tasks killed.
const UNREACHED: Duration = Duration::from_secs(5);
/// How long the master may take to end the framework.
const FAREWELL: Duration = Duration::from_secs(5);
/// What masters that do not know the label give such tasks, in seconds: a hundred years.
const FOR_EVER: f64 = 100.0 * 365.0 * 86_400.0;

/// How far a run has come, for those who want to leave it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Stage {
    /// There is a task to be killed.
    launched: bool,
    /// A master listens.
    connected: bool,
}

/// Runs the tasks and returns their exit status.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let wanted = Wanted::read(&options)?;
    let (interrupts, interrupted) = watch::channel(0_u32);
    tokio::spawn(async move {
        while tokio::signal::ctrl_c().await.is_ok() {
            interrupts.send_modify(|it| *it += 1);
        }
    });
    let (stage, seen) = watch::channel(Stage::default());
    // Whatever the run waits for - a master, an offer, a reader of ours - it can be left.
    tokio::select! {
        result = whole(context, &options, wanted, stage, interrupted.clone()) => result,
        reason = leave(interrupted, seen, UNREACHED) => Err(Kind::Interrupted.error(reason)),
    }
}

/// Ends when Ctrl-C asks for more than the kill of a task.
async fn leave(
    interrupted: watch::Receiver<u32>,
    mut stage: watch::Receiver<Stage>,
    unreached: Duration,
) -> &'static str {
    let unheard = async {
        // Its sender lives as long as the program.
        let _ = interrupted.clone().wait_for(|it| *it > 0).await;
        loop {
            if !stage.borrow().launched {
                return "interrupted";
            }
            let _ = stage.wait_for(|it| !it.connected || !it.launched).await;
            let back = stage.wait_for(|it| it.connected || !it.launched);
            if tokio::time::timeout(unreached, back).await.is_err() {
                return "interrupted; no master answers, the next one to lead ends the task";
            }
        }
    };
    let twice = async {
        let _ = interrupted.clone().wait_for(|it| *it > 1).await;
        "interrupted"
    };
    tokio::select! {
        reason = unheard => reason,
        reason = twice => reason,
    }
}

async fn whole(
    context: &Context,
    options: &Options,
    wanted: Wanted,
    stage: watch::Sender<Stage>,
    interrupted: watch::Receiver<u32>,
) -> Result<ExitCode> {
    let api = context.api()?;
    // Fails at once, with advice, when there is no master to talk to.
    api.master("/version", &[]).await?;

    let ids = options.ids();
    let name = options.name.as_deref().unwrap_or(&ids[0]);
    let session = Session::start(context.session(framework(options, name)))?;
    // Each stream of a task may fail when it is read, and when it is written.
    let (failed, failures) = mpsc::channel(4 * ids.len());
    let mut running = Running {
        api,
        tasks: ids.into_iter().map(One::new).collect(),
        options,
        wanted,
        driver: session.driver,
        events: session.events,
        json: context.json,
        framework_id: String::new(),
        given_out: BTreeMap::new(),
        failed,
        failures,
        over: watch::channel(false).0,
        stage,
        interrupted,
    };
    let result = running.drive().await;
    if options.detach && result.is_ok() {
        if running.tasks.iter().all(|it| it.ended.is_some()) {
            // Nothing is left to be looked after.
            let _ = tokio::time::timeout(FAREWELL, running.driver.teardown()).await;
        }
        return running.detach();
    }
    running.over.send_replace(true);
    let copied = match result.is_ok() {
        true => running.finish_output().await,
        false => Ok(Vec::new()),
    };
    // The framework was made for these tasks only; a failure to say goodbye changes nothing
    // for the person who waits, the master removes it when the connection closes.
    if running.stage.borrow().connected {
        let _ = tokio::time::timeout(FAREWELL, running.driver.teardown()).await;
    }
    result?;
    let mut code = 0;
    for (task, copied) in running.tasks.iter().zip(copied?) {
        let status = task.ended.as_ref().context("a task has no end")?;
        if context.json {
            let mut answer = tepui_proto::json::to_value(status);
            for (stream, data) in [("stdout", copied.stdout), ("stderr", copied.stderr)] {
                output::put_bytes(&mut answer, stream, &data);
            }
            answer["output_lost"] = json!(copied.lost);
            output::line(format_args!("{answer}"))?;
        }
        let own = match exit_status::exit_code(status) {
            0 if copied.lost > 0 => Kind::OutputLost.status(),
            code => code,
        };
        // The first that says something.
        code = if code == 0 { own } else { code };
    }
    Ok(ExitCode::from(code))
}

fn framework(options: &Options, name: &str) -> v1::FrameworkInfo {
    let mut framework = task::framework(options.user.clone(), format!("tepui run {name}"));
    framework.roles = vec![options.role.clone()];
    framework.capabilities = vec![v1::framework_info::Capability {
        r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
    }];
    if options.detach {
        // Tasks of an agent that was away a while go on with it.
        framework.capabilities.push(v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::PartitionAware as i32),
        });
        framework.failover_timeout = Some(FOR_EVER);
        framework.labels = Some(v1::Labels {
            labels: vec![v1::Label {
                key: DETACHED.to_owned(),
                value: Some("true".to_owned()),
            }],
        });
    }
    framework
}

/// One of the tasks.
struct One {
    id: String,
    /// Where it was launched.
    agent: Option<v1::AgentId>,
    /// Where its ports can be reached, `host:port` of each.
    ports: Vec<String>,
    output: Option<Output>,
    /// Whether it has run.
    has_run: bool,
    ended: Option<v1::TaskStatus>,
}

impl One {
    fn new(id: String) -> One {
        One {
            id,
            agent: None,
            ports: Vec::new(),
            output: None,
            has_run: false,
            ended: None,
        }
    }
}

/// Tasks that are being run.
struct Running<'a> {
    api: Api,
    tasks: Vec<One>,
    options: &'a Options,
    wanted: Wanted,
    driver: Driver,
    events: Events,
    json: bool,
    framework_id: String,
    /// The ports that agents give to tasks: what somebody else has of them is not ours to take.
    given_out: BTreeMap<String, Vec<(u64, u64)>>,
    failed: mpsc::Sender<anyhow::Error>,
    /// What cannot be copied, for good: nobody reads our output any more, for one.
    failures: mpsc::Receiver<anyhow::Error>,
    /// That the tasks have ended.
    over: watch::Sender<bool>,
    stage: watch::Sender<Stage>,
    interrupted: watch::Receiver<u32>,
}

impl Running<'_> {
    fn waits(&self) -> bool {
        self.tasks.iter().any(|it| it.agent.is_none())
    }

    /// Whether there is nothing more to be heard.
    fn is_done(&self) -> bool {
        let detach = self.options.detach;
        let mut tasks = self.tasks.iter();
        tasks.all(|it| it.ended.is_some() || (detach && it.has_run))
    }

    /// From subscription to the tasks' last statuses, or until all run.
    async fn drive(&mut self) -> Result<()> {
        let mut interrupted = self.interrupted.clone();
        let started = Instant::now();
        let patience = match self.options.patience {
            0 => None,
            seconds => started.checked_add(Duration::from_secs(seconds)),
        };
        let mut explain = pin!(tokio::time::sleep(UNEXPLAINED));
        let mut explained = false;
        while !self.is_done() {
            let waits = self.waits();
            tokio::select! {
                event = self.events.next() => {
                    let event = event.context("the session with the master ended")?;
                    self.take(event.map_err(refused)?).await?;
                }
                Some(error) = self.failures.recv() => return Err(error),
                () = &mut explain, if waits && !explained => {
                    explained = true;
                    self.explain();
                }
                () = until(patience), if waits => {
                    let Options { cpus, mem, patience, .. } = self.options;
                    return Err(Kind::TimedOut.error(format!(
                        "no agent offered {cpus} cpus and {mem} MB within {patience} s; `tepui agents` shows what there is"
                    )));
                }
                Ok(()) = interrupted.changed() => self.kill(),
            }
        }
        Ok(())
    }

    async fn take(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Subscribed {
                framework_id,
                again,
                ..
            } => {
                self.framework_id = framework_id.value;
                self.stage.send_modify(|it| it.connected = true);
                if again {
                    self.ask_for_tasks();
                }
            }
            Event::Offers(offers) => {
                for offer in offers {
                    let next = self.tasks.iter().position(|it| it.agent.is_none());
                    // The rest of an offer comes again at once, and is the next task's.
                    match next {
                        Some(next) if self.fits(&offer).await => self.launch(next, &offer).await?,
                        _ => self.decline(offer.id),
                    }
                }
            }
            Event::Update(status) => {
                let id = &status.task_id.value;
                let Some(task) = self.tasks.iter_mut().find(|it| it.id == *id) else {
                    return Ok(());
                };
                task.has_run |= status.state() == v1::TaskState::TaskRunning;
                if task::is_terminal(status.state()) && task.ended.is_none() {
                    task.ended = Some(*status);
                }
            }
            Event::Disconnected { cause } => {
                self.stage.send_modify(|it| it.connected = false);
                eprintln!("tepui: reconnecting to the master: {cause}");
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a task can run there.
    async fn fits(&mut self, offer: &v1::Offer) -> bool {
        let agent = &offer.agent_id.value;
        if self.wanted.needs_given_out(offer) && !self.given_out.contains_key(agent) {
            // Without an answer the engine says whether a port is free.
            let ports = spec::given_out(&self.api, agent).await.unwrap_or_default();
            self.given_out.insert(agent.clone(), ports);
        }
        let given_out = self.given_out.get(agent).map_or(&[][..], Vec::as_slice);
        self.wanted.fits(offer, given_out)
    }

    /// Has every task killed that still runs.
    fn kill(&self) {
        let left = self
            .tasks
            .iter()
            .filter(|it| it.agent.is_some() && it.ended.is_none());
        let ids: Vec<String> = left.map(|it| it.id.clone()).collect();
        let names = ids.join(", ");
        eprintln!("tepui: killing {names} (once more to leave without waiting)");
        for value in ids {
            let driver = self.driver.clone();
            // Waits for a master where there is none.
            tokio::spawn(async move { driver.kill(v1::TaskId { value }).await });
        }
    }

    /// Calls wait while no master listens, and nobody here waits with them.
    fn decline(&self, offer: v1::OfferId) {
        let driver = self.driver.clone();
        tokio::spawn(async move { driver.decline(offer, None).await });
    }

    /// A launch that was on its way when a master died may never have arrived.
    fn ask_for_tasks(&self) {
        let left = self.tasks.iter().filter(|it| it.ended.is_none());
        let tasks = left.filter_map(|it| {
            let task_id = v1::TaskId {
                value: it.id.clone(),
            };
            Some(v1::scheduler::call::reconcile::Task {
                task_id,
                agent_id: Some(it.agent.clone()?),
            })
        });
        let tasks: Vec<_> = tasks.collect();
        if !tasks.is_empty() {
            let driver = self.driver.clone();
            tokio::spawn(async move { driver.call(call::reconcile(tasks)).await });
        }
    }

    /// Says on standard error why there is no offer yet.
    fn explain(&self) {
        let (api, framework) = (self.api.clone(), self.framework_id.clone());
        let (need, role) = (self.wanted.need(self.options), self.options.role.clone());
        let mut over = self.over.subscribe();
        tokio::spawn(async move {
            let why = pending_reason::why(&api, &framework, &role, need);
            let lines = tokio::select! {
                // Without an answer there is nothing to add.
                lines = why => lines.unwrap_or_default(),
                _ = over.changed() => return,
            };
            for (index, line) in lines.iter().enumerate() {
                let begin = if index == 0 {
                    "tepui: waiting for an offer:"
                } else {
                    "  "
                };
                eprintln!("{begin} {}", line.trim_start());
            }
        });
    }

    async fn launch(&mut self, at: usize, offer: &v1::Offer) -> Result<()> {
        let id = self.tasks[at].id.clone();
        let address = offer.url.as_ref().map(|url| &url.address);
        let address = address.and_then(address_of);
        let address = address.context("the offer does not say where its agent is")?;
        let (mut task, ports) = self.wanted.task(self.options, &id, offer);
        let reader = sandbox::reader_name();
        if !self.options.detach {
            task.labels = Some(v1::Labels {
                labels: vec![v1::Label {
                    key: READER.to_owned(),
                    value: Some(reader.clone()),
                }],
            });
        }
        let host = address
            .rsplit_once(':')
            .map_or(address.as_str(), |(host, _)| host);
        let ports = ports.iter().map(|(inside, outside)| {
            let place = format!("{host}:{outside}");
            eprintln!("tepui: port {inside} of {id} is {place}");
            place
        });
        let ports = ports.collect();
        let place = Place {
            agent: offer.agent_id.value.clone(),
            address,
        };
        let over = self.over.subscribe();
        let source = Source::new(&self.api, place, &self.framework_id, &id, &reader, over);
        self.stage.send_modify(|it| it.launched = true);
        // What is left of the offer is for the others.
        let refuse = (self.tasks.len() > 1).then_some(v1::Filters {
            refuse_seconds: Some(0.0),
        });
        self.driver.launch(offer, vec![task], refuse).await?;
        let prefix = (self.tasks.len() > 1).then(|| format!("{id} | "));
        let detach = self.options.detach;
        let output = (!detach).then(|| Output::start(&source, self.json, prefix, &self.failed));
        let task = &mut self.tasks[at];
        (task.ports, task.output) = (ports, output);
        task.agent = Some(offer.agent_id.clone());
        Ok(())
    }

    /// Waits until all that the tasks wrote is copied, in their order.
    async fn finish_output(&mut self) -> Result<Vec<Copied>> {
        // What was heard so far was about the tasks.
        self.interrupted.borrow_and_update();
        let mut all = Vec::new();
        for task in &mut self.tasks {
            let Some(output) = task.output.take() else {
                all.push(Copied::default());
                continue;
            };
            tokio::select! {
                copied = output.finish() => all.push(copied?),
                Ok(()) = self.interrupted.changed() => {
                    return Err(Kind::Interrupted.error("interrupted; the end of the output is missing"));
                }
            }
        }
        match self.failures.try_recv() {
            Ok(error) => Err(error),
            Err(_) => Ok(all),
        }
    }

    /// Names the tasks and leaves them to the master.
    fn detach(&self) -> Result<ExitCode> {
        let mut code = 0;
        for task in &self.tasks {
            match self.json {
                true => {
                    let answer = json!({
                        "id": task.id,
                        "framework": self.framework_id,
                        "agent": task.agent.as_ref().map(|it| &it.value),
                        "ports": task.ports,
                    });
                    output::line(format_args!("{answer}"))?;
                }
                false => output::line(format_args!("{}", task.id))?,
            }
            if let Some(status) = task.ended.as_ref().filter(|_| code == 0) {
                code = exit_status::exit_code(status);
            }
        }
        Ok(ExitCode::from(code))
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// What the master refuses for good.
fn refused(error: tepui_scheduler_api::Error) -> anyhow::Error {
    credentials::advise(error.into()).context(Kind::CannotRun.with("the task was not run"))
}

/// `host:port`; IPv6 addresses in brackets.
fn address_of(address: &v1::Address) -> Option<String> {
    let host = address.ip.as_ref().or(address.hostname.as_ref())?;
    Some(match host.contains(':') {
        true => format!("[{host}]:{}", address.port),
        false => format!("{host}:{}", address.port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_interrupt_leaves_unless_there_is_a_task_to_kill() {
        for (launched, connected, interrupts, leaves) in [
            (false, false, 1, true),
            (false, true, 1, true),
            (true, true, 1, false),
            (true, true, 2, true),
            // After a while.
            (true, false, 1, true),
            (true, false, 0, false),
        ] {
            let (_interrupts, interrupted) = watch::channel(interrupts);
            let stage = Stage {
                launched,
                connected,
            };
            let (_stage, seen) = watch::channel(stage);
            let moment = Duration::from_millis(1);
            let left = tokio::time::timeout(moment * 20, leave(interrupted, seen, moment)).await;
            assert_eq!(left.is_ok(), leaves, "{stage:?}, {interrupts}");
        }
    }
}
