//! Fuzzes the agent's parser for command-line flags and environment variables.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_agent::fuzzing::flags(data));
