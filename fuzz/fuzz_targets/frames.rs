//! Fuzzes the frame decoder of the agent link.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_service::fuzzing::frames(data));
