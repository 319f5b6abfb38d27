//! Fuzzes decoding and validation of protobuf scheduler calls.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_model::fuzzing::calls(data));
