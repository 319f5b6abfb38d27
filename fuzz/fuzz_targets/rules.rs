//! Fuzzes the parsers for credentials and ACL files.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_auth::fuzzing::rules(data));
