//! Single sign-on: whose tokens count, on every port and across an upgrade.

use super::{
    provider::{MockProvider, field},
    site::{Client, Site, expect, private_file},
};
use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};
use tepui_tests::{http::Response, masters::MultiMasterCluster};

const TEAMS: &str = "/tepui/v1/teams";

fn bearer(master: &Client, provider: &MockProvider, claims: Value) -> Result<Client> {
    Ok(Client::new(master.address, "", &provider.token(claims)?))
}

fn sign_in(anonymous: &Client, provider: &MockProvider, mut claims: Value) -> Result<Response> {
    let mut request = json!({"redirect_uri": "http://127.0.0.1:5059/callback"});
    let started = anonymous.send("POST", "/tepui/v1/sso/start", &request)?;
    let started = started.json()?;
    claims["nonce"] = json!(field(started["url"].as_str().context("url")?, "nonce"));
    request["verifier"] = started["verifier"].clone();
    request["code"] = provider.token(claims)?.into();
    anonymous.send("POST", "/tepui/v1/sso/finish", &request)
}

#[test]
fn only_listed_clients_and_verified_addresses_count_on_any_port() -> Result<()> {
    let (site, provider) = (Site::start()?, MockProvider::start()?);
    let ops = &site.ops;
    ops.run("auth enable")?;
    ops.run("auth grant group:ops viewer --cluster")?;
    ops.run("auth grant group:ann@example.org viewer --cluster")?;
    ops.refused(&provider.untrusting_command(), "UnknownIssuer")?;
    // The first token shows that a process has the new settings.
    let only_the_first_counts = |accepted: Value, refused: Value, reason: &str| {
        for (address, path) in [
            (ops.address, "/state"),
            (site.agent(), "/state"),
            (site.marathon.address, "/v2/apps"),
            (site.chronos.address, "/v1/scheduler/jobs"),
        ] {
            let holder = bearer(ops, &provider, accepted.clone())?.at(address);
            holder.wait_for_status(path, 200)?;
            let holder = bearer(ops, &provider, refused.clone())?.at(address);
            expect(holder.get(path)?, 401, reason)?;
        }
        anyhow::Ok(())
    };

    ops.run(&provider.command(""))?;
    let (own, wiki) = (json!({"azp": "tepui"}), json!({"azp": "wiki"}));
    only_the_first_counts(own, wiki, "another client")?;

    ops.run(&provider.command("--audience api"))?;
    let of = |client: &str| json!({"aud": "api", "client_id": client});
    only_the_first_counts(of("tepui"), of("ci"), "another client")?;

    ops.run(&provider.command("--audience api --clients ci,cd"))?;
    only_the_first_counts(of("ci"), of("wiki"), "another client")?;
    ensure!(ops.run("sso show")?.contains("tepui, ci, cd"));

    ops.run(&provider.command("--groups_claim email"))?;
    let ann = |verified: bool| json!({"email": "ann@example.org", "email_verified": verified});
    only_the_first_counts(ann(true), ann(false), "not verified")?;
    let signed_in = sign_in(&site.anonymous(), &provider, ann(true))?;
    expect(signed_in, 200, "sso:7|ann@example.org")?;
    let refused = sign_in(&site.anonymous(), &provider, ann(false))?;
    expect(refused, 403, "not verified")
}

#[test]
fn only_the_claims_that_are_used_can_fail_a_sign_in() -> Result<()> {
    let (site, provider) = (Site::start()?, MockProvider::start()?);
    let (ops, anonymous) = (&site.ops, site.anonymous());
    ops.run("auth enable")?;
    ops.run("auth grant group:ops viewer --cluster")?;
    ops.run(&provider.command(""))?;
    let unusual = json!({
        "amr": "pwd", "address": [], "email": ["a@example.org"], "updated_at": "today", "iat": null,
        "aud": ["other", "tepui"],
    });
    expect(
        sign_in(&anonymous, &provider, unusual.clone())?,
        200,
        "sso:7|ops",
    )?;
    expect(bearer(ops, &provider, unusual)?.get(TEAMS)?, 200, "")?;
    for (claims, reason) in [
        (json!({"iss": "https://other"}), "another issuer"),
        (json!({"aud": ["other"]}), "another audience"),
        (json!({"exp": 1}), "expired"),
        (json!({"exp": null}), "no signed JWT"),
        (json!({"sub": null}), "no signed JWT"),
    ] {
        expect(bearer(ops, &provider, claims)?.get(TEAMS)?, 401, reason)?;
    }

    let (token, other) = (
        provider.token(json!({}))?,
        provider.token(json!({"sub": "8"}))?,
    );
    let (parts, other) = (
        Vec::from_iter(token.split('.')),
        Vec::from_iter(other.split('.')),
    );
    let header = |json: Value| BASE64.encode(json.to_string());
    for (header, signature, reason) in [
        (parts[0].to_owned(), other[2], "signature is invalid"),
        (header(json!({"alg": "none"})), "", "signature is invalid"),
        (
            header(json!({"alg": "HS256", "kid": "1"})),
            parts[2],
            "signature is invalid",
        ),
        (
            header(json!({"alg": "ES256", "kid": "2"})),
            parts[2],
            "key is unknown",
        ),
        (
            header(json!({"alg": "ES256", "typ": "logout+jwt"})),
            parts[2],
            "no signed JWT",
        ),
    ] {
        let altered = format!("{header}.{}.{signature}", parts[1]);
        expect(
            Client::new(ops.address, "", &altered).get(TEAMS)?,
            401,
            reason,
        )?;
    }
    let of_another_sign_in = json!({
        "redirect_uri": "http://127.0.0.1:5059/callback", "verifier": "v", "code": token,
    });
    let refused = anonymous.send("POST", "/tepui/v1/sso/finish", &of_another_sign_in)?;
    expect(refused, 403, "another sign-in")?;

    ops.run(&provider.command("--groups_claim roles"))?;
    let overage = json!({"_claim_names": {"roles": "src1"}});
    expect(sign_in(&anonymous, &provider, overage)?, 403, "too many")
}

#[test]
fn earlier_settings_with_an_audience_accept_any_client_and_raise_an_alert() -> Result<()> {
    let (files, provider) = (tempfile::tempdir()?, MockProvider::start()?);
    let accounts = private_file(files.path(), "credentials", "ops secret-of-ops\n")?;
    let mut masters = MultiMasterCluster::configure(1, &[&accounts, "--operators=ops"])?;
    let older = [("TEPUI_TEST", "1"), ("TEPUI_TEST_CLUSTER_VERSION", "4")];
    masters.set_environment(0, &older);
    masters.start_master(0)?;
    let ops = Client::account(masters.address(0), "ops");
    ops.wait_for_status("/state", 200)?;
    ops.run("auth enable")?;
    ops.run("auth grant group:ops viewer --cluster")?;
    let (unlisted, listed) = ("--audience api", "--audience api --clients ci");
    ops.refused(&provider.command(listed), "needs cluster version 5")?;
    ops.run(&provider.command(unlisted))?;

    masters.set_environment(0, &[]);
    masters.restart(0)?;
    ops.wait_for_status("/state", 200)?;
    ops.run("--yes master upgrade")?;
    // Configuration management repeats the command.
    ops.run(&provider.command(unlisted))?;
    let wiki = bearer(&ops, &provider, json!({"aud": "api", "azp": "wiki"}))?;
    wiki.wait_for_status(TEAMS, 200)?;
    let report =
        |command: &str| anyhow::Ok(String::from_utf8(ops.command(command).output()?.stdout)?);
    for command in ["status", "doctor"] {
        let text = report(command)?;
        ensure!(
            text.contains("\"wiki\"") && text.contains("--clients"),
            "{text}"
        );
    }

    ops.run(&provider.command(listed))?;
    wiki.wait_for_status(TEAMS, 401)?;
    ensure!(!report("status")?.contains("--clients"));
    Ok(())
}
