//! Allocator microbenchmarks: in-process calls and allocation cycles, without sockets or disk.
//!
//! Each workload also measures the [`baseline`] in the same run: the minimal loop that every DRF
//! allocator contains.

mod baseline;
mod cell;
mod churn;
mod constraints;
mod decline;
mod fixture;
mod hoarders;
mod incremental;
mod multi_framework;
mod quota;
mod reservations;
mod suppress_revive;
mod trace_allocator;

use crate::harness::workload::Workload;

/// All allocator workloads.
pub(crate) static ALL: &[&Workload] = &[
    &decline::WORKLOAD,
    &incremental::WORKLOAD,
    &suppress_revive::WORKLOAD,
    &churn::WORKLOAD,
    &reservations::WORKLOAD,
    &quota::WORKLOAD,
    &multi_framework::WORKLOAD,
    &constraints::WORKLOAD,
    &hoarders::WORKLOAD,
    &cell::WORKLOAD,
    &trace_allocator::WORKLOAD,
];
