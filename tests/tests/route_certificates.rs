//! The load balancers' certificates: those that teams add, and those that Pebble issues.

use crate::{
    returning_hosts::{apply, wait_for_text},
    teams::site::{Client, Site},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use tepui_test_support::namespaces::run_command;
use tepui_tests::{
    cluster::{require_program, wait_for},
    cni,
    discovery::ProcessTree,
    http::DEFAULT_TIMEOUT,
};

const HOST: &str = "shop.example";
const BALANCERS: [&str; 2] = ["127.0.0.2", "127.0.0.3"];
const PEBBLE_LOG: &str = "pebble.log";

/// A cluster with teams and two balancers, in namespaces of its own.
struct Rig {
    site: Site,
    shop: Client,
    lab: Client,
    balancer: Client,
    balancers: Vec<ProcessTree>,
    dir: tempfile::TempDir,
}

fn with_rig(test: impl FnOnce(&mut Rig) -> Result<()> + Send) -> Result<()> {
    require_program("haproxy", "haproxy")?;
    cni::run_isolated(|_| {
        run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        let site = Site::start()?;
        site.ops.refused(
            "certificate acme https://127.0.0.1:1/ --accept-terms",
            "tepui auth enable",
        )?;
        let (shop, lab) = site.enable_teams()?;
        site.ops.run("auth grant lb balancer")?;
        let balancer = site.account("lb");
        let mut rig = Rig {
            site,
            shop,
            lab,
            balancer,
            balancers: Vec::new(),
            dir: tempfile::tempdir()?,
        };
        for address in BALANCERS {
            rig.balancers.push(rig.start_balancer(address)?);
        }
        apply(&rig.shop, &web(&[HOST]))?;
        test(&mut rig).with_context(|| rig.balancers[0].log_tail())
    })
}

fn web(hosts: &[&str]) -> Value {
    let routes: Vec<Value> = hosts
        .iter()
        .map(|host| json!({"host": host, "https": true}))
        .collect();
    json!({"id": "/shop/web", "cpus": 0.1, "mem": 32, "routes": routes, "cmd": "echo hello >index.html; exec busybox httpd -f -p $PORT0"})
}

fn shell(dir: &Path, script: &str) -> Result<String> {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn eventually<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    wait_for("success", 2 * DEFAULT_TIMEOUT, || attempt().map(Some))
}

impl Rig {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn start_balancer(&self, address: &str) -> Result<ProcessTree> {
        let line = format!(
            "lb --bind {address} --work_dir {}",
            self.path(address).display()
        );
        ProcessTree::spawn(
            &mut self.balancer.command(&line),
            self.path(&format!("{address}.log")),
        )
    }

    /// Writes `NAME.pem` and `NAME.key`, and returns the arguments that add them.
    fn make_certificate(&self, name: &str, names: &str) -> Result<String> {
        let request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext basicConstraints=CA:FALSE";
        shell(
            self.dir.path(),
            &format!(
                "{request} -subj '/O={name}' -addext subjectAltName={names} -keyout {name}.key -out {name}.pem"
            ),
        )?;
        Ok(format!(
            "certificate add {0}.pem {0}.key",
            self.path(name).display()
        ))
    }

    /// Fetches the page from a balancer, and trusts only `ca`.
    fn fetch(&self, host: &str, balancer: &str, ca: &str) -> Result<()> {
        let curl = format!(
            "curl -fsS --noproxy '*' --cacert {ca} --resolve {host}:443:{balancer} https://{host}/"
        );
        ensure!(shell(self.dir.path(), &curl)? == "hello");
        Ok(())
    }

    fn wait_until_served(&self, host: &str, ca: &str) -> Result<()> {
        BALANCERS
            .iter()
            .try_for_each(|balancer| eventually(|| self.fetch(host, balancer, ca)))
    }

    fn count_in_pebble_log(&self, text: &str) -> Result<usize> {
        Ok(fs::read_to_string(self.path(PEBBLE_LOG))?
            .matches(text)
            .count())
    }
}

#[test]
fn a_team_adds_certificates_for_its_hosts_and_only_balancers_get_the_keys() -> Result<()> {
    with_rig(|rig| {
        wait_for_text(&rig.shop, "certificate list", "no ACME directory is set")?;
        let add = rig.make_certificate("first", "DNS:shop.example")?;
        rig.lab.refused(&add, "--hosts")?;
        rig.shop.refused(
            &rig.make_certificate("wide", "DNS:shop.example,DNS:bank.example")?,
            "bank.example",
        )?;
        rig.shop
            .refused(&add.replace("first.key", "wide.key"), "does not belong")?;
        rig.shop
            .refused("certificate acme letsencrypt-staging", "--accept-terms")?;
        rig.shop.refused(
            "certificate acme https://127.0.0.1:1/ --accept-terms",
            "operator",
        )?;
        rig.shop.run(&add)?;
        rig.wait_until_served(HOST, "first.pem")?;
        let redirect = format!(
            "curl -s --noproxy '*' -w '%{{redirect_url}}' -H 'Host: {HOST}' http://{}/a",
            BALANCERS[0]
        );
        assert_eq!(shell(rig.dir.path(), &redirect)?, "https://shop.example/a");

        assert_eq!(
            rig.shop.json("certificate list")?["certificates"][0]["state"],
            "valid"
        );
        assert_eq!(rig.lab.json("certificate list")?["certificates"], json!([]));
        rig.lab
            .refused("certificate remove shop.example", "--hosts")?;
        for client in [&rig.site.ops, &rig.shop] {
            assert_eq!(client.get("/tepui/v1/certificates/bundle")?.status, 403);
        }
        for path in [
            "/tepui/v1/certificates",
            "/state",
            "/tepui/v1/endpoints",
            "/tepui/v1/events",
        ] {
            ensure!(
                !rig.site.ops.get(path)?.text().contains("PRIVATE KEY"),
                "{path}"
            );
        }

        rig.shop
            .run(&rig.make_certificate("second", "DNS:shop.example")?)?;
        rig.wait_until_served(HOST, "second.pem")?;
        let saved = fs::read_dir(rig.path(BALANCERS[0]).join("cluster-certificates"))?;
        let modes: Result<Vec<u32>> = saved
            .map(|entry| Ok(entry?.metadata()?.permissions().mode() & 0o77))
            .collect();
        assert_eq!(modes?, [0]);
        rig.shop.run("certificate remove shop.example")?;
        eventually(|| {
            rig.fetch(HOST, BALANCERS[0], "second.pem")
                .err()
                .context("still served")
        })?;

        // A balancer that restarts without the masters has its copy.
        rig.shop.run(&add)?;
        rig.wait_until_served(HOST, "first.pem")?;
        rig.site.cluster().master.kill()?;
        rig.balancers.remove(0);
        rig.balancers.push(rig.start_balancer(BALANCERS[0])?);
        rig.wait_until_served(HOST, "first.pem")
    })
}

/// Starts Pebble, which finds the hosts at the balancers, and has the cluster open an account there.
fn start_pebble(rig: &Rig, program: &str, lifetime_seconds: u32) -> Result<ProcessTree> {
    // Only the second balancer outlives the test.
    fs::write(
        rig.path("hosts"),
        format!(
            "{} {HOST} www.{HOST}\n127.0.0.9 wrong.{HOST}\n",
            BALANCERS[1]
        ),
    )?;
    run_command(&format!(
        "mount --bind {} /etc/hosts",
        rig.path("hosts").display()
    ))?;
    rig.make_certificate("pebble", "IP:127.0.0.1")?;
    let key = "c2VjcmV0LW9mLXRoZS1jdXN0b21lci1hdC10aGUtY2E";
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": rig.path("pebble.pem"), "privateKey": rig.path("pebble.key"), "httpPort": 80, "tlsPort": 443,
        "externalAccountBindingRequired": true, "externalAccountMACKeys": {"customer": key},
        "retryAfter": {"authz": 1, "order": 1},
        "profiles": {"default": {"description": "", "validityPeriod": lifetime_seconds}},
    }});
    fs::write(rig.path("pebble.json"), config.to_string())?;
    fs::write(rig.path("eab"), key)?;
    let mut command = Command::new(program);
    command
        .arg("-config")
        .arg(rig.path("pebble.json"))
        .env("PEBBLE_VA_NOSLEEP", "1")
        .env("PEBBLE_AUTHZREUSE", "0");
    let pebble = ProcessTree::spawn(&mut command, rig.path(PEBBLE_LOG))?;
    let fetch_root =
        "curl -fsS --noproxy '*' --cacert pebble.pem -o root.pem https://127.0.0.1:15000/roots/0";
    eventually(|| shell(rig.dir.path(), fetch_root))?;
    let enable = format!(
        "certificate acme https://127.0.0.1:14000/dir --accept-terms --directory-ca {}",
        rig.path("pebble.pem").display()
    );
    rig.site.ops.refused(&enable, "externalAccountRequired")?;
    eventually(|| {
        rig.site.ops.run(&format!(
            "{enable} --eab-id customer --eab-key-file {}",
            rig.path("eab").display()
        ))
    })?;
    Ok(pebble)
}

/// Builds Pebble, before a test leaves the machine's network.
fn pebble_program() -> Result<String> {
    shell(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
        "scripts/pebble.sh",
    )
}

#[test]
fn acme_certificates_are_renewed_through_an_outage_and_the_loss_of_a_balancer() -> Result<()> {
    let program = pebble_program()?;
    with_rig(|rig| {
        let _pebble = start_pebble(rig, &program, 30)?;
        rig.wait_until_served(HOST, "root.pem")?;
        rig.balancers.remove(0);
        let outage = "INPUT -p tcp --dport 14000 -j REJECT";
        run_command(&format!("iptables -w -A {outage}"))?;
        wait_for_text(&rig.shop, "certificate list", "the CA does not answer")?;
        let issued = rig.count_in_pebble_log("Issued certificate")?;
        run_command(&format!("iptables -w -D {outage}"))?;
        eventually(|| {
            (rig.count_in_pebble_log("Issued certificate")? > issued)
                .then_some(())
                .context("not renewed")
        })?;
        wait_for_text(&rig.shop, "certificate list", " valid ")?;
        eventually(|| rig.fetch(HOST, BALANCERS[1], "root.pem"))
    })
}

#[test]
fn acme_order_is_finished_by_the_next_leader_and_a_refusal_has_the_reason() -> Result<()> {
    let program = pebble_program()?;
    with_rig(|rig| {
        // The CA's check hangs until the master has been replaced.
        let delay = format!("INPUT -d {} -p tcp --dport 80 -j DROP", BALANCERS[1]);
        run_command(&format!("iptables -w -A {delay}"))?;
        let _pebble = start_pebble(rig, &program, 86_400)?;
        eventually(|| {
            (rig.count_in_pebble_log("Attempting to validate")? > 0)
                .then_some(())
                .context("no check")
        })?;
        rig.site.cluster().master.kill()?;
        run_command(&format!("iptables -w -D {delay}"))?;
        rig.site.cluster().restart_master()?;
        rig.wait_until_served(HOST, "root.pem")?;
        assert_eq!(rig.count_in_pebble_log("Added order")?, 1);

        eventually(|| apply(&rig.shop, &web(&[HOST, "wrong.shop.example"])))?;
        wait_for_text(&rig.site.ops, "doctor", "connection refused")?;
        wait_for_text(&rig.shop, "certificate list", "next try at")?;
        let orders = rig.count_in_pebble_log("Added order")?;
        rig.shop.run("certificate retry wrong.shop.example")?;
        eventually(|| {
            (rig.count_in_pebble_log("Added order")? > orders)
                .then_some(())
                .context("no new order")
        })
    })
}
