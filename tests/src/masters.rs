//! A multi-master cluster on loopback. Each master is a process that can be killed, paused,
//! restarted or wiped.

use crate::{
    cleanup,
    cluster::{self, DaemonProcess, free_port, start_agent, start_agent_at, wait_for},
    http,
};
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};
use tempfile::TempDir;

/// How long a cluster may take to elect a leader that all members know.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// One master of a [`MultiMasterCluster`].
#[derive(Debug)]
pub struct MasterNode {
    /// The process, or `None` while the master is stopped.
    pub process: Option<DaemonProcess>,
    /// The client API address.
    pub address: SocketAddr,
    /// The Raft address, as host:port.
    pub raft_address: String,
    /// The value of `--work_dir`.
    pub work_dir: PathBuf,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
}

/// Several masters and any number of agents. Masters keep their ports across restarts.
#[derive(Debug)]
pub struct MultiMasterCluster {
    /// The masters, in the order they were configured or joined.
    pub masters: Vec<MasterNode>,
    /// The agent processes, in start order.
    pub agents: Vec<DaemonProcess>,
    temp_dir: TempDir,
    flags: Vec<String>,
}

impl MultiMasterCluster {
    /// Bootstraps a cluster of `count` masters with the given flags and waits for a leader.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub fn start(count: usize, flags: &[&str]) -> Result<MultiMasterCluster> {
        let mut masters = MultiMasterCluster::configure(count, flags)?;
        for index in 0..count {
            masters.start_master(index)?;
        }
        masters.wait_for_leader()?;
        Ok(masters)
    }

    /// Allocates ports and flags for `count` masters without starting them.
    ///
    /// # Errors
    /// If no port is free or the temporary directory cannot be created.
    pub fn configure(count: usize, flags: &[&str]) -> Result<MultiMasterCluster> {
        let dir = tempfile::Builder::new().prefix("tepui-test-").tempdir()?;
        let mut masters = MultiMasterCluster {
            masters: Vec::new(),
            agents: Vec::new(),
            temp_dir: dir,
            flags: flags.iter().map(|it| (*it).to_owned()).collect(),
        };
        // With the default of 150 ms, a stall on a busy host changes the leader.
        if !flags.iter().any(|it| it.starts_with("--election_timeout")) {
            masters.flags.push("--election_timeout=1secs".to_owned());
        }
        for _ in 0..count {
            masters.configure_master(&[])?;
        }
        let raft_addresses: Vec<&str> =
            masters.masters.iter().map(|it| &*it.raft_address).collect();
        let peers = format!("--peers={}", raft_addresses.join(","));
        for master in &mut masters.masters {
            master.flags.push(peers.clone());
        }
        Ok(masters)
    }

    fn configure_master(&mut self, flags: &[&str]) -> Result<usize> {
        let index = self.masters.len();
        let raft_port = free_port()?;
        let mut all_flags = vec![format!("--raft_port={raft_port}")];
        all_flags.extend_from_slice(&self.flags);
        all_flags.extend(flags.iter().map(|it| (*it).to_owned()));
        self.masters.push(MasterNode {
            process: None,
            address: (Ipv4Addr::LOCALHOST, free_port()?).into(),
            raft_address: format!("127.0.0.1:{raft_port}"),
            work_dir: self.temp_dir.path().join(format!("master-{index}")),
            flags: all_flags,
            environment: Vec::new(),
        });
        Ok(index)
    }

    /// Starts a new master with `--join`, which joins the cluster or waits to be added. Returns its
    /// index without waiting.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn join(&mut self, join: &str) -> Result<usize> {
        let index = self.configure_master(&[&format!("--join={join}")])?;
        self.start_master(index)?;
        Ok(index)
    }

    /// Starts a stopped master on its existing work directory, without waiting for it.
    ///
    /// # Errors
    /// If it is already running or cannot be spawned.
    pub fn start_master(&mut self, index: usize) -> Result<()> {
        let dir = self.temp_dir.path().to_owned();
        let master = &mut self.masters[index];
        ensure!(
            master.process.is_none(),
            "master {index} is already running"
        );
        let process = cluster::spawn_daemon(
            "tepui-master",
            &dir,
            master.work_dir.clone(),
            master.address,
            &master.flags,
            &master.environment,
        )?;
        master.process = Some(process);
        Ok(())
    }

    /// Kills a master with `SIGKILL`.
    ///
    /// # Errors
    /// If waiting for the process fails.
    pub fn kill(&mut self, index: usize) -> Result<()> {
        match self.masters[index].process.take() {
            Some(mut process) => process.kill(),
            None => Ok(()),
        }
    }

    /// Kills a master if it is running, and starts it again.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.kill(index)?;
        self.start_master(index)
    }

    /// Kills a master and deletes its work directory.
    ///
    /// # Errors
    /// If the directory cannot be deleted.
    pub fn wipe(&mut self, index: usize) -> Result<()> {
        self.kill(index)?;
        Ok(std::fs::remove_dir_all(&self.masters[index].work_dir)?)
    }

    /// Pauses a master with `SIGSTOP`.
    ///
    /// # Errors
    /// If it is not running.
    pub fn pause(&self, index: usize) -> Result<()> {
        self.process(index)?.signal(Signal::STOP)
    }

    /// Resumes a master with `SIGCONT`.
    ///
    /// # Errors
    /// If it is not running.
    pub fn resume(&self, index: usize) -> Result<()> {
        self.process(index)?.signal(Signal::CONT)
    }

    /// Returns the process of a running master.
    ///
    /// # Errors
    /// If it is not running.
    pub fn process(&self, index: usize) -> Result<&DaemonProcess> {
        let process = self.masters[index].process.as_ref();
        process.with_context(|| format!("master {index} is not running"))
    }

    /// Returns whether a master has been started and has not exited.
    ///
    /// # Errors
    /// If the process status cannot be queried.
    pub fn is_running(&mut self, index: usize) -> Result<bool> {
        match &mut self.masters[index].process {
            Some(process) => Ok(process.exit_status()?.is_none()),
            None => Ok(false),
        }
    }

    /// Modifies the flags for a master's next start.
    pub fn update_flags(&mut self, index: usize, change: impl FnOnce(&mut Vec<String>)) {
        change(&mut self.masters[index].flags);
    }

    /// Sets the extra environment variables for a master's next start.
    pub fn set_environment(&mut self, index: usize, variables: &[(&str, &str)]) {
        let owned = |it: &(&str, &str)| (it.0.to_owned(), it.1.to_owned());
        self.masters[index].environment = variables.iter().map(owned).collect();
    }

    /// Returns the client API address of a master.
    pub fn address(&self, index: usize) -> SocketAddr {
        self.masters[index].address
    }

    /// Returns the client API addresses of all masters, in the format of `--master`.
    pub fn addresses(&self) -> String {
        let addresses: Vec<String> = self
            .masters
            .iter()
            .map(|it| it.address.to_string())
            .collect();
        addresses.join(",")
    }

    /// Returns the directory that holds all work directories and logs.
    pub fn dir(&self) -> &Path {
        self.temp_dir.path()
    }

    /// Returns the master that is currently serving as leader, if any.
    pub fn current_leader(&self) -> Option<usize> {
        let is_serving = |index: &usize| {
            let get = |path| http::send(self.address(*index), "GET", path, &[], b"");
            match get("/weights").map(|it| it.status) {
                // Writes need an account.
                Ok(401) => get("/roles").is_ok_and(|it| it.status == 200),
                status => matches!(status, Ok(200)),
            }
        };
        let running = |index: &usize| self.masters[*index].process.is_some();
        (0..self.masters.len()).filter(running).find(is_serving)
    }

    /// Waits until a master serves as leader, and returns its index.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_leader(&self) -> Result<usize> {
        let result = wait_for("a leader", ELECTION_TIMEOUT, || Ok(self.current_leader()));
        result.with_context(|| self.diagnostics())
    }

    /// Returns each master's log tail and its view of the membership.
    fn diagnostics(&self) -> String {
        let tails = self.masters.iter().map(|it| match &it.process {
            Some(process) => {
                let list = http::send(it.address, "GET", "/tepui/v1/masters?stale=true", &[], b"");
                let list = list.map(|it| String::from_utf8_lossy(&it.body).into_owned());
                format!("{}\n{list:?}", process.log_tail())
            }
            None => format!("{} is not running", it.address),
        });
        tails.collect::<Vec<_>>().join("\n")
    }

    /// Waits until a master other than `old` serves as leader, and returns its index.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_leader_other_than(&self, old: usize) -> Result<usize> {
        wait_for("another leader", ELECTION_TIMEOUT, || {
            Ok(self.current_leader().filter(|it| *it != old))
        })
    }

    /// Returns the address that a master redirects clients to, if it knows a leader.
    ///
    /// # Errors
    /// If the master does not respond.
    pub fn redirect_target(&self, index: usize) -> Result<Option<String>> {
        let response = http::send(self.address(index), "GET", "/master/redirect", &[], b"")?;
        let location = response
            .header("location")
            .map(|it| it.trim_matches('/').to_owned());
        Ok(location.filter(|_| response.status == 307))
    }

    /// Returns the leader's member list.
    ///
    /// # Errors
    /// If there is no leader or the request fails.
    pub fn list_members(&self) -> Result<Value> {
        self.get_from_leader("/tepui/v1/masters")
    }

    /// Reads from the leader. On a busy host it can change between two requests.
    fn get_from_leader(&self, path: &str) -> Result<Value> {
        wait_for(path, ELECTION_TIMEOUT, || {
            http::get(self.address(self.wait_for_leader()?), path).map(Some)
        })
    }

    /// Sets a role's weight to 2. Tests use this to commit a named record to the log.
    ///
    /// # Errors
    /// If no leader accepts the write in time.
    pub fn set_weight(&self, role: &str) -> Result<()> {
        self.set_weights(&[role])
    }

    /// Sets the weight of several roles to 2 in a single log entry.
    ///
    /// # Errors
    /// If no leader accepts the write in time.
    pub fn set_weights(&self, roles: &[impl AsRef<str>]) -> Result<()> {
        let weights = roles
            .iter()
            .map(|it| json!({ "role": it.as_ref(), "weight": 2.0 }));
        let body = serde_json::Value::from_iter(weights).to_string();
        let headers = [("Content-Type", "application/json")];
        wait_for("a write", ELECTION_TIMEOUT, || {
            let Some(leader) = self.current_leader() else {
                return Ok(None);
            };
            let address = self.address(leader);
            let response = http::send(address, "PUT", "/weights", &headers, body.as_bytes())?;
            Ok((response.status == 200).then_some(()))
        })
    }

    /// Returns the roles that have a weight, according to the leader.
    ///
    /// # Errors
    /// If there is no leader.
    pub fn weighted_roles(&self) -> Result<Vec<String>> {
        let weights = self.get_from_leader("/weights")?;
        let roles = weights.as_array().context("weights")?.iter();
        Ok(roles
            .filter_map(|it| it["role"].as_str().map(str::to_owned))
            .collect())
    }

    /// Returns the newest entry for a master in the leader's member list, if any.
    ///
    /// # Errors
    /// If there is no leader.
    pub fn member_entry(&self, index: usize) -> Result<Option<Value>> {
        let list = self.list_members()?;
        let raft_address = &self.masters[index].raft_address;
        let mut members = list["masters"].as_array().context("masters")?.iter();
        let newest = members.rfind(|it| it["raft_address"] == **raft_address);
        Ok(newest.cloned())
    }

    /// Waits until a master is a connected voter, and returns its member ID.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_voter(&self, index: usize) -> Result<u64> {
        wait_for(
            "the new master to become a voter",
            http::DEFAULT_TIMEOUT,
            || {
                let entry = self.member_entry(index)?.context("not a member yet")?;
                let is_voter = entry["votes"] == true && entry["connected"] == true;
                Ok(is_voter.then_some(entry["id"].as_u64()).flatten())
            },
        )
    }

    /// Waits until a master has caught up with the leader's log.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_follower(&self, index: usize) -> Result<()> {
        wait_for("the follower to catch up", http::DEFAULT_TIMEOUT, || {
            let entry = self.member_entry(index)?.context("entry")?;
            let is_caught_up = entry["connected"] == true && entry["entries_behind"] == 0;
            Ok(is_caught_up.then_some(()))
        })
    }

    /// Waits until a running master has logged `text`.
    ///
    /// # Errors
    /// If it is not running, or on timeout.
    pub fn wait_for_log(&self, index: usize, text: &str) -> Result<()> {
        wait_for(text, http::DEFAULT_TIMEOUT, || {
            let output = self.process(index)?.output();
            Ok(output.contains(text).then_some(()))
        })
    }

    /// Waits until a master exits on its own, and returns its log.
    ///
    /// # Errors
    /// If it was not started, or on timeout.
    pub fn wait_for_exit(&mut self, index: usize) -> Result<String> {
        wait_for("a master to exit", http::DEFAULT_TIMEOUT, || {
            let process = self.masters[index].process.as_mut().context("process")?;
            Ok(process.exit_status()?.map(drop))
        })?;
        let process = self.masters[index].process.take().context("process")?;
        Ok(process.output())
    }

    /// Starts an agent configured with all masters and waits until it has registered.
    ///
    /// # Errors
    /// If the agent does not register in time.
    pub fn add_agent(&mut self, flags: &[&str]) -> Result<usize> {
        self.add_agent_with_master(&self.addresses(), flags)
    }

    /// Starts an agent with the given `--master` value and waits until it has registered.
    ///
    /// # Errors
    /// If the agent does not register in time.
    pub fn add_agent_with_master(&mut self, master: &str, flags: &[&str]) -> Result<usize> {
        let index = self.agents.len();
        let work_dir = self.temp_dir.path().join(format!("agent-{index}"));
        let agent = start_agent(&work_dir, master, free_port()?, flags)?;
        self.agents.push(agent);
        self.wait_for_agent(index)?;
        Ok(index)
    }

    /// Kills an agent if it is running, restarts it with the given flags, and waits until it has
    /// reregistered.
    ///
    /// # Errors
    /// If the agent does not reregister in time.
    pub fn restart_agent(&mut self, index: usize, flags: &[&str]) -> Result<()> {
        let old = &mut self.agents[index];
        old.kill()?;
        let (work_dir, address) = (old.work_dir.clone(), old.address);
        self.agents[index] = start_agent_at(&work_dir, self.addresses(), address, flags)?;
        self.wait_for_agent(index)
    }

    /// Starts an agent at its own address, which is also its host name, and waits until it has
    /// registered.
    ///
    /// # Errors
    /// If the agent does not register in time.
    pub fn add_host(&mut self, address: SocketAddr, flags: &[&str]) -> Result<usize> {
        let index = self.agents.len();
        let work_dir = self.temp_dir.path().join(format!("agent-{index}"));
        let hostname = format!("--hostname={}", address.ip());
        let flags = [flags, &[&hostname]].concat();
        let agent = start_agent_at(&work_dir, self.addresses(), address, &flags)?;
        self.agents.push(agent);
        self.wait_for_agent(index)?;
        Ok(index)
    }

    /// Kills an agent and all its tasks, like a failure of its host.
    ///
    /// # Errors
    /// If waiting for the agent fails.
    pub fn kill_host(&mut self, index: usize) -> Result<()> {
        self.agents[index].kill()?;
        cleanup::remove_leftovers_of([self.agents[index].work_dir.clone()]);
        Ok(())
    }

    /// Waits until the leader lists the agent as active.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_agent(&self, index: usize) -> Result<()> {
        let pid = format!("slave(1)@{}", self.agents[index].address);
        wait_for("the agent", http::DEFAULT_TIMEOUT, || {
            let Some(leader) = self.current_leader() else {
                return Ok(None);
            };
            let state = http::get(self.address(leader), "/slaves")?;
            let agents = state["slaves"].as_array().context("slaves")?;
            let found = agents
                .iter()
                .any(|agent| agent["pid"] == pid && agent["active"] == true);
            Ok(found.then_some(()))
        })
    }
}

impl Drop for MultiMasterCluster {
    fn drop(&mut self) {
        for agent in &mut self.agents {
            let _ = agent.kill();
        }
        // Tests return errors instead of panicking, so the masters' logs would otherwise be lost.
        if std::env::var_os("TEPUI_KEEP").is_some() {
            for master in &self.masters {
                if let Some(process) = &master.process {
                    eprintln!("--- {} ---\n{}", process.log.display(), process.output());
                }
            }
        }
        cleanup::remove_leftovers(self.temp_dir.path());
    }
}

/// Runs a `tepui master` subcommand and returns its stdout.
///
/// # Errors
/// If the command cannot be run or fails. The error then holds its stderr.
pub fn run_master_command(masters: &str, args: &[&str]) -> Result<String> {
    let output = std::process::Command::new(cluster::binary("tepui"))
        .args(["--master", masters, "master"])
        .args(args)
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}
