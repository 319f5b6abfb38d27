//! Fuzzes the decoding of gRPC messages that arrive in chunks.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_service::fuzzing::grpc(data));
