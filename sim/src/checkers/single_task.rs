//! What our schedulers have to do is done once at a time: an instance of a service and a run of a job have one task.

use super::{launch_once::Lives, tasks::Tasks};
use std::collections::{BTreeMap, BTreeSet};

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Works {
    // What each task is for.
    of: BTreeMap<String, String>,
    // Tasks of each that ran lately.
    ran: BTreeMap<String, BTreeSet<String>>,
}

impl Works {
    /// A task is launched for this.
    pub fn begin(&mut self, task: &str, work: String) {
        self.of.insert(task.to_owned(), work);
    }

    /// A task runs.
    pub fn began(
        &mut self,
        now: u64,
        task: &str,
        tasks: &Tasks,
        lives: &Lives,
    ) -> Result<(), String> {
        let Some(work) = self.of.get(task) else {
            return Ok(());
        };
        let ran = self.ran.entry(work.clone()).or_default();
        ran.retain(|it| lives.get(it).is_some_and(|it| it.ended.is_none()));
        // What a framework was told is lost may run on until its agent is back, or begin then.
        let is_there = |it: &str| {
            let asked = tasks.get(it);
            asked.is_some_and(|it| {
                let is_lost = tasks.may_lose(now, it.plan.agent, it.at);
                !is_lost && !tasks.is_removed(&it.framework_id)
            })
        };
        let other = ran
            .iter()
            .find(|it| is_there(it) && is_there(task))
            .cloned();
        ran.insert(task.to_owned());
        match other {
            Some(other) => Err(format!("{task} runs for {work}, and so does {other}")),
            None => Ok(()),
        }
    }
}
