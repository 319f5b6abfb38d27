//! The integration tests of this crate, linked as one program.

mod api;
mod autoscale;
mod availability;
mod connection_draining;
mod control_plane_faults;
mod definitions;
mod failover;
mod kept_room;
mod moves;
mod random;
mod releases;
mod restored_backups;
mod scale;
mod scenarios;
mod spreading;
mod stateful;
mod storage_quota;
mod support;
mod volumes;
