//! Its way to the masters: what they hear of it, and what the checkers are told before.

use super::{
    super::{About, Client, Event as FrameworkEvent, Framework, Known, RESTART, Wants, jobs},
    CALLS, Event,
};
use crate::{
    clock::SECOND,
    core::Core,
    trace::note,
    workload::{Kind, TaskPlan},
};
use tepui_driver_machine::Input;
use tepui_model::wire::{self, TaskInfo, offer::Operation, scheduler::Call};

impl Framework {
    /// The framework subscribes as who the machine says that it is.
    pub(super) fn open_session(&mut self, core: &mut Core) {
        let mind = self.reign.as_ref().and_then(|it| it.mind());
        let Some(info) = mind.map(|it| it.info()) else {
            return;
        };
        let target = self.random.index(core.shape.masters);
        let id = self.store.id.clone();
        let info = wire::FrameworkInfo {
            id: id.map(|value| wire::FrameworkId { value }),
            ..info
        };
        let wants = Wants {
            roles: info.roles.clone(),
            suppressed: false,
        };
        match self.session(core, target, info, &wants) {
            Some(client) => self.begin(core, Client::Ours(client), wants),
            None => core.violate("frameworks", "no session can be made".to_owned()),
        }
    }

    /// The masters want no more of this session: the machine goes on with another one.
    pub(in super::super) fn session_over(&mut self, core: &mut Core) {
        self.process = None;
        self.disconnected(core);
        let event = FrameworkEvent::Reign(Event::Subscribe);
        self.later(core, RESTART, event);
    }

    /// What was to be said may be void by the time when somebody listens again.
    pub(in super::super) fn disconnected(&mut self, core: &mut Core) {
        if let Some(reign) = &mut self.reign {
            reign.calls.clear();
        }
        self.serve(core, Input::Disconnected);
    }

    /// Says to the masters what waits, as long as there is room for it.
    pub(in super::super) fn say(&mut self, core: &mut Core) {
        while self.is_subscribed()
            && self.open_calls() < CALLS
            && let Some(call) = self.reign.as_mut().and_then(|it| it.calls.pop_front())
        {
            let about = self.about(core, &call);
            self.call(core, call, about);
        }
    }

    /// The checkers know of everything before it is asked for.
    fn about(&mut self, core: &mut Core, call: &Call) -> About {
        let offers = match (&call.accept, &call.decline) {
            (Some(it), _) => &it.offer_ids[..],
            (_, Some(it)) => &it.offer_ids[..],
            _ => &[],
        };
        if let Some(kill) = &call.kill {
            let task = kill.task_id.value.clone();
            note!(core, self.host(), "kills {task}");
            core.checkers.tasks.kill(&task);
            return About::Kill(task);
        }
        if let Some(update) = &call.update_framework {
            self.join(&update.framework_info.roles);
        }
        if offers.is_empty() {
            return About::Nothing;
        }
        core.checkers.offers.answered(offers);
        let offers = offers.iter().map(|it| it.value.clone()).collect();
        let operations = call.accept.iter().flat_map(|it| &it.operations);
        let tasks = operations.flat_map(|it| self.order(core, it)).collect();
        About::Answer { tasks, offers }
    }

    /// Something is done with an offer. Answers the tasks that are launched.
    fn order(&mut self, core: &mut Core, operation: &Operation) -> Vec<String> {
        let volumes = operation.create.iter().flat_map(|it| &it.volumes);
        for volume in volumes.filter_map(persistence) {
            core.checkers.volumes.create(volume, false);
        }
        let volumes = operation.destroy.iter().flat_map(|it| &it.volumes);
        for volume in volumes.filter_map(persistence) {
            core.checkers.volumes.destroy(volume);
        }
        let launch = operation.launch.iter().flat_map(|it| &it.task_infos);
        let mut tasks = Vec::new();
        for task in launch {
            let agents = self.reign.as_ref().map(|it| &it.agents);
            let agent = agents.and_then(|it| it.get(&task.agent_id.value));
            let agent = agent.copied().unwrap_or(usize::MAX);
            let id = &task.task_id.value;
            note!(core, self.host(), "launches {id} on agent {agent}");
            let mind = self.reign.as_ref().and_then(|it| it.mind());
            if let Some(work) = mind.and_then(|it| it.work(id)) {
                core.checkers.works.begin(id, work);
            }
            self.expect(core, task, agent);
            tasks.push(id.clone());
        }
        tasks
    }

    /// What becomes of a task when it is left alone: those of services run for ever, most of them, and those of jobs
    /// have something to do.
    pub(super) fn expect(&mut self, core: &mut Core, task: &TaskInfo, agent: usize) {
        let amount = |name: &str| {
            let named = task.resources.iter().filter(|it| it.name == name);
            let values = named.filter_map(|it| it.scalar);
            values.map(|it| it.value * 1000.0).sum::<f64>().round() as i64
        };
        let ranges = task.resources.iter().flat_map(|it| &it.ranges);
        let port = ranges.flat_map(|it| &it.range).map(|it| it.begin).next();
        let random = &mut self.random;
        let (runs_for, success) = match self.style.kind {
            Kind::Jobs => {
                let is_long = !core.quiet && random.chance(100);
                let most = if is_long { 10 * SECOND } else { SECOND };
                let command = task.command.as_ref().and_then(|it| it.value.as_deref());
                let ends = command != Some(jobs::STAYS);
                (ends.then(|| random.between(SECOND / 20, most)), 850)
            }
            _ => {
                let ends = !core.quiet && random.chance(150);
                (ends.then(|| random.between(SECOND / 10, 10 * SECOND)), 300)
            }
        };
        let plan = TaskPlan {
            id: task.task_id.value.clone(),
            framework: self.number,
            agent,
            cpus: amount("cpus"),
            mem: amount("mem") / 1000,
            port,
            volume: task
                .resources
                .iter()
                .find_map(persistence)
                .map(str::to_owned),
            executor: None,
            runs_for,
            succeeds: random.chance(success),
            fails_to_launch: !core.quiet && random.chance(30),
            checks: None,
        };
        let known = Known {
            agent: task.agent_id.value.clone(),
            state: None,
            kill: false,
            kill_taken: false,
        };
        self.store.tasks.insert(plan.id.clone(), known);
        let framework_id = self.store.id.clone().unwrap_or_default();
        core.checkers.tasks.ask(core.now, &framework_id, plan);
    }
}

/// The name of a persistent volume.
fn persistence(resource: &wire::Resource) -> Option<&str> {
    let persistence = resource.disk.as_ref()?.persistence.as_ref()?;
    Some(&persistence.id)
}
