//! An operator changes the preemption settings of a running cluster.

use crate::support::room::RoomCluster;
use serde_json::json;

#[test]
fn settings_apply_at_once_and_override_the_flag() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=batch");
    let web = cluster.subscribe("roles=web");
    cluster.request(web, json!({"role": "web", "cpus": 1, "pending": 1}));
    cluster.set_preemption(json!({"web": {"priority": 5, "preempts": true}, "batch": {}}));
    cluster.wait(5);
    assert!(cluster.victims().is_empty());
    cluster.set_preemption(json!({"batch": null}));
    cluster.wait(2);
    assert_eq!(cluster.victims(), [0]);
}

#[test]
fn settings_outlive_the_leader() {
    let mut cluster = RoomCluster::new(0);
    cluster.run(r#"operator preemption {"grace_seconds":7,"roles":{"web":{"by_priority":true}}}"#);
    let stored = cluster
        .master
        .replica
        .variable("tepui:masters", "preemption");
    let expected = r#"{"grace_seconds":7.0,"roles":{"web":{"priority":0,"preempts":false,"preemptible":false,"by_priority":true,"lends":false}}}"#;
    assert_eq!(stored.unwrap().value, expected.as_bytes());
    let _ = cluster.master.start_term();
    let shown = cluster.run("operator get-preemption").replace('\\', "");
    for part in [
        r#""grace_seconds":7.0"#,
        r#""by_priority":true"#,
        r#""source":"flag""#,
    ] {
        assert!(shown.contains(part), "{shown}");
    }
}

#[test]
fn within_a_role_only_a_higher_priority_preempts() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("");
    cluster.request(0, json!({"cpus": 1, "pending": 1, "priority": 1}));
    cluster.wait(3);
    assert!(cluster.victims().is_empty());
    cluster.request(0, json!({"cpus": 1, "pending": 1}));
    cluster.set_preemption(json!({"*": {"by_priority": true}}));
    cluster.wait(3);
    assert!(cluster.victims().is_empty());
    cluster.request(0, json!({"cpus": 1, "pending": 1, "priority": 1}));
    cluster.wait(3);
    assert_eq!(cluster.victims(), [0]);
}

#[test]
fn priority_takes_nothing_from_another_role() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=batch");
    let web = cluster.subscribe("roles=web");
    cluster.set_preemption(json!({"web": {"priority": 5, "by_priority": true}}));
    cluster.request(
        web,
        json!({"role": "web", "cpus": 1, "pending": 1, "priority": 1000}),
    );
    cluster.wait(3);
    assert!(cluster.victims().is_empty());
}

#[test]
fn invalid_change_is_refused_whole() {
    let mut cluster = RoomCluster::new(0);
    let many = json!(serde_json::Map::from_iter(
        (0..1025).map(|it| (format!("r{it}"), json!({})))
    ));
    for (roles, error) in [
        (json!({"a": {}, "b//c": {}}), "role 'b//c'"),
        (json!({"a": {"lends": true}}), "also set preempts"),
        (json!({"batch": null}), "--exempt"),
        (json!({"x".repeat(256): {}}), "255 bytes"),
        (many, "at most 1024"),
    ] {
        let output = cluster.set_preemption(roles);
        assert!(
            output.contains(error) && !output.contains("PutVariable"),
            "{output}"
        );
    }
    let output = cluster.run(r#"operator preemption {"grace_seconds":-1}"#);
    assert!(output.contains("grace_seconds: expected"));
}

#[test]
fn settings_wait_for_the_upgrade_of_all_masters() {
    let mut cluster = RoomCluster::new(0);
    cluster.master.replica = tepui_state::ClusterState::new().with_supported_version(3);
    let _ = cluster.master.start_term();
    assert!(
        cluster
            .set_preemption(json!({"a": {}}))
            .contains("tepui master upgrade")
    );
}
