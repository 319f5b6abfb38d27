//! Fuzzes the unpacking of image layers.
#![no_main]

use std::sync::LazyLock;
use tempfile::TempDir;

static TEMP_DIR: LazyLock<TempDir> =
    LazyLock::new(|| tempfile::tempdir().expect("a temporary directory"));

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_containerizer::fuzzing::layer(
    TEMP_DIR.path(),
    data
));
