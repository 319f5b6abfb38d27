//! What frameworks do to the others and to themselves.

use super::{Scenario, crash_leader, fault, leaders, plan, shape, works, works_late};
use crate::{
    clock::SECOND,
    invalid_requests,
    network::Host,
    plan::{Act, Fault, Limits, Part, Shape},
    random::Random,
    workload::{Kind, Style},
    world::World,
};
use std::collections::BTreeSet;

pub(super) const UNEXPECTED_MESSAGES: Scenario = Scenario {
    name: "unexpected_messages",
    invariant: "no message of an agent or framework stops the leader, whatever it says",
    plan: |seed| {
        let shape = shape(
            seed,
            vec![
                Style::of(Kind::Hostile),
                Style {
                    inside: true,
                    ..Style::of(Kind::Hostile)
                },
                Style::batch(),
            ],
        );
        let parts = (2..38).map(|second| {
            let agent = second as usize % shape.agents;
            fault(second * SECOND, Fault::Nonsense { agent })
        });
        let parts = parts.collect();
        plan(shape, parts)
    },
    check: |world| leaders(world, 1).and(works(world, 2, 40)),
};

pub(super) const CRASHED_FRAMEWORK: Scenario = Scenario {
    name: "crashed_framework",
    invariant: "a framework that crashes takes nobody down",
    plan: |seed| {
        let hasty = Style {
            failover: 0,
            ..Style::service(4)
        };
        let shape = shape(seed, vec![Style::batch(), hasty, Style::service(4)]);
        let parts = (1..10).map(|it| {
            let framework = 1 + it as usize % 2;
            let lasts = 2 * SECOND;
            fault(it * 4 * SECOND, Fault::CrashFramework { framework, lasts })
        });
        let parts = parts.collect();
        plan(shape, parts)
    },
    check: |world| works(world, 0, 60),
};

pub(super) const RESUBSCRIPTIONS: Scenario = Scenario {
    name: "resubscriptions",
    invariant: "a subscription says what its framework said last, and no call of before takes \
                effect behind it",
    plan: |seed| {
        let mut random = Random::new(seed, "resubscriptions");
        let rough = |role: &str, inside| Style {
            inside,
            role: role.to_owned(),
            ..Style::of(Kind::Rough)
        };
        let shape = shape(
            seed,
            vec![
                rough("a", false),
                rough("b", false),
                rough("c", true),
                Style::batch(),
            ],
        );
        let mut parts = Vec::new();
        let mut at = 2 * SECOND;
        while at < 38 * SECOND {
            let host = Host::Framework(random.index(3));
            let part = match random.chance(500) {
                true => Fault::Break { host },
                // Its calls come late.
                false => Fault::Cut {
                    from: BTreeSet::from([host]),
                    to: (0..shape.masters).map(Host::Master).collect(),
                    both_ways: false,
                    lasts: random.between(SECOND / 2, 8 * SECOND),
                },
            };
            parts.push(fault(at, part));
            at += random.between(SECOND / 4, 2 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| works(world, 3, 40),
};

pub(super) const SLOW_READER: Scenario = Scenario {
    name: "slow_reader",
    invariant: "a framework that does not read stalls neither the master nor the others",
    plan: |seed| {
        let shape = Shape {
            limits: Limits {
                stream_queue: 100,
                ..Limits::WIDE
            },
            ..shape(seed, vec![Style::batch(), Style::batch()])
        };
        let lasts = 30 * SECOND;
        let slow = Fault::SlowReader {
            framework: 0,
            lasts,
        };
        plan(shape, vec![fault(3 * SECOND, slow)])
    },
    check: |world| works(world, 1, 60),
};

pub(super) const REFUSED_OFFERS: Scenario = Scenario {
    name: "refused_offers",
    invariant: "what a framework refuses is not offered to it again before its time",
    plan: |seed| {
        let frameworks = vec![Style::batch(), Style::of(Kind::Picky)];
        plan(shape(seed, frameworks), Vec::new())
    },
    check: |world| works(world, 0, 40),
};

pub(super) const NEVER_DECLINES: Scenario = Scenario {
    name: "never_declines",
    invariant: "a framework that never declines does not starve the rest",
    plan: |seed| {
        let mut shape = shape(seed, vec![Style::of(Kind::Silent), Style::batch()]);
        shape.timing.offer_timeout = Some(4 * SECOND);
        plan(shape, Vec::new())
    },
    check: |world| works(world, 1, 20),
};

/// One who never answers has everything, with the time that it takes, when another one comes.
pub(super) const HOARDERS: Scenario = Scenario {
    name: "hoarders",
    invariant: "offers that lie are taken back when somebody waits for them, without a time-out",
    plan: |seed| {
        let mut shape = shape(seed, vec![Style::of(Kind::Silent), Style::batch()]);
        shape.timing.offer_timeout = None;
        let away = Fault::CrashFramework {
            framework: 1,
            lasts: 15 * SECOND,
        };
        plan(shape, vec![fault(2 * SECOND, away)])
    },
    check: |world| works_late(world, 1, 20 * SECOND, 20),
};

pub(super) const ROUGH_MANNERS: Scenario = Scenario {
    name: "rough_manners",
    invariant: "what nobody was offered is not launched, and who wants offers again gets some",
    plan: |seed| {
        let mut random = Random::new(seed, "rough manners");
        let rough = |role: &str| Style {
            role: role.to_owned(),
            ..Style::of(Kind::Rough)
        };
        let shape = shape(seed, vec![rough("a"), rough("b"), Style::batch()]);
        let mut parts = Vec::new();
        let mut at = 4 * SECOND;
        while at < 38 * SECOND {
            // The other one keeps its subscription, and what it said on it.
            let framework = 0;
            parts.push(fault(at, Fault::TakeOver { framework }));
            at += random.between(4 * SECOND, 8 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let undisturbed = works_late(world, 1, 25 * SECOND, 5);
        works(world, 0, 15)
            .and(undisturbed)
            .and(works(world, 2, 15))
    },
};

/// Somebody asks all the time why offers are made as they are.
pub(super) const RACKS: Scenario = Scenario {
    name: "racks",
    invariant: "a framework is offered the agents that it chose, and gets its work done there",
    plan: |seed| {
        let in_rack = |rack| Style {
            rack: Some(rack),
            ..Style::batch()
        };
        let frameworks = vec![in_rack(0), in_rack(1), Style::batch()];
        let shape = shape(seed, frameworks);
        let explain = |second: usize| {
            let framework = (second % 4 < 3).then_some(second % 4);
            let role = second.is_multiple_of(2).then(|| "batch".to_owned());
            let act = Act::Explain { framework, role };
            (second as u64 * SECOND, Part::Act(act))
        };
        let mut parts: Vec<_> = (3..38).map(explain).collect();
        parts.push(crash_leader(15 * SECOND, false, SECOND));
        plan(shape, parts)
    },
    check: |world| {
        works(world, 0, 20)
            .and(works(world, 1, 20))
            .and(works(world, 2, 20))
    },
};

/// Everybody makes every mistake, and works all the same.
pub(super) const MISTAKES: Scenario = Scenario {
    name: "mistakes",
    invariant: "what is wrong is refused, and costs nobody else anything",
    plan: |seed| {
        let careless = |inside| Style {
            inside,
            ..Style::of(Kind::Careless)
        };
        let shape = shape(seed, vec![careless(false), careless(true), Style::batch()]);
        let orders = 1..=invalid_requests::ORDERS.len();
        let orders = orders.map(|it| (it as u64 * SECOND, Part::Act(Act::Mistake(it))));
        plan(shape, orders.collect())
    },
    check: |world| {
        let all = works(world, 0, 20).and(works(world, 1, 20));
        leaders(world, 1).and(all).and(works(world, 2, 40))
    },
};

pub(super) const FAILOVER_TIMEOUT: Scenario = Scenario {
    name: "failover_timeout",
    invariant: "a framework is removed after its failover_timeout and not before, across leaders",
    plan: |seed| {
        let patient = |failover| Style {
            failover,
            ..Style::service(4)
        };
        let shape = Shape {
            length: 60 * SECOND,
            ..shape(seed, vec![patient(25), patient(25), Style::batch()])
        };
        let away = |framework, lasts| Fault::CrashFramework { framework, lasts };
        let crash = |at| crash_leader(at, false, SECOND);
        let parts = vec![
            fault(5 * SECOND, away(0, 18 * SECOND)),
            fault(5 * SECOND, away(1, 45 * SECOND)),
            crash(10 * SECOND),
            crash(16 * SECOND),
        ];
        plan(shape, parts)
    },
    check: failed_over,
};

fn failed_over(world: &World) -> Result<(), String> {
    let removed = |number: usize| {
        let asked = world.core.checkers.tasks.iter();
        asked
            .filter(|it| it.plan.framework == number)
            .any(|it| world.core.checkers.tasks.is_removed(&it.framework_id))
    };
    match (removed(0), removed(1)) {
        (false, true) => Ok(()),
        (true, _) => Err("framework 0 came back in time and was removed".to_owned()),
        (_, false) => Err("framework 1 was away for too long and was not removed".to_owned()),
    }
}
