//! Tests of `tepui-bench replay`: golden files, and an interactive session over pipes that is
//! checked against an independent implementation of DRF from the papers.

use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

fn replay_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tepui-bench"));
    command.args(["replay", "--agent-order=id"]);
    command
}

fn golden_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replay")
}

/// Each `.in` file must produce its `.out` file. `TEPUI_GOLDEN=write` regenerates the `.out` files.
#[test]
fn golden_files() {
    let mut count = 0;
    for entry in std::fs::read_dir(golden_dir()).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|it| it != "in") {
            continue;
        }
        let output = replay_command().arg(&path).output().unwrap();
        assert!(output.status.success(), "{path:?}: {output:?}");
        let expected = path.with_extension("out");
        if std::env::var_os("TEPUI_GOLDEN").is_some() {
            std::fs::write(&expected, &output.stdout).unwrap();
        }
        let actual = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            actual,
            std::fs::read_to_string(&expected).unwrap(),
            "{path:?}"
        );
        count += 1;
    }
    assert!(count >= 2);
}

/// A `replay` child process, driven over pipes one response at a time.
struct ReplayProcess {
    input: std::process::ChildStdin,
    output: BufReader<std::process::ChildStdout>,
    child: std::process::Child,
}

impl ReplayProcess {
    fn start() -> ReplayProcess {
        let mut command = replay_command();
        command
            .arg("-")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        ReplayProcess {
            input: child.stdin.take().unwrap(),
            output: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }

    fn send(&mut self, line: &Value) {
        writeln!(self.input, "{line}").unwrap();
    }

    fn cycle(&mut self) -> Vec<Value> {
        self.send(&json!({"op": "cycle", "advance_s": 1}));
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        let response: Value = serde_json::from_str(&line).unwrap();
        response["allotments"].as_array().expect(&line).clone()
    }

    fn finish(mut self) {
        drop(self.input);
        assert!(self.child.wait().unwrap().success());
    }
}

/// Reference implementation of hierarchical dominant resource fairness, following section 4 of the
/// DRF paper and of the H-DRF paper. Shares are recomputed from all allocations on every use. As in
/// Mesos, a role with both frameworks and child roles keeps its frameworks in a virtual child role
/// `.`.
#[derive(Default)]
struct ReferenceDrf {
    total: [u128; 2],
    weights: BTreeMap<String, u128>,
    /// Role of each framework.
    frameworks: BTreeMap<String, String>,
    /// CPUs and memory allocated to each framework, in thousandths.
    allocated: BTreeMap<String, [u128; 2]>,
}

impl ReferenceDrf {
    /// Returns the tree nodes from the root to the framework.
    fn path(&self, framework: &str) -> Vec<String> {
        let role = &self.frameworks[framework];
        let mut path: Vec<String> = Vec::new();
        for part in role.split('/') {
            let parent = path.last().map_or(String::new(), |it| format!("{it}/"));
            path.push(format!("{parent}{part}"));
        }
        let is_inner = |it: &String| it.starts_with(&format!("{role}/"));
        if self.frameworks.values().any(is_inner) {
            path.push(format!("{role}/."));
        }
        path.push(format!("{role}//{framework}"));
        path
    }

    /// Returns the weighted dominant share of a node.
    fn share(&self, node: &str) -> f64 {
        let mut sum = [0; 2];
        for (framework, allocated) in &self.allocated {
            if self.path(framework).iter().any(|it| it == node) {
                sum[0] += allocated[0];
                sum[1] += allocated[1];
            }
        }
        let share = |index: usize| sum[index] as f64 / self.total[index] as f64;
        let weight = self.weights.get(node).copied().unwrap_or(1);
        f64::max(share(0), share(1)) / weight as f64
    }

    /// Describes the violation if one of `candidates` should have been served before `served`.
    fn find_violation(&self, served: &str, candidates: &[&String]) -> Option<String> {
        let path = self.path(served);
        for other in candidates {
            let other_path = self.path(other);
            let fork = path.iter().zip(&other_path).position(|(a, b)| a != b)?;
            let (served_share, other_share) =
                (self.share(&path[fork]), self.share(&other_path[fork]));
            if other_share < served_share - 1e-9 {
                let (served_node, other_node) = (&path[fork], &other_path[fork]);
                return Some(format!(
                    "{served_node} with share {served_share} was served before {other_node} with \
                     share {other_share}"
                ));
            }
        }
        None
    }
}

struct Lcg(u64);

impl Lcg {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// On random clusters, each agent must be offered to a framework that, at that moment, has the
/// lowest share among unsuppressed frameworks at every level of the role tree.
#[test]
fn offers_go_to_the_lowest_share_at_every_role_level() {
    for seed in 0..12 {
        let mut random = Lcg(seed * 7_919 + 1);
        let mut reference = ReferenceDrf::default();
        let mut process = ReplayProcess::start();
        let roles = ["a", "b", "b/x", "b/y", "c/z", "c/w/v"];
        for role in roles {
            if random.below(2) == 0 {
                let weight = 1 + random.below(4);
                process.send(&json!({"op": "weight", "role": role, "weight": weight}));
                reference.weights.insert(role.to_owned(), weight.into());
            }
        }
        for index in 0..3 + random.below(8) {
            let (id, role) = (format!("f{index}"), roles[random.below(6) as usize]);
            process.send(&json!({"op": "framework", "id": id, "roles": [role]}));
            reference.allocated.insert(id.clone(), [0; 2]);
            reference.frameworks.insert(id, role.to_owned());
        }
        let agents = 5 + random.below(30);
        for index in 0..agents {
            let (cpus, mem) = (1 + random.below(16), 64 * (1 + random.below(64)));
            let resources = json!({"cpus": cpus, "mem": mem});
            let id = format!("s{index:03}");
            process.send(&json!({"op": "agent", "id": id, "resources": resources}));
            reference.total[0] += u128::from(cpus) * 1000;
            reference.total[1] += u128::from(mem) * 1000;
        }
        let mut suppressed: Option<String> = None;
        for _ in 0..12 {
            let allotments = process.cycle();
            let mut previous_agent = String::new();
            for it in &allotments {
                let text = |name: &str| it[name].as_str().unwrap().to_owned();
                let (agent, framework) = (text("agent"), text("framework"));
                assert!(previous_agent < agent, "agents are not in ID order");
                previous_agent = agent;
                let candidates = reference.frameworks.keys();
                let candidates: Vec<_> = candidates
                    .filter(|it| suppressed.as_ref() != Some(it))
                    .collect();
                assert!(
                    candidates.contains(&&framework),
                    "{framework} is suppressed"
                );
                if let Some(violation) = reference.find_violation(&framework, &candidates) {
                    panic!("seed {seed}: {violation}");
                }
                let allocated = reference.allocated.get_mut(&framework).unwrap();
                for (index, name) in ["cpus", "mem"].into_iter().enumerate() {
                    let amount = it["resources"][name].as_f64().unwrap_or(0.0);
                    allocated[index] += (amount * 1000.0).round() as u128;
                }
            }
            // Decline some offers without a filter, use some in part, and leave the rest
            // outstanding.
            for it in &allotments {
                let operation = |op: &str| {
                    json!({"op": op, "agent": it["agent"], "framework": it["framework"],
                        "role": it["role"]})
                };
                let cpus = it["resources"]["cpus"].as_f64().unwrap_or(0.0);
                let mem = it["resources"]["mem"].as_f64().unwrap_or(0.0);
                let framework = it["framework"].as_str().unwrap();
                let allocated = reference.allocated.get_mut(framework).unwrap();
                let mut release = |cpus: f64, mem: f64| {
                    allocated[0] -= (cpus * 1000.0).round() as u128;
                    allocated[1] -= (mem * 1000.0).round() as u128;
                };
                match random.below(3) {
                    0 => {
                        process.send(&operation("decline"));
                        release(cpus, mem);
                    }
                    1 => {
                        let used = f64::min(0.5, cpus);
                        let mut line = operation("use");
                        line["resources"] = json!({"cpus": used});
                        process.send(&line);
                        release(cpus - used, mem);
                    }
                    _ => {}
                }
            }
            if let Some(it) = suppressed.take() {
                let role = &reference.frameworks[&it];
                process.send(&json!({"op": "revive", "framework": it, "role": role}));
            } else if random.below(2) == 0 && reference.frameworks.len() > 1 {
                let index = random.below(reference.frameworks.len() as u64) as usize;
                let (it, role) = reference.frameworks.iter().nth(index).unwrap();
                process.send(&json!({"op": "suppress", "framework": it, "role": role}));
                suppressed = Some(it.clone());
            }
        }
        process.finish();
    }
}
