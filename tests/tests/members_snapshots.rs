//! Tests recovery from a corrupt record store and snapshot transfer to a lagging master. An
//! interrupted transfer must leave no partial state.

use anyhow::{Result, ensure};
use std::path::PathBuf;
use tepui_scheduler_api::state::{Expect, State};
use tepui_tests::{
    cluster::wait_for,
    http,
    masters::MultiMasterCluster,
    storage_files::{corrupt_file, largest_file, peak_memory, record_store_dirs},
};

fn run<F: Future<Output = Result<()>>>(future: F) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?
        .block_on(future)
}

/// Corrupts a block in the middle of an SST file of the record store. The corruption is detected
/// only when that block is read.
fn corrupt_sst_block(masters: &mut MultiMasterCluster, victim: usize) -> Result<()> {
    let long = "x".repeat(900);
    for round in 0..60 {
        masters.set_weight(&format!("{long}-{round}"))?;
    }
    // A graceful shutdown flushes the records, and the next start turns them into an SST file.
    let store_open_message = "opened the Raft store";
    let process = masters.process(victim)?;
    process.signal(rustix::process::Signal::TERM)?;
    let before = masters
        .wait_for_exit(victim)?
        .matches(store_open_message)
        .count();
    masters.start_master(victim)?;
    wait_for(store_open_message, http::DEFAULT_TIMEOUT, || {
        let output = masters.process(victim)?.output();
        Ok((output.matches(store_open_message).count() > before).then_some(()))
    })?;
    masters.kill(victim)?;
    let directories = record_store_dirs(&masters.masters[victim].work_dir)?;
    corrupt_file(&largest_file(&directories[0], "sst")?)
}

#[test]
fn corrupt_block_is_repaired_from_snapshot() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let victim = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    corrupt_sst_block(&mut masters, victim)?;
    masters.start_master(victim)?;
    masters.wait_for_log(victim, "replacing the local state with a snapshot")?;
    // The repaired master forms a quorum with the leader alone.
    masters.wait_for_follower(victim)?;
    masters.kill(third)?;
    masters.set_weight("with-the-repaired")?;
    masters.restart(victim)?;
    masters.set_weight("again")?;
    ensure!(masters.weighted_roles()?.len() == 62);
    Ok(())
}

#[test]
fn single_master_reports_corrupt_store() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    corrupt_sst_block(&mut masters, 0)?;
    masters.start_master(0)?;
    let output = masters.wait_for_exit(0)?;
    let (_, error_text) = output.rsplit_once("cannot be used").unwrap_or_default();
    for part in ["is corrupted", "block checksum mismatch", "from a backup"] {
        ensure!(error_text.contains(part), "{part}: {output}");
    }
    // A second start fails as well, instead of serving incomplete state.
    masters.start_master(0)?;
    masters.wait_for_exit(0)?;
    Ok(())
}

/// Number of 1 MiB variables, for 40 MiB of state.
const VARIABLE_COUNT: usize = 40;

/// Overwrites all variables with values derived from `round`.
fn write_variables(masters: &MultiMasterCluster, round: usize) -> Result<()> {
    run(async {
        let state = State::new(masters.addresses().split(','))?;
        for number in 0..VARIABLE_COUNT {
            let value = vec![u8::try_from((round + number) % 251)?; 1 << 20];
            let _ = state
                .set(format!("large/{number}"), value, Expect::Any)
                .await?;
        }
        Ok(())
    })
}

/// Checks that every variable has the value written in `round`.
fn check_values(masters: &MultiMasterCluster, round: usize) -> Result<()> {
    run(async {
        let state = State::new(masters.addresses().split(','))?;
        for number in 0..VARIABLE_COUNT {
            let value = state.get(format!("large/{number}")).await?;
            let expected = u8::try_from((round + number) % 251)?;
            let actual = value.map(|it| it.value).unwrap_or_default();
            ensure!(actual.len() == 1 << 20 && actual.iter().all(|it| *it == expected));
        }
        Ok(())
    })
}

/// Three masters, one of which is down and so far behind that it needs a snapshot.
struct LaggingCluster {
    masters: MultiMasterCluster,
    leader: usize,
    follower: usize,
    third: usize,
    round: usize,
}

impl LaggingCluster {
    fn start() -> Result<LaggingCluster> {
        let mut masters = MultiMasterCluster::start(3, &["--raft_log_keep=0"])?;
        let leader = masters.wait_for_leader()?;
        let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
        masters.wait_for_follower(follower)?;
        masters.kill(follower)?;
        let mut cluster = LaggingCluster {
            masters,
            leader,
            follower,
            third,
            round: 0,
        };
        cluster.fall_behind()?;
        Ok(cluster)
    }

    /// Writes a new round of values and waits until it has been compacted out of the logs.
    fn fall_behind(&mut self) -> Result<()> {
        self.round += 1;
        write_variables(&self.masters, self.round)?;
        self.leader = self.masters.wait_for_leader()?;
        let last = self.masters.list_members()?["applied"]
            .as_u64()
            .unwrap_or_default();
        wait_for("the logs to be compacted", http::DEFAULT_TIMEOUT, || {
            // Records are flushed some time after an entry, so append another one.
            self.masters.set_weight("tick")?;
            for index in [self.leader, self.third] {
                let list = http::get(self.masters.address(index), "/tepui/v1/masters");
                // Followers redirect to the leader, so the leader's compaction index stands in for
                // both.
                let compacted_index = list.ok().and_then(|it| it["cut"].as_u64());
                if compacted_index.is_some_and(|it| it + 2 < last) {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    fn store_directories(&self) -> Result<Vec<PathBuf>> {
        let directories = record_store_dirs(&self.masters.masters[self.follower].work_dir)?;
        // Skip the files next to them, which name the active directory.
        Ok(directories.into_iter().filter(|it| it.is_dir()).collect())
    }

    fn has_installed_snapshot(&self, before: usize) -> Result<bool> {
        let output = self.masters.process(self.follower)?.output();
        Ok(output
            .matches("installed a snapshot from another master")
            .count()
            > before)
    }

    /// Starts the lagging follower and pauses it in the middle of the snapshot transfer.
    fn pause_during_snapshot(&mut self) -> Result<()> {
        for _ in 0..5 {
            self.masters.start_master(self.follower)?;
            let before = self.masters.process(self.follower)?.output();
            let before = before
                .matches("installed a snapshot from another master")
                .count();
            let old = self.store_directories()?;
            wait_for(
                "the snapshot transfer to start",
                http::DEFAULT_TIMEOUT,
                || {
                    let arriving = self
                        .store_directories()?
                        .into_iter()
                        .any(|it| !old.contains(&it));
                    Ok(arriving.then_some(()))
                },
            )?;
            self.masters.pause(self.follower)?;
            let directories = self.store_directories()?;
            if directories.len() == 2 && !self.has_installed_snapshot(before)? {
                return Ok(());
            }
            // The transfer has already finished; try again.
            self.masters.kill(self.follower)?;
            self.fall_behind()?;
        }
        anyhow::bail!("could not pause the follower during a snapshot transfer")
    }

    /// Checks that the follower has caught up, with all records in a single store directory.
    fn check_caught_up(mut self) -> Result<()> {
        self.masters.wait_for_follower(self.follower)?;
        // The replaced directory is deleted at the next flush.
        wait_for("a single store directory", http::DEFAULT_TIMEOUT, || {
            self.masters.set_weight("tick")?;
            Ok((self.store_directories()?.len() == 1).then_some(()))
        })?;
        self.masters.restart(self.follower)?;
        self.masters.wait_for_follower(self.follower)?;
        let third = self.third;
        if self.masters.masters[third].process.is_some() {
            self.masters.kill(third)?;
        }
        check_values(&self.masters, self.round)
    }
}

/// A stalled snapshot receiver neither grows the sender's memory nor blocks writes. After a crash
/// it restarts the transfer and deletes the partial snapshot.
#[test]
fn snapshot_transfer_restarts_after_receiver_crash() -> Result<()> {
    let mut cluster = LaggingCluster::start()?;
    let sender = cluster.masters.process(cluster.leader)?.id();
    let before = peak_memory(sender)?;
    cluster.pause_during_snapshot()?;
    for round in 0..10 {
        // Send directly to the leader, because the paused master does not respond.
        let body = format!(r#"[{{"role":"amid-{round}","weight":2.0}}]"#);
        let headers = [("Content-Type", "application/json")];
        let address = cluster.masters.address(cluster.leader);
        let response = http::send(address, "PUT", "/weights", &headers, body.as_bytes())?;
        ensure!(
            response.status == 200,
            "{}: {}",
            response.status,
            response.text()
        );
    }
    ensure!(cluster.masters.process(cluster.leader)?.id() == sender);
    let growth = peak_memory(sender)?.saturating_sub(before);
    println!("the sender's memory grew by {} KiB", growth >> 10);
    ensure!(
        growth < 24 << 20,
        "{growth} bytes buffered for a stalled receiver"
    );
    cluster.masters.kill(cluster.follower)?;
    let partial = cluster.store_directories()?;
    ensure!(partial.len() == 2, "{partial:?}");
    cluster.masters.start_master(cluster.follower)?;
    wait_for(
        "the partial snapshot to be deleted",
        http::DEFAULT_TIMEOUT,
        || {
            let remaining = cluster.store_directories()?;
            Ok(
                (!remaining.contains(&partial[1]) || !remaining.contains(&partial[0]))
                    .then_some(()),
            )
        },
    )?;
    cluster.check_caught_up()
}

/// When the sender dies, the receiver deletes the partial snapshot without restarting, and the next
/// leader sends a complete one.
#[test]
fn next_leader_resends_snapshot_after_sender_crash() -> Result<()> {
    let mut cluster = LaggingCluster::start()?;
    cluster.pause_during_snapshot()?;
    let partial = cluster.store_directories()?;
    let dead = cluster.leader;
    cluster.masters.kill(dead)?;
    cluster.masters.resume(cluster.follower)?;
    cluster
        .masters
        .wait_for_log(cluster.follower, "cannot fetch the snapshot")?;
    wait_for(
        "the partial snapshot to be deleted",
        http::DEFAULT_TIMEOUT,
        || {
            let remaining = cluster.store_directories()?;
            Ok((!partial.iter().all(|it| remaining.contains(it))).then_some(()))
        },
    )?;
    // Only the up-to-date master can win the election, and it sends its snapshot.
    cluster.leader = cluster.masters.wait_for_leader()?;
    ensure!(cluster.leader == cluster.third);
    cluster
        .masters
        .wait_for_log(cluster.follower, "installed a snapshot from another master")?;
    cluster.masters.start_master(dead)?;
    cluster.third = dead;
    cluster.check_caught_up()
}
