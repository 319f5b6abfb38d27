//! Tests of what removals leave behind, and of the record of changes.

use super::{
    Change, Directory, Recipient,
    tests::{Fixture, NOW, level, token},
};
use crate::acls::{Action, Authorizer};
use serde_json::{Value, json};
use std::sync::Arc;

/// Makes a change as the cluster's operator, and returns its events.
fn events(fixture: &mut Fixture, change: Value) -> Vec<String> {
    let before = fixture.0.clone();
    fixture.change("ops", change).unwrap();
    let events = fixture.0.events_since(&before).into_iter();
    let lines = events.map(|event| format!("{}|{}", event.team.unwrap_or_default(), event.text));
    lines.collect()
}

/// `otto` has signed in, has made a token that has made another, and has signed out.
fn with_ottos_tokens() -> Fixture {
    let mut fixture = Fixture::new();
    for (caller, name) in [
        ("otto", "otto/login"),
        ("otto/login", "shop/first"),
        ("shop/first", "shop/second"),
        ("ops", "shop/ci"),
    ] {
        let scope = json!({"teams": {"shop": "operator"}});
        fixture.change(caller, token(name, scope)).unwrap();
    }
    let logout = json!({"revoke_token": {"name": "otto/login"}});
    fixture.change("otto/login", logout).unwrap();
    fixture
}

#[test]
fn the_tokens_that_a_user_has_created_are_found_and_can_end_with_it() {
    let mut fixture = with_ottos_tokens();
    let removal = json!({"remove_user": {"name": "otto", "revoke_created": true}});
    let change: Change = serde_json::from_value(removal.clone()).unwrap();
    let created = |now| Vec::from_iter(fixture.0.created_tokens(&change, now).names);
    assert_eq!(created(NOW), ["shop/first", "shop/second"]);
    assert!(created(NOW + 60).is_empty());
    fixture.change("ops", removal).unwrap();
    assert_eq!(Vec::from_iter(fixture.0.tokens.keys()), ["shop/ci"]);
}

#[test]
fn a_token_is_still_found_after_the_one_that_made_it_was_replaced() {
    let mut fixture = with_ottos_tokens();
    let rotation = json!({"revoke_token": {"name": "shop/first"}});
    fixture.change("shop/second", rotation).unwrap();
    let removal = json!({"remove_user": {"name": "otto", "revoke_created": true}});
    fixture.change("ops", removal).unwrap();
    assert_eq!(Vec::from_iter(fixture.0.tokens.keys()), ["shop/ci"]);
}

#[test]
fn only_those_who_manage_the_created_tokens_can_end_them() {
    let mut fixture = with_ottos_tokens();
    let scope = json!({"teams": {"shop": "operator"}});
    for (caller, name) in [("otto", "otto/laptop"), ("otto/laptop", "shop/third")] {
        fixture.change(caller, token(name, scope.clone())).unwrap();
    }
    let demotion = level("otto", Some("shop"), "viewer");
    fixture.change("ops", demotion).unwrap();
    let revocation = json!({"revoke_token": {"name": "otto/laptop", "revoke_created": true}});
    fixture.refuse("otto", revocation.clone(), "'shop/third'");
    fixture.change("ops", revocation).unwrap();
    assert!(!fixture.0.tokens.contains_key("shop/third"));
    assert!(fixture.0.tokens.contains_key("shop/first"));
}

#[test]
fn a_removed_team_is_remembered_until_it_returns_or_owns_nothing() {
    let mut fixture = Fixture::new();
    let removal = |owns_nothing| Change::RemoveTeam {
        name: "shop".to_owned(),
        owns_nothing,
    };
    let apply = |directory: &Directory, change| directory.apply("ops", change, NOW, &[0; 32]);
    let removed = apply(&fixture.0, removal(true)).unwrap();
    assert!(
        removed
            .copy_for(Recipient::Scheduler)
            .contains("removed_teams")
    );
    assert!(!removed.copy_for(Recipient::Agent).contains("removed_teams"));
    let repeated = apply(&removed, removal(false)).unwrap();
    assert!(repeated.removed_teams.contains("shop"));
    let forgotten = apply(&removed, removal(true)).unwrap();
    assert!(apply(&forgotten, removal(true)).is_err());

    fixture.0 = removed;
    let creation = json!({"create_team": {"name": "shop"}});
    fixture.change("ops", creation).unwrap();
    assert!(fixture.0.removed_teams.is_empty());
}

#[test]
fn events_have_each_changed_setting_and_no_secret() {
    let fixture = &mut Fixture::new();
    let update = json!({"update_team": {"name": "lab", "root": true, "users": [], "hosts": []}});
    assert_eq!(
        events(fixture, update),
        [
            "lab|team lab: root changed from false to true",
            "lab|team lab: users changed from postgres to none",
        ]
    );
    assert_eq!(
        events(
            fixture,
            token("lab/ci", json!({"teams": {"lab": "viewer"}}))
        ),
        ["lab|token lab/ci (lab: viewer) was created for 60s"]
    );
    assert_eq!(
        events(fixture, json!({"remove_team": {"name": "lab"}})),
        [
            "lab|team lab was removed",
            "lab|the level of lars in lab changed from deployer to none",
            "lab|token lab/ci was removed",
        ]
    );
    let provider = |secret| json!({"set_provider": {"issuer": "https://id", "client_id": "c", "client_secret": secret}});
    let first = events(fixture, provider("sesame")).join("\n");
    assert!(first.contains("issuer changed from none to https://id"));
    assert!(!first.contains("sesame"), "{first}");
    assert_eq!(
        events(fixture, provider("other")),
        ["|single sign-on: client_secret changed"]
    );
}

#[test]
fn the_audit_line_of_a_team_starts_with_root() {
    let update = json!({"update_team": {"name": "lab", "hosts": ["a", "b"], "root": true}});
    let change: Change = serde_json::from_value(update).unwrap();
    assert_eq!(
        change.describe(),
        "changing team 'lab' (root=true hosts=a,b)"
    );
}

#[test]
fn a_denial_says_that_an_object_has_no_team_only_if_that_is_so() {
    let rules = Authorizer::default().with_directory(Arc::new(Fixture::new().0));
    let denial = |action, role| {
        let decision = rules.authorize(Some(&"lars".into()), action, Some(role));
        decision.unwrap_err().to_string()
    };
    assert!(!denial(Action::UpdateQuotas, "lab").contains("no team"));
    assert!(!denial(Action::UpdateQuotas, "other").contains("no team"));
    assert!(denial(Action::RegisterFrameworks, "other").contains("no team"));
}
