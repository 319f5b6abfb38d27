//! Garbage collection of unreachable and gone agents. They are removed from the cluster state after
//! two weeks, or oldest first when there are too many. One with volumes stays until it is given up.

use core::time::Duration;
use std::collections::BTreeSet;

use tepui_model::id::{AgentId, FrameworkId};
use tepui_protocol::log;

use crate::agents::absence::has_volumes;
use crate::machine::Machine;

/// `--registry_gc_interval`.
pub(crate) const GC_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// `--registry_max_agent_age`.
const MAX_AGENT_AGE: Duration = Duration::from_secs(14 * 24 * 60 * 60);
/// `--registry_max_agent_count`.
const MAX_AGENT_COUNT: usize = 100 * 1024;
/// Maximum number of agents removed per step. The rest follow a second later.
const MAX_REMOVALS_PER_STEP: usize = 1000;

impl Machine {
    /// Removes agents over the age or count limit. Their tasks then count as ended, so an age
    /// must also hold by the wall clock of the previous collection and the time since.
    pub(crate) fn garbage_collect_agents(&mut self) {
        if self.next_gc_at > self.now {
            return;
        }
        self.next_gc_at = self.now + GC_INTERVAL;
        let (read_at, reading) = core::mem::replace(&mut self.last_gc, (self.now, self.wall));
        let expected = reading.as_secs() + self.now.saturating_since(read_at).as_secs_f64();
        self.track_idle_recovered_frameworks();
        let admitted = self.agents.iter().len();
        let not_admitted = self.state.agents().len().saturating_sub(admitted);
        if not_admitted == 0 {
            return;
        }
        let cutoff = self.wall.as_secs().min(expected) - MAX_AGENT_AGE.as_secs_f64();
        let mut candidates: Vec<(f64, AgentId)> = self
            .state
            .agents()
            .filter(|(_, record)| record.state() != log::AgentState::Admitted)
            .filter(|(_, record)| record.is_given_up() || !has_volumes(record))
            .map(|(id, record)| {
                let since = record.wall_gone.or(record.wall_unreachable);
                (since.unwrap_or_default(), id.clone())
            })
            .collect();
        candidates
            .sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
        let surplus = candidates.len().saturating_sub(MAX_AGENT_COUNT);
        for (position, (since, agent_id)) in candidates.into_iter().enumerate() {
            if since >= cutoff && position >= surplus {
                break;
            }
            if position == MAX_REMOVALS_PER_STEP {
                self.next_gc_at = self.now + Duration::from_secs(1);
                break;
            }
            let tasks = self.state.tasks_of_agent(&agent_id);
            let frameworks: BTreeSet<FrameworkId> = tasks.map(|(id, _, _)| id.clone()).collect();
            self.log_removal(&agent_id, None);
            for framework_id in &frameworks {
                self.track_idle_framework(framework_id);
            }
        }
    }
}
