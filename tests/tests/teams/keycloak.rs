//! Single sign-on with a real Keycloak on loopback, set up as the manual says. `make test-slow` runs it.

use super::{
    provider::field,
    site::{Client, Site, expect, private_file},
};
use crate::dependency_rules::workspace_root;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{fs, process::Command, time::Duration};
use tepui_tests::{
    cluster::{free_port, wait_for},
    discovery::ProcessTree,
    http::Response,
};

const REALM: &str = include_str!("keycloak-realm.json");
/// It has characters that HTTP Basic authentication must encode.
const CLIENT_SECRET: &str = "se cret:+%of/tepui";
const START_TIMEOUT: Duration = Duration::from_secs(600);

fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

struct Keycloak {
    issuer: String,
    _process: ProcessTree,
    dir: tempfile::TempDir,
}

impl Keycloak {
    fn start() -> Result<Keycloak> {
        let installed = output(&mut Command::new(
            workspace_root().join("scripts/keycloak.sh"),
        ))?;
        // Keycloak rewrites its own files at the first start.
        let (dir, port) = (tempfile::tempdir()?, free_port()?);
        let home = dir.path().join("keycloak");
        output(Command::new("cp").args(["-a", installed.trim()]).arg(&home))?;
        fs::create_dir_all(home.join("data/import"))?;
        fs::write(home.join("data/import/site-realm.json"), REALM)?;
        let mut command = Command::new(home.join("bin/kc.sh"));
        command
            .args([
                "start-dev",
                "--import-realm",
                "--db=dev-mem",
                "--cache=local",
            ])
            .args(["--http-host=127.0.0.1", &format!("--http-port={port}")])
            .env("QUARKUS_ANALYTICS_DISABLED", "true")
            .env("JAVA_OPTS_APPEND", "-XX:TieredStopAtLevel=1");
        let process = ProcessTree::spawn(&mut command, dir.path().join("log"))?;
        let issuer = format!("http://127.0.0.1:{port}/realms/site");
        let started = wait_for("Keycloak", START_TIMEOUT, || {
            Ok(process.log_tail().contains("Listening on").then_some(()))
        });
        started.with_context(|| process.log_tail())?;
        Ok(Keycloak {
            issuer,
            _process: process,
            dir,
        })
    }

    /// Returns the browser of `user`, which keeps its cookies.
    fn browser(&self, user: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.current_dir(self.dir.path());
        curl.args(["-sS", "--noproxy", "*", "-b", user, "-c", user]);
        curl
    }

    /// Returns a browser that sends the name and password of `user`.
    fn login_form(&self, user: &str) -> Command {
        let mut curl = self.browser(user);
        curl.args(["-d", &format!("username={user}&password=secret-of-{user}")]);
        curl
    }

    fn sign_in(&self, anonymous: &Client, user: &str) -> Result<Response> {
        let mut request = json!({"redirect_uri": "http://127.0.0.1:5059/callback"});
        let started = anonymous.send("POST", "/tepui/v1/sso/start", &request)?;
        let started = started.json()?;
        let page = output(
            self.browser(user)
                .arg(started["url"].as_str().context("url")?),
        )?;
        let (_, action) = page.split_once("action=\"").context("no login form")?;
        let (action, _) = action.split_once('"').context("no login form")?;
        let mut form = self.login_form(user);
        form.args(["-o", "page", "-w", "%{redirect_url}"]);
        let redirect = output(form.arg(action.replace("&amp;", "&")))?;
        ensure!(
            field(&redirect, "state") == started["state"].as_str(),
            "{redirect}"
        );
        request["code"] = json!(field(&redirect, "code"));
        request["verifier"] = started["verifier"].clone();
        anonymous.send("POST", "/tepui/v1/sso/finish", &request)
    }

    fn access_token(&self, user: &str, client: &str) -> Result<String> {
        let mut form = self.login_form(user);
        form.args(["-d", &format!("grant_type=password&client_id={client}")]);
        let tokens = output(form.arg(format!("{}/protocol/openid-connect/token", self.issuer)))?;
        let tokens: Value = serde_json::from_str(&tokens)?;
        let token = tokens["access_token"].as_str();
        Ok(token.with_context(|| tokens.to_string())?.to_owned())
    }
}

#[test]
fn people_and_listed_clients_get_the_levels_of_their_groups() -> Result<()> {
    let keycloak = Keycloak::start()?;
    let site = Site::start()?;
    let (ops, anonymous) = (&site.ops, site.anonymous());
    site.enable_teams()?;
    let secret = private_file(keycloak.dir.path(), "client_secret_file", CLIENT_SECRET)?;
    let issuer = &keycloak.issuer;
    let settings = format!("--yes sso set --issuer {issuer} --client_id tepui {secret}");
    ops.run(&settings)?;
    ops.run("auth grant group:/shop/devs deployer --team shop")?;

    // The realm sends `amr` as a string, where the standard has a list.
    let signed_in = keycloak.sign_in(&anonymous, "dana")?;
    let session = signed_in.json()?["token"].take();
    expect(signed_in, 200, "sso:dana|/shop/devs")?;
    let dana = Client::new(ops.address, "", session.as_str().context("token")?);
    ensure!(dana.run("auth whoami")?.contains("shop: deployer"));
    expect(
        keycloak.sign_in(&anonymous, "erik")?,
        403,
        "none of the groups",
    )?;

    let program = Client::new(ops.address, "", &keycloak.access_token("dana", "ci")?);
    expect(program.get("/tepui/v1/teams")?, 401, "another client")?;
    ops.run(&format!("{settings} --clients ci"))?;
    program.wait_for_status("/tepui/v1/teams", 200)?;
    let at_scheduler = program.at(site.marathon.address);
    at_scheduler.wait_for_status("/v2/apps", 200)
}
