//! What the tests of the built-in schedulers share. Used as a dev-dependency only.

pub mod cluster;
pub mod compare;
