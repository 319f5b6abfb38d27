//! Tests that the CLI delivers every byte of task output exactly once and in order.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{BufWriter, Read, Write},
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, binary, prepare_docker, wait_for},
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &["--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]"];
const TIMEOUT: Duration = Duration::from_secs(120);
const IMAGE: &str = "tepui-test:1";

/// More lines than an agent retains per stream: 79 MB.
const LINE_COUNT: u32 = 10_000_000;

fn start_cluster() -> Result<Cluster> {
    prepare_docker()?;
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    Ok(cluster)
}

fn tepui(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("tepui"));
    command.arg(format!("--master={}", cluster.master.address));
    command.args(arguments).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn wait_for_exit(mut child: Child) -> Result<Output> {
    child.stdout = None;
    Ok(child.wait_with_output()?)
}

/// Reads the output of `seq 1 last` and verifies every byte.
struct SequenceReader<R> {
    reader: R,
    last: u32,
    next: u32,
}

/// A writer that compares the bytes written to it with the bytes read from `R`.
struct ComparingWriter<'a, R>(&'a mut R, Vec<u8>);

impl<R: Read> Write for ComparingWriter<'_, R> {
    fn write(&mut self, expected: &[u8]) -> std::io::Result<usize> {
        self.1.resize(expected.len(), 0);
        self.0.read_exact(&mut self.1)?;
        if self.1 == expected {
            Ok(expected.len())
        } else {
            let text = |it: &[u8]| String::from_utf8_lossy(&it[..it.len().min(40)]).into_owned();
            let (actual, wanted) = (text(&self.1), text(expected));
            Err(std::io::Error::other(format!(
                "got {actual:?}, expected {wanted:?}"
            )))
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl<R: Read> SequenceReader<R> {
    fn new(reader: R, last: u32) -> Self {
        Self {
            reader,
            last,
            next: 1,
        }
    }

    /// Reads and verifies the next `count` lines.
    fn read(&mut self, count: u32) -> Result<()> {
        let end = self.last.min(self.next + count - 1);
        let mut expected =
            BufWriter::with_capacity(1 << 16, ComparingWriter(&mut self.reader, Vec::new()));
        for number in self.next..=end {
            writeln!(expected, "{number}")?;
        }
        expected.flush().with_context(|| format!("up to {end}"))?;
        drop(expected);
        self.next = end + 1;
        Ok(())
    }

    /// Reads and verifies the remaining lines, and checks that nothing follows them.
    fn read_to_end(&mut self) -> Result<()> {
        self.read(self.last)?;
        ensure!(
            self.reader.read(&mut [0])? == 0,
            "unexpected output after the last line"
        );
        Ok(())
    }
}

fn take_stdout(child: &mut Child) -> Result<std::process::ChildStdout> {
    child.stdout.take().context("stdout")
}

/// Waits for a task's sandbox to exist and returns its path.
fn wait_for_sandbox(cluster: &Cluster, task: &str) -> Result<PathBuf> {
    let slaves = cluster.agents[0].work_dir.join("slaves");
    let entries = |directory: PathBuf| std::fs::read_dir(directory).into_iter().flatten().flatten();
    wait_for("the sandbox", TIMEOUT, || {
        let agents = entries(slaves.clone());
        let mut frameworks = agents.flat_map(|it| entries(it.path().join("frameworks")));
        let run = |framework: std::fs::DirEntry| {
            let executor = framework.path().join("executors").join(task);
            std::fs::canonicalize(executor.join("runs/latest")).ok()
        };
        Ok(frameworks.find_map(run))
    })
}

#[test]
fn paused_reader_loses_no_output() -> Result<()> {
    let cluster = start_cluster()?;
    let last = LINE_COUNT.to_string();
    let arguments = ["run", "--name=slow", "--", "seq", "1", &last];
    let mut run = tepui(&cluster, &arguments).spawn()?;
    let mut numbers = SequenceReader::new(take_stdout(&mut run)?, LINE_COUNT);
    numbers.read(1)?;
    let sandbox = wait_for_sandbox(&cluster, "slow")?;
    // Stop reading until the agent's output files are full.
    let full = sandbox.join("stdout.4");
    wait_for("the files to be full", TIMEOUT, || {
        Ok(full.exists().then_some(()))
    })?;
    let pid = Pid::from_child(&run);
    kill_process(pid, Signal::STOP)?;
    let mut follow = tepui(&cluster, &["logs", "-f", "slow"]).spawn()?;
    let mut follower_numbers = SequenceReader::new(take_stdout(&mut follow)?, LINE_COUNT);
    follower_numbers.read(1000)?;
    kill_process(pid, Signal::CONT)?;
    std::thread::scope(|scope| {
        let follower_thread = scope.spawn(|| follower_numbers.read_to_end());
        numbers.read_to_end()?;
        follower_thread.join().expect("no panic")
    })?;
    for child in [run, follow] {
        let output = wait_for_exit(child)?;
        ensure!(output.status.success(), "{output:?}");
    }
    Ok(())
}

#[test]
fn agent_crash_loses_no_output() -> Result<()> {
    let mut cluster = start_cluster()?;
    let last = LINE_COUNT.to_string();
    let arguments = ["run", "--name=cut", "--", "seq", "1", &last];
    let mut run = tepui(&cluster, &arguments).spawn()?;
    let mut numbers = SequenceReader::new(take_stdout(&mut run)?, LINE_COUNT);
    numbers.read(LINE_COUNT / 10)?;
    cluster.agents[0].kill()?;
    numbers.read(1000)?;
    cluster.restart_agent(0, AGENT)?;
    numbers.read_to_end()?;
    let output = wait_for_exit(run)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Writes invalid UTF-8 without a trailing newline to both streams.
const BINARY_OUTPUT_SCRIPT: &str = r"printf 'a\377\000\nb'; printf '\376x' >&2; exit 3";

#[test]
fn binary_output_is_preserved() -> Result<()> {
    let cluster = start_cluster()?;
    for image in [None, Some(IMAGE)] {
        let mut arguments = vec!["run"];
        arguments.extend(image);
        arguments.extend(["--", "sh", "-c", BINARY_OUTPUT_SCRIPT]);
        let output = tepui(&cluster, &arguments).output()?;
        ensure!(output.status.code() == Some(3), "{output:?}");
        ensure!(output.stdout == b"a\xff\0\nb", "{output:?}");
        ensure!(output.stderr == b"\xfex", "{output:?}");

        arguments.insert(1, "--json");
        let output = tepui(&cluster, &arguments).output()?;
        let result: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        ensure!(result["stdout_hex"] == "61ff000a62", "{result}");
        ensure!(result["stderr_hex"] == "fe78", "{result}");
    }
    Ok(())
}

/// Alternates between stdout and stderr. It waits until each line is in the sandbox, because lines
/// that are in both pipes at once have no defined order.
const ALTERNATING_SCRIPT: &str = r#"
    stored() { until grep -qs "$1 $it" "$MESOS_SANDBOX/std$1"; do sleep 0.05; done; sleep 0.2; }
    for it in 1 2 3 4 5; do echo out $it; stored out; echo err $it >&2; stored err; done"#;

#[test]
fn stdout_and_stderr_are_interleaved_in_order() -> Result<()> {
    let cluster = start_cluster()?;
    let expected = (1..=5).flat_map(|it| [format!("out {it}"), format!("err {it}")]);
    let expected: Vec<String> = expected.collect();
    let lines = |arguments: &[&str]| -> Result<Vec<String>> {
        let output = Command::new("sh")
            .args(["-c", "exec \"$0\" \"$@\" 2>&1"])
            .arg(binary("tepui"))
            .arg(format!("--master={}", cluster.master.address))
            .args(arguments)
            .output()?;
        let text = String::from_utf8(output.stdout)?;
        // The CLI's own messages start with `tepui:`.
        let lines = text.lines().filter(|it| !it.starts_with("tepui:"));
        Ok(lines.map(str::to_owned).collect())
    };
    for (name, image) in [("process", None), ("container", Some(IMAGE))] {
        let name_flag = format!("--name={name}");
        let mut run = vec!["run", &name_flag];
        run.extend(image);
        run.extend(["--", "sh", "-c", ALTERNATING_SCRIPT]);
        ensure!(lines(&run)? == expected, "{name}");
        ensure!(lines(&["logs", name])? == expected, "{name}");
        ensure!(lines(&["logs", "-n3", name])? == expected[7..], "{name}");
    }
    Ok(())
}

#[test]
fn container_output_applies_backpressure() -> Result<()> {
    let mut cluster = start_cluster()?;
    let last = LINE_COUNT.to_string();
    let arguments = ["run", "--name=box", IMAGE, "--", "seq", "1", &last];
    let mut run = tepui(&cluster, &arguments).spawn()?;
    let mut numbers = SequenceReader::new(take_stdout(&mut run)?, LINE_COUNT);
    numbers.read(LINE_COUNT / 10)?;
    cluster.restart_agent(0, AGENT)?;
    numbers.read_to_end()?;
    let output = wait_for_exit(run)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn lost_output_is_reported() -> Result<()> {
    let cluster = start_cluster()?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe_default(master, "free")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    // Without a reader there is no backpressure, so old output is rotated away.
    let script = format!("seq 1 {LINE_COUNT}; echo end >&2; sleep 1000");
    let task = scheduler::command_task("free", &offer, 1.0, 64.0, &script);
    scheduler.launch(&offer, vec![task])?;
    wait_for("the task to finish writing", TIMEOUT, || {
        let output = tepui(&cluster, &["logs", "--stderr", "free"]).output()?;
        Ok((output.stdout == b"end\n").then_some(()))
    })?;
    let output = tepui(&cluster, &["logs", "free"]).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.code() == Some(123), "{stderr}");
    let total_bytes: usize = (1..=LINE_COUNT).map(|it| it.to_string().len() + 1).sum();
    let lost = total_bytes - output.stdout.len();
    ensure!(
        stderr.contains(&format!("{lost} bytes of stdout were lost")),
        "{stderr}"
    );
    let first = output
        .stdout
        .iter()
        .position(|it| *it == b'\n')
        .context("lines")?;
    let retained = &output.stdout[first + 1..];
    let next = retained.split(|it| *it == b'\n').next().context("a line")?;
    let mut numbers = SequenceReader::new(retained, LINE_COUNT);
    numbers.next = String::from_utf8_lossy(next).parse()?;
    numbers.read_to_end()?;
    // Requesting only the tail succeeds, because that part is retained.
    let output = tepui(&cluster, &["logs", "--stdout", "--bytes=9", "free"]).output()?;
    ensure!(
        output.status.success() && output.stdout == b"10000000\n",
        "{output:?}"
    );
    Ok(())
}
