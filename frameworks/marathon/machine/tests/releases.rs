//! `preDeploy`, canaries and the other fields that a release touches.

use crate::kept_room::run_for;
use crate::support::{self, SchedulerHarness};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::Scheduler as _;
use tepui_marathon_machine::{
    CommandReply, MarathonScheduler, PathId,
    command::RequestedChange,
    release::{CanaryTraffic, ReleasePhase, RequestCounts},
    scheduler::upgrade_invariants,
};
use tepui_model::wire::{TaskInfo, TaskState};

pub fn cluster(agents: &[(&str, u32)]) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(support::settings());
    for (name, cpus) in agents {
        let resources = format!("cpus:{cpus};mem:4096;disk:1000;ports:[31000-31100]");
        world.cluster.add_agent(name, &resources, "");
    }
    world.step_check = Some(upgrade_invariants::check);
    world.subscribe();
    world
}

/// Returns the error of the last command, if it was rejected.
pub fn outcome(world: &SchedulerHarness) -> Result<(), String> {
    match &world.output.replies.last().expect("a reply").1 {
        CommandReply::Rejected(rejection) => Err(rejection.to_string()),
        _ => Ok(()),
    }
}

/// Sends a definition as `tepui apply` does.
pub fn submit(
    world: &mut SchedulerHarness,
    definition: &Value,
    options: &str,
) -> Result<(), String> {
    let change = RequestedChange::Apply {
        definitions: vec![definition.clone().into()],
        replace: true,
    };
    world.send_command(change, &format!("relaxed {options}"));
    outcome(world)
}

pub fn apply(world: &mut SchedulerHarness, definition: &Value, options: &str) {
    submit(world, definition, options).unwrap();
    run_for(world, 2);
}

pub fn with(definition: &Value, fields: Value) -> Value {
    let mut merged = definition.clone();
    merged
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    merged
}

pub fn variable<'a>(task: &'a TaskInfo, name: &str) -> Option<&'a str> {
    let mut variables = task
        .command
        .as_ref()?
        .environment
        .as_ref()?
        .variables
        .iter();
    variables.find(|it| it.name == name)?.value.as_deref()
}

/// Returns the commands of all tasks, sorted.
pub fn commands(world: &SchedulerHarness) -> String {
    let tasks = world.cluster.tasks.values();
    let mut all = Vec::from_iter(tasks.map(|it| it.info.command.as_ref().unwrap().value()));
    all.sort_unstable();
    all.join(" ")
}

pub fn end(world: &mut SchedulerHarness, command: &str, state: TaskState) -> String {
    let mut tasks = world.cluster.tasks.iter();
    let found = tasks.find(|it| it.1.info.command.as_ref().unwrap().value() == command);
    let id = found.expect("such a task").0.clone();
    world.cluster.set_task_state(&id, state, "it ended");
    run_for(world, 2);
    id
}

pub fn phase(world: &SchedulerHarness, id: &str) -> Option<ReleasePhase> {
    let releases = world.scheduler.view().state.releases;
    releases.get(id).map(|it| it.phase.clone())
}

pub fn is_settled(world: &SchedulerHarness) -> bool {
    let state = world.scheduler.view().state;
    state.deployments.is_empty() && state.releases.is_empty()
}

fn events(world: &SchedulerHarness) -> String {
    Vec::from_iter(world.activity.iter().map(|it| it.text.as_str())).join("\n")
}

fn web(version: &str) -> Value {
    json!({"id": "/web", "cmd": version, "instances": 2, "cpus": 1, "portDefinitions": []})
}

fn migrating(version: &str) -> Value {
    with(&web(version), json!({"preDeploy": {"cmd": "migrate"}}))
}

fn with_canary(version: &str, canary: Value) -> Value {
    with(
        &web(version),
        json!({"upgradeStrategy": {"canary": canary}}),
    )
}

/// Returns a cluster that runs `v1`, and has been given `next`.
fn releasing(next: &Value) -> SchedulerHarness {
    let mut world = cluster(&[("a", 8)]);
    apply(&mut world, &web("v1"), "");
    apply(&mut world, next, "");
    world
}

fn report(world: &mut SchedulerHarness, canary: (u64, u64), stable: (u64, u64)) {
    let Some(ReleasePhase::Canary(status)) = phase(world, "/web") else {
        panic!("no canaries");
    };
    let counts = |(errors, requests)| RequestCounts { requests, errors };
    let traffic = CanaryTraffic {
        canary: counts(canary),
        stable: counts(stable),
    };
    let id = PathId::new("/web");
    world.send_command(
        RequestedChange::ReportTraffic(id, status.version, traffic),
        "",
    );
    run_for(world, 2);
}

fn promote(world: &mut SchedulerHarness) -> Result<(), String> {
    world.send_command(RequestedChange::Promote(PathId::new("/web")), "");
    let result = outcome(world);
    run_for(world, 2);
    result
}

#[test]
fn pre_deploy_runs_once_before_any_instance_through_failovers() {
    let world = &mut releasing(&migrating("v2"));
    assert_eq!(commands(world), "migrate v1 v1");
    world.fail_over();
    end(world, "v1", TaskState::TaskFailed);
    assert_eq!(commands(world), "migrate v1 v1");
    let Some(ReleasePhase::PreDeploy(Some(task))) = phase(world, "/web") else {
        panic!("no task");
    };
    assert_eq!(
        variable(&world.cluster.tasks[&task].info, "MARATHON_APP_ID"),
        Some("/web")
    );
    world
        .cluster
        .set_task_state(&task, TaskState::TaskFinished, "");
    world.deliver_status_updates();
    world.fail_over();
    run_for(world, 2);
    assert_eq!(commands(world), "v2 v2");
    assert!(is_settled(world));

    apply(world, &with(&migrating("v2"), json!({"instances": 3})), "");
    world.send_command(RequestedChange::RestartApp(PathId::new("/web")), "");
    run_for(world, 2);
    assert_eq!(commands(world), "v2 v2 v2");
    apply(world, &migrating("v0"), "rollback");
    assert_eq!(commands(world), "v0 v0");
    assert!(!world.records.keys().any(|it| it.contains("preDeploy")));
}

#[test]
fn failed_pre_deploy_keeps_the_old_instances() {
    let world = &mut releasing(&migrating("v2"));
    let old = crate::kept_room::tasks(world, "web.");
    let task = end(world, "migrate", TaskState::TaskFailed);
    assert_eq!(Vec::from_iter(world.cluster.tasks.keys().cloned()), old);
    let state = world.scheduler.view().state;
    assert_eq!(state.apps["/web"].cmd.as_deref(), Some("v1"));
    assert_eq!(state.failures["/web"].task_id, task);
    assert!(events(world).contains(&format!("failed in task {task}: it ended")));
    assert!(is_settled(world));
}

#[test]
fn pre_deploy_that_its_agent_has_reported_is_not_repeated_when_it_goes_missing() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &web("v1"), "");
    submit(world, &migrating("v2"), "").unwrap();
    world.advance(Duration::from_secs(1));
    world.send_offers();
    let mut tasks = world.cluster.tasks.keys();
    let run = tasks.find(|id| id.contains("preDeploy")).unwrap().clone();
    world
        .cluster
        .set_task_state(&run, TaskState::TaskStarting, "");
    world.deliver_status_updates();
    world.cluster.remove_task(&run);
    world.fail_over();
    run_for(world, 5);
    assert_eq!(commands(world), "v1 v1");
}

#[test]
fn pre_deploy_finds_the_short_names_of_its_services_group() {
    let fields = json!({"shortNames": true, "networks": [{"mode": "container", "name": "net"}],
        "container": {"type": "MESOS", "docker": {"image": "app"}}, "healthChecks": []});
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &with(&migrating("v1"), fields), "");
    assert_eq!(commands(world), "migrate");
    let run = &world.cluster.tasks.values().next().unwrap().info;
    let network = &run.container.as_ref().unwrap().network_infos[0];
    let labels = &network.labels.as_ref().unwrap().labels;
    let zone = labels.iter().find(|label| label.key == "tepui.dns_zone");
    assert_eq!(zone.unwrap().value(), "marathon.svc");
}

#[test]
fn forced_scaling_does_not_skip_pre_deploy() {
    let world = &mut releasing(&migrating("v2"));
    apply(
        world,
        &with(&migrating("v2"), json!({"instances": 4})),
        "force",
    );
    assert_eq!(commands(world), "migrate v1 v1");
    end(world, "migrate", TaskState::TaskFailed);
    assert_eq!(
        world.scheduler.view().state.apps["/web"].cmd.as_deref(),
        Some("v1")
    );
    assert_eq!(commands(world), "v1 v1");
}

#[test]
fn first_version_of_a_pod_runs_pre_deploy_in_one_container() {
    let container = |name| json!({"name": name, "resources": {}, "exec": {"command": {"shell": name}}, "environment": {"OWN": name}});
    let pod = json!({"id": "/p", "containers": [container("one"), container("two")], "preDeploy": {"cmd": "migrate", "container": "two"}});
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &pod, "");
    world.fail_over();
    assert_eq!(commands(world), "migrate");
    assert_eq!(
        variable(&world.cluster.tasks.values().next().unwrap().info, "OWN"),
        Some("two")
    );
    end(world, "migrate", TaskState::TaskFinished);
    assert_eq!(commands(world), "one two");
}

#[test]
fn pre_deploy_of_a_pod_that_is_starting_survives_a_failover() {
    let container = json!({"name": "one", "resources": {}, "exec": {"command": {"shell": "one"}}});
    let pod = json!({"id": "/p", "containers": [container], "preDeploy": {"cmd": "migrate"}});
    let world = &mut cluster(&[("a", 8)]);
    submit(world, &pod, "").unwrap();
    world.advance(Duration::from_secs(1));
    world.send_offers();
    let run = world.cluster.tasks.keys().next().unwrap().clone();
    world
        .cluster
        .set_task_state(&run, TaskState::TaskStarting, "");
    world.deliver_status_updates();
    world.fail_over();
    end(world, "migrate", TaskState::TaskFinished);
    assert_eq!(commands(world), "one");
}

#[test]
fn canaries_wait_for_a_promotion_while_both_sides_are_maintained() {
    let world = &mut releasing(&with_canary("v2", json!({"weight": 10})));
    assert_eq!(commands(world), "v1 v1 v2");
    assert!(
        world.records["canaries/web"]
            .value
            .ends_with(br#""weight":10}"#)
    );
    world.fail_over();
    end(world, "v1", TaskState::TaskFailed);
    end(world, "v2", TaskState::TaskFailed);
    report(world, (500, 1000), (0, 9000));
    assert_eq!(commands(world), "v1 v1 v2");
    promote(world).unwrap();
    assert_eq!(commands(world), "v2 v2");
    assert!(is_settled(world) && !world.records.contains_key("canaries/web"));
    assert!(promote(world).unwrap_err().contains("has no canaries"));
}

#[test]
fn canary_that_is_down_holds_up_neither_old_instances_nor_gets_promoted() {
    let next = with(
        &with_canary("v2", json!({"weight": 10})),
        json!({"backoffSeconds": 200}),
    );
    let world = &mut releasing(&next);
    end(world, "v2", TaskState::TaskFailed);
    end(world, "v1", TaskState::TaskFailed);
    assert_eq!(commands(world), "v1 v1");
    assert!(promote(world).unwrap_err().contains("only 0 of 1 canaries"));
}

#[test]
fn canary_promotes_itself_only_with_enough_requests_and_time() {
    let world = &mut releasing(&with_canary(
        "v2",
        json!({"weight": 10, "promoteAfterSeconds": 20}),
    ));
    report(world, (0, 100), (0, 900));
    run_for(world, 30);
    report(world, (0, 99), (0, 900));
    assert_eq!(commands(world), "v1 v1 v2");
    report(world, (9, 100), (45, 900));
    assert_eq!(commands(world), "v2 v2");
    assert!(events(world).contains("failed 9 of 100 requests (9.0 %), the old version 45 of 900"));
}

#[test]
fn failing_canary_rolls_itself_back() {
    let world = &mut releasing(&with_canary(
        "v2",
        json!({"weight": 10, "maxErrorIncrease": 2}),
    ));
    report(world, (50, 50), (0, 450));
    assert_eq!(commands(world), "v1 v1 v2");
    report(world, (4, 100), (9, 900));
    assert_eq!(commands(world), "v1 v1");
    assert!(is_settled(world) && !world.records.contains_key("canaries/web"));
    assert!(
        events(world).contains("rolled back automatically: in /web the canaries failed 4 of 100")
    );
}

#[test]
fn next_canary_is_compared_with_the_last_promoted_version() {
    let canary = json!({"instances": 9, "weight": 0});
    let world = &mut releasing(&with_canary("v2", canary.clone()));
    assert_eq!(commands(world), "v1 v1 v2 v2");
    apply(world, &with_canary("v3", canary), "force");
    end(world, "v1", TaskState::TaskFailed);
    assert_eq!(commands(world), "v1 v1 v3 v3");
    let id = *world
        .scheduler
        .view()
        .state
        .deployments
        .keys()
        .next()
        .unwrap();
    world.send_command(RequestedChange::CancelDeployment(id), "");
    run_for(world, 2);
    assert_eq!(commands(world), "v1 v1");
}

#[test]
fn files_replace_instances_and_routes_do_not() {
    let app = json!({"id": "/web", "cmd": "serve", "files": [{"path": "a.ini", "content": "1"}]});
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &app, "");
    let (first, task) = world.cluster.tasks.first_key_value().unwrap();
    assert!(
        task.info.container.as_ref().unwrap().volumes[0]
            .container_path
            .ends_with("a.ini")
    );
    let first = first.clone();
    apply(
        world,
        &with(&app, json!({"routes": [{"host": "a.example.com"}]})),
        "",
    );
    assert!(world.cluster.tasks.contains_key(&first));
    apply(
        world,
        &with(&app, json!({"files": [{"path": "a.ini", "content": "2"}]})),
        "",
    );
    assert!(!world.cluster.tasks.contains_key(&first));
}

#[test]
fn invalid_fields_are_named() {
    let world = &mut cluster(&[]);
    let canary = |canary| json!({"upgradeStrategy": {"canary": canary}});
    for (fields, expected) in [
        (
            json!({"routes": [{"host": "http://a"}]}),
            "/routes(0)/host: 'http://a' must be",
        ),
        (
            json!({"routes": [{"host": "a", "prefix": "/"}]}),
            "/routes(0)/prefix: unknown field",
        ),
        (
            json!({"routes": [{"host": "a", "path": "/a b"}]}),
            "/routes(0)/path",
        ),
        (
            json!({"routes": [{"host": "a"}]}),
            "/routes(0)/port: the service has no port",
        ),
        (
            json!({"files": [{"path": "../a", "content": ""}]}),
            "/files(0)/path",
        ),
        (
            json!({"preDeploy": {"command": "a"}}),
            "/preDeploy/command: unknown field",
        ),
        (
            json!({"stateful": true, "daemon": true}),
            "/stateful: cannot be combined",
        ),
        (
            json!({"stateful": true, "instances": 1001}),
            "at most 1000 instances",
        ),
        (
            canary(json!({"weight": 101})),
            "/upgradeStrategy/canary/weight",
        ),
        (
            canary(json!({"weight": 0, "promoteAfterSeconds": 5})),
            "/canary/minRequests",
        ),
        (
            with(&canary(json!({"weight": 1})), json!({"stateful": true})),
            "beside the old instances",
        ),
    ] {
        let error = submit(world, &with(&web("v1"), fields), "").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn each_new_field_is_gated() {
    let container = json!({"name": "c", "resources": {}, "exec": {"command": {"shell": "serve"}}, "endpoints": [{"name": "http"}]});
    let canary = json!({"canary": {"weight": 1}});
    for base in [
        json!({"id": "/a", "cmd": "serve"}),
        json!({"id": "/a", "containers": [container]}),
    ] {
        for (fields, expected) in [
            (json!({"stateful": false, "files": [], "routes": []}), None),
            (json!({"stateful": true}), Some("stateful")),
            (
                json!({"files": [{"path": "a", "content": ""}]}),
                Some("files"),
            ),
            (json!({"preDeploy": {"cmd": "a"}}), Some("preDeploy")),
            (json!({"routes": [{"host": "a"}]}), Some("routes")),
            (
                json!({"upgradeStrategy": canary, "scheduling": {"upgrade": canary}}),
                Some("canary"),
            ),
        ] {
            let world = &mut cluster(&[]);
            apply(world, &with(&base, fields), "");
            assert_eq!(used_features(world), Vec::from_iter(expected));
        }
    }
}

pub fn used_features(world: &SchedulerHarness) -> Vec<&'static str> {
    let features = MarathonScheduler::FEATURES.iter();
    let used = features.filter(|it| world.records.values().any(it.is_used_by));
    used.map(|it| it.name).collect()
}

#[test]
fn forced_scaling_of_canaries_does_not_repeat_pre_deploy() {
    let canary = json!({"upgradeStrategy": {"canary": {"weight": 10}}});
    let next = with(&migrating("v2"), canary);
    let world = &mut releasing(&next);
    end(world, "migrate", TaskState::TaskFinished);
    apply(world, &with(&next, json!({"instances": 3})), "force");
    assert_eq!(commands(world), "v1 v1 v2");
    apply(world, &with(&next, json!({"cmd": "v3"})), "force");
    assert_eq!(commands(world), "migrate v1 v1");
}

fn set_reachable(world: &mut SchedulerHarness, agent: &str, is_reachable: bool) {
    world.cluster.agents.get_mut(agent).unwrap().is_reachable = is_reachable;
    for task in world.cluster.tasks_on_agent(agent) {
        world.cluster.report_task(&task, None);
    }
    run_for(world, 60);
}

/// Returns a cluster with `v1` on agent `a`, a canary on the unreachable `b`, and room on `c`.
fn with_unreachable_canary() -> SchedulerHarness {
    let mut world = cluster(&[("a", 2)]);
    apply(&mut world, &web("v1"), "");
    world.cluster.add_agent("b", "cpus:1;mem:4096", "");
    apply(&mut world, &with_canary("v2", json!({"weight": 10})), "");
    world.cluster.add_agent("c", "cpus:1;mem:4096", "");
    set_reachable(&mut world, "b", false);
    world
}

#[test]
fn canary_that_returns_does_not_add_to_its_replacement() {
    let world = &mut with_unreachable_canary();
    assert_eq!(commands(world), "v1 v1 v2 v2");
    set_reachable(world, "b", true);
    assert_eq!(commands(world), "v1 v1 v2");
}

#[test]
fn surplus_canary_is_not_relaunched_while_old_instances_are_missing() {
    let world = &mut with_unreachable_canary();
    set_reachable(world, "a", false);
    set_reachable(world, "b", true);
    assert_eq!(commands(world), "v1 v1 v2 v2");
    end(world, "v2", TaskState::TaskFailed);
    world.cluster.add_agent("d", "cpus:8;mem:4096", "");
    run_for(world, 10);
    let launched = world.cluster.tasks.keys();
    let relaunched = launched.filter(|task_id| task_id.ends_with(".2"));
    assert_eq!(relaunched.count(), 0);
    assert_eq!(commands(world).matches("v2").count(), 1);
}

#[test]
fn running_member_stays_if_a_backup_has_an_earlier_one_of_its_index() {
    let world = &mut cluster(&[("a", 8)]);
    let db = with(&web("v1"), json!({"stateful": true, "instances": 1}));
    apply(world, &db, "");
    let backup = world.records.clone();
    world.cluster.add_agent("b", "cpus:8;mem:4096", "");
    set_reachable(world, "a", false);
    let lost = world.cluster.tasks_on_agent("a").remove(0);
    let wipe = RequestedChange::Kill {
        instances: vec![
            tepui_marathon_machine::InstanceId::from_task_id(&lost)
                .unwrap()
                .0,
        ],
        scale: false,
        wipe: true,
    };
    world.send_command(wipe, "");
    run_for(world, 5);
    let running = world.cluster.tasks_on_agent("b");
    assert_eq!(running.len(), 1);
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    run_for(world, 5);
    assert_eq!(world.cluster.tasks_on_agent("b"), running);
}

#[test]
fn drain_lets_pre_deploy_finish_where_it_runs() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &migrating("v1"), "");
    world.cluster.add_agent("b", "cpus:8;mem:4096", "");
    world.announce_departure("a", None);
    run_for(world, 5);
    assert_eq!(world.cluster.tasks_on_agent("a").len(), 1);
    assert_eq!(commands(world), "migrate");
    end(world, "migrate", TaskState::TaskFinished);
    assert_eq!(commands(world), "v1 v1");
}

#[test]
fn no_change_is_queued_behind_a_held_version() {
    for next in [migrating("v2"), with_canary("v2", json!({"weight": 10}))] {
        let world = &mut releasing(&next);
        let scaled = with(&next, json!({"instances": 3}));
        let error = submit(world, &scaled, "queue").unwrap_err();
        assert!(error.contains("force"), "{error}");
    }
}

#[test]
fn forced_change_of_one_service_keeps_another_of_its_deployment_held() {
    let group = |web: Value, other: &str| {
        let other = json!({"id": "/g/other", "cmd": other, "portDefinitions": []});
        json!({"id": "/g", "apps": [with(&web, json!({"id": "/g/web"})), other]})
    };
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &group(web("v1"), "o1"), "");
    apply(world, &group(migrating("v2"), "o2"), "");
    apply(world, &group(migrating("v2"), "o3"), "force");
    world.fail_over();
    end(world, "v1", TaskState::TaskFailed);
    assert_eq!(commands(world), "migrate o3 v1 v1");
    end(world, "migrate", TaskState::TaskFinished);
    run_for(world, 2);
    assert_eq!(commands(world), "o3 v2 v2");
    assert!(is_settled(world));
}

#[test]
fn canceled_rollback_repeats_only_the_pre_deploy_that_has_not_passed() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &migrating("v1"), "");
    end(world, "migrate", TaskState::TaskFinished);
    apply(world, &migrating("v2"), "");
    for _ in 0..2 {
        let deployments = world.scheduler.view().state.deployments;
        let id = *deployments.keys().next().expect("a deployment");
        // Without an instance and without offers, the rollback cannot finish.
        let task = world
            .cluster
            .tasks
            .iter()
            .find(|it| it.0.starts_with("web."));
        let task = task.unwrap().0.clone();
        (world.cluster).set_task_state(&task, TaskState::TaskFailed, "");
        world.deliver_status_updates();
        world.send_command(RequestedChange::CancelDeployment(id), "");
    }
    run_for(world, 10);
    assert_eq!(commands(world), "migrate v1 v1");
    end(world, "migrate", TaskState::TaskFailed);
    run_for(world, 10);
    assert_eq!(commands(world), "v1 v1");
    assert!(is_settled(world));
}

#[test]
fn return_to_an_earlier_version_has_no_canaries_after_a_canceled_rollback() {
    let cancel = |world: &mut SchedulerHarness| {
        let deployments = world.scheduler.view().state.deployments;
        let id = *deployments.keys().next().expect("a deployment");
        world.send_command(RequestedChange::CancelDeployment(id), "");
    };
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &with_canary("v1", json!({"weight": 0})), "");
    let first = world.cluster.tasks.keys().next().unwrap().clone();
    apply(world, &with_canary("v2", json!({"weight": 50})), "");
    // Without an instance and without offers, no deployment can finish.
    (world.cluster).set_task_state(&first, TaskState::TaskFailed, "");
    world.deliver_status_updates();
    cancel(world);
    cancel(world);
    assert!(world.records.contains_key("canaries/web"));
    world.send_command(RequestedChange::Promote(PathId::new("/web")), "force");
    outcome(world).unwrap();
    cancel(world);
    assert!(!world.records.contains_key("canaries/web"));
    run_for(world, 10);
    assert_eq!(commands(world), "v1 v1");
    assert!(is_settled(world));
}

#[test]
fn canceled_deletion_restores_the_last_version_that_passed() {
    let mut first = cluster(&[("a", 8)]);
    apply(&mut first, &migrating("v2"), "");
    for (mut world, expected) in [
        (releasing(&migrating("v2")), "v1 v1"),
        (releasing(&with_canary("v2", json!({"weight": 0}))), "v1 v1"),
        (first, ""),
    ] {
        // The tasks of another service keep the deletion from finishing at once.
        apply(&mut world, &with(&web("o1"), json!({"id": "/a"})), "");
        world.send_command(RequestedChange::DeleteGroup(PathId::root()), "force");
        world.fail_over();
        let deployments = world.scheduler.view().state.deployments;
        let id = *deployments.keys().next().expect("a deployment");
        world.send_command(RequestedChange::CancelDeployment(id), "");
        run_for(&mut world, 10);
        assert_eq!(commands(&world), format!("o1 o1 {expected}").trim());
        assert!(is_settled(&world));
    }
}

#[test]
fn backup_taken_during_the_first_pre_deploy_stops_no_instance() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &migrating("v1"), "");
    let backup = world.records.clone();
    end(world, "migrate", TaskState::TaskFinished);
    let serving = world.cluster.tasks_on_agent("a");
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    run_for(world, 10);
    assert_eq!(world.cluster.tasks_on_agent("a"), serving);
    assert_eq!(world.scheduler.view().orphans.len(), 2);
}
