//! A replica over real disks, through starts, stops, crashes and damage.

mod corruption;
mod harness;
mod kill;
mod lifecycle;
