//! One pasted command gives another computer a context and a session.

use super::site::{Site, run, stdout};
use anyhow::{Result, ensure};
use std::{fs, process::Output};

struct Laptop<'a> {
    site: &'a Site,
    home: tempfile::TempDir,
}

impl Laptop<'_> {
    fn new(site: &Site) -> Result<Laptop<'_>> {
        let home = tempfile::tempdir()?;
        Ok(Laptop { site, home })
    }

    fn run(&self, line: &str, input: &str) -> Result<Output> {
        let mut command = self.site.client(self.home.path());
        run(command.args(line.split(' ')).current_dir("/"), input)
    }

    fn succeeds(&self, line: &str) -> Result<String> {
        stdout(self.run(line, "")?)
    }

    fn fails(&self, line: &str, input: &str, reason: &str) -> Result<()> {
        let output = self.run(line, input)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success(), "{line}: {errors}");
        ensure!(errors.contains(reason), "{line}: {errors}");
        ensure!(!errors.contains("unreachable"), "{line}: {errors}");
        Ok(())
    }

    /// Returns the text of the contexts and of all sessions.
    fn stored(&self) -> Result<String> {
        let dir = self.home.path().join("tepui");
        let mut text = fs::read_to_string(dir.join("config.toml"))?;
        for session in fs::read_dir(dir.join("sessions"))? {
            text += &fs::read_to_string(session?.path())?;
        }
        Ok(text)
    }
}

fn login_tokens(site: &Site) -> Result<Vec<String>> {
    let listed = site.tepui(&["token", "list"])?;
    let names = listed
        .split_whitespace()
        .filter(|word| word.starts_with("ada/login-"));
    Ok(names.map(str::to_owned).collect())
}

#[test]
fn a_pasted_command_pins_the_ca_and_leaves_a_token() -> Result<()> {
    let site = Site::start()?;
    let password = site.tepui(&["user", "create", "ada"])?;
    site.tepui(&["team", "create", "shop"])?;
    site.tepui(&["auth", "grant", "ada", "deployer", "--team=shop"])?;
    let shared = site.tepui(&["context", "share"])?;
    let pasted = shared.trim().trim_start_matches("tepui ");
    let account = "--user ada --password_stdin";
    let login = format!("{pasted} --context prod {account}");
    let laptop = Laptop::new(&site)?;

    let foreign = format!(
        "login {} --ca_hash {} {account}",
        site.master,
        "0".repeat(32)
    );
    laptop.fails(
        &foreign,
        &password,
        "no master of the cluster with this --ca_hash",
    )?;
    laptop.fails(
        &login.replace("127.0.0.1", "localhost"),
        &password,
        "is for other names",
    )?;
    laptop.fails(&login, "not the password", "the password is wrong")?;
    laptop.fails(pasted, "", "--password_stdin")?;
    ensure!(laptop.succeeds("context list --json")?.trim() == "[]");

    let signed_in = stdout(laptop.run(&login, &password)?)?;
    ensure!(signed_in.contains("ada (shop: deployer); the current context is prod"));
    laptop.succeeds("status")?;
    ensure!(laptop.succeeds("context share")? == shared);
    ensure!(!laptop.stored()?.contains(password.trim()));

    // Another sign-in replaces the token, which an operator can revoke.
    let again = format!("login {account}");
    stdout(laptop.run(&again, &password)?)?;
    let tokens = login_tokens(&site)?;
    ensure!(tokens.len() == 1, "{tokens:?}");
    site.tepui(&["token", "revoke", &tokens[0]])?;
    laptop.fails("agents", "", "sign in again with `tepui login`")?;

    stdout(laptop.run(&again, &password)?)?;
    laptop.succeeds("logout")?;
    ensure!(login_tokens(&site)?.is_empty());
    laptop.fails("agents", "", "run `tepui login`")?;

    stdout(laptop.run(&again, &password)?)?;
    laptop.succeeds("context delete prod")?;
    ensure!(laptop.stored()?.trim().is_empty(), "{}", laptop.stored()?);
    laptop.fails("context delete prod", "", "unknown context")
}

#[test]
fn a_context_works_in_any_directory_and_names_a_wrong_certificate() -> Result<()> {
    let site = Site::start()?;
    let laptop = Laptop::new(&site)?;
    fs::write(site.path("masters"), &site.master)?;
    let misnamed = site.master.replace("127.0.0.1", "localhost");
    for (name, masters) in [("prod", "file://masters"), ("misnamed", &misnamed)] {
        let mut add = site.client(laptop.home.path());
        add.args([
            "context",
            "add",
            name,
            "--master",
            masters,
            "--tls_ca_file=ca.pem",
        ]);
        add.args(["--tls_cert_file=operator.pem", "--tls_key_file=key"]);
        stdout(run(&mut add, "")?)?;
    }
    laptop.succeeds("status")?;
    laptop.fails("--context misnamed status", "", "is for other names")
}
