//! A real master admits, renews and removes hosts. `make test-init` covers the commands, which need
//! systemd.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, TcpStream},
    path::PathBuf,
    process::Command,
};
use tepui_auth::hosts::{Host, HostComponent, Role, id_of};
use tepui_certificates::{issue, issue_first_operator, new_authority, new_key, public_key};
use tepui_operator_api::Api;
use tepui_test_support::{namespaces, ports::free_loopback_ip, process::Process};
use tepui_tests::{
    cluster::{binary, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
};

const TEAMS: &str = "/tepui/v1/teams/update";
const UPDATE: &str = "/tepui/v1/hosts/update";
const NODES: &str = "/tepui/v1/hosts/nodes";
const JOIN: &str = "/tepui/v1/hosts/join";
const RENEW: &str = "/tepui/v1/hosts/renew";
const SETTINGS: &str = "/tepui/v1/hosts/settings";
const RESTART: &str = "/tepui/v1/hosts/restart";
const BACKUP: &str = "/tepui/v1/backup";

/// All certificates here are for one key.
struct Site {
    dir: tempfile::TempDir,
    master: String,
    runtime: tokio::runtime::Runtime,
}

impl Site {
    fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        fs::write(self.dir.path().join(name), text)?;
        Ok(self.dir.path().join(name))
    }

    /// Sends a POST request, or a GET request without a body.
    fn send(&self, certificate: Option<&str>, path: &str, body: Value) -> Result<Value> {
        let mut tls = tepui_tls::Client::new(self.dir.path().join("ca"));
        if let Some(text) = certificate {
            tls = tls.with_client_cert(self.write("client", text)?, self.dir.path().join("key"));
        }
        // As for the first password of `tepui init`: a new timeout keeps the CA and the certificate.
        let api = Api::new([&self.master])?.tls(&tls)?;
        let api = api.read_timeout(std::time::Duration::from_secs(30))?;
        let method = if body.is_null() { "GET" } else { "POST" };
        Ok(self
            .runtime
            .block_on(api.request(method, path, &[], &body))?)
    }
}

fn refused(result: Result<Value>, reason: &str) -> Result<()> {
    let error = result
        .err()
        .with_context(|| format!("not refused: {reason}"))?;
    ensure!(error.to_string().contains(reason), "{reason}: {error}");
    Ok(())
}

/// `renewal` is that of the host `second`, which runs a balancer with the certificate `balancer`.
fn check_settings_and_restarts(
    site: &Site,
    root: Option<&str>,
    balancer: Option<&str>,
    mut renewal: Value,
) -> Result<()> {
    let values = json!({"lb.group": "inner", "chronos.mail_password": "sesame"});
    let set = json!({"set_settings": {"values": values}});
    let request = json!({"id": 7, "servers": ["lb"]});
    let restart = json!({"host": id_of("second"), "request": request});
    for (path, body) in [
        (UPDATE, &set),
        (RESTART, &restart),
        (SETTINGS, &Value::Null),
    ] {
        refused(site.send(balancer, path, body.clone()), "needs the level")?;
    }
    ensure!(site.send(None, RENEW, renewal.clone())?["restart"].is_null());

    site.send(root, UPDATE, set)?;
    ensure!(site.send(root, SETTINGS, Value::Null)?["settings"] == values);
    renewal["report"]["servers"] = json!({"overridden": ["lb.group"], "settings_digest": "old"});
    let files = wait_for("the request", DEFAULT_TIMEOUT, || {
        site.send(root, RESTART, restart.clone())?;
        let files = site.send(None, RENEW, renewal.clone())?;
        Ok((files["restart"] == request).then_some(files))
    })?;
    ensure!(files["settings"] == json!({"lb.group": "inner"}), "{files}");

    let list = site.send(root, "/tepui/v1/hosts", Value::Null)?;
    ensure!(list["hosts"][1]["settings_pending"] == true, "{list}");
    let text = list.to_string();
    ensure!(
        text.contains("hosts differ from the cluster's lb.group: second"),
        "{text}"
    );
    ensure!(
        !text.contains("sesame") && !text.contains("digest"),
        "{text}"
    );
    Ok(())
}

#[test]
fn a_host_gets_only_its_own_certificates_and_only_while_it_is_a_member() -> Result<()> {
    let (site, _master, certificates) = start_first_host(free_loopback_ip()?, free_port()?)?;
    let (root, now) = (
        Some(&*certificates[&Role::Operator]),
        std::time::UNIX_EPOCH.elapsed()?.as_secs(),
    );
    let public = public_key(&fs::read_to_string(site.dir.path().join("key"))?)?;
    let token = json!({"create_token": {"components": ["balancer"], "seconds": 600}});
    let token = site.send(root, UPDATE, token)?["token"].take();

    let keys = json!({"lb": public, "master": public, "peer": public, "operator": public});
    let renewal =
        |held: &Value| json!({"secret": "second", "keys": keys, "report": {"held": held}});
    let nothing = json!({"generation": 0, "at": 0});
    let join = |token: &Value, component: &str, address: &str| {
        let host = json!({"name": "second", "address": address, "components": [component]});
        site.send(
            None,
            JOIN,
            json!({"token": token, "host": host, "renewal": renewal(&nothing)}),
        )
    };
    refused(
        site.send(None, RENEW, renewal(&nothing)),
        "this host is unknown",
    )?;
    refused(
        join(&json!("guess"), "balancer", "127.0.0.1"),
        "token: it is unknown",
    )?;
    refused(
        join(&token, "master", "127.0.0.1"),
        "the token allows only balancer",
    )?;
    refused(
        join(&token, "balancer", "192.0.2.7"),
        "the request comes from",
    )?;
    let files = join(&token, "balancer", "127.0.0.1")?["files"].take();
    let certificates = files["issued"]["certificates"]
        .as_object()
        .context("none issued")?;
    ensure!(
        certificates.keys().eq(["lb"]) && files["authority"].is_null(),
        "{files}"
    );
    let (balancer, held) = (certificates["lb"].as_str(), &files["issued"]["issuance"]);
    site.send(balancer, "/tepui/v1/routes", Value::Null)?;
    refused(site.send(balancer, BACKUP, Value::Null), "needs the level")?;

    ensure!(site.send(None, RENEW, renewal(held))?["issued"].is_null());
    let newer = renewal(&json!({"generation": 2, "at": now}));
    refused(site.send(None, RENEW, newer), "has a newer CA")?;
    check_settings_and_restarts(&site, root, balancer, renewal(held))?;
    site.send(root, UPDATE, json!({"start_rotation": {}}))?;
    let renewed = site.send(None, RENEW, renewal(held))?;
    // The master still has only the first CA.
    let balancer = renewed["issued"]["certificates"]["lb"].as_str();
    site.send(
        Some(balancer.context("not renewed")?),
        "/tepui/v1/routes",
        Value::Null,
    )?;

    site.send(root, UPDATE, json!({"remove": {"id": id_of("second")}}))?;
    refused(
        site.send(balancer, "/tepui/v1/routes", Value::Null),
        "needs the level",
    )?;
    refused(site.send(None, RENEW, renewal(held)), "was removed")?;
    refused(join(&token, "balancer", "127.0.0.1"), "was removed")?;

    let invitation = site.send(
        root,
        NODES,
        json!({"invite": {"name": "p-1", "seconds": 600}}),
    )?;
    let host = json!({"name": "localhost", "address": "127.0.0.1", "components": ["agent"]});
    let renewal = json!({"secret": "node", "keys": {"agent": public}, "report": {}});
    let request = json!({"token": invitation["token"], "host": host, "renewal": renewal});
    ensure!(site.send(None, JOIN, request)?["host"]["name"] == "p-1");
    site.send(root, NODES, json!({"remove": {"name": "p-1"}}))?;
    refused(site.send(None, RENEW, renewal), "was removed")
}

/// Starts a master and makes it the first host. Also returns that host's certificates.
fn start_first_host(ip: Ipv4Addr, port: u16) -> Result<(Site, Process, BTreeMap<Role, String>)> {
    let site = Site {
        dir: tempfile::tempdir()?,
        master: format!("{ip}:{port}"),
        runtime: tokio::runtime::Runtime::new()?,
    };
    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
    let (authority, key) = (new_authority(None, 3600, now)?, new_key()?);
    let public = public_key(&key)?;
    let first = Host {
        name: "first".into(),
        address: ip.into(),
        names: Default::default(),
        components: [HostComponent::Master, HostComponent::Agent].into(),
    };
    let keys = [Role::Master, Role::Operator, Role::Agent].map(|role| (role, public.clone()));
    let own = issue(&authority, (&id_of("first"), &first), &keys.into(), now)?.certificates;
    let mut master = Command::new(binary("tepui-master"));
    for (name, text) in [
        ("ca", &authority.cluster.root),
        ("cert", &own[&Role::Master]),
        ("key", &key),
    ] {
        master.arg(format!(
            "--tls_{name}_file={}",
            site.write(name, text)?.display()
        ));
    }
    for realm in [
        "agents",
        "http_frameworks",
        "http_readonly",
        "http_readwrite",
    ] {
        master.arg(format!("--authenticate_{realm}"));
    }
    master.args([
        "--tls_client_certs=optional",
        "--operators=operator",
        "--raft_port=0",
    ]);
    master.args([format!("--ip={ip}"), format!("--port={port}")]);
    master.arg("--work_dir").arg(site.dir.path().join("work"));
    let master = Process::spawn(&mut master, site.dir.path().join("log"))?;

    let bootstrap = issue_first_operator(&authority, &public, now)?;
    wait_for("teams", DEFAULT_TIMEOUT, || {
        site.send(Some(&bootstrap), TEAMS, json!({"enable": {}}))
            .map(Some)
    })?;
    let root = Some(&*own[&Role::Operator]);
    refused(site.send(root, BACKUP, Value::Null), "needs the level")?;
    let init = json!({"init": {"id": id_of("first"), "host": first, "authority": authority}});
    site.send(Some(&bootstrap), UPDATE, init)?;
    Ok((site, master, own))
}

#[test]
fn agents_learn_the_dns_servers_without_a_network_and_doctor_finds_an_open_one() -> Result<()> {
    namespaces::run_isolated(|| {
        let public_ip = Ipv4Addr::new(203, 0, 113, 5);
        namespaces::run_command(&format!("ip address add {public_ip} dev lo"))?;
        namespaces::run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        let (site, _master, certificates) = start_first_host(public_ip, 5050)?;
        site.write("operator", &certificates[&Role::Operator])?;
        let tepui = |words: &str| {
            let mut command = Command::new(binary("tepui"));
            command
                .current_dir(site.dir.path())
                .env("HOME", site.dir.path());
            command
                .args(words.split(' '))
                .arg(format!("--master={}", site.master));
            command.args([
                "--tls_ca_file=ca",
                "--tls_cert_file=operator",
                "--tls_key_file=key",
            ]);
            command
        };
        for (flag, is_open) in [("--ttl=60", true), ("--allow_clients=cluster", false)] {
            let mut dns = tepui(&format!("dns --listen={public_ip} --resolvers=none {flag}"));
            let _dns = Process::spawn(&mut dns, site.dir.path().join("dns.log"))?;
            wait_for("DNS", DEFAULT_TIMEOUT, || {
                Ok(TcpStream::connect((public_ip, 8123)).ok())
            })?;
            let report = String::from_utf8(tepui("doctor").output()?.stdout)?;
            let expected = if is_open {
                "203.0.113.5 answers everyone"
            } else {
                "ok       names"
            };
            ensure!(report.contains(expected), "{report}");
        }

        site.write("agent.pem", &certificates[&Role::Agent])?;
        let mut agent = Command::new(binary("tepui-agent"));
        agent.current_dir(site.dir.path());
        agent.args([
            format!("--master={}", site.master),
            format!("--ip={public_ip}"),
        ]);
        agent.args([
            "--tls_ca_file=ca",
            "--tls_cert_file=agent.pem",
            "--tls_key_file=key",
        ]);
        agent.args([
            "--work_dir=agent",
            "--containerizers=process",
            "--cgroups_inherit=true",
        ]);
        agent.arg("--cluster_dns=true");
        let agent = Process::spawn(&mut agent, site.dir.path().join("agent.log"))?;
        let mut run = tepui("run");
        let run = run
            .args(["--", "grep", "^nameserver", "/etc/resolv.conf"])
            .output()?;
        let expected = b"nameserver 169.254.53.1\nnameserver 203.0.113.5\n";
        ensure!(run.stdout == expected, "{run:?}\n{}", agent.log_tail());
        Ok(())
    })
}
