//! Workloads that run a whole cluster over real sockets.
//!
//! The masters are the binaries in this executable's directory. Except in `tasks`, `pods`, `peers`,
//! `arrays`, `job-fetch`, `reserved-core`, `archiving`, `volume-move`, the Docker workloads and the upgrades of `discovery`, the agents are
//! [`crate::noop_agent`]s, which start no processes, so only the cost of masters, agent links and frameworks is measured.
//! Frameworks use only the public v1 API, so `-p master=HOST:PORT` can measure any Mesos v1
//! master with its own agents.

mod archiving;
mod arrays;
mod client;
mod cluster;
mod commit;
mod containers;
pub(crate) mod discovery;
mod docker_instances;
mod docker_launch;
mod elasticity;
mod external;
mod full_cluster;
mod growth;
mod hostile;
mod http_framework;
mod images;
mod job_fetch;
mod jobs;
pub(crate) mod json_commands;
mod latency;
mod launch;
pub(crate) mod launch_command;
mod launch_scaling;
mod launch_transports;
pub(crate) mod leader_failover;
mod load;
mod marathon;
mod mesos;
mod network;
mod offers;
mod parts;
pub(crate) mod peers;
mod pods;
mod postgres;
mod raw_http;
mod readers;
mod reserved_core;
mod scale;
mod service_address;
mod services;
mod snapshot;
mod tasks;
mod trace;
mod volume_move;
mod wait;

use crate::harness::workload::Workload;

/// All cluster workloads.
pub(crate) static ALL: &[&Workload] = &[
    &offers::WORKLOAD,
    &launch::WORKLOAD,
    &launch_transports::WORKLOAD,
    &tasks::WORKLOAD,
    &docker_instances::WORKLOAD,
    &latency::WORKLOAD,
    &launch_scaling::WORKLOAD,
    &readers::WORKLOAD,
    &hostile::WORKLOAD,
    &services::WORKLOAD,
    &scale::WORKLOAD,
    &full_cluster::WORKLOAD,
    &trace::WORKLOAD,
    &jobs::WORKLOAD,
    &arrays::WORKLOAD,
    &job_fetch::WORKLOAD,
    &reserved_core::WORKLOAD,
    &archiving::WORKLOAD,
    &discovery::WORKLOAD,
    &pods::WORKLOAD,
    &volume_move::WORKLOAD,
    &elasticity::WORKLOAD,
    &leader_failover::WORKLOAD,
    &peers::WORKLOAD,
    &commit::WORKLOAD,
    &snapshot::WORKLOAD,
    &docker_launch::WORKLOAD,
    &images::WORKLOAD,
    &network::WORKLOAD,
    &service_address::WORKLOAD,
    &growth::WORKLOAD,
    &mesos::WORKLOAD,
];
