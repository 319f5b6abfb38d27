//! Tests of exec and attach sessions. Most run the same cases in a process and a Docker task.

use crate::common::{TestEnv, WAIT_TIMEOUT, eventually, is_running, read, shim_path};
use std::time::Duration;
use tepui_containerizer::{
    ContainerSpec, ContainerizerError, ContainerizerKind, Exit, Session, SessionInput,
    SessionOutput, SessionRequest, WindowSize,
};
use tepui_model::wire;

const KINDS: [ContainerizerKind; 2] = [ContainerizerKind::Process, ContainerizerKind::Docker];

/// A session, and the output that it has delivered so far.
struct Client {
    session: Session,
    stdout: Vec<u8>,
    stderr: String,
}

impl Client {
    fn new(session: Result<Session, ContainerizerError>) -> Client {
        Client {
            session: session.expect("a session"),
            stdout: Vec::new(),
            stderr: String::new(),
        }
    }

    async fn exec(env: &TestEnv, spec: &ContainerSpec, request: SessionRequest) -> Client {
        Client::new(
            env.containerizer
                .exec_session(&spec.container_id, request)
                .await,
        )
    }

    async fn attach(env: &TestEnv, spec: &ContainerSpec, from_start: bool) -> Client {
        Client::new(
            env.containerizer
                .attach(&spec.container_id, from_start)
                .await,
        )
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    async fn send(&self, input: SessionInput) {
        self.session.input.send(input).await.expect("send input");
    }

    async fn write(&self, text: &'static str) {
        self.send(SessionInput::Stdin(text.into())).await;
    }

    async fn receive(&mut self) -> Option<Exit> {
        match tokio::time::timeout(WAIT_TIMEOUT, self.session.output.recv()).await {
            Ok(Some(SessionOutput::Stdout(data))) => self.stdout.extend_from_slice(&data),
            Ok(Some(SessionOutput::Stderr(data))) => self.stderr += &String::from_utf8_lossy(&data),
            Ok(Some(SessionOutput::Exited(exit))) => return Some(exit),
            other => panic!("{other:?} after {:?} and {:?}", self.text(), self.stderr),
        }
        None
    }

    async fn expect(&mut self, text: &str) {
        while !self.text().contains(text) {
            let exit = self.receive().await;
            assert_eq!(
                exit,
                None,
                "no {text:?} in {:?}: {}",
                self.text(),
                self.stderr
            );
        }
    }

    /// Waits for the end, and returns the exit code as a shell reports it.
    async fn finish(&mut self) -> i32 {
        loop {
            match self.receive().await {
                Some(Exit::Code(code)) => return code,
                Some(Exit::Signal(signal)) => return 128 + signal,
                Some(Exit::Unknown) => panic!("unknown exit status"),
                None => {}
            }
        }
    }
}

fn shell(line: &str) -> SessionRequest {
    let command = wire::CommandInfo {
        value: Some(line.into()),
        ..Default::default()
    };
    SessionRequest { command, tty: None }
}

fn environment(name: &str, value: &str) -> Option<wire::Environment> {
    let variables = vec![wire::environment::Variable {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    }];
    Some(wire::Environment { variables })
}

fn resize(rows: u16, columns: u16) -> SessionInput {
    SessionInput::Resize(WindowSize { rows, columns })
}

/// Returns a duration for `sleep` that identifies one process on this host.
fn marker(kind: ContainerizerKind, number: u32) -> String {
    format!("7{}{number:02}{}", kind as u8, std::process::id())
}

async fn idle_task(kind: ContainerizerKind) -> (TestEnv, ContainerSpec) {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(kind, "idle", "exec sleep 1000");
    spec.command.environment = environment("MINE", "a b");
    env.launch(&spec).await;
    (env, spec)
}

#[tokio::test]
async fn exec_has_the_environment_of_its_task_after_a_restart() {
    for kind in KINDS {
        let (mut env, spec) = idle_task(kind).await;
        env.restart().await;
        let ids = [spec.container_id.clone()];
        env.containerizer.recover(&ids).await.expect("recover");
        let mut request = shell("echo $FROM_AGENT $MINE $EXTRA; echo oops >&2; exit 3");
        request.command.environment = environment("EXTRA", "c");
        let mut client = Client::exec(&env, &spec, request).await;
        assert_eq!(client.finish().await, 3, "{kind:?}");
        assert_eq!(
            (&*client.text(), &*client.stderr),
            ("yes a b c\n", "oops\n")
        );

        for (program, code) in [("no-such-program", 127), ("/no/such", 127), ("/etc", 126)] {
            let mut request = shell(program);
            request.command.shell = Some(false);
            let mut client = Client::exec(&env, &spec, request).await;
            assert_eq!(client.finish().await, code, "{kind:?} {program}");
            assert!((client.text() + &client.stderr).contains(program));
        }
    }
}

#[tokio::test]
async fn exec_copies_binary_data_and_signals_overtake_it() {
    for kind in KINDS {
        let (env, spec) = idle_task(kind).await;
        let data: Vec<u8> = (0..3_000_000_u32).map(|it| (it % 251) as u8).collect();
        let mut client = Client::exec(&env, &spec, shell("cat /dev/stdin")).await;
        let input = client.session.input.clone();
        let write = async {
            for chunk in data.chunks(50_000) {
                let sent = input.send(SessionInput::Stdin(chunk.to_vec().into()));
                sent.await.expect("send");
            }
            input.send(SessionInput::CloseStdin).await.expect("close");
        };
        assert_eq!(tokio::join!(client.finish(), write).0, 0);
        assert!(
            client.stdout == data,
            "{kind:?}: {} bytes",
            client.stdout.len()
        );

        // The command reads nothing, so its input fills up.
        let mut client = Client::exec(&env, &spec, shell("exec sleep 1000")).await;
        let chunk = SessionInput::Stdin(data.into());
        let send = || tokio::time::timeout(Duration::ZERO, client.send(chunk.clone()));
        while send().await.is_ok() {}
        client.send(SessionInput::Signal(libc::SIGTERM)).await;
        assert_eq!(client.finish().await, 143, "{kind:?}");
    }
}

#[tokio::test]
async fn exec_terminal_has_job_control_and_is_resized() {
    for kind in KINDS {
        let (env, spec) = idle_task(kind).await;
        let mut request = shell("exec sh -i");
        request.tty = Some(WindowSize {
            rows: 24,
            columns: 99,
        });
        let mut client = Client::exec(&env, &spec, request).await;
        client.write("stty size; echo $TERM\r").await;
        client.expect("24 99\r\nxterm\r\n").await;
        client.send(resize(30, 70)).await;
        client
            .write("until stty size | grep '3. 70'; do sleep 0.01; done\r")
            .await;
        client.expect("30 70\r\n").await;
        let marker = marker(kind, 1);
        client
            .send(SessionInput::Stdin(format!("sleep {marker}\r").into()))
            .await;
        eventually("the job runs", || is_running(&marker)).await;
        client.write("\x03").await;
        eventually("Ctrl-C ends the job", || !is_running(&marker)).await;
        client.write("echo code $?; exit 4\r").await;
        assert_eq!(client.finish().await, 4, "{kind:?}");
        assert!(client.text().contains("code 130"), "{}", client.text());

        let mut request = shell("wc -c");
        request.tty = Some(WindowSize::default());
        let mut client = Client::exec(&env, &spec, request).await;
        client.write("no newline").await;
        client.send(SessionInput::CloseStdin).await;
        assert_eq!(client.finish().await, 0, "{kind:?}");
        assert!(client.text().ends_with("10\r\n"), "{}", client.text());
    }
}

#[tokio::test]
async fn only_a_dropped_exec_loses_its_background_processes() {
    for kind in KINDS {
        let (mut env, spec) = idle_task(kind).await;
        let [kept, daemon, child, early] = [2, 3, 4, 5].map(|it| marker(kind, it));
        let line = format!("sleep {kept} > /dev/null 2>&1 &");
        assert_eq!(
            Client::exec(&env, &spec, shell(&line)).await.finish().await,
            0
        );

        drop(Client::exec(&env, &spec, shell(&format!("sleep {early}"))).await);
        let line = format!("(setsid sleep {daemon} &); sleep {child} & wait");
        let client = Client::exec(&env, &spec, shell(&line)).await;
        eventually("both run", || is_running(&daemon) && is_running(&child)).await;
        drop(client);
        let are_gone = || ![&daemon, &child, &early].iter().any(|it| is_running(it));
        eventually("the dropped sessions are killed", are_gone).await;
        assert!(is_running(&kept), "{kind:?}");

        let mut client = Client::exec(&env, &spec, shell("echo up; sleep 1000")).await;
        client.expect("up").await;
        env.containerizer
            .destroy(&spec.container_id)
            .await
            .expect("destroy");
        env.wait_exited().await;
        assert_eq!(client.finish().await, 137, "{kind:?}");
        assert!(!is_running(&kept));
        let late = env
            .containerizer
            .exec_session(&spec.container_id, shell("true"));
        assert!(matches!(late.await, Err(ContainerizerError::NotRunning(_))));
    }
}

#[tokio::test]
async fn background_process_does_not_hold_an_exec_open() {
    let (env, spec) = idle_task(ContainerizerKind::Process).await;
    let mut client = Client::exec(&env, &spec, shell("sleep 1000 & pwd")).await;
    assert_eq!(client.finish().await, 0);
    assert_eq!(client.text().trim_end(), spec.sandbox.to_string_lossy());
}

#[tokio::test]
async fn recovery_kills_the_docker_execs_of_the_previous_agent() {
    let (mut env, spec) = idle_task(ContainerizerKind::Docker).await;
    let marker = marker(spec.kind, 6);
    let _client = Client::exec(&env, &spec, shell(&format!("sleep {marker}; true"))).await;
    eventually("the exec runs", || is_running(&marker)).await;
    env.restart().await;
    let ids = [spec.container_id.clone()];
    env.containerizer.recover(&ids).await.expect("recover");
    eventually("the exec is killed", || !is_running(&marker)).await;
}

#[tokio::test]
async fn exec_as_another_user_does_not_trust_the_task() {
    let mut env = TestEnv::new().await;
    let mut spec = env.spec(ContainerizerKind::Process, "user", "exec sleep 1000");
    spec.user = Some("nobody".into());
    spec.command.environment = environment("MINE", "set");
    let pid = env.launch(&spec).await.pid;
    let line = "id -un; echo \"[$MINE]\"; readlink /proc/self/ns/pid; \
                cd /sys/fs/cgroup; cd memory 2>/dev/null; grep -qx $$ cgroup.procs && wc -l <cgroup.procs";
    let namespace = std::fs::read_link(format!("/proc/{pid}/ns/pid")).expect("namespace");
    for (user, expected) in [(None, "nobody\n[set]\n"), (Some("root"), "root\n[]\n")] {
        let mut request = shell(line);
        request.command.user = user.map(Into::into);
        let mut client = Client::exec(&env, &spec, request).await;
        assert_eq!(client.finish().await, 0);
        let (text, expected) = (client.text(), format!("{expected}{}", namespace.display()));
        // The task's cgroup has few processes.
        let count = text
            .strip_prefix(&expected)
            .and_then(|it| it.trim().parse::<u32>().ok());
        assert!(count.is_some_and(|it| it < 5), "{text}");
    }

    // This task covers a directory of the host with its own files.
    let mut spec = env.spec(ContainerizerKind::Process, "mounts", "exec sleep 1000");
    spec.user = Some("nobody".into());
    let [source, target] = ["source", "target"].map(|it| env.work_dir.path().join(it));
    for dir in [&source, &target] {
        std::fs::create_dir(dir).expect("create");
    }
    spec.volumes = vec![(source, target.to_string_lossy().into_owned(), false)];
    env.launch(&spec).await;
    for (user, reason) in [
        ("root", "the task's own user"),
        ("no-such-user", "does not exist"),
    ] {
        let mut request = shell("true");
        request.command.user = Some(user.into());
        let refused = env.containerizer.exec_session(&spec.container_id, request);
        let error = refused.await.expect_err("refused").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn attach_delivers_input_and_its_end_after_a_restart() {
    for kind in KINDS {
        let mut env = TestEnv::new().await;
        let mut spec = env.spec(kind, "stdin", "echo first; cat; echo last >&2; exit 5");
        spec.open_stdin = true;
        env.launch(&spec).await;
        env.restart().await;
        let ids = [spec.container_id.clone()];
        env.containerizer.recover(&ids).await.expect("recover");
        let mut all = Client::attach(&env, &spec, true).await;
        all.expect("first\n").await;
        // A client that leaves loses no input, and does not end it for the others.
        Client::attach(&env, &spec, false)
            .await
            .write("one\n")
            .await;
        all.expect("one\n").await;
        let mut late = Client::attach(&env, &spec, false).await;
        late.write("two\n").await;
        late.send(SessionInput::CloseStdin).await;
        assert_eq!(
            (all.finish().await, late.finish().await),
            (5, 5),
            "{kind:?}"
        );
        assert_eq!(
            (&*all.text(), &*all.stderr),
            ("first\none\ntwo\n", "last\n")
        );
        assert_eq!(late.text(), "two\n");
        assert_eq!(Client::attach(&env, &spec, true).await.finish().await, 5);
    }
}

#[tokio::test]
async fn attach_controls_the_terminal_of_a_task() {
    let line = "trap 'exit 6' USR1; read line; echo got $line; \
                while :; do stty size 2>&1 | grep '30 70'; sleep 0.05; done";
    for (kind, open_stdin) in KINDS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut env = TestEnv::new().await;
        let mut spec = env.spec(kind, "tty", line);
        spec.open_stdin = open_stdin;
        spec.container.get_or_insert_default().tty_info = Some(wire::TtyInfo::default());
        env.launch(&spec).await;
        let mut client = Client::attach(&env, &spec, true).await;
        client.write("it\r").await;
        client.expect("it\r\ngot it\r\n").await;
        client.send(resize(30, 70)).await;
        client.expect("30 70\r\n").await;
        client.send(SessionInput::Signal(libc::SIGUSR1)).await;
        assert_eq!(client.finish().await, 6, "{kind:?}");
        let is_plain_log = kind == ContainerizerKind::Process && !open_stdin;
        assert_eq!(
            read(spec.sandbox.join("stdout")).contains('\r'),
            !is_plain_log
        );
    }
}

#[tokio::test]
async fn task_without_input_is_followed_and_signaled() {
    for kind in KINDS {
        let mut env = TestEnv::new().await;
        let spec = env.spec(
            kind,
            "plain",
            "trap 'exit 7' HUP; echo up; sleep 1000 & wait",
        );
        env.launch(&spec).await;
        let mut client = Client::attach(&env, &spec, true).await;
        let reason = client.session.no_input_reason.clone().unwrap_or_default();
        assert!(reason.contains("tepui.stdin=true"), "{reason}");
        assert!(
            client
                .session
                .input
                .send(SessionInput::CloseStdin)
                .await
                .is_err()
        );
        client.expect("up").await;
        let signal = |number| env.containerizer.signal(&spec.container_id, number);
        assert!(signal(-1).await.is_err());
        signal(libc::SIGHUP).await.expect("signal");
        assert_eq!(client.finish().await, 7, "{kind:?}");
    }
}

#[tokio::test]
async fn attach_holds_back_log_rotation() {
    let mut env = TestEnv::with_config(|it| (it.logs.bytes, it.logs.rotated) = (64 << 10, 1)).await;
    let line = "read go; head -c 3000000 /dev/zero";
    let mut spec = env.spec(ContainerizerKind::Process, "rotation", line);
    spec.open_stdin = true;
    env.launch(&spec).await;
    let mut client = Client::attach(&env, &spec, true).await;
    client.write("\n").await;
    assert_eq!(client.finish().await, 0);
    assert_eq!((client.stdout.len(), &*client.stderr), (3_000_000, ""));
}

#[tokio::test]
async fn pause_ends_successfully_on_sigterm() {
    let mut env = TestEnv::new().await;
    let line = format!("exec {} pause", shim_path().display());
    let spec = env.spec(ContainerizerKind::Process, "pause", &line);
    let pid = env.launch(&spec).await.pid;
    let is_waiting = || {
        read(format!("/proc/{pid}/syscall")).starts_with(&format!("{} ", libc::SYS_rt_sigtimedwait))
    };
    eventually("it waits for a signal", is_waiting).await;
    env.containerizer
        .kill(&spec.container_id, None)
        .await
        .expect("kill");
    assert_eq!(env.wait_exited().await.exit, Exit::Code(0));
}

#[tokio::test]
async fn command_that_runs_out_of_memory_does_not_end_its_task() {
    for kind in KINDS {
        let mut env = TestEnv::new().await;
        let mut spec = env.spec(kind, "small", "exec sleep 1000");
        spec.amounts.mem = 32.0;
        env.launch(&spec).await;
        for _ in 0..2 {
            let hog = shell("x=x; while true; do x=$x$x; done");
            assert_eq!(Client::exec(&env, &spec, hog).await.finish().await, 137);
            // The agent checks for earlier kills when it watches the task again.
            let mut later = Client::exec(&env, &spec, shell("sleep 1.5")).await;
            assert_eq!(later.finish().await, 0, "{kind:?}");
            env.restart().await;
            let ids = [spec.container_id.clone()];
            env.containerizer.recover(&ids).await.expect("recover");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let mut last = Client::exec(&env, &spec, shell("true")).await;
        assert_eq!(last.finish().await, 0, "{kind:?}");
        let killed = env
            .containerizer
            .kill(&spec.container_id, Some(Duration::ZERO))
            .await;
        killed.expect("kill");
        assert_eq!(env.wait_exited().await.limitation, None, "{kind:?}");
    }
}

#[tokio::test]
async fn task_that_runs_out_of_memory_after_a_session_still_ends() {
    let mut env = TestEnv::new().await;
    let hog = "x=x; while true; do x=$x$x; done";
    let command = format!(
        "until [ -e go ]; do sleep 0.1; done; while true; do sh -c '{hog}'; sleep 0.5; done"
    );
    let mut spec = env.spec(ContainerizerKind::Process, "late", &command);
    spec.amounts.mem = 32.0;
    env.launch(&spec).await;
    assert_eq!(
        Client::exec(&env, &spec, shell(hog)).await.finish().await,
        137
    );
    std::fs::write(spec.sandbox.join("go"), "").expect("write");
    let termination = env.wait_exited().await;
    assert!(termination.message.contains("32MB"), "{termination:?}");
}

#[tokio::test]
async fn task_and_its_sessions_see_their_own_cgroup() {
    let mut env = TestEnv::new().await;
    // As Dask reads the limit, and as programs do that look up their cgroup first.
    let limits = "cd /sys/fs/cgroup; own=$(grep -E '^(0:|[0-9]+:memory):' /proc/self/cgroup | sort | tail -1 | cut -d: -f3); \
                  cat memory.max .$own/memory.max memory/memory.limit_in_bytes memory$own/memory.limit_in_bytes 2>/dev/null";
    let mut spec = env.spec(
        ContainerizerKind::Process,
        "view",
        &format!("{limits}; exec sleep 1000"),
    );
    spec.amounts.mem = 400.0;
    env.launch(&spec).await;
    let expected = format!("{}\n", 400 << 20).repeat(2);
    eventually("the task has read its limit", || {
        read(spec.sandbox.join("stdout")) == expected
    })
    .await;
    let mut session = Client::exec(&env, &spec, shell(limits)).await;
    session.finish().await;
    assert_eq!(session.text(), expected);
}
