//! A short run of the `torture` fault-injection binary, which normally runs for minutes. Each kind
//! of fault is injected once.

use anyhow::{Result, ensure};
use std::process::Command;
use tepui_tests::cluster::binary;

#[test]
fn nothing_is_lost_under_faults() -> Result<()> {
    let output = Command::new(binary("torture"))
        .args(["--seconds=1", "--masters=3", "--agents=2", "--seed=1"])
        .arg("--faults=kill-leader,part-leader,lose-quorum,fill-disk,roll-masters,replace-members,kill-agent")
        .output()?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{stdout}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
