//! Invalid and contradictory calls, such as those caused by a misbehaving framework or agent. No
//! call may panic, and the invariants must hold after each.

use std::time::Duration;
use tepui_allocator::{AgentSpec, Allocator, AllocatorOptions, Claim, FrameworkSpec, Quota};
use tepui_model::{
    AgentId, FrameworkId, Quantities, Resources, Role, Scalar, agent::AgentCapabilities,
    attribute::Attributes, time::Instant,
};

const ONE_SECOND: Option<Duration> = Some(Duration::from_secs(1));

fn parse_resources(text: &str) -> Resources {
    Resources::parse(text, "*").unwrap()
}

fn allocated_to_role_a(text: &str) -> Resources {
    parse_resources(text).allocate(&Role::from("a"))
}

fn cpus(units: i64) -> Quantities {
    let mut all = Quantities::new();
    all.insert("cpus", Scalar::from_units(units));
    all
}

/// Returns an allocator with one agent and one framework in role `a`.
fn small_cluster() -> (Allocator, FrameworkId, AgentId) {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    let (framework, agent) = (FrameworkId::from("F1"), AgentId::from("S1"));
    let spec = FrameworkSpec {
        roles: [Role::from("a")].into(),
        active: true,
        ..FrameworkSpec::default()
    };
    allocator.add_framework(&framework, spec);
    allocator.add_agent(&agent, agent_spec("cpus:4;mem:100"), true);
    (allocator, framework, agent)
}

fn agent_spec(total: &str) -> AgentSpec {
    AgentSpec {
        hostname: "h1".into(),
        attributes: Attributes::default(),
        domain: None,
        capabilities: AgentCapabilities::all(),
        total: parse_resources(total),
    }
}

/// Runs a cycle and returns the allocated resources as strings.
fn run_cycle(it: &mut Allocator, now: u64) -> Vec<String> {
    let cycle = it.allocate(Instant(now), u32::MAX);
    it.check_invariants();
    let all = cycle.allocations.iter();
    all.map(|it| it.resources.to_string()).collect()
}

#[test]
fn repeated_recovery_is_idempotent() {
    let (mut allocator, framework, agent) = small_cluster();
    let all = allocated_to_role_a("cpus:4;mem:100");
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:4; mem:100"]);
    for _ in 0..3 {
        allocator.recover(Instant(0), &framework, &agent, &all, None);
        allocator.check_invariants();
    }
    // Recover more than was ever allocated, including resources that the agent does not have.
    let more = allocated_to_role_a("cpus:400;mem:1;licences:7;ports:[1-9]");
    allocator.recover(Instant(0), &framework, &agent, &more, None);
    assert_eq!(
        allocator.allocated(&framework, &"a".into()),
        Quantities::new()
    );
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:4; mem:100"]);
    assert_eq!(run_cycle(&mut allocator, 0), Vec::<String>::new());
}

#[test]
fn allocation_may_exceed_agent_total() {
    let (mut allocator, framework, agent) = small_cluster();
    let all = allocated_to_role_a("cpus:9;mem:50");
    allocator.add_allocation(&framework, &agent, &all);
    assert_eq!(
        allocator.allocated(&framework, &"a".into()).get("cpus"),
        Scalar::from_units(9)
    );
    assert_eq!(run_cycle(&mut allocator, 0), ["mem:50"]);
    allocator.set_agent_total(&agent, &parse_resources("cpus:1"));
    assert_eq!(run_cycle(&mut allocator, 0), Vec::<String>::new());
    allocator.recover(Instant(0), &framework, &agent, &all, None);
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:1"]);
}

#[test]
fn missing_allocation_role_counts_as_default_role() {
    let (mut allocator, framework, agent) = small_cluster();
    allocator.add_allocation(&framework, &agent, &parse_resources("cpus:1"));
    allocator.check_invariants();
    assert_eq!(allocator.allocated(&framework, &Role::star()), cpus(1));
    // The framework is not subscribed to `*`, so recovering in that role adds no filter.
    allocator.recover(
        Instant(0),
        &framework,
        &agent,
        &parse_resources("cpus:1"),
        ONE_SECOND,
    );
    allocator.check_invariants();
    assert_eq!(
        allocator.allocated(&framework, &Role::star()),
        Quantities::new()
    );
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:4; mem:100"]);
}

#[test]
fn unknown_framework_or_agent_is_ignored() {
    let (mut allocator, framework, agent) = small_cluster();
    let (unknown_framework, unknown_agent) = (FrameworkId::from("F9"), AgentId::from("S9"));
    let part = allocated_to_role_a("cpus:1");
    allocator.recover(Instant(0), &unknown_framework, &agent, &part, ONE_SECOND);
    allocator.recover(Instant(0), &framework, &unknown_agent, &part, ONE_SECOND);
    allocator.add_allocation(&framework, &unknown_agent, &part);
    allocator.update_allocation(&unknown_framework, &agent, &part, &part);
    allocator.update_allocation(&framework, &unknown_agent, &part, &part);
    allocator.update_framework(&unknown_framework, FrameworkSpec::default());
    allocator.update_agent(&unknown_agent, agent_spec("cpus:1"));
    allocator.set_agent_total(&unknown_agent, &part);
    allocator.activate_agent(&unknown_agent);
    allocator.deactivate_agent(&unknown_agent);
    allocator.remove_agent(&unknown_agent);
    allocator.activate_framework(&unknown_framework);
    allocator.deactivate_framework(&unknown_framework);
    allocator.suppress(&unknown_framework, &[]);
    allocator.revive(&unknown_framework, &[]);
    allocator.remove_framework(&unknown_framework);
    allocator.check_invariants();
    assert_eq!(allocator.next_deadline(), None);
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:4; mem:100"]);
}

#[test]
fn extreme_weights_and_quotas_do_not_panic() {
    let (mut allocator, framework, agent) = small_cluster();
    allocator.set_weight("a".into(), 0);
    allocator.set_weight("a".into(), u64::MAX);
    let quota = Quota {
        guarantees: cpus(1 << 40),
        limits: cpus(0),
        ..Quota::default()
    };
    for role in ["a", "a/b", "nobody's"] {
        allocator.set_quota(role.into(), Some(quota.clone()));
        allocator.check_invariants();
    }
    // The limit allows no cpus and does not restrict memory.
    assert_eq!(run_cycle(&mut allocator, 0), ["mem:100"]);
    allocator.recover(
        Instant(0),
        &framework,
        &agent,
        &allocated_to_role_a("mem:100"),
        Some(Duration::MAX),
    );
    assert_eq!(
        run_cycle(&mut allocator, u64::MAX - 1),
        Vec::<String>::new()
    );
    for role in ["a", "a/b", "nobody's"] {
        allocator.set_quota(role.into(), None);
    }
    assert_eq!(run_cycle(&mut allocator, u64::MAX - 1), ["cpus:4; mem:100"]);
}

#[test]
fn re_adding_agent_keeps_allocations() {
    let (mut allocator, framework, agent) = small_cluster();
    allocator.add_allocation(&framework, &agent, &allocated_to_role_a("cpus:3;mem:60"));
    allocator.add_agent(&agent, agent_spec("cpus:5;mem:100"), true);
    assert_eq!(run_cycle(&mut allocator, 0), ["cpus:2; mem:40"]);
    allocator.remove_agent(&agent);
    allocator.check_invariants();
    assert_eq!(
        allocator.allocated(&framework, &"a".into()),
        Quantities::new()
    );
}

/// Returns a role with `levels` path components.
fn nested_role(levels: usize) -> Role {
    let names: Vec<String> = (0..levels).map(|it| format!("r{it}")).collect();
    Role::from(names.join("/"))
}

#[test]
fn roles_nested_500_deep_are_supported() {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    let role = nested_role(500);
    // Set a quota at every level, each within its parent's.
    let (mut ancestor, mut levels) = (Some(role.clone()), 500);
    while let Some(it) = ancestor {
        let mut quota = Quota::default();
        quota
            .limits
            .insert("cpus", Scalar::from_units(10_000 - levels));
        quota
            .guarantees
            .insert("cpus", Scalar::from_units(501 - levels));
        allocator.set_quota(it.clone(), Some(quota));
        allocator.set_weight(it.clone(), 2_000_000);
        ancestor = it.parent();
        levels -= 1;
    }
    for at in 0..20 {
        let spec = FrameworkSpec {
            roles: [role.clone(), nested_role(400 + at)].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        allocator.add_framework(&FrameworkId::from(format!("F{at}")), spec);
        allocator.add_agent(
            &AgentId::from(format!("S{at}")),
            agent_spec("cpus:4;mem:100"),
            true,
        );
    }
    let cycle = allocator.allocate(Instant(1), u32::MAX);
    assert_eq!(cycle.allocations.len(), 20);
    allocator.check_invariants();
    let explanation = allocator.explain(Instant(1), None, Some(&nested_role(1)), 1000);
    assert!(explanation.clients.len() > 20 && explanation.agents_examined > 0);
    for it in cycle.allocations {
        let refuse = Some(Duration::from_secs(5));
        allocator.recover(
            Instant(1),
            &it.framework,
            &it.agent,
            &it.with_allocation_role(),
            refuse,
        );
    }
    allocator.check_invariants();
}

#[test]
fn thousands_of_ranges_and_reservations_scale_linearly() {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    let ranges: Vec<String> = (0..4000)
        .map(|it| format!("{}-{}", 4 * it, 4 * it + 1))
        .collect();
    let mut spec = agent_spec(&format!("cpus:8;mem:1000;ports:[{}]", ranges.join(",")));
    let mut all: Vec<_> = spec.total.iter().cloned().collect();
    for at in 0..6400 {
        let role = Role::from(format!("r{}", at % 1600));
        let labels = tepui_model::wire::Labels {
            labels: vec![tepui_model::wire::Label {
                key: "at".to_owned(),
                value: Some(at.to_string()),
            }],
        };
        let mut reservation = tepui_model::resources::Reservation::dynamic(role, None);
        reservation.labels = Some(tepui_model::label::Labels::from_wire(&labels));
        let one = tepui_model::Resource::scalar("cpus", Scalar::from_units(1));
        all.push(one.with_reservation(reservation));
    }
    spec.total = all.into_iter().collect();
    assert_eq!(spec.total.len(), 6403);
    for at in 0..1600 {
        let spec = FrameworkSpec {
            roles: [Role::from(format!("r{at}"))].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        allocator.add_framework(&FrameworkId::from(format!("F{at:04}")), spec);
    }
    allocator.add_agent(&AgentId::from("S"), spec, true);
    // Each role gets its four reservations, and the first also gets the unreserved resources.
    // Quadratic work would make this noticeably slow.
    let allocations = allocator.allocate(Instant(1), u32::MAX).allocations;
    assert_eq!(allocations.len(), 1600);
    assert_eq!(
        allocations
            .iter()
            .map(|it| it.resources.len())
            .sum::<usize>(),
        6403
    );
    for it in &allocations {
        let refuse = Some(Duration::from_secs(5));
        allocator.recover(
            Instant(1),
            &it.framework,
            &it.agent,
            &it.with_allocation_role(),
            refuse,
        );
    }
    let again = allocator.allocate(Instant(1), u32::MAX).allocations;
    // The declined reservations stay filtered; the unreserved resources go to another framework.
    assert!(again.len() <= 2, "{}", again.len());
    allocator.check_invariants();
}

#[test]
fn explain_and_claim_tolerate_unknown_ids() {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    let (unknown_framework, role) = (FrameworkId::from("F"), Role::from("r"));
    assert!(
        allocator
            .explain(Instant(0), Some(&unknown_framework), None, 0)
            .clients
            .is_empty()
    );
    assert!(
        allocator
            .explain(Instant(0), None, Some(&role), 0)
            .clients
            .is_empty()
    );
    assert!(
        allocator
            .explain(Instant(0), None, None, 10)
            .clients
            .is_empty()
    );
    let claim = Claim {
        framework: unknown_framework.clone(),
        role: role.clone(),
        amounts: parse_resources("cpus:1").quantities(),
    };
    allocator.set_claims(&AgentId::from("S"), vec![claim.clone()]);
    allocator.set_dormant(&unknown_framework, true);
    allocator.add_agent(&AgentId::from("S"), agent_spec("cpus:1"), true);
    allocator.set_claims(&AgentId::from("S"), vec![claim]);
    allocator.remove_agent(&AgentId::from("S"));
    assert!(
        allocator
            .available_for(&AgentId::from("S"), &unknown_framework, &role)
            .is_none()
    );
    assert!(allocator.excess_over_guarantees(&role).is_empty());
    allocator.check_invariants();
}

/// For an agent that registers with running tasks, a refusal of the remaining resources is cached,
/// so the client is not evaluated again in every round.
#[test]
fn client_that_declined_partly_used_agent_is_skipped() {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    let id = |at: usize| FrameworkId::from(format!("F{at}"));
    for at in 0..20 {
        let spec = FrameworkSpec {
            roles: [Role::star()].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        allocator.add_framework(&id(at), spec);
    }
    let agent = AgentId::from("S");
    allocator.add_agent(&agent, agent_spec("cpus:24;mem:4096"), true);
    let used = Resources::parse("cpus:16", "*").unwrap();
    allocator.add_allocation(&id(0), &agent, &used.allocate(&Role::star()));
    for round in 1..=20 {
        let before = allocator.stats().clients_evaluated;
        let cycle = allocator.allocate(Instant(round), u32::MAX);
        let [allocation] = &cycle.allocations[..] else {
            panic!("round {round}: {:?}", cycle.allocations);
        };
        assert_eq!(
            allocator.stats().clients_evaluated - before,
            1,
            "round {round}"
        );
        let forever = Some(Duration::from_secs(1_000_000));
        let offered = (&allocation.role, &allocation.resources);
        allocator.recover_allocation(
            Instant(round),
            &allocation.framework,
            &allocation.agent,
            offered,
            forever,
        );
    }
    let before = allocator.stats().clients_evaluated;
    assert!(
        allocator
            .allocate(Instant(21), u32::MAX)
            .allocations
            .is_empty()
    );
    assert_eq!(allocator.stats().clients_evaluated, before);
}

/// Clients are added and removed in batches when there are many roles. The framework is eventually
/// served in exactly its current roles, whatever calls occur between batches.
#[test]
fn batched_role_sync_converges_despite_concurrent_updates() {
    let options = AllocatorOptions {
        role_batch_size: 10,
        ..AllocatorOptions::default()
    };
    let mut allocator = Allocator::new(options, 1);
    let id = FrameworkId::from("F");
    let spec = |roles: std::ops::Range<usize>| FrameworkSpec {
        roles: roles.map(|it| Role::from(format!("r{it}/x"))).collect(),
        active: true,
        ..FrameworkSpec::default()
    };
    allocator.add_agent(&AgentId::from("S"), agent_spec("cpus:1"), true);
    allocator.add_framework(&id, spec(0..1000));
    assert!(allocator.client_order().is_empty());
    for _ in 0..20 {
        assert!(allocator.sync_next_role_batch());
    }
    assert_eq!(allocator.client_order().len(), 200);
    allocator.suppress(&id, &[]);
    assert!(allocator.sync_next_role_batch() && allocator.client_order().is_empty());
    allocator.revive(&id, &[]);
    assert_eq!(allocator.client_order().len(), 210);
    allocator.check_invariants();
    // Add some roles and remove others, one of which still has an allocation.
    let allocations = allocator.allocate(Instant(1), u32::MAX).allocations;
    allocator.update_framework(&id, spec(100..1100));
    let held = allocations
        .first()
        .expect("the cycle should have made an allocation");
    assert!(allocator.has_unsynced_roles());
    while allocator.sync_next_role_batch() {}
    allocator.check_invariants();
    assert_eq!(allocator.client_order().len(), 1000);
    assert!(!allocator.allocated(&id, &held.role).is_empty());
    allocator.remove_framework(&id);
    assert!(allocator.client_order().is_empty());
    allocator.check_invariants();
    // The framework resubscribes before all its old clients are removed.
    assert!(allocator.sync_next_role_batch());
    allocator.add_framework(&id, spec(0..5));
    while allocator.sync_next_role_batch() {}
    allocator.check_invariants();
    assert_eq!(allocator.client_order().len(), 5);
}

#[test]
fn thousands_of_quotas_are_set_in_one_batch() {
    let mut allocator = Allocator::new(AllocatorOptions::default(), 1);
    for at in 0..100 {
        let role = Role::from(format!("r{at}/0"));
        let spec = FrameworkSpec {
            roles: [role.clone()].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        let (framework, agent) = (format!("F{at}").into(), format!("S{at}").into());
        allocator.add_framework(&framework, spec);
        allocator.add_agent(&agent, agent_spec("cpus:4;mem:100"), true);
        let held = parse_resources("cpus:1").allocate(&role);
        allocator.add_allocation(&framework, &agent, &held);
    }
    let quota = Quota {
        limits: cpus(3),
        ..Quota::default()
    };
    let roles = (0..100).flat_map(|top| (0..100).map(move |it| format!("r{top}/{it}")));
    let roles: Vec<Role> = roles.map(Role::from).collect();
    // Setting them individually takes a thousand times as long.
    let all = roles.iter().map(|it| (it.clone(), Some(quota.clone())));
    allocator.set_quotas(all.collect());
    allocator.check_invariants();
    let allocations = allocator.allocate(Instant(1), u32::MAX).allocations;
    let allocated_cpus = allocations.iter().fold(Quantities::new(), |mut sum, it| {
        sum.add(&it.resources.quantities());
        sum
    });
    // Each role already has one cpu and is allocated the rest of its limit.
    assert_eq!(allocated_cpus.get("cpus"), Scalar::from_units(200));
    allocator.set_quotas(roles.into_iter().map(|it| (it, None)).collect());
    allocator.check_invariants();
}
