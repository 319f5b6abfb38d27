//! What the fuzz target and the test of its corpus do with an input. Not part of the interface.

use crate::{
    Json, PathId, Settings,
    definition::{from_row, pipeline, roles::Roles, to_row},
};

/// Reads the body of a request as an app. One that is taken reads back from its row.
pub fn services(data: &[u8]) {
    let Ok(body) = serde_json::from_slice::<Json>(data) else {
        return;
    };
    // What changes an app is read otherwise.
    let _ = pipeline::part(&body, &Settings::default());
    let Ok(draft) = pipeline::whole(&body) else {
        return;
    };
    let roles = Roles {
        default: "*".into(),
        valid: ["*".into(), "ops".into()].into(),
        current: None,
        force: false,
        lenient: false,
    };
    let made = pipeline::finished(draft, &PathId::root(), &Settings::default(), &roles);
    if let Ok(app) = made {
        let again = from_row(&to_row(&app)).expect("what was written is read");
        assert_eq!(again, app);
    }
}

#[test]
fn corpus() {
    tepui_model::fuzzing::replay("services", services);
}
