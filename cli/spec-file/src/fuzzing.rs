//! The entry point for the fuzz target.

/// Parses arbitrary bytes as each kind of file.
///
/// # Panics
/// A file is refused without a reason, or gives something other than definitions.
pub fn spec_files(data: &[u8]) {
    for result in [crate::parse_services(data), crate::parse_jobs(data)] {
        match result.map(|it| it.value) {
            Ok(serde_json::Value::Array(items)) => assert!(items.iter().all(|it| it.is_object())),
            Ok(value) => assert!(value.is_object(), "{value}"),
            Err(errors) => assert!(!errors.is_empty()),
        }
    }
    let mut documents = crate::parse_documents(data).unwrap_or_default();
    if let Err(errors) = crate::inline_sources(&mut documents, &|name| Ok(name.to_owned())) {
        assert!(!errors.is_empty());
    }
    match crate::convert_workloads(&documents) {
        Ok(all) => assert!(
            all.services
                .iter()
                .chain(&all.jobs)
                .all(|it| it.is_object())
        ),
        Err(errors) => assert!(!errors.is_empty()),
    }
}

#[test]
fn replay_corpus() {
    tepui_model::fuzzing::replay("spec_files", spec_files);
}
