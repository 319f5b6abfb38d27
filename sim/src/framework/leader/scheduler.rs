//! Common interface to the Marathon and Chronos state machines in the simulator.

use crate::{
    core::SimContext,
    network::SimHost,
    random::SimRng,
    trace::note,
    workload::{Contest, FrameworkSpec},
};
use std::convert::Infallible;
use tepui_endpoints::balancer::DrainStatus;
use tepui_framework_machine::{
    Instant, InvalidRecord, Journal, JournalEffects, JournalOutput, Now, RecordWrite, RequestId,
    Scheduler, SchedulerInput, StoredRecord, Timestamp,
};
use tepui_model::wire::{self, scheduler::Call};
use tepui_state::ClusterState;
use tepui_workload::demand::DemandReport;

/// A scheduler input other than a user command.
pub(in super::super) type ClusterInput = SchedulerInput<Infallible>;

/// A production scheduler state machine, with the hooks that the simulator needs.
pub(in super::super) trait SimulatedScheduler:
    Scheduler<Command: Clone> + 'static
{
    /// The name of the checker that reports its violations.
    const CHECKER: &'static str;

    /// Returns the settings, with timeouts scaled down about as much as the masters'.
    fn settings(spec: &FrameworkSpec, principal: String) -> Self::Settings;

    /// Draws the next user command, if any.
    fn draw_command(
        random: &mut SimRng,
        spec: &FrameworkSpec,
        view: &Self::View,
    ) -> Option<Self::Command>;

    /// Returns the next user command of a contest, if any.
    fn contest_command(contest: Contest, now: u64, view: &Self::View) -> Option<Self::Command>;

    /// Draws the operator's answer to what the scheduler leaves to them, if any. Unlike users, the
    /// operator goes on until the end of a run.
    fn draw_decision(
        _: &SimContext,
        _: &mut SimRng,
        _: &FrameworkSpec,
        _: &Self::View,
    ) -> Option<Self::Command> {
        None
    }

    /// Returns the command that passes a drain status on, if it concerns the scheduler.
    fn drain_command(status: DrainStatus) -> Option<Self::Command>;

    /// Returns what the scheduler reports to the cluster autoscaler.
    fn demand(view: &Self::View, settings: &Self::Settings, now: Timestamp) -> DemandReport;

    /// Records a reply sent to a client.
    fn on_reply(core: &mut SimContext, framework: usize, reply: &Self::Reply);

    /// Records a view published to readers.
    fn observe_view(core: &mut SimContext, framework: usize, view: &Self::View);

    /// Checks the state that a new leader recovered.
    ///
    /// # Errors
    /// Fails if acknowledged state was lost.
    fn validate_recovery(
        core: &mut SimContext,
        framework: usize,
        view: &Self::View,
    ) -> Result<(), String>;

    /// Checks the transition made by one step, which may have handled a user command.
    ///
    /// # Errors
    /// Fails if the transition is not allowed.
    fn check_transition(
        core: &mut SimContext,
        command: Option<&Self::Command>,
        from: &Self::View,
        to: &Self::View,
    ) -> Result<(), String>;

    /// Panics if the scheduler's internal tables are inconsistent.
    fn assert_invariants(&self);

    /// Returns the instances or job runs that have a task.
    fn tracked_tasks(view: &Self::View) -> Vec<TrackedTask>;

    /// Returns the name of the instance or job run that owns a task, or `None` if it is unknown.
    fn task_owner(view: &Self::View, task_id: &str) -> Option<String>;

    /// Returns why the scheduler has not converged after all faults ended, or `None` if it has.
    /// `next` is the state that the next leader would recover.
    fn unconverged(
        context: &ConvergenceContext<'_>,
        view: &Self::View,
        next: &Self::View,
    ) -> Option<String>;
}

/// The task of an instance or job run.
#[derive(Debug)]
pub(in super::super) struct TrackedTask {
    /// The name of the instance or run, which has at most one task at a time.
    pub name: String,
    pub task_id: String,
    pub agent_id: String,
    pub hostname: String,
    /// Whether the task's agent is unreachable.
    pub is_unreachable: bool,
}

/// The cluster state against which convergence is checked.
pub(in super::super) struct ConvergenceContext<'a> {
    pub core: &'a SimContext,
    pub state: &'a ClusterState,
    /// The number of agents that can run tasks.
    pub usable_agents: usize,
    pub now: Now,
}

/// The record writes and master calls produced by a step.
#[derive(Debug)]
pub(super) struct StepOutput {
    pub writes: Option<Vec<RecordWrite>>,
    pub calls: Vec<Call>,
}

/// A type-erased scheduler state machine with its journal.
pub(super) trait DynScheduler {
    fn next_deadline(&self) -> Option<Instant>;
    fn is_full(&self) -> bool;
    fn info(&self) -> wire::FrameworkInfo;
    /// Steps the scheduler with an input from the cluster.
    fn handle_input(
        &mut self,
        core: &mut SimContext,
        now: Now,
        cluster_input: ClusterInput,
    ) -> StepOutput;
    /// Reports that the requested writes are committed.
    fn handle_committed(&mut self, core: &mut SimContext, now: Now) -> StepOutput;
    /// Steps the scheduler with a random user command. Returns `None` if no command was submitted.
    fn step_random_command(
        &mut self,
        core: &mut SimContext,
        now: Now,
        random: &mut SimRng,
        spec: &FrameworkSpec,
    ) -> Option<StepOutput>;
    /// Steps the scheduler with a drain status. Returns `None` if that does not concern it.
    fn step_drain_status(
        &mut self,
        core: &mut SimContext,
        now: Now,
        status: DrainStatus,
    ) -> Option<StepOutput>;
    fn demand(&self, spec: &FrameworkSpec, now: Now) -> DemandReport;
    fn tracked_tasks(&self) -> Vec<TrackedTask>;
    fn task_owner(&self, task_id: &str) -> Option<String>;
    /// Returns why the scheduler has not converged, given the stored `records`.
    fn unconverged(
        &self,
        context: &ConvergenceContext<'_>,
        spec: &FrameworkSpec,
        records: Vec<StoredRecord>,
    ) -> Option<String>;
}

/// The state machine of one leader term.
struct JournaledScheduler<S: SimulatedScheduler> {
    framework: usize,
    journal: Journal<S>,
    last_request_id: u64,
}

/// Recovers a scheduler from stored records and returns it with its initial output.
pub(super) fn recover<S: SimulatedScheduler>(
    core: &mut SimContext,
    framework: usize,
    settings: S::Settings,
    records: Vec<StoredRecord>,
    now: Now,
    seed: u64,
) -> Result<(Box<dyn DynScheduler>, StepOutput), InvalidRecord> {
    let (mut journal, output) = Journal::<S>::recover(settings, records, now, seed)?;
    // Every simulated scheduler runs this release.
    let candidates = tepui_framework_machine::feature_gate::Candidates {
        complete: true,
        cluster_version: tepui_state::VERSION,
        ..Default::default()
    };
    journal.feature_gate().observe(Ok(candidates));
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
    /// Reports replies and the new view to the checkers, and returns the writes and calls for the
    /// caller to execute.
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

    fn step_command(&mut self, core: &mut SimContext, now: Now, command: S::Command) -> StepOutput {
        let host = SimHost::Framework(self.framework);
        note!(core, host, "receives command {command:?}");
        self.last_request_id += 1;
        let input = SchedulerInput::Command(RequestId(self.last_request_id), command);
        self.step(core, now, input)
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
        let verdict = S::check_transition(
            core,
            command.as_ref(),
            &before,
            &self.journal.machine().view(),
        );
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
            SchedulerInput::InverseOffers(offers) => SchedulerInput::InverseOffers(offers),
            SchedulerInput::RescindInverseOffer(id) => SchedulerInput::RescindInverseOffer(id),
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
        let view = self.journal.machine().view();
        let command = match S::draw_decision(core, random, spec, &view) {
            Some(decision) => decision,
            None if core.workload_stopped => return None,
            None => match spec.contest {
                Some(contest) => S::contest_command(contest, core.now, &view)?,
                None => S::draw_command(random, spec, &view)?,
            },
        };
        Some(self.step_command(core, now, command))
    }

    fn step_drain_status(
        &mut self,
        core: &mut SimContext,
        now: Now,
        status: DrainStatus,
    ) -> Option<StepOutput> {
        Some(self.step_command(core, now, S::drain_command(status)?))
    }

    fn demand(&self, spec: &FrameworkSpec, now: Now) -> DemandReport {
        let settings = S::settings(spec, String::new());
        S::demand(&self.journal.machine().view(), &settings, now.wall)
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
