//! Fuzzes the parser for agent checkpoints.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_agent::fuzzing::checkpoints(data));
