//! The benchmark harness: parameterized workloads, measurements, JSON results, statistical
//! comparison and plots.
//!
//! Each [`workload::Workload`] is a static description. The [`runner`] validates its parameters,
//! rejects runs that would not fit in memory, runs it once per size, and writes the
//! [`result::RunResults`] after each size. [`compare`], [`plot`] and the report read only these
//! files.

pub(crate) mod compare;
pub(crate) mod environment;
pub(crate) mod format;
pub(crate) mod interrupt;
pub(crate) mod measurement;
pub(crate) mod memory;
pub(crate) mod parameters;
pub(crate) mod plot;
pub(crate) mod random;
pub(crate) mod report;
pub(crate) mod result;
pub(crate) mod runner;
pub(crate) mod statistics;
pub(crate) mod table;
pub(crate) mod workload;
