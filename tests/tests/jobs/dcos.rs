//! Tests the HTTP calls of the DC/OS CLI against a follower with accounts. `make test-dcos` runs the
//! CLI itself.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

#[test]
fn dcos_client_logs_in_and_adds_a_job_through_a_follower() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let credentials = dir.path().join("credentials");
    std::fs::write(&credentials, "ops secret\n")?;
    // Only writes need an account.
    let flags = [
        &*format!("--credentials={}", credentials.display()),
        "--authenticate_http_readwrite",
    ];
    let masters = MultiMasterCluster::start(2, &flags)?;
    let leader = masters.wait_for_leader()?;
    let follower = masters.address(1 - leader);
    let _jobs = SchedulerProcess::spawn(
        "tepui-chronos",
        masters.dir(),
        &masters.addresses(),
        free_port()?,
        &[],
    )?;

    let probe = "/pkgpanda/active.buildinfo.full.json";
    let challenge = http::send(follower, "GET", probe, &[], b"")?;
    ensure!(
        challenge.status == 401 && challenge.header("www-authenticate") == Some("acsjwt"),
        "{challenge:?}"
    );
    let log_in = |password: &str| {
        let body = json!({ "uid": "ops", "password": password });
        http::post(follower, "/acs/api/v1/auth/login", &[], &body)
    };
    ensure!(log_in("wrong")?.status == 401);
    let session = log_in("secret")?.json()?;
    let token = format!("token={}", session["token"].as_str().context("a token")?);
    let headers = [("Authorization", token.as_str())];
    let basic = "Basic b3BzOnNlY3JldA==";
    for (authorization, expected) in [(&*token, 200), (basic, 200), (&format!("{token}x"), 401)] {
        let headers = [("Authorization", authorization)];
        let response = http::send(follower, "GET", probe, &headers, b"")?;
        ensure!(response.status == expected, "{authorization}: {response:?}");
        let call = json!({ "type": "GET_HEALTH" });
        let response = http::post(follower, "/mesos/api/v1", &headers, &call)?;
        ensure!(response.status == expected, "{authorization}: {response:?}");
    }

    let id = &masters.list_members()?["cluster_id"];
    ensure!(http::get(follower, "/metadata")?["CLUSTER_ID"] == *id);
    ensure!(http::get(follower, "/mesos/state-summary")?["cluster"] == *id);
    ensure!(http::get(masters.address(leader), "/state-summary")?["cluster"].is_null());
    let hosts = http::get(follower, "/mesos_dns/v1/hosts/leader.mesos")?;
    ensure!(
        hosts[0]["ip"] == http::get(follower, "/mesos/state")?["hostname"],
        "{hosts}"
    );
    let refusal = http::post(follower, "/package/list", &headers, &json!({}))?;
    ensure!(
        refusal.status == 501 && refusal.text().contains("no package manager"),
        "{refusal:?}"
    );

    let path = "/service/metronome/v1/jobs";
    wait_for("the jobs scheduler", DEFAULT_TIMEOUT, || {
        Ok((http::send(follower, "GET", path, &headers, b"")?.status == 200).then_some(()))
    })?;
    let job = json!({ "id": "a", "run": { "cmd": "true", "cpus": 0.1, "mem": 32, "disk": 0 } });
    ensure!(http::post(follower, path, &[], &job)?.status == 401);
    let created = http::post(follower, path, &headers, &job)?;
    ensure!(created.status == 201, "{created:?}");
    let stored = http::send(
        follower,
        "GET",
        "/service/chronos/v1/scheduler/job/a",
        &headers,
        b"",
    )?;
    ensure!(stored.json()?["command"] == "true", "{stored:?}");

    // Wrong passwords in the body count toward the same limit as those in a header.
    let mut statuses = (0..200).map(|number| log_in(&number.to_string()).map(|it| it.status));
    let first_other = statuses.find(|it| !matches!(it, Ok(401)));
    ensure!(first_other.transpose()? == Some(429));
    Ok(())
}
