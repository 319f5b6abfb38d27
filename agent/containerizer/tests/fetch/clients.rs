//! Tests of URIs that need a client program: `curl` with a real FTP server, and a mock `hadoop`.

use super::{Fixture, cached, uri};
use crate::common::{eventually, is_running, read};
use std::{fs, path::Path, time::Duration};
use tepui_containerizer::fetcher::FetcherConfig;
use tokio::process::{Child, Command};

/// Serves `dir` with pyftpdlib, and returns the server and its address.
async fn serve_ftp(dir: &Path, options: &[&str]) -> (Child, String) {
    let log = tempfile::NamedTempFile::new().expect("create");
    // The interpreter for which the distribution installs its packages.
    let mut server = Command::new("/usr/bin/python3")
        .args(["-m", "pyftpdlib", "-i", "127.0.0.1", "-p", "0", "-d"])
        .arg(dir)
        .args(options)
        .stderr(log.reopen().expect("open"))
        .kill_on_drop(true)
        .spawn()
        .expect("start python3");
    loop {
        let text = read(log.path());
        let rest = text.split_once("127.0.0.1:").map(|it| it.1);
        if let Some((port, _)) = rest.and_then(|it| it.split_once(',')) {
            return (server, format!("127.0.0.1:{port}"));
        }
        let status = server.try_wait().expect("wait");
        assert_eq!(status, None, "run `scripts/setup.sh test`: {text}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn anonymous_ftp_file_is_fetched_and_cached() {
    let fixture = Fixture::new(|_| {});
    let file = fixture.dir.path().join("a b[1]");
    let content = "line\r\nline\n".repeat(50_000);
    fs::write(&file, &content).expect("write");
    let (_server, address) = serve_ftp(fixture.dir.path(), &[]).await;
    let value = format!("ftp://{address}/a%20b[1]");
    assert!(fixture.read(cached(value.clone())).await == content);
    fs::write(&file, "new").expect("write");
    assert!(fixture.read(cached(value.clone())).await == content);
    assert_eq!(fixture.read(uri(value)).await, "new");
}

#[tokio::test]
async fn ftp_login_works_and_errors_hide_the_password() {
    let fixture = Fixture::new(|it| it.limits.max_file_bytes = 5);
    fs::write(fixture.dir.path().join("small"), "hello").expect("write");
    fs::write(fixture.dir.path().join("large"), "hello!").expect("write");
    let login = ["-u", "ann", "-P", "hunter2 \"@"];
    let (_server, address) = serve_ftp(fixture.dir.path(), &login).await;
    let server = format!("ftp://ann:hunter2 \"%40@{address}");
    assert_eq!(fixture.read(uri(format!("{server}/small"))).await, "hello");
    for (value, cause) in [
        (format!("{server}/none"), "curl: (78)"),
        (format!("{server}/large"), "size limit of 5B"),
        // The server has no TLS.
        (
            format!("{server}/small").replace("ftp", "ftps"),
            "curl: (35)",
        ),
    ] {
        let error = fixture.fetch(cached(value), "nobody").await.unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

const MOCK_HADOOP: &str = r#"#!/bin/sh
echo "$*" >>"${0%/*}/calls"
echo "WARN util.NativeCodeLoader: Unable to load native-hadoop library" >&2
case "$2 $3" in
"-du "*/unknown) exit 1 ;;
"-du "*/grown) echo "1  3  $3" ;;
"-du "*) echo "5  15  $3" ;;
*/identity) echo "$(id -un) $USER ${CARGO_MANIFEST_DIR:-unset}" ;;
*/noisy) head -c 1000000 /dev/zero >&2; printf hello ;;
*/missing)
    printf hel
    printf 'cat: %s: No such file or directory\n\tat org.apache.hadoop.fs\n' "$3" >&2
    exit 1 ;;
*/hang) sh -c 'sleep 600; :' "$3"; : ;;
*) printf hello ;;
esac
"#;

fn with_mock_hadoop(configure: impl FnOnce(&mut FetcherConfig)) -> Fixture {
    Fixture::new(|config| {
        let home = config.cache_dir.with_file_name("hadoop");
        // Written by another process: a file that this one has had open for writing may be held by
        // a concurrent fork, and then cannot be executed.
        let install = r#"mkdir -p "$1/bin"; printf %s "$2" >"$1/bin/hadoop"; chmod -R 777 "$1""#;
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", install, "sh"]).arg(&home);
        assert!(shell.arg(MOCK_HADOOP).status().expect("sh").success());
        config.hadoop_home = Some(home);
        configure(config);
    })
}

fn hadoop_calls(fixture: &Fixture) -> String {
    read(fixture.dir.path().join("hadoop/bin/calls"))
}

#[tokio::test]
async fn hadoop_runs_as_the_task_user_with_the_uri_as_one_argument() {
    let fixture = with_mock_hadoop(|_| {});
    let mut expected = String::new();
    for scheme in ["hdfs", "hftp", "s3", "s3a", "s3n"] {
        let value = format!("{scheme}://files.test/$(id); \"a b\"");
        assert_eq!(fixture.read(uri(value.clone())).await, "hello");
        expected += &format!("fs -cat {value}\n");
    }
    assert_eq!(hadoop_calls(&fixture), expected);
    let identity = fixture.read(uri("hdfs:///identity".into())).await;
    assert_eq!(identity, "nobody nobody unset\n");
    assert_eq!(fixture.read(uri("hdfs:///noisy".into())).await, "hello");
}

#[tokio::test]
async fn hadoop_file_is_cached_only_if_it_has_the_reported_size() {
    for (name, expected) in [
        ("known", "-du -cat"),
        ("unknown", "-du -cat -du -cat"),
        ("grown", "-du -cat -cat -du -cat -cat"),
    ] {
        let fixture = with_mock_hadoop(|_| {});
        for _ in 0..2 {
            let content = fixture.read(cached(format!("hdfs:///{name}"))).await;
            assert_eq!(content, "hello", "{name}");
        }
        let calls = hadoop_calls(&fixture);
        let commands: Vec<_> = calls.split(' ').filter(|it| it.starts_with('-')).collect();
        assert_eq!(commands.join(" "), expected, "{name}");
    }
}

#[tokio::test]
async fn hadoop_failure_quotes_the_cause_without_the_password() {
    let fixture = with_mock_hadoop(|_| {});
    let missing = cached("s3n://key:hunter2@bucket/missing".into());
    let error = fixture.fetch(missing, "nobody").await.unwrap_err();
    let cause = "cat: s3n://key:***@bucket/missing: No such file or directory";
    assert!(error.ends_with(cause), "{error}");
    assert!(!error.contains("hunter2"), "{error}");
    assert_eq!(fixture.metric("cache_size_used_bytes"), 0.0);
}

#[tokio::test]
async fn hadoop_and_its_children_are_killed_on_cancel_and_on_stall() {
    // Also the marker of the client and its child.
    let value = format!("hdfs:///{}/hang", std::process::id());
    let fixture = with_mock_hadoop(|_| {});
    for it in [uri(value.clone()), cached(value.clone())] {
        let child = format!("sleep 600; :\0{value}");
        let has_child = || {
            let mut processes = fs::read_dir("/proc").expect("list").flatten();
            processes.any(|it| read(it.path().join("cmdline")).contains(&child))
        };
        tokio::select! {
            result = fixture.fetch(it, "nobody") => panic!("{result:?}"),
            () = eventually("the client has a child", has_child) => {}
        }
        eventually("the client is gone", || !is_running(&value)).await;
    }

    let fixture = with_mock_hadoop(|it| it.limits.stall_timeout = Duration::from_millis(200));
    let error = fixture.fetch(uri(value.clone()), "nobody").await;
    assert!(error.is_err_and(|it| it.contains("download stalled")));
    eventually("the client is gone", || !is_running(&value)).await;
}
