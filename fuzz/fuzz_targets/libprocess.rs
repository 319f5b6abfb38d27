//! Fuzzes the PIDs and messages of the v0 protocol.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_libprocess::fuzzing::message(data));
