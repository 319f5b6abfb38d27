//! What an agent restores for running tasks after other programs have changed its host.

use super::*;

#[test]
fn tasks_return_to_a_bridge_that_was_deleted() -> Result<()> {
    with_cluster(|cluster| {
        let near = serve(cluster, "near", "front", 0)?;
        let far = serve(cluster, "far", "front", 1)?;
        on_host(cluster, 1, "ip link delete tpnet1-br")?;
        eventually(|| on_host(cluster, 1, "ip link show tpnet1-br"))?;
        assert_eq!(eventually(|| in_task(cluster, "near", &ask(&far)))?, near);
        Ok(())
    })
}

#[test]
fn mapped_ports_and_isolation_return_after_a_flush_of_the_firewall() -> Result<()> {
    with_cluster(|cluster| {
        let marathon = MarathonProcess::spawn(cluster.dir.path(), &MASTER.to_string(), 8080, &[])?;
        marathon.wait_for_leader()?;
        let app = json!({
            "id": "/web", "cmd": SERVER, "user": "nobody", "cpus": 0.1, "mem": 32,
            "constraints": [["host", "IS", "0"]],
            "networks": [{"mode": "container", "name": "front"}],
            "container": {"type": "MESOS", "portMappings": [{"containerPort": 80, "hostPort": 0}]},
        });
        marathon.request("POST", "/v2/apps", &app)?;
        let task = marathon.wait_for_app("/web", 1)?["tasks"][0].take();
        let mapped = ask(&format!(
            "{}:{}",
            cluster.hosts[0].address(),
            task["ports"][0]
        ));
        eventually(|| on_host(cluster, 1, &mapped))?;

        let flush = "for table in nat mangle filter; do
                         iptables -w -t $table -F; iptables -w -t $table -X || true
                     done";
        on_host(cluster, 0, flush)?;
        eventually(|| on_host(cluster, 1, &mapped))?;
        eventually(|| {
            on_host(
                cluster,
                0,
                "iptables-save | grep 'FORWARD -j TEPUI-ISOLATE'",
            )
        })?;
        assert_eq!(
            marathon.wait_for_app("/web", 1)?["tasks"][0]["id"],
            task["id"]
        );
        Ok(())
    })
}

#[test]
fn jumps_are_neither_doubled_nor_left_beside_a_rule_that_only_nft_can_show() -> Result<()> {
    require_program("nft", "nftables")?;
    with_cluster(|cluster| {
        serve(cluster, "before", "front", 0)?;
        let foreign = "nft 'insert rule ip filter INPUT ct state established,related accept'
                       nft 'insert rule ip filter FORWARD ct state established,related accept'
                       iptables-save | grep 'is incompatible'";
        eventually(|| on_host(cluster, 0, foreign))?;

        cluster.tepui("network create back --subnet 10.65.0.0/16", &[])?;
        serve(cluster, "after", "back", 0)?;
        let ruleset = on_host(cluster, 0, "nft list ruleset")?;
        for chain in ["TEPUI-ANSWER", "TEPUI-FORWARD"] {
            let jumps = ruleset.matches(&format!("jump {chain}\n")).count();
            assert_eq!(jumps, 1, "{ruleset}");
        }

        clean_up_host(cluster, 0)?;
        let ruleset = on_host(cluster, 0, "nft list ruleset")?;
        assert!(!ruleset.contains("TEPUI"), "{ruleset}");
        assert!(ruleset.contains("ct state"), "{ruleset}");
        Ok(())
    })
}
