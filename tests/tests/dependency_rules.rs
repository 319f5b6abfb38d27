//! Architecture tests: the allowed dependencies between workspace crates, and the purity of the
//! state machine crates.
//!
//! The tests read `cargo metadata` and the sources, so that a forbidden dependency or a clock read
//! in a pure crate fails a test instead of relying on review.

use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Command,
};

/// Each crate with the workspace crates it may depend on, besides [`COMMON_CRATES`].
/// `bench` and `tests` may depend on any library, and nothing depends on them.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("tepui-commit", &[]),
    ("tepui-config-file", &[]),
    ("tepui-errors", &[]),
    ("tepui-safe-fs", &[]),
    ("tepui-text-file", &[]),
    ("tepui-systemd", &[]),
    // These four are for tests and benchmarks only.
    ("tepui-test-support", &[]),
    ("tepui-linearizability", &[]),
    (
        "tepui-framework-testing",
        &["tepui-workload", "tepui-framework-machine", "tepui-model"],
    ),
    ("tepui-format-test", &[]),
    ("tepui-fields", &[]),
    ("tepui-https", &[]),
    (
        "tepui-archive",
        &["tepui-https", "tepui-model", "tepui-workload"],
    ),
    (
        "tepui-archive-store",
        &["tepui-archive", "tepui-protocol", "tepui-tls"],
    ),
    ("tepui-network", &["tepui-model", "tepui-protocol"]),
    ("tepui-proto", &[]),
    ("tepui-protocol", &["tepui-proto"]),
    ("tepui-model", &["tepui-proto"]),
    ("tepui-auth", &["tepui-protocol", "tepui-model"]),
    ("tepui-image-runtimes", &["tepui-model"]),
    ("tepui-certificates", &["tepui-auth", "tepui-tls"]),
    ("tepui-allocator", &["tepui-model"]),
    ("tepui-state", &["tepui-protocol", "tepui-model"]),
    ("tepui-workload", &["tepui-image-runtimes", "tepui-model"]),
    ("tepui-replication-node", &[]),
    (
        "tepui-replication",
        &["tepui-safe-fs", "tepui-errors", "tepui-replication-node"],
    ),
    ("tepui-tls", &[]),
    ("tepui-zookeeper", &["tepui-errors"]),
    (
        "tepui-service",
        &[
            "tepui-protocol",
            "tepui-safe-fs",
            "tepui-errors",
            "tepui-proto",
            "tepui-auth",
            "tepui-tls",
            "tepui-workload",
            "tepui-zookeeper",
        ],
    ),
    ("tepui-libprocess", &["tepui-service"]),
    ("tepui-scheduler-machine", &["tepui-model", "tepui-proto"]),
    (
        "tepui-scheduler-api",
        &[
            "tepui-errors",
            "tepui-model",
            "tepui-proto",
            "tepui-scheduler-machine",
            "tepui-tls",
        ],
    ),
    ("tepui-operator-api", &["tepui-tls"]),
    // Used through the `rocksdb` crate, replacing the registry's version.
    ("librocksdb-sys", &[]),
    (
        "tepui-master-machine",
        &[
            "tepui-protocol",
            "tepui-https",
            "tepui-network",
            "tepui-endpoints",
            "tepui-workload",
            "tepui-model",
            "tepui-auth",
            "tepui-allocator",
            "tepui-state",
        ],
    ),
    (
        "tepui-agent-machine",
        &["tepui-protocol", "tepui-model", "tepui-auth"],
    ),
    (
        "tepui-containerizer",
        &[
            "tepui-archive",
            "tepui-network",
            "tepui-auth",
            "tepui-safe-fs",
            "tepui-config-file",
            "tepui-errors",
            "tepui-image-runtimes",
            "tepui-model",
            "tepui-tls",
            "tepui-workload",
        ],
    ),
    ("tepui-shim", &[]),
    (
        "tepui-master-query",
        &[
            "tepui-protocol",
            "tepui-workload",
            "tepui-master-machine",
            "tepui-safe-fs",
            "tepui-service",
            "tepui-state",
        ],
    ),
    (
        "tepui-master",
        &[
            "tepui-archive",
            "tepui-archive-store",
            "tepui-protocol",
            "tepui-https",
            "tepui-network",
            "tepui-certificates",
            "tepui-endpoints",
            "tepui-workload",
            "tepui-safe-fs",
            "tepui-errors",
            "tepui-libprocess",
            "tepui-master-machine",
            "tepui-master-query",
            "tepui-state",
            "tepui-replication",
            "tepui-service",
            "tepui-tls",
        ],
    ),
    (
        "tepui-agent",
        &[
            "tepui-archive",
            "tepui-protocol",
            "tepui-dns",
            "tepui-network",
            "tepui-safe-fs",
            "tepui-errors",
            "tepui-agent-machine",
            "tepui-containerizer",
            "tepui-libprocess",
            "tepui-workload",
            "tepui-service",
            "tepui-tls",
        ],
    ),
    (
        "tepui-framework-machine",
        &[
            "tepui-auth",
            "tepui-workload",
            "tepui-config-file",
            "tepui-image-runtimes",
            "tepui-model",
            "tepui-scheduler-machine",
        ],
    ),
    (
        "tepui-framework-runtime",
        &[
            "tepui-workload",
            "tepui-discovery",
            "tepui-endpoints",
            "tepui-framework-machine",
            "tepui-operator-api",
            "tepui-scheduler-api",
            "tepui-service",
            "tepui-tls",
        ],
    ),
    (
        "tepui-marathon-machine",
        &[
            "tepui-auth",
            "tepui-fields",
            "tepui-workload",
            "tepui-model",
            "tepui-framework-machine",
        ],
    ),
    (
        "tepui-marathon",
        &[
            "tepui-workload",
            "tepui-framework-runtime",
            "tepui-marathon-machine",
            "tepui-operator-api",
            "tepui-service",
            "tepui-tls",
        ],
    ),
    (
        "tepui-chronos-machine",
        &[
            "tepui-workload",
            "tepui-auth",
            "tepui-fields",
            "tepui-model",
            "tepui-framework-machine",
        ],
    ),
    (
        "tepui-chronos",
        &[
            "tepui-chronos-machine",
            "tepui-framework-runtime",
            "tepui-errors",
            "tepui-operator-api",
            "tepui-service",
        ],
    ),
    (
        "tepui-autoscaler-machine",
        &["tepui-workload", "tepui-model", "tepui-framework-machine"],
    ),
    (
        "tepui-autoscaler",
        &[
            "tepui-archive",
            "tepui-workload",
            "tepui-autoscaler-machine",
            "tepui-framework-machine",
            "tepui-model",
            "tepui-operator-api",
            "tepui-proto",
            "tepui-scheduler-api",
            "tepui-service",
            "tepui-tls",
        ],
    ),
    (
        "tepui-sim",
        &[
            "tepui-auth",
            "tepui-protocol",
            "tepui-linearizability",
            "tepui-autoscaler-machine",
            "tepui-endpoints",
            "tepui-model",
            "tepui-allocator",
            "tepui-state",
            "tepui-replication-node",
            "tepui-master-machine",
            "tepui-agent-machine",
            "tepui-scheduler-machine",
            "tepui-framework-machine",
            "tepui-marathon-machine",
            "tepui-workload",
            "tepui-chronos-machine",
            "tepui-tls",
        ],
    ),
    (
        "tepui-endpoints",
        &[
            "tepui-protocol",
            "tepui-workload",
            "tepui-model",
            "tepui-state",
        ],
    ),
    (
        "tepui-discovery",
        &[
            "tepui-safe-fs",
            "tepui-endpoints",
            "tepui-operator-api",
            "tepui-scheduler-api",
            "tepui-tls",
        ],
    ),
    ("tepui-dns", DISCOVERY_CRATES),
    ("tepui-consul", DISCOVERY_CRATES),
    ("tepui-lb", DISCOVERY_CRATES),
    (
        "tepui-spec-file",
        &[
            "tepui-fields",
            "tepui-marathon-machine",
            "tepui-chronos-machine",
            "tepui-model",
        ],
    ),
    (
        "tepui-compose",
        &["tepui-spec-file", "tepui-model", "tepui-workload"],
    ),
    ("tepui-tosca", &["tepui-spec-file", "tepui-model"]),
    (
        "tepui-cli-connection",
        &[
            "tepui-auth",
            "tepui-discovery",
            "tepui-operator-api",
            "tepui-scheduler-api",
            "tepui-tls",
            "tepui-zookeeper",
        ],
    ),
    (
        "tepui-cli",
        &[
            "tepui-archive",
            "tepui-archive-store",
            "tepui-tls",
            "tepui-certificates",
            "tepui-cli-connection",
            "tepui-workload",
            "tepui-autoscaler",
            "tepui-framework-machine",
            "tepui-tls",
            "tepui-compose",
            "tepui-https",
            "tepui-tosca",
            "tepui-spec-file",
            "tepui-endpoints",
            "tepui-discovery",
            "tepui-dns",
            "tepui-consul",
            "tepui-lb",
            "tepui-service",
            "tepui-safe-fs",
            "tepui-model",
            "tepui-proto",
            "tepui-scheduler-api",
            "tepui-operator-api",
            "tepui-master",
            "tepui-agent",
            "tepui-chronos",
            "tepui-marathon",
        ],
    ),
];

/// The crates that the consumers of the endpoint table may depend on.
const DISCOVERY_CRATES: &[&str] = &[
    "tepui-discovery",
    "tepui-endpoints",
    "tepui-https",
    "tepui-scheduler-api",
    "tepui-service",
    "tepui-tls",
];

/// Crates that any other crate may depend on.
const COMMON_CRATES: &[&str] = &["tepui-commit", "tepui-text-file", "tepui-systemd"];

/// Crates that may depend on any library.
const TOP_LEVEL_CRATES: &[&str] = &["tepui-bench", "tepui-fuzz", "tepui-tests"];

/// Crates that use no tokio, clock, I/O or randomness, with their directories.
const PURE_CRATES: &[(&str, &str)] = &[
    ("tepui-config-file", "util/config-file"),
    ("tepui-errors", "util/errors"),
    ("tepui-image-runtimes", "util/image-runtimes"),
    ("tepui-linearizability", "util/linearizability"),
    ("tepui-fields", "frameworks/fields"),
    ("tepui-model", "model"),
    ("tepui-auth", "lib/auth"),
    ("tepui-allocator", "master/allocator"),
    ("tepui-network", "lib/network"),
    ("tepui-state", "lib/state"),
    ("tepui-replication-node", "master/replication/node"),
    ("tepui-endpoints", "lib/endpoints"),
    ("tepui-https", "lib/https"),
    ("tepui-compose", "cli/compose"),
    ("tepui-tosca", "cli/tosca"),
    ("tepui-master-machine", "master/machine"),
    ("tepui-agent-machine", "agent/machine"),
    ("tepui-scheduler-machine", "scheduler-api/machine"),
    ("tepui-framework-machine", "frameworks/runtime/machine"),
    ("tepui-workload", "lib/workload"),
    ("tepui-marathon-machine", "frameworks/marathon/machine"),
    ("tepui-chronos-machine", "frameworks/chronos/machine"),
    ("tepui-autoscaler-machine", "autoscaler/machine"),
    // The simulator's runner (arguments, threads, clock) is outside `src`.
    ("tepui-sim", "sim"),
];

/// Crates that a pure crate may not depend on.
const IMPURE_CRATES: &[&str] = &[
    "tokio",
    "rand",
    "fastrand",
    "getrandom",
    "uuid",
    "reqwest",
    "axum",
    "hyper",
    "rocksdb",
    "bollard",
    "rustix",
    "libc",
    "nix",
    "mio",
    "socket2",
    "async-std",
    "flume",
    "crossbeam-channel",
    "chrono",
    "time",
];

/// Strings that may not occur in a pure crate's source.
const IMPURE_PATTERNS: &[&str] = &[
    "std::time::Instant",
    "std::time::SystemTime",
    // Also matches `jiff`, whose calendar and time zone functions are allowed.
    "::now()",
    "TimeZone::system",
    "std::fs",
    "text_file::read",
    "std::net",
    "std::env",
    "std::thread",
    "std::process",
    "std::io::",
    "RandomState",
    "thread_rng",
    "println!",
    "eprintln!",
];

pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests crate is directly under the workspace root")
        .to_owned()
}

fn workspace_packages() -> Vec<Value> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args([
            "metadata",
            "--format-version",
            "1",
            "--no-deps",
            "--offline",
        ])
        .current_dir(workspace_root())
        .output()
        .expect("failed to run cargo metadata");
    assert!(
        output.status.success(),
        "cargo metadata failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("metadata is JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

/// Returns the normal (non-dev, non-build) dependencies of each workspace package.
fn workspace_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let mut packages = BTreeMap::new();
    for package in workspace_packages() {
        let name = package["name"]
            .as_str()
            .expect("package has a name")
            .to_owned();
        let dependencies = package["dependencies"].as_array().expect("dependencies");
        let normal = dependencies
            .iter()
            .filter(|dependency| dependency["kind"].is_null())
            .filter_map(|dependency| dependency["name"].as_str())
            .map(str::to_owned)
            .collect();
        packages.insert(name, normal);
    }
    packages
}

#[test]
fn crates_use_only_allowed_dependencies() {
    let packages = workspace_dependencies();
    let workspace_crates: BTreeSet<&str> = packages.keys().map(String::as_str).collect();
    let listed: BTreeSet<&str> = ALLOWED_DEPENDENCIES
        .iter()
        .map(|(name, _)| *name)
        .chain(TOP_LEVEL_CRATES.iter().copied())
        .collect();
    assert_eq!(
        workspace_crates, listed,
        "every workspace crate must be listed in ALLOWED_DEPENDENCIES or TOP_LEVEL_CRATES"
    );
    let mut violations = Vec::new();
    for (name, dependencies) in &packages {
        if TOP_LEVEL_CRATES.contains(&name.as_str()) {
            continue;
        }
        let allowed = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(listed_name, _)| listed_name == name)
            .map_or(&[][..], |(_, allowed)| *allowed);
        for dependency in dependencies
            .iter()
            .filter(|it| workspace_crates.contains(it.as_str()))
        {
            let dependency = dependency.as_str();
            if !allowed.contains(&dependency) && !COMMON_CRATES.contains(&dependency) {
                violations.push(format!("{name} -> {dependency}"));
            }
        }
    }
    assert!(
        violations.is_empty(),
        "forbidden dependencies: {violations:?}"
    );
}

/// Frameworks stand above the master, the agent and discovery, and no arrow runs back.
#[test]
fn nothing_below_the_frameworks_depends_on_them() {
    for package in workspace_packages() {
        let manifest = Path::new(package["manifest_path"].as_str().expect("a manifest"));
        let is_in = |path: &Path, dir: &str| path.starts_with(workspace_root().join(dir));
        let lower = ["master", "agent", "discovery", "lib"];
        if !lower.iter().any(|dir| is_in(manifest, dir)) {
            continue;
        }
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let path = Path::new(dependency["path"].as_str().unwrap_or_default());
            let (name, other) = (&package["name"], &dependency["name"]);
            assert!(!is_in(path, "frameworks"), "{name} depends on {other}");
        }
    }
}

/// Each contains most of the workspace, so a dependent would be rebuilt after almost any change.
#[test]
fn nothing_depends_on_the_cli_or_the_simulator() {
    for (name, dependencies) in workspace_dependencies() {
        for program in ["tepui-cli", "tepui-sim"] {
            assert!(
                !dependencies.contains(program),
                "{name} depends on {program}"
            );
        }
    }
}

#[test]
fn pure_crates_have_no_impure_dependencies() {
    let packages = workspace_dependencies();
    for (name, _) in PURE_CRATES {
        let dependencies = &packages[*name];
        for impure in IMPURE_CRATES {
            assert!(
                !dependencies.contains(*impure),
                "{name} depends on {impure}"
            );
        }
    }
}

pub fn collect_sources(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("failed to read source directory") {
        let path = entry.expect("failed to read directory entry").path();
        if path.is_dir() {
            collect_sources(&path, files);
        } else if path.extension().is_some_and(|it| it == "rs") {
            files.push(path);
        }
    }
}

#[test]
fn pure_crates_use_no_clock_io_or_randomness() {
    let mut violations = Vec::new();
    for (_, dir) in PURE_CRATES {
        let mut files = Vec::new();
        collect_sources(&workspace_root().join(dir).join("src"), &mut files);
        assert!(!files.is_empty(), "{dir} has no source files");
        for file in files {
            let text = std::fs::read_to_string(&file).expect("failed to read source file");
            // Tests inside a pure crate may print and read scenario files.
            let code = text.split("#[cfg(test)]").next().unwrap_or_default();
            for (number, line) in code.lines().enumerate() {
                let line = line.split("//").next().unwrap_or_default();
                for pattern in IMPURE_PATTERNS
                    .iter()
                    .filter(|pattern| line.contains(**pattern))
                {
                    violations.push(format!("{}:{}: {pattern}", file.display(), number + 1));
                }
            }
        }
    }
    assert!(
        violations.is_empty(),
        "clock, I/O or randomness in pure crates: {violations:#?}"
    );
}

#[test]
fn every_source_file_has_a_module_doc() {
    let mut undocumented = Vec::new();
    let packages = workspace_dependencies();
    assert!(!packages.is_empty());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(workspace_root()).expect("failed to read workspace root") {
        let path = entry.expect("failed to read directory entry").path();
        let name = path
            .file_name()
            .and_then(|it| it.to_str())
            .unwrap_or_default();
        if path.is_dir() && !name.starts_with('.') && !name.starts_with("target") {
            collect_sources(&path, &mut files);
        }
    }
    for file in files {
        let text = std::fs::read_to_string(&file).expect("failed to read source file");
        if !text.lines().take(3).any(|line| line.starts_with("//!")) {
            undocumented.push(file);
        }
    }
    assert!(
        undocumented.is_empty(),
        "files without a //! module comment: {undocumented:#?}"
    );
}
