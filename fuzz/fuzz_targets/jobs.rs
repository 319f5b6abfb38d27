//! Fuzzes the parser for Chronos job definitions.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_chronos_machine::fuzzing::jobs(data));
