//! Fuzzes the text formats of resources, attributes and roles in flags and files.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_model::fuzzing::text(data));
