//! Integration tests of the agent binary, with real sockets and processes, against a fake master.

mod support;

use serde_json::json;
use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};
use support::{AgentProcess, FRAMEWORK_ID, FakeMaster, TIMEOUT, TestTask};
use tepui_agent_machine::model::{
    Resources,
    task::is_terminal,
    wire::{
        self, TaskState,
        task_status::{Reason, Source},
    },
};
use tepui_protocol::link::{self, agent_message, master_message};
use tepui_test_support::process::Signal;

/// Polls until a condition holds, for changes that no message announces.
async fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(
            start.elapsed() < TIMEOUT,
            "timed out waiting for: {description}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn executor_pid(status: &wire::TaskStatus) -> u32 {
    let container = status
        .container_status
        .as_ref()
        .expect("a container status");
    container.executor_pid.expect("a pid")
}

fn is_alive(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}/exe")).exists()
}

/// Mounts a file system of 24 MB.
fn mount_tmpfs(dir: &Path) {
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=24m", "tmpfs"])
        .arg(dir)
        .status();
    assert!(
        mounted.is_ok_and(|status| status.success()),
        "this test mounts a tmpfs: run it as root"
    );
}

/// The delay doubles with each attempt, and jitter shortens it by up to half.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_agent_backs_off_exponentially() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let _agent = AgentProcess::start(dir.path(), &master);
    let mut rejected_at = Vec::new();
    for _ in 0..7 {
        let register = |it| matches!(it, agent_message::Kind::Register(_)).then_some(());
        master.wait_for_message("registration", register).await;
        rejected_at.push(Instant::now());
        master.reject("not here").await;
    }
    // The delays are 100, 100, 200, 400, 800 and 1600 ms, or at least half of that.
    let elapsed = rejected_at[6] - rejected_at[0];
    assert!(elapsed >= Duration::from_millis(1_500), "{elapsed:?}");
    // The agent still registers once the master accepts it.
    master.accept_registration().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_task_appears_in_the_endpoints() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let agent = AgentProcess::start(dir.path(), &master);
    let register = master.accept_registration().await;
    assert_eq!(register.agent_id, "");
    assert!(register.capabilities.iter().any(|it| it == "MULTI_ROLE"));

    master
        .launch(TestTask::new("t", "echo hello; echo oops >&2; sleep 1000"))
        .await;
    let starting = master.next_update("t").await;
    assert_eq!(starting.state(), TaskState::TaskStarting);
    let running = master.next_update("t").await;
    assert_eq!(running.state(), TaskState::TaskRunning);
    assert_eq!(running.source(), Source::Executor);
    assert_eq!(running.executor_id.as_ref().unwrap().value, "t");
    let container = running.container_status.as_ref().unwrap();
    assert_eq!(
        container.container_id.as_ref().unwrap().value,
        "container-t"
    );
    let address = container.network_infos[0].ip_addresses[0]
        .ip_address
        .as_deref();
    assert_eq!(address, Some("127.0.0.1"));
    assert!(is_alive(executor_pid(&running)));

    let state = agent.get("/slave(1)/state");
    assert_eq!(state["id"], "agent-S0");
    let executor = &state["frameworks"][0]["executors"][0];
    assert_eq!(executor["tasks"][0]["state"], "TASK_RUNNING");
    assert_eq!(state["unreserved_resources_allocated"]["cpus"], 0.1);
    let directory = executor["directory"].as_str().unwrap().to_owned();
    eventually("its output in the sandbox", || {
        let read = agent.get(&format!("/files/read?path={directory}/stdout&offset=0"));
        read["data"] == "hello\n"
    })
    .await;
    let latest = format!("/frameworks/{FRAMEWORK_ID}/executors/t/runs/latest");
    assert_eq!(
        agent.get(&format!("/files/read?path={latest}/stderr&offset=0"))["data"],
        "oops\n"
    );
    let statistics = agent.get("/monitor/statistics");
    assert_eq!(statistics[0]["source"], "t");
    assert_eq!(statistics[0]["statistics"]["cpus_soft_limit"], 0.1);
    assert_eq!(agent.get("/containers")[0]["container_id"], "container-t");
    let tasks = agent.call(r#"{"type":"GET_TASKS"}"#);
    assert_eq!(
        tasks["get_tasks"]["launched_tasks"][0]["task_id"]["value"],
        "t"
    );
    assert_eq!(tasks["get_tasks"]["queued_tasks"], json!([]));
    let list_call = json!({"type": "LIST_FILES", "list_files": {"path": directory}});
    assert_eq!(
        agent.call(&list_call.to_string())["list_files"]["file_infos"]
            .as_array()
            .unwrap()
            .len(),
        2
    );

    master.kill("t").await;
    let killed = master.wait_for_state("t", TaskState::TaskKilled).await;
    assert!(killed.reason.is_none() && killed.source() == Source::Executor);
    eventually("the task is completed", || {
        let tasks = agent.call(r#"{"type":"GET_TASKS"}"#);
        tasks["get_tasks"]["completed_tasks"][0]["state"] == "TASK_KILLED"
    })
    .await;
    let metrics = agent.get("/metrics/snapshot");
    assert_eq!(metrics["slave/tasks_killed"], 1.0);
    assert_eq!(metrics["slave/registered"], 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_statuses_use_the_mesos_messages() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let _agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    for (id, command, state, message) in [
        (
            "zero",
            "true",
            TaskState::TaskFinished,
            "Command exited with status 0",
        ),
        (
            "three",
            "exit 3",
            TaskState::TaskFailed,
            "Command exited with status 3",
        ),
        (
            "signal",
            "kill -9 $$",
            TaskState::TaskFailed,
            "Command terminated with signal Killed",
        ),
    ] {
        master.launch(TestTask::new(id, command)).await;
        let status = master.wait_for_state(id, state).await;
        assert_eq!(status.message(), message);
        assert_eq!(status.reason, None);
    }
    master
        .launch(TestTask {
            edit: |info| {
                let uri = wire::command_info::Uri {
                    value: "file:///nowhere/at/all".into(),
                    ..Default::default()
                };
                info.command.as_mut().unwrap().uris.push(uri);
            },
            ..TestTask::new("uri", "true")
        })
        .await;
    let status = master.next_update("uri").await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert_eq!(status.source(), Source::Agent);
    assert_eq!(status.reason(), Reason::ContainerLaunchFailed);
    assert!(
        status.message().contains("/nowhere/at/all"),
        "{}",
        status.message()
    );
    assert!(status.executor_id.is_some() && status.container_status.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_survive_an_agent_crash() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let mut agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    let trigger_file = dir.path().join("go");
    let wait_command = format!(
        "while [ ! -e {} ]; do sleep 0.05; done; exit 7",
        trigger_file.display()
    );
    master.launch(TestTask::new("stays", "sleep 1000")).await;
    master.launch(TestTask::new("ends", &wait_command)).await;
    let surviving_pid = executor_pid(&master.wait_for_state("stays", TaskState::TaskRunning).await);
    let exiting_pid = executor_pid(&master.wait_for_state("ends", TaskState::TaskRunning).await);
    agent.crash();

    std::fs::write(&trigger_file, "").unwrap();
    eventually("the task ends without an agent", || !is_alive(exiting_pid)).await;
    assert!(is_alive(surviving_pid));
    let _agent = AgentProcess::start(dir.path(), &master);
    let register = master.accept_registration().await;
    assert_eq!(register.agent_id, "agent-S0");
    let states: Vec<(String, i32)> = register
        .tasks
        .iter()
        .map(|it| (it.task_id.clone(), it.state))
        .collect();
    assert_eq!(
        states,
        [
            ("ends".to_owned(), TaskState::TaskFailed as i32),
            ("stays".to_owned(), TaskState::TaskRunning as i32)
        ]
    );
    // Earlier updates may be resent, if the crash came before their acknowledgements.
    let ended = master.wait_for_state("ends", TaskState::TaskFailed).await;
    assert_eq!(ended.message(), "Command exited with status 7");
    assert!(
        is_alive(surviving_pid),
        "the task's process survived the restart"
    );
    master.kill("stays").await;
    master.wait_for_state("stays", TaskState::TaskKilled).await;
    eventually("the process is gone", || !is_alive(surviving_pid)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_checkpoint_never_costs_a_task() {
    let dir = tempfile::tempdir().unwrap();
    let meta = dir.path().join("meta");
    let log = meta.join("checkpoint.log");
    let mut master = FakeMaster::start().await;
    let mut first = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    // It ends at a frame boundary, so it looks intact.
    let before_launch = std::fs::read(&log).unwrap();
    master.launch(TestTask::new("t", "sleep 1000")).await;
    let pid = executor_pid(&master.wait_for_state("t", TaskState::TaskRunning).await);
    first.crash();

    std::fs::write(&log, &before_launch).unwrap();
    let mut repaired = AgentProcess::start(dir.path(), &master);
    assert_eq!(master.accept_registration().await.tasks.len(), 1);
    repaired.crash();

    std::fs::write(&log, &before_launch).unwrap();
    std::fs::remove_file(meta.join("checkpoint.mirror")).unwrap();
    for _ in 0..2 {
        let error = AgentProcess::refusal(dir.path(), &master);
        assert!(error.contains("running container container-t"), "{error}");
        assert!(is_alive(pid));
    }

    // The remedy in the message.
    std::fs::rename(&meta, dir.path().join("damaged")).unwrap();
    let _new = AgentProcess::start(dir.path(), &master);
    assert_eq!(master.accept_registration().await.agent_id, "");
    eventually("the orphan is killed", || !is_alive(pid)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_pressure_frees_old_sandboxes_and_then_stops_only_the_hog() {
    let dir = tempfile::tempdir().unwrap();
    mount_tmpfs(dir.path());
    let mut master = FakeMaster::start().await;
    let flags = ["--disk_watch_interval=1days", "--gc_disk_headroom=0"];
    let agent = AgentProcess::start_with(dir.path(), &master, &flags);
    master.accept_registration().await;
    let metric = |name: &str| agent.get("/metrics/snapshot")[name].as_f64().unwrap();
    let with_request = |id, command| TestTask {
        edit: |task| {
            let resources = Resources::parse("cpus:0.1;mem:64;disk:1", "*");
            task.resources = resources.unwrap().to_wire();
        },
        ..TestTask::new(id, command)
    };
    master
        .launch(with_request("old", "head -c 8M /dev/zero >data"))
        .await;
    master.wait_for_state("old", TaskState::TaskFinished).await;
    let write = "head -c 8M /dev/zero >data; sleep 1000";
    master.launch(with_request("hog", write)).await;
    master.wait_for_state("hog", TaskState::TaskRunning).await;
    master.launch(with_request("modest", "sleep 1000")).await;
    let pid = executor_pid(
        &master
            .wait_for_state("modest", TaskState::TaskRunning)
            .await,
    );
    assert_eq!(metric("tepui/disk_pressure"), 0.0);

    // Leaves 1 MB free, as soon as the tasks' files are complete.
    let fill = async |name: &str, used_mb: u64| {
        let free = || {
            rustix::fs::statvfs(dir.path())
                .map(|it| it.f_bavail * it.f_frsize)
                .unwrap()
        };
        eventually("the files are written", || free() < (24 - used_mb) << 20).await;
        std::fs::write(dir.path().join(name), vec![1; free() as usize - (1 << 20)]).unwrap();
    };
    fill("first", 17).await;
    eventually("the old sandbox is deleted", || {
        metric("gc/path_removals_succeeded") == 1.0
    })
    .await;
    assert_eq!(metric("tepui/tasks_evicted"), 0.0);

    fill("second", 0).await;
    let failed = master.wait_for_state("hog", TaskState::TaskFailed).await;
    assert_eq!(failed.reason(), Reason::ContainerLimitationDisk);
    assert!(failed.message().contains("disk pressure"), "{failed:?}");
    eventually("the hog's sandbox is deleted", || {
        metric("gc/path_removals_succeeded") == 2.0
    })
    .await;

    // No task is to blame for this.
    fill("third", 0).await;
    eventually("pressure", || metric("tepui/disk_pressure") == 1.0).await;
    std::fs::remove_file(dir.path().join("third")).unwrap();
    eventually("no pressure", || metric("tepui/disk_pressure") == 0.0).await;
    assert!(is_alive(pid) && metric("tepui/tasks_evicted") == 1.0);
    drop(agent);
    let _ = Command::new("umount").arg("-l").arg(dir.path()).status();
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_starts_on_a_full_disk_and_evicts_a_task_without_a_request() {
    let dir = tempfile::tempdir().unwrap();
    mount_tmpfs(dir.path());
    let mut remount = Command::new("mount");
    let remount = remount.args(["-o", "remount,size=128m"]).arg(dir.path());
    assert!(remount.status().unwrap().success());
    let mut master = FakeMaster::start().await;
    let mut agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    let reserve =
        |agent: &AgentProcess| agent.get("/metrics/snapshot")["tepui/disk_reserve_bytes"].as_f64();
    eventually("the reserve", || {
        reserve(&agent) == Some(f64::from(8 << 20))
    })
    .await;
    let go = dir.path().join("go");
    let command = format!(
        "until [ -e {} ]; do sleep 0.1; done; cat /dev/zero >data; sleep 1000",
        go.display()
    );
    // The files in a tmpfs count as memory.
    let hog = TestTask {
        edit: |task| task.resources = Resources::parse("cpus:0.1;mem:256", "*").unwrap().to_wire(),
        ..TestTask::new("hog", &command)
    };
    master.launch(hog).await;
    master.wait_for_state("hog", TaskState::TaskRunning).await;

    agent.crash();
    std::fs::write(&go, "").unwrap();
    let is_full = || rustix::fs::statvfs(dir.path()).unwrap().f_bavail == 0;
    eventually("the disk is full", is_full).await;
    let agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    let failed = master.wait_for_state("hog", TaskState::TaskFailed).await;
    assert!(
        failed.message().contains("its disk request is 0 MB"),
        "{failed:?}"
    );
    eventually("the sandbox is deleted and the reserve is back", || {
        !is_full() && reserve(&agent) == Some(f64::from(8 << 20))
    })
    .await;
    drop(agent);
    let _ = Command::new("umount").arg("-l").arg(dir.path()).status();
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_are_resent_until_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let mut agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    master.launch(TestTask::new("t", "true")).await;
    let first = master.next_update_unacknowledged("t").await;
    agent.crash();
    let _agent = AgentProcess::start(dir.path(), &master);
    let register = master.accept_registration().await;
    assert_eq!(Some(&register.tasks[0].update_uuid), first.uuid.as_ref());
    let resent = master.next_update_unacknowledged("t").await;
    assert_eq!(resent.uuid, first.uuid);
    assert_eq!(resent.timestamp, first.timestamp);
    master.acknowledge(&resent).await;
    master.wait_for_state("t", TaskState::TaskFinished).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_keeps_tasks_and_sigusr1_kills_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let mut agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    master.launch(TestTask::new("t", "sleep 1000")).await;
    let pid = executor_pid(&master.wait_for_state("t", TaskState::TaskRunning).await);
    assert_eq!(agent.signal(Signal::TERM), Some(0));
    assert!(is_alive(pid));

    let mut agent = AgentProcess::start(dir.path(), &master);
    let register = master.accept_registration().await;
    assert_eq!(register.tasks.len(), 1);
    eventually("the agent is registered", || {
        agent.get("/metrics/snapshot")["slave/registered"] == 1.0
    })
    .await;
    assert_eq!(agent.signal(Signal::USR1), Some(0));
    let unregistered = |it| matches!(it, agent_message::Kind::Unregister(_)).then_some(());
    master
        .wait_for_message("unregistration", unregistered)
        .await;
    assert!(!is_alive(pid));
    let _agent = AgentProcess::start(dir.path(), &master);
    assert_eq!(
        master.accept_registration().await.agent_id,
        "",
        "registers as a new agent"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_from_a_deposed_leader_are_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let _agent = AgentProcess::start(dir.path(), &master);
    master.term = 5;
    master.accept_registration().await;
    master.launch(TestTask::new("t", "sleep 1000")).await;
    master.wait_for_state("t", TaskState::TaskRunning).await;
    master.term = 4;
    master.kill("t").await;
    let rejection = master
        .wait_for_message("fence rejection", |it| match it {
            agent_message::Kind::FenceRefused(it) => it.seen,
            _ => None,
        })
        .await;
    assert_eq!(rejection.term, 5);
    master.term = 5;
    master
        .send(master_message::Kind::KillUnknown(link::KillUnknown {
            framework_id: FRAMEWORK_ID.into(),
            task_id: "t".into(),
        }))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_rejects_tasks_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    mount_tmpfs(dir.path());
    let mut master = FakeMaster::start().await;
    let agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    master.launch(TestTask::new("before", "sleep 1000")).await;
    master
        .wait_for_state("before", TaskState::TaskRunning)
        .await;

    let filler = dir.path().join("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while std::io::Write::write_all(&mut file, &[1; 4096]).is_ok() {}
    drop(file);
    // The log can still grow to the end of its last block, so the first few tasks may succeed.
    let mut ids = (0..100).map(|it| format!("refused-{it}"));
    let rejected = loop {
        let id = ids.next().expect("one of the tasks is rejected");
        master.launch(TestTask::new(&id, "true")).await;
        let mut status = master.next_update(&id).await;
        while !is_terminal(status.state()) {
            status = master.next_update(&id).await;
        }
        if status.state() != TaskState::TaskFinished {
            break status;
        }
    };
    assert_eq!(rejected.source(), Source::Agent);
    assert!(
        matches!(
            rejected.state(),
            TaskState::TaskLost | TaskState::TaskFailed
        ),
        "{rejected:?}"
    );
    let message = rejected.message().to_lowercase();
    assert!(
        message.contains("disk") || message.contains("space"),
        "{message}"
    );
    assert_eq!(agent.request("GET", "/health", &[], "").0, 200);

    std::fs::remove_file(&filler).unwrap();
    let start = Instant::now();
    for attempt in 0.. {
        let id = format!("after-{attempt}");
        master.launch(TestTask::new(&id, "true")).await;
        let status = master.next_update(&id).await;
        if status.state() == TaskState::TaskStarting {
            master.wait_for_state(&id, TaskState::TaskFinished).await;
            break;
        }
        assert!(start.elapsed() < TIMEOUT, "{status:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    master.kill("before").await;
    master.wait_for_state("before", TaskState::TaskKilled).await;
    drop(agent);
    let _ = Command::new("umount").arg("-l").arg(dir.path()).status();
}

#[tokio::test(flavor = "multi_thread")]
async fn http_api_status_codes_match_mesos() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let agent = AgentProcess::start(dir.path(), &master);
    master.accept_registration().await;
    let json = &[("Content-Type", "application/json")][..];
    for (method, path, headers, body, status, text) in [
        ("PUT", "/api/v1", json, "", 405, "POST"),
        ("POST", "/api/v1", &[][..], "{}", 400, "Content-Type"),
        (
            "POST",
            "/api/v1",
            &[("Content-Type", "text/plain")][..],
            "{}",
            415,
            "Content-Type",
        ),
        ("POST", "/api/v1", json, "{", 400, ""),
        ("POST", "/api/v1", json, "{}", 400, "type"),
        ("POST", "/api/v1", json, r#"{"type":"UNKNOWN"}"#, 501, ""),
        (
            "POST",
            "/api/v1",
            json,
            r#"{"type":"READ_FILE"}"#,
            400,
            "read_file",
        ),
        (
            "POST",
            "/api/v1",
            json,
            r#"{"type":"PRUNE_IMAGES"}"#,
            200,
            "",
        ),
        (
            "POST",
            "/api/v1",
            json,
            r#"{"type":"WAIT_CONTAINER","wait_container":{"container_id":{"value":"x"}}}"#,
            404,
            "",
        ),
        (
            "POST",
            "/api/v1",
            &[("Content-Type", "application/recordio")][..],
            "2\n{}",
            400,
            "Message-Content-Type",
        ),
        ("GET", "/api/v1/executor", json, "", 405, "POST"),
        (
            "POST",
            "/api/v1/executor",
            json,
            r#"{"framework_id":{"value":"f"},"executor_id":{"value":"e"},"type":"SUBSCRIBE"}"#,
            400,
            "subscribe",
        ),
        ("GET", "/slave(1)", &[][..], "", 404, ""),
        ("GET", "/nope", &[][..], "", 404, ""),
        (
            "GET",
            "/files/read?path=/etc/passwd&offset=0",
            &[][..],
            "",
            404,
            "",
        ),
        ("GET", "/state.json", &[][..], "", 200, "slave(1)@"),
        ("GET", "//state", &[][..], "", 200, "slave(1)@"),
        (
            "DELETE",
            "/slave%281%29/state/",
            &[][..],
            "",
            200,
            "slave(1)@",
        ),
        (
            "GET",
            "/metrics/snapshot?timeout=x",
            &[][..],
            "",
            400,
            "timeout",
        ),
        (
            "GET",
            "/containers?executor_id=e",
            &[][..],
            "",
            400,
            "framework_id",
        ),
    ] {
        let (actual_status, response) = agent.request(method, path, headers, body);
        assert_eq!(actual_status, status, "{method} {path} {body}: {response}");
        assert!(
            response.contains(text),
            "{method} {path} {body}: {response}"
        );
    }
    for call in [
        "GET_HEALTH",
        "GET_FLAGS",
        "GET_VERSION",
        "GET_LOGGING_LEVEL",
        "GET_STATE",
        "GET_AGENT",
        "GET_CONTAINERS",
        "GET_FRAMEWORKS",
        "GET_EXECUTORS",
        "GET_OPERATIONS",
        "GET_TASKS",
        "GET_RESOURCE_PROVIDERS",
    ] {
        assert_eq!(agent.call(&json!({"type": call}).to_string())["type"], call);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn task_that_listens_on_an_unallocated_port_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = FakeMaster::start().await;
    let flags = [
        "--isolation=network/ports,linux/nnp",
        "--enforce_container_ports",
        "--container_ports_watch_interval=100ms",
    ];
    let _agent = AgentProcess::start_with(dir.path(), &master, &flags);
    master.accept_registration().await;
    // A daemon listens on a port that the kernel chooses, and writes it to a file.
    let listen = |file: &Path| {
        let script = r#"$s = IO::Socket::INET->new(LocalAddr => "127.0.0.1", Listen => 1, LocalPort => 0);
            $| = 1; print $s->sockport; sleep 1000"#;
        let file = file.display();
        format!("(setsid perl -MIO::Socket::INET -e '{script}' > {file} &); sleep 1000")
    };
    let files = ["allowed", "offender"].map(|it| dir.path().join(it));
    let port = |index: usize| std::fs::read_to_string(&files[index]).unwrap_or_default();
    let command = listen(&files[0]);
    let mut allowed = TestTask::new("allowed", &command);
    allowed.edit = |it| {
        let resources = Resources::parse("cpus:0.1;mem:32;ports:[1024-65535]", "*");
        it.resources = resources.unwrap().to_wire();
    };
    master.launch(allowed).await;
    master
        .wait_for_state("allowed", TaskState::TaskRunning)
        .await;
    eventually("the first listener", || !port(0).is_empty()).await;

    master
        .launch(TestTask::new("offender", &listen(&files[1])))
        .await;
    let failed = master
        .wait_for_state("offender", TaskState::TaskFailed)
        .await;
    assert_eq!(failed.reason(), Reason::ContainerLimitation);
    assert_eq!(failed.source(), Source::Agent);
    // The task may have been killed before it wrote the port.
    let expected = format!("listening on unallocated port(s): [{}", port(1));
    assert!(failed.message().contains(&expected), "{failed:?}");
    master.kill("allowed").await;
    master
        .wait_for_state("allowed", TaskState::TaskKilled)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_of_different_users_write_to_a_shared_volume() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    fn use_volume(task: &mut wire::TaskInfo) {
        let text = r#"{"name":"disk","type":"SCALAR","scalar":{"value":5},"shared":{},
            "reservations":[{"type":"STATIC","role":"r"}],
            "disk":{"persistence":{"id":"v"},"volume":{"mode":"RW","container_path":"data"}}}"#;
        let volume = tepui_service::proto::json::decode(text.as_bytes());
        task.resources.push(volume.unwrap());
        task.command.as_mut().unwrap().user = Some(task.name.clone());
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let mut master = FakeMaster::start().await;
    let _agent =
        AgentProcess::start_with(dir.path(), &master, &["--volume_gid_range=[70000-70009]"]);
    master.accept_registration().await;
    let volume = dir.path().join("volumes/roles/r/v");
    tepui_safe_fs::create_shared_dir(&volume).unwrap();
    for user in ["nobody", "daemon"] {
        let mut task = TestTask::new(
            user,
            "umask 007; id -un >> data/log && touch data/$(id -un)",
        );
        task.edit = use_volume;
        master.launch(task).await;
        master.wait_for_state(user, TaskState::TaskFinished).await;
    }
    let log = std::fs::read_to_string(volume.join("log")).unwrap();
    assert_eq!(log, "nobody\ndaemon\n");
    assert_eq!(volume.join("daemon").metadata().unwrap().gid(), 70_000);
    assert_eq!(volume.metadata().unwrap().uid(), 65_534);
}
