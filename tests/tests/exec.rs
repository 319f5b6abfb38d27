//! Tests `tepui exec`, `tepui cp` and `tepui run -it`, and the masters' part in them.

use anyhow::{Context, Result, ensure};
use rustix::{
    process::{Pid, Signal, kill_process},
    pty::{self, OpenptFlags},
    termios::{self, LocalModes, Winsize},
};
use serde_json::json;
use std::{
    fs::{self, File},
    io::{Read, Write},
    net::SocketAddr,
    os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, binary, prepare_docker, wait_for},
    http,
    masters::MultiMasterCluster,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const IMAGE: &str = "tepui-test:1";
const RESOURCES: &str = "--resources=cpus:4;mem:2048;disk:4096";

/// The command line client, connected to one master.
#[derive(Clone, Copy)]
struct Cli {
    master: SocketAddr,
    /// A principal whose secret equals its name.
    principal: Option<&'static str>,
}

impl Cli {
    fn command(self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("tepui"));
        command
            .arg(format!("--master={}", self.master))
            .args(arguments);
        if let Some(principal) = self.principal {
            command
                .env("TEPUI_PRINCIPAL", principal)
                .env("TEPUI_SECRET", principal);
        }
        command
    }

    fn spawn(self, arguments: &[&str]) -> Result<Child> {
        let mut command = self.command(arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok(command.spawn()?)
    }

    fn run(self, arguments: &[&str], input: &[u8]) -> Result<Output> {
        let mut child = self.spawn(arguments)?;
        let mut stdin = child.stdin.take().context("stdin")?;
        thread::scope(|scope| {
            // The command need not read its input.
            scope.spawn(move || stdin.write_all(input));
            Ok(child.wait_with_output()?)
        })
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn stdout(self, arguments: &[&str]) -> Result<String> {
        let output = self.run(arguments, b"")?;
        ensure!(output.status.success(), "{arguments:?}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn expect_failure(self, arguments: &[&str], status: i32, message: &str) -> Result<()> {
        let output = self.run(arguments, b"")?;
        let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
        ensure!(
            output.status.code() == Some(status) && has_message,
            "{arguments:?}: {output:?}"
        );
        Ok(())
    }

    /// Starts a shell script in a task whose input is blocked, and waits for its first output.
    fn start_script(self, task: &str, script: &str) -> Result<Child> {
        let mut child = self.spawn(&["exec", "-i", task, "--", "sh", "-c", script])?;
        let mut stdin = child.stdin.take().context("stdin")?;
        thread::spawn(move || stdin.write_all(&vec![0; 32 << 20]));
        child
            .stdout
            .as_mut()
            .context("stdout")?
            .read_exact(&mut [0])?;
        Ok(child)
    }
}

/// A client on a pseudoterminal.
struct Terminal {
    child: Child,
    controller: File,
    device: File,
    screen: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn open(cli: Cli, arguments: &[&str]) -> Result<Terminal> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let controller = File::from(pty::openpt(flags)?);
        pty::unlockpt(&controller)?;
        let no_control = rustix::fs::OFlags::NOCTTY.bits().cast_signed();
        let name = pty::ptsname(&controller, Vec::new())?.into_string()?;
        let device = File::options()
            .read(true)
            .write(true)
            .custom_flags(no_control)
            .open(name)?;
        set_size(&device, 30, 100)?;
        let mut command = cli.command(arguments);
        command
            .stdin(device.try_clone()?)
            .stdout(device.try_clone()?)
            .stderr(device.try_clone()?);
        let screen = Arc::<Mutex<Vec<u8>>>::default();
        let (mut reader, shown) = (controller.try_clone()?, screen.clone());
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = reader.read(&mut buffer) {
                shown.lock().unwrap().extend(&buffer[..length]);
            }
        });
        Ok(Terminal {
            child: command.spawn()?,
            controller,
            device,
            screen,
        })
    }

    /// Types `keys`, then waits until `expected` is shown and clears the screen.
    fn type_and_expect(&mut self, keys: &str, expected: &str) -> Result<()> {
        self.controller.write_all(keys.as_bytes())?;
        wait_for(expected, TIMEOUT, || {
            let mut screen = self.screen.lock().unwrap();
            let text = String::from_utf8_lossy(&screen);
            ensure!(text.contains(expected), "the screen shows {text:?}");
            screen.clear();
            Ok(Some(()))
        })
    }

    /// Waits for the client to exit, and checks that it has restored the terminal.
    fn expect_exit(mut self, expected: i32) -> Result<()> {
        let status = wait_for("the exit", TIMEOUT, || Ok(self.child.try_wait()?))?;
        ensure!(status.code() == Some(expected), "{status}");
        let modes = termios::tcgetattr(&self.device)?.local_modes;
        ensure!(
            modes.contains(LocalModes::ICANON | LocalModes::ECHO),
            "{modes:?}"
        );
        Ok(())
    }
}

fn set_size(terminal: &File, ws_row: u16, ws_col: u16) -> Result<()> {
    let size = Winsize {
        ws_row,
        ws_col,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    Ok(termios::tcsetwinsize(terminal, size)?)
}

fn send_signal(child: &Child, signal: Signal) -> Result<()> {
    Ok(kill_process(Pid::from_child(child), signal)?)
}

/// Waits until a `sleep` with this argument exists on the host, or until none does.
fn wait_for_sleep(argument: &str, exists: bool) -> Result<()> {
    wait_for(&format!("sleep {argument}: {exists}"), TIMEOUT, || {
        let mut processes = procfs::process::all_processes()?.flatten();
        let found = processes.any(|it| it.cmdline().is_ok_and(|it| it == ["sleep", argument]));
        Ok((found == exists).then_some(()))
    })
}

/// Returns an argument for `sleep` that no other test run uses.
fn unique_seconds(case: u32) -> String {
    format!("{}{case}", 1000 + std::process::id())
}

/// More than all buffers on the way, with every byte value.
fn binary_data() -> Vec<u8> {
    (0..6_u32 << 20).map(|it| (it % 257) as u8).collect()
}

fn check_streams(cli: Cli, task: &str) -> Result<()> {
    let script = "cat; echo $A >&2; exit 3";
    let data = binary_data();
    let output = cli.run(
        &["exec", "-i", "-e", "A=b c", task, "--", "sh", "-c", script],
        &data,
    )?;
    ensure!(
        output.stderr == b"b c\n",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    ensure!(output.status.code() == Some(3) && output.stdout == data);
    // Without -i the input is empty.
    let output = cli.run(&["exec", task, "cat"], b"unread")?;
    ensure!(
        output.status.success() && output.stdout.is_empty(),
        "{output:?}"
    );
    ensure!(cli.stdout(&["exec", "-u", "daemon", task, "id", "-u"])? == "1\n");
    cli.expect_failure(&["exec", task, "no-such-program"], 127, "")?;
    cli.expect_failure(&["exec", task, "sh", "-c", "kill -9 $$"], 137, "")?;

    let script = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.05; done";
    let mut child = cli.start_script(task, script)?;
    send_signal(&child, Signal::TERM)?;
    ensure!(child.wait()?.code() == Some(7));

    let seconds = unique_seconds(0);
    let mut child = cli.start_script(task, &format!("sleep {seconds} & echo ready; wait"))?;
    wait_for_sleep(&seconds, true)?;
    child.kill()?;
    child.wait()?;
    wait_for_sleep(&seconds, false)
}

fn check_terminal(cli: Cli, task: &str) -> Result<()> {
    let mut terminal = Terminal::open(cli, &["exec", "-it", "-e", "PS1=ready>", task, "--", "sh"])?;
    terminal.type_and_expect("", "ready>")?;
    terminal.type_and_expect("stty size\r", "30 100")?;
    set_size(&terminal.device, 40, 120)?;
    send_signal(&terminal.child, Signal::WINCH)?;
    let script = "until stty size | grep -q ^40; do sleep 0.05; done; stty size\r";
    terminal.type_and_expect(script, "40 120")?;
    let seconds = unique_seconds(1);
    terminal.type_and_expect(&format!("sleep {seconds}\r"), &seconds)?;
    wait_for_sleep(&seconds, true)?;
    terminal.type_and_expect("\x03", "ready>")?;
    wait_for_sleep(&seconds, false)?;
    cli.stdout(&["exec", task, "sh", "-c", "echo untyped > note"])?;
    terminal.type_and_expect("vi note; exit 5\r", "untyped")?;
    terminal.type_and_expect("xx:wq\r", "")?;
    terminal.expect_exit(5)?;
    ensure!(cli.stdout(&["exec", task, "cat", "note"])? == "typed\n");

    let mut terminal = Terminal::open(cli, &["exec", "-it", task, "cat"])?;
    wait_for("raw mode", TIMEOUT, || {
        let modes = termios::tcgetattr(&terminal.device)?.local_modes;
        Ok((!modes.contains(LocalModes::ICANON)).then_some(()))
    })?;
    terminal.type_and_expect("echoed", "echoed")?;
    send_signal(&terminal.child, Signal::TERM)?;
    terminal.expect_exit(143)
}

fn check_copy(cli: Cli, task: &str) -> Result<()> {
    let temp_dir = tempfile::tempdir()?;
    let local = |name: &str| format!("{}/{name}", temp_dir.path().display());
    let remote = |path: &str| format!("{task}:{path}");
    let data = binary_data();
    fs::create_dir_all(local("tree/sub dir"))?;
    fs::write(local("tree/sub dir/data"), &data)?;
    fs::set_permissions(
        local("tree/sub dir/data"),
        fs::Permissions::from_mode(0o750),
    )?;
    symlink("sub dir/data", local("tree/link"))?;
    fs::write(local("file"), "text")?;
    for (from, to) in [
        (local("tree"), remote("copy")),
        (local("file"), remote("copy")),
        (local("file"), remote("copy/-renamed")),
        (remote("copy"), local("back")),
        (remote("copy/file"), local("back/sub dir")),
        (remote("copy/sub dir/."), local("back")),
    ] {
        cli.stdout(&["cp", &from, &to])?;
    }
    ensure!(fs::read(local("back/link"))? == data && fs::read(local("back/data"))? == data);
    ensure!(fs::symlink_metadata(local("back/link"))?.is_symlink());
    ensure!(fs::metadata(local("back/data"))?.permissions().mode() & 0o777 == 0o750);
    for name in ["back/file", "back/-renamed", "back/sub dir/file"] {
        ensure!(fs::read_to_string(local(name))? == "text");
    }
    let grow =
        "seq 500000 >log; (while [ -e log ]; do echo more; sleep 0.01; done >>log) 2>/dev/null &";
    cli.stdout(&["exec", task, "--", "sh", "-c", grow])?;
    cli.stdout(&["cp", &remote("log"), &local("back")])?;
    cli.stdout(&["exec", task, "--", "rm", "log"])?;
    ensure!(fs::read_to_string(local("back/log"))?.contains("\n500000\n"));
    cli.expect_failure(&["cp", &remote("missing"), &local("missing")], 1, "missing")?;
    ensure!(fs::read_dir(temp_dir.path())?.count() == 3);
    Ok(())
}

fn check_run(cli: Cli, image: &[&str]) -> Result<()> {
    let output = cli.run(
        &[&["run", "-i"], image, &["--", "sh", "-c", "cat; exit 4"]].concat(),
        b"piped",
    )?;
    ensure!(
        output.status.code() == Some(4) && output.stdout == b"piped",
        "{output:?}"
    );
    let arguments = [&["run", "-it", "-e", "PS1=ready>"], image, &["--", "sh"]].concat();
    let mut terminal = Terminal::open(cli, &arguments)?;
    terminal.type_and_expect("", "ready>")?;
    terminal.type_and_expect("stty size; exit 6\r", "30 100")?;
    terminal.expect_exit(6)?;
    let output = cli.stdout(&[&["run", "-t"], image, &["--", "echo", "brief"]].concat())?;
    ensure!(output.trim_end() == "brief", "{output:?}");
    Ok(())
}

#[test]
fn sessions_work_through_every_master() -> Result<()> {
    prepare_docker()?;
    let mut cluster = MultiMasterCluster::start(3, &[])?;
    cluster.add_agent(&[RESOURCES])?;
    let leader = cluster.wait_for_leader()?;
    let [leader, follower] = [leader, (leader + 1) % 3].map(|it| Cli {
        master: cluster.address(it),
        principal: None,
    });
    for (cli, task, image) in [(follower, "process", &[][..]), (leader, "docker", &[IMAGE])] {
        leader.stdout(
            &[
                &["run", "-d", "--name", task],
                image,
                &["--", "sleep", "1000"],
            ]
            .concat(),
        )?;
        check_streams(cli, task).context(task)?;
        check_terminal(cli, task).context(task)?;
        check_copy(cli, task).context(task)?;
        check_run(cli, image).context(task)?;
    }
    leader.stdout(&["exec", "docker", "rm", "/bin/tar"])?;
    leader.expect_failure(&["cp", "docker:note", "-"], 1, "has no `tar`")?;
    leader.expect_failure(&["exec", "nobody", "true"], 125, "not found")?;
    wait_for("the event", TIMEOUT, || {
        Ok(leader
            .stdout(&["events"])?
            .contains("rm was run in task docker")
            .then_some(()))
    })?;

    let agents = http::get(leader.master, "/tepui/v1/list/agents")?;
    let agent = agents["rows"][0]["id"].as_str().context("no agent")?;
    let tasks = json!({"type": "GET_TASKS"});
    let response = http::post(
        follower.master,
        &format!("/slave/{agent}/api/v1"),
        &[],
        &tasks,
    )?;
    ensure!(
        response.json()?["get_tasks"]["launched_tasks"].is_array(),
        "{response:?}"
    );
    let handshake = [
        ("Connection", "upgrade"),
        ("Upgrade", "websocket"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="),
        ("Origin", "http://other.example"),
    ];
    let response = http::send(follower.master, "GET", "/tepui/v1/exec", &handshake, b"")?;
    ensure!(response.status == 403, "{response:?}");
    for (path, is_terminal) in [("/ui/shell/F/T", true), ("/ui/tasks", false)] {
        let page = http::send(follower.master, "GET", path, &[], b"")?;
        let policy = page
            .header("content-security-policy")
            .context("no policy")?;
        ensure!(
            policy.contains("'unsafe-inline'") == is_terminal,
            "{path}: {policy}"
        );
    }

    let session = follower.start_script("process", "echo ready; sleep 1000")?;
    cluster.agents[0].kill()?;
    let output = session.wait_with_output()?;
    ensure!(output.status.code() == Some(125), "{output:?}");
    Ok(())
}

#[test]
fn without_acls_a_principal_enters_only_its_own_tasks_and_never_as_root() -> Result<()> {
    let temp_dir = tempfile::tempdir()?;
    let accounts = temp_dir.path().join("accounts");
    fs::write(&accounts, "ops ops\nalice alice\nbob bob\n")?;
    let accounts = format!("--credentials={}", accounts.display());
    let mut cluster = Cluster::start(&[
        &accounts,
        "--operators=ops",
        "--root_submissions=false",
        "--authenticate_http_readwrite",
        "--authenticate_http_frameworks",
        "--authenticate_http_readonly=false",
        "--authenticate_agents=false",
    ])?;
    cluster.add_agent(&[RESOURCES])?;
    let master = cluster.master.address;
    let cli = |name| Cli {
        master,
        principal: Some(name),
    };
    cli("alice").stdout(&[
        "run", "-d", "-u", "nobody", "--name", "web", "--", "sleep", "1000",
    ])?;
    let exec = ["exec", "web", "--", "id", "-un"];
    for principal in ["alice", "ops"] {
        ensure!(cli(principal).stdout(&exec)? == "nobody\n");
    }
    cli("bob").expect_failure(&exec, 125, "operator")?;
    for root in ["root", "0"] {
        let exec = ["exec", "-u", root, "web", "--", "true"];
        cli("alice").expect_failure(&exec, 125, "--root_submissions")?;
    }
    Ok(())
}

#[test]
fn master_and_agent_each_enforce_their_own_rules() -> Result<()> {
    let temp_dir = tempfile::tempdir()?;
    let accounts = |flag: &str, names: &[&str]| {
        let path = temp_dir.path().join(flag);
        let lines: String = names.iter().map(|it| format!("{it} {it}\n")).collect();
        fs::write(&path, lines).map(|()| format!("--{flag}={}", path.display()))
    };
    let deny = |principal: &str| {
        let rule = json!([{"principals": {"values": [principal]}, "users": {"type": "NONE"}}]);
        format!(
            "--acls={}",
            json!({"launch_nested_container_sessions_under_parent_with_user": rule})
        )
    };
    let writes = "--authenticate_http_readwrite";
    let shared = ["ops", "denied-by-master", "denied-by-agent"];
    let master_accounts = accounts("credentials", &[&shared[..], &["stranger"]].concat())?;
    let mut cluster = Cluster::start(&[&master_accounts, writes, &deny(shared[1])])?;
    cluster.add_agent(&[
        RESOURCES,
        &accounts("http_credentials", &shared)?,
        writes,
        &deny(shared[2]),
    ])?;
    let master = cluster.master.address;
    let cli = |principal| Cli { master, principal };
    cli(None).stdout(&["run", "-d", "--name", "web", "--", "sleep", "1000"])?;
    let exec = ["exec", "web", "echo", "password"];
    ensure!(cli(Some("ops")).stdout(&exec)? == "password\n");
    for (principal, message) in [
        (None, "requires authentication"),
        (
            Some("denied-by-master"),
            "not permitted to principal 'denied-by-master'",
        ),
        (
            Some("denied-by-agent"),
            "not permitted to principal 'denied-by-agent'",
        ),
        (Some("stranger"), "the agent requires authentication"),
    ] {
        cli(principal).expect_failure(&exec, 125, message)?;
    }

    let task = &http::get(master, "/tepui/v1/list/tasks")?["rows"][0];
    let path = format!(
        "/agent/{}/api/v1",
        task["agent"].as_str().context("no agent")?
    );
    let launch = json!({"type": "LAUNCH_NESTED_CONTAINER_SESSION", "launch_nested_container_session": {
        "container_id": {"value": "session", "parent": {"value": task["container"]}},
        "command": {"value": "true"},
    }});
    for (principal, status) in [
        ("nobody", 401),
        (shared[1], 403),
        (shared[2], 403),
        ("ops", 200),
    ] {
        use base64::{Engine, prelude::BASE64_STANDARD};
        let basic = format!(
            "Basic {}",
            BASE64_STANDARD.encode(format!("{principal}:{principal}"))
        );
        let response = http::post(master, &path, &[("Authorization", &basic)], &launch)?;
        ensure!(response.status == status, "{principal}: {response:?}");
    }
    let log = wait_for("the audit record", TIMEOUT, || {
        Ok(Some(cluster.master.output()).filter(|it| it.contains("EXEC of echo in task web")))
    })?;
    ensure!(!log.contains("echo password"), "{log}");
    Ok(())
}
