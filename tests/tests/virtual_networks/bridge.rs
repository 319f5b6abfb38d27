//! The built-in `mesos-bridge` of agents without a Docker engine.

use super::*;
use serde_json::Value;
use std::fs;
use tepui_tests::cluster::Cluster;

#[test]
fn a_bridged_service_is_reached_only_at_its_mapped_port() -> Result<()> {
    with_cluster(|cluster| {
        on_host(cluster, 0, "ip route add 10.199.0.0/23 dev eth0")?;
        let marathon = MarathonProcess::spawn(cluster.dir.path(), &MASTER.to_string(), 8080, &[])?;
        marathon.wait_for_leader()?;
        let app = json!({
            "id": "/web",
            "cmd": SERVER,
            "user": "nobody",
            "cpus": 0.1,
            "mem": 32,
            "constraints": [["host", "IS", "0"]],
            "networks": [{"mode": "container/bridge"}],
            "container": {"type": "MESOS", "portMappings": [{"containerPort": 80}]},
        });
        marathon.request("POST", "/v2/apps", &app)?;
        let task = marathon.wait_for_app("/web", 1)?["tasks"][0].take();
        let address = "10.199.4.2";
        assert_eq!(task["ipAddresses"][0]["ipAddress"], address);
        let (host, port) = (cluster.hosts[0].address(), &task["ports"][0]);
        let mapped = format!("{host}:{port}");
        assert_eq!(
            eventually(|| on_host(cluster, 1, &ask(&mapped)))?,
            "10.77.0.11"
        );
        on_host(cluster, 0, &ask(&mapped))?;
        on_host(cluster, 0, &ask(&format!("127.0.0.1:{port}")))?;

        let sibling = serve(cluster, "sibling", "mesos-bridge", 0)?;
        assert_eq!(in_task(cluster, "sibling", &ask(address))?, sibling);
        in_task(cluster, "sibling", &ask(&mapped))?;
        let health = format!("busybox wget -qO- http://{MASTER}/health");
        in_task(cluster, "sibling", &health)?;
        let groups = in_task(
            cluster,
            "sibling",
            "cat /proc/sys/net/ipv4/ping_group_range",
        )?;
        assert_eq!(groups, "0\t2147483647");

        let near = serve(cluster, "near", "front", 0)?;
        in_task(cluster, "near", &ask(&mapped))?;
        in_task(cluster, "near", &format!("! {}", ask(address)))?;
        in_task(cluster, "sibling", &format!("! {}", ask(&near)))?;
        on_host(cluster, 1, &format!("ip route add {address} via {host}"))?;
        on_host(cluster, 1, &format!("! {}", ask(address)))?;

        // A restarted agent keeps the subnet, and restores the rules.
        cluster.agents[0].kill()?;
        on_host(cluster, 0, "ip route delete 10.199.0.0/23; iptables -w -F")?;
        cluster.agents[0] = cluster.spawn_agent(0, &[])?;
        eventually(|| on_host(cluster, 1, &ask(&mapped)))?;
        assert_eq!(serve(cluster, "late", "mesos-bridge", 0)?, "10.199.4.4");

        clean_up_host(cluster, 0)
    })
}

#[test]
fn a_failed_join_names_the_packages_and_leaves_no_record() -> Result<()> {
    cni::run_isolated(|_| {
        run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        let mut cluster = Cluster::start(&[])?;
        let flags = [
            "--network_cni_plugins_dir=/run/none",
            "--docker_socket=/run/none",
        ];
        cluster.add_agent(&flags)?;
        let marathon = MarathonProcess::start(&cluster, 8080)?;
        let records = cluster.agents[0].work_dir.join("networks");
        let wait_for_no_record = || {
            eventually(|| {
                let count = fs::read_dir(&records).map_or(0, Iterator::count);
                ensure!(count == 0, "{count} records remain");
                Ok(())
            })
        };
        for (id, network, expected) in [
            (
                "bridged",
                json!({"mode": "container/bridge"}),
                "containernetworking-plugins",
            ),
            (
                "typo",
                json!({"mode": "container", "name": "typo"}),
                "a Docker network",
            ),
        ] {
            let app = json!({
                "id": id, "cmd": "true", "cpus": 0.1, "mem": 32, "backoffSeconds": 600,
                "networks": [network], "container": {"type": "MESOS"},
            });
            marathon.request("POST", "/v2/apps", &app)?;
            eventually(|| {
                let app = marathon.request("GET", &format!("/v2/apps/{id}"), &Value::Null)?;
                let failure = app["app"]["lastTaskFailure"]["message"].to_string();
                ensure!(failure.contains(expected), "{failure}");
                Ok(())
            })?;
            wait_for_no_record()?;
        }

        // What a failed join of 0.2.0 has left.
        fs::create_dir(records.join("old"))?;
        let record = r#"{"attachments":[],"has_pause":true,"addresses":[]}"#;
        fs::write(records.join("old/network.json"), record)?;
        cluster.restart_agent(0, &flags)?;
        wait_for_no_record()
    })
}
