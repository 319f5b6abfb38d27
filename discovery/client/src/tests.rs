//! Tests of the decisions and of the saved table.

use crate::{
    StateDir,
    guard::{Guard, MAX_SILENT_PROBES},
    ready_addresses, saved,
};
use serde_json::{from_value, json};
use std::{fs, sync::Arc, time::Duration};
use tepui_endpoints::{
    Agent, Framework, KnownRows, MalformedKnownRows, Service, Table, Task,
    consumers::{KeptTable, Registration},
};

const START: Duration = Duration::ZERO;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns a table whose tasks are given by service, port and state. A task's ID is `CLUSTER-PORT`,
/// and port 0 stands for none.
fn table(cluster: &str, incarnation: u64, tasks: &[(&str, u16, &str)]) -> Table {
    let mut table = Table::default();
    let masters = Arc::make_mut(&mut table.masters);
    (masters.cluster_id, masters.incarnation) = (cluster.to_owned(), Some(incarnation));
    let framework = Arc::new(Framework::default());
    table.frameworks.insert("".into(), framework);
    for (service, port, state) in tasks {
        table.put_service(Service {
            key: (*service).into(),
            ..Service::default()
        });
        let endpoint = json!({"index": 0, "protocol": "tcp", "address": "10.0.0.1", "port": port});
        let task = json!({
            "service": service, "id": format!("{cluster}-{port}"), "name": "", "state": state,
            "since": 0, "is_checked": true, "agent_id": "agent", "host": "", "network": "host",
            "host_address": "10.0.0.1", "addresses": ["10.0.0.1"], "launched_at": 0,
            "endpoints": Vec::from_iter((*port != 0).then_some(endpoint)),
        });
        table.put_task(from_value::<Task>(task).unwrap());
    }
    table
}

fn ports(guard: &Guard, service: &str) -> Vec<u16> {
    let addresses = ready_addresses(guard.table().unwrap(), &service.into());
    addresses.map(|it| it.port()).collect()
}

/// Runs the probes as often as it takes to give up, while only `open` ports answer.
fn probe(guard: &mut Guard, now: Duration, open: &[u16]) {
    for _ in 0..MAX_SILENT_PROBES {
        let results = guard.probes().into_iter().map(|probe| {
            let answers = probe.addresses.iter().any(|it| open.contains(&it.port()));
            (probe.service, answers)
        });
        guard.note_probes(now, &Vec::from_iter(results));
    }
}

fn replacing(mut table: Table, id: &str) -> Table {
    Arc::make_mut(&mut table.masters).replaces = vec![id.to_owned()];
    table
}

/// Returns a guard that has started from a saved table.
fn serving(tasks: &[(&str, u16, &str)]) -> Guard {
    Guard::new(Some(table("a", 1, tasks)))
}

#[test]
fn a_table_is_stale_when_saved_and_after_more_than_an_election() {
    let mut guard = serving(&[("web", 1, "ready")]);
    assert!(guard.status(START).stale);
    guard.receive(START, table("a", 1, &[]));
    assert_eq!(ports(&guard, "web"), [0; 0]);
    assert!(!guard.status(seconds(100)).stale);
    guard.disconnect(seconds(100));
    guard.disconnect(seconds(104));
    assert!(!guard.status(seconds(105)).stale);
    assert!(guard.status(seconds(106)).stale);
}

#[test]
fn another_cluster_waits_for_the_operator() {
    let mut guard = serving(&[("web", 1, "ready"), ("api", 2, "ready")]);
    guard.receive(START, replacing(table("b", 1, &[]), "unrelated"));
    probe(&mut guard, START, &[2]);
    let status = guard.status(START);
    assert!(status.stale);
    assert_eq!(status.other_cluster_id.unwrap(), "b");
    assert_eq!(ports(&guard, "web"), [1]);

    let id = status.kept.unwrap().id;
    guard.receive(START, replacing(table("b", 1, &[("web", 3, "ready")]), &id));
    let status = guard.status(START);
    assert_eq!((status.stale, status.kept), (false, None));
    assert_eq!(status.replaced_cluster_id.unwrap(), "a");
    assert_eq!(ports(&guard, "web"), [3]);
}

#[test]
fn the_own_cluster_ends_the_wait() {
    let mut guard = serving(&[("web", 1, "ready")]);
    guard.receive(START, table("b", 1, &[]));
    guard.receive(START, table("a", 1, &[("web", 2, "ready")]));
    assert_eq!(guard.status(START).kept, None);
    assert_eq!(ports(&guard, "web"), [2]);
}

#[test]
fn a_reused_port_is_no_old_endpoint() {
    let mut guard = serving(&[("web", 1, "ready"), ("web", 2, "ready")]);
    guard.receive(START, table("b", 1, &[("other", 1, "ready")]));
    probe(&mut guard, START, &[1]);
    assert_eq!(guard.status(START).cluster_id.unwrap(), "b");
}

#[test]
fn a_cluster_that_has_gone_again_is_not_accepted() {
    let mut guard = serving(&[("web", 1, "ready")]);
    guard.receive(START, table("b", 1, &[]));
    guard.disconnect(START);
    probe(&mut guard, START, &[]);
    assert_eq!(ports(&guard, "web"), [1]);
}

#[test]
fn an_agent_answers_for_tasks_without_ports() {
    let mut old = table("a", 1, &[("worker", 0, "ready")]);
    let agent = json!({"id": "agent", "host": "", "address": "10.0.0.1", "port": 5051});
    let agent = Arc::new(from_value::<Agent>(agent).unwrap());
    old.agents.insert("agent".into(), agent);
    let mut guard = Guard::new(Some(old));
    guard.receive(START, table("b", 1, &[]));
    probe(&mut guard, START, &[5051]);
    assert_eq!(guard.status(START).cluster_id.unwrap(), "a");
}

#[test]
fn each_service_keeps_its_endpoints_until_the_restored_cluster_has_caught_up() {
    let same = ("same", 9, "ready");
    let mut guard = serving(&[("web", 2, "ready"), ("later", 3, "ready"), same]);
    // The backup lists a task that has ended. Its agent then corrects that.
    for web in [("web", 1, "ready"), ("web", 2, "draining")] {
        guard.receive(START, table("a", 2, &[web, same, ("new", 4, "ready")]));
        probe(&mut guard, START, &[2, 3]);
        let served = ["web", "later", "same", "new"].map(|it| ports(&guard, it));
        assert_eq!(served, [[2], [3], [9], [4]]);
        let status = guard.status(START);
        assert_eq!((status.stale, status.kept.unwrap().services), (false, 2));
    }
    // A restart forgets nothing.
    let mut guard = Guard::new(guard.table().cloned());
    let adopted = table("a", 2, &[("web", 2, "ready"), same, ("new", 4, "ready")]);
    guard.receive(START, adopted.clone());
    assert_eq!(ports(&guard, "later"), [3]);
    let kept = guard.status(START).kept.unwrap();
    assert_eq!((&*kept.id, kept.services), ("a.1", 1));

    let accepted = replacing(adopted, "a.1");
    guard.receive(START, accepted.clone());
    assert_eq!(guard.table(), Some(&accepted));
    assert_eq!(guard.status(START).kept, None);
}

#[test]
fn a_restore_keeps_neither_dead_nor_overtaken_endpoints() {
    let mut guard = serving(&[("dead", 1, "ready"), ("web", 2, "ready")]);
    let restored = table("a", 2, &[("web", 2, "ready"), ("web", 3, "ready")]);
    guard.receive(START, restored.clone());
    probe(&mut guard, START, &[2, 3]);
    assert_eq!(ports(&guard, "dead"), [0; 0]);
    assert_eq!(ports(&guard, "web"), [2]);
    probe(&mut guard, seconds(60), &[2, 3]);
    assert_eq!(guard.table(), Some(&restored));
}

#[test]
fn an_upgrade_that_goes_on_after_a_restore_is_followed() {
    let mut guard = serving(&[("web", 1, "ready"), ("web", 2, "starting")]);
    let new = ("web", 2, "ready");
    guard.receive(START, table("a", 2, &[("web", 1, "ready"), new]));
    assert_eq!(ports(&guard, "web"), [1]);
    guard.receive(START, table("a", 2, &[("web", 1, "draining"), new]));
    assert_eq!(ports(&guard, "web"), [2]);
}

#[test]
fn a_restore_does_not_bring_back_a_task_that_has_stopped_serving() {
    for state in ["draining", "unreachable", "starting"] {
        let mut guard = serving(&[("web", 1, state), ("web", 2, "ready")]);
        guard.receive(START, table("a", 2, &[("web", 1, "ready")]));
        probe(&mut guard, START, &[2]);
        assert_eq!(ports(&guard, "web"), [2], "{state}");

        let corrected = table("a", 2, &[("web", 1, state), ("web", 2, "ready")]);
        guard.receive(START, corrected.clone());
        assert_eq!(guard.table(), Some(&corrected), "{state}");
    }
}

#[test]
fn a_master_of_an_earlier_release_is_no_restore() {
    let mut guard = serving(&[("web", 1, "ready")]);
    let mut old = table("a", 1, &[]);
    Arc::make_mut(&mut old.masters).incarnation = None;
    guard.receive(START, old.clone());
    assert_eq!(guard.table(), Some(&old));
}

#[test]
fn the_saved_table_is_whole_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    assert!(saved::read(dir.path()).unwrap().is_none());
    let plain = table("a", 1, &[("web", 1, "ready")]);
    let mut secret = plain.clone();
    secret.put_service(Service {
        key: "web".into(),
        definition: Some("password".into()),
        ..Service::default()
    });
    saved::write(dir.path(), "m", &secret).unwrap();
    assert_eq!(saved::read(dir.path()).unwrap().unwrap().1, plain);

    let text = fs::read_to_string(dir.path().join(saved::FILE)).unwrap();
    for (damaged, reason) in [
        (String::new(), "truncated"),
        (text[..text.len() - 9].to_owned(), "checksum"),
        (text.replace("10.0.0.1", "10.0.0.2"), "checksum"),
        (text.replace("\"format\":1", "\"format\":2"), "format 2"),
        (text[1..].to_owned(), "header"),
    ] {
        let error = saved::decode(&damaged).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }

    // Every write to this device finds the disk full.
    std::os::unix::fs::symlink("/dev/full", dir.path().join("table.json.tmp")).unwrap();
    assert!(saved::write(dir.path(), "m", &Table::default()).is_err());
    assert_eq!(saved::read(dir.path()).unwrap().unwrap().1, plain);
    saved::write(dir.path(), "m", &plain).unwrap();
}

#[test]
fn stored_formats_are_unchanged() {
    let samples = tepui_format_test::samples(include_str!("../tests/golden/stored_format.jsonl"));
    let [header, body, registration, kept] = &samples[..] else {
        panic!("every sample needs a check");
    };
    header.assert_serialized(&from_value::<saved::Header>(header.value.clone()).unwrap());
    let mut first_line = header.value.clone();
    first_line["checksum"] = crc32fast::hash(&body.bytes()).into();
    let (_, table) = saved::decode(&format!("{first_line}\n{}\n", body.value)).unwrap();
    body.assert_serialized(&table.snapshot(&()));
    let read: Registration = from_value(registration.value.clone()).unwrap();
    registration.assert_serialized(&read);
    kept.assert_serialized(&from_value::<KeptTable>(kept.value.clone()).unwrap());
}

#[test]
fn equal_programs_get_their_own_directories() {
    let dir = tempfile::tempdir().unwrap();
    let open = || StateDir::first_free(&dir.path().join("dns")).unwrap();
    let (first, second) = (open(), open());
    assert_ne!(first.path, second.path);
}

#[test]
fn a_new_leader_sends_only_the_rows_that_differ() {
    let ready: Vec<_> = (1..=1000).map(|port| ("web", port, "ready")).collect();
    let mut copy = table("a", 1, &ready);
    let mut changed = ready[1..].to_vec();
    changed[0].2 = "draining";
    changed.push(("api", 2000, "ready"));
    let mut leaders = table("a", 1, &changed);
    for task in leaders.clone().tasks.values() {
        leaders.put_task(Task {
            since: 1,
            ..Task::clone(task)
        });
    }

    let request = KnownRows::of(&copy, 7).to_string();
    let mut snapshot = leaders.snapshot(&());
    let whole = serde_json::to_string(&snapshot).unwrap();
    request
        .parse::<KnownRows>()
        .unwrap()
        .omit_from(&mut snapshot);
    let sent: Vec<_> = snapshot.tasks.iter().map(|task| &*task.id).collect();
    assert_eq!(sent, ["a-2000", "a-2"]);
    assert_eq!(snapshot.services.len(), 1);
    let response = serde_json::to_string(&snapshot).unwrap();
    assert!((request.len() + response.len()) * 10 < whole.len());

    copy.replace(serde_json::from_str(&response).unwrap());
    assert_eq!(copy, leaders);
}

#[test]
fn malformed_known_rows_are_refused() {
    for text in ["", "12", "000000000000000g", "000000000000000\u{e9}"] {
        assert_eq!(text.parse::<KnownRows>(), Err(MalformedKnownRows), "{text}");
    }
}
