//! Volumes that somebody else provides: drivers of Docker (`dvdi`) and plugins of CSI.

use super::{container::Field, needs};
use crate::{
    definition::{
        Engine,
        draft::{ContainerDraft, Draft, VolumeDraft, VolumeKindDraft},
        validation_errors::Problems,
        parse::is_name,
    },
    settings::Settings,
};
use std::collections::{BTreeMap, BTreeSet};

/// The option that names Docker's driver.
const DRIVER: &str = "dvdi/driver";

/// An option, whether a value fits, and what it should be.
type Rule = (&'static str, fn(&str) -> bool, &'static str);

/// A driver whose options Marathon knows.
const REXRAY: &str = "rexray";
const REXRAY_OPTIONS: [Rule; 4] = [
    ("dvdi/volumetype", is_name, "a name in lower case"),
    ("dvdi/newfstype", is_name, "a name in lower case"),
    ("dvdi/iops", is_natural, "a whole number from 1"),
    ("dvdi/overwritefs", is_true, "true, or left out"),
];

fn is_natural(text: &str) -> bool {
    text.parse::<u64>().is_ok_and(|it| it > 0)
}

fn is_true(text: &str) -> bool {
    text == "true"
}

pub(super) fn check(
    draft: &Draft,
    container: &ContainerDraft,
    settings: &Settings,
    to: &mut Problems,
) {
    let names = container.volumes.iter();
    let names = names.filter_map(|it| it.kind.external_name());
    let mut seen = BTreeSet::new();
    to.expect(
        names.into_iter().all(|it| seen.insert(it)),
        "/container/volumes",
        "external volumes need names of their own",
    );
    let volumes = container.volumes.iter().enumerate();
    let external = volumes.filter(|(_, it)| is_external(it));
    for (place, (index, volume)) in external.enumerate() {
        let path = format!("/container/volumes({index})");
        if let Some(error) = needs(settings, "external_volumes") {
            to.add(path.clone(), error);
        }
        check_volume(volume, container.engine, &mut Field { path, to });
        if place != index {
            // Marathon looks once more, and counts external volumes only.
            let path = format!("/container/volumes({place})");
            check_mount(volume, container.engine, &mut Field { path, to });
        }
    }
    let exclusive = container.volumes.iter().filter(|it| is_exclusive(it));
    let mut names = BTreeSet::new();
    to.expect(
        exclusive
            .filter_map(|it| it.kind.external_name())
            .all(|it| names.insert(it)),
        "/",
        "the same external volume is there twice",
    );
    if container.volumes.iter().any(is_exclusive) {
        to.expect(
            draft.instances.is_none_or(|it| it <= 1),
            "/",
            "another instance cannot have the external volume, too, unless it is shared",
        );
        to.expect(
            draft.upgrade.is_none_or(|it| it.maximum_over == 0.0),
            "/upgradeStrategy/maximumOverCapacity",
            "must be 0 for an app with an external volume of its own",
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

/// Whether one instance alone can have it.
fn is_exclusive(volume: &VolumeDraft) -> bool {
    match &volume.kind {
        VolumeKindDraft::Driver {
            provider, shared, ..
        } => is_known(provider) && !shared,
        _ => false,
    }
}

/// Of others nothing is known, so nothing is asked of them but to be another one.
fn is_known(provider: &Option<String>) -> bool {
    provider.as_deref() == Some("dvdi")
}

fn check_volume(volume: &VolumeDraft, engine: Engine, to: &mut Field) {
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
    to.expect(has_name, "/external/name", "must name the volume");
    let is_known = is_known(provider);
    to.expect(is_known, "/external/provider", "expected dvdi or csi");
    if is_known {
        check_options(options, to);
        check_mount(volume, engine, to);
    }
}

fn check_options(options: &BTreeMap<String, String>, to: &mut Field) {
    let driver = options.get(DRIVER).map(String::as_str);
    to.expect(
        driver.is_some_and(is_name),
        &format!("/external/options(\"{DRIVER}\")"),
        "must name the driver, in lower case",
    );
    let known = REXRAY_OPTIONS.iter().filter(|_| driver == Some(REXRAY));
    for (option, fits, should) in known {
        to.expect(
            options.get(*option).is_none_or(|it| fits(it)),
            &format!("/external/options/\"{option}\""),
            &format!("must be {should}"),
        );
    }
}

/// Whether the engine can mount it as it is wanted.
fn check_mount(volume: &VolumeDraft, engine: Engine, to: &mut Field) {
    let VolumeKindDraft::Driver {
        size,
        provider,
        options,
        ..
    } = &volume.kind
    else {
        return;
    };
    if !is_known(provider) {
        return;
    }
    let leads_somewhere = ![".", ".."].contains(&volume.container_path.as_str());
    to.expect(leads_somewhere, "/containerPath", "must not be . or ..");
    match engine {
        Engine::Mesos => to.expect(!volume.read_only, "/mode", "must be RW with type MESOS"),
        // Docker gets a volume that is there already, by its name.
        Engine::Docker => {
            let only_driver = options.keys().all(|it| it == DRIVER);
            let error = "can have dvdi/driver only with type DOCKER";
            to.expect(only_driver, "/external/options", error);
            to.expect(size.is_none(), "/external/size", "is for type MESOS only");
        }
    }
}
