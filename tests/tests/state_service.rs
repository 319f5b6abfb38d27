//! Tests the state service (variables, leases and watches in the masters' log) under master and
//! client crashes.

use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    fs::File,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tepui_scheduler_api::{
    Error,
    state::{Change, Commit, Committed, Expect, Options, State, Variable, Watch, Written},
};
use tepui_tests::{
    cluster::{binary, wait_for},
    masters::MultiMasterCluster,
    process::Process,
};
use tokio::sync::watch;

const TIMEOUT: Duration = Duration::from_secs(40);

fn run<F: Future<Output = Result<()>>>(future: F) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?
        .block_on(future)
}

fn state_client(masters: &MultiMasterCluster) -> Result<State> {
    Ok(State::new(masters.addresses().split(','))?)
}

/// Waits for the next change on a watch.
async fn next_change(watch: &mut Watch) -> Result<Change> {
    Ok(tokio::time::timeout(TIMEOUT, watch.next()).await??)
}

fn describe_change(change: &Change) -> Vec<String> {
    let text = |value| String::from_utf8_lossy(value).into_owned();
    let set = change.set.iter();
    let set = set.map(|it| format!("{}={}", it.name, text(&it.value)));
    let expunged = change.expunged.iter().map(|it| format!("-{it}"));
    set.chain(expunged).collect()
}

/// One instance of `examples/elect.rs`.
struct Candidate(Process);

impl Candidate {
    fn start(name: &str, masters: &str, directory: &Path) -> Result<Candidate> {
        let mut command = Command::new(binary("examples/elect"));
        let log = directory.join(format!("candidate-{name}"));
        Process::spawn(command.args([masters, name]), log).map(Candidate)
    }

    fn output(&self) -> String {
        self.0.output()
    }

    fn signal(&self, signal: rustix::process::Signal) -> Result<()> {
        self.0.signal(signal)
    }

    /// Returns the candidate's fencing token if its output shows that it currently leads.
    fn token(&self) -> Option<u64> {
        let output = self.output();
        let is_leadership_change =
            |it: &&str| it.contains("became leader with token") || it.contains("lost leadership");
        let last = output.lines().rfind(is_leadership_change)?;
        last.rsplit_once("token ")?.1.parse().ok()
    }

    fn counts(&self) -> Vec<u64> {
        let output = self.output();
        let count = |it: &str| it.split_once(" counts ")?.1.parse().ok();
        output.lines().filter_map(count).collect()
    }
}

/// Waits for a leader that is not in `excluded`, and returns its index and token.
fn wait_for_leader(candidates: &[Candidate], excluded: &[usize]) -> Result<(usize, u64)> {
    wait_for("a candidate to lead", TIMEOUT, || {
        let with_token = |index: usize| Some((index, candidates[index].token()?));
        let others = (0..candidates.len()).filter(|it| !excluded.contains(it));
        Ok(others
            .filter_map(with_token)
            .max_by_key(|(_, token)| *token))
    })
}

fn wait_for_progress(candidate: &Candidate) -> Result<()> {
    let before = candidate.counts().len();
    wait_for("the leader to make progress", TIMEOUT, || {
        Ok((candidate.counts().len() > before + 3).then_some(()))
    })
}

/// Checks mutual exclusion: no number was counted twice, so two leaders never wrote at the same
/// time.
fn check_no_duplicate_counts(candidates: &[Candidate]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for candidate in candidates {
        for count in candidate.counts() {
            ensure!(seen.insert(count), "{count} was counted twice");
        }
        let output = candidate.output();
        ensure!(!output.contains("Error"), "{output}");
    }
    Ok(())
}

#[test]
fn election_survives_master_and_candidate_failures() -> Result<()> {
    // The failover has to fit within a lease.
    let mut masters = MultiMasterCluster::start(3, &["--election_timeout=150ms"])?;
    let addresses = masters.addresses();
    let start = |name: &str| Candidate::start(name, &addresses, masters.dir());
    let mut candidates = vec![start("one")?, start("two")?, start("three")?];
    let (first, token) = wait_for_leader(&candidates, &[])?;
    wait_for_progress(&candidates[first])?;

    // The elected candidate keeps its leadership when the leading master dies.
    let master = masters.wait_for_leader()?;
    masters.kill(master)?;
    wait_for_progress(&candidates[first])?;
    ensure!(
        candidates[first].token() == Some(token),
        "leadership was lost in the master failover"
    );
    masters.start_master(master)?;

    // Kill the elected candidate.
    candidates[first].0.kill()?;
    let (second, next) = wait_for_leader(&candidates, &[first])?;
    ensure!(next > token, "token {next} after {token}");
    wait_for_progress(&candidates[second])?;

    // Pause the next leader. On resuming, it notices that it has lost the leadership.
    candidates[second].signal(rustix::process::Signal::STOP)?;
    let (third, last) = wait_for_leader(&candidates, &[first, second])?;
    ensure!(last > next, "token {last} after {next}");
    wait_for_progress(&candidates[third])?;
    candidates[second].signal(rustix::process::Signal::CONT)?;
    wait_for("the resumed candidate to step down", TIMEOUT, || {
        Ok(candidates[second].token().is_none().then_some(()))
    })?;
    wait_for_progress(&candidates[third])?;
    ensure!(
        candidates[third].token() == Some(last),
        "the resumed candidate displaced the leader"
    );
    check_no_duplicate_counts(&candidates)
}

/// The election stays consistent when the only master is killed and restarted.
#[test]
fn election_survives_single_master_restart() -> Result<()> {
    let mut masters = MultiMasterCluster::start(1, &[])?;
    let addresses = masters.addresses();
    let start = |name: &str| Candidate::start(name, &addresses, masters.dir());
    let candidates = vec![start("one")?, start("two")?];
    let (first, token) = wait_for_leader(&candidates, &[])?;
    wait_for_progress(&candidates[first])?;
    masters.restart(0)?;
    let (second, next) = wait_for_leader(&candidates, &[])?;
    wait_for_progress(&candidates[second])?;
    ensure!(second == first && next == token || next > token);
    check_no_duplicate_counts(&candidates)
}

/// Clients increment a shared counter while leaders are killed. Every write is applied exactly
/// once, including those whose response was lost.
#[test]
fn no_write_is_lost_or_applied_twice() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    run(async {
        let stop = Arc::new(AtomicBool::new(false));
        // Number of acknowledged writes across all clients.
        let (acknowledged, mut writes) = watch::channel(0_u64);
        let acknowledged = Arc::new(acknowledged);
        let mut clients = Vec::new();
        for _ in 0..4 {
            let state = state_client(&masters)?;
            let (stop, acknowledged) = (stop.clone(), acknowledged.clone());
            clients.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let current = state.get("count").await?;
                    let next = parse_counter(current.as_ref()) + 1;
                    let expect = Expect::from_read(&current);
                    match state.set("count", next.to_string(), expect).await? {
                        Written::Done(_) => acknowledged.send_modify(|it| *it += 1),
                        Written::Conflict(_) => {}
                    }
                }
                Ok::<_, Error>(())
            }));
        }
        for _ in 0..3 {
            // Kill each leader after it has committed some writes, with more in flight.
            let target = *writes.borrow() + 20;
            let written = writes.wait_for(|it| *it >= target);
            tokio::time::timeout(TIMEOUT, written).await??;
            let leader = masters.wait_for_leader()?;
            masters.kill(leader)?;
            masters.wait_for_leader()?;
            masters.start_master(leader)?;
        }
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            client.await??;
        }
        let done = *writes.borrow();
        let count = state_client(&masters)?.get("count").await?;
        ensure!(
            parse_counter(count.as_ref()) == done,
            "{count:?} after {done}"
        );
        ensure!(done >= 60, "only {done} writes");
        Ok(())
    })
}

fn parse_counter(variable: Option<&Variable>) -> u64 {
    let text = variable.and_then(|it| std::str::from_utf8(&it.value).ok());
    text.and_then(|it| it.parse().ok()).unwrap_or_default()
}

#[test]
fn watch_survives_leader_failover() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    run(async {
        let state = state_client(&masters)?;
        let _ = state.set("a/1", "x", Expect::Absent).await?;
        let _ = state.set("b", "x", Expect::Absent).await?;
        let mut watch = state.watch("a/");
        ensure!(describe_change(&next_change(&mut watch).await?) == ["a/1=x"]);
        let _ = state.set("a/2", "y", Expect::Any).await?;
        let _ = state.expunge("b", Expect::Any).await?;
        let _ = state.expunge("a/1", Expect::Any).await?;
        for expected in ["a/2=y", "-a/1"] {
            let change = next_change(&mut watch).await?;
            ensure!(
                describe_change(&change) == [expected] && !change.began,
                "{change:?}"
            );
        }

        let leader = masters.wait_for_leader()?;
        masters.kill(leader)?;
        let _ = state.expunge("a/2", Expect::Any).await?;
        let _ = state.set("a/3", "z", Expect::Absent).await?;
        // The changes arrive in the re-established watch's snapshot or after it.
        let mut seen = BTreeSet::new();
        while seen.len() < 2 {
            seen.extend(describe_change(&next_change(&mut watch).await?));
        }
        ensure!(
            seen == ["-a/2", "a/3=z"].map(str::to_owned).into(),
            "{seen:?}"
        );
        Ok(())
    })
}

/// A stalled watcher does not block the master and still sees the final value.
#[test]
fn slow_watcher_resyncs_from_snapshot() -> Result<()> {
    let masters = MultiMasterCluster::start(1, &[])?;
    run(async {
        let state = state_client(&masters)?;
        let mut watch = state.watch("");
        ensure!(describe_change(&next_change(&mut watch).await?).is_empty());
        let mut last = 0;
        for round in 0..120_u8 {
            let value = vec![round; 1 << 20];
            let Written::Done(version) = state.set("large", value, Expect::Any).await? else {
                anyhow::bail!("refused");
            };
            last = version;
        }
        let (mut latest_version, mut count) = (0, 0);
        loop {
            for variable in next_change(&mut watch).await?.set {
                ensure!(variable.version > latest_version, "out of order");
                latest_version = variable.version;
                count += 1;
            }
            if latest_version == last {
                ensure!(
                    count < 120,
                    "every change was buffered for a stalled watcher"
                );
                return Ok(());
            }
        }
    })
}

/// A commit is all or nothing, even if the leader dies between the request and the response.
#[test]
fn commit_is_atomic() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    run(async {
        let state = state_client(&masters)?;
        let mut watch = state.watch("i/");
        ensure!(describe_change(&next_change(&mut watch).await?).is_empty());
        let step = Commit::new()
            .expect("i/1", Expect::Absent)
            .set("i/1", "new")
            .set("plan", "1");
        ensure!(state.commit(step.clone()).await? == Committed::Done(1));
        let Committed::Unmet(unmet_conditions) = state.commit(step).await? else {
            anyhow::bail!("the commit should fail because i/1 exists");
        };
        let [(name, Some(existing))] = &unmet_conditions[..] else {
            anyhow::bail!("{unmet_conditions:?}");
        };
        ensure!(
            name == "i/1" && existing.version == 1,
            "{unmet_conditions:?}"
        );

        let step = Commit::new()
            .expect("plan", Expect::Version(1))
            .expunge("i/1")
            .set("i/2", "x")
            .set("i/3", "y")
            .expunge("i/none");
        ensure!(state.commit(step).await? == Committed::Done(2));
        ensure!(describe_change(&next_change(&mut watch).await?) == ["i/1=new"]);
        ensure!(describe_change(&next_change(&mut watch).await?) == ["i/2=x", "i/3=y", "-i/1"]);

        let leader = masters.wait_for_leader()?;
        masters.kill(leader)?;
        let step = Commit::new()
            .expect("i/2", Expect::Version(2))
            .set("i/2", "z")
            .set("i/3", "z");
        ensure!(state.commit(step).await? == Committed::Done(3));
        let versions = state.list("i/").await?;
        ensure!(versions.iter().all(|it| it.version == 3 && it.value == "z"));
        // A commit with only conditions checks several variables at one revision.
        let satisfied = Commit::new().expect("i/2", Expect::Version(3));
        ensure!(state.commit(satisfied.clone()).await? == Committed::Done(3));
        let unsatisfied = satisfied.expect("i/1", Expect::Version(1));
        let unmet = Committed::Unmet(vec![("i/1".to_owned(), None)]);
        ensure!(state.commit(unsatisfied).await? == unmet);

        let twice = Commit::new().set("a", "").expunge("a");
        let error = state.commit(twice).await.expect_err("contradictory");
        ensure!(error.to_string().contains("a is written twice"));
        let mut large = Commit::new();
        for index in 0..5 {
            large = large.set(index.to_string(), vec![0; 1 << 20]);
        }
        let error = state.commit(large).await.expect_err("too large");
        ensure!(error.to_string().contains("expected at most 4194304"));
        ensure!(state.get("0").await?.is_none());
        Ok(())
    })
}

#[test]
fn errors_name_the_field_and_principals_are_isolated() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, "one secret1\ntwo secret2\n")?;
    let credentials = format!("--credentials={}", credentials.display());
    let flags = [
        "--authenticate_http_frameworks",
        &credentials,
        "--state_quota=64KB",
    ];
    let masters = MultiMasterCluster::start(1, &flags)?;
    run(async {
        let client_for = |principal: &str, secret: &str| {
            let options = Options::new([masters.addresses()]).credentials(principal, secret);
            State::with(options.timeout(TIMEOUT))
        };
        let (one, two) = (client_for("one", "secret1")?, client_for("two", "secret2")?);
        let Written::Done(version) = one.set("name", "1", Expect::Absent).await? else {
            anyhow::bail!("refused");
        };
        ensure!(two.get("name").await?.is_none());
        ensure!(two.list("").await?.is_empty());
        let variable = one.get("name").await?.context("name")?;
        ensure!(variable.version == version && variable.value == "1");
        let conflict = one.set("name", "2", Expect::Absent).await?;
        ensure!(
            conflict == Written::Conflict(Some(variable)),
            "{conflict:?}"
        );
        let conflict = one.expunge("other", Expect::Version(9)).await?;
        ensure!(conflict == Written::Conflict(None), "{conflict:?}");

        let large = vec![0; 40_000];
        let _ = one.set("large", large.clone(), Expect::Any).await?;
        let _ = two.set("large", large.clone(), Expect::Any).await?;
        let mut rejections = vec![
            ("value: ", 429, one.set("more", large, Expect::Any).await),
            (
                "value: ",
                400,
                one.set("v", vec![0; (1 << 20) + 1], Expect::Any).await,
            ),
            ("name: ", 400, one.set("", "x", Expect::Any).await),
            ("name: ", 400, one.set("a\0b", "x", Expect::Any).await),
        ];
        let lease = two.lease(Duration::from_secs(30)).await?;
        rejections.push((
            "lease_id: ",
            404,
            one.set_leased("name", "x", Expect::Any, &lease).await,
        ));
        let short = one.lease(Duration::from_millis(10)).await;
        rejections.push(("ttl_seconds: ", 400, short.map(|_| Written::Done(0))));
        let bad_login = client_for("one", "secret2")?.get("name").await;
        rejections.push((
            "unknown principal",
            401,
            bad_login.map(|_| Written::Done(0)),
        ));
        for (text, code, result) in rejections {
            match result {
                Err(Error::Rejected { status, message }) => {
                    ensure!(
                        status == code && message.starts_with(text),
                        "{status}: {message}"
                    );
                }
                other => anyhow::bail!("{text}: {other:?}"),
            }
        }

        // Revoking a lease deletes the variables attached to it.
        let _ = two.set_leased("hung", "x", Expect::Absent, &lease).await?;
        let _ = two.expunge("large", Expect::Any).await?;
        lease.revoke().await?;
        ensure!(two.list("").await?.is_empty());
        // Pagination.
        for number in 0..20 {
            let _ = two
                .set(format!("p/{number:02}"), vec![1; 2000], Expect::Any)
                .await?;
        }
        ensure!(two.list("p/").await?.len() == 20);
        Ok(())
    })
}

/// Runs `tepui state ...` and returns its stdout, or an error with its stderr.
fn state_command(masters: &MultiMasterCluster, arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary("tepui"))
        .args(["--master", &masters.addresses(), "state"])
        .args(arguments)
        .output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", stderr.trim());
    Ok(String::from_utf8(output.stdout)?)
}

fn assert_rejected(masters: &MultiMasterCluster, arguments: &[&str], reason: &str) -> Result<()> {
    let error = state_command(masters, arguments)
        .err()
        .context("the command should have failed")?;
    ensure!(error.to_string().contains(reason), "{error}");
    Ok(())
}

#[test]
fn cli_reads_writes_and_watches_variables() -> Result<()> {
    let masters = MultiMasterCluster::start(1, &[])?;
    let stdout = state_command(&masters, &["set", "plan", "two of each", "--if-absent"])?;
    ensure!(stdout == "plan is at version 1\n", "{stdout}");
    assert_rejected(
        &masters,
        &["set", "plan", "x", "--if-absent"],
        "exists at version 1",
    )?;
    ensure!(state_command(&masters, &["get", "plan"])? == "two of each");
    assert_rejected(
        &masters,
        &["get", "nothing"],
        "variable \"nothing\" not found",
    )?;

    // Binary data from stdin round-trips unchanged.
    let mut set = Command::new(binary("tepui"))
        .args(["--master", &masters.addresses(), "state", "set"])
        .args(["bytes/1", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    set.stdin
        .take()
        .context("stdin")?
        .write_all(&[0, 255, 10])?;
    ensure!(set.wait()?.success());
    let got = state_command(&masters, &["get", "bytes/1", "--json"])?;
    let got: serde_json::Value = serde_json::from_str(&got)?;
    ensure!(got["value_hex"] == "00ff0a" && got["version"] == 2, "{got}");
    let list = state_command(&masters, &["list"])?;
    ensure!(list.lines().count() == 3 && list.contains("plan"), "{list}");
    let list = state_command(&masters, &["list", "bytes/"])?;
    ensure!(!list.contains("plan"), "{list}");

    let log = masters.dir().join("watch");
    let mut watch = Command::new(binary("tepui"))
        .args(["--master", &masters.addresses(), "state", "watch"])
        .stdout(File::create(&log)?)
        .spawn()?;
    let wait_for_output = |text: &str| {
        wait_for(text, TIMEOUT, || {
            Ok(std::fs::read_to_string(&log)?.contains(text).then_some(()))
        })
    };
    let watched = wait_for_output("set plan 1 two of each\n").and_then(|()| {
        state_command(
            &masters,
            &["set", "plan", "line\nline", "--if-version", "1"],
        )?;
        wait_for_output("set plan 3 line\\nline\n")?;
        assert_rejected(
            &masters,
            &["delete", "plan", "--if-version", "1"],
            "at version 3",
        )?;
        state_command(&masters, &["delete", "plan"])?;
        wait_for_output("deleted plan\n")
    });
    watch.kill()?;
    watch.wait()?;
    watched
}
