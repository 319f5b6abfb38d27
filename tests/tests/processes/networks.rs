//! Process tasks on CNI networks, launched through the Marathon API.

use super::*;
use anyhow::Context;
use serde_json::Value;
use std::net::SocketAddr;
use tepui_tests::{cluster::free_port, cni, marathon::MarathonProcess};

#[test]
fn services_on_cni_networks_report_their_addresses_and_release_them() -> Result<()> {
    cni::run_isolated(|networks| {
        let mut cluster = Cluster::start(&[])?;
        let cni_flags = networks.agent_flags();
        let flags = [AGENT, &cni_flags.each_ref().map(String::as_str)].concat();
        cluster.add_agent(&flags)?;
        let marathon = MarathonProcess::start(&cluster, free_port()?)?;
        // The agent needs no restart.
        networks.define("mesos-bridge", 1)?;
        networks.define("back", 2)?;
        let deploy = |id: &str, network: Value, mapping: Value| -> Result<Value> {
            let app = json!({
                "id": id,
                "cmd": "echo ok >index.html; exec busybox httpd -f -p 8080",
                "cpus": 0.1,
                "mem": 32,
                "networks": [network],
                "container": { "type": "MESOS", "portMappings": [mapping] },
                "healthChecks": [{ "protocol": "MESOS_HTTP", "intervalSeconds": 1, "timeoutSeconds": 5, "delaySeconds": 0 }],
            });
            marathon.request("POST", "/v2/apps", &app)?;
            Ok(marathon.wait_for_app(id, 1)?["tasks"][0].take())
        };
        let bridged = deploy(
            "/bridged",
            json!({ "mode": "container/bridge" }),
            json!({ "containerPort": 8080, "hostPort": 0 }),
        )?;
        let routed = deploy(
            "/routed",
            json!({ "mode": "container", "name": "back" }),
            json!({ "containerPort": 8080 }),
        )?;
        for (task, address) in [(&bridged, "10.88.1.2"), (&routed, "10.88.2.2")] {
            ensure!(task["ipAddresses"][0]["ipAddress"] == address, "{task}");
        }

        cluster.restart_agent(0, &flags)?;
        let host_port = bridged["ports"][0].as_u64().context("a host port")?;
        for address in [format!("127.0.0.1:{host_port}"), "10.88.2.2:8080".into()] {
            let response = http::send(address.parse::<SocketAddr>()?, "GET", "/", &[], &[])?;
            ensure!(response.text() == "ok\n", "{address}: {}", response.text());
        }

        for id in ["bridged", "routed"] {
            marathon.request("DELETE", &format!("/v2/apps/{id}"), &Value::Null)?;
        }
        wait_for("the networks' release", http::DEFAULT_TIMEOUT, || {
            let in_use = networks.in_use(&cluster.agents[0].work_dir)?;
            ensure!(in_use.is_empty(), "{in_use:#?}");
            Ok(Some(()))
        })
    })
}
