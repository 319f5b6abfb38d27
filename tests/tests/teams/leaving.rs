//! What removed teams, users and tokens leave behind, and the record of changes of access.

use super::{
    APPS, JOBS, app, job,
    site::{Client, Site, expect},
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

const UPDATE: &str = "/tepui/v1/teams/update";

fn wait_for_text(text: &str, read: impl Fn() -> Result<String>) -> Result<String> {
    wait_for(text, DEFAULT_TIMEOUT, || {
        let all = read()?;
        ensure!(all.contains(text), "{all}");
        Ok(Some(all))
    })
}

fn warnings(client: &Client, line: &str) -> Result<String> {
    let output = client.command(line).output()?;
    let text = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{line}: {text}");
    Ok(text)
}

#[test]
fn a_removed_team_lists_what_it_leaves_and_no_new_team_gets_that_unasked() -> Result<()> {
    let site = Site::start()?;
    let (ops, (shop, lab)) = (&site.ops, site.enable_teams()?);
    shop.run("secret set shop/key first-owner")?;
    lab.run("secret set lab/key first-owner")?;
    let suspended = app("/shop/db", json!({"instances": 0}));
    expect(shop.send("POST", APPS, &suspended)?, 201, "")?;
    let report = job("shop.report", json!({}));
    expect(
        shop.send("POST", &format!("{JOBS}/iso8601"), &report)?,
        204,
        "",
    )?;

    let removal = ops.json("team remove shop")?;
    let left = removal["left"].as_array().context("left")?.iter();
    let commands = Vec::from_iter(left.filter_map(|object| object["command"].as_str()));
    let expected = [
        "tepui service delete /shop/db --wait",
        "tepui job delete shop.report --children detach",
        "tepui secret delete shop/key",
        "tepui quota remove shop",
    ];
    ensure!(commands == expected, "{commands:?}");
    ensure!(ops.run("team show shop")?.contains("shop/key"));
    let creation = json!({"create_team": {"name": "shop"}});
    expect(ops.send("POST", UPDATE, &creation)?, 409, "secret shop/key")?;
    ops.refused("team create shop", "--yes")?;
    for command in commands {
        ops.run(command.trim_start_matches("tepui "))?;
    }
    expect(ops.send("POST", UPDATE, &creation)?, 409, "history")?;
    ops.refused("team create shop", "its history")?;
    ops.run("--yes team create shop")?;
    for verb in ["create", "remove", "create"] {
        ops.run(&format!("team {verb} idle"))?;
    }

    ensure!(
        ops.run("team remove lab")?
            .contains("tepui secret delete lab/key")
    );
    ensure!(warnings(ops, "--yes team create lab")?.contains("secret lab/key"));
    let heir = site.token("lab/new")?;
    wait_for_text("lab/key", || heir.run("secret list")).map(drop)
}

#[test]
fn changes_of_access_and_failed_authentication_are_on_record() -> Result<()> {
    let mut site = Site::start()?;
    let (ops, (shop, _)) = (site.ops.clone(), site.enable_teams()?);
    ensure!(warnings(&ops, "auth grant bbo viewer --team lab")?.contains("misspelled"));
    ensure!(warnings(&ops, "auth grant bob operator --team lab")?.is_empty());
    ops.run("team update shop --allow_root true")?;
    let bob = site.account("bob");
    let first = bob.run("token create lab/first --level operator")?;
    let first = Client::new(ops.address, "", first.trim());
    let second = first.run("token create lab/second")?;
    let second = Client::new(ops.address, "", second.trim());

    let events = |client: &Client| client.run("events --limit 200");
    let all = wait_for_text("token lab/second", || events(&ops))?;
    ensure!(all.contains("team shop: root changed from false to true"));
    let created = ops.get("/tepui/v1/history?where=event=token_created")?;
    expect(created, 200, r#""principal":"lab/first""#)?;
    let of_lab = events(&bob)?;
    ensure!(
        of_lab.contains("lab/second") && !of_lab.contains("shop"),
        "{of_lab}"
    );
    ensure!(!events(&shop)?.contains("token"));

    ensure!(
        ops.run("user remove bob")?
            .contains("tepui token revoke lab/first")
    );
    second.run("ps")?;
    let revoked = ops.run("token revoke lab/first --revoke_created")?;
    ensure!(revoked.contains("revoked token lab/second"), "{revoked}");
    for _ in 0..3 {
        expect(second.get("/state")?, 401, "revoked")?;
    }
    let misplaced = Client::new(ops.address, "misplaced-password", "ops");
    expect(misplaced.get("/state")?, 401, "")?;
    let master = &site.cluster().master;
    let log = wait_for_text(r#"what="AUTHENTICATE" "#, || Ok(master.output()))?;
    ensure!(
        log.matches("AUTHENTICATE as 'lab/second'").count() == 1,
        "{log}"
    );
    ensure!(log.contains("changing team 'shop' (root=true)") && !log.contains("misplaced"));
    Ok(())
}
