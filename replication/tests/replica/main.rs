//! A replica over real disks, through starts, stops, crashes and damage.

mod corruption;
mod kill;
mod lifecycle;
mod harness;
