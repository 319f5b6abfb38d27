//! The score by which services, jobs and `tepui run` choose among offers, and by which the master
//! chooses the agents for a [shortlist](crate::request::Ranking).

use crate::room::Room;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a task waits for a better offer, which another framework may be holding.
pub const BETTER_OFFER_WAIT: Duration = Duration::from_secs(1);

/// How much each earlier GPU task counts in comparison with the next.
const GPU_TASK_DECAY: f64 = 0.99;

/// What decides between agents that are otherwise equally good.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    /// The least room left. Other agents stay free for large tasks, or can be removed.
    #[default]
    Pack,
    /// The fewest tasks, and then the most room left.
    Spread,
}

/// An agent that a task could use.
#[derive(Clone, Copy, Debug, Default)]
pub struct Candidate {
    /// What is offered.
    pub free: Room,
    /// The instances of the same service on it.
    pub replicas: u32,
    /// The scheduler's tasks on it, as far as they are known.
    pub tasks: usize,
}

/// How well a task suits an agent. Lower is better, and earlier fields count more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    is_too_small: bool,
    replicas: u32,
    /// Whether the agent has free GPUs, and the task needs none.
    pub crowds_gpus: bool,
    /// The thousandths of a GPU that the task would leave without CPUs or memory.
    stranded_gpus: i64,
    fit: (usize, i64),
}

/// Scores agents. It learns how much CPU and memory a GPU needs beside it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scorer {
    /// The decayed sum of the GPU tasks that were launched.
    gpu_tasks: Room,
}

impl Scorer {
    /// Records a launch.
    pub fn record(&mut self, needs: Room) {
        if needs.has_gpus() {
            let earlier = self.gpu_tasks.amounts().map(|it| it * GPU_TASK_DECAY);
            self.gpu_tasks = Room::new(earlier) + needs;
        }
    }

    /// Returns the score of a task on an agent.
    pub fn score(&self, needs: Room, agent: Candidate, placement: Placement) -> Score {
        let left = agent.free - needs;
        Score {
            is_too_small: !agent.free.covers(needs),
            replicas: agent.replicas,
            crowds_gpus: agent.free.has_gpus() && !needs.has_gpus(),
            stranded_gpus: self
                .stranded_gpus(left)
                .saturating_sub(self.stranded_gpus(agent.free)),
            fit: match placement {
                Placement::Pack => (0, left.size()),
                Placement::Spread => (agent.tasks, left.size().saturating_neg()),
            },
        }
    }

    fn stranded_gpus(&self, free: Room) -> i64 {
        if !free.has_gpus() || !self.gpu_tasks.has_gpus() {
            return 0;
        }
        let [cpus, mem, _, gpus] = free.amounts();
        let [task_cpus, task_mem, _, task_gpus] = self.gpu_tasks.amounts();
        let usable = (cpus / task_cpus).min(mem / task_mem) * task_gpus;
        ((gpus - usable).max(0.0) * 1000.0) as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(cpus: f64, gpus: f64) -> Room {
        Room::new([cpus, 1024.0 * cpus, 0.0, gpus])
    }

    fn best(scorer: Scorer, needs: Room, agents: &[Room], placement: Placement) -> Option<Room> {
        let candidate = |free| Candidate {
            free,
            ..Candidate::default()
        };
        let agents = agents.iter().copied();
        agents.min_by_key(|it| scorer.score(needs, candidate(*it), placement))
    }

    #[test]
    fn hosts_with_gpus_come_last_under_both_policies() {
        let agents = [
            room(1.0, 0.0),
            room(2.0, 1.0),
            room(32.0, 0.0),
            room(64.0, 0.0),
            room(96.0, 1.0),
        ];
        let choose = |it| best(Scorer::default(), room(2.0, 0.0), &agents, it);
        assert_eq!(choose(Placement::Pack), Some(agents[2]));
        assert_eq!(choose(Placement::Spread), Some(agents[3]));
    }

    #[test]
    fn best_fit_yields_if_it_would_strand_a_gpu() {
        let (mut scorer, agents) = (Scorer::default(), [room(8.0, 2.0), room(16.0, 2.0)]);
        scorer.record(room(4.0, 1.0));
        let choose = |cpus| best(scorer, room(cpus, 1.0), &agents, Placement::Pack);
        assert_eq!(
            (choose(4.0), choose(8.0)),
            (Some(agents[0]), Some(agents[1]))
        );
    }
}
