//! Tests task groups on the default executor, and external volumes.

mod crashes;
mod lifecycle;
mod native_images;
mod support;
mod volumes;
