//! Tests UPDATE_QUOTA requests that cover many roles.

use std::collections::BTreeMap;

use crate::support::MasterHarness;
use tepui_master_machine::input::{MasterInput, OperatorInput, OperatorRequest};
use tepui_master_machine::output::{MessageBody, ResponseStatus};
use tepui_model::wire::{quota::QuotaConfig, value::Scalar};

/// Sets CPU limits without `force` and returns the response.
fn set_cpu_limits<'a>(
    harness: &mut MasterHarness,
    limits: impl IntoIterator<Item = (&'a str, f64)>,
) -> (ResponseStatus, String) {
    let config = |(role, value): (&str, f64)| QuotaConfig {
        role: role.to_owned(),
        limits: BTreeMap::from([("cpus".to_owned(), Scalar { value })]),
        ..QuotaConfig::default()
    };
    let request = OperatorRequest::UpdateQuota {
        force: false,
        configs: limits.into_iter().map(config).collect(),
    };
    let input = MasterInput::Operator(OperatorInput {
        reply: harness.next_request_id(),
        principal: None,
        is_internal: false,
        request,
    });
    let output = harness.step(input);
    let mut responses = output
        .messages
        .into_iter()
        .filter_map(|it| match it.message {
            MessageBody::Response { status, message } => Some((status, message)),
            _ => None,
        });
    responses.next().expect("the request gets a response")
}

/// Returns a cluster with a one-CPU task in each of the roles `a` and `a/b`.
fn cluster_with_tasks() -> MasterHarness {
    let mut harness = MasterHarness::new();
    let _ = harness.start_term();
    let _ = harness.run("agent a1 res=cpus:8;mem:512");
    for (connection, role, id) in [("c1", "a", "m1-0000"), ("c2", "a/b", "m1-0001")] {
        let _ = harness.run(&format!("subscribe {connection} roles={role} failover=60"));
        harness.advance(std::time::Duration::from_secs(2));
        let accept = format!(
            "accept {connection} fw={id} @m1-S0 refuse=60 | launch t1 cpus:1;mem:32 agent=m1-S0"
        );
        let _ = harness.run(&accept);
    }
    let tasks = harness.replica.tasks().count();
    assert_eq!(tasks, 2);
    harness
}

#[test]
fn consumption_counts_toward_ancestor_roles() {
    let mut harness = cluster_with_tasks();
    for (limits, expected_error) in [
        ([("a", 1.0), ("a/b", 1.0)], Some("'a': cpus is 1, but 2 is")),
        (
            [("a", 2.0), ("a/b", 0.5)],
            Some("'a/b': cpus is 0.5, but 1 is"),
        ),
        ([("a", 2.0), ("a/b", 1.0)], None),
    ] {
        let (status, message) = set_cpu_limits(&mut harness, limits);
        match expected_error {
            Some(it) => assert!(message.contains(it), "{message}"),
            None => assert_eq!(status, ResponseStatus::Ok, "{message}"),
        }
    }
}

#[test]
fn setting_thousands_of_quotas_is_not_quadratic() {
    let mut harness = cluster_with_tasks();
    let roles: Vec<String> = (0..20_000).map(|it| format!("r{it}")).collect();
    // Work that is quadratic in the number of roles would take minutes, both here and during a new
    // leader's recovery.
    let limits = roles.iter().map(|it| (it.as_str(), 1.0));
    assert_eq!(set_cpu_limits(&mut harness, limits).0, ResponseStatus::Ok);
    let _ = harness.start_term();
    assert_eq!(harness.replica.quotas().len(), roles.len());
}
