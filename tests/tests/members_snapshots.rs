//! Rows that are damaged, and rows on their way to a master that lags: whatever is interrupted
//! leaves no half of anything.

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

/// Rows in blocks of a table, of which one in the middle is damaged: the disk says so when the
/// block is read and not before.
fn corrupt_sst_block(masters: &mut MultiMasterCluster, victim: usize) -> Result<()> {
    let long = "x".repeat(900);
    for round in 0..60 {
        masters.set_weight(&format!("{long}-{round}"))?;
    }
    // In order, which writes the rows; the next start makes a table of what was written.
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
    // It is as good as before: with it as the only other one.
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
    // Asked again it does not guess either.
    masters.start_master(0)?;
    masters.wait_for_exit(0)?;
    Ok(())
}

/// Rows of 40 MiB.
const VARIABLE_COUNT: usize = 40;

/// Writes the same variables again, with other values.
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

/// Everything is there, as it was written last.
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

/// Three masters, one of which is away and needs all rows.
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

    /// Nothing of what is written here is in the logs when this returns.
    fn fall_behind(&mut self) -> Result<()> {
        self.round += 1;
        write_variables(&self.masters, self.round)?;
        self.leader = self.masters.wait_for_leader()?;
        let last = self.masters.list_members()?["applied"]
            .as_u64()
            .unwrap_or_default();
        wait_for("the logs to be compacted", http::DEFAULT_TIMEOUT, || {
            // An entry and a while: rows are written after entries.
            self.masters.set_weight("tick")?;
            for index in [self.leader, self.third] {
                let list = http::get(self.masters.address(index), "/tepui/v1/masters");
                // Followers send on to the leader, whose word must do for both.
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
        // Files beside them name the folder in use.
        Ok(directories.into_iter().filter(|it| it.is_dir()).collect())
    }

    fn has_installed_snapshot(&self, before: usize) -> Result<bool> {
        let output = self.masters.process(self.follower)?.output();
        Ok(output
            .matches("installed a snapshot from another master")
            .count()
            > before)
    }

    /// Starts the one that is away and returns amid the transfer of the rows: it is stopped.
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
            // Too late.
            self.masters.kill(self.follower)?;
            self.fall_behind()?;
        }
        anyhow::bail!("could not pause the follower during a snapshot transfer")
    }

    /// It follows, with all rows and one folder of them.
    fn check_caught_up(mut self) -> Result<()> {
        self.masters.wait_for_follower(self.follower)?;
        // The folder before a swap goes when rows are next written.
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

/// A receiver that takes nothing costs its sender no memory and nobody's time; killed and started
/// again it begins anew, and nothing of the first attempt is left.
#[test]
fn snapshot_transfer_restarts_after_receiver_crash() -> Result<()> {
    let mut cluster = LaggingCluster::start()?;
    let sender = cluster.masters.process(cluster.leader)?.id();
    let before = peak_memory(sender)?;
    cluster.pause_during_snapshot()?;
    for round in 0..10 {
        // Of the leader alone: the one that is stopped answers nobody.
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

/// The sender dies: what it sent goes with it, without a restart, and the next leader sends all.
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
    // Only who has everything can lead now, and it sends its rows.
    cluster.leader = cluster.masters.wait_for_leader()?;
    ensure!(cluster.leader == cluster.third);
    cluster
        .masters
        .wait_for_log(cluster.follower, "installed a snapshot from another master")?;
    cluster.masters.start_master(dead)?;
    cluster.third = dead;
    cluster.check_caught_up()
}
