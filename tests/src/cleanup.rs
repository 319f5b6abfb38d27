//! Cleans up tasks that a test left running. Tasks outlive their agent, so they would otherwise
//! stay on the host indefinitely.

use rustix::mount::{UnmountFlags, unmount};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

/// How long to wait for killed processes to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills the shims, processes and Docker containers of all agents with a work directory in `dir`,
/// and removes their cgroups, network namespaces and tmpfs directories. The agents must already be dead.
pub fn remove_leftovers(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    remove_leftovers_of(entries.map(|it| it.path()));
}

/// Does the same as [`remove_leftovers`] for the agents with these work directories.
pub fn remove_leftovers_of(work_dirs: impl IntoIterator<Item = PathBuf>) {
    let agents: Vec<DeadAgent> = work_dirs
        .into_iter()
        .filter_map(|it| DeadAgent::from_work_dir(&it))
        .collect();
    let deadline = Instant::now() + KILL_TIMEOUT;
    loop {
        let alive = find_processes(&agents);
        for pid in &alive {
            if let Some(pid) = rustix::process::Pid::from_raw(*pid) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        if alive.is_empty() || Instant::now() > deadline {
            break;
        }
        std::thread::yield_now();
    }
    for agent in &agents {
        if agent.has_containers() {
            remove_containers(&agent.owner);
        }
        for group in agent.cgroups() {
            let _ = fs::remove_dir(group);
        }
        let networks = fs::read_dir(agent.runtime_dir.with_file_name("networks"));
        for network in networks.into_iter().flatten().flatten() {
            let _ = unmount(network.path().join("ns"), UnmountFlags::DETACH);
        }
        let namespaces = fs::read_dir(agent.runtime_dir.join(".ipc"));
        for dir in namespaces.into_iter().flatten().flatten() {
            for name in ["ns", "shm"] {
                let _ = unmount(dir.path().join(name), UnmountFlags::DETACH);
            }
        }
        for tmpfs_dir in &agent.tmpfs_dirs {
            let _ = fs::remove_dir_all(tmpfs_dir);
        }
    }
}

/// The runtime state left behind by a killed agent.
struct DeadAgent {
    /// The ownership label of the agent's containers.
    owner: String,
    /// On-disk parent of the per-container directories.
    runtime_dir: PathBuf,
    tmpfs_dirs: [PathBuf; 2],
}

impl DeadAgent {
    fn from_work_dir(work_dir: &Path) -> Option<DeadAgent> {
        let runtime_dir = work_dir.join("runtime");
        if !runtime_dir.is_dir() {
            return None;
        }
        let owner = tepui_containerizer::ownership_label::for_work_dir(work_dir).ok()?;
        let tmpfs_dirs =
            ["/run", "/dev/shm"].map(|it| Path::new(it).join(format!("tepui-{owner}")));
        Some(DeadAgent {
            owner,
            runtime_dir,
            tmpfs_dirs,
        })
    }

    fn runtime_dirs(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.runtime_dir].into_iter().chain(&self.tmpfs_dirs)
    }

    fn has_containers(&self) -> bool {
        let dirs = self.runtime_dirs().filter_map(|dir| fs::read_dir(dir).ok());
        dirs.flatten().next().is_some()
    }

    /// Returns the containers' cgroups, in both the v1 and v2 hierarchies.
    fn cgroups(&self) -> Vec<PathBuf> {
        let root = Path::new("/sys/fs/cgroup");
        let controllers = fs::read_dir(root).into_iter().flatten().flatten();
        let roots = controllers.map(|it| it.path()).chain([root.to_owned()]);
        let roots = Vec::from_iter(roots.map(|it| it.join("tepui")));
        let names = [self.owner.clone(), format!("{}.hardware", self.owner)];
        let agent_roots = roots
            .iter()
            .flat_map(|root| names.each_ref().map(|name| root.join(name)));
        let groups = agent_roots.filter_map(|it| fs::read_dir(it).ok());
        let groups = groups.flatten().flatten().map(|it| it.path());
        let prefix = format!("{}-", self.owner);
        let parents = roots.iter().cloned().chain([root.join("tepui.slice")]);
        let shared = parents
            .filter_map(|it| fs::read_dir(it).ok())
            .flatten()
            .flatten();
        let own = shared.filter(|it| it.file_name().to_string_lossy().starts_with(&prefix));
        let groups = groups.chain(own.map(|it| it.path()));
        groups.filter(|it| it.is_dir()).collect()
    }
}

/// Returns the PIDs of the agents' shims (found by command line) and of all processes in their
/// cgroups.
fn find_processes(agents: &[DeadAgent]) -> BTreeSet<i32> {
    let is_in_runtime_dir = |arg: &str| {
        let mut dirs = agents.iter().flat_map(DeadAgent::runtime_dirs);
        dirs.any(|it| Path::new(arg).starts_with(it))
    };
    let all = procfs::process::all_processes().into_iter().flatten();
    let shims = all.flatten().filter(|it| {
        // Zombies have no command line; their parent reaps them.
        let args = it.cmdline().unwrap_or_default();
        args.iter().any(|it| is_in_runtime_dir(it.trim_end()))
            && args.first().is_some_and(|it| it.ends_with("tepui-shim"))
    });
    let mut pids: BTreeSet<i32> = shims.map(|it| it.pid).collect();
    for group in agents.iter().flat_map(DeadAgent::cgroups) {
        let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        pids.extend(members.lines().filter_map(|it| it.parse::<i32>().ok()));
    }
    pids
}

/// Selects by label, because the containers of concurrent tests are on the same engine.
fn remove_containers(owner: &str) {
    let list = Command::new("docker")
        .args(["ps", "--all", "--quiet"])
        .arg(format!("--filter=label=tepui.owner={owner}"))
        .output();
    let Ok(list) = list else { return };
    let ids = String::from_utf8_lossy(&list.stdout);
    if !ids.is_empty() {
        let _ = Command::new("docker")
            .args(["rm", "--force", "--volumes"])
            .args(ids.lines())
            .output();
    }
}
