//! A pod of a web server and a sidecar, behind the balancer and in DNS.

use super::*;
use std::path::Path;

const HOST: u8 = 21;
const POD_VHOST: &str = "cart.example.test";

/// The sidecar passes the release to the web server through a volume. It fails when it can remove
/// the file `crash`.
fn pod(release: &str, crash: &Path) -> Value {
    let sidecar = format!(
        "echo $RELEASE > out/new && mv out/new out/release; \
         until rm '{}' 2>/dev/null; do sleep 0.05; done; exit 3",
        crash.display()
    );
    let web = format!(
        "until [ -e in/release ]; do sleep 0.05; done; \
         export RELEASE=$(cat in/release) PORT0=$ENDPOINT_HTTP; {}",
        echo_server_command()
    );
    let container = |name: &str, command: &str, mount_path: &str| {
        json!({
            "name": name,
            "exec": {"command": {"shell": command}},
            "resources": {"cpus": 0.1, "mem": 32},
            "volumeMounts": [{"name": "shared", "mountPath": mount_path}],
        })
    };
    let (mut sidecar, mut web) = (
        container("sidecar", &sidecar, "out"),
        container("web", &web, "in"),
    );
    sidecar["environment"] = json!({"RELEASE": release});
    web["endpoints"] =
        json!([{"name": "http", "hostPort": 0, "labels": {"HAPROXY_VHOST": POD_VHOST}}]);
    web["healthCheck"] = json!({
        "http": {"endpoint": "http"}, "delaySeconds": 0, "intervalSeconds": 4, "timeoutSeconds": 3,
        "maxConsecutiveFailures": 0,
    });
    json!({
        "id": "/shop/cart",
        "labels": {"HAPROXY_GROUP": "external"},
        "scaling": {"kind": "fixed", "instances": 2},
        "scheduling": {"backoff": {"backoff": 0}},
        "volumes": [{"name": "shared"}],
        "containers": [container("init", "true", "unused"), sidecar, web],
    })
}

/// Waits until there is no deployment and both instances are ready. Returns the IDs of their rows.
fn wait_until_stable(
    cluster: &MultiMasterCluster,
    marathon: &MarathonProcess,
) -> Result<Vec<String>> {
    wait_for("the pod", UPGRADE_TIMEOUT, || {
        let status = http::get(marathon.address, "/v2/pods/shop/cart::status")?;
        let deployments = http::get(marathon.address, "/v2/deployments")?;
        let states = column(list(&status, "instances"), "status");
        ensure!(
            states == ["STABLE"; 2] && deployments == json!([]),
            "{status}"
        );
        Ok(Some(()))
    })?;
    let table = wait_for_states(cluster, "/shop/cart", &["ready"; 2])?;
    let ids = column(list(&table, "tasks"), "id");
    Ok(ids.into_iter().map(str::to_owned).collect())
}

#[test]
fn pod_is_upgraded_without_losing_a_request_and_survives_failures() -> Result<()> {
    let mut cluster = MultiMasterCluster::start(1, &[])?;
    cluster.add_host((host_address(HOST), free_port()?).into(), &AGENT_FLAGS)?;
    let dns = DnsProcess::spawn(&cluster, host_address(HOST + 1))?;
    let balancer = BalancerProcess::spawn(&cluster, host_address(HOST + 2), &["--name=edge"])?;
    let start_marathon = || -> Result<MarathonProcess> {
        let (dir, masters) = (cluster.dir(), cluster.addresses());
        let marathon = MarathonProcess::spawn(dir, &masters, free_port()?, &[DRAIN_TIMEOUT_FLAG])?;
        marathon.wait_for_leader().map(|()| marathon)
    };
    let (marathon, crash) = (start_marathon()?, cluster.dir().join("crash"));
    marathon.request("POST", "/v2/pods", &pod("first", &crash))?;
    wait_until_stable(&cluster, &marathon)?;
    let first_answer = || get_vhost(balancer.http, POD_VHOST).map(Some);
    ensure!(wait_for("the first answer", DEFAULT_TIMEOUT, first_answer)?["release"] == "first");
    let is_balanced = |it: &Value| it["services"][0]["balancers"] == json!(["edge"]);
    wait_for_table(&cluster, "/shop/cart", is_balanced)?;
    wait_for_addresses(&dns, "cart.shop.marathon.mesos", &[HOST])?;
    wait_for("both SRV records", DEFAULT_TIMEOUT, || {
        let name = "_http._cart.shop._tcp.marathon.mesos";
        let reply = dig(dns.address, name, "SRV", &[])?;
        ensure!(reply.answer.len() == 2, "{reply:?}");
        Ok(Some(()))
    })?;

    under_load(balancer.http, POD_VHOST, || {
        marathon.request("PUT", "/v2/pods/shop/cart", &pod("second", &crash))?;
        wait_until_stable(&cluster, &marathon).map(drop)
    })?;
    ensure!(get_vhost(balancer.http, POD_VHOST)?["release"] == "second");

    let before = wait_until_stable(&cluster, &marathon)?;
    drop(marathon);
    let marathon = start_marathon()?;
    ensure!(wait_until_stable(&cluster, &marathon)? == before);

    std::fs::write(&crash, "")?;
    let is_relaunched = |id: &&str| id.ends_with(".2");
    wait_for_table(&cluster, "/shop/cart", |it| {
        column(list(it, "tasks"), "id").iter().any(is_relaunched)
    })?;
    let after = wait_until_stable(&cluster, &marathon)?;
    ensure!(
        after.iter().filter(|it| before.contains(it)).count() == 1,
        "{after:?}"
    );
    let status = http::get(marathon.address, "/v2/pods/shop/cart::status")?;
    let failure = status["terminationHistory"].to_string();
    ensure!(
        failure.contains(".sidecar.1") && failure.contains("status 3"),
        "{status}"
    );
    Ok(())
}
