//! The entry point for the fuzz target.

use crate::{Endpoints, Inputs, Settings, Template};

/// Translates arbitrary bytes as a template, and evaluates its outputs.
///
/// # Panics
/// A template is refused without a reason, or gives a definition outside its deployment.
pub fn tosca(data: &[u8]) {
    let documents = tepui_spec_file::parse_documents(data).unwrap_or_default();
    let Ok(Some(template)) = Template::from_documents(&documents) else {
        return;
    };
    let settings = Settings {
        name: "fuzz",
        inputs: &Inputs::default(),
        volume_dir: "/volumes",
    };
    let deployment = match template.translate(settings) {
        Ok(deployment) => deployment,
        Err(errors) => return assert!(!errors.is_empty()),
    };
    let endpoints = deployment.apps.iter().map(|app| {
        let id = app["id"].as_str().unwrap_or_default();
        let goes_up = id.split('/').any(|it| it == "..");
        assert!(id.starts_with("/fuzz/") && !goes_up, "{id}");
        let (balancers, ports) = (vec!["192.0.2.1".to_owned()], vec!["10000".to_owned()]);
        (id.to_owned(), Endpoints { balancers, ports })
    });
    assert!(template.outputs(settings, &endpoints.collect()).is_ok());
}

#[test]
fn replay_corpus() {
    tepui_model::fuzzing::replay("tosca", tosca);
}
