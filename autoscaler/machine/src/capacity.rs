//! Amounts of resources, and the resources of one agent by reservation role.

use serde::{Deserialize, Serialize};
use std::{fmt, ops};
use tepui_model::Scalar;

/// CPUs, memory (MB), root disk (MB) and GPUs. They are held in thousandths, and serialized as
/// an object of numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "NamedAmounts", into = "NamedAmounts")]
pub struct Amounts(pub(crate) [i64; 4]);

#[derive(Serialize, Deserialize)]
struct NamedAmounts {
    cpus: f64,
    mem: f64,
    disk: f64,
    gpus: f64,
}

impl Amounts {
    /// No resources.
    pub const ZERO: Amounts = Amounts([0; 4]);
    /// The resource names, in the order of [`Amounts::to_array`].
    pub const NAMES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

    /// Rounds the values to thousandths. Negative values and NaN become 0, and infinity becomes
    /// unlimited.
    pub fn new(cpus: f64, mem: f64, disk: f64, gpus: f64) -> Amounts {
        Amounts([cpus, mem, disk, gpus].map(|it| ((it * 1000.0).round() as i64).max(0)))
    }

    /// Returns CPUs, memory, disk and GPUs.
    pub fn to_array(self) -> [f64; 4] {
        self.0.map(|it| it as f64 / 1000.0)
    }

    /// Returns whether each amount is at least that of `other`.
    #[inline]
    pub fn covers(self, other: Amounts) -> bool {
        let ([a, b, c, d], [e, f, g, h]) = (self.0, other.0);
        (a >= e) & (b >= f) & (c >= g) & (d >= h)
    }

    pub(crate) fn is_zero(self) -> bool {
        self == Amounts::ZERO
    }

    pub(crate) fn has_gpus(self) -> bool {
        self.0[3] > 0
    }

    pub(crate) fn min(self, other: Amounts) -> Amounts {
        self.zip(other, i64::min)
    }

    pub(crate) fn max(self, other: Amounts) -> Amounts {
        self.zip(other, i64::max)
    }

    /// Returns the largest share of `total` that CPUs, memory or GPUs take.
    pub(crate) fn dominant_share(self, total: Amounts) -> f64 {
        let present = [0, 1, 3].into_iter().filter(|it| total.0[*it] > 0);
        let shares = present.map(|it| self.0[it] as f64 / total.0[it] as f64);
        shares.fold(0.0, f64::max)
    }

    fn zip(self, other: Amounts, combine: impl Fn(i64, i64) -> i64) -> Amounts {
        Amounts(std::array::from_fn(|it| combine(self.0[it], other.0[it])))
    }
}

impl ops::Add for Amounts {
    type Output = Amounts;

    fn add(self, other: Amounts) -> Amounts {
        self.zip(other, i64::saturating_add)
    }
}

impl ops::Sub for Amounts {
    type Output = Amounts;

    /// Subtracts each amount, stopping at zero.
    fn sub(self, other: Amounts) -> Amounts {
        self.zip(other, |a, b| (a - b).max(0))
    }
}

impl std::iter::Sum for Amounts {
    fn sum<I: Iterator<Item = Amounts>>(amounts: I) -> Amounts {
        amounts.fold(Amounts::ZERO, ops::Add::add)
    }
}

impl fmt::Display for Amounts {
    /// Formats the amounts that are not zero, as in `cpus:2;mem:512`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = Amounts::NAMES.iter().zip(self.0).filter(|it| it.1 > 0);
        for (index, (name, amount)) in present.enumerate() {
            let separator = if index == 0 { "" } else { ";" };
            write!(f, "{separator}{name}:{}", Scalar::from_millis(amount))?;
        }
        Ok(())
    }
}

impl From<NamedAmounts> for Amounts {
    fn from(it: NamedAmounts) -> Amounts {
        Amounts::new(it.cpus, it.mem, it.disk, it.gpus)
    }
}

impl From<Amounts> for NamedAmounts {
    fn from(amounts: Amounts) -> NamedAmounts {
        let [cpus, mem, disk, gpus] = amounts.to_array();
        NamedAmounts {
            cpus,
            mem,
            disk,
            gpus,
        }
    }
}

/// Resources of one agent that new tasks can use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The unreserved resources.
    pub unreserved: Amounts,
    /// The reserved resources by role.
    pub reserved: Vec<(String, Amounts)>,
    /// Inclusive ranges of host ports, whatever role they are reserved for.
    pub ports: Vec<(u16, u16)>,
}

impl Capacity {
    /// Returns the sum of the unreserved and the reserved resources.
    pub fn sum(&self) -> Amounts {
        self.unreserved + self.reserved.iter().map(|it| it.1).sum()
    }
}
