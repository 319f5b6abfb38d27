//! Fuzzes the parser for Marathon service definitions.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_marathon_machine::fuzzing::services(data));
