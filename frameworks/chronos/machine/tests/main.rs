//! The integration tests of this crate, linked as one program.

mod agent_health;
mod api;
mod arrays;
mod calendar;
mod chunks;
mod clock_skew;
mod definitions;
mod demand;
mod edge_cases;
mod gangs;
mod history;
mod limits;
mod metronome;
mod randomized;
mod runs;
mod scale;
mod sharing;
mod storage_quota;
mod support;
mod teams;
mod ui_api;
mod year;
