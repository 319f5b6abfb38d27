//! Tests the autoscaler's decisions against a model of a cluster and a provider.

mod cluster;
mod failures;
mod scale_down;
mod scale_up;
