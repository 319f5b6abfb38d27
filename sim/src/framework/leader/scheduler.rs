//! What a scheduler of ours decides about, be it services or jobs.

use crate::{
    core::SimContext, network::SimHost, random::SimRng, trace::note, workload::FrameworkSpec,
};
use std::convert::Infallible;
use tepui_driver_machine::{
    Instant, InvalidRecord, Journal, JournalEffects, JournalOutput, Now, RecordWrite, RequestId,
    Scheduler, SchedulerInput, StoredRecord,
};
use tepui_model::wire::{self, scheduler::Call};
use tepui_state::ClusterState;

/// What happens to a scheduler, but for what people want of it.
pub(in super::super) type ClusterInput = SchedulerInput<Infallible>;

/// A machine of production, and all that has to be known of it here.
pub(in super::super) trait SimulatedScheduler:
    Scheduler<Command: Clone> + 'static
{
    /// The checker that judges it.
    const CHECKER: &'static str;

    /// Flags, divided by about as much as the masters' are.
    fn settings(spec: &FrameworkSpec, principal: String) -> Self::Settings;

    /// What somebody wants next, if anything.
    fn draw_command(
        random: &mut SimRng,
        spec: &FrameworkSpec,
        view: &Self::View,
    ) -> Option<Self::Command>;

    /// A client is told this.
    fn on_reply(core: &mut SimContext, framework: usize, reply: &Self::Reply);

    /// Readers see this from now on.
    fn observe_view(core: &mut SimContext, framework: usize, view: &Self::View);

    /// A new leader knows this.
    ///
    /// # Errors
    /// Something is forgotten.
    fn validate_recovery(
        core: &SimContext,
        framework: usize,
        view: &Self::View,
    ) -> Result<(), String>;

    /// A step has made the second of the first, perhaps because somebody wanted it.
    ///
    /// # Errors
    /// It may not.
    fn check_transition(
        command: Option<&Self::Command>,
        from: &Self::View,
        to: &Self::View,
    ) -> Result<(), String>;

    /// Tables agree, or it panics.
    fn assert_invariants(&self);

    /// What there are tasks for.
    fn tracked_tasks(view: &Self::View) -> Vec<TrackedTask>;

    /// What a task is for; `None`: nothing that is known any more.
    fn task_owner(view: &Self::View, task_id: &str) -> Option<String>;

    /// What it still waits for, when nothing keeps it from what it has to do. `next` is what the next leader would
    /// know.
    fn unconverged(
        context: &ConvergenceContext<'_>,
        view: &Self::View,
        next: &Self::View,
    ) -> Option<String>;
}

/// Something that has a task.
#[derive(Debug)]
pub(in super::super) struct TrackedTask {
    /// Names it; it has one task at a time.
    pub name: String,
    pub task_id: String,
    pub agent_id: String,
    pub hostname: String,
    /// Its agent is not reached.
    pub is_unreachable: bool,
}

/// Where something is looked at.
pub(in super::super) struct ConvergenceContext<'a> {
    pub core: &'a SimContext,
    pub state: &'a ClusterState,
    /// Agents that can be used.
    pub usable_agents: usize,
    pub now: Now,
}

/// What a step has led to.
#[derive(Debug)]
pub(super) struct StepOutput {
    pub writes: Option<Vec<RecordWrite>>,
    pub calls: Vec<Call>,
}

/// A machine with its journal, whatever it decides about.
pub(super) trait DynScheduler {
    fn next_deadline(&self) -> Option<Instant>;
    fn is_full(&self) -> bool;
    fn info(&self) -> wire::FrameworkInfo;
    /// Something happens.
    fn handle_input(
        &mut self,
        core: &mut SimContext,
        now: Now,
        cluster_input: ClusterInput,
    ) -> StepOutput;
    /// What it wanted to be stored is.
    fn handle_committed(&mut self, core: &mut SimContext, now: Now) -> StepOutput;
    /// Somebody wants something; `None`: nobody does.
    fn step_random_command(
        &mut self,
        core: &mut SimContext,
        now: Now,
        random: &mut SimRng,
        spec: &FrameworkSpec,
    ) -> Option<StepOutput>;
    fn tracked_tasks(&self) -> Vec<TrackedTask>;
    fn task_owner(&self, task_id: &str) -> Option<String>;
    /// What it still waits for. `rows` is what is stored.
    fn unconverged(
        &self,
        context: &ConvergenceContext<'_>,
        spec: &FrameworkSpec,
        records: Vec<StoredRecord>,
    ) -> Option<String>;
}

/// The machine of one leadership.
struct JournaledScheduler<S: SimulatedScheduler> {
    framework: usize,
    journal: Journal<S>,
    last_request_id: u64,
}

/// A new leader, from what is stored, and what it does first.
pub(super) fn recover<S: SimulatedScheduler>(
    core: &mut SimContext,
    framework: usize,
    settings: S::Settings,
    records: Vec<StoredRecord>,
    now: Now,
    seed: u64,
) -> Result<(Box<dyn DynScheduler>, StepOutput), InvalidRecord> {
    let (journal, output) = Journal::<S>::recover(settings, records, now, seed)?;
    let verdict = S::validate_recovery(core, framework, &journal.machine().view());
    core.report_if_err(S::CHECKER, verdict);
    let scheduler = JournaledScheduler {
        framework,
        journal,
        last_request_id: 0,
    };
    let step_output = scheduler.publish_effects(core, output);
    Ok((Box::new(scheduler), step_output))
}

impl<S: SimulatedScheduler> JournaledScheduler<S> {
    /// Readers and clients hear of it; the rest is left to whoever runs this.
    fn publish_effects(&self, core: &mut SimContext, output: JournalOutput<S>) -> StepOutput {
        let JournalEffects {
            calls,
            replies,
            view,
            ..
        } = output.effects;
        for (_, replies) in replies {
            note!(
                core,
                SimHost::Framework(self.framework),
                "replies {replies:?}"
            );
            S::on_reply(core, self.framework, &replies);
        }
        if let Some(view) = view {
            S::observe_view(core, self.framework, &view);
        }
        StepOutput {
            writes: output.commit,
            calls,
        }
    }

    fn step(
        &mut self,
        core: &mut SimContext,
        now: Now,
        input: SchedulerInput<S::Command>,
    ) -> StepOutput {
        let command = match &input {
            SchedulerInput::Command(_, command) => Some(command.clone()),
            _ => None,
        };
        let before = self.journal.machine().view();
        let output = self.journal.step(now, input);
        let verdict =
            S::check_transition(command.as_ref(), &before, &self.journal.machine().view());
        core.report_if_err(S::CHECKER, verdict);
        if core.should_check_invariants() {
            self.journal.machine().assert_invariants();
        }
        self.publish_effects(core, output)
    }
}

impl<S: SimulatedScheduler> DynScheduler for JournaledScheduler<S> {
    fn next_deadline(&self) -> Option<Instant> {
        self.journal.next_deadline()
    }

    fn is_full(&self) -> bool {
        self.journal.is_full()
    }

    fn info(&self) -> wire::FrameworkInfo {
        self.journal.machine().framework_info()
    }

    fn handle_input(
        &mut self,
        core: &mut SimContext,
        now: Now,
        cluster_input: ClusterInput,
    ) -> StepOutput {
        let input = match cluster_input {
            SchedulerInput::Tick => SchedulerInput::Tick,
            SchedulerInput::Subscribed {
                framework_id,
                region,
            } => SchedulerInput::Subscribed {
                framework_id,
                region,
            },
            SchedulerInput::Disconnected => SchedulerInput::Disconnected,
            SchedulerInput::FrameworkRejected(reason) => SchedulerInput::FrameworkRejected(reason),
            SchedulerInput::Offers(offers) => SchedulerInput::Offers(offers),
            SchedulerInput::Rescind(offer) => SchedulerInput::Rescind(offer),
            SchedulerInput::AgentLost(agent) => SchedulerInput::AgentLost(agent),
            SchedulerInput::StatusUpdate(status) => SchedulerInput::StatusUpdate(status),
            SchedulerInput::Command(_, never) => match never {},
        };
        self.step(core, now, input)
    }

    fn handle_committed(&mut self, core: &mut SimContext, now: Now) -> StepOutput {
        let output = self.journal.handle_committed(now.monotonic);
        self.publish_effects(core, output)
    }

    fn step_random_command(
        &mut self,
        core: &mut SimContext,
        now: Now,
        random: &mut SimRng,
        spec: &FrameworkSpec,
    ) -> Option<StepOutput> {
        if self.journal.is_full() {
            return None;
        }
        let command = S::draw_command(random, spec, &self.journal.machine().view())?;
        let host = SimHost::Framework(self.framework);
        note!(core, host, "receives command {command:?}");
        self.last_request_id += 1;
        Some(self.step(
            core,
            now,
            SchedulerInput::Command(RequestId(self.last_request_id), command),
        ))
    }

    fn tracked_tasks(&self) -> Vec<TrackedTask> {
        S::tracked_tasks(&self.journal.machine().view())
    }

    fn task_owner(&self, task_id: &str) -> Option<String> {
        S::task_owner(&self.journal.machine().view(), task_id)
    }

    fn unconverged(
        &self,
        context: &ConvergenceContext<'_>,
        spec: &FrameworkSpec,
        records: Vec<StoredRecord>,
    ) -> Option<String> {
        let settings = S::settings(spec, String::new());
        let next = match Journal::<S>::recover(settings, records, context.now, 0) {
            Ok((journal, _)) => journal.machine().view(),
            Err(error) => return Some(error.to_string()),
        };
        let view = self.journal.machine().view();
        S::unconverged(context, &view, &next)
    }
}
