//! Tests of the principals and sessions of single sign-on.

use super::{
    Directory, Provider, Recipient,
    tests::{Fixture, NOW, level, token},
};
use serde_json::{Value, json};

fn set_provider(more: Value) -> Value {
    let mut provider =
        json!({"issuer": "https://id.example", "client_id": "tepui", "client_secret": "hidden"});
    (more.as_object().into_iter().flatten()).for_each(|(key, it)| provider[key] = it.clone());
    json!({ "set_provider": provider })
}

fn with_provider(more: Value) -> Fixture {
    let mut it = Fixture::new();
    it.change("ops", set_provider(more)).unwrap();
    it.change("otto", level("group:shop/devs", Some("shop"), "deployer"))
        .unwrap();
    it.change("ops", level("group:cn=a,o=b", None, "viewer"))
        .unwrap();
    it
}

fn principal(it: &Fixture, claims: Value) -> String {
    it.0.principal_of(claims.as_object().unwrap()).unwrap()
}

#[test]
fn a_person_has_the_grants_of_the_groups_in_the_claims() {
    let mut it = with_provider(json!({}));
    let groups = ["shop/devs", "choir", "cn=a,o=b", "shop/devs"];
    let dana = principal(
        &it,
        json!({"sub": "1", "preferred_username": "dana", "groups": groups}),
    );
    assert_eq!(dana, "sso:dana|cn=a,o=b|shop/devs");
    assert_eq!(it.grants(&dana), "cluster: viewer, shop: deployer");
    for name in ["ops", "x|shop/devs", "group:shop/devs"] {
        let person = principal(&it, json!({"sub": "2", "preferred_username": name}));
        assert_eq!(it.grants(&person), "nothing", "{person}");
    }
    it.change("ops", json!({"remove_user": {"name": "group:shop/devs"}}))
        .unwrap();
    assert_eq!(it.grants(&dana), "cluster: viewer");
    it.change("ops", json!({"remove_provider": {}})).unwrap();
    assert_eq!(it.grants(&dana), "nothing");
}

#[test]
fn groups_may_be_nested_or_one_string() {
    for (claim, mut claims) in [
        ("realm.roles", json!({"realm": {"roles": ["shop/devs", 1]}})),
        (
            "https://a.example/groups",
            json!({"https://a.example/groups": "shop/devs"}),
        ),
    ] {
        claims["sub"] = json!("7");
        let it = with_provider(json!({ "groups_claim": claim }));
        assert_eq!(principal(&it, claims), "sso:7|shop/devs");
    }
}

#[test]
fn nothing_outlasts_a_persons_groups() {
    let mut it = with_provider(json!({}));
    let (dana, scope) = ("sso:dana|shop/devs", json!({"teams": {"shop": "viewer"}}));
    it.refuse(
        dana,
        token(&format!("{dana}/laptop"), scope),
        "a team's token",
    );
    let password =
        json!({"set_password": {"name": "group:shop/devs", "password": "long enough now"}});
    it.refuse("ops", password, "no password");
    it.refuse(
        "otto",
        level("group:a|b", Some("shop"), "viewer"),
        "without '|'",
    );
    it.refuse(
        "otto",
        level("group:admins ", Some("shop"), "viewer"),
        "outer spaces",
    );
    it.refuse("otto", set_provider(json!({})), "operator of the cluster");
    it.refuse(
        "ops",
        set_provider(json!({"isuer": ""})),
        "unknown field \"isuer\"",
    );
    it.refuse(
        "ops",
        set_provider(json!({"client_id": ""})),
        "client_id: expected",
    );
    it.refuse(
        "ops",
        json!({"set_provider_keys": {"since": 1, "keys": {}}}),
        "unknown variant",
    );
}

#[test]
fn copies_verify_sessions_and_cannot_sign_them() {
    let mut it = with_provider(json!({}));
    let session = it.0.start_session("sso:dana|shop/devs", NOW + 1).unwrap();
    for recipient in [Recipient::Agent, Recipient::Scheduler] {
        let json = it.0.copy_for(recipient);
        assert!(!json.contains("hidden"));
        let copy: Directory = serde_json::from_str(&json).unwrap();
        assert_eq!(
            copy.verify_session(&session, NOW).unwrap(),
            "sso:dana|shop/devs"
        );
        assert_eq!(copy.verify_session(&session, NOW + 1), None);
        let forged = copy.start_session("sso:eve|shop/devs", NOW + 1).unwrap();
        assert_eq!(it.0.verify_session(&forged, NOW), None);
    }
    let extended = session.replace(&format!(".{}.", NOW + 1), ".9999.");
    assert_eq!(it.0.verify_session(&extended, NOW), None);
    it.change("ops", set_provider(json!({}))).unwrap();
    assert_eq!(it.0.verify_session(&session, NOW), None);
}

fn provider(more: Value) -> Provider {
    serde_json::from_value(set_provider(more)["set_provider"].take()).unwrap()
}

#[test]
fn every_claim_that_names_a_client_must_name_a_listed_one() {
    let provider = provider(json!({"clients": ["ci"]}));
    for (claims, unlisted) in [
        (json!({}), None),
        (json!({"azp": "tepui", "client_id": "ci"}), None),
        (json!({"azp": "tepui", "cid": "customer"}), None),
        (json!({"azp": "wiki"}), Some("wiki")),
        (json!({"azp": "tepui", "client_id": "wiki"}), Some("wiki")),
        (json!({"azp": null, "cid": "wiki"}), Some("wiki")),
        (json!({"appid": "wiki"}), Some("wiki")),
        (json!({"client_id": ["ci"]}), Some("")),
    ] {
        let found = provider.unlisted_client(claims.as_object().unwrap());
        assert_eq!(found, unlisted, "{claims}");
    }
    let mut fixture = Fixture::new();
    for clients in [json!([""]), json!(vec!["ci"; 101])] {
        let change = set_provider(json!({ "clients": clients }));
        fixture.refuse("ops", change, "clients: expected");
    }
}

#[test]
fn only_earlier_settings_with_their_own_audience_accept_any_client() {
    assert!(!provider(json!({})).accepts_any_client());
    assert!(!provider(json!({"audience": "tepui"})).accepts_any_client());
    let earlier = provider(json!({"audience": "api"}));
    assert!(earlier.accepts_any_client());
    assert_eq!(json!(earlier).get("clients"), None);
    for (settings, previous, stored) in [
        (json!({"audience": "api"}), Some(&earlier), None),
        (json!({"audience": "api"}), None, Some(json!([]))),
        (json!({"audience": "new"}), Some(&earlier), Some(json!([]))),
        (
            json!({"audience": "api", "clients": ["ci"]}),
            Some(&earlier),
            Some(json!(["ci"])),
        ),
        (json!({}), None, None),
    ] {
        let mut next = provider(settings.clone());
        next.close_client_list(previous);
        assert_eq!(json!(next).get("clients"), stored.as_ref(), "{settings}");
    }
}

#[test]
fn an_unverified_address_is_no_group() {
    let mut by_email = with_provider(json!({"groups_claim": "email"}));
    let grant = level("group:ann@example.org", None, "viewer");
    by_email.change("ops", grant).unwrap();
    for (verified, is_accepted) in [
        (json!(true), true),
        (json!("true"), true),
        (json!(null), true),
        (json!(false), false),
        (json!("false"), false),
    ] {
        let claims = json!({"sub": "1", "email": "ann@example.org", "email_verified": verified});
        let principal = by_email.0.principal_of(claims.as_object().unwrap());
        let expected = is_accepted.then_some("sso:1|ann@example.org");
        assert_eq!(principal.ok().as_deref(), expected, "{claims}");
    }
    let claims = json!({"sub": "1", "groups": ["shop/devs"], "email_verified": false});
    assert_eq!(
        principal(&with_provider(json!({})), claims),
        "sso:1|shop/devs"
    );
}
