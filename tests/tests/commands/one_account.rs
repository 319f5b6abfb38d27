//! Tests that a master's address and one account are enough for the CLI.

use super::{AGENT, command};
use anyhow::{Result, ensure};
use serde_json::Value;
use tepui_tests::{
    cluster::{Cluster, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
    marathon::MarathonProcess,
};

#[test]
fn one_account_reaches_schedulers_and_agents() -> Result<()> {
    let files = tempfile::tempdir()?;
    let file = |name: &str, text: &str| {
        let path = files.path().join(name);
        std::fs::write(&path, text).map(|()| path.display().to_string())
    };
    // Only the masters know the operator's password. Their reads are open, as the harness needs.
    let (own, other) = (file("own", "ops right\n")?, file("other", "ops other\n")?);
    let mut cluster = Cluster::start(&[
        &format!("--credentials={own}"),
        "--authenticate_http_readwrite",
        "--operators=ops",
    ])?;
    let agent_accounts = format!("--http_credentials={other}");
    cluster.add_agent(&[AGENT[0], AGENT[1], &agent_accounts])?;
    let flags = [
        &format!("--credentials={other}"),
        "--framework_name=apps",
        "--mesos_authentication_principal=ops",
        &format!(
            "--mesos_authentication_secret_file={}",
            file("secret", "right")?
        ),
    ];
    let master = cluster.master.address.to_string();
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    let tepui = |line: &str| command(&cluster, &format!("--secret_file={own} {line}")).output();
    let stdout_of = |line: &str| {
        let output = tepui(line)?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };

    // A scheduler with another name is found, because it is the only one of its kind.
    wait_for("the gateway", DEFAULT_TIMEOUT, || {
        let gateway = tepui_tests::http::get(cluster.master.address, "/tepui/v1/gateway")?;
        Ok((gateway["services"][0]["available"] == true).then_some(()))
    })?;
    let app = r#"{"id": "/shop/web", "cmd": "echo serving; sleep 1000", "cpus": 0.1, "mem": 32}"#;
    stdout_of(&format!(
        "service apply --wait -f {}",
        file("web.json", app)?
    ))?;
    wait_for("the service's output", DEFAULT_TIMEOUT, || {
        Ok((stdout_of("logs shop/web")? == "serving\n").then_some(()))
    })?;
    let tasks = command(&cluster, "task list")
        .env("COLUMNS", "200")
        .output()?;
    ensure!(String::from_utf8(tasks.stdout)?.contains(" /shop/web"));

    let huge = file("huge.json", r#"{"id": "/huge", "cmd": "true", "cpus": 64}"#)?;
    stdout_of(&format!("service apply -f {huge}"))?;
    wait_for("an alert", DEFAULT_TIMEOUT, || {
        let status = stdout_of("status")?;
        Ok(status.contains("/huge fits on no agent").then_some(()))
    })?;

    // An explicit address is used directly, where this password is wrong.
    let direct = tepui(&format!("service list --services={}", services.address))?;
    ensure!(String::from_utf8(direct.stderr)?.contains("rejected the credentials"));
    let anonymous = command(&cluster, "service scale shop/web 2").output()?;
    let error = String::from_utf8(anonymous.stderr)?;
    ensure!(error.contains("pass --principal"), "{error}");

    // This is more than the agent retains for a reader that is not attached.
    let count = "head -c 70000000 /dev/zero";
    let output = tepui(&format!("run -- {count}"))?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8(output.stderr)?
    );
    ensure!(output.stdout.len() == 70_000_000);

    stdout_of("run -d --name=left -- sleep 1000")?;
    let wait_for_state = |state: &str| {
        wait_for(state, DEFAULT_TIMEOUT, || {
            let rows = stdout_of("framework list --all --json --where=name~left")?;
            let rows: Value = serde_json::from_str(&rows)?;
            Ok((rows[0]["state"] == state).then_some(()))
        })
    };
    wait_for_state("detached")?;
    stdout_of("kill left")?;
    wait_for_state("completed")?;
    let warnings = stdout_of("events --json --where=level!=info")?;
    ensure!(
        !warnings.contains("framework_disconnected") && !warnings.contains("framework_removed"),
        "{warnings}"
    );

    // While the scheduler is disconnected, as in a failover, the gateway waits for it.
    drop(services);
    wait_for("the scheduler to disconnect", DEFAULT_TIMEOUT, || {
        let rows = stdout_of("framework list --where=name=apps")?;
        Ok(rows.contains("disconnected").then_some(()))
    })?;
    let error = String::from_utf8(tepui("service list")?.stderr)?;
    ensure!(
        error.contains("not connected to the leading master"),
        "{error}"
    );
    Ok(())
}
