//! Fuzzes the JSON codec with a decode, encode and decode round trip.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_proto::fuzzing::json(data));
