//! Workloads of a whole cluster, over real sockets.
//!
//! Masters are the binaries beside this one, agents are [`crate::noop_agent`]s, but for `tasks`: they run nothing,
//! so what is left is the cost of masters, links and frameworks. Frameworks speak the public v1
//! API and nothing else, so that `-p master=HOST:PORT` measures any Mesos v1 master with the
//! agents that it has.

mod client;
mod cluster;
mod hostile;
mod jobs;
mod latency;
mod launch;
mod launch_scaling;
mod load;
mod offers;
mod raw_http;
mod readers;
mod scale;
mod services;
mod tasks;
mod trace;

use crate::harness::workload::Workload;

/// All of them.
pub(crate) static ALL: &[&Workload] = &[
    &offers::WORKLOAD,
    &launch::WORKLOAD,
    &tasks::WORKLOAD,
    &latency::WORKLOAD,
    &launch_scaling::WORKLOAD,
    &readers::WORKLOAD,
    &hostile::WORKLOAD,
    &services::WORKLOAD,
    &scale::WORKLOAD,
    &trace::WORKLOAD,
    &jobs::WORKLOAD,
];
