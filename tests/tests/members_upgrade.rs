//! Tests rolling upgrades. The cluster version can be raised once every voter supports it, and is
//! then required of all masters. The current binary simulates the next release.

use anyhow::{Context, Result, ensure};
use tepui_tests::masters::{MultiMasterCluster, run_master_command};

/// Restarts a master as the simulated next release and waits until it follows.
fn install_next_release(masters: &mut MultiMasterCluster, index: usize) -> Result<()> {
    masters.set_environment(
        index,
        &[("TEPUI_TEST", "1"), ("TEPUI_TEST_CLUSTER_VERSION", "6")],
    );
    masters.restart(index)?;
    masters.wait_for_follower(index)
}

fn assert_upgrade_rejected(masters: &MultiMasterCluster, reason: &str) -> Result<()> {
    let error = run_master_command(&masters.addresses(), &["upgrade", "--to", "6"]);
    let error = error
        .err()
        .context("the upgrade should have been rejected")?
        .to_string();
    ensure!(error.contains(reason), "{error}");
    Ok(())
}

#[test]
fn rolling_upgrade_raises_cluster_version() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.set_weight("before")?;
    assert_upgrade_rejected(&masters, "versions up to 5")?;
    let leader = masters.wait_for_leader()?;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    install_next_release(&mut masters, followers[0])?;
    assert_upgrade_rejected(&masters, "versions up to 5")?;
    install_next_release(&mut masters, followers[1])?;
    // Upgrade the leader last. It is now the only master on the old release.
    assert_upgrade_rejected(&masters, "version")?;
    masters.set_weight("amid")?;
    run_master_command(&masters.addresses(), &["transfer"])?;
    install_next_release(&mut masters, leader)?;
    let stdout = run_master_command(&masters.addresses(), &["upgrade"])?;
    ensure!(stdout.contains("the cluster is at version 6"), "{stdout}");
    // Each new leader term logs an operation that only the new release knows; all masters keep
    // running.
    for round in 0..2 {
        run_master_command(&masters.addresses(), &["transfer"])?;
        masters.set_weight(&format!("after-{round}"))?;
    }
    let current_leader = masters.wait_for_leader()?;

    // A downgraded master exits with the reason and leaves its store untouched.
    let downgraded = (current_leader + 1) % 3;
    masters.set_environment(downgraded, &[("TEPUI_TEST", "1")]);
    masters.restart(downgraded)?;
    let output = masters.wait_for_exit(downgraded)?;
    ensure!(output.contains("newer release"), "{output}");
    ensure!(!output.contains("but the log is intact"), "{output}");
    install_next_release(&mut masters, downgraded)?;
    let third = (current_leader + 2) % 3;
    masters.kill(third)?;
    masters.set_weight("end")?;
    let roles = masters.weighted_roles()?;
    ensure!(
        roles == ["after-0", "after-1", "amid", "before", "end"],
        "{roles:?}"
    );
    Ok(())
}
