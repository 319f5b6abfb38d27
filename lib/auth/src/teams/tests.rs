//! Tests of the decisions, changes and confinement of teams.

use super::*;
use crate::{
    BasicAuthenticator, Principal, Realm,
    acls::{Action, Authorizer},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_model::wire;

pub(super) const NOW: u64 = 1_000;

/// A directory, and the number of changes made to it, from which its random bytes are drawn.
pub(super) struct Fixture(pub(super) Directory, u8);

impl Fixture {
    /// The teams `shop` and `lab`, with `ops` as the cluster's operator.
    pub(super) fn new() -> Fixture {
        let mut it = Fixture(Directory::default(), 0);
        it.0.operators.insert("ops".into());
        for change in [
            json!({"enable": {"grants": {"lb": {"components": ["balancer"]}}}}),
            json!({"create_team": {"name": "shop", "hosts": ["*.Shop.org", "shop.org"]}}),
            json!({"create_team": {"name": "lab", "users": ["postgres"]}}),
            level("vera", Some("shop"), "viewer"),
            level("dana", Some("shop"), "deployer"),
            level("otto", Some("shop"), "operator"),
            level("lars", Some("lab"), "deployer"),
            level("audit", None, "viewer"),
        ] {
            it.change("ops", change).unwrap();
        }
        it
    }

    pub(super) fn change(&mut self, caller: &str, change: Value) -> Result<Option<String>, String> {
        let mut change: Change = serde_json::from_value(change).map_err(|it| it.to_string())?;
        self.1 += 1;
        let decision = self.0.authorize(Some(caller), &change);
        decision.map_err(|it| it.to_string())?;
        let token = change.seal(&[self.1; 32]).map_err(|it| it.to_string())?;
        let next = self.0.apply(caller, change, NOW, &[0; 32]);
        self.0 = next.map_err(|it| it.to_string())?;
        Ok(token)
    }

    #[track_caller]
    pub(super) fn refuse(&mut self, caller: &str, change: Value, reason: &str) {
        let error = self.change(caller, change).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    fn rules(&self) -> Authorizer {
        Authorizer::default().with_directory(Arc::new(self.0.clone()))
    }

    fn accounts(&self) -> BasicAuthenticator {
        BasicAuthenticator::disabled().with_directory(Arc::new(self.0.clone()))
    }

    pub(super) fn grants(&self, name: &str) -> String {
        self.0.grants(Some(name)).to_string()
    }
}

pub(super) fn level(name: &str, team: Option<&str>, level: &str) -> Value {
    json!({"set_level": {"name": name, "team": team, "level": level}})
}

pub(super) fn token(name: &str, scope: Value) -> Value {
    json!({"create_token": {"name": name, "scope": scope, "seconds": 60}})
}

fn basic(name: &str, secret: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{name}:{secret}"))
    )
}

#[test]
fn each_action_is_permitted_to_exactly_these_principals() {
    use Action::*;
    let rules = Fixture::new().rules();
    let all = [
        "ops", "audit", "otto", "dana", "vera", "lars", "lb", "nobody",
    ];
    let shop = Some("tepui-team-shop");
    for (action, object, expected) in [
        (ViewTasks, shop, "ops audit otto dana vera lb"),
        (ViewTasks, Some("root"), "ops audit lb"),
        (ViewTasks, Some("tepui-team-gone"), "ops audit lb"),
        (
            ViewFrameworks,
            Some("root"),
            "ops audit otto dana vera lars lb",
        ),
        (ViewFrameworks, shop, "ops audit otto dana vera lb"),
        (AccessSandboxes, shop, "ops audit otto dana vera"),
        (AttachContainersInput, shop, "ops otto dana"),
        (LaunchNestedContainerSessionsAsUser, Some("root"), "ops"),
        (RegisterFrameworks, Some("shop/batch"), "ops otto dana"),
        (RegisterFrameworks, Some("shopping"), "ops"),
        (RegisterFrameworks, Some("*"), "ops"),
        (GetQuotas, Some("lab"), "ops audit lars"),
        (UpdateQuotas, Some("shop"), "ops"),
        (UseSecrets, Some("lab/key"), "ops lars"),
        (UseVariables, None, "ops lb"),
        (GetEndpoints, Some("/metrics/snapshot"), "ops audit"),
        (GetEndpoints, Some("/logging/toggle"), "ops"),
        (RegisterAgents, None, "ops"),
    ] {
        let permitted = all.iter().copied();
        let permitted =
            permitted.filter(|it| rules.is_authorized(Some(&(*it).into()), action, object));
        assert_eq!(
            Vec::from_iter(permitted).join(" "),
            expected,
            "{action:?} {object:?}"
        );
    }
    for action in Action::ALL {
        let (ops, nobody) = (Principal::from("ops"), Principal::from("nobody"));
        assert!(rules.authorize_all(Some(&ops), *action).is_ok());
        for principal in [None, Some(&nobody)] {
            assert!(
                !rules.is_authorized_for_any(principal, *action),
                "{action:?}"
            );
        }
    }
}

#[test]
fn a_denial_names_the_missing_level() {
    let (rules, vera) = (Fixture::new().rules(), Principal::from("vera"));
    let denial = rules.authorize(Some(&vera), Action::RegisterFrameworks, Some("shop"));
    assert!(
        denial
            .unwrap_err()
            .to_string()
            .contains("deployer in team 'shop'")
    );
    assert!(rules.authorize_realm(Some(&vera), Realm::ReadOnly).is_ok());
    assert!(rules.authorize_realm(Some(&vera), Realm::Agents).is_err());
    assert!(
        rules
            .authorize_realm(Some(&"nobody".into()), Realm::ReadOnly)
            .is_err()
    );
}

#[test]
fn a_task_belongs_to_its_team_only_with_a_user_that_the_team_may_use() {
    let rules = Fixture::new().rules();
    assert_eq!(rules.owner("postgres", "lab/db"), "tepui-team-lab");
    assert_eq!(rules.owner("postgres", "shop"), "postgres");
    assert_eq!(rules.owner("root", "lab"), "root");
    assert_eq!(Authorizer::default().owner("postgres", "lab"), "postgres");
}

#[test]
fn nobody_grants_more_than_they_manage() {
    let mut it = Fixture::new();
    it.change("otto", level("new", Some("shop"), "operator"))
        .unwrap();
    it.refuse(
        "otto",
        level("new", Some("lab"), "viewer"),
        "operator in team 'lab'",
    );
    it.refuse(
        "otto",
        level("otto", None, "viewer"),
        "operator of the cluster",
    );
    it.refuse(
        "dana",
        level("dana", Some("shop"), "operator"),
        "operator in team 'shop'",
    );
    it.refuse(
        "otto",
        json!({"update_team": {"name": "shop", "root": true}}),
        "of the cluster",
    );
    let password = |name| json!({"set_password": {"name": name, "password": "twelve chars"}});
    it.refuse("otto", password("dana"), "of the cluster");
    it.refuse("otto", password("otto"), "of the cluster");
    it.refuse(
        "otto",
        token("shop/ci", json!({"cluster": "viewer"})),
        "only have a level in that team",
    );
    it.refuse(
        "otto",
        token("shop/ci", json!({"components": ["scheduler"]})),
        "only have a level",
    );
    it.refuse(
        "otto",
        token("lab/ci", json!({"teams": {"lab": "viewer"}})),
        "operator in team 'lab'",
    );
    it.refuse(
        "dana",
        token("dana/a", json!({"teams": {"shop": "operator"}})),
        "has only shop: deployer",
    );
    it.refuse(
        "dana",
        token("otto/a", json!({"teams": {"shop": "viewer"}})),
        "of the cluster",
    );
    it.change(
        "dana",
        token("dana/a", json!({"teams": {"shop": "viewer"}})),
    )
    .unwrap();
    it.refuse(
        "dana/a",
        token("dana/b", json!({"teams": {"shop": "viewer"}})),
        "of the cluster",
    );
}

#[test]
fn a_users_token_shrinks_and_ends_with_its_user() {
    let mut it = Fixture::new();
    let scope = json!({"teams": {"shop": "deployer"}});
    it.change("dana", token("dana/laptop", scope.clone()))
        .unwrap();
    it.change("otto", token("shop/ci", scope)).unwrap();
    it.change("ops", level("dana", Some("shop"), "viewer"))
        .unwrap();
    assert_eq!(it.grants("dana/laptop"), "shop: viewer");
    it.change(
        "ops",
        json!({"set_level": {"name": "dana", "team": "shop"}}),
    )
    .unwrap();
    assert_eq!(it.grants("dana/laptop"), "nothing");
    it.refuse("ops", json!({"create_team": {"name": "dana"}}), "is a user");
    for name in ["dana", "otto"] {
        it.change("ops", json!({"remove_user": {"name": name}}))
            .unwrap();
    }
    assert_eq!(Vec::from_iter(it.0.tokens.keys()), ["shop/ci"]);
    assert_eq!(it.grants("shop/ci"), "shop: deployer");
    it.change("ops", json!({"remove_team": {"name": "shop"}}))
        .unwrap();
    assert!(it.0.tokens.is_empty() && !it.0.users.contains_key("vera"));
}

#[test]
fn no_member_can_block_the_tokens_of_others() {
    let mut it = Fixture::new();
    let scope = json!({"teams": {"shop": "viewer"}});
    for number in 0..200 {
        let change = token(&format!("vera/{number}"), scope.clone());
        it.change("vera", change).unwrap();
    }
    it.refuse("vera", token("vera/more", scope.clone()), "revoke one");
    it.change("dana", token("dana/laptop", scope)).unwrap();
    let squatting = level("lab/ci", Some("shop"), "viewer");
    it.refuse("otto", squatting, "operator of the cluster");
}

#[test]
fn invalid_changes_name_their_field() {
    let mut it = Fixture::new();
    for name in ["", "Shop", "a.b", "a/b", "1a", "a-", &"a".repeat(22)] {
        it.refuse(
            "ops",
            json!({"create_team": {"name": name}}),
            "name: expected",
        );
    }
    for (change, reason) in [
        (json!({"create_team": {"name": "shop"}}), "exists"),
        (
            json!({"create_team": {"name": "a", "host": []}}),
            "unknown field `host`",
        ),
        (
            json!({"update_team": {"name": "shop", "hosts": ["*"]}}),
            "hosts:",
        ),
        (
            json!({"update_team": {"name": "shop", "users": ["0"]}}),
            "users:",
        ),
        (
            json!({"set_password": {"name": "a", "password": "short"}}),
            "password:",
        ),
        (level("a:b", None, "viewer"), "name:"),
        (level("shop", None, "viewer"), "is a team"),
        (level("a", Some("typo"), "viewer"), "no team 'typo'"),
        (token("ci", json!({"cluster": "viewer"})), "scope:"),
        (
            token("shop/", json!({"teams": {"shop": "viewer"}})),
            "name:",
        ),
    ] {
        it.refuse("ops", change, reason);
    }
    it.change("ops", level("last", None, "operator")).unwrap();
    it.0.operators.clear();
    it.refuse("last", level("last", None, "viewer"), "no operator");
}

#[test]
fn tokens_and_passwords_authenticate_only_while_teams_are_on() {
    let mut it = Fixture::new();
    let text = it.change(
        "ops",
        token("shop/ci", json!({"teams": {"shop": "viewer"}})),
    );
    let text = text.unwrap().unwrap();
    let change = json!({"set_password": {"name": "dana", "password": "correct horse"}});
    it.change("ops", change).unwrap();
    let stored = String::from_utf8(it.0.to_stored()).unwrap();
    assert!(!stored.contains("horse") && !stored.contains(&text[text.len() - 20..]));

    let (accounts, bearer) = (it.accounts(), format!("Bearer {text}"));
    let name = |header: &str| {
        accounts
            .authenticate(Some(header))
            .ok()
            .map(|it| it.to_string())
    };
    assert_eq!(name(&bearer).as_deref(), Some("shop/ci"));
    assert_eq!(name(&basic("ops", &text)).as_deref(), Some("shop/ci"));
    assert_eq!(name(&format!("{bearer}x")), None);
    accounts.check_password("dana", "wrong horse");
    assert_eq!(name(&basic("dana", "wrong horse")), None);
    assert!(accounts.needs_password_check("dana", "correct horse"));
    accounts.check_password("dana", "correct horse");
    assert_eq!(
        name(&basic("dana", "correct horse")).as_deref(),
        Some("dana")
    );

    it.change("ops", json!({"disable": {}})).unwrap();
    let off = accounts.with_directory(Arc::new(it.0));
    assert!(off.authenticate(Some(&bearer)).is_err());
    assert!(
        off.authenticate(Some(&basic("dana", "correct horse")))
            .is_err()
    );
}

#[test]
fn a_copy_cannot_sign_the_masters_sessions() {
    let mut it = Fixture::new();
    it.change("ops", token("ops/a", json!({"cluster": "operator"})))
        .unwrap();
    it.0.users.get_mut("dana").unwrap().password = Some("a hash".into());
    let secret = |directory| {
        let accounts = Fixture(directory, 0).accounts();
        accounts.session_secret("ops/a").map(String::from)
    };
    let [scheduler, agent] = [Recipient::Scheduler, Recipient::Agent].map(|to| it.0.copy_for(to));
    assert!(scheduler.contains("a hash") && !agent.contains("a hash"));
    assert_eq!(secret(serde_json::from_str(&agent).unwrap()), None);
    let at_scheduler = secret(serde_json::from_str(&scheduler).unwrap());
    assert!(at_scheduler.is_some() && at_scheduler != secret(it.0));
}

#[test]
fn stored_directory_stays_readable() {
    let stored = br#"{"version":3,"enforced":true,"teams":{"shop":{"hosts":["a.org"],"users":["u"],"networks":["n"],"volumes":["v"],"root":true}},"users":{"dana":{"password":"pbkdf2-sha256$1$c2FsdA$Eg-2z_z4syxD5yJSVsT4N6hlSMkszDVICAWYfLcL4Xs","grants":{"cluster":"viewer","teams":{"shop":"operator"},"components":["dns"]}}},"tokens":{"shop/ci":{"hash":"h","scope":{"teams":{"shop":"deployer"}},"expires":9,"created_by":"dana"}},"session_key":"k"}"#;
    let directory = Directory::from_stored(Some(stored), ["ops".to_owned()].into());
    assert_eq!(directory.to_stored(), stored);
    assert!(secrets::is_password(
        directory.secret_hash("dana").unwrap(),
        "password"
    ));
    assert_eq!(unix_id("shop"), 1_930_721_275);
    assert_eq!(
        Directory::from_stored(Some(b"{"), [].into()),
        Directory::locked()
    );
}

#[test]
fn a_teams_tasks_are_confined() {
    let directory = Fixture::new().0;
    let check =
        |name: &str, task: wire::TaskInfo| directory.teams[name].check_task(name, &task, None);
    let as_user = |user: &str| wire::TaskInfo {
        command: Some(wire::CommandInfo {
            user: Some(user.into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let labeled = |key: &str, value: &str| wire::TaskInfo {
        labels: Some(wire::Labels {
            labels: vec![wire::Label {
                key: key.into(),
                value: Some(value.into()),
            }],
        }),
        ..Default::default()
    };
    let in_docker = |change: &dyn Fn(&mut wire::ContainerInfo)| {
        let mut container = wire::ContainerInfo {
            docker: Some(Default::default()),
            ..Default::default()
        };
        change(&mut container);
        wire::TaskInfo {
            container: Some(container),
            ..Default::default()
        }
    };
    let on_network = |name: &str| {
        in_docker(&|it| {
            it.network_infos = vec![wire::NetworkInfo {
                name: Some(name.into()),
                ..Default::default()
            }];
        })
    };
    let with_volume = |name: &str| {
        let source = wire::volume::Source {
            docker_volume: Some(wire::volume::source::DockerVolume {
                name: name.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        in_docker(&|it| {
            it.volumes = vec![wire::Volume {
                source: Some(source.clone()),
                ..Default::default()
            }];
        })
    };
    let privileged = in_docker(&|it| it.docker.get_or_insert_default().privileged = Some(true));
    for (task, refusal) in [
        (as_user("tepui-team-shop"), ""),
        (as_user("tepui-team-lab"), "--users"),
        (as_user("postgres"), "--users"),
        (as_user("0"), "--allow_root"),
        (privileged, "docker.privileged"),
        (on_network("shop.back"), ""),
        (on_network("lab.back"), "--networks"),
        (on_network("shopping"), "--networks"),
        (with_volume("shop.data"), ""),
        (with_volume("shop./../lab.data"), "--volumes"),
        (with_volume("lab.data"), "--volumes"),
        (labeled("HAPROXY_0_VHOST", "SHOP.org:443, *.a.shop.org"), ""),
        (
            labeled("HAPROXY_0_VHOST", "a.shop.org lab.org"),
            "'lab.org'",
        ),
        (labeled("HAPROXY_VHOST", "workshop.org"), "--hosts"),
        (labeled("HAPROXY_12_VHOST", "*.org"), "--hosts"),
        (labeled("HAPROXY_0_STICKY", "true"), ""),
        (labeled("HAPROXY_0_PORT", "5432"), "--allow_root"),
        (labeled("HAPROXY_0_BACKEND_HEAD", "x"), "--allow_root"),
        (labeled("HAPROXY_DEPLOYMENT_GROUP", "web"), "'shop.'"),
    ] {
        let error = check("shop", task.clone()).err().unwrap_or_default();
        let is_right = error.contains(refusal) && error.is_empty() == refusal.is_empty();
        assert!(is_right, "{error:?} for {task:?}");
    }
    assert_eq!(check("lab", as_user("postgres")), Ok(()));
}
