//! Tests that log entries produce the right history events, including across restarts.

use super::*;
use crate::{
    autoscaler,
    listing::{ListingTables, PageQuery, build_history_page},
    view::authorization::Approver,
};
use prost::Message as _;
use serde_json::json;
use tepui_master_machine::{
    auth::acls::{Acls, OperatorSet},
    leader::committed_state::CommittedState,
    model::wire::{self, TaskState},
};
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::{ClusterState, EncodedEntry};

const LIMITS: RetentionLimits = RetentionLimits {
    max_age: Duration::from_secs(3600),
    max_bytes: 1 << 20,
};

/// Only `ops` may drain agents, and view the frameworks of one user.
fn authorizer() -> Authorizer {
    let acls = json!({
        "drain_agents": [
            {"principals": {"values": ["ops"]}, "agents": {"type": "ANY"}},
            {"principals": {"type": "ANY"}, "agents": {"type": "NONE"}},
        ],
        "view_frameworks": [
            {"principals": {"values": ["ops"]}, "users": {"type": "ANY"}},
            {"principals": {"type": "NONE"}, "users": {"values": ["hidden"]}},
        ],
    });
    Authorizer::new(
        Some(Acls::parse(&acls.to_string()).unwrap().0),
        OperatorSet::All,
    )
}

fn approver(principal: &str) -> Approver {
    Approver::new(Arc::new(authorizer()), Some(principal.into()))
}

/// A master's committed log entries and the state that they are applied to.
struct TestMaster {
    work_dir: tempfile::TempDir,
    state: CommittedState,
    entries: Vec<log::Entry>,
}

impl TestMaster {
    fn new() -> TestMaster {
        TestMaster {
            work_dir: tempfile::tempdir().unwrap(),
            state: CommittedState::new(ClusterState::new()),
            entries: Vec::new(),
        }
    }

    /// Opens the history, applies the entries after the first `from`, and returns all recorded
    /// events, oldest first.
    fn replay_from(&mut self, from: usize) -> Vec<HistoryEvent> {
        let history = Arc::<EventHistory>::default();
        let (work_dir, authorizer) = (self.work_dir.path(), Reloadable::fixed(authorizer()));
        let opened = history.open(work_dir, "c.1", LIMITS, from as u64, from > 0, authorizer);
        let (mut collector, thread) = opened.unwrap();
        for (index, entry) in self.entries.iter().enumerate().skip(from) {
            let (bytes, index) = (entry.encode_to_vec(), index as u64 + 1);
            let mut entry = EncodedEntry::parse(&bytes).unwrap();
            let mut entry_events = collector.begin_entry(index, &mut entry.header);
            let observe = |state: &ClusterState, number, kind: &Kind| {
                entry_events.observe(state, number, kind)
            };
            self.state
                .apply_with_observer((1, index), &entry, observe)
                .unwrap();
            collector.submit(entry_events);
        }
        drop(collector);
        thread.join().unwrap();
        let events = history.query_range(0.0, f64::INFINITY, usize::MAX);
        events
            .iter()
            .rev()
            .map(|it| HistoryEvent::clone(it))
            .collect()
    }

    fn commit(&mut self, kinds: impl IntoIterator<Item = Kind>, author: Option<&str>) {
        let operations = kinds
            .into_iter()
            .map(|kind| log::Operation { kind: Some(kind) });
        let operations: Vec<_> = operations.collect();
        let author = author.map(|it| log::Author {
            from: 0,
            to: operations.len() as u32,
            principal: it.to_owned(),
        });
        let at = system::now();
        self.entries.push(log::Entry {
            operations,
            wall_time: at,
            authors: author.into_iter().collect(),
            ..log::Entry::default()
        });
    }
}

fn put_agent() -> Kind {
    let info = wire::AgentInfo {
        hostname: "a7".into(),
        ..Default::default()
    };
    Kind::PutAgent(Box::new(log::PutAgent {
        agent: Some(log::Agent {
            agent_id: "S".into(),
            state: log::AgentState::Admitted as i32,
            info_payload: info.encode_to_vec().into(),
            ..Default::default()
        }),
    }))
}

fn put_framework() -> Kind {
    let info = wire::FrameworkInfo {
        user: "alice".into(),
        name: "shop".into(),
        ..Default::default()
    };
    Kind::PutFramework(Box::new(log::PutFramework {
        framework: Some(log::Framework {
            framework_id: "F".into(),
            info_payload: info.encode_to_vec().into(),
            ..Default::default()
        }),
    }))
}

fn launch_task(id: &str) -> Kind {
    Kind::LaunchTask(Box::new(log::LaunchTask {
        task: Some(log::Task {
            framework_id: "F".into(),
            task_id: id.into(),
            name: "web".into(),
            agent_id: "S".into(),
            ..Default::default()
        }),
        ..Default::default()
    }))
}

fn update_task(id: &str, state: TaskState, reason: Option<wire::task_status::Reason>) -> Kind {
    Kind::UpdateTask(Box::new(log::UpdateTask {
        framework_id: "F".into(),
        task_id: id.into(),
        status: Some(log::TaskStatus {
            state: state as i32,
            reason: reason.map(|it| it as i32),
            message: "exit status 1\nand more".into(),
            ..Default::default()
        }),
        ..Default::default()
    }))
}

fn event_types(events: &[HistoryEvent]) -> Vec<&str> {
    events.iter().map(|it| &*it.event).collect()
}

#[test]
fn failures_and_operator_actions_are_recorded() {
    let mut master = TestMaster::new();
    master.commit([put_agent(), put_framework()], None);
    let tasks = ["web.1", "web.2", "web.3"];
    master.commit(tasks.map(launch_task), None);
    master.commit([update_task("web.1", TaskState::TaskFinished, None)], None);
    let failed = || update_task("web.2", TaskState::TaskFailed, None);
    // A status update is retried until it is acknowledged.
    master.commit([failed(), failed()], None);
    let gone = log::MarkGone {
        absence: None,
        agent_id: "S".into(),
        wall_time: 1.0,
    };
    let agent_removed = Some(wire::task_status::Reason::AgentRemovedByOperator);
    let lost = update_task("web.3", TaskState::TaskGoneByOperator, agent_removed);
    master.commit([lost, Kind::MarkGone(gone)], Some("ops"));
    let removed = log::RemoveFramework {
        framework_id: "F".into(),
        wall_time: 1.0,
    };
    master.commit([Kind::RemoveFramework(removed)], Some(""));
    let events = master.replay_from(0);
    assert_eq!(
        event_types(&events),
        [
            "agent_registered",
            "framework_subscribed",
            "task_failed",
            "agent_gone",
            "framework_torn_down"
        ]
    );
    let failed = &events[2];
    assert_eq!(&*failed.text, "web.2 failed on a7: exit status 1");
    assert_eq!((&*failed.host, &*failed.framework_name), ("a7", "shop"));
    assert_eq!(failed.framework_user.as_deref(), Some("alice"));
    assert_eq!(&*events[3].text, "a7 was marked gone, affecting 1 task");
    assert_eq!(&*events[3].principal, "ops");
}

#[test]
fn framework_removal_event_reflects_its_cause() {
    let removed = || {
        Kind::RemoveFramework(log::RemoveFramework {
            framework_id: "F".into(),
            wall_time: 1.0,
        })
    };
    let disconnected = Kind::FrameworkDisconnected(log::FrameworkDisconnected {
        framework_id: "F".into(),
        cluster_time_ns: 1,
        wall_time: 1.0,
    });
    for (kinds, author, expected) in [
        (vec![removed()], Some("ops"), "framework_torn_down"),
        (vec![removed()], None, "framework_ended"),
        (vec![disconnected, removed()], None, "framework_removed"),
    ] {
        let mut master = TestMaster::new();
        master.commit([put_framework()], None);
        master.commit(kinds, author);
        let events = master.replay_from(0);
        assert_eq!(events.last().map(|it| &*it.event), Some(expected));
    }
}

#[test]
fn entries_reapplied_after_restart_are_recorded_once() {
    let mut master = TestMaster::new();
    let unreachable = log::MarkUnreachable {
        agent_id: "S".into(),
        wall_time: 1.0,
    };
    master.commit([put_agent()], None);
    master.commit([Kind::MarkUnreachable(unreachable)], None);
    let before = master.replay_from(0);
    assert_eq!(
        event_types(&before),
        ["agent_registered", "agent_unreachable"]
    );
    // Simulate a restart in which the stored state includes only the first entry.
    let mut first = CommittedState::new(ClusterState::new());
    let bytes = master.entries[0].encode_to_vec();
    let entry = EncodedEntry::parse(&bytes).unwrap();
    first.apply((1, 1), &entry).unwrap();
    master.state = first;
    master.commit([put_agent()], None);
    let after = master.replay_from(1);
    assert_eq!(after[..2], before);
    assert_eq!(event_types(&after[2..]), ["agent_back"]);
    let positions: Vec<_> = after.iter().map(|it| it.place).collect();
    assert!(positions.is_sorted());

    // A master that joins later has no earlier history.
    master.work_dir = tempfile::tempdir().unwrap();
    assert_eq!(event_types(&master.replay_from(3)), ["history_missing"]);
}

fn put_variable(principal: &str, name: &str, value: impl ToString) -> Kind {
    Kind::PutVariable(Box::new(log::PutVariable {
        variable: Some(log::Variable {
            principal: principal.into(),
            name: name.into(),
            value: value.to_string().into(),
            version: 1,
            lease_id: 0,
        }),
        ..Default::default()
    }))
}

/// Returns the events after framework `shop` of principal `owner` has subscribed, and `principal`
/// has written `value` to `NAME/events` and the framework's ID to `NAME/framework`.
fn report(principal: &str, name: &str, value: impl ToString) -> Vec<HistoryEvent> {
    let mut subscribe = put_framework();
    if let Kind::PutFramework(it) = &mut subscribe {
        it.framework.as_mut().unwrap().principal = "owner".into();
    }
    let id = put_variable(principal, &format!("{name}/framework"), "F");
    let events = put_variable(principal, &format!("{name}/events"), value);
    let mut master = TestMaster::new();
    master.commit([subscribe, id, events], None);
    master.replay_from(0).split_off(1)
}

#[test]
fn scheduler_reports_become_events_of_its_framework() {
    let batch = json!({"events": [
        {"event": "service_scaled", "subject": "/web", "text": "scaled", "principal": "ana"},
        {"event": "job_run_failed", "subject": "backup", "text": "failed", "count": 3, "user": "db"},
    ]});
    let events = report("owner", "shop", &batch);
    assert_eq!(event_types(&events), ["service_scaled", "job_run_failed"]);
    let (scaled, failed) = (&events[0], &events[1]);
    assert_eq!((&*scaled.service, &*scaled.principal), ("/web", "ana"));
    assert_eq!((&*failed.job, failed.count), ("backup", Some(3)));
    assert_eq!(failed.level, EventLevel::Error);
    assert_eq!(failed.framework_user.as_deref(), Some("alice"));
    // `view_tasks` applies to the user of the subject's tasks.
    assert_eq!(scaled.task_user.as_deref(), Some("alice"));
    assert_eq!(failed.task_user.as_deref(), Some("db"));
    assert!(scaled.place < failed.place);
    // Without authentication, all variables belong to the empty principal.
    assert_eq!(report("", "shop", &batch).len(), 2);
    assert_eq!(report("stranger", "shop", &batch), []);
    assert_eq!(report("owner", "other", &batch), []);
}

#[test]
fn autoscaler_events_need_a_trusted_writer_and_an_unrestricted_reader() {
    let batch = json!({"events": [
        {"event": "provider_failed", "subject": "workers", "text": "no\nquota", "principal": "ana"},
        {"event": "node_requested", "subject": "", "text": "has no pool"},
        {"event": "service_scaled", "subject": "/web", "text": "not the autoscaler's"},
    ]});
    let mut master = TestMaster::new();
    let write = |principal| put_variable(principal, "tepui/autoscaler/events", &batch);
    master.commit(["guest", "ops"].map(write), None);
    let events = master.replay_from(0);
    assert_eq!(event_types(&events), ["provider_failed"]);
    let event = &events[0];
    assert_eq!((&*event.pool, &*event.principal), ("workers", "ops"));
    assert_eq!((&*event.text, event.level), ("no quota", EventLevel::Error));
    let tables = ListingTables::from_events(events.into_iter().map(Arc::new).collect());
    let query = PageQuery::parse(Some("where=pool=workers")).unwrap();
    for (reader, rows) in [("ops", 1), ("guest", 0)] {
        let page = build_history_page(&tables, &approver(reader), &query).unwrap();
        assert_eq!(page.matched, rows, "{reader}");
    }
}

#[test]
fn autoscaler_status_needs_a_trusted_writer_and_is_redacted_for_restricted_readers() {
    let render = |writer, status: &str, reader| {
        let mut master = TestMaster::new();
        let leader = put_variable(writer, "tepui/autoscaler/leader", "a:4500");
        let status = put_variable(writer, "tepui/autoscaler/status", status);
        master.commit([leader, status], None);
        master.replay_from(0);
        autoscaler::render(&master.state.state, &authorizer(), &approver(reader))
    };
    let status = json!({
        "pools": [{"name": "workers", "nodes": [{"name": "w1", "reason": "runs /secret"}, 7]}, 7],
        "demand": [{"name": "/secret"}], "waiting": 2, "unmet": 0, "warnings": ["secret is down"],
    });
    let text = status.to_string();
    assert_eq!(render("guest", &text, "ops"), json!({"running": false}));
    assert_eq!(
        render("ops", &text, "ops"),
        json!({"running": true, "leader": "a:4500", "principal": "ops", "status": status})
    );
    let redacted = render("", &text, "guest");
    assert!(!redacted.to_string().contains("secret"), "{redacted}");
    assert_eq!(redacted["redacted"], true);
    assert_eq!(redacted["status"]["pools"][0]["nodes"][0]["name"], "w1");
    for invalid in ["", "[]", "7", r#"{"pools": 7}"#] {
        let status = &render("ops", invalid, "ops")["status"];
        assert!(status["warnings"][0].is_string() && status["pools"] == json!([]));
    }
}

#[test]
fn hostile_reports_are_ignored_or_capped() {
    let event = json!({"event": "job_created", "subject": "a", "text": "b"});
    for value in [
        String::new(),
        "[".repeat(20_000),
        json!({"events": 7}).to_string(),
        json!({"events": [{"event": "job_created", "subject": 1, "text": "b"}]}).to_string(),
        json!({"events": [{"event": "agent_gone", "subject": "a", "text": "b"}]}).to_string(),
        json!({"events": [event], "padding": " ".repeat(32 << 10)}).to_string(),
    ] {
        assert_eq!(report("owner", "shop", &value), [], "{value:.80}");
    }
    let many = json!({"events": vec![event; 300]});
    assert_eq!(report("owner", "shop", many).len(), 100);
    let long = "\x1b\né".repeat(700);
    let forged = json!({"events": [{
        "event": "job_created", "subject": long, "text": long, "principal": long, "version": long,
        "at": 1.0, "level": "error", "framework": "G", "framework_user": "bob", "task": "t",
    }]});
    let event = report("owner", "shop", forged).remove(0);
    for (text, limit) in [
        (&event.job, 320),
        (&event.principal, 320),
        (&event.version, 320),
        (&event.text, 2100),
    ] {
        assert!(text.len() < limit && !text.contains(char::is_control));
    }
    assert!(event.at > 1.0 && event.task.is_empty());
    assert_eq!((event.level, &*event.framework), (EventLevel::Info, "F"));
    assert_eq!(event.framework_user.as_deref(), Some("alice"));
}

#[test]
fn task_failures_name_their_service_or_job() {
    let mut master = TestMaster::new();
    master.commit([put_agent(), put_framework()], None);
    let tasks = [
        "shop_web.instance-52116080-fa3f-11f1-88e3-0242756fca6a._app.1",
        "ct:1797000000123:0:backup:",
    ];
    let mut launches = tasks.map(launch_task);
    if let [Kind::LaunchTask(service), Kind::LaunchTask(job)] = &mut launches {
        let variables = vec![wire::environment::Variable {
            name: "MARATHON_APP_VERSION".into(),
            value: Some("v1".into()),
            ..Default::default()
        }];
        let info = wire::TaskInfo {
            command: Some(wire::CommandInfo {
                environment: Some(wire::Environment { variables }),
                ..Default::default()
            }),
            ..Default::default()
        };
        service.task.as_mut().unwrap().task_info_payload = info.encode_to_vec().into();
        job.task.as_mut().unwrap().name = "ChronosTask:backup".into();
    }
    master.commit(launches, None);
    let failures = tasks.map(|it| update_task(it, TaskState::TaskFailed, None));
    master.commit(failures, None);
    let events = master.replay_from(0);
    assert_eq!((&*events[2].service, &*events[2].job), ("/shop/web", ""));
    assert_eq!((&*events[3].service, &*events[3].job), ("", "backup"));
    assert!(
        events[2]
            .text
            .starts_with("an instance of /shop/web failed")
    );
    assert!(events[3].text.starts_with("a task of backup failed"));
}

#[test]
fn detached_framework_ends_without_warnings() {
    let mut subscribe = put_framework();
    if let Kind::PutFramework(it) = &mut subscribe {
        let labels = vec![wire::Label {
            key: tepui_master_machine::model::label::DETACHED.into(),
            value: None,
        }];
        let info = wire::FrameworkInfo {
            labels: Some(wire::Labels { labels }),
            ..Default::default()
        };
        it.framework.as_mut().unwrap().info_payload = info.encode_to_vec().into();
    }
    let disconnected = Kind::FrameworkDisconnected(log::FrameworkDisconnected {
        framework_id: "F".into(),
        cluster_time_ns: 1,
        wall_time: 1.0,
    });
    let removed = Kind::RemoveFramework(log::RemoveFramework {
        framework_id: "F".into(),
        wall_time: 1.0,
    });
    let mut master = TestMaster::new();
    master.commit([subscribe, disconnected, removed], None);
    let events = master.replay_from(0);
    let expected = ["framework_subscribed", "framework_ended"];
    assert_eq!(event_types(&events), expected);
}
