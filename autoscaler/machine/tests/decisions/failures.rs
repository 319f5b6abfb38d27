//! Tests restarts, failing providers and lost nodes.

use crate::cluster::*;
use tepui_autoscaler_machine::*;
use tepui_framework_machine::StoredRecord;

#[test]
fn a_restart_at_any_step_neither_leaks_nor_doubles_a_node() {
    for (step, performs_actions) in (0..16).flat_map(|it| [(it, true), (it, false)]) {
        let idle_timeout = std::time::Duration::from_secs(3);
        let mut cluster = Cluster::new(vec![Pool {
            idle_timeout,
            ..pool("p", 4.0, 10)
        }]);
        for second in 0..20 * MINUTE {
            cluster.workloads = vec![workload("web", 4.0, if second < 5 { 2 } else { 0 })];
            for action in cluster.observe() {
                if second != step || performs_actions {
                    cluster.perform(action);
                }
            }
            if second == step {
                cluster.restart();
            }
            assert!(cluster.created.len() <= 2, "{step} {performs_actions}");
        }
        assert_eq!(
            (cluster.count("p"), cluster.records.len()),
            (0, 1),
            "{step}"
        );
    }
}

#[test]
fn a_node_that_does_not_join_is_released_and_its_pool_backs_off() {
    let mut cluster = Cluster::new(vec![pool("a", 4.0, 10), pool("b", 4.0, 10)]);
    cluster.nodes_join = false;
    cluster.workloads = vec![workload("web", 4.0, 1)];
    cluster.run(15 * MINUTE + 10);
    assert_eq!((cluster.count("a"), cluster.count("b")), (0, 1));
    assert!(cluster.texts(EventKind::NodeFailed)[0].ends_with("no agent registered within 15m"));
    assert!(cluster.autoscaler.status().pools[0].backoff_until.is_some());
}

#[test]
fn a_node_that_ends_before_it_joins_is_released_early() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    cluster.nodes_join = false;
    cluster.workloads = vec![workload("web", 4.0, 1)];
    cluster.run(5);
    cluster.nodes.clear();
    cluster.run(5 * MINUTE);
    assert!(cluster.texts(EventKind::NodeFailed)[0].contains("ended before its agent registered"));
    assert_eq!(cluster.created.len(), 2);
}

#[test]
fn an_agent_that_joins_after_a_delete_call_gets_no_more_tasks() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    cluster.nodes_join = false;
    cluster.workloads = vec![workload("web", 4.0, 1)];
    cluster.run(5);
    cluster.workloads.clear();
    let is_delete = |it: &Action| matches!(it, Action::Delete { .. });
    assert!((0..20 * MINUTE).any(|_| cluster.observe().iter().any(is_delete)));
    cluster.restart();
    cluster.join("p", &cluster.created[0].clone());
    cluster.place(workload("web", 1.0, 0), &[0]);
    cluster.run(30 * MINUTE);
    assert_eq!(cluster.states(), [AgentState::Draining]);
    assert_eq!(cluster.count("p"), 1);

    cluster.agents[0].has_reservations = true;
    cluster.run(MINUTE);
    let status = cluster.autoscaler.status();
    let reason = &status.pools[0].nodes[0].reason;
    assert!(reason.contains("drain --migrate --volumes"), "{reason}");
}

#[test]
fn failed_creations_back_off_exponentially_and_a_late_node_is_collected() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    cluster.create_error = Some("quota exceeded".to_owned());
    cluster.workloads = vec![workload("web", 4.0, 1)];
    // Attempts after 0, 1, 3, 7 and 15 minutes.
    cluster.run(30 * MINUTE);
    assert_eq!(cluster.created.len(), 5);
    assert_eq!(
        cluster.unmet_reason(),
        "pool p is backing off after a failure"
    );
    assert!(cluster.texts(EventKind::ProviderFailed)[0].ends_with("quota exceeded"));

    cluster.workloads.clear();
    cluster
        .nodes
        .insert(cluster.created[0].clone(), "p".to_owned());
    cluster.run(17 * MINUTE);
    assert_eq!(cluster.count("p"), 0);
}

#[test]
fn a_wrong_list_removes_nothing() {
    let mut cluster = Cluster::with_nodes(1);
    cluster.place(workload("web", 4.0, 0), &[0]);
    for result in [
        Ok(Vec::new()),
        Ok(vec!["p-x".to_owned()]),
        Err("nonsense".to_owned()),
    ] {
        cluster.list_result = Some(result);
        cluster.run(60 * MINUTE);
        assert_eq!((cluster.count("p"), cluster.records.len()), (1, 2));
    }
    let events = cluster.texts(EventKind::ProviderFailed);
    assert_eq!(events, ["cannot list the nodes of pool p: nonsense"]);
}

#[test]
fn an_unreachable_node_is_replaced_at_once_and_removed_after_the_timeout() {
    let mut cluster = Cluster::new(vec![Pool {
        min: 1,
        ..pool("p", 4.0, 10)
    }]);
    cluster.run(5);
    cluster.agents[0].state = AgentState::Disconnected;
    cluster.run(MINUTE);
    assert_eq!(cluster.count("p"), 1);
    (cluster.agents[0].state, cluster.agents[0].fields) =
        (AgentState::Unreachable, Default::default());
    cluster.run(19 * MINUTE);
    assert_eq!(cluster.count("p"), 2);
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.states(), [AgentState::Gone, AgentState::Active]);
    assert_eq!(cluster.count("p"), 1);
}

#[test]
fn stored_records_keep_their_meaning() {
    let recover = |records: &[(&str, &'static str)]| {
        let records = records.iter().map(|(name, value)| StoredRecord {
            name: (*name).to_owned(),
            value: value.as_bytes().into(),
        });
        let pools = vec![pool("p", 4.0, 10)];
        Autoscaler::recover(
            Config {
                pools,
                spare: Vec::new(),
            },
            records.collect(),
            at(0),
            0,
        )
    };
    let node = r#"{"pool":"p","phase":"draining","since":"2027-01-15T08:00:00.000Z","agents":["a1"],"has_reservations":false,"is_drained":false,"is_doomed":false}"#;
    let owner = ("owner", r#"{"format":1,"token":"bcdfgh"}"#);
    let status = recover(&[owner, ("nodes/p-bcdfgh123456", node)])
        .unwrap()
        .status();
    let node = &status.pools[0].nodes[0];
    assert_eq!((node.state, node.since), (NodePhase::Draining, 1.8e9));
    assert_eq!(node.agent.as_deref(), Some("a1"));

    for record in [
        ("owner", r#"{"format":2,"token":"x"}"#),
        ("nodes/x", "{"),
        ("other", "{}"),
    ] {
        assert_eq!(recover(&[record]).unwrap_err().name, record.0);
    }
}
