//! Tests the stored format of apps, groups, instances and deployments, including record names.

use super::{deployments::ProgressRecord, *};
use crate::{
    App, InstanceId, PathId, Settings, State,
    definition::{
        self, CheckCommand, CheckKind, ContainerEngine, EnvValue, ExternalVolume, HealthProtocol,
        HttpScheme, KillSelection, NetworkMode, PersistentDiskType, Protocol, ResourceLimit,
        UnhealthyStrategy, UnreachableStrategy, VolumeKind,
    },
    deployment::ActionKind,
    scheduler::recovery,
};
use std::collections::BTreeMap;
use tepui_format_test::{Coverage, Sample, assert_fields_vary, assert_variants, samples};
use tepui_framework_machine::{Instant, Now, RecordWrite, Timestamp};
use tepui_workload::constraint::ConstraintOperator;
use tepui_workload::services::{
    CanaryRecord,
    keys::{CANARIES, DEFINITIONS},
};

const SAMPLES: &str = include_str!("../../../tests/golden/stored_format.jsonl");

/// Returns the record of a sample. Secrets are stored as raw bytes, everything else as JSON.
fn stored_record(sample: &Sample) -> StoredRecord {
    let raw = sample.value.as_str().map(Vec::from);
    StoredRecord {
        name: sample.name.clone(),
        value: raw.unwrap_or_else(|| sample.bytes()).into(),
    }
}

pub(super) fn sample_records(prefix: &str) -> Vec<StoredRecord> {
    let mut records: Vec<StoredRecord> = samples(SAMPLES).iter().map(stored_record).collect();
    records.retain(|record| record.name.starts_with(prefix));
    records
}

pub(super) fn sample_apps() -> Vec<App> {
    let read = |record: &StoredRecord| definition::from_record(&record.value).unwrap();
    sample_records(DEFINITIONS).iter().map(read).collect()
}

#[test]
fn stored_records_are_loaded_and_written_back_unchanged() {
    let now = Now {
        monotonic: Instant::ZERO,
        wall: Timestamp(1_797_000_000_000),
    };
    let scheduler = recovery::recover(Settings::default(), sample_records(""), now, 1).unwrap();
    // No `..`: a new kind of record must be added to this test.
    let State {
        history,
        instances,
        deployments,
        failures,
        // Written with the changes in `history`.
        groups: _,
        apps: _,
        // Not stored.
        ports: _,
        instance_count: _,
        releases: _,
        version: _,
    } = &scheduler.state;

    let put = |name, value| RecordWrite::Put(StoredRecord { name, value });
    let mut writes = Vec::new();
    for (version, change) in &history.changes {
        writes.extend(writes_for_changes(*version, change));
    }
    for instance in instances
        .values()
        .flat_map(|app_instances| app_instances.values())
    {
        writes.extend(write_for_instance(&instance.id, None, Some(instance)));
    }
    for (id, deployment) in deployments {
        writes.extend(writes_for_deployment(*id, None, Some(deployment)));
        if deployment.current_step > 0 {
            writes.extend(writes_for_deployment(
                *id,
                Some(deployment),
                Some(deployment),
            ));
        }
    }
    for (app, last) in failures {
        writes.push(put(failure_record_name(app), encode_failure(last)));
    }
    for record in sample_records(RELEASED) {
        let (id, _) = InstanceId::from_task_id(&record.name[RELEASED.len()..]).unwrap();
        writes.push(RecordWrite::Put(
            parse_record::<OrphanedReservationRecord>(&record)
                .unwrap()
                .to_record(&id),
        ));
    }
    for record in sample_records(CANARIES) {
        let app = PathId::new(&record.name[CANARIES.len()..]);
        writes.push(write_for_canaries(
            &app,
            Some(parse_record(&record).unwrap()),
        ));
    }
    for (name, secret) in &scheduler.secrets {
        writes.push(put(secret_record_name(name), secret.0.clone()));
    }

    let mut written = BTreeMap::new();
    for write in writes {
        match write {
            RecordWrite::Put(record) => written.insert(record.name, record.value),
            RecordWrite::Remove(name) => written.remove(&name),
        };
    }
    for sample in samples(SAMPLES) {
        let value = written.remove(&sample.name);
        let value = value.unwrap_or_else(|| panic!("{} is not written", sample.name));
        match sample.value.as_str() {
            Some(raw) => assert_eq!(value, raw),
            None => sample.assert_written(&value),
        }
    }
    assert!(written.is_empty(), "records without a sample: {written:?}");
}

#[test]
fn samples_cover_every_field_and_variant_of_derived_records() {
    let coverage = Coverage::default();
    let mut deployments: Vec<DeploymentRecord> = Vec::new();
    for sample in &samples(SAMPLES) {
        let Sample { name, value, .. } = sample;
        match name.split('/').next() {
            Some("apps") => _ = coverage.read::<CurrentVersionRecord>(value),
            Some("groups") => _ = coverage.read::<GroupRecord>(value),
            Some("changes") => _ = coverage.read::<ChangesRecord>(value),
            Some("instances") => _ = coverage.read::<InstanceRecord>(value),
            Some("progress") => _ = coverage.read::<ProgressRecord>(value),
            Some("canaries") => _ = coverage.read::<CanaryRecord>(value),
            Some("failures") => _ = coverage.read::<FailureRecord>(value),
            Some("released") => _ = coverage.read::<OrphanedReservationRecord>(value),
            Some("deployments") => {
                // `#[serde(flatten)]` hides the fields of this record from `Coverage`.
                deployments.push(parse_record(&stored_record(sample)).unwrap());
                coverage.read::<Vec<Vec<(ActionKind, PathId)>>>(&value["steps"]);
            }
            // Definitions have their own tests below, and secrets have no structure.
            Some("definitions" | "secrets") => {}
            _ => panic!("{name}: add the type of this record here"),
        }
    }
    coverage.assert_complete();
    assert_fields_vary(&deployments);
}

#[test]
fn samples_cover_every_field_of_app_definitions() {
    assert_fields_vary(&sample_apps());
}

#[test]
fn samples_cover_every_variant_of_app_settings() {
    let apps = sample_apps();
    let env = apps.iter().flat_map(|app| app.env.values());
    assert_variants!(env, EnvValue::Literal(_), EnvValue::Secret(_));
    let limits = apps.iter().filter_map(|app| app.resource_limits?.cpus);
    assert_variants!(limits, ResourceLimit::Amount(_), ResourceLimit::Unlimited);
    let constraints = apps.iter().flat_map(|app| &app.constraints);
    assert_variants!(
        constraints.map(|constraint| constraint.operator),
        ConstraintOperator::Unique,
        ConstraintOperator::Cluster,
        ConstraintOperator::GroupBy,
        ConstraintOperator::Like,
        ConstraintOperator::Unlike,
        ConstraintOperator::MaxPer,
        // The last two are derived for a launch, and never stored.
        ConstraintOperator::Is | ConstraintOperator::AtLeast | ConstraintOperator::HasWords,
    );
    let networks = apps.iter().flat_map(|app| &app.networks);
    assert_variants!(
        networks.map(|network| network.mode),
        NetworkMode::Host,
        NetworkMode::Bridge,
        NetworkMode::Container,
    );
    let ports = apps.iter().flat_map(|app| &app.port_definitions).flatten();
    let protocols = ports.map(|port| port.protocol);
    assert_variants!(protocols, Protocol::Tcp, Protocol::Udp, Protocol::UdpAndTcp);
    assert_variants!(
        apps.iter().map(|app| app.unreachable),
        UnreachableStrategy::Disabled,
        UnreachableStrategy::Replace { .. },
    );
    let unhealthy = apps.iter().map(|app| app.unhealthy);
    assert_variants!(
        unhealthy,
        UnhealthyStrategy::KillFirst,
        UnhealthyStrategy::ReplaceFirst
    );
    let selections = apps.iter().map(|app| app.kill_selection);
    assert_variants!(
        selections,
        KillSelection::YoungestFirst,
        KillSelection::OldestFirst
    );
}

#[test]
fn samples_cover_every_variant_of_checks() {
    use HealthProtocol::{Http, Tcp};
    let apps = sample_apps();
    let health_checks = apps.iter().flat_map(|app| &app.health_checks);
    assert_variants!(
        health_checks.map(|check| &check.protocol),
        Http {
            mesos: false,
            scheme: HttpScheme::Http,
            ..
        },
        Http {
            mesos: false,
            scheme: HttpScheme::Https,
            ..
        },
        Http {
            mesos: true,
            scheme: HttpScheme::Http,
            ..
        },
        Http {
            mesos: true,
            scheme: HttpScheme::Https,
            ..
        },
        Tcp { mesos: false, .. },
        Tcp { mesos: true, .. },
        HealthProtocol::Command(_),
        HealthProtocol::Argv(_),
    );
    let readiness_checks = apps.iter().flat_map(|app| &app.readiness_checks);
    let schemes = readiness_checks.map(|check| check.scheme);
    assert_variants!(schemes, HttpScheme::Http, HttpScheme::Https);
    let checks = apps.iter().flat_map(|app| &app.check);
    assert_variants!(
        checks.map(|check| &check.kind),
        CheckKind::Http { .. },
        CheckKind::Tcp { .. },
        CheckKind::Command(CheckCommand::Shell(_)),
        CheckKind::Command(CheckCommand::Argv(_)),
    );
}

#[test]
fn samples_cover_every_variant_of_containers() {
    use {PersistentDiskType::*, definition::PersistentVolume};
    let apps = sample_apps();
    let containers = || apps.iter().flat_map(|app| &app.container);
    let engines = containers().map(|container| container.engine);
    assert_variants!(engines, ContainerEngine::Mesos, ContainerEngine::Docker);
    let volumes = containers().flat_map(|container| &container.volumes);
    assert_variants!(
        volumes.map(|volume| &volume.kind),
        VolumeKind::Host(_),
        VolumeKind::Secret(_),
        VolumeKind::Persistent(PersistentVolume { kind: Root, .. }),
        VolumeKind::Persistent(PersistentVolume { kind: Path, .. }),
        VolumeKind::Persistent(PersistentVolume { kind: Mount, .. }),
        VolumeKind::External(ExternalVolume::Driver { .. }),
        VolumeKind::External(ExternalVolume::Csi(_)),
    );
}
