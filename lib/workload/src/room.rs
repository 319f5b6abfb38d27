//! Amounts of the four resources that placement and holds count.

use serde::{Deserialize, Serialize};
use std::ops::{Add, Mul, Sub};
use tepui_model::{Quantities, Scalar};

/// CPUs, megabytes of memory and of disk, and GPUs, in thousandths. A shortfall is negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room([i64; 4]);

/// What a typical host has for each CPU, and for each GPU.
const MEGABYTES_PER_CPU: i64 = 4096;
const CPUS_PER_GPU: i64 = 16;

impl Room {
    /// The names of the resources.
    pub const NAMES: [&'static str; 4] = ["cpus", "mem", "disk", "gpus"];

    /// Takes whole units, in the order of [`Self::NAMES`].
    pub fn new(amounts: [f64; 4]) -> Room {
        Room(amounts.map(|it| (it * 1000.0).round() as i64))
    }

    /// Returns whole units, in the order of [`Self::NAMES`].
    pub fn amounts(self) -> [f64; 4] {
        self.0.map(|it| it as f64 / 1000.0)
    }

    /// Returns whether there is enough of each resource that `needs` has.
    pub fn covers(self, needs: Room) -> bool {
        (self.0.iter().zip(needs.0)).all(|(own, needed)| needed <= 0 || *own >= needed)
    }

    /// Returns the size as one number: the thousandths of a CPU that it is worth.
    pub fn size(self) -> i64 {
        let [cpus, mem, _, gpus] = self.0;
        cpus.saturating_add(mem / MEGABYTES_PER_CPU)
            .saturating_add(gpus.saturating_mul(CPUS_PER_GPU))
    }

    /// Returns whether it includes a GPU.
    pub fn has_gpus(self) -> bool {
        self.0[3] > 0
    }
}

impl Add for Room {
    type Output = Room;

    fn add(self, other: Room) -> Room {
        Room(std::array::from_fn(|it| {
            self.0[it].saturating_add(other.0[it])
        }))
    }
}

impl Sub for Room {
    type Output = Room;

    fn sub(self, other: Room) -> Room {
        Room(std::array::from_fn(|it| {
            self.0[it].saturating_sub(other.0[it])
        }))
    }
}

impl Mul<u32> for Room {
    type Output = Room;

    fn mul(self, count: u32) -> Room {
        Room(self.0.map(|it| it.saturating_mul(count.into())))
    }
}

impl From<&Quantities> for Room {
    fn from(amounts: &Quantities) -> Room {
        Room(Room::NAMES.map(|it| amounts.get(it).as_millis()))
    }
}

impl From<[Scalar; 4]> for Room {
    /// Takes the amounts in the order of [`Self::NAMES`].
    fn from(amounts: [Scalar; 4]) -> Room {
        Room(amounts.map(Scalar::as_millis))
    }
}
