//! The fields and records that an older release would drop or ignore. See "Gate a new feature" in
//! `CONTRIBUTING.md`.

use tepui_framework_machine::{Feature, StoredRecord, feature_gate::has_field};

pub(crate) const FEATURES: &[Feature] = &[
    feature("priority", |it| defines(it, "/priority", "/pod/priority")),
    feature("stateful", |it| defines(it, "/stateful", "/pod/stateful")),
    feature("files", |it| defines(it, "/files", "/pod/files")),
    feature("preDeploy", |it| {
        defines(it, "/preDeploy", "/pod/preDeploy")
    }),
    feature("routes", |it| defines(it, "/routes", "/pod/routes")),
    feature("canary", |it| {
        defines(
            it,
            "/upgradeStrategy/canary",
            "/pod/scheduling/upgrade/canary",
        )
    }),
    feature("resizing a service with volumes", |it| {
        it.name.starts_with("deployments/") && has_field(it, "/resizes")
    }),
    feature("restoring volumes", |it| {
        it.name.starts_with("instances/") && has_field(it, "/reservation/restoring")
    }),
    SHORT_NAMES,
    Feature {
        name: "cores, gpuModel, gpuMemory or customResources",
        is_used_by: |record| {
            let of_apps = ["/cores", "/customResources"];
            defines(record, "/gpuModel", "/pod/gpuModel")
                || defines(record, "/gpuMemory", "/pod/gpuMemory")
                || of_apps.iter().any(|field| defines(record, field, field))
        },
        ..SHORT_NAMES
    },
    Feature {
        name: "https",
        is_used_by: has_https_route,
        ..SHORT_NAMES
    },
    Feature {
        name: "backup",
        is_used_by: has_backup,
        ..SHORT_NAMES
    },
    Feature {
        name: "preDeploy without cmd",
        is_used_by: |record| {
            record.name.starts_with("definitions/")
                && has_field(record, "/preDeploy")
                && !has_field(record, "/preDeploy/cmd")
        },
        ..SHORT_NAMES
    },
];

/// New services get them without asking, so they wait for `tepui master upgrade`: until then, an
/// upgrade can be undone.
pub(crate) const SHORT_NAMES: Feature = Feature {
    name: "shortNames",
    format_version: 3,
    cluster_version: 5,
    is_used_by: |record| {
        defines(record, "/shortNames", "/pod/shortNames")
            || record.name.starts_with("definitions/") && has_field(record, "/hasShortNames")
    },
};

const fn feature(name: &'static str, is_used_by: fn(&StoredRecord) -> bool) -> Feature {
    Feature {
        name,
        format_version: 2,
        // Its masters read indexes, routes and canaries from the records.
        cluster_version: 4,
        is_used_by,
    }
}

fn defines(record: &StoredRecord, in_app: &str, in_pod: &str) -> bool {
    record.name.starts_with("definitions/")
        && (has_field(record, in_app) || has_field(record, in_pod))
}

fn has_backup(record: &StoredRecord) -> bool {
    let is_mentioned = str::from_utf8(&record.value).is_ok_and(|text| text.contains("\"backup\""));
    if !record.name.starts_with("definitions/") || !is_mentioned {
        return false;
    }
    let definition: serde_json::Value = serde_json::from_slice(&record.value).unwrap_or_default();
    let lists = [
        &definition["container"]["volumes"],
        &definition["pod"]["volumes"],
    ];
    let mut volumes = lists
        .into_iter()
        .filter_map(|volumes| volumes.as_array())
        .flatten();
    volumes.any(|volume| volume["persistent"]["backup"].is_object())
}

fn has_https_route(record: &StoredRecord) -> bool {
    if !defines(record, "/routes", "/pod/routes") {
        return false;
    }
    let definition: serde_json::Value = serde_json::from_slice(&record.value).unwrap_or_default();
    let lists = [&definition["routes"], &definition["pod"]["routes"]];
    let mut routes = lists
        .into_iter()
        .filter_map(|routes| routes.as_array())
        .flatten();
    routes.any(|route| route["https"] == true)
}
