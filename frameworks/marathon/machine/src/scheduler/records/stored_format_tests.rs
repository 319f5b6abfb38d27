//! The stored format of apps, groups, instances and deployments, including row names.

use super::{deployments::ProgressRow, *};
use crate::{
    App, InstanceId, PathId, Settings, State,
    definition::{
        self, CheckKind, Command, Engine, EnvValue, External, HealthProtocol, KillSelection, Limit,
        NetworkMode, PersistentKind, Protocol, Scheme, Unhealthy, Unreachable, VolumeKind,
    },
    deployment::ActionKind,
    scheduler::recovery,
};
use std::collections::BTreeMap;
use tepui_driver_machine::{Instant, Moment, Timestamp, Write, constraint::Operator};
use tepui_format_test::{Coverage, Sample, assert_fields_vary, assert_variants, samples};

const SAMPLES: &str = include_str!("../../../tests/golden/stored_format.jsonl");

/// Returns the row of a sample. Secrets are stored as raw bytes, everything else as JSON.
fn stored_row(sample: &Sample) -> Row {
    let raw = sample.value.as_str().map(Vec::from);
    Row {
        name: sample.name.clone(),
        value: raw.unwrap_or_else(|| sample.bytes()).into(),
    }
}

fn sample_rows(prefix: &str) -> Vec<Row> {
    let mut rows: Vec<Row> = samples(SAMPLES).iter().map(stored_row).collect();
    rows.retain(|row| row.name.starts_with(prefix));
    rows
}

fn sample_apps() -> Vec<App> {
    let read = |row: &Row| definition::from_row(&row.value).unwrap();
    sample_rows(DEFINITIONS).iter().map(read).collect()
}

#[test]
fn stored_rows_are_loaded_and_written_back_unchanged() {
    let now = Moment {
        at: Instant::ZERO,
        wall: Timestamp(1_797_000_000_000),
    };
    let services = recovery::services(Settings::default(), sample_rows(""), now, 1).unwrap();
    // No `..`: a new kind of row must be added to this test.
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
        version: _,
    } = &services.state;

    let put = |name, value| Write::Put(Row { name, value });
    let mut writes = Vec::new();
    for (version, change) in &history.changes {
        writes.extend(changes(*version, change));
    }
    for instance in instances.values().flat_map(|of_app| of_app.values()) {
        writes.extend(instance_change(&instance.id, None, Some(instance)));
    }
    for (id, deployment) in deployments {
        writes.extend(deployment_change(*id, None, Some(deployment)));
        if deployment.current > 0 {
            writes.extend(deployment_change(*id, Some(deployment), Some(deployment)));
        }
    }
    for (app, last) in failures {
        writes.push(put(failure_name(app), failure(last)));
    }
    for row in sample_rows(RELEASED) {
        let (id, _) = InstanceId::of_task(&row.name[RELEASED.len()..]).unwrap();
        writes.push(Write::Put(read::<Released>(&row).unwrap().row(&id)));
    }
    for (name, secret) in &services.secrets {
        writes.push(put(secret_name(name), secret.0.clone()));
    }

    let mut written = BTreeMap::new();
    for write in writes {
        match write {
            Write::Put(row) => written.insert(row.name, row.value),
            Write::Remove(name) => written.remove(&name),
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
    assert!(written.is_empty(), "rows without a sample: {written:?}");
}

#[test]
fn samples_cover_every_field_and_variant_of_derived_rows() {
    let coverage = Coverage::default();
    let mut deployments: Vec<DeploymentRow> = Vec::new();
    for sample in &samples(SAMPLES) {
        let Sample { name, value, .. } = sample;
        match name.split('/').next() {
            Some("apps") => _ = coverage.read::<WantedRow>(value),
            Some("groups") => _ = coverage.read::<GroupRow>(value),
            Some("changes") => _ = coverage.read::<ChangesRow>(value),
            Some("instances") => _ = coverage.read::<InstanceRow>(value),
            Some("progress") => _ = coverage.read::<ProgressRow>(value),
            Some("failures") => _ = coverage.read::<FailureRow>(value),
            Some("released") => _ = coverage.read::<Released>(value),
            Some("deployments") => {
                // `#[serde(flatten)]` hides the fields of this row from `Coverage`.
                deployments.push(read(&stored_row(sample)).unwrap());
                coverage.read::<Vec<Vec<(ActionKind, PathId)>>>(&value["steps"]);
            }
            // Definitions have their own tests below, and secrets have no structure.
            Some("definitions" | "secrets") => {}
            _ => panic!("{name}: add the type of this row here"),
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
    assert_variants!(env, EnvValue::Text(_), EnvValue::Secret(_));
    let limits = apps.iter().filter_map(|app| app.resource_limits?.cpus);
    assert_variants!(limits, Limit::Amount(_), Limit::Unlimited);
    let constraints = apps.iter().flat_map(|app| &app.constraints);
    assert_variants!(
        constraints.map(|constraint| constraint.operator),
        Operator::Unique,
        Operator::Cluster,
        Operator::GroupBy,
        Operator::Like,
        Operator::Unlike,
        Operator::MaxPer,
        Operator::Is,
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
    assert_variants!(protocols, Protocol::Tcp, Protocol::Udp, Protocol::Both);
    assert_variants!(
        apps.iter().map(|app| app.unreachable),
        Unreachable::Disabled,
        Unreachable::Replace { .. },
    );
    let unhealthy = apps.iter().map(|app| app.unhealthy);
    assert_variants!(unhealthy, Unhealthy::Kill, Unhealthy::Replace);
    let selections = apps.iter().map(|app| app.kill_selection);
    assert_variants!(selections, KillSelection::Youngest, KillSelection::Oldest);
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
            scheme: Scheme::Http,
            ..
        },
        Http {
            mesos: false,
            scheme: Scheme::Https,
            ..
        },
        Http {
            mesos: true,
            scheme: Scheme::Http,
            ..
        },
        Http {
            mesos: true,
            scheme: Scheme::Https,
            ..
        },
        Tcp { mesos: false, .. },
        Tcp { mesos: true, .. },
        HealthProtocol::Command(_),
    );
    let readiness_checks = apps.iter().flat_map(|app| &app.readiness_checks);
    let schemes = readiness_checks.map(|check| check.scheme);
    assert_variants!(schemes, Scheme::Http, Scheme::Https);
    let checks = apps.iter().flat_map(|app| &app.check);
    assert_variants!(
        checks.map(|check| &check.kind),
        CheckKind::Http { .. },
        CheckKind::Tcp { .. },
        CheckKind::Command(Command::Shell(_)),
        CheckKind::Command(Command::Argv(_)),
    );
}

#[test]
fn samples_cover_every_variant_of_containers() {
    use {PersistentKind::*, definition::Persistent};
    let apps = sample_apps();
    let containers = || apps.iter().flat_map(|app| &app.container);
    let engines = containers().map(|container| container.engine);
    assert_variants!(engines, Engine::Mesos, Engine::Docker);
    let volumes = containers().flat_map(|container| &container.volumes);
    assert_variants!(
        volumes.map(|volume| &volume.kind),
        VolumeKind::Host(_),
        VolumeKind::Secret(_),
        VolumeKind::Persistent(Persistent { kind: Root, .. }),
        VolumeKind::Persistent(Persistent { kind: Path, .. }),
        VolumeKind::Persistent(Persistent { kind: Mount, .. }),
        VolumeKind::External(External::Driver { .. }),
        VolumeKind::External(External::Csi(_)),
    );
}
