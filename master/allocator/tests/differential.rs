//! Differential test: the allocator and the oracle execute the same random command histories. After
//! each command they must agree on the new allocations, the client order and each client's
//! allocated resources.
//!
//! A failing history is shrunk to the relevant commands and printed as a scenario. `HISTORIES=n`
//! sets the number of histories, and `SEED=n` the first seed.

use crate::harness::AllocatorHarness;
use std::panic::{self, AssertUnwindSafe};
use tepui_allocator::random::SplitMix64;

const HISTORIES: u64 = 500;
const STEPS: usize = 200;
/// One history in this many starts with [`crowded_cluster_commands`].
const CROWDED_HISTORY_INTERVAL: u64 = 100;

struct CommandRng(SplitMix64);

impl CommandRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len() as u64) as usize]
    }

    fn subset(&mut self, choices: &[&str], one_in: u64) -> Vec<String> {
        let picked: Vec<&&str> = choices.iter().filter(|_| self.one_in(one_in)).collect();
        picked.into_iter().map(|it| (*it).to_owned()).collect()
    }
}

const ROLES: &[&str] = &["*", "a", "a/b", "a/c", "a/b/e", "d", "d2"];
const AGENTS: &[&str] = &["S1", "S2", "S3", "S4", "S5", "S6"];
const FRAMEWORKS: &[&str] = &["F1", "F2", "F3", "F4", "F5"];
const TOTALS: &[&str] = &[
    "cpus:4;mem:1024",
    "cpus:4;mem:1024;ports:[31000-32000]",
    "cpus:2;mem:4096;disk:1000",
    "cpus:8;mem:512;gpus:2",
    "cpus:8;mem:512",
    "cpus:1.5;mem:100;cpus(a):2;mem(a):300",
    "cpus(a):1;cpus(a>a/b):2;mem(d):500;cpus:1",
    "cpus:2;cpus!revocable:4;mem:256",
    "cpus:3;mem:256;disk(a)!shared=v1:50;disk(a):100",
    "cpus:3;mem:256;disk(a)!shared=v1:50;disk(a/b)!shared=v2:20;disk(d)!volume=v3:10",
    "cpus:2;mem:64;disk!mount=/m1:100;disk!mount=/m2:300;licences:7",
    "cpus:0.005;mem:8",
];
const CAPABILITIES: &[&str] = &[
    "REVOCABLE_RESOURCES",
    "GPU_RESOURCES",
    "SHARED_RESOURCES",
    "MULTI_ROLE",
    "RESERVATION_REFINEMENT",
    "REGION_AWARE",
];
const CONSTRAINTS: &[&str] = &[
    "rack:is:r1",
    "rack:is-not:r1",
    "rack:exists",
    "rack:not-exists",
    "HOSTNAME:matches:h[12]",
    "rack:matches:r[0-9]&cores:is:x",
    "ZONE:matches-not:z1",
    "REGION:is:r1",
    "rack:matches:(",
];
const AMOUNTS: &[&str] = &[
    "cpus:1",
    "cpus:0.5;mem:100",
    "mem:200",
    "cpus:2;mem:64;disk:50",
];

fn random_command(random: &mut CommandRng) -> String {
    let (agent, framework) = (random.pick(AGENTS), random.pick(FRAMEWORKS));
    let (role, amount) = (random.pick(ROLES), random.pick(AMOUNTS));
    let (holding, total) = (random.below(1000), random.pick(TOTALS));
    match random.below(100) {
        0..16 => "allocate".to_owned(),
        16..28 => format!("allocate budget={}", random.below(20)),
        28..43 => format!(
            "decline ~{holding} {}",
            random.pick(&["0", "0.5", "1", "2", "5", "9"])
        ),
        43..48 => format!("return ~{holding}"),
        48..54 => format!("use ~{holding} {amount} {}", random.pick(&["1", "3", "20"])),
        54..57 => format!(
            "reserve ~{holding} {amount} {}",
            random.pick(&["a", "a/b", "d"])
        ),
        57..63 => format!("tick {}", random.pick(&["0.3", "1", "2.5", "6"])),
        63..68 => agent_command(random, agent, total),
        70..71 => format!("remove-agent {agent}"),
        68..70 | 71..72 => format!("total {agent} {total}"),
        72..74 => format!("activate-agent {agent}"),
        74..75 => format!("deactivate-agent {agent}"),
        75..82 => framework_command(random, framework),
        82..83 => format!("remove-framework {framework}"),
        83..84 => format!("deactivate {framework}"),
        84..85 => format!("activate {framework}"),
        85..86 => format!(
            "{} {framework}",
            random.pick(&["pause", "resume", "resume"])
        ),
        86..87 => match random.below(3) {
            0 => format!(
                "{} {framework}",
                random.pick(&["dormant", "awake", "new", "known"])
            ),
            1 => format!("{} {agent}", random.pick(&["claims", "withhold"])),
            _ if random.below(2) == 0 => format!(
                "withhold {agent} F{} {} cpus:2;mem:64 {framework} {role}",
                random.below(4),
                random.pick(ROLES)
            ),
            _ => format!(
                "claims {agent} {framework} {role} {} F{} {} cpus:1",
                random.pick(&["cpus:1", "cpus:2;mem:64", "cpus:100;disk:10"]),
                random.below(4),
                random.pick(ROLES)
            ),
        },
        87..88 => format!("suppress {framework} {}", random.subset(ROLES, 4).join(" ")),
        88..91 => format!("revive {framework} {}", random.subset(ROLES, 4).join(" ")),
        91..93 => format!("hold {framework} {agent} {role} {total}"),
        93..95 => format!(
            "weight {role} {}",
            random.pick(&["0.000001", "0.5", "1", "2", "1000"])
        ),
        95..97 => quota_command(random),
        97..98 => {
            let hosts = random.pick(&["off", "off", "h1,h2", "S1,S2,S3,S4,S5,S6"]);
            format!("whitelist {hosts}")
        }
        98..99 => "request".to_owned(),
        _ => "allocate".to_owned(),
    }
}

fn agent_command(random: &mut CommandRng, agent: &str, total: &str) -> String {
    let mut line = format!("agent {agent} {total}");
    if random.one_in(3) {
        line += &format!(" host=h{}", random.below(4));
    }
    if random.one_in(2) {
        line += &format!(
            " attributes={}",
            random.pick(&["rack:r1", "rack:r2;cores:8", "rack:3"])
        );
    }
    if random.one_in(4) {
        line += &format!(" domain={}", random.pick(&["r1/z1", "r1/z2", "r2/z1"]));
    }
    if random.one_in(8) {
        line += &format!(" can={}", random.pick(&["MULTI_ROLE", "HIERARCHICAL_ROLE"]));
    }
    if random.one_in(8) {
        line += " inactive";
    }
    line
}

fn framework_command(random: &mut CommandRng, framework: &str) -> String {
    let mut roles = random.subset(ROLES, 3);
    if roles.is_empty() {
        roles.push("a".to_owned());
    }
    let mut line = format!("framework {framework} roles={}", roles.join(","));
    let capabilities = random.subset(CAPABILITIES, 2);
    if !capabilities.is_empty() {
        line += &format!(" can={}", capabilities.join(","));
    }
    let suppressed = random.subset(ROLES, 9);
    if !suppressed.is_empty() {
        line += &format!(" suppressed={}", suppressed.join(","));
    }
    for role in roles {
        if random.one_in(6) {
            let minimum = random.pick(&["none", "disk:1", "cpus:1|mem:500", "gpus:1|licences:3"]);
            line += &format!(" min={role}:{minimum}");
        }
        while random.one_in(8) {
            line += &format!(" constraint={role}|{}", random.pick(CONSTRAINTS));
        }
    }
    if random.one_in(8) {
        line += " inactive";
    }
    line
}

/// Generates a cluster with so many clients, also under a guarantee, that a cycle walks the role
/// tree instead of comparing them directly. Two role names differ only after a long prefix.
fn crowded_cluster_commands(random: &mut CommandRng) -> Vec<String> {
    let roles = format!("{},long-name-2,long-name-1", ROLES.join(","));
    let frameworks = (0..7).map(|it| format!("framework C{it} roles={roles}"));
    let agents = AGENTS
        .iter()
        .map(|it| format!("agent {it} {}", random.pick(TOTALS)));
    let quota = "quota a guarantees=cpus:12;mem:2000".to_owned();
    frameworks.chain(agents).chain([quota]).collect()
}

/// Generates a command that sets the quota of one or several roles.
fn quota_command(random: &mut CommandRng) -> String {
    let mut line = format!("quota {}", random_quota(random));
    while random.one_in(4) {
        line += &format!(" + {}", random_quota(random));
    }
    line
}

fn random_quota(random: &mut CommandRng) -> String {
    let role = random.pick(&["a", "a", "d", "*", "d2", "a/b", "a/c", "a/b/e"]);
    let quota = random.pick(&[
        "none",
        "none",
        "guarantees=cpus:3;mem:300",
        "guarantees=cpus:20;disk:250 limits=cpus:20;disk:500",
        "limits=cpus:2",
        "limits=cpus:0;gpus:1",
        "guarantees=mem:600;licences:3 limits=mem:2000;disk:60",
        "guarantees=cpus:2",
        "guarantees=cpus:6;mem:500 limits=cpus:7",
    ]);
    let lending = random.pick(&["", "", " lending=lends", " lending=borrows"]);
    format!("{role} {quota}{lending}")
}

fn options_command(random: &mut CommandRng) -> String {
    let mut line = "options".to_owned();
    if random.one_in(4) {
        line += &format!(" min={}", random.pick(&["cpus:1", "disk:10|cpus:0.1"]));
    }
    if random.one_in(3) {
        line += " region=r1";
    }
    if random.one_in(3) {
        line += " gpu_filter=off";
    }
    if random.one_in(4) {
        line += " excluded=gpus,mem";
    }
    if random.one_in(5) {
        line += " order=id";
    }
    if random.one_in(3) {
        line += " roles_at_once=1";
    }
    line
}

/// The step at which the allocator and the oracle disagree, with the history and panic message as a
/// scenario.
struct Divergence {
    step: usize,
    scenario: String,
}

/// Runs the commands until the first divergence. Returns the number of allocations made.
fn run_history(options: &str, commands: &[String]) -> Result<usize, Divergence> {
    let mut harness = AllocatorHarness::new(options, 7);
    let mut allocation_count = 0;
    let mut scenario = format!("{options}\n");
    for (step, line) in commands.iter().enumerate() {
        let line = match line.split_once('~') {
            None => line.clone(),
            Some((before, rest)) => {
                let (number, rest) = rest.split_once(' ').unwrap_or((rest, ""));
                let count = harness.allocation_names().len();
                if count == 0 {
                    continue;
                }
                let step = number.parse::<usize>().unwrap() % count;
                let name = harness.allocation_names().nth(step).unwrap().to_owned();
                format!("{before}{name} {rest}")
            }
        };
        let result = panic::catch_unwind(AssertUnwindSafe(|| harness.run(&line)));
        scenario += &format!("{line}\n");
        match result {
            Ok(output) => {
                allocation_count += output.iter().filter(|it| it.contains(" gets of ")).count();
                scenario.extend(output.iter().map(|it| format!("-> {it}\n")));
            }
            Err(error) => {
                let text = error.downcast_ref::<String>().cloned();
                let text = text.or_else(|| error.downcast_ref::<&str>().map(|it| (*it).to_owned()));
                scenario += &text.unwrap_or_default();
                return Err(Divergence { step, scenario });
            }
        }
    }
    Ok(allocation_count)
}

/// Removes commands as long as the history still fails.
fn shrink(options: &str, mut commands: Vec<String>) -> Vec<String> {
    let mut chunk = commands.len() / 2;
    while chunk > 0 {
        let mut from = 0;
        while from < commands.len() {
            let mut candidate = commands.clone();
            candidate.drain(from..(from + chunk).min(commands.len()));
            match run_history(options, &candidate) {
                Ok(_) => from += chunk,
                Err(failure) => {
                    candidate.truncate(failure.step + 1);
                    commands = candidate;
                }
            }
        }
        chunk /= 2;
    }
    commands
}

#[test]
fn allocator_matches_oracle_on_random_histories() {
    let env_number = |name: &str, default| {
        let text = std::env::var_os(name);
        let text = text.map(|it| it.into_string().expect(name));
        text.map_or(default, |it| it.parse().expect(name))
    };
    let (histories, first) = (env_number("HISTORIES", HISTORIES), env_number("SEED", 0));
    // Silence the panics that are expected while a failing history is shrunk.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let mut allocation_count = 0;
    let mut failure = None;
    for seed in first..first + histories {
        let mut random = CommandRng(SplitMix64::new(seed));
        let options = options_command(&mut random);
        // Quotas affect every allocation, so a third of the histories start with some.
        let quotas = if random.one_in(3) { 3 } else { 0 };
        let mut commands: Vec<String> = (0..quotas).map(|_| quota_command(&mut random)).collect();
        if seed % CROWDED_HISTORY_INTERVAL == 0 {
            commands.extend(crowded_cluster_commands(&mut random));
        }
        commands.extend((commands.len()..STEPS).map(|_| random_command(&mut random)));
        match run_history(&options, &commands) {
            Ok(allocations) => allocation_count += allocations,
            Err(value) => {
                let commands = shrink(&options, commands[..=value.step].to_vec());
                let shrunk = run_history(&options, &commands).map_err(|it| it.scenario);
                failure = Some(format!(
                    "seed {seed}:\n{}",
                    shrunk.expect_err("the shrunk history should still fail")
                ));
                break;
            }
        }
    }
    panic::set_hook(hook);
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    // Histories without allocations would prove nothing.
    assert!(
        allocation_count as u64 > 10 * histories,
        "only {allocation_count} allocations"
    );
}
