//! The faults that are injected into a cluster, one at a time.

use super::nodes::TortureCluster;
use anyhow::{Context, Result};
use rustix::process::Signal;
use std::{fs::File, io::Write, time::Duration};
use tepui_allocator::random::SplitMix64;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Kills the leader with `SIGKILL` and restarts it after a delay.
    KillLeader,
    /// Kills a follower with `SIGKILL` and restarts it after a delay.
    KillFollower,
    /// Pauses the leader with `SIGSTOP` and resumes it after a delay.
    PauseLeader,
    /// Partitions the leader from the other masters, but not from agents and frameworks.
    PartitionLeader,
    /// Partitions the leader from all other nodes.
    IsolateLeader,
    /// Asymmetric partition: the leader can send to the other masters but receives nothing from
    /// them.
    DropLeaderInbound,
    /// Partitions a follower from all other nodes.
    IsolateFollower,
    /// Kills all masters except the leader, so that quorum is lost temporarily.
    LoseQuorum,
    /// Kills all masters at once.
    KillMasters,
    /// Rolling restart of all masters with `SIGTERM`.
    RollMasters,
    /// Fills the leader's disk temporarily.
    FillDisk,
    /// Wipes each master in turn and lets it rejoin as a new member, until no original member is
    /// left.
    ReplaceMembers,
    /// Kills an agent with `SIGKILL` and restarts it.
    KillAgent,
    /// Pauses an agent temporarily.
    PauseAgent,
    /// Partitions an agent from all other nodes temporarily.
    IsolateAgent,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Fault; 15] = [
        Fault::KillLeader,
        Fault::KillFollower,
        Fault::PauseLeader,
        Fault::PartitionLeader,
        Fault::IsolateLeader,
        Fault::DropLeaderInbound,
        Fault::IsolateFollower,
        Fault::LoseQuorum,
        Fault::KillMasters,
        Fault::RollMasters,
        Fault::FillDisk,
        Fault::ReplaceMembers,
        Fault::KillAgent,
        Fault::PauseAgent,
        Fault::IsolateAgent,
    ];

    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Fault::KillLeader => "kill-leader",
            Fault::KillFollower => "kill-follower",
            Fault::PauseLeader => "pause-leader",
            Fault::PartitionLeader => "part-leader",
            Fault::IsolateLeader => "isolate-leader",
            Fault::DropLeaderInbound => "deaf-leader",
            Fault::IsolateFollower => "isolate-follower",
            Fault::LoseQuorum => "lose-quorum",
            Fault::KillMasters => "kill-masters",
            Fault::RollMasters => "roll-masters",
            Fault::FillDisk => "fill-disk",
            Fault::ReplaceMembers => "replace-members",
            Fault::KillAgent => "kill-agent",
            Fault::PauseAgent => "pause-agent",
            Fault::IsolateAgent => "isolate-agent",
        }
    }

    /// Parses a name from the command line.
    pub fn parse(name: &str) -> Option<Fault> {
        Fault::ALL.into_iter().find(|it| it.name() == name)
    }
}

/// How long a master may take to exit after `SIGTERM`.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for the cluster to recover, for example between the steps of a rolling restart.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Injects a fault, waits, and heals it. Returns the name of the affected node.
///
/// # Errors
/// If the fault cannot be injected or healed.
pub async fn inject(
    fault: Fault,
    nodes: &mut TortureCluster,
    random: &mut SplitMix64,
) -> Result<String> {
    let leader = nodes.wait_for_leader(SETTLE_TIMEOUT).await?;
    let masters = nodes.masters.len() as u64;
    let follower = match masters {
        1 => leader,
        _ => (leader + 1 + random.below(masters - 1) as usize) % nodes.masters.len(),
    };
    let agent = random.below(nodes.agents.len() as u64) as usize;
    let duration = Duration::from_millis(1000 + random.below(3000));
    let pause = || tokio::time::sleep(duration);
    match fault {
        Fault::KillLeader | Fault::KillFollower => {
            let victim = if fault == Fault::KillLeader {
                leader
            } else {
                follower
            };
            let node = &mut nodes.masters[victim];
            node.kill()?;
            pause().await;
            node.start()?;
            Ok(node.name.clone())
        }
        Fault::PauseLeader => {
            let node = &mut nodes.masters[leader];
            node.signal(Signal::STOP)?;
            pause().await;
            node.signal(Signal::CONT)?;
            Ok(node.name.clone())
        }
        Fault::PartitionLeader | Fault::DropLeaderInbound => {
            let netns = nodes.masters[leader].netns;
            for (index, other) in nodes.masters.iter().enumerate() {
                if index == leader {
                    continue;
                }
                match fault {
                    Fault::PartitionLeader => netns.partition_from(other.netns.address())?,
                    _ => netns.drop_inbound_from(other.netns.address())?,
                }
            }
            pause().await;
            netns.heal()?;
            Ok(nodes.masters[leader].name.clone())
        }
        Fault::IsolateLeader | Fault::IsolateFollower | Fault::IsolateAgent => {
            let node = match fault {
                Fault::IsolateLeader => &nodes.masters[leader],
                Fault::IsolateFollower => &nodes.masters[follower],
                _ => &nodes.agents[agent],
            };
            node.netns.isolate()?;
            pause().await;
            node.netns.heal()?;
            Ok(node.name.clone())
        }
        Fault::LoseQuorum | Fault::KillMasters => {
            let spared = (fault == Fault::LoseQuorum).then_some(leader);
            for (index, node) in nodes.masters.iter_mut().enumerate() {
                if Some(index) != spared {
                    node.kill()?;
                }
            }
            pause().await;
            for node in &mut nodes.masters {
                node.start()?;
            }
            Ok("all".to_owned())
        }
        Fault::RollMasters => {
            for index in 0..nodes.masters.len() {
                nodes.masters[index].signal(Signal::TERM)?;
                nodes.masters[index].wait_for_exit(SHUTDOWN_TIMEOUT).await?;
                nodes.masters[index].start()?;
                nodes.wait_for_leader(SETTLE_TIMEOUT).await?;
                nodes.wait_for_agents(SETTLE_TIMEOUT).await?;
            }
            Ok("all".to_owned())
        }
        // With fewer than three masters, losing a disk loses the quorum.
        Fault::ReplaceMembers if masters < 3 => Ok("none".to_owned()),
        Fault::ReplaceMembers => {
            for index in 0..nodes.masters.len() {
                let old_id = nodes
                    .wait_for_voter_other_than(index, None, SETTLE_TIMEOUT)
                    .await?;
                nodes.masters[index].kill()?;
                nodes.wipe(index)?;
                nodes.masters[index].start()?;
                nodes
                    .wait_for_voter_other_than(index, Some(old_id), SETTLE_TIMEOUT)
                    .await?;
                nodes.wait_for_agents(SETTLE_TIMEOUT).await?;
            }
            Ok("all".to_owned())
        }
        Fault::FillDisk => {
            let node = &mut nodes.masters[leader];
            let filler = node.work_dir.join("filler");
            fill_disk(&filler).context("filling the disk")?;
            pause().await;
            std::fs::remove_file(&filler)?;
            // The master may have exited with an error, or may not have needed any space meanwhile.
            node.start()?;
            Ok(node.name.clone())
        }
        Fault::KillAgent => {
            let node = &mut nodes.agents[agent];
            node.kill()?;
            pause().await;
            node.start()?;
            Ok(node.name.clone())
        }
        Fault::PauseAgent => {
            let node = &mut nodes.agents[agent];
            node.signal(Signal::STOP)?;
            pause().await;
            node.signal(Signal::CONT)?;
            Ok(node.name.clone())
        }
    }
}

/// Writes to `path` until the file system is full.
fn fill_disk(path: &std::path::Path) -> Result<()> {
    let mut file = File::create(path)?;
    let mut size = 1 << 20;
    while size > 0 {
        match file.write(&vec![0; size]) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => size /= 2,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
