//! Tests task groups on the default executor, and external volumes.

mod crashes;
mod lifecycle;
mod support;
mod volumes;
