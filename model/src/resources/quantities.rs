//! Scalar quantities by resource name, ignoring reservations and disk metadata.

use super::{Error, resource::intern, scalar::Scalar};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// Scalar quantities by resource name. Zero quantities are omitted unless set explicitly, for
/// example with [`Quantities::insert`] to express a limit of zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Quantities(pub BTreeMap<Arc<str>, Scalar>);

impl Quantities {
    /// Creates an empty map.
    pub fn new() -> Quantities {
        Quantities::default()
    }

    /// Builds quantities from the name-value pairs of a protobuf message. Values with the same name
    /// are summed.
    ///
    /// # Errors
    /// Fails if a name is empty, or a value is negative, not finite or too large.
    pub fn from_pairs<'a>(
        pairs: impl IntoIterator<Item = (&'a str, f64)>,
    ) -> Result<Quantities, Error> {
        let mut quantities = Quantities::new();
        for (name, amount) in pairs {
            if name.is_empty() {
                return Err(Error::EmptyName);
            }
            let amount = Scalar::from_f64(name, amount)?;
            *quantities.0.entry(intern(name)).or_default() += amount;
        }
        Ok(quantities)
    }

    /// Returns the quantity of `name`, or zero if absent.
    pub fn get(&self, name: &str) -> Scalar {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Sets the quantity of `name`. Zero is stored explicitly.
    pub fn insert(&mut self, name: &str, amount: Scalar) {
        self.0.insert(intern(name), amount);
    }

    /// Adds `amount` to the quantity of `name`.
    pub fn add_amount(&mut self, name: &Arc<str>, amount: Scalar) {
        if amount.is_zero() {
            return;
        }
        match self.0.get_mut(name) {
            Some(it) => *it += amount,
            None => {
                self.0.insert(name.clone(), amount);
            }
        }
    }

    /// Adds all quantities of `other`.
    pub fn add(&mut self, other: &Quantities) {
        for (name, amount) in &other.0 {
            self.add_amount(name, *amount);
        }
    }

    /// Subtracts `other`, saturating at zero. Entries that reach zero are removed.
    pub fn saturating_sub(&mut self, other: &Quantities) {
        for (name, amount) in &other.0 {
            if let Some(it) = self.0.get_mut(name) {
                *it = it.saturating_sub(*amount);
                if it.is_zero() {
                    self.0.remove(name);
                }
            }
        }
    }

    /// Returns whether every quantity is at least the corresponding quantity in `other`.
    pub fn contains(&self, other: &Quantities) -> bool {
        other.0.iter().all(|(name, it)| self.get(name) >= *it)
    }

    /// Returns whether all quantities are zero.
    pub fn is_empty(&self) -> bool {
        self.0.values().all(|it| it.is_zero())
    }

    /// Iterates over the quantities, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, Scalar)> {
        self.0.iter().map(|(name, it)| (name, *it))
    }
}

impl fmt::Display for Quantities {
    /// Formats as `cpus:4; mem:1024`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, amount)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{name}:{amount}")?;
        }
        Ok(())
    }
}

impl FromIterator<(Arc<str>, Scalar)> for Quantities {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, Scalar)>>(pairs: I) -> Quantities {
        let mut sum = Quantities::new();
        for (name, amount) in pairs {
            sum.add_amount(&name, amount);
        }
        sum
    }
}
