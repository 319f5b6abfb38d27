//! Tests `tepui agent prune-images`.

use super::AGENT;
use anyhow::{Result, ensure};
use serde_json::json;
use std::{fs, process::Command};
use tepui_tests::cluster::{Cluster, binary, prepare_docker};

fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[test]
fn pulled_image_is_removed_unless_it_is_kept() -> Result<()> {
    prepare_docker()?;
    let image = format!("tepui-prune:{}", std::process::id());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/test-image.sh");
    stdout_of(Command::new(script).arg(&image))?;
    let image_id =
        || stdout_of(Command::new("docker").args(["images", "-q", "--no-trunc", &image]));

    let mut cluster = Cluster::start(&[])?;
    let agent = cluster.add_agent(AGENT)?;
    let pulled = json!([{ "reference": image, "id": image_id()? }]);
    let list = cluster.agents[agent].work_dir.join("pulled-images.json");
    fs::write(list, pulled.to_string())?;
    cluster.restart_agent(agent, AGENT)?;

    let prune = |flags: &[&str]| {
        let mut command = Command::new(binary("tepui"));
        command.env("TEPUI_MASTER", cluster.master.address.to_string());
        stdout_of(command.args(["agent", "prune-images", "S0"]).args(flags))
    };
    prune(&["--keep", &image])?;
    ensure!(!image_id()?.is_empty(), "the kept image was removed");
    prune(&[])?;
    ensure!(image_id()?.is_empty(), "the unused image is still there");
    Ok(())
}
