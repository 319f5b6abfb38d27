//! The records of a job scheduler that masters read.

/// Followed by a job's name: the record of that job.
pub const JOBS_PREFIX: &str = "jobs/";
