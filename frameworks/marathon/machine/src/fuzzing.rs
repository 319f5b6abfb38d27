//! What the fuzz target and the test of its corpus do with an input. Not part of the interface.

use crate::{
    OrderedJson, PathId, Settings,
    definition::{from_record, pipeline, roles::RoleSettings, to_record},
};

/// Reads the body of a request as an app. One that is taken reads back from its row.
pub fn services(data: &[u8]) {
    let Ok(body) = serde_json::from_slice::<OrderedJson>(data) else {
        return;
    };
    // What changes an app is read otherwise.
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
