//! Ends what the tasks of a test left running. Tasks survive the death of their agent, so a
//! test that ends with a task alive would leave it to the machine for ever.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

/// How long processes that were killed may take to disappear.
const PATIENCE: Duration = Duration::from_secs(10);

/// Kills shims, processes and Docker containers of the agents whose folders are in `folder`,
/// and removes their cgroups, and what they have in memory. The agents themselves must be dead.
pub fn remove(folder: &Path) {
    let all = fs::read_dir(folder).into_iter().flatten().flatten();
    let agents = all.map(|it| it.path());
    let agents: Vec<Agent> = agents.filter_map(|it| Agent::find(&it)).collect();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let alive = processes(&agents);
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
    let ids: BTreeSet<String> = agents.iter().flat_map(Agent::containers).collect();
    for agent in &agents {
        for group in agent.groups() {
            let _ = fs::remove_dir(group);
        }
        for place in &agent.in_memory {
            let _ = fs::remove_dir_all(place);
        }
    }
    remove_containers(&ids);
}

/// An agent that is dead.
struct Agent {
    /// What its containers bear.
    owner: String,
    /// Where their folders are.
    on_disk: PathBuf,
    in_memory: [PathBuf; 2],
}

impl Agent {
    fn find(work_dir: &Path) -> Option<Agent> {
        let on_disk = work_dir.join("runtime");
        if !on_disk.is_dir() {
            return None;
        }
        let owner = tepui_containerizer::ownership_label::of(work_dir).ok()?;
        let in_memory = ["/run", "/dev/shm"].map(|it| Path::new(it).join(format!("tepui-{owner}")));
        Some(Agent {
            owner,
            on_disk,
            in_memory,
        })
    }

    fn places(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.on_disk].into_iter().chain(&self.in_memory)
    }

    fn containers(&self) -> BTreeSet<String> {
        let folders = self.places().filter_map(|it| fs::read_dir(it).ok());
        let names = folders.flatten().flatten().map(|it| it.file_name());
        names.filter_map(|it| it.into_string().ok()).collect()
    }

    /// The cgroups of the containers, of version 1 and 2.
    fn groups(&self) -> Vec<PathBuf> {
        let root = Path::new("/sys/fs/cgroup");
        let controllers = fs::read_dir(root).into_iter().flatten().flatten();
        let roots = controllers.map(|it| it.path()).chain([root.to_owned()]);
        let ours = roots.map(|it| it.join("tepui").join(&self.owner));
        let groups = ours.filter_map(|it| fs::read_dir(it).ok());
        let groups = groups.flatten().flatten().map(|it| it.path());
        groups.filter(|it| it.is_dir()).collect()
    }
}

/// Shims by their command line, and everything in the cgroups.
fn processes(agents: &[Agent]) -> BTreeSet<i32> {
    let is_ours = |word: &str| {
        let mut places = agents.iter().flat_map(Agent::places);
        places.any(|it| Path::new(word).starts_with(it))
    };
    let all = procfs::process::all_processes().into_iter().flatten();
    let shims = all.flatten().filter(|it| {
        // Zombies have no command line; their parent reaps them.
        let words = it.cmdline().unwrap_or_default();
        words.iter().any(|it| is_ours(it.trim_end()))
            && words.first().is_some_and(|it| it.ends_with("tepui-shim"))
    });
    let mut found: BTreeSet<i32> = shims.map(|it| it.pid).collect();
    for group in agents.iter().flat_map(Agent::groups) {
        let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        found.extend(members.lines().filter_map(|it| it.parse::<i32>().ok()));
    }
    found
}

fn remove_containers(ids: &BTreeSet<String>) {
    if ids.is_empty() {
        return;
    }
    let names = Command::new("docker")
        .args(["ps", "--all", "--format", "{{.Names}}"])
        .output();
    let Ok(names) = names else { return };
    let names = String::from_utf8_lossy(&names.stdout).into_owned();
    let ours: Vec<&str> = names
        .lines()
        .filter(|name| ids.iter().any(|id| name.contains(id.as_str())))
        .collect();
    if !ours.is_empty() {
        let _ = Command::new("docker")
            .args(["rm", "--force", "--volumes"])
            .args(ours)
            .output();
    }
}
