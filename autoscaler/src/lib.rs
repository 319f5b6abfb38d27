//! `tepui autoscaler`.
