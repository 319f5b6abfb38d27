//! Checks that every mutation applies to the current sources.

#[path = "../runner/mutations.rs"]
mod runner;

use std::path::Path;

#[test]
fn every_mutation_applies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("root");
    let all = runner::load_all().expect("mutations");
    assert!(all.len() >= 20, "only {} mutations found", all.len());
    for mutation in &all {
        assert!(
            !mutation.description.is_empty(),
            "{} has no description",
            mutation.name
        );
        let applied = mutation.apply(root);
        assert!(applied.is_ok(), "{applied:?}");
    }
}
