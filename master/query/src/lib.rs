//! Queries over the cluster state and its history.
