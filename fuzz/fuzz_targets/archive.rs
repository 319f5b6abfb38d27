//! Fuzzes the extraction of archives that tasks fetch.
#![no_main]

use std::sync::LazyLock;
use tempfile::TempDir;

static TEMP_DIR: LazyLock<TempDir> =
    LazyLock::new(|| tempfile::tempdir().expect("a temporary directory"));

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_containerizer::fuzzing::archive(
    TEMP_DIR.path(),
    data
));
