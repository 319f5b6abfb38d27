//! The command with which the agent's systemd unit stops, with a stand-in for `systemctl`.

use super::*;
use std::fs;
use tepui_test_support::binaries::binary_path;

const UNIT: &str = include_str!("../../../packaging/tepui-agent.service");

/// Runs the unit's `ExecStopPost` on the first host, while systemd is in this state.
fn after_stop(cluster: &NamespaceCluster, state: &str) -> Result<()> {
    let prefix = cluster.dir.path().display();
    let command = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("ExecStopPost=-"));
    let command = command.context("no ExecStopPost")?.replace("$$", "$");
    let script = format!(
        "mkdir -p {prefix}/bin; cd {prefix}/bin; ln -sf {} tepui-agent
         printf '#!/bin/sh\\necho {state}; exit 1' >systemctl; chmod +x systemctl
         export PATH=$PWD:$PATH TEPUI_MASTER={MASTER} TEPUI_IP={} TEPUI_WORK_DIR={}
         TEPUI_CONTAINERIZERS=process {}",
        binary_path("tepui-agent")?.display(),
        cluster.hosts[0].address(),
        cluster.work_dir(0).display(),
        command.replace("@PREFIX@", &prefix.to_string()),
    );
    on_host(cluster, 0, &script).map(drop)
}

#[test]
fn only_a_shutdown_stops_tasks_and_they_have_their_network_to_the_end() -> Result<()> {
    with_cluster(|cluster| {
        let far = serve(cluster, "far", "front", 1)?;
        let task = format!(
            "trap 'sleep 1; {} >farewell; exit' TERM; touch started; sleep 600 & wait",
            ask(&far)
        );
        let run = "run -d --name near --network front --attribute host=0 -- sh -c";
        cluster.tepui(run, &[&task])?;
        let sandbox = eventually(|| in_task(cluster, "near", "test -e started; pwd"))?;
        let address = in_task(cluster, "near", "hostname -i")?;

        cluster.agents[0].kill()?;
        after_stop(cluster, "running")?;
        cluster.agents[0] = cluster.spawn_agent(0, &[])?;
        eventually(|| in_task(cluster, "near", "test ! -e farewell"))?;

        cluster.agents[0].kill()?;
        after_stop(cluster, "stopping")?;
        assert_eq!(
            fs::read_to_string(format!("{sandbox}/farewell"))?.trim(),
            address
        );
        Ok(())
    })
}
