//! Tests of the properties that the papers prove for Dominant Resource Fairness.
//!
//! *DRF*: Ghodsi, Zaharia, Hindman, Konwinski, Shenker, Stoica: Dominant Resource Fairness,
//! NSDI 2011. *H-DRF*: Bhattacharya, Culler, Friedman, Ghodsi, Shenker, Stoica: Hierarchical
//! Scheduling for Diverse Datacenter Workloads, SoCC 2013.
//!
//! The papers allocate a single pool one task at a time: the user with the smallest dominant share
//! launches the next task. Mesos instead offers whole agents. The two models are equivalent if the
//! pool is one agent, each framework launches one task per offer and returns the rest, and a
//! framework whose task does not fit declines permanently. [`Pool`] implements that setup. Each
//! test's doc comment describes how the property changes with many agents.

use std::time::Duration;
use tepui_allocator::{AgentSpec, Allocator, AllocatorOptions, FrameworkSpec, random::SplitMix64};
use tepui_model::{
    AgentId, FrameworkId, Resources, Role, Scalar, agent::AgentCapabilities, attribute::Attributes,
    time::Instant,
};

const RESOURCE_NAMES: [&str; 3] = ["cpus", "mem", "disk"];

/// A task's demand or a pool's capacity, one amount per resource name.
type ResourceVector = [u64; 3];

fn resources(amounts: &ResourceVector) -> Resources {
    let named = RESOURCE_NAMES
        .iter()
        .zip(amounts)
        .filter(|(_, amount)| **amount > 0);
    let all = named.map(|(name, amount)| {
        tepui_model::Resource::scalar(name, Scalar::from_units(i64::try_from(*amount).unwrap()))
    });
    all.collect()
}

/// A user, with a role, a weight and a per-task demand. Its framework ID is its index.
#[derive(Clone, Debug)]
struct User {
    role: String,
    weight: u64,
    task: ResourceVector,
}

fn user(task: ResourceVector) -> User {
    User {
        role: String::new(),
        weight: 1,
        task,
    }
}

/// A single agent, allocated one task at a time.
struct Pool {
    total: ResourceVector,
    users: Vec<User>,
    tasks: Vec<u64>,
    allocator: Allocator,
    /// The current time in nanoseconds, advanced for each cycle.
    now: u64,
}

impl Pool {
    fn new(total: ResourceVector, users: &[User]) -> Pool {
        let options = AllocatorOptions {
            min_allocatable: Vec::new(),
            ..AllocatorOptions::default()
        };
        let mut allocator = Allocator::new(options, 1);
        let spec = AgentSpec {
            hostname: "h".into(),
            attributes: Attributes::default(),
            domain: None,
            capabilities: AgentCapabilities::all(),
            total: resources(&total),
        };
        allocator.add_agent(&"S".into(), spec, true);
        let mut users = users.to_vec();
        for (index, user) in users.iter_mut().enumerate() {
            if user.role.is_empty() {
                user.role = format!("r{index}");
            }
            let role = Role::from(user.role.as_str());
            allocator.set_weight(role.clone(), user.weight * 1_000_000);
            let spec = FrameworkSpec {
                roles: [role].into(),
                active: true,
                ..FrameworkSpec::default()
            };
            allocator.add_framework(&framework_id(index), spec);
        }
        Pool {
            total,
            tasks: vec![0; users.len()],
            users,
            allocator,
            now: 0,
        }
    }

    /// Launches the next task and returns its user, or `None` if no user's task fits.
    fn launch_next_task(&mut self) -> Option<usize> {
        loop {
            self.now += 1;
            let cycle = self.allocator.allocate(Instant(self.now), u32::MAX);
            let offer = cycle.allocations.into_iter().next()?;
            let user_index: usize = offer.framework.as_str().parse().unwrap();
            let task = resources(&self.users[user_index].task).allocate(&offer.role);
            let agent = AgentId::from("S");
            let offered = offer.with_allocation_role();
            if !offered.contains(&task) {
                // The task will not fit in any later remainder either, so decline permanently.
                let forever = Some(Duration::from_secs(1_000_000));
                self.allocator.recover(
                    Instant(self.now),
                    &offer.framework,
                    &agent,
                    &offered,
                    forever,
                );
                continue;
            }
            let rest = offered.difference(&task);
            self.allocator
                .recover(Instant(self.now), &offer.framework, &agent, &rest, None);
            self.tasks[user_index] += 1;
            return Some(user_index);
        }
    }

    /// Finishes one of the user's tasks.
    fn finish_task(&mut self, user: usize) {
        let role = Role::from(self.users[user].role.as_str());
        let task = resources(&self.users[user].task).allocate(&role);
        let now = Instant(self.now);
        self.allocator
            .recover(now, &framework_id(user), &AgentId::from("S"), &task, None);
        self.tasks[user] -= 1;
    }

    fn fill(mut self) -> Pool {
        while self.launch_next_task().is_some() {}
        self
    }

    /// Returns the user's weighted dominant share when running `tasks` tasks.
    fn share(&self, user: usize, tasks: u64) -> f64 {
        let user = &self.users[user];
        let share = |at: usize| (user.task[at] * tasks) as f64 / self.total[at] as f64;
        (0..3).map(share).fold(0.0, f64::max) / user.weight as f64
    }

    fn used_resources(&self) -> ResourceVector {
        let mut used = [0; 3];
        for (user, tasks) in self.users.iter().zip(&self.tasks) {
            for (used, each) in used.iter_mut().zip(&user.task) {
                *used += each * tasks;
            }
        }
        used
    }
}

fn framework_id(index: usize) -> FrameworkId {
    FrameworkId::from(index.to_string())
}

fn tasks_fitting(task: &ResourceVector, capacity: &ResourceVector) -> u64 {
    let times = (0..3)
        .filter(|at| task[*at] > 0)
        .map(|at| capacity[at] / task[at]);
    times.min().unwrap_or(0)
}

/// Generates a pool of a few hundred units per resource, and users whose tasks need up to 10 units
/// of each.
fn random_workload(seed: u64, weighted: bool) -> (ResourceVector, Vec<User>) {
    let mut random = SplitMix64::new(seed);
    let total = [0; 3].map(|_| 100 + random.below(400));
    let count = 2 + random.below(4);
    let users = (0..count).map(|_| {
        let mut it = user([0; 3].map(|_| random.below(10)));
        it.task[random.below(3) as usize] += 1;
        if weighted {
            it.weight = 1 + random.below(4);
        }
        it
    });
    (total, users.collect())
}

const WORKLOAD_COUNT: u64 = 150;

/// DRF, section 4.1, figure 3: the pool has 9 CPUs and 18 GB. A task of A needs 1 CPU and 4 GB, and
/// a task of B needs 3 CPUs and 1 GB. A launches three tasks and B two, so each has two thirds of
/// its dominant resource.
///
/// With several agents the numbers are the same, provided that a task fits on each agent.
#[test]
fn drf_paper_example() {
    let pool = Pool::new([9, 18, 0], &[user([1, 4, 0]), user([3, 1, 0])]).fill();
    assert_eq!(pool.tasks, [3, 2]);
}

/// DRF, section 3, sharing incentive: each of n users does at least as well as with a private 1/n
/// of the pool. Tasks are indivisible, which may cost one task.
///
/// With whole-agent offers this holds only in the long run, because one framework may hold offers
/// for all agents until it responds. See `docs/internals/decisions` on idle offers.
#[test]
fn sharing_incentive() {
    for seed in 0..WORKLOAD_COUNT {
        let (total, users) = random_workload(seed, false);
        let pool = Pool::new(total, &users).fill();
        let slice = total.map(|it| it / users.len() as u64);
        for (at, user) in users.iter().enumerate() {
            let alone = tasks_fitting(&user.task, &slice);
            assert!(
                pool.tasks[at] + 1 >= alone,
                "seed {seed}: {at} runs {} tasks, but would run {alone} in a private partition",
                pool.tasks[at]
            );
        }
    }
}

/// DRF, section 3, strategy-proofness: no user runs more tasks by overstating its demand. Tasks are
/// indivisible, so lying may gain one task by chance, but never more.
///
/// With many agents, a framework does not declare its demand. It can lie by accepting more than it
/// needs, which is the case tested here, or by declining, which passes the offer to others.
#[test]
fn strategy_proofness() {
    for seed in 0..WORKLOAD_COUNT {
        let (total, users) = random_workload(seed, false);
        let honest = Pool::new(total, &users).fill();
        let mut random = SplitMix64::new(seed ^ 0xabcd);
        let mut liars = users.clone();
        for amount in &mut liars[0].task {
            *amount += random.below(4);
        }
        let lying = Pool::new(total, &liars).fill();
        // The number of real tasks that fit in the allocation obtained by lying.
        let useful = tasks_fitting(&users[0].task, &liars[0].task.map(|it| it * lying.tasks[0]));
        assert!(
            useful <= honest.tasks[0] + 1,
            "seed {seed}: {users:?} lies with {:?} and runs {useful} instead of {}",
            liars[0].task,
            honest.tasks[0]
        );
    }
}

/// DRF, section 3, envy-freeness: no user could run more tasks with another user's allocation.
/// Tasks are indivisible, so the comparison excludes the other user's last task, which was launched
/// while that user's share was no larger.
///
/// With many agents, one allocation may be concentrated while another is fragmented. A framework
/// with larger tasks may then envy others the agents that they hold entirely.
#[test]
fn envy_freeness() {
    for seed in 0..WORKLOAD_COUNT {
        let (total, users) = random_workload(seed, false);
        let pool = Pool::new(total, &users).fill();
        for (one, user) in users.iter().enumerate() {
            for (other, tasks) in pool.tasks.iter().enumerate() {
                let holds = pool.users[other]
                    .task
                    .map(|it| it * tasks.saturating_sub(1));
                let tasks_with_other_allocation = tasks_fitting(&user.task, &holds);
                assert!(
                    tasks_with_other_allocation <= pool.tasks[one] + 1,
                    "seed {seed}: {one} runs {} tasks, but could run \
                     {tasks_with_other_allocation} with the allocation of {other}",
                    pool.tasks[one]
                );
            }
        }
    }
}

/// DRF, section 3, Pareto efficiency: once launching stops, no user's task fits in the remaining
/// resources.
///
/// With many agents this holds per agent, once each agent has been offered to every framework.
/// Declined resources are offered to the others, and offered again when more become available.
#[test]
fn pareto_efficiency() {
    for seed in 0..WORKLOAD_COUNT {
        let (total, users) = random_workload(seed, seed % 2 == 0);
        let pool = Pool::new(total, &users).fill();
        let used = pool.used_resources();
        let rest: Vec<u64> = (0..3).map(|at| total[at] - used[at]).collect();
        let rest = [rest[0], rest[1], rest[2]];
        for user in &users {
            assert_eq!(
                tasks_fitting(&user.task, &rest),
                0,
                "seed {seed}: {rest:?} is left for {user:?}"
            );
        }
    }
}

/// DRF, section 3, bottleneck fairness: if all users have the same dominant resource, it is divided
/// by max-min fairness. Allocations of it differ by at most one task, apart from the remainder in
/// which the largest task does not fit.
///
/// With many agents that are each used entirely by one framework, "one task" becomes "one agent".
#[test]
fn bottleneck_fairness() {
    for seed in 0..WORKLOAD_COUNT {
        let mut random = SplitMix64::new(seed);
        let total = [200 + random.below(200), 4000, 4000];
        let users: Vec<User> = (0..2 + random.below(4))
            .map(|_| user([1 + random.below(6), random.below(6), random.below(6)]))
            .collect();
        let pool = Pool::new(total, &users).fill();
        let largest = users.iter().map(|it| it.task[0]).max().unwrap();
        let cpus: Vec<u64> = users
            .iter()
            .zip(&pool.tasks)
            .map(|(it, n)| it.task[0] * n)
            .collect();
        let (low, high) = (cpus.iter().min().unwrap(), cpus.iter().max().unwrap());
        assert!(
            high - low <= largest,
            "seed {seed}: {cpus:?} of tasks {users:?}"
        );
    }
}

/// DRF, section 4, algorithm 1, with the weights of section 4.3: while every user's task still
/// fits, two weighted dominant shares never differ by more than one task.
///
/// With many agents, "one task" becomes "one offer", because the first client in the order is
/// offered the whole next agent.
#[test]
fn weighted_shares_differ_by_at_most_one_task() {
    for seed in 0..WORKLOAD_COUNT {
        let (total, users) = random_workload(seed, true);
        let mut pool = Pool::new(total, &users);
        let all_users_fit = |pool: &Pool| {
            let used = pool.used_resources();
            let rest = [0, 1, 2].map(|at| total[at] - used[at]);
            users.iter().all(|it| tasks_fitting(&it.task, &rest) > 0)
        };
        while all_users_fit(&pool) && pool.launch_next_task().is_some() {
            for one in 0..users.len() {
                for other in 0..users.len() {
                    let before = pool.share(one, pool.tasks[one].saturating_sub(1));
                    let other_share = pool.share(other, pool.tasks[other]);
                    // The user's last task was launched when no other user had a smaller share.
                    assert!(
                        before <= other_share + 1e-9,
                        "seed {seed}: {one} is more than a task ahead of {other}: {:?}",
                        pool.tasks
                    );
                }
            }
        }
    }
}

/// With equal demands, allocations are proportional to weights.
#[test]
fn allocations_are_proportional_to_weights() {
    let mut users = vec![user([1, 1, 0]); 3];
    users[1].weight = 2;
    users[2].weight = 3;
    let pool = Pool::new([60, 600, 0], &users).fill();
    assert_eq!(pool.tasks, [10, 20, 30]);
}

/// H-DRF, section 3.2, figure 3: role `n2` has two users, one that needs CPU and one that needs an
/// uncontended resource (here disk). As in Mesos, a role's share is the dominant share of its whole
/// subtree. The disk allocated to `n2/2` therefore counts against `n2/1`: whenever a task of `n2/1`
/// ends, the CPU goes to `n1`. This is the starvation that the paper solves by rescaling. Neither
/// Mesos nor this allocator rescales; roles are ordered as in Mesos.
///
/// The test also covers the operator's remedy, a guarantee for `n2/1`.
#[test]
fn guarantee_prevents_hierarchical_starvation() {
    let user = |role: &str, task| User {
        role: role.to_owned(),
        weight: 1,
        task,
    };
    let users = [
        user("n1", [1, 0, 0]),
        user("n2/1", [1, 0, 0]),
        user("n2/2", [0, 0, 1]),
    ];
    let mut pool = Pool::new([10, 0, 10], &users).fill();
    assert_eq!(pool.tasks, [5, 5, 10]);
    while pool.tasks[1] > 0 {
        pool.finish_task(1);
        pool = pool.fill();
        assert_eq!(
            pool.tasks[0] + pool.tasks[1],
            10,
            "all CPUs should be in use"
        );
    }
    assert_eq!(pool.tasks, [10, 0, 10]);

    let mut pool = Pool::new([10, 0, 10], &users);
    let mut quota = tepui_allocator::Quota::default();
    quota.guarantees.insert("cpus", Scalar::from_units(5));
    pool.allocator.set_quota(Role::from("n2/1"), Some(quota));
    let mut pool = pool.fill();
    for _ in 0..10 {
        pool.finish_task(1);
        pool = pool.fill();
    }
    assert_eq!(pool.tasks, [5, 5, 10]);
}
