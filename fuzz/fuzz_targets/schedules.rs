//! Fuzzes the schedule parsers: ISO 8601 repeating intervals and cron expressions, with time zones.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tepui_chronos_machine::fuzzing::schedules(data));
