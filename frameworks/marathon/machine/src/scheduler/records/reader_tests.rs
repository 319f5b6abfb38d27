//! Tests that the readers in `tepui-workload` understand the IDs and records that the
//! scheduler writes for the stored samples, which cover every field and variant.

use super::{
    stored_format_tests::{sample_apps, sample_records},
    write_for_instance, writes_for_instance_count,
};
use crate::{
    App, Instance, PathId, Settings,
    definition::{self, Protocol},
    instance::{Condition, Goal},
    scheduler::recovery,
};
use std::collections::BTreeMap;
use tepui_framework_machine::{Instant, Now, RecordWrite, StoredRecord, Timestamp};
use tepui_workload::services::{
    DefinitionSummary, InstanceSummary, current_version,
    id::{TaskId, service_id, service_prefix},
    keys::{self, RecordKey},
};

fn sample_instances() -> Vec<Instance> {
    let now = Now {
        monotonic: Instant::ZERO,
        wall: Timestamp(1_797_000_000_000),
    };
    let scheduler = recovery::recover(Settings::default(), sample_records(""), now, 1).unwrap();
    let mut instances = Vec::new();
    for instance in scheduler
        .state
        .instances
        .values()
        .flat_map(|of_app| of_app.values())
    {
        if instance.incarnation > 0 {
            instances.push(Instance::clone(instance));
        }
    }
    assert!(instances.iter().any(|instance| instance.app.is_pod()));
    instances
}

fn stored(write: RecordWrite) -> StoredRecord {
    match write {
        RecordWrite::Put(record) => record,
        RecordWrite::Remove(name) => panic!("{name} is removed"),
    }
}

fn assert_key(record: &StoredRecord, expected: RecordKey<'_>) {
    let variable = keys::variable("marathon", &record.name);
    assert_eq!(
        keys::parse_variable(&variable),
        Some(("marathon", expected))
    );
}

fn write_and_read(instance: &Instance) -> InstanceSummary {
    let record = stored(write_for_instance(&instance.id, None, Some(instance)).unwrap());
    assert_key(&record, RecordKey::Instance(&instance.id.to_string()));
    InstanceSummary::parse(&record.value).unwrap()
}

#[test]
fn task_ids_lead_to_their_service_instance_and_row() {
    for mut instance in sample_instances() {
        if let Some(container) = instance.containers.first_mut() {
            container.name = "instance-a".to_owned();
        }
        for service in ["/shop/web", "/a-b/c.d/7", "/db.instance-1"] {
            instance.id.app = PathId::new(service);
            let (task_id, row_id) = (instance.task_id_of(Some(0)), instance.task_id());
            assert_eq!(service_id(service_prefix(&task_id).unwrap()), service);
            assert_eq!(TaskId::split(&task_id), TaskId::parse(&task_id));
            for id in [&task_id, &row_id] {
                let parsed = TaskId::parse(id).unwrap();
                assert_eq!(parsed.service_id().unwrap(), service);
                assert_eq!(parsed.instance, instance.id.to_string());
                assert_eq!(parsed.is_of_pod(), instance.app.is_pod());
                assert_eq!(parsed.row_id(), row_id);
            }
        }
    }
}

#[test]
fn instances_are_read_as_written() {
    for instance in sample_instances() {
        let read = write_and_read(&instance);
        assert_eq!(read.version, instance.app.version.0);
        assert_eq!(read.row_id(&instance.id.to_string()), instance.task_id());
        let readiness = instance.readiness.as_ref();
        assert_eq!(
            read.is_ready,
            readiness.is_some_and(|result| result.is_ready)
        );
        for index in (0..instance.containers.len()).map(Some) {
            assert_eq!(read.position(&instance.task_id_of(index)), index);
        }
    }
}

#[test]
fn every_decision_to_stop_an_instance_is_read() {
    let sample = sample_instances().remove(0);
    for (goal, condition, is_restarting, is_stopping) in [
        (Goal::Running, Condition::Running, false, false),
        (Goal::Running, Condition::Running, true, true),
        (Goal::Running, Condition::Killing, false, true),
        (Goal::Stopped, Condition::Running, false, true),
        (Goal::Decommissioned, Condition::Running, false, true),
    ] {
        let instance = Instance {
            goal,
            condition,
            is_restarting,
            ..sample.clone()
        };
        let read = write_and_read(&instance);
        assert_eq!(read.is_stopping(), is_stopping, "{read:?}");
    }
}

/// A port's name, service port, whether it has UDP, and its labels.
type PortFields<'a> = (Option<&'a str>, u32, bool, &'a BTreeMap<String, String>);

fn ports_of(app: &App) -> Vec<PortFields<'_>> {
    let mut ports = Vec::new();
    if let Some(pod) = &app.pod {
        for port in pod
            .containers
            .iter()
            .flat_map(|container| &container.endpoints)
        {
            let has_udp = port.protocols.iter().any(|name| name == "udp");
            ports.push((Some(port.name.as_str()), 0, has_udp, &port.labels));
        }
    } else if let Some(definitions) = &app.port_definitions {
        for port in definitions {
            let has_udp = port.protocol != Protocol::Tcp;
            ports.push((port.name.as_deref(), port.port, has_udp, &port.labels));
        }
    } else if let Some(container) = &app.container {
        for port in container.port_mappings.iter().flatten() {
            let (number, has_udp) = (port.service_port.into(), port.protocol != Protocol::Tcp);
            ports.push((port.name.as_deref(), number, has_udp, &port.labels));
        }
    }
    ports
}

#[test]
fn definitions_are_read_as_written() {
    for app in sample_apps() {
        let [definition, current] = writes_for_instance_count(&app).map(stored);
        let id = app.id.as_str();
        assert_key(&current, RecordKey::App(id));
        let version = current_version(&current.value).unwrap();
        assert_eq!(keys::definition(id, &version), definition.name);

        let (_, read) = DefinitionSummary::parse(&definition.value).unwrap();
        assert_eq!(read.version, Some(version), "{id}");
        assert_eq!(read.instances, app.instances, "{id}");
        assert_eq!(read.labels, app.labels, "{id}");
        assert_eq!(read.user, app.user, "{id}");
        let rate = app
            .autoscale
            .as_ref()
            .and_then(|policy| policy.requests_per_second);
        assert_eq!(read.needs_request_rate(), rate.is_some(), "{id}");
        let ports = read.ports().iter().map(|port| {
            let has_udp = port.protocol.iter().any(|names| names.contains("udp"));
            (
                port.name.as_deref(),
                port.service_port,
                has_udp,
                &port.labels,
            )
        });
        assert_eq!(Vec::from_iter(ports), ports_of(&app), "{id}");
        let checks = app.pod.as_ref().map_or(app.health_checks.len(), |pod| {
            let checks = pod
                .containers
                .iter()
                .flat_map(|container| &container.health_check);
            checks.filter(|check| check.exec.is_none()).count()
        });
        assert_eq!(read.health_checks.len(), checks, "{id}");
    }
}

#[test]
fn fields_of_a_later_release_are_ignored() {
    for app in sample_apps() {
        let record = String::from_utf8(definition::to_record(&app)).unwrap();
        let extended = record.replace(r#"{"id":"#, r#"{"newField":[1],"id":"#);
        let (text, read) = DefinitionSummary::parse(extended.as_bytes()).unwrap();
        assert!(text.contains("newField"), "{text}");
        assert_eq!(read.version, Some(app.version.to_string()));
    }
}
