//! Fuzzes the translation of TOSCA templates.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_tosca::fuzzing::tosca(data));
