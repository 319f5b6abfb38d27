//! Offers: runs that can start get a place where there is one.

use super::{EFFORT, Jobs, completion::TIGHT, store::effort, demand::Need, queue::Place};
use crate::{
    graph::JobName,
    launch::{self, Launch},
    runs::{Attempt, RunId},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_set},
    time::Duration,
};
use tepui_driver_machine::{
    Timestamp, call,
    offer_matching::{Placement, Reason, Room, Terms},
};
use tepui_model::{
    hash,
    wire::{self, Filters, OfferId, TaskInfo},
};

/// An offer in hand.
struct Hand {
    room: Room,
    tasks: Vec<TaskInfo>,
}

/// Those who need the same look for a place. What is left of an offer only shrinks: who is refused once need not ask
/// again, and neither need those behind him.
struct Search<'a> {
    need: &'a Need,
    runs: btree_set::Iter<'a, Place>,
    /// Offers that may still have room, the next one first: tasks are spread over all of them.
    open: VecDeque<usize>,
    refusals: BTreeMap<Reason, u32>,
}

impl Search<'_> {
    fn place(&mut self, hands: &mut [Hand]) -> Option<(usize, Placement)> {
        while let Some(at) = self.open.pop_front() {
            match hands[at].room.place(&self.need.demand, &self.need.spread) {
                Ok(placement) => {
                    self.open.push_back(at);
                    return Some((at, placement));
                }
                Err(reason) => *self.refusals.entry(reason).or_default() += 1,
            }
        }
        None
    }
}

/// What was found: who gets a place, at which offer, and what is given there.
type Placed = Vec<(RunId, usize, Placement)>;

impl Jobs {
    /// Fills offers with what waits, and gives the rest back.
    pub(super) fn serve(&mut self, offers: Vec<wire::Offer>) {
        let terms = Terms {
            now: self.now.wall,
            // Machines that are being taken down are left alone.
            draining: Some(Duration::ZERO),
            region: self.session.region.clone(),
            seed: hash::bytes(self.seed, &self.now.at.as_nanos().to_le_bytes()),
        };
        let (mut hands, mut useless) = (Vec::with_capacity(offers.len()), Vec::new());
        for offer in offers {
            match Room::new(&offer, &terms) {
                Ok(room) => hands.push(Hand {
                    room,
                    tasks: Vec::new(),
                }),
                Err(_) => useless.push(offer.id),
            }
        }
        let (placed, has_more) = self.seat(&mut hands);
        for (run, at, placement) in placed {
            if self.room.obstacle(self.touched.bytes()).is_some() {
                self.is_held = true;
                self.ended.insert(run.job);
                break;
            }
            let task = self.launch(&run, &hands[at].room, placement);
            hands[at].tasks.extend(task);
        }
        // When there was no time for all who wait, the rest is to come back at once.
        let filters = match has_more {
            true => Filters {
                refuse_seconds: Some(0.0),
            },
            false => self.appetite.filters(),
        };
        for hand in hands {
            match hand.tasks.is_empty() {
                true => useless.push(hand.room.id),
                false => {
                    let launch = vec![call::launch(hand.tasks)];
                    let accept = call::accept(vec![hand.room.id], launch, Some(filters));
                    self.out.call.push(accept);
                }
            }
        }
        self.decline(useless, filters);
    }

    fn decline(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.out.call.push(call::decline(offers, Some(filters)));
        }
    }

    /// Finds places. Answers also whether some could not even look for one.
    fn seat(&mut self, hands: &mut [Hand]) -> (Placed, bool) {
        let lines = self.queue.lines().map(|line| Search {
            need: &line.need,
            runs: line.runs.iter(),
            open: (0..hands.len()).collect(),
            refusals: BTreeMap::new(),
        });
        let mut searches: Vec<Search<'_>> = lines.collect();
        // The first one of each line.
        let first = searches.iter_mut().enumerate();
        let first = first.filter_map(|(line, search)| Some((search.runs.next()?, line)));
        let mut next: BTreeSet<(&Place, usize)> = first.collect();
        let (mut placed, mut left) = (Vec::new(), EFFORT);
        while left > 0
            && let Some((run, line)) = next.pop_first()
        {
            let search = &mut searches[line];
            if let Some((at, placement)) = search.place(hands) {
                let given = self.state.runs.get(&run.2).map_or(0, |it| it.given.bytes());
                let effort = 1 + effort(given) + self.job_effort(&run.2.job);
                left = left.saturating_sub(effort);
                placed.push((run.2.clone(), at, placement));
                next.extend(search.runs.next().map(|it| (it, line)));
            }
        }
        let has_more = !next.is_empty();
        let verdicts = searches.into_iter().map(|search| {
            // As long as there is a place, nothing is in the way.
            let refusals = match search.open.is_empty() {
                true => search.refusals,
                false => BTreeMap::new(),
            };
            (search.need.kind.clone(), refusals)
        });
        for (kind, refusals) in verdicts.collect::<Vec<_>>() {
            self.needs.judge(&kind, &refusals, self.now.wall);
        }
        (placed, has_more)
    }

    /// Makes the task of a run that has its place.
    fn launch(&mut self, id: &RunId, room: &Room, placement: Placement) -> Option<TaskInfo> {
        let job = self.state.jobs.get(&id.job)?.clone();
        let mut run = (**self.state.runs.get(id)?).clone();
        let stamp = match run.stamp {
            None => id.at,
            Some(_) => self.fresh(&id.job),
        };
        let number = run.failures;
        let task_id = launch::task_id(stamp, number, &job, &run.given);
        let task = launch::task(Launch {
            job: &job,
            given: &run.given,
            task_id: &task_id,
            stamp,
            number,
            room,
            resources: placement.resources,
            ports: placement.ports,
            settings: &self.settings,
        });
        let attempt = Attempt {
            task_id,
            number,
            agent_id: room.agent_id.value.clone(),
            hostname: room.agent.hostname.to_string(),
            launched_at: self.now.wall,
            started_at: None,
            last: None,
            last_lines: String::new(),
            report: None,
            processed: 0,
        };
        run.begin(stamp, attempt);
        if self.room.is_beyond(TIGHT) {
            run.forget_attempts(1);
        }
        self.put_run(run);
        Some(task)
    }

    /// A time that no run and no task of a job has in its name: now, or a little later.
    pub(super) fn fresh(&self, job: &JobName) -> Timestamp {
        let runs = self.state.runs_of(job);
        let last = runs.map(|it| it.stamp.map_or(it.id.at, |stamp| stamp.max(it.id.at)));
        let after_last = last.max().map(|it| it.after(Duration::from_millis(1)));
        after_last.map_or(self.now.wall, |it| it.max(self.now.wall))
    }
}
