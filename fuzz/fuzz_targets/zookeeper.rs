//! Fuzzes the decoder for ZooKeeper server responses.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_service::fuzzing::zookeeper(data));
