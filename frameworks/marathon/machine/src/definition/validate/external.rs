//! Validation of external volumes: Docker volume drivers (`dvdi`) and CSI plugins.

use super::{container::ScopedErrors, missing_feature_error};
use crate::{
    definition::{
        ContainerEngine,
        draft::{AppDraft, ContainerDraft, VolumeDraft, VolumeKindDraft},
        parse::is_dns_label,
        validation_errors::ValidationErrors,
    },
    settings::Settings,
};
use std::collections::BTreeMap;

/// The option that selects the Docker volume driver.
const DRIVER_OPTION: &str = "dvdi/driver";

/// An option name, its validator, and a description of the valid values.
type OptionRule = (&'static str, fn(&str) -> bool, &'static str);

/// The driver whose options Marathon validates.
const REXRAY: &str = "rexray";
const REXRAY_OPTIONS: [OptionRule; 4] = [
    ("dvdi/volumetype", is_dns_label, "a lowercase name"),
    ("dvdi/newfstype", is_dns_label, "a lowercase name"),
    ("dvdi/iops", is_positive_integer, "a positive integer"),
    ("dvdi/overwritefs", is_true, "true or omitted"),
];

fn is_positive_integer(value: &str) -> bool {
    value.parse::<u64>().is_ok_and(|it| it > 0)
}

fn is_true(value: &str) -> bool {
    value == "true"
}

pub(super) fn validate(
    draft: &AppDraft,
    container: &ContainerDraft,
    settings: &Settings,
    errors: &mut ValidationErrors,
) {
    let names = container.volumes.iter();
    let names = names.filter_map(|it| it.kind.external_name());
    errors.ensure_unique(
        names,
        "/container/volumes",
        "external volume names must be unique",
    );
    let volumes = container.volumes.iter().enumerate();
    let external = volumes.filter(|(_, it)| is_external(it));
    for (external_index, (index, volume)) in external.enumerate() {
        let path = format!("/container/volumes({index})");
        if let Some(error) = missing_feature_error(settings, "external_volumes") {
            errors.add(path.clone(), error);
        }
        check_volume(volume, container.engine, &mut ScopedErrors { path, errors });
        if external_index != index {
            // Marathon validates the mount a second time, with an index that counts only external
            // volumes.
            let path = format!("/container/volumes({external_index})");
            check_mount(volume, container.engine, &mut ScopedErrors { path, errors });
        }
    }
    let exclusive = container.volumes.iter().filter(|it| is_exclusive(it));
    errors.ensure_unique(
        exclusive.filter_map(|it| it.kind.external_name()),
        "/",
        "the same external volume is listed twice",
    );
    if container.volumes.iter().any(is_exclusive) {
        errors.ensure(
            draft.instances.is_none_or(|it| it <= 1),
            "/",
            "an app with an external volume can have only one instance, unless the volume is \
             shared",
        );
        errors.ensure(
            draft
                .upgrade
                .is_none_or(|it| it.maximum_over_capacity == 0.0),
            "/upgradeStrategy/maximumOverCapacity",
            "must be 0 for an app with an external volume that is not shared",
        );
    }
}

fn is_external(volume: &VolumeDraft) -> bool {
    let kind = &volume.kind;
    matches!(
        kind,
        VolumeKindDraft::Driver { .. } | VolumeKindDraft::Csi(_)
    )
}

/// Returns whether only one instance can use the volume.
fn is_exclusive(volume: &VolumeDraft) -> bool {
    match &volume.kind {
        VolumeKindDraft::Driver {
            provider, shared, ..
        } => is_dvdi(provider) && !shared,
        _ => false,
    }
}

/// Returns whether the provider is `dvdi`. Provider-specific rules are skipped for unknown
/// providers, which get a single error.
fn is_dvdi(provider: &Option<String>) -> bool {
    provider.as_deref() == Some("dvdi")
}

pub(super) fn check_volume(
    volume: &VolumeDraft,
    engine: ContainerEngine,
    errors: &mut ScopedErrors,
) {
    let VolumeKindDraft::Driver {
        name,
        provider,
        options,
        ..
    } = &volume.kind
    else {
        return;
    };
    let has_name = name.as_ref().is_some_and(|it| !it.is_empty());
    errors.expect(has_name, "/external/name", "a volume name is required");
    let has_known_provider = is_dvdi(provider);
    errors.expect(
        has_known_provider,
        "/external/provider",
        "expected dvdi or csi",
    );
    if has_known_provider {
        check_options(options, errors);
        check_mount(volume, engine, errors);
    }
}

fn check_options(options: &BTreeMap<String, String>, errors: &mut ScopedErrors) {
    let driver = options.get(DRIVER_OPTION).map(String::as_str);
    errors.expect(
        driver.is_some_and(is_dns_label),
        &format!("/external/options(\"{DRIVER_OPTION}\")"),
        "must be a lowercase driver name",
    );
    let rules = REXRAY_OPTIONS.iter().filter(|_| driver == Some(REXRAY));
    for (option, is_valid, expected) in rules {
        errors.expect(
            options.get(*option).is_none_or(|it| is_valid(it)),
            &format!("/external/options/\"{option}\""),
            &format!("must be {expected}"),
        );
    }
}

/// Checks that the containerizer supports the requested mount.
fn check_mount(volume: &VolumeDraft, engine: ContainerEngine, errors: &mut ScopedErrors) {
    let VolumeKindDraft::Driver {
        size,
        provider,
        options,
        ..
    } = &volume.kind
    else {
        return;
    };
    if !is_dvdi(provider) {
        return;
    }
    let is_valid_path = ![".", ".."].contains(&volume.container_path.as_str());
    errors.expect(is_valid_path, "/containerPath", "must not be . or ..");
    match engine {
        ContainerEngine::Mesos => {
            errors.expect(!volume.read_only, "/mode", "must be RW with type MESOS")
        }
        // Docker mounts an existing volume by name.
        ContainerEngine::Docker => {
            let only_driver = options.keys().all(|it| it == DRIVER_OPTION);
            let error = "may only contain dvdi/driver for containers of type DOCKER";
            errors.expect(only_driver, "/external/options", error);
            errors.expect(
                size.is_none(),
                "/external/size",
                "is only supported for containers of type MESOS",
            );
        }
    }
}
