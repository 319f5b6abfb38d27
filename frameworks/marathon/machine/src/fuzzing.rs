//! Fuzzing entry point, shared by the fuzz target and the corpus test. Not part of the public API.

use crate::{
    OrderedJson, PathId, Settings,
    definition::{from_record, pipeline, roles::RoleSettings, to_record},
};

/// Parses `data` as the request body of an app and of a pod, and asserts that an accepted one round-trips through its
/// stored record.
pub fn services(data: &[u8]) {
    let Ok(body) = serde_json::from_slice::<OrderedJson>(data) else {
        return;
    };
    // Partial updates take a different code path.
    let _ = pipeline::parse_app_update(&body, &Settings::default());
    let roles = RoleSettings {
        default: "*".into(),
        valid: ["*".into(), "ops".into()].into(),
        current: None,
        force: false,
        lenient: false,
        relaxed: true,
        group: Some("ops".into()),
    };
    let (root, settings) = (PathId::root(), Settings::default());
    let app = pipeline::parse_app(&body)
        .and_then(|draft| pipeline::build_and_validate(draft, &root, &settings, &roles));
    let pod = pipeline::parse_and_validate_pod(&body, &settings)
        .and_then(|(_, draft)| pipeline::build_pod(draft, &settings, &roles));
    for app in app.into_iter().chain(pod) {
        let decoded = from_record(&to_record(&app)).expect("a stored app can be decoded");
        assert_eq!(decoded, app);
    }
}

#[test]
fn corpus() {
    tepui_model::fuzzing::replay("services", services);
}
