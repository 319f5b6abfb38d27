//! Fuzzes the translation of Compose files.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_compose::fuzzing::compose(data));
