//! Parameters shared by the workloads that replay a trace.

use crate::harness::parameters::{WorkloadParameter, number, text};

pub(crate) const FILE: WorkloadParameter = text(
    "file",
    "CSV trace with the columns described in docs/internals/benchmarking.md; a synthetic trace is generated if \
     empty",
);

pub(crate) const FULL_PERCENT: WorkloadParameter = number(
    "full_percent",
    70,
    1,
    300,
    "average CPU demand of a synthetic trace, as a percentage of the cluster",
);

pub(crate) const fn jobs(default: u64) -> WorkloadParameter {
    number(
        "jobs",
        default,
        1,
        1_000_000,
        "number of jobs in a synthetic trace",
    )
}

pub(crate) const fn users(default: u64) -> WorkloadParameter {
    number(
        "users",
        default,
        1,
        2_000,
        "number of users in a synthetic trace",
    )
}

pub(crate) const fn max_duration(default: u64) -> WorkloadParameter {
    number(
        "longest_s",
        default,
        5,
        10_000_000,
        "maximum task duration in a synthetic trace, in seconds",
    )
}
