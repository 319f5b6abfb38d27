//! A real master admits, renews and removes hosts. `make test-init` covers the commands, which need
//! systemd.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, process::Command};
use tepui_auth::hosts::{Host, HostComponent, Role, id_of};
use tepui_certificates::{issue, issue_first_operator, new_authority, new_key, public_key};
use tepui_operator_api::Api;
use tepui_test_support::{ports::free_loopback_ip, process::Process};
use tepui_tests::{
    cluster::{binary, free_port, wait_for},
    http::DEFAULT_TIMEOUT,
};

const TEAMS: &str = "/tepui/v1/teams/update";
const UPDATE: &str = "/tepui/v1/hosts/update";
const NODES: &str = "/tepui/v1/hosts/nodes";
const JOIN: &str = "/tepui/v1/hosts/join";
const RENEW: &str = "/tepui/v1/hosts/renew";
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
        let api = Api::new([&self.master])?.tls(&tls)?;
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

#[test]
fn a_host_gets_only_its_own_certificates_and_only_while_it_is_a_member() -> Result<()> {
    let (ip, port) = (free_loopback_ip()?, free_port()?);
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
        components: [HostComponent::Master].into(),
    };
    let keys = [Role::Master, Role::Operator].map(|it| (it, public.clone()));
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
    let _master = Process::spawn(&mut master, site.dir.path().join("log"))?;

    let bootstrap = issue_first_operator(&authority, &public, now)?;
    wait_for("teams", DEFAULT_TIMEOUT, || {
        site.send(Some(&bootstrap), TEAMS, json!({"enable": {}}))
            .map(Some)
    })?;
    let root = Some(&*own[&Role::Operator]);
    refused(site.send(root, BACKUP, Value::Null), "needs the level")?;
    let init = json!({"init": {"id": id_of("first"), "host": first, "authority": authority}});
    site.send(Some(&bootstrap), UPDATE, init)?;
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
