//! Scenarios for leader election and for failures of a master's host, disk or peers.

use super::{
    Scenario, check_at_least, check_max_terms, check_tasks_ran, cluster_spec, crash_leader, fault,
    pause, plan,
};
use crate::{
    checkers::tasks::TaskRequest,
    clock::{MILLI, SECOND},
    disk::HUNG_DISK_FACTOR,
    generate::slow_leader_disk,
    network::{NetworkQuality, SimHost},
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, ShellLimits},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
    world::World,
};
use std::collections::BTreeSet;

pub(super) const STUCK_ELECTION: Scenario = Scenario {
    name: "stuck_election",
    invariant: "a leader is elected within two election timeouts after any partition",
    plan: |seed| {
        let mut random = SimRng::new(seed, "stuck election");
        let shape = ClusterSpec {
            masters: 5,
            ..cluster_spec(seed, vec![FrameworkSpec::batch()])
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 40 * SECOND {
            let (mut from, mut to) = (BTreeSet::new(), BTreeSet::new());
            for master in 0..shape.masters {
                if random.chance(500) {
                    from.insert(SimHost::Master(master));
                } else {
                    to.insert(SimHost::Master(master));
                };
            }
            let lasts = random.between(SECOND / 5, 4 * SECOND);
            parts.push(fault(
                at,
                Fault::Partition {
                    from,
                    to,
                    symmetric: random.chance(400),
                    duration: lasts,
                },
            ));
            at += random.between(SECOND / 5, 2 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 10),
};

/// First all hosts freeze together, as on one overloaded host. Then one of the three masters is
/// down and either of the other two is delayed.
pub(super) const BUSY_MACHINES: Scenario = Scenario {
    name: "busy_machines",
    invariant: "a live leader keeps leadership, however delayed its host and its last follower are",
    plan: |seed| {
        let mut random = SimRng::new(seed, "busy machines");
        let shape = ClusterSpec {
            duration: 60 * SECOND,
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(4)],
            )
        };
        let masters = (0..shape.masters).map(SimHost::Master);
        let agents = (0..shape.agents).map(SimHost::Agent);
        let all: BTreeSet<SimHost> = masters.chain(agents).collect();
        let mut parts = Vec::new();
        let late = |at, by, random: &mut SimRng| {
            let (master, lead) = (random.index(3), random.chance(500));
            let lasts = SECOND;
            let late = Fault::LateTimers {
                master,
                target_leader: lead,
                by,
                duration: lasts,
            };
            fault(at, late)
        };
        let mut at = 4 * SECOND;
        while at < 20 * SECOND {
            let freeze = Fault::Freeze {
                hosts: all.clone(),
                suspended: random.chance(500),
                duration: random.between(SECOND / 10, 2 * SECOND),
            };
            parts.push(fault(at, freeze));
            // The delay is shorter than the time that followers wait for a heartbeat.
            parts.push(late(at + 5 * SECOND / 2, 80 * MILLI, &mut random));
            at += 4 * SECOND;
        }
        parts.push(fault(
            at,
            Fault::CrashMaster {
                master: 0,
                target_leader: false,
                power_loss: random.chance(500),
                duration: 60 * SECOND,
            },
        ));
        at += 4 * SECOND;
        while at < 56 * SECOND {
            let host = SimHost::Master(1 + random.index(2));
            let by = random.between(SECOND / 10, SECOND);
            parts.push(pause(at, host, random.between(SECOND / 5, 2 * SECOND)));
            parts.push(late(at + 5 * SECOND / 2, by, &mut random));
            parts.push(fault(at + 7 * SECOND / 2, Fault::ClockJump { host, by }));
            at += 4 * SECOND;
        }
        plan(shape, parts)
    },
    // A second term is allowed because a master crashes.
    check: |world| check_max_terms(world, 2).and(check_tasks_ran(world, 0, 40)),
};

/// The disks of the leader and of one other master hang at the same time.
pub(super) const HANGING_DISKS: Scenario = Scenario {
    name: "hanging_disks",
    invariant: "a leader with a hung disk yields to a master with a working disk",
    plan: |seed| {
        let mut random = SimRng::new(seed, "hanging disks");
        let shape = ClusterSpec {
            masters: 5,
            ..cluster_spec(seed, vec![FrameworkSpec::batch(), FrameworkSpec::batch()])
        };
        let mut parts = Vec::new();
        for round in 0..4 {
            let at = (4 + 9 * round) * SECOND;
            for lead in [true, false] {
                let hangs = Fault::SlowDisk {
                    master: random.index(shape.masters),
                    target_leader: lead,
                    factor: HUNG_DISK_FACTOR,
                    duration: 7 * SECOND,
                };
                parts.push(fault(at, hangs));
            }
        }
        plan(shape, parts)
    },
    check: |world| {
        // One new term per hang.
        let terms = world.core.checkers.history.term_count() as u64;
        check_max_terms(world, 5)
            .and(check_at_least(terms, 5, "terms"))
            .and(check_tasks_ran(world, 0, 40))
    },
};

/// The leader's syncs take 1.2 to 1.8 seconds, so its disk never counts as hung.
pub(super) const SLOW_LEADER_DISK: Scenario = Scenario {
    name: "slow_leader_disk",
    invariant: "a leader whose disk is much slower than its followers' hands over, once",
    plan: |seed| {
        let cluster = ClusterSpec {
            sync_latency: (4 * MILLI, 6 * MILLI),
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::services(false), FrameworkSpec::batch()],
            )
        };
        let slow = slow_leader_disk(&cluster, 25 * SECOND);
        plan(cluster, vec![fault(10 * SECOND, slow)])
    },
    check: |world| {
        let terms = world.core.checkers.history.term_count() as u64;
        check_max_terms(world, 2).and(check_at_least(terms, 2, "terms"))
    },
};

/// Leadership rotates over a slow network. Every second transfer fails because its target is
/// paused.
pub(super) const HAND_OVERS: Scenario = Scenario {
    name: "hand_overs",
    invariant: "requests queued during a leadership transfer are neither lost nor applied twice",
    plan: |seed| {
        let shape = ClusterSpec {
            state_clients: 2,
            network: NetworkQuality {
                delay_max: 20 * MILLI,
                ..NetworkQuality::RELIABLE
            },
            ..cluster_spec(seed, vec![FrameworkSpec::batch(), FrameworkSpec::batch()])
        };
        let mut parts = Vec::new();
        for round in 3..38 {
            let (at, to) = (round * SECOND, (round % 3) as usize);
            if round % 2 == 0 {
                parts.push(pause(at - 10 * MILLI, SimHost::Master(to), SECOND / 2));
            }
            parts.push(fault(at, Fault::TransferLeadership { to }));
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};

/// Masters crash while records are being flushed to slow disks, with no log retention.
pub(super) const SLOW_ROWS: Scenario = Scenario {
    name: "slow_rows",
    invariant: "the log is compacted only up to the durable state",
    plan: |seed| {
        let shape = ClusterSpec {
            limits: ShellLimits {
                log_retention_bytes: 0,
                flush_interval: SECOND / 4,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(seed, vec![FrameworkSpec::batch(), FrameworkSpec::batch()])
        };
        let mut parts = Vec::new();
        for master in 0..shape.masters {
            let slow = Fault::SlowDisk {
                master,
                target_leader: false,
                factor: 100,
                duration: 40 * SECOND,
            };
            parts.push(fault(3 * SECOND, slow));
        }
        for round in 2..19 {
            let crash = Fault::CrashMaster {
                master: round % shape.masters,
                target_leader: false,
                power_loss: false,
                duration: SECOND / 10,
            };
            parts.push(fault(2 * round as u64 * SECOND, crash));
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};

pub(super) const REGISTERS: Scenario = Scenario {
    name: "registers",
    invariant: "variables are linearizable, and leases last for their TTL",
    plan: |seed| {
        let mut random = SimRng::new(seed, "registers");
        let shape = ClusterSpec {
            state_clients: 5,
            ..cluster_spec(seed, vec![FrameworkSpec::batch()])
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            let lasts = random.between(SECOND / 10, 3 * SECOND);
            let part = match random.below(5) {
                // The leader is paused, and briefly believes that it still leads when it resumes.
                4 => {
                    let (host, lead) = (SimHost::Master(0), true);
                    parts.push(fault(
                        at + MILLI,
                        Fault::Pause {
                            host,
                            target_leader: lead,
                            duration: lasts,
                        },
                    ));
                    let cut = Fault::PartitionLeader {
                        clients: false,
                        one_way: false,
                        duration: lasts + SECOND,
                    };
                    fault(at, cut)
                }
                0 => crash_leader(at, random.chance(500), lasts),
                1 => fault(at, Fault::StepDown),
                2 => fault(
                    at,
                    Fault::Pause {
                        host: SimHost::Master(0),
                        target_leader: true,
                        duration: lasts,
                    },
                ),
                _ => fault(
                    at,
                    Fault::PartitionLeader {
                        clients: false,
                        one_way: random.chance(500),
                        duration: lasts,
                    },
                ),
            };
            parts.push(part);
            at += random.between(SECOND, 4 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let answered = world.core.checkers.registers.completed_count();
        check_at_least(answered as u64, 200, "state service requests completed")
    },
};

pub(super) const RESTORED_BACKUP: Scenario = Scenario {
    name: "restored_backup",
    invariant: "a cluster restored from a backup adopts the running tasks",
    plan: |seed| {
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), FrameworkSpec::service(8)],
        );
        plan(
            shape,
            vec![
                fault(12 * SECOND, Fault::Backup),
                // Some agents reconnect only after their frameworks have reconciled.
                pause(20 * SECOND, SimHost::Agent(0), 4 * SECOND),
                pause(20 * SECOND, SimHost::Agent(2), 5 * SECOND),
                fault(
                    20 * SECOND,
                    Fault::Restore {
                        duration: SECOND / 2,
                    },
                ),
                crash_leader(32 * SECOND, true, SECOND),
            ],
        )
    },
    check: |world| {
        let stays = |it: &&TaskRequest| it.requested_at < 19 * SECOND && it.plan.runs_for.is_none();
        let tasks = || world.core.checkers.tasks.iter().filter(stays);
        let killed = |id: &str| {
            let life = world.core.checkers.launches.get(id);
            life.is_some_and(|it| it.ended.is_some_and(|(_, killed)| killed))
        };
        if let Some(task) = tasks().find(|it| killed(&it.plan.id) && !it.kill_requested) {
            return Err(format!(
                "{} was killed without a kill request",
                task.plan.id
            ));
        }
        let masters = world.masters.iter().filter_map(|it| it.process.as_ref());
        let incarnation = masters
            .map(|it| it.committed.state.cluster().incarnation)
            .min();
        match incarnation {
            Some(2) => check_at_least(tasks().count() as u64, 8, "long-running tasks")
                .and(check_tasks_ran(world, 0, 40)),
            other => Err(format!("the cluster is in incarnation {other:?}")),
        }
    },
};

/// A leader is partitioned and paused. On resuming it briefly believes that it still leads, and
/// agents that restarted meanwhile are waiting to connect to it.
pub(super) const OLD_LEADER: Scenario = Scenario {
    name: "old_leader",
    invariant: "a restarted agent rejects leaders older than the newest it has seen",
    plan: |seed| {
        let mut random = SimRng::new(seed, "old leader");
        let shape = ClusterSpec {
            limits: ShellLimits {
                compaction_records: 4,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(6)],
            )
        };
        let mut parts = Vec::new();
        for round in 0..5 {
            let at = (3 + 7 * round) * SECOND;
            let lasts = 5 * SECOND;
            let cut = Fault::PartitionLeader {
                clients: false,
                one_way: false,
                duration: lasts,
            };
            parts.push(fault(at, cut));
            parts.push(fault(
                at + MILLI,
                Fault::Pause {
                    host: SimHost::Master(0),
                    target_leader: true,
                    duration: 3 * SECOND,
                },
            ));
            for agent in 0..shape.agents {
                let at = at + random.between(2 * SECOND, 5 * SECOND / 2);
                let lasts = 10 * MILLI;
                parts.push(fault(
                    at,
                    Fault::CrashAgent {
                        agent,
                        duration: lasts,
                    },
                ));
            }
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 10),
};

pub(super) const PANICS: Scenario = Scenario {
    name: "panics",
    invariant: "a state machine panic closes one connection and loses no decision",
    plan: |seed| {
        let mut random = SimRng::new(seed, "panics");
        let shape = ClusterSpec {
            state_clients: 2,
            ..cluster_spec(
                seed,
                vec![
                    FrameworkSpec::batch(),
                    FrameworkSpec::service(8),
                    FrameworkSpec::with_kind(WorkloadKind::Reserver),
                ],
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
    check: |world| check_max_terms(world, 1).and(check_tasks_ran(world, 0, 60)),
};

pub(super) const MASS_RETURN: Scenario = Scenario {
    name: "mass_return",
    invariant: "all agents reconnect to a new leader at a rate that it can sustain",
    plan: |seed| {
        let shape = ClusterSpec {
            agents: 60,
            limits: ShellLimits {
                max_invitations: 4,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(20)],
            )
        };
        plan(
            shape,
            vec![
                crash_leader(8 * SECOND, false, 2 * SECOND),
                crash_leader(16 * SECOND, true, 2 * SECOND),
                fault(24 * SECOND, Fault::StepDown),
                fault(30 * SECOND, Fault::TransferLeadership { to: 1 }),
            ],
        )
    },
    check: |world| check_tasks_ran(world, 0, 20),
};

pub(super) const MEMBERS_REPLACED: Scenario = Scenario {
    name: "members_replaced",
    invariant: "all original members are replaced one by one, under load",
    plan: |seed| {
        let shape = ClusterSpec {
            duration: 50 * SECOND,
            limits: ShellLimits {
                log_retention_bytes: 0,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(4)],
            )
        };
        let lose = |at: u64, master| {
            let lasts = SECOND;
            fault(
                at * SECOND,
                Fault::LoseDisk {
                    master,
                    duration: lasts,
                },
            )
        };
        plan(shape, vec![lose(8, 0), lose(20, 1), lose(32, 2)])
    },
    check: check_all_members_replaced,
};

fn check_all_members_replaced(world: &World) -> Result<(), String> {
    let original: BTreeSet<u64> = (1..=world.masters.len() as u64).collect();
    let remaining = world
        .masters
        .iter()
        .filter(|it| original.contains(&it.host.id));
    match remaining.count() {
        0 => check_tasks_ran(world, 0, 60),
        remaining => Err(format!("{remaining} original members remain")),
    }
}

pub(super) const FULL_DISKS: Scenario = Scenario {
    name: "full_disks",
    invariant: "a full disk stops a master or an agent without losing data",
    plan: |seed| {
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), FrameworkSpec::service(4)],
        );
        let full = |at: u64, host, lasts: u64| {
            let lasts = lasts * SECOND;
            fault(
                at * SECOND,
                Fault::FullDisk {
                    host,
                    duration: lasts,
                },
            )
        };
        let parts = vec![
            full(5, SimHost::Master(0), 6),
            full(14, SimHost::Agent(0), 5),
            full(18, SimHost::Agent(1), 20),
            full(24, SimHost::Master(1), 4),
            full(32, SimHost::Master(2), 4),
        ];
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};

pub(super) const UPGRADE: Scenario = Scenario {
    name: "upgrade",
    invariant: "masters are upgraded one by one, and the cluster version rises once all support it",
    plan: |seed| {
        let shape = ClusterSpec {
            initial_version: 1,
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(4)],
            )
        };
        let newer = |at: u64, master| {
            let lasts = SECOND;
            fault(
                at * SECOND,
                Fault::Upgrade {
                    master,
                    duration: lasts,
                },
            )
        };
        let raise = |at: u64| (at * SECOND, PlanStep::Action(OperatorAction::RaiseVersion));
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
