//! Fuzzing entry point, shared by the fuzz target and the corpus test. Not part of the public API.

use crate::{
    OrderedJson, PathId, Settings,
    definition::{from_record, pipeline, roles::RoleSettings, to_record},
};

/// Parses `data` as an app request body, and asserts that an accepted app round-trips through its
/// stored record.
pub fn services(data: &[u8]) {
    let Ok(body) = serde_json::from_slice::<OrderedJson>(data) else {
        return;
    };
    // Partial updates take a different code path.
    let _ = pipeline::parse_app_update(&body, &Settings::default());
    let Ok(draft) = pipeline::parse_app(&body) else {
        return;
    };
    let roles = RoleSettings {
        default: "*".into(),
        valid: ["*".into(), "ops".into()].into(),
        current: None,
        force: false,
        lenient: false,
    };
    let built = pipeline::build_and_validate(draft, &PathId::root(), &Settings::default(), &roles);
    if let Ok(app) = built {
        let decoded = from_record(&to_record(&app)).expect("a stored app can be decoded");
        assert_eq!(decoded, app);
    }
}

#[test]
fn corpus() {
    tepui_model::fuzzing::replay("services", services);
}
