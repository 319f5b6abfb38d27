//! Tests of the directory's records and of the agents' copies.

use super::{AgentCopy, Change, Directory, Grants, Level, Recipient};
use prost::Message as _;
use serde_json::json;

/// Has every field of every kind of record.
fn full_directory() -> Directory {
    let grants = json!({"cluster": "viewer", "teams": {"shop": "deployer", "lab": "operator"},
        "components": ["agent", "scheduler", "balancer", "dns", "autoscaler"]});
    let ca = |name: &str| json!({"name": name, "key": "k", "root": "r", "chain": ["c"], "previous_root": "p"});
    let stored = json!({
        "version": 7, "enforced": true, "session_key": "sessions",
        "teams": {"shop": {"hosts": ["h"], "users": ["u"], "networks": ["n"], "volumes": ["v"], "root": true,
            "directories": ["/data"], "first_id": 65536}},
        "removed_teams": ["former"],
        "users": {"ana": {"password": "hash", "grants": grants}, "root": {"grants": {"cluster": "operator"}}},
        "tokens": {"ana/ci": {"hash": "h", "scope": grants, "expires": 9000, "created": 1, "created_by": "ana"}},
        "provider": {"issuer": "https://id", "client_id": "tepui", "client_secret": "s", "audience": "a",
            "clients": [], "scopes": ["email"], "name_claim": "n", "groups_claim": "g", "ca": "pem",
            "keys": {"keys": [{"n": "x".repeat(2000)}]}, "session_key": "p", "since": 3},
        "hosts": {
            "authority": {"generation": 2, "certificate_seconds": 60, "cluster": ca("a"), "peers": ca("b")},
            "members": {
                "1": {"name": "one", "address": "fd00::1", "names": ["vip"], "components": ["master", "balancer"]},
                "2": {"name": "two", "address": "10.0.0.2", "components": ["agent"]},
            },
            "nodes": ["2"],
            "tokens": {"t": {"components": ["agent"], "expires": 5, "created_by": "ana", "node": "three"}},
            "removed": ["4", "3"], "former_masters": ["10.0.0.4"], "settings": {"lb.vip": "10.0.0.9"},
        },
    });
    serde_json::from_value(stored).unwrap()
}

fn with_token(directory: &Directory, number: usize) -> Directory {
    let change = Change::CreateToken {
        name: format!("shop/token-{number}"),
        scope: Grants::of(Some("shop"), Level::Viewer),
        seconds: 1000,
        hash: "x".repeat(43),
    };
    directory.apply("root", change, 100, &[1; 32]).unwrap()
}

#[test]
fn records_keep_every_field() {
    let (empty, full) = (Directory::default(), full_directory());
    let mut read = empty.clone();
    read.apply_change(&full.change_since(&empty));
    assert_eq!(json!(read), json!(full));
    assert!(read.change_since(&full).is_empty());
    read.apply_change(&empty.change_since(&full));
    assert_eq!(json!(read), json!(empty));
}

#[test]
fn an_agent_gets_a_small_update_for_a_token_and_no_secret() {
    let (mut directory, mut leader) = (full_directory(), AgentCopy::default());
    let mut agent = AgentCopy::default()
        .updated(leader.follow(&directory).unwrap())
        .unwrap();
    for number in 0..50 {
        directory = with_token(&directory, number);
        let update = leader.follow(&directory).unwrap();
        assert!(update.encoded_len() < 200, "{update:?}");
        agent = agent.updated(update).unwrap();
    }
    assert_eq!(leader.follow(&directory), None);
    assert_eq!(
        serde_json::to_string(&agent.directory).unwrap(),
        directory.copy_for(Recipient::Agent)
    );
    assert_eq!(agent.directory.users["ana"].password, None);

    let mut next_leader = AgentCopy::default();
    next_leader.follow(&directory);
    assert_eq!(next_leader.hash, agent.hash);
    directory.operators.insert("ops".to_owned());
    let update = next_leader.follow(&directory).unwrap();
    assert_ne!(update.hash, agent.hash);
    assert_eq!(AgentCopy::default().updated(update), None);
    assert_eq!(agent.updated(next_leader.full_update()), Some(next_leader));
}
