//! One command turns preemption on, and a victim finishes the requests that it is serving.

use super::*;
use std::process::Command;
use tepui_tests::cluster::binary;

fn run(web: &WebCluster, args: &[&str]) -> Result<String> {
    let master = format!("--master={}", web.cluster.addresses());
    let output = Command::new(binary("tepui"))
        .arg(master)
        .args(args)
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn victim_is_drained_at_the_balancer_before_it_is_killed() -> Result<()> {
    let web = WebCluster::start()?;
    let balancer = BalancerProcess::spawn(&web.cluster, host_address(3), &["--name=edge"])?;
    web.deploy("first", 1, json!([]))?;
    web.wait_for_deployment(1)?;
    let is_balanced = |it: &Value| it["services"][0]["balancers"] == json!(["edge"]);
    let table = wait_for_table(&web.cluster, "/web", is_balanced)?;
    let victim = table["tasks"][0]["id"].as_str().context("no task")?;
    let mut held = wait_for("a response", DEFAULT_TIMEOUT, || {
        let response = StreamingResponse::open(balancer.http, &request("GET", VHOST, "/hold"))?;
        Ok(Some(response).filter(|it| it.status == 200))
    })?;
    let held_address = held.header("x-address").context("X-Address")?.parse()?;

    ensure!(run(&web, &["preemption", "show"])?.contains("preemption is off"));
    let settings = run(
        &web,
        &["preemption", "set", "--by-priority=*", "--grace=1s"],
    )?;
    ensure!(
        settings.contains("command") && settings.contains(" 1 s"),
        "{settings}"
    );
    // Each instance needs all CPUs of one of the two agents.
    let urgent = json!({"id": "/urgent", "cmd": "sleep 1000", "cpus": 8, "mem": 32, "instances": 2,
        "portDefinitions": [], "priority": 1});
    web.marathons[0].request("POST", "/v2/apps", &urgent)?;
    wait_for_states(&web.cluster, "/web", &["draining"])?;
    let leader = web.cluster.address(web.cluster.wait_for_leader()?);
    let claims = http::get(leader, "/tepui/v1/claims")?;
    let is_freed = |it: &Value| it["kind"] == "freed" && it["workload"] == "/urgent";
    ensure!(list(&claims, "claims").iter().any(is_freed), "{claims}");

    // The task may be stopped as soon as it has released the request, before it answers this.
    let _ = http::get(held_address, "/release");
    let mut body = Vec::new();
    while let Some(chunk) = held.next_chunk()? {
        body.extend(chunk);
    }
    ensure!(body == b"heldreleased", "the held request was cut off");
    web.marathons[0].wait_for_app("/urgent", 2)?;
    wait_for("the events of both sides", DEFAULT_TIMEOUT, || {
        let events = run(&web, &["--json", "events"])?;
        let requester = format!("/urgent in role * preempts task {victim}");
        ensure!(events.contains(&requester), "{events}");
        ensure!(events.contains("is preempted for /urgent"), "{events}");
        Ok(Some(()))
    })?;
    ensure!(run(&web, &["preemption", "remove", "*"])?.contains("preemption is off"));
    Ok(())
}
