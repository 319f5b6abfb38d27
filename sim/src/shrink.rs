//! Shrinks a failing plan: removes steps, shortens the run and tries a reliable network.

use crate::{clock::SECOND, core::Violation, plan::SimPlan};

/// The result of shrinking; together with the seed, enough to reproduce the shrunk plan.
#[derive(Clone, Debug, PartialEq)]
pub struct ShrunkPlan {
    /// Indices of the original plan's steps that the failure needs.
    pub step_indices: Vec<usize>,
    /// The end of the fault phase, in nanoseconds.
    pub duration: u64,
    /// Whether the failure also occurs with a reliable network, disks and clocks.
    pub reliable_environment: bool,
    /// The violation that the shrunk plan causes.
    pub violation: Violation,
    /// The number of runs used for shrinking.
    pub runs: usize,
}

impl ShrunkPlan {
    /// Builds the shrunk plan from the original.
    pub fn apply_to(&self, plan: SimPlan) -> SimPlan {
        let plan = plan
            .retain_steps(&self.step_indices)
            .truncate(self.duration);
        if self.reliable_environment {
            plan.with_reliable_environment()
        } else {
            plan
        }
    }
}

struct Shrinker<F> {
    original: SimPlan,
    best: ShrunkPlan,
    max_runs: usize,
    fails: F,
}

impl<F: Fn(&SimPlan) -> Option<Violation>> Shrinker<F> {
    /// Runs a candidate and, if it fails the same checker, keeps it as the best and returns true.
    fn attempt(
        &mut self,
        step_indices: Vec<usize>,
        duration: u64,
        reliable_environment: bool,
    ) -> bool {
        if self.best.runs >= self.max_runs {
            return false;
        }
        self.best.runs += 1;
        let candidate = ShrunkPlan {
            step_indices,
            duration,
            reliable_environment,
            ..self.best.clone()
        };
        match (self.fails)(&candidate.apply_to(self.original.clone())) {
            Some(violation) if violation.checker == self.best.violation.checker => {
                self.best = ShrunkPlan {
                    violation,
                    ..candidate
                };
                true
            }
            _ => false,
        }
    }

    /// Tries removing consecutive chunks of steps, largest chunks first.
    fn drop_steps(&mut self) {
        let mut size = self.best.step_indices.len().div_ceil(2).max(1);
        loop {
            let mut from = 0;
            let mut dropped = false;
            while from < self.best.step_indices.len() {
                let mut step_indices = self.best.step_indices.clone();
                step_indices.drain(from..(from + size).min(step_indices.len()));
                let (duration, reliable_environment) =
                    (self.best.duration, self.best.reliable_environment);
                if self.attempt(step_indices, duration, reliable_environment) {
                    dropped = true;
                } else {
                    from += size;
                }
            }
            match (size, dropped) {
                (1, false) => return,
                (1, true) if self.best.runs >= self.max_runs => return,
                (1, true) => {}
                _ => size = size.div_ceil(2),
            }
        }
    }
}

/// Searches for the smallest plan that fails the same checker, using at most `max_runs` runs.
pub fn shrink(
    original: &SimPlan,
    violation: Violation,
    max_runs: usize,
    fails: impl Fn(&SimPlan) -> Option<Violation>,
) -> ShrunkPlan {
    let duration = original.cluster.duration;
    let mut shrinker = Shrinker {
        original: original.clone(),
        best: ShrunkPlan {
            step_indices: (0..original.steps.len()).collect(),
            duration,
            reliable_environment: false,
            violation: violation.clone(),
            runs: 0,
        },
        max_runs,
        fails,
    };
    // Drop everything after the failure, unless it was only detected during convergence.
    if violation.at < duration {
        let steps = original.steps.iter().enumerate();
        let before = steps.filter(|(_, (at, _))| *at <= violation.at);
        let step_indices = before.map(|(number, _)| number).collect();
        shrinker.attempt(step_indices, violation.at + SECOND / 1000, false);
    }
    let (step_indices, duration) = (shrinker.best.step_indices.clone(), shrinker.best.duration);
    shrinker.attempt(step_indices, duration, true);
    shrinker.drop_steps();
    // Shorten the time after the last step.
    for _ in 0..6 {
        let last = shrinker
            .best
            .step_indices
            .last()
            .and_then(|it| original.steps.get(*it));
        let min_duration = last.map_or(SECOND, |(at, _)| at + SECOND / 10);
        let (step_indices, reliable_environment) = (
            shrinker.best.step_indices.clone(),
            shrinker.best.reliable_environment,
        );
        let duration = min_duration + shrinker.best.duration.saturating_sub(min_duration) / 2;
        if !shrinker.attempt(step_indices, duration, reliable_environment) {
            break;
        }
    }
    shrinker.best
}
