//! Who leads, and what a master does when its machine, disk or neighbours fail.

use super::{Scenario, at_least, crash_leader, fault, leaders, pause, plan, shape, works};
use crate::{
    checkers::tasks::Asked,
    clock::{MILLI, SECOND},
    disk::HANGS,
    network::{Host, Quality},
    plan::{Act, Fault, Limits, Part, Shape},
    random::Random,
    workload::{Kind, Style},
    world::World,
};
use std::collections::BTreeSet;

pub(super) const STUCK_ELECTION: Scenario = Scenario {
    name: "stuck_election",
    invariant: "after any partition somebody leads within two election time-outs",
    plan: |seed| {
        let mut random = Random::new(seed, "stuck election");
        let shape = Shape {
            masters: 5,
            ..shape(seed, vec![Style::batch()])
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 40 * SECOND {
            let (mut from, mut to) = (BTreeSet::new(), BTreeSet::new());
            for master in 0..shape.masters {
                match random.chance(500) {
                    true => from.insert(Host::Master(master)),
                    false => to.insert(Host::Master(master)),
                };
            }
            let lasts = random.between(SECOND / 5, 4 * SECOND);
            parts.push(fault(
                at,
                Fault::Cut {
                    from,
                    to,
                    both_ways: random.chance(400),
                    lasts,
                },
            ));
            at += random.between(SECOND / 5, 2 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| works(world, 0, 10),
};

/// First everything stands still together, as on one machine that has too much to do. Then one of
/// three masters is dead, and one of the other two is late, whichever.
pub(super) const BUSY_MACHINES: Scenario = Scenario {
    name: "busy_machines",
    invariant: "a leader that lives stays, however late its machine and its last follower are",
    plan: |seed| {
        let mut random = Random::new(seed, "busy machines");
        let shape = Shape {
            length: 60 * SECOND,
            ..shape(seed, vec![Style::batch(), Style::service(4)])
        };
        let masters = (0..shape.masters).map(Host::Master);
        let agents = (0..shape.agents).map(Host::Agent);
        let all: BTreeSet<Host> = masters.chain(agents).collect();
        let mut parts = Vec::new();
        let late = |at, by, random: &mut Random| {
            let (master, lead) = (random.index(3), random.chance(500));
            let lasts = SECOND;
            let late = Fault::LateTimers {
                master,
                lead,
                by,
                lasts,
            };
            fault(at, late)
        };
        let mut at = 4 * SECOND;
        while at < 20 * SECOND {
            let freeze = Fault::Freeze {
                hosts: all.clone(),
                asleep: random.chance(500),
                lasts: random.between(SECOND / 10, 2 * SECOND),
            };
            parts.push(fault(at, freeze));
            // Late by less than the others wait for the next heartbeat.
            parts.push(late(at + 5 * SECOND / 2, 80 * MILLI, &mut random));
            at += 4 * SECOND;
        }
        parts.push(fault(
            at,
            Fault::CrashMaster {
                master: 0,
                lead: false,
                power: random.chance(500),
                lasts: 60 * SECOND,
            },
        ));
        at += 4 * SECOND;
        while at < 56 * SECOND {
            let host = Host::Master(1 + random.index(2));
            let by = random.between(SECOND / 10, SECOND);
            parts.push(pause(at, host, random.between(SECOND / 5, 2 * SECOND)));
            parts.push(late(at + 5 * SECOND / 2, by, &mut random));
            parts.push(fault(at + 7 * SECOND / 2, Fault::Leap { host, by }));
            at += 4 * SECOND;
        }
        plan(shape, parts)
    },
    // The second one after a death.
    check: |world| leaders(world, 2).and(works(world, 0, 40)),
};

/// The disks of the leader and of one other master hang at the same time.
pub(super) const HANGING_DISKS: Scenario = Scenario {
    name: "hanging_disks",
    invariant: "a leader whose disk hangs makes room for one whose disk works",
    plan: |seed| {
        let mut random = Random::new(seed, "hanging disks");
        let shape = Shape {
            masters: 5,
            ..shape(seed, vec![Style::batch(), Style::batch()])
        };
        let mut parts = Vec::new();
        for round in 0..4 {
            let at = (4 + 9 * round) * SECOND;
            for lead in [true, false] {
                let hangs = Fault::SlowDisk {
                    master: random.index(shape.masters),
                    lead,
                    factor: HANGS,
                    lasts: 7 * SECOND,
                };
                parts.push(fault(at, hangs));
            }
        }
        plan(shape, parts)
    },
    check: |world| {
        // One after each hang.
        let terms = world.core.checkers.history.terms() as u64;
        leaders(world, 5)
            .and(at_least(terms, 5, "terms"))
            .and(works(world, 0, 40))
    },
};

/// Leadership goes round, over a network that takes its time; every other attempt fails, since who is
/// to lead stands still.
pub(super) const HAND_OVERS: Scenario = Scenario {
    name: "hand_overs",
    invariant: "what waits for the end of a hand-over is neither lost nor done twice",
    plan: |seed| {
        let shape = Shape {
            keepers: 2,
            quality: Quality {
                delay_max: 20 * MILLI,
                ..Quality::CALM
            },
            ..shape(seed, vec![Style::batch(), Style::batch()])
        };
        let mut parts = Vec::new();
        for round in 3..38 {
            let (at, to) = (round * SECOND, (round % 3) as usize);
            if round % 2 == 0 {
                parts.push(pause(at - 10 * MILLI, Host::Master(to), SECOND / 2));
            }
            parts.push(fault(at, Fault::Transfer { to }));
        }
        plan(shape, parts)
    },
    check: |world| works(world, 0, 20),
};

/// Masters crash while their rows are on their way to slow disks, and nothing of the log is kept.
pub(super) const SLOW_ROWS: Scenario = Scenario {
    name: "slow_rows",
    invariant: "the log is cut behind nothing but durable rows",
    plan: |seed| {
        let shape = Shape {
            limits: Limits {
                keep_log: 0,
                flush: SECOND / 4,
                ..Limits::WIDE
            },
            ..shape(seed, vec![Style::batch(), Style::batch()])
        };
        let mut parts = Vec::new();
        for master in 0..shape.masters {
            let slow = Fault::SlowDisk {
                master,
                lead: false,
                factor: 100,
                lasts: 40 * SECOND,
            };
            parts.push(fault(3 * SECOND, slow));
        }
        for round in 2..19 {
            let crash = Fault::CrashMaster {
                master: round % shape.masters,
                lead: false,
                power: false,
                lasts: SECOND / 10,
            };
            parts.push(fault(2 * round as u64 * SECOND, crash));
        }
        plan(shape, parts)
    },
    check: |world| works(world, 0, 20),
};

pub(super) const REGISTERS: Scenario = Scenario {
    name: "registers",
    invariant: "variables are linearizable, and leases live as long as they say",
    plan: |seed| {
        let mut random = Random::new(seed, "registers");
        let shape = Shape {
            keepers: 5,
            ..shape(seed, vec![Style::batch()])
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            let lasts = random.between(SECOND / 10, 3 * SECOND);
            let part = match random.below(5) {
                // It stands still, and then believes for a moment that it leads.
                4 => {
                    let (host, lead) = (Host::Master(0), true);
                    parts.push(fault(at + MILLI, Fault::Pause { host, lead, lasts }));
                    let cut = Fault::CutLeader {
                        clients: false,
                        one_way: false,
                        lasts: lasts + SECOND,
                    };
                    fault(at, cut)
                }
                0 => crash_leader(at, random.chance(500), lasts),
                1 => fault(at, Fault::StepDown),
                2 => fault(
                    at,
                    Fault::Pause {
                        host: Host::Master(0),
                        lead: true,
                        lasts,
                    },
                ),
                _ => fault(
                    at,
                    Fault::CutLeader {
                        clients: false,
                        one_way: random.chance(500),
                        lasts,
                    },
                ),
            };
            parts.push(part);
            at += random.between(SECOND, 4 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let answered = world.core.checkers.registers.answered();
        at_least(answered as u64, 200, "calls to the state service answered")
    },
};

pub(super) const RESTORED_BACKUP: Scenario = Scenario {
    name: "restored_backup",
    invariant: "what runs is adopted by a cluster that is restored from a backup",
    plan: |seed| {
        let shape = shape(seed, vec![Style::batch(), Style::service(8)]);
        plan(
            shape,
            vec![
                fault(12 * SECOND, Fault::Backup),
                // Some agents come back later than their frameworks ask for their tasks.
                pause(20 * SECOND, Host::Agent(0), 4 * SECOND),
                pause(20 * SECOND, Host::Agent(2), 5 * SECOND),
                fault(20 * SECOND, Fault::Restore { lasts: SECOND / 2 }),
                crash_leader(32 * SECOND, true, SECOND),
            ],
        )
    },
    check: |world| {
        let stays = |it: &&Asked| it.at < 19 * SECOND && it.plan.runs_for.is_none();
        let tasks = || world.core.checkers.tasks.iter().filter(stays);
        let killed = |id: &str| {
            let life = world.core.checkers.lives.get(id);
            life.is_some_and(|it| it.ended.is_some_and(|(_, killed)| killed))
        };
        if let Some(task) = tasks().find(|it| killed(&it.plan.id) && !it.kill) {
            return Err(format!(
                "{} was killed and nobody asked for that",
                task.plan.id
            ));
        }
        let masters = world.masters.iter().filter_map(|it| it.process.as_ref());
        let incarnation = masters
            .map(|it| it.committed.state.cluster().incarnation)
            .min();
        match incarnation {
            Some(2) => {
                at_least(tasks().count() as u64, 8, "tasks were to stay").and(works(world, 0, 40))
            }
            other => Err(format!("the cluster is in incarnation {other:?}")),
        }
    },
};

/// A leader is cut off from the others and stands still; when it goes on it believes for a moment
/// that it leads, and agents that were started again meanwhile have been waiting at its door.
pub(super) const OLD_LEADER: Scenario = Scenario {
    name: "old_leader",
    invariant: "an agent that starts again obeys no leader older than it has seen",
    plan: |seed| {
        let mut random = Random::new(seed, "old leader");
        let shape = Shape {
            limits: Limits {
                records: 4,
                ..Limits::WIDE
            },
            ..shape(seed, vec![Style::batch(), Style::service(6)])
        };
        let mut parts = Vec::new();
        for round in 0..5 {
            let at = (3 + 7 * round) * SECOND;
            let lasts = 5 * SECOND;
            let cut = Fault::CutLeader {
                clients: false,
                one_way: false,
                lasts,
            };
            parts.push(fault(at, cut));
            parts.push(fault(
                at + MILLI,
                Fault::Pause {
                    host: Host::Master(0),
                    lead: true,
                    lasts: 3 * SECOND,
                },
            ));
            for agent in 0..shape.agents {
                let at = at + random.between(2 * SECOND, 5 * SECOND / 2);
                let lasts = 10 * MILLI;
                parts.push(fault(at, Fault::CrashAgent { agent, lasts }));
            }
        }
        plan(shape, parts)
    },
    check: |world| works(world, 0, 10),
};

pub(super) const PANICS: Scenario = Scenario {
    name: "panics",
    invariant: "a panic of the machine costs one connection, and nothing that was decided",
    plan: |seed| {
        let mut random = Random::new(seed, "panics");
        let shape = Shape {
            keepers: 2,
            ..shape(
                seed,
                vec![Style::batch(), Style::service(8), Style::of(Kind::Reserver)],
            )
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            parts.push(fault(at, Fault::Panic));
            at += random.between(SECOND / 2, 3 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| leaders(world, 1).and(works(world, 0, 60)),
};

pub(super) const MASS_RETURN: Scenario = Scenario {
    name: "mass_return",
    invariant: "all agents come back to a new leader, at the pace that it bears",
    plan: |seed| {
        let shape = Shape {
            agents: 60,
            limits: Limits {
                invitations: 4,
                ..Limits::WIDE
            },
            ..shape(seed, vec![Style::batch(), Style::service(20)])
        };
        plan(
            shape,
            vec![
                crash_leader(8 * SECOND, false, 2 * SECOND),
                crash_leader(16 * SECOND, true, 2 * SECOND),
                fault(24 * SECOND, Fault::StepDown),
                fault(30 * SECOND, Fault::Transfer { to: 1 }),
            ],
        )
    },
    check: |world| works(world, 0, 20),
};

pub(super) const MEMBERS_REPLACED: Scenario = Scenario {
    name: "members_replaced",
    invariant: "members are replaced one by one until none of the first is left, under load",
    plan: |seed| {
        let shape = Shape {
            length: 50 * SECOND,
            limits: Limits {
                keep_log: 0,
                ..Limits::WIDE
            },
            ..shape(seed, vec![Style::batch(), Style::service(4)])
        };
        let lose = |at: u64, master| {
            let lasts = SECOND;
            fault(at * SECOND, Fault::LoseDisk { master, lasts })
        };
        plan(shape, vec![lose(8, 0), lose(20, 1), lose(32, 2)])
    },
    check: nobody_of_the_first,
};

fn nobody_of_the_first(world: &World) -> Result<(), String> {
    let first: BTreeSet<u64> = (1..=world.masters.len() as u64).collect();
    let left = world
        .masters
        .iter()
        .filter(|it| first.contains(&it.body.id));
    match left.count() {
        0 => works(world, 0, 60),
        left => Err(format!("{left} of the first members are left")),
    }
}

pub(super) const FULL_DISKS: Scenario = Scenario {
    name: "full_disks",
    invariant: "a full disk stops a master or an agent, and loses nothing",
    plan: |seed| {
        let shape = shape(seed, vec![Style::batch(), Style::service(4)]);
        let full = |at: u64, host, lasts: u64| {
            let lasts = lasts * SECOND;
            fault(at * SECOND, Fault::FullDisk { host, lasts })
        };
        let parts = vec![
            full(5, Host::Master(0), 6),
            full(14, Host::Agent(0), 5),
            full(18, Host::Agent(1), 20),
            full(24, Host::Master(1), 4),
            full(32, Host::Master(2), 4),
        ];
        plan(shape, parts)
    },
    check: |world| works(world, 0, 20),
};

pub(super) const UPGRADE: Scenario = Scenario {
    name: "upgrade",
    invariant: "masters are upgraded one by one, the cluster's version rises once all can",
    plan: |seed| {
        let shape = Shape {
            initial_version: 1,
            ..shape(seed, vec![Style::batch(), Style::service(4)])
        };
        let newer = |at: u64, master| {
            let lasts = SECOND;
            fault(at * SECOND, Fault::Upgrade { master, lasts })
        };
        let raise = |at: u64| (at * SECOND, Part::Act(Act::RaiseVersion));
        let parts = vec![
            newer(6, 0),
            raise(9),
            newer(12, 1),
            raise(16),
            newer(19, 2),
            raise(26),
            crash_leader(32 * SECOND, false, SECOND),
        ];
        plan(shape, parts)
    },
    check: |world| {
        let state = world.masters.iter().filter_map(|it| it.process.as_ref());
        match state.map(|it| it.committed.state.cluster_version()).min() {
            Some(tepui_state::SYNTHETIC_VERSION) => Ok(()),
            other => Err(format!("the cluster is at version {other:?}")),
        }
    },
};
