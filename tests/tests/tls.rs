//! TLS between real processes: masters, agents, frameworks and the command line.

use anyhow::{Context as _, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustix::process::Signal;
use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};
use tepui_scheduler_api::{Event, Options, Session, Tls, Transport, state::State, task};
use tepui_tests::{
    cluster::{binary, wait_for},
    masters::Masters,
};

const PATIENCE: Duration = Duration::from_secs(60);

/// Who signs certificates.
struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(name: &str) -> Result<Authority> {
        let key = KeyPair::generate()?;
        let mut own = CertificateParams::new(Vec::new())?;
        own.distinguished_name.push(DnType::CommonName, name);
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Authority {
            certificate: own.self_signed(&key)?.pem(),
            issuer: Issuer::new(own, key),
        })
    }

    /// Writes a certificate of this machine for `name`, with its key, into a folder.
    fn sign(&self, folder: &Path, name: &str, until: i32) -> Result<()> {
        let key = KeyPair::generate()?;
        let mut own = CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
        own.distinguished_name.push(DnType::CommonName, name);
        own.not_before = date_time_ymd(2000, 1, 1);
        own.not_after = date_time_ymd(until, 1, 1);
        let own = own.signed_by(&key, &self.issuer)?;
        // The key first: nobody takes one without the other.
        std::fs::write(folder.join("key"), key.serialize_pem())?;
        std::fs::write(folder.join("cert"), own.pem())?;
        Ok(())
    }
}

/// Files of somebody: `ca`, `cert` and `key`.
struct Files(tempfile::TempDir);

impl Files {
    fn new(authority: &Authority, name: &str, until: i32) -> Result<Files> {
        let files = Files(tempfile::tempdir()?);
        std::fs::write(files.path("ca"), &authority.certificate)?;
        authority.sign(files.0.path(), name, until)?;
        Ok(files)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Flags with these names: `ca`, `cert` and `key` stand for themselves.
    fn flags(&self, prefix: &str) -> Vec<String> {
        let flag = |it| format!("--{prefix}tls_{it}_file={}", self.path(it).display());
        ["ca", "cert", "key"].map(flag).into()
    }

    fn client(&self) -> Tls {
        Tls::new(self.path("ca")).showing(self.path("cert"), self.path("key"))
    }
}

fn texts(flags: &[String]) -> Vec<&str> {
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

/// Runs a command that has to succeed.
fn done(masters: &str, tls: &[String], arguments: &[&str]) -> Result<()> {
    let output = tepui(masters, tls, arguments)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// What a command says on standard error that has to fail.
fn refused(masters: &str, tls: &[String], arguments: &[&str]) -> Result<String> {
    let output = tepui(masters, tls, arguments)?;
    ensure!(!output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// Runs a task, which is tried again while leaders change.
fn run_task(masters: &str, tls: &[String]) -> Result<()> {
    wait_for("a task", PATIENCE, || {
        let output = tepui(masters, tls, &["run", "--", "echo", "hello"])?;
        ensure!(output.stdout == b"hello\n", "{output:?}");
        Ok(Some(()))
    })
}

#[test]
fn everybody_speaks_tls_also_when_certificates_change() -> Result<()> {
    let (first, second) = (Authority::new("first")?, Authority::new("second")?);
    let files = Files::new(&first, "cluster", 2100)?;
    let mut flags = files.flags("");
    flags.extend(files.flags("peer_"));
    // For the eyes of this test alone, which look in clear text.
    flags.push("--tls_support_downgrade".into());
    let mut masters = Masters::start(3, &texts(&flags))?;
    let mut agent = files.flags("");
    agent.extend(["--containerizers=process", "--tls_support_downgrade"].map(str::to_owned));
    for _ in 0..2 {
        masters.add_agent(&texts(&agent))?;
    }
    run_task(&masters.addresses(), &files.flags(""))?;
    // Nothing else would show it: they work either way, and take much more of their masters' memory.
    for told in masters.agents.iter().map(|it| it.output()) {
        assert!(
            told.contains("registered") && !told.contains("by HTTP/2"),
            "{told}"
        );
    }
    for transport in [Transport::Grpc, Transport::Http] {
        subscribe(&masters, &files, transport)?;
    }

    // Everybody gets certificates of another authority, and knows both for a while.
    let both = format!("{}{}", first.certificate, second.certificate);
    std::fs::write(files.path("ca"), both)?;
    second.sign(files.0.path(), "cluster", 2100)?;
    for master in 0..3 {
        masters.process(master)?.signal(Signal::HUP)?;
    }
    let newer = Files::new(&second, "operator", 2100)?;
    wait_for("the new certificate", PATIENCE, || {
        done(&masters.addresses(), &newer.flags(""), &["agents"]).map(Some)
    })?;
    // Masters and agents find each other again with it.
    let leader = masters.leader()?;
    masters.kill(leader)?;
    masters.leader_but(leader)?;
    masters.run(leader)?;
    masters.wait_for_follower(leader)?;
    run_task(&masters.addresses(), &newer.flags(""))
}

fn subscribe(masters: &Masters, files: &Files, transport: Transport) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let info = task::framework("", "secret");
        let addresses = masters.masters.iter().map(|it| it.address.to_string());
        let options = Options::new(addresses.clone(), info).transport(transport);
        let mut session = Session::start(options.tls(files.client()))?;
        let event = tokio::time::timeout(PATIENCE, session.events.next()).await?;
        let event = event.context("the end")??;
        ensure!(matches!(event, Event::Subscribed { .. }), "{event:?}");
        session.driver.teardown().await?;
        let options = tepui_scheduler_api::state::Options::new(addresses);
        let state = State::with(options.tls(files.client()))?;
        ensure!(state.get("nothing").await?.is_none());
        Ok(())
    })
}

#[test]
fn who_cannot_be_believed_is_told_why() -> Result<()> {
    let (own, other) = (Authority::new("own")?, Authority::new("other")?);
    let files = Files::new(&own, "master", 2100)?;
    let mut masters = Masters::named(1, &texts(&files.flags("")))?;
    masters.run(0)?;
    masters.wait_for_word(0, "listens on https://")?;
    let (address, tls) = (masters.addresses(), files.flags(""));
    let agents = || refused(&address, &[], &["agents"]);
    // In clear text, over HTTP and over gRPC.
    ensure!(
        agents()?.contains("this port speaks TLS alone"),
        "{}",
        agents()?
    );
    let get = refused(&address, &[], &["state", "get", "x"])?;
    ensure!(get.contains("this port speaks TLS alone"), "{get}");
    // Without authorities nobody is believed.
    let url = format!("https://{address}");
    let unknown = refused(&url, &[], &["agents"])?;
    ensure!(unknown.contains("https needs --tls_ca_file"), "{unknown}");
    let others = Files::new(&other, "me", 2100)?;
    let wrong = refused(&address, &others.flags(""), &["agents"])?;
    ensure!(wrong.contains("UnknownIssuer"), "{wrong}");
    done(&url, &tls, &["agents"])?;

    let plain = Masters::start(1, &[])?;
    let clear = refused(&plain.addresses(), &tls, &["agents"])?;
    ensure!(clear.contains("does not speak TLS"), "{clear}");

    own.sign(files.0.path(), "master", 2001)?;
    masters.process(0)?.signal(Signal::HUP)?;
    wait_for("the expired certificate", PATIENCE, || {
        let output = tepui(&address, &tls, &["agents"])?;
        let error = String::from_utf8(output.stderr)?;
        Ok(error.contains("expired").then_some(()))
    })
}

#[test]
fn a_certificate_says_who_somebody_is() -> Result<()> {
    let own = Authority::new("own")?;
    let files = Files::new(&own, "master", 2100)?;
    let mut flags = files.flags("");
    flags.push("--tls_client_certs=optional".into());
    flags.push("--authenticate_http_readonly".into());
    let mut masters = Masters::named(1, &texts(&flags))?;
    masters.run(0)?;
    masters.wait_for_word(0, "listens on https://")?;
    let address = masters.addresses();
    let operator = Files::new(&own, "operator", 2100)?;
    let shown = operator.flags("");
    done(&address, &shown, &["agents"])?;
    let nobody = refused(&address, &shown[..1], &["agents"])?;
    ensure!(nobody.contains("asks for an account"), "{nobody}");
    Ok(())
}
