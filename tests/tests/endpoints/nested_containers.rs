//! Tests the agent's calls on nested and standalone containers.

use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::Path};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response, StreamingResponse},
    scheduler::{TestScheduler, command_task},
};

/// A client of the agent API.
#[derive(Clone)]
struct Client {
    agent: SocketAddr,
    authorization: Option<String>,
}

fn call(kind: &str, id: &Value, mut arguments: Value) -> Value {
    arguments["container_id"] = id.clone();
    json!({ "type": kind, kind.to_lowercase(): arguments })
}

fn child(parent: &Value, name: &str) -> Value {
    json!({ "value": name, "parent": parent })
}

fn shell(command: &str) -> Value {
    json!({ "command": { "value": command } })
}

fn stdin(text: &str) -> Value {
    json!({ "type": "DATA", "data": { "type": "STDIN", "data": BASE64_STANDARD.encode(text) } })
}

impl Client {
    fn of(cluster: &Cluster) -> Client {
        Client {
            agent: cluster.agents[0].address,
            authorization: None,
        }
    }

    fn request(&self, headers: &[(&str, &str)], body: &str) -> Vec<u8> {
        let mut headers = headers.to_vec();
        headers.extend(
            self.authorization
                .as_deref()
                .map(|it| ("Authorization", it)),
        );
        http::request_bytes("POST", "/api/v1", &headers, body.as_bytes())
    }

    fn json_request(&self, call: &Value) -> Vec<u8> {
        self.request(&[("Content-Type", "application/json")], &call.to_string())
    }

    fn send(&self, call: &Value) -> Result<Response> {
        http::exchange(self.agent, &self.json_request(call))?.context("no response")
    }

    fn expect(&self, status: u16, kind: &str, id: &Value, arguments: Value) -> Result<()> {
        let call = call(kind, id, arguments);
        let response = self.send(&call)?;
        ensure!(
            response.status == status,
            "{call}: {} {}",
            response.status,
            response.text()
        );
        Ok(())
    }

    fn wait(&self, id: &Value) -> Result<Value> {
        let answer = self.send(&call("WAIT_CONTAINER", id, json!({})))?.json()?;
        Ok(answer["wait_container"]["exit_status"].clone())
    }

    fn stream(&self, kind: &str, id: &Value, arguments: Value) -> Result<StreamingResponse> {
        let call = call(kind, id, arguments);
        let stream = StreamingResponse::open(self.agent, &self.json_request(&call))?;
        ensure!(stream.status == 200, "{call}: {}", stream.status);
        Ok(stream)
    }

    fn session(&self, id: &Value, arguments: Value) -> Result<StreamingResponse> {
        self.stream("LAUNCH_NESTED_CONTAINER_SESSION", id, arguments)
    }

    /// Sends `ProcessIO` messages on one input connection, and returns the status.
    fn input(&self, id: &Value, messages: &[Value]) -> Result<u16> {
        let first = json!({ "type": "CONTAINER_ID", "container_id": id });
        let rest = messages.iter();
        let rest = rest.map(|it| json!({ "type": "PROCESS_IO", "process_io": it }));
        let mut body = String::new();
        for input in [first].into_iter().chain(rest) {
            let call = json!({ "type": "ATTACH_CONTAINER_INPUT", "attach_container_input": input });
            body += &format!("{}\n{call}", call.to_string().len());
        }
        let headers = [
            ("Content-Type", "application/recordio"),
            ("Message-Content-Type", "application/json"),
        ];
        let response = http::exchange(self.agent, &self.request(&headers, &body))?;
        Ok(response.context("no response")?.status)
    }

    /// Returns the last ID components of the listed containers that have no executor.
    fn list(&self, options: Value) -> Result<Vec<String>> {
        let answer = self.send(&json!({ "type": "GET_CONTAINERS", "get_containers": options }))?;
        let answer = answer.json()?;
        let all = answer["get_containers"]["containers"].as_array();
        let others = all
            .into_iter()
            .flatten()
            .filter(|it| it["executor_id"].is_null());
        let names = others.filter_map(|it| it["container_id"]["value"].as_str());
        Ok(names.map(str::to_owned).collect())
    }
}

/// Reads output until it ends with `suffix`, or to the end of the stream if there is no suffix.
fn read(stream: &mut StreamingResponse, suffix: Option<&str>) -> Result<String> {
    let mut text = String::new();
    while !suffix.is_some_and(|it| text.ends_with(it))
        && let Some(record) = stream.next_record()?
    {
        let record: Value = serde_json::from_slice(&record)?;
        let data = record["data"]["data"].as_str().unwrap_or_default();
        text += &String::from_utf8(BASE64_STANDARD.decode(data)?)?;
    }
    Ok(text)
}

/// Launches a task with extra fields and returns its container ID.
fn launch_task(scheduler: &mut TestScheduler, id: &str, fields: &Value) -> Result<Value> {
    let offer = scheduler.wait_for_offer(|_| true)?;
    let mut task = command_task(id, &offer, 0.1, 64.0, "sleep 1000");
    for (name, value) in fields.as_object().into_iter().flatten() {
        task[name] = value.clone();
    }
    scheduler.launch(&offer, vec![task])?;
    let status = scheduler.wait_for_state(id, "TASK_RUNNING")?;
    Ok(status["container_status"]["container_id"].clone())
}

fn sandbox_of(client: &Client, task: &Value) -> Result<std::path::PathBuf> {
    let mut session = client.session(&child(task, "pwd"), shell("printf %s $MESOS_DIRECTORY"))?;
    Ok(read(&mut session, None)?.into())
}

#[test]
fn commands_run_in_a_task() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&["--containerizers=process"])?;
    let client = Client::of(&cluster);
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "exec")?;
    let task = launch_task(&mut scheduler, "web", &json!({}))?;

    input_outlasts_its_connections(&client, &task)?;
    terminal_is_resized(&client, &task)?;
    session_ends_with_its_connection(&client, &task)?;
    unread_output_is_not_lost(&client, &task)?;
    background_command_writes_files(&client, &task)?;
    last_accept_header_selects_a_stream(&client, &task)?;

    let on_terminal = json!({
        "command": { "value": "read line; echo got $line" },
        "container": { "type": "MESOS", "tty_info": {} },
    });
    let terminal_task = launch_task(&mut scheduler, "terminal", &on_terminal)?;
    let mut output = client.stream("ATTACH_CONTAINER_OUTPUT", &terminal_task, json!({}))?;
    // Empty data means that the client detaches, which must not end the task's input.
    ensure!(client.input(&terminal_task, &[stdin("")])? == 200);
    ensure!(client.input(&terminal_task, &[stdin("x\n")])? == 200);
    ensure!(read(&mut output, None)?.ends_with("got x\r\n"));
    ensure!(client.wait(&terminal_task)? == 0);

    let audit = cluster.agents[0].output();
    for expected in [
        ".cat' of task 'web': sh\"",
        ".cat' of task 'web': exited with status 3",
    ] {
        ensure!(audit.contains(expected), "{expected}: {audit}");
    }
    ensure!(!audit.contains("hunter2"), "{audit}");

    // A task's own container can be signaled and waited for, also after its end.
    let mut session = client.session(&child(&task, "last"), shell("echo up; sleep 1000"))?;
    read(&mut session, Some("up\n"))?;
    client.expect(200, "KILL_CONTAINER", &task, json!({ "signal": 15 }))?;
    scheduler.wait_for_state("web", "TASK_FAILED")?;
    read(&mut session, None)?;
    ensure!(client.wait(&task)? == 15);
    client.expect(
        400,
        "LAUNCH_CONTAINER",
        &child(&task, "late"),
        shell("true"),
    )
}

fn input_outlasts_its_connections(client: &Client, task: &Value) -> Result<()> {
    let id = child(task, "cat");
    let mut arguments = shell("cat; exit 3");
    arguments["command"]["environment"] =
        json!({ "variables": [{ "name": "KEY", "value": "hunter2" }] });
    let mut session = client.session(&id, arguments)?;
    ensure!(client.input(&id, &[])? == 200);
    ensure!(client.input(&id, &[json!({ "type": "DATA" })])? == 400);
    ensure!(client.input(&id, &[stdin("a")])? == 200);
    ensure!(client.input(&id, &[stdin("b"), stdin("")])? == 200);
    ensure!(read(&mut session, None)? == "ab");
    ensure!(client.wait(&id)? == 3 << 8);
    ensure!(client.input(&id, &[stdin("late")])? == 200);
    Ok(())
}

/// mesos-go adds its choice to a default header.
fn last_accept_header_selects_a_stream(client: &Client, task: &Value) -> Result<()> {
    let id = child(task, "two-headers");
    let call = call("LAUNCH_NESTED_CONTAINER_SESSION", &id, shell("echo hi"));
    let headers = [
        ("Content-Type", "application/json"),
        ("Accept", "application/x-protobuf"),
        ("Accept", "application/recordio"),
        ("Message-Accept", "application/json"),
    ];
    let mut stream =
        StreamingResponse::open(client.agent, &client.request(&headers, &call.to_string()))?;
    ensure!(
        stream.header("content-type") == Some("application/recordio"),
        "{}",
        stream.status
    );
    ensure!(read(&mut stream, None)? == "hi\n");
    Ok(())
}

fn terminal_is_resized(client: &Client, task: &Value) -> Result<()> {
    let id = child(task, "tty");
    let size = |rows: u32| json!({ "window_size": { "rows": rows, "columns": 70 } });
    let mut arguments =
        shell("trap 'stty size; exit' WINCH; stty size; while sleep 0.05; do :; done");
    arguments["container"] = json!({ "type": "MESOS", "tty_info": size(20) });
    let mut session = client.session(&id, arguments)?;
    ensure!(read(&mut session, Some("\n"))? == "20 70\r\n");
    let resize =
        json!({ "type": "CONTROL", "control": { "type": "TTY_INFO", "tty_info": size(30) } });
    ensure!(client.input(&id, &[resize])? == 200);
    ensure!(read(&mut session, None)? == "30 70\r\n");
    Ok(())
}

fn session_ends_with_its_connection(client: &Client, task: &Value) -> Result<()> {
    let id = child(task, "lost");
    let mut session = client.session(&id, shell("sleep 1000 & echo $!; wait"))?;
    let pid = read(&mut session, Some("\n"))?;
    let inner = child(&id, "inner");
    client.expect(200, "LAUNCH_CONTAINER", &inner, shell("sleep 1000"))?;
    ensure!(client.list(json!({ "show_nested": true }))?.len() == 2);
    ensure!(client.list(json!({}))?.is_empty());
    drop(session);
    ensure!(client.wait(&id)? == 9 && client.wait(&inner)? == 9);
    let probe = child(task, "probe");
    wait_for("the end of the session's child", DEFAULT_TIMEOUT, || {
        let command = format!("grep -q sleep /proc/{}/cmdline", pid.trim());
        client.expect(200, "LAUNCH_CONTAINER", &probe, shell(&command))?;
        Ok((client.wait(&probe)? != 0).then_some(()))
    })
}

fn unread_output_is_not_lost(client: &Client, task: &Value) -> Result<()> {
    let mut session = client.session(&child(task, "seq"), shell("seq 500000"))?;
    // Other calls are served while nothing reads the session.
    sandbox_of(client, task)?;
    let expected: String = (1..=500_000).map(|it| format!("{it}\n")).collect();
    ensure!(read(&mut session, None)? == expected);
    Ok(())
}

fn background_command_writes_files(client: &Client, task: &Value) -> Result<()> {
    let id = child(task, "job");
    let command = "trap 'echo bye; exit 7' USR1; echo err >&2; while sleep 0.05; do :; done";
    client.expect(200, "LAUNCH_NESTED_CONTAINER", &id, shell(command))?;
    let dir = sandbox_of(client, task)?.join("containers/job");
    wait_for("the command's output", DEFAULT_TIMEOUT, || {
        Ok((std::fs::read(dir.join("stderr"))? == b"err\n").then_some(()))
    })?;
    let mut output = client.stream("ATTACH_CONTAINER_OUTPUT", &id, json!({}))?;
    ensure!(client.input(&id, &[stdin("x")])? == 400);
    client.expect(409, "REMOVE_CONTAINER", &id, json!({}))?;
    client.expect(200, "KILL_CONTAINER", &id, json!({ "signal": 10 }))?;
    ensure!(read(&mut output, None)?.ends_with("bye\n"));
    ensure!(client.wait(&id)? == 7 << 8);
    ensure!(std::fs::read(dir.join("stdout"))? == b"bye\n");
    client.expect(404, "KILL_CONTAINER", &id, json!({}))?;
    client.expect(200, "REMOVE_CONTAINER", &id, json!({}))?;
    ensure!(!dir.exists());
    client.expect(404, "WAIT_CONTAINER", &id, json!({}))
}

#[test]
fn containers_of_their_own_survive_a_restart() -> Result<()> {
    const FLAGS: &[&str] = &["--containerizers=process"];
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(FLAGS)?;
    let client = Client::of(&cluster);
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "exec")?;
    let task = launch_task(&mut scheduler, "web", &json!({}))?;
    let limited = |command: &str| {
        let limit = json!({ "type": "RLMT_NOFILE", "soft": 77, "hard": 77 });
        let mut arguments = shell(command);
        arguments["container"] = json!({ "type": "MESOS", "rlimit_info": { "rlimits": [limit] } });
        arguments
    };
    let (alone, side) = (json!({ "value": "alone" }), child(&task, "side"));
    client.expect(
        200,
        "LAUNCH_CONTAINER",
        &alone,
        shell("echo hi; exec sleep 1000"),
    )?;
    client.expect(200, "LAUNCH_CONTAINER", &side, limited("sleep 1000"))?;
    client.expect(400, "LAUNCH_CONTAINER", &task, shell("true"))?;
    let mut unknown_user = shell("true");
    unknown_user["command"]["user"] = "nobody-at-all".into();
    client.expect(
        400,
        "LAUNCH_CONTAINER",
        &json!({ "value": "bad" }),
        unknown_user,
    )?;
    let id = child(&task, "once");
    let mut session = client.session(&id, limited("ulimit -n; cat; exit 2"))?;
    ensure!(client.input(&id, &[stdin("in"), stdin("")])? == 200);
    ensure!(read(&mut session, None)? == "77\nin");
    ensure!(client.wait(&id)? == 2 << 8);

    cluster.restart_agent(0, FLAGS)?;
    ensure!(client.list(json!({ "show_standalone": true }))? == ["alone"]);
    ensure!(client.list(json!({ "show_nested": true }))? == ["side"]);
    client.expect(202, "LAUNCH_CONTAINER", &alone, shell("true"))?;
    let mut session = client.session(&child(&alone, "cat"), shell("cat stdout"))?;
    ensure!(read(&mut session, None)? == "hi\n");
    client.expect(200, "KILL_CONTAINER", &alone, json!({ "signal": 15 }))?;
    ensure!(client.wait(&alone)? == 15);
    let work_dir = &cluster.agents[0].work_dir;
    ensure!(work_dir.join("containers/alone/stdout").exists());
    client.expect(200, "REMOVE_CONTAINER", &alone, json!({}))?;
    ensure!(!work_dir.join("containers/alone").exists());

    let kill = json!({ "type": "KILL", "kill": { "task_id": { "value": "web" } } });
    scheduler.call_expecting_accepted(kill)?;
    ensure!(client.wait(&side)?.is_number());
    ensure!(work_dir.join("nested").read_dir()?.count() == 0);
    Ok(())
}

/// Returns agent flags under which `dev` may run sessions only as and under the user `nobody`.
fn restricted_flags(dir: &Path) -> Result<[String; 2]> {
    let credentials = dir.join("credentials");
    std::fs::write(&credentials, "dev dev\n")?;
    let rules = json!([{ "principals": { "values": ["dev"] }, "users": { "values": ["nobody"] } }]);
    let acls = json!({
        "permissive": false,
        "run_tasks": [{ "principals": { "type": "ANY" }, "users": { "type": "ANY" } }],
        "launch_nested_container_sessions_as_user": rules,
        "launch_nested_container_sessions_under_parent_with_user": rules,
    });
    Ok([
        format!("--http_credentials={}", credentials.display()),
        format!("--acls={acls}"),
    ])
}

#[test]
fn calls_are_authorized_for_the_real_user() -> Result<()> {
    const SESSION: &str = "LAUNCH_NESTED_CONTAINER_SESSION";
    for script in ["docker.sh", "test-image.sh"] {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
        let output = std::process::Command::new(scripts.join(script)).output()?;
        ensure!(output.status.success(), "{script}: {output:?}");
    }
    let mut cluster = Cluster::start(&[])?;
    // The user `nobody` has to reach its sandboxes.
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(cluster.dir(), mode)?;
    let [credentials, acls] = restricted_flags(cluster.dir())?;
    cluster.add_agent(&["--containerizers=process,docker", &credentials, &acls])?;
    let info = json!({ "user": "nobody", "name": "exec" });
    let mut scheduler = TestScheduler::subscribe(cluster.master.address, info)?;
    let as_root = json!({ "command": { "value": "sleep 1000", "user": "root" } });
    let root_task = launch_task(&mut scheduler, "root", &as_root)?;
    let image = json!({ "container": { "type": "DOCKER", "docker": { "image": "tepui-test:1" } } });
    let docker_task = launch_task(&mut scheduler, "docker", &image)?;
    let task = launch_task(&mut scheduler, "web", &json!({}))?;

    let anonymous = Client::of(&cluster);
    let with_authorization = |value: String| Client {
        authorization: Some(value),
        ..anonymous.clone()
    };
    let dev = with_authorization(format!("Basic {}", BASE64_STANDARD.encode("dev:dev")));
    let id_as = |user: &str| json!({ "command": { "value": "id -un", "user": user } });
    let id = child(&task, "id");
    anonymous.expect(401, SESSION, &id, shell("id -un"))?;
    ensure!(read(&mut dev.session(&id, shell("id -un"))?, None)? == "nobody\n");
    dev.expect(403, SESSION, &id, id_as("root"))?;
    dev.expect(403, SESSION, &child(&root_task, "id"), id_as("nobody"))?;
    // The framework's user is `nobody`, but the image's is root.
    dev.expect(403, SESSION, &child(&docker_task, "id"), shell("id -un"))?;
    for kind in ["LAUNCH", "WAIT", "KILL", "REMOVE"] {
        let arguments = if kind == "LAUNCH" {
            shell("true")
        } else {
            json!({})
        };
        for id in [&id, &json!({ "value": "alone" })] {
            dev.expect(403, &format!("{kind}_CONTAINER"), id, arguments.clone())?;
        }
    }
    dev.expect(403, "ATTACH_CONTAINER_OUTPUT", &task, json!({}))?;
    ensure!(dev.input(&task, &[])? == 403);

    // This executor never subscribes; it only shows its token.
    let offer = scheduler.wait_for_offer(|_| true)?;
    let mut executor_task = command_task("custom", &offer, 0.1, 32.0, "");
    executor_task
        .as_object_mut()
        .context("a task")?
        .remove("command");
    let show_token = "echo $MESOS_EXECUTOR_AUTHENTICATION_TOKEN; sleep 1000";
    executor_task["executor"] =
        json!({ "executor_id": { "value": "e" }, "command": { "value": show_token } });
    scheduler.launch(&offer, vec![executor_task])?;
    let agent_id = offer["agent_id"]["value"].as_str().context("an agent ID")?;
    let run = format!(
        "slaves/{agent_id}/frameworks/{}/executors/e/runs/latest",
        scheduler.framework_id
    );
    let token = wait_for("the executor's token", DEFAULT_TIMEOUT, || {
        let text = std::fs::read_to_string(cluster.agents[0].work_dir.join(&run).join("stdout"))?;
        Ok(text.strip_suffix('\n').map(str::to_owned))
    })?;
    let own = json!({ "value": token.rsplit_once('.').context("a container ID")?.0 });
    let executor = with_authorization(format!("Bearer {token}"));
    let nested = child(&own, "n");
    wait_for("the executor's start", DEFAULT_TIMEOUT, || {
        executor
            .expect(200, "LAUNCH_CONTAINER", &nested, shell("exit 1"))
            .map(Some)
    })?;
    ensure!(executor.wait(&nested)? == 1 << 8);
    executor.expect(403, "LAUNCH_CONTAINER", &nested, id_as("root"))?;
    executor.expect(401, "LAUNCH_CONTAINER", &id, shell("true"))?;
    executor.expect(401, "KILL_CONTAINER", &own, json!({}))?;
    ensure!(executor.send(&json!({ "type": "GET_STATE" }))?.status == 401);
    Ok(())
}
