//! End-to-end tests of a real `tepui-chronos`, from the `tepui job` CLI to tasks and owner
//! notifications.

mod arrays;
mod dcos;
mod queue;
mod system_calls;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::{Command, Output, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

fn tepui(jobs: &ChronosProcess, cluster: &Cluster, args: &[&str]) -> Result<Output> {
    let mut command = Command::new(binary("tepui"));
    command
        .args(args)
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .env("TEPUI_JOBS", jobs.address.to_string())
        .env("XDG_CONFIG_HOME", cluster.dir());
    command.output().context("tepui")
}

/// Runs a command that must succeed and returns its stdout.
fn stdout_of(jobs: &ChronosProcess, cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = tepui(jobs, cluster, args)?;
    ensure!(output.status.success(), "{args:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn job_cli_manages_jobs_across_scheduler_crash() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let port = free_port()?;
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    let file = cluster.dir().join("jobs.yaml");
    let definitions = "\
- {name: nightly, command: 'echo saved $CHRONOS_JOB_NAME', schedule: 30 2 * * *, scheduleTimeZone: Europe/Rome}
- {name: report, command: 'exit 3', parents: [nightly], retries: 0}
- {name: long, command: sleep 1000, schedule: R0//PT1H}
";
    std::fs::write(&file, definitions)?;
    let file = format!("--file={}", file.display());
    let run = |args: &[&str]| stdout_of(&jobs, &cluster, args);
    let preview = run(&["job", "create", &file, "--dry-run"])?;
    ensure!(preview.contains(" 02:30 +0"), "{preview}");
    run(&["job", "create", &file])?;
    let again = tepui(&jobs, &cluster, &["job", "create", &file])?;
    ensure!(!again.status.success(), "{again:?}");

    let stdout = run(&["job", "run", "nightly", "--wait"])?;
    ensure!(stdout.contains("succeeded"), "{stdout}");
    ensure!(run(&["job", "logs", "nightly"])?.contains("saved nightly"));
    run(&[
        "job",
        "create",
        "greet",
        "--schedule=R0//PT1H",
        "--env=DAY=sunday",
        "--",
        "echo",
    ])?;
    let args = [
        "job",
        "run",
        "greet",
        "--wait",
        "--env",
        "DAY=one day",
        "--",
        "$DAY",
        "again",
    ];
    run(&args)?;
    ensure!(run(&["job", "logs", "greet"])?.contains("one day again"));
    run(&["--yes", "job", "delete", "greet"])?;

    run(&["job", "calendar", "set", "holidays", "12-25", "SUN"])?;
    let daily = [
        "--schedule=0 7 * * *",
        "--zone=UTC",
        "--except=holidays",
        "--",
        "true",
    ];
    run(&[&["job", "create", "daily"][..], &daily].concat())?;
    let calendars = run(&["job", "calendar", "list"])?;
    ensure!(
        calendars.contains("holidays")
            && calendars.contains("daily")
            && calendars.contains("12-25, SUN"),
        "{calendars}"
    );
    let delete_output = tepui(
        &jobs,
        &cluster,
        &["--yes", "job", "calendar", "delete", "holidays"],
    )?;
    ensure!(
        !delete_output.status.success(),
        "the calendar is in use by daily: {delete_output:?}"
    );
    run(&["--yes", "job", "delete", "daily"])?;
    run(&["--yes", "job", "calendar", "delete", "holidays"])?;
    jobs.wait_for_runs("report", &["failed"])?;
    let history = run(&["job", "history", "report"])?;
    ensure!(history.contains("status 3"), "{history}");
    let graph = run(&["job", "graph"])?;
    ensure!(graph.contains("nightly\n└─ report\n"), "{graph}");

    // Kill the scheduler while a task runs; its successor adopts the task.
    run(&["job", "run", "long"])?;
    jobs.wait_for_runs("long", &["running"])?;
    let before = jobs.wait_for_runs("long", &["running"])?;
    drop(jobs);
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    let after = jobs.wait_for_runs("long", &["running"])?;
    ensure!(
        before[0]["attempts"][0]["taskId"] == after[0]["attempts"][0]["taskId"],
        "{before:?} {after:?}"
    );
    let run = |args: &[&str]| stdout_of(&jobs, &cluster, args);
    run(&["job", "kill", "long"])?;
    jobs.wait_for_runs("long", &["killed"])?;

    run(&["job", "disable", "nightly"])?;
    let applied = run(&["job", "apply", &file])?;
    ensure!(applied.matches(": unchanged").count() == 3, "{applied}");
    let edited = definitions.replace("echo saved", "echo stored");
    std::fs::write(cluster.dir().join("jobs.yaml"), edited)?;
    for (args, outcome) in [
        (&["apply", "--dry-run"][..], "nightly: would be updated"),
        (&["create", "--update"], "nightly: updated; disabled"),
    ] {
        let stdout = run(&[&["job"], args, &[&file]].concat())?;
        ensure!(
            stdout.contains(outcome) && stdout.contains("~ command: "),
            "{stdout}"
        );
    }
    let rows: Value = serde_json::from_str(&run(&["job", "list", "--json"])?)?;
    let nightly = rows.as_array().into_iter().flatten();
    let nightly = nightly.clone().find(|it| it["name"] == "nightly");
    ensure!(
        nightly.is_some_and(|it| it["state"] == "disabled"),
        "{rows}"
    );
    let rejected = tepui(&jobs, &cluster, &["--yes", "job", "delete", "nightly"])?;
    ensure!(
        !rejected.status.success(),
        "report depends on nightly: {rejected:?}"
    );
    run(&["--yes", "job", "delete", "nightly", "--children=detach"])?;
    let summary = http::get(jobs.address, "/v1/scheduler/jobs/summary")?;
    ensure!(
        summary["jobs"].as_array().map(Vec::len) == Some(2),
        "{summary}"
    );
    Ok(())
}

/// One job is started by its schedule; another becomes due while no scheduler is running.
#[test]
fn run_due_during_downtime_starts_after_restart() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let port = free_port()?;
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    let start = unix_now()?;
    let job = |name: &str, seconds: u64| json!({ "name": name, "command": "true", "schedule": format!("R1/{}/PT1H", format_timestamp(start + seconds)) });
    let path = "/v1/scheduler/iso8601";
    jobs.request("POST", path, &job("soon", 1))?;
    jobs.request("POST", path, &job("missed", 4))?;
    jobs.wait_for_runs("soon", &["succeeded"])?;
    drop(jobs);
    wait_for("the scheduled time to pass", DEFAULT_TIMEOUT, || {
        Ok((unix_now()? > start + 5).then_some(()))
    })?;
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    jobs.wait_for_runs("missed", &["succeeded"])?;
    let soon = http::get(jobs.address, "/v1/scheduler/job/soon")?;
    ensure!(
        soon["successCount"] == 1 && soon["disabled"] == true,
        "{soon}"
    );
    Ok(())
}

/// The master rejects the whole framework if one of its roles is not permitted.
#[test]
fn rejected_role_blocks_only_its_own_jobs() -> Result<()> {
    let mut cluster = Cluster::start(&["--roles=batch"])?;
    cluster.add_agent(AGENT)?;
    let port = free_port()?;
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    let job = |name: &str, role: &str| json!({ "name": name, "command": "true", "schedule": "R0//PT1H", "role": role });
    let path = "/v1/scheduler/iso8601";
    for (name, role) in [("good", "batch"), ("bad", "secret")] {
        jobs.request("POST", path, &job(name, role))?;
    }
    let start =
        |name: &str| jobs.request("PUT", &format!("/v1/scheduler/job/{name}"), &Value::Null);
    start("bad")?;
    wait_for(
        "the run to report the rejected role",
        DEFAULT_TIMEOUT,
        || {
            let runs = http::get(jobs.address, "/v1/scheduler/job/bad/runs")?;
            let waits_for = &runs[0]["waitsFor"];
            let reason = waits_for["reason"].as_str().unwrap_or_default();
            Ok((waits_for["kind"] == "role" && reason.contains("'secret'")).then_some(()))
        },
    )?;
    start("good")?;
    jobs.wait_for_runs("good", &["succeeded"])?;
    // The next leader subscribes with all roles at once.
    drop(jobs);
    let jobs = ChronosProcess::start(&cluster, port, &[])?;
    jobs.request("PUT", "/v1/scheduler/job/good", &Value::Null)?;
    jobs.wait_for_runs("good", &["succeeded", "succeeded"])?;
    jobs.wait_for_runs("bad", &["waiting"])?;
    Ok(())
}

/// Returns the seconds since the Unix epoch.
fn unix_now() -> Result<u64> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    Ok(now.as_secs())
}

/// Formats a Unix time as ISO 8601 in UTC, using `date`.
fn format_timestamp(seconds: u64) -> String {
    let at = format!("--date=@{seconds}");
    let output = Command::new("date")
        .args(["-u", &at, "+%Y-%m-%dT%H:%M:%SZ"])
        .output();
    let output = output.map(|it| String::from_utf8_lossy(&it.stdout).trim().to_owned());
    output.unwrap_or_default()
}

/// Starts an SMTP server that accepts every message. Returns its port and the received messages.
fn mail_server() -> Result<(u16, Receiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let (sender, mails) = channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(mail) = receive_mail(client) {
                // The test may have ended.
                let _ = sender.send(mail);
            }
        }
    });
    Ok((port, mails))
}

fn receive_mail(client: TcpStream) -> Result<String> {
    let mut lines = BufReader::new(client.try_clone()?).lines();
    let mut client = client;
    let mut mail = String::new();
    client.write_all(b"220 here\r\n")?;
    while let Some(line) = lines.next() {
        let line = line?;
        let reply = match line.split(' ').next().unwrap_or_default() {
            "DATA" => {
                client.write_all(b"354 go on\r\n")?;
                for line in lines.by_ref() {
                    match line? {
                        end if end == "." => break,
                        line => mail.push_str(&format!("{line}\n")),
                    }
                }
                "250 taken"
            }
            "QUIT" => {
                client.write_all(b"221 bye\r\n")?;
                break;
            }
            _ => "250 fine",
        };
        client.write_all(format!("{reply}\r\n").as_bytes())?;
    }
    Ok(mail)
}

/// Starts a webhook server. Returns its port and the received JSON bodies.
fn webhook_server() -> Result<(u16, Receiver<Value>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let (sender, bodies) = channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(body) = receive_json_body(client) {
                // The test may have ended.
                let _ = sender.send(body);
            }
        }
    });
    Ok((port, bodies))
}

fn receive_json_body(mut client: TcpStream) -> Result<Value> {
    let mut reader = BufReader::new(client.try_clone()?);
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let line = line.trim().to_ascii_lowercase();
        if let Some(text) = line.strip_prefix("content-length:") {
            length = text.trim().parse()?;
        }
        if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    Ok(serde_json::from_slice(&body)?)
}

#[test]
fn owners_are_notified_of_failed_runs() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let ((mail, mails), (web, bodies), (chat, chat_messages)) =
        (mail_server()?, webhook_server()?, webhook_server()?);
    let flags = [
        format!("--mail_server=127.0.0.1:{mail}"),
        "--mail_from=chronos@example.org".to_owned(),
        format!("--http_notification_url=http://127.0.0.1:{web}/"),
        format!("--slack_url=http://127.0.0.1:{chat}/secret"),
        "--cluster_name=blue".to_owned(),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let jobs = ChronosProcess::start(&cluster, free_port()?, &flags)?;
    let job = json!({
        "name": "backup", "command": "echo no disk >&2; exit 7", "retries": 0,
        "owner": "ann@example.org, bob@example.org",
    });
    jobs.request("POST", "/v1/scheduler/iso8601", &job)?;

    let timeout = Duration::from_secs(30);
    let subject = "[blue] [Chronos] job 'backup' failed!";
    for owner in ["ann@example.org", "bob@example.org"] {
        let mail = mails.recv_timeout(timeout).context("no mail")?;
        ensure!(mail.contains(&format!("Subject: {subject}")), "{mail}");
        ensure!(mail.contains(&format!("To: {owner}")), "{mail}");
        ensure!(
            mail.contains("Message-ID: <") && mail.contains("MIME-Version: 1.0"),
            "{mail}"
        );
        ensure!(mail.contains("status 7"), "{mail}");
        ensure!(mail.contains("Last output:"), "{mail}");
        ensure!(mail.contains("\nno disk"), "{mail}");
        let body = bodies.recv_timeout(timeout).context("no POST")?;
        ensure!(body["to"] == owner && body["subject"] == subject, "{body}");
        ensure!(body["errorCount"] == "1", "{body}");
    }
    let runs = http::get(jobs.address, "/v1/scheduler/job/backup/runs")?;
    let attempt = &runs[0]["attempts"][0];
    ensure!(attempt["lastLines"] == "no disk", "{runs}");
    let link = attempt["stderr"].as_str().context("no link")?;
    let path = link.strip_prefix(&format!("http://{}", jobs.address));
    let path = path.with_context(|| link.to_owned())?;
    let output = http::send(jobs.address, "GET", path, &[], &[])?.text();
    ensure!(output == "no disk\n", "{link}: {output}");
    // Slack gets a single message, regardless of the number of owners.
    let text = chat_messages
        .recv_timeout(timeout)
        .context("no Slack message")?;
    ensure!(
        text["text"]
            .as_str()
            .is_some_and(|it| it.starts_with(subject)),
        "{text}"
    );
    jobs.request("DELETE", "/v1/scheduler/job/backup", &Value::Null)?;
    let text = chat_messages
        .recv_timeout(timeout)
        .context("no Slack message for the deletion")?;
    ensure!(text.to_string().contains("deleted"), "{text}");
    Ok(())
}

#[test]
fn import_keeps_jobs_enabled_on_only_one_scheduler() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let old = ChronosProcess::start(&cluster, free_port()?, &["--mesos_framework_name=old"])?;
    let new = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let hourly = json!({ "name": "hourly", "command": "true", "schedule": "R/2040-01-01T00:00:00Z/PT1H",
        "successCount": 5, "uris": ["http://a/b"] });
    old.request("POST", "/v1/scheduler/iso8601", &hourly)?;
    let child = json!({ "name": "after", "command": "true", "parents": ["hourly"] });
    old.request("POST", "/v1/scheduler/dependency", &child)?;

    let from = format!("http://{}", old.address);
    let import = |args: &[&str]| -> Result<String> {
        let output = Command::new(binary("tepui-chronos"))
            .args(["import", &from, "--to", &new.address.to_string()])
            .args(args)
            .stdin(Stdio::null())
            .output()?;
        ensure!(output.status.success(), "{args:?}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let disabled = |jobs: &ChronosProcess| -> Result<Vec<Value>> {
        let listed = http::get(jobs.address, "/v1/scheduler/jobs")?;
        let listed = listed.as_array().into_iter().flatten();
        Ok(listed.map(|it| it["disabled"].clone()).collect())
    };
    let plan = import(&[])?;
    ensure!(
        plan.contains("define  hourly") && plan.contains("pass --yes to apply"),
        "{plan}"
    );
    ensure!(disabled(&new)?.is_empty());
    import(&["--yes"])?;
    ensure!(disabled(&new)? == [true, true] && disabled(&old)? == [false, false]);
    let again = import(&["--yes"])?;
    ensure!(again.contains("2 already up to date"), "{again}");
    import(&["--hand-over", "--yes"])?;
    ensure!(disabled(&new)? == [false, false] && disabled(&old)? == [true, true]);
    let imported = http::get(new.address, "/v1/scheduler/job/hourly")?;
    ensure!(imported["successCount"] == 5, "{imported}");
    Ok(())
}
