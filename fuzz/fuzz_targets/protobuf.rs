//! Fuzzes protobuf validation, field extraction and conversion to JSON.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_proto::fuzzing::protobuf(data));
