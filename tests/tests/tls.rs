//! Tests TLS between real processes: masters, agents, frameworks and the CLI.

use anyhow::{Context as _, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustix::process::Signal;
use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};
use tepui_scheduler_api::{Event, Options, Session, Tls, Transport, state::State, task};
use tepui_test_support::process::Process;
use tepui_tests::{
    cluster::{binary, free_address, free_port, wait_for},
    http,
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A self-signed CA that issues test certificates.
struct CertificateAuthority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    fn new(name: &str) -> Result<CertificateAuthority> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(CertificateAuthority {
            certificate: params.self_signed(&key)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Writes a certificate for 127.0.0.1 with the common name `name`, and its key, into
    /// `directory`.
    fn sign(&self, directory: &Path, name: &str, expiry_year: i32) -> Result<()> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let params = params.signed_by(&key, &self.issuer)?;
        // Write the key first: a key is never loaded without its matching certificate.
        std::fs::write(directory.join("key"), key.serialize_pem())?;
        std::fs::write(directory.join("cert"), params.pem())?;
        Ok(())
    }
}

/// A temporary directory with the TLS files of one identity: `ca`, `cert` and `key`.
struct TlsFiles(tempfile::TempDir);

impl TlsFiles {
    fn new(authority: &CertificateAuthority, name: &str, expiry_year: i32) -> Result<TlsFiles> {
        let files = TlsFiles(tempfile::tempdir()?);
        std::fs::write(files.path("ca"), &authority.certificate)?;
        authority.sign(files.0.path(), name, expiry_year)?;
        Ok(files)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the `--{prefix}tls_{ca,cert,key}_file` flags for these files.
    fn flags(&self, prefix: &str) -> Vec<String> {
        let flag = |it| format!("--{prefix}tls_{it}_file={}", self.path(it).display());
        ["ca", "cert", "key"].map(flag).into()
    }

    fn client(&self) -> Tls {
        Tls::new(self.path("ca")).with_client_cert(self.path("cert"), self.path("key"))
    }
}

fn as_strs(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

fn tepui(masters: &str, tls: &[String], arguments: &[&str]) -> Result<Output> {
    let command = Command::new(binary("tepui"))
        .args(["--master", masters])
        .args(tls)
        .args(arguments)
        .output();
    command.context("tepui")
}

/// Runs a command that must succeed.
fn run_expecting_success(masters: &str, tls: &[String], arguments: &[&str]) -> Result<()> {
    let output = tepui(masters, tls, arguments)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Runs a command that must fail and returns its stderr.
fn run_expecting_failure(masters: &str, tls: &[String], arguments: &[&str]) -> Result<String> {
    let output = tepui(masters, tls, arguments)?;
    ensure!(!output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// Runs a task, retrying while the leader changes.
fn run_task(masters: &str, tls: &[String]) -> Result<()> {
    wait_for("a task", TIMEOUT, || {
        let output = tepui(masters, tls, &["run", "--", "echo", "hello"])?;
        ensure!(output.stdout == b"hello\n", "{output:?}");
        Ok(Some(()))
    })
}

#[test]
fn tls_works_across_certificate_rotation() -> Result<()> {
    let (first, second) = (
        CertificateAuthority::new("first")?,
        CertificateAuthority::new("second")?,
    );
    let files = TlsFiles::new(&first, "cluster", 2100)?;
    let mut flags = files.flags("");
    flags.extend(files.flags("peer_"));
    // Needed only by the test harness, which queries the masters in plaintext.
    flags.push("--tls_support_downgrade".into());
    let mut masters = MultiMasterCluster::start(3, &as_strs(&flags))?;
    let mut agent = files.flags("");
    agent.extend(["--containerizers=process", "--tls_support_downgrade"].map(str::to_owned));
    for _ in 0..2 {
        masters.add_agent(&as_strs(&agent))?;
    }
    run_task(&masters.addresses(), &files.flags(""))?;
    // Only the log reveals a fallback to HTTP/2: agents work either way, but then use much more
    // master memory.
    for agent_log in masters.agents.iter().map(|it| it.output()) {
        assert!(
            agent_log.contains("registered") && !agent_log.contains("over HTTP/2"),
            "{agent_log}"
        );
    }
    for transport in [Transport::Grpc, Transport::Http] {
        subscribe(&masters, &files, transport)?;
    }

    // Rotate to certificates from another CA, trusting both CAs during the transition.
    let ca_bundle = format!("{}{}", first.certificate, second.certificate);
    std::fs::write(files.path("ca"), ca_bundle)?;
    second.sign(files.0.path(), "cluster", 2100)?;
    for master in 0..3 {
        masters.process(master)?.signal(Signal::HUP)?;
    }
    let newer = TlsFiles::new(&second, "operator", 2100)?;
    wait_for("the new certificate", TIMEOUT, || {
        run_expecting_success(&masters.addresses(), &newer.flags(""), &["agents"]).map(Some)
    })?;
    // Masters and agents reconnect with the new certificate.
    let leader = masters.wait_for_leader()?;
    masters.kill(leader)?;
    masters.wait_for_leader_other_than(leader)?;
    masters.start_master(leader)?;
    masters.wait_for_follower(leader)?;
    run_task(&masters.addresses(), &newer.flags(""))
}

#[test]
fn running_clients_trust_a_ca_that_is_added_to_their_file() -> Result<()> {
    let (old, new) = (
        CertificateAuthority::new("old")?,
        CertificateAuthority::new("new")?,
    );
    let files = TlsFiles::new(&old, "cluster", 2100)?;
    let mut flags = files.flags("");
    // Needed only by the test harness, which queries the master in plaintext.
    flags.push("--tls_support_downgrade".into());
    let mut masters = MultiMasterCluster::start(1, &as_strs(&flags))?;
    let (address, dir) = (masters.address(0), masters.dir().to_owned());
    let marathon =
        MarathonProcess::spawn(&dir, &masters.addresses(), free_port()?, &as_strs(&flags))?;
    let (mut dns, status) = (Command::new(binary("tepui")), free_address()?);
    dns.args(["dns", "--resolvers=none", "--listen=127.0.0.1", "--port=0"]);
    dns.args([
        format!("--master={address}"),
        format!("--http_port={}", status.port()),
    ]);
    dns.args(&flags[..1]).arg("--work_dir").arg(dir.join("dns"));
    let dns = Process::spawn(&mut dns, dir.join("dns.log"))?;
    let wait_for_clients = || {
        wait_for("the gateway and the table", TIMEOUT, || {
            http::get(address, "/service/marathon/v2/apps")?;
            Ok(http::get(status, "/tepui/status")?["connected_seconds"].as_u64())
        })
        .with_context(|| marathon.log_tail() + &dns.log_tail())
    };
    wait_for_clients()?;

    new.sign(files.0.path(), "cluster", 2100)?;
    masters.restart(0)?;
    wait_for("the warnings", TIMEOUT, || {
        let logs = [marathon.output(), dns.output()];
        Ok((logs.iter().all(|it| it.contains("UnknownIssuer"))).then_some(()))
    })?;
    std::fs::write(files.path("ca"), old.certificate + &new.certificate)?;
    wait_for_clients().map(drop)
}

fn subscribe(masters: &MultiMasterCluster, files: &TlsFiles, transport: Transport) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let info = task::framework("", "secret");
        let addresses = masters.masters.iter().map(|it| it.address.to_string());
        let options = Options::new(addresses.clone(), info).transport(transport);
        let mut session = Session::start(options.tls(files.client()))?;
        let event = tokio::time::timeout(TIMEOUT, session.events.next()).await?;
        let event = event.context("the session ended")??;
        ensure!(matches!(event, Event::Subscribed { .. }), "{event:?}");
        session.driver.teardown().await?;
        let options = tepui_scheduler_api::state::Options::new(addresses);
        let state = State::with(options.tls(files.client()))?;
        ensure!(state.get("nothing").await?.is_none());
        Ok(())
    })
}

#[test]
fn tls_failures_report_their_cause() -> Result<()> {
    let (trusted_ca, other_ca) = (
        CertificateAuthority::new("own")?,
        CertificateAuthority::new("other")?,
    );
    let files = TlsFiles::new(&trusted_ca, "master", 2100)?;
    let mut masters = MultiMasterCluster::configure(1, &as_strs(&files.flags("")))?;
    masters.start_master(0)?;
    masters.wait_for_log(0, "listens on https://")?;
    let (address, tls) = (masters.addresses(), files.flags(""));
    let agents = || run_expecting_failure(&address, &[], &["agents"]);
    // Plaintext requests, over HTTP and gRPC.
    ensure!(
        agents()?.contains("this port requires TLS"),
        "{}",
        agents()?
    );
    let get = run_expecting_failure(&address, &[], &["state", "get", "x"])?;
    ensure!(get.contains("this port requires TLS"), "{get}");
    // Without a CA file no server is trusted.
    let url = format!("https://{address}");
    let no_ca_error = run_expecting_failure(&url, &[], &["agents"])?;
    ensure!(
        no_ca_error.contains("https requires --tls_ca_file"),
        "{no_ca_error}"
    );
    let untrusted_files = TlsFiles::new(&other_ca, "me", 2100)?;
    let issuer_error = run_expecting_failure(&address, &untrusted_files.flags(""), &["agents"])?;
    ensure!(issuer_error.contains("UnknownIssuer"), "{issuer_error}");
    run_expecting_success(&url, &tls, &["agents"])?;

    let plain = MultiMasterCluster::start(1, &[])?;
    let plaintext_error = run_expecting_failure(&plain.addresses(), &tls, &["agents"])?;
    ensure!(
        plaintext_error.contains("does not speak TLS"),
        "{plaintext_error}"
    );

    trusted_ca.sign(files.0.path(), "master", 2001)?;
    masters.process(0)?.signal(Signal::HUP)?;
    wait_for("the expired certificate", TIMEOUT, || {
        let output = tepui(&address, &tls, &["agents"])?;
        let error = String::from_utf8(output.stderr)?;
        Ok(error.contains("expired").then_some(()))
    })
}

#[test]
fn a_certificate_cannot_claim_a_group_of_single_sign_on() -> Result<()> {
    let ca = CertificateAuthority::new("own")?;
    let files = TlsFiles::new(&ca, "master", 2100)?;
    let mut flags = files.flags("");
    flags.extend(["--tls_client_certs=required", "--operators=ops"].map(String::from));
    let mut masters = MultiMasterCluster::configure(1, &as_strs(&flags))?;
    masters.start_master(0)?;
    masters.wait_for_log(0, "listens on https://")?;
    let address = masters.addresses();
    let operator = TlsFiles::new(&ca, "ops", 2100)?;
    for command in [
        "agents",
        "auth enable",
        "auth grant group:devs viewer --cluster",
    ] {
        let words = Vec::from_iter(command.split(' '));
        run_expecting_success(&address, &operator.flags(""), &words)?;
    }
    for name in ["sso:fay|devs", "group:devs"] {
        let holder = TlsFiles::new(&ca, name, 2100)?;
        let error = run_expecting_failure(&address, &holder.flags(""), &["agents"])?;
        ensure!(error.contains("requires authentication"), "{error}");
    }
    Ok(())
}

#[test]
fn client_certificate_authenticates_principal() -> Result<()> {
    let ca = CertificateAuthority::new("own")?;
    let files = TlsFiles::new(&ca, "master", 2100)?;
    let mut flags = files.flags("");
    flags.push("--tls_client_certs=optional".into());
    flags.push("--authenticate_http_readonly".into());
    let mut masters = MultiMasterCluster::configure(1, &as_strs(&flags))?;
    masters.start_master(0)?;
    masters.wait_for_log(0, "listens on https://")?;
    let address = masters.addresses();
    let operator = TlsFiles::new(&ca, "operator", 2100)?;
    let operator_flags = operator.flags("");
    run_expecting_success(&address, &operator_flags, &["agents"])?;
    let anonymous_error = run_expecting_failure(&address, &operator_flags[..1], &["agents"])?;
    ensure!(
        anonymous_error.contains("requires authentication"),
        "{anonymous_error}"
    );
    Ok(())
}
