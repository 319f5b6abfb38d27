//! Tests a replica on a real disk: starts, stops, crashes and corruption.

mod corruption;
mod encryption;
mod full_disk;
mod harness;
mod kill;
mod lifecycle;
