//! Amounts of scalar resources as vectors over interned names.

use std::sync::Arc;
use tepui_model::{Quantities, Resource, Resources};

/// The names of all scalar resources that were ever seen; a name's place is its dimension.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResourceDimensions(Vec<Arc<str>>);

impl ResourceDimensions {
    /// The dimension of the name, a new one if need be.
    pub(crate) fn intern(&mut self, name: &Arc<str>) -> usize {
        match self.find(name) {
            Some(dimension) => dimension,
            None => {
                self.0.push(name.clone());
                self.0.len() - 1
            }
        }
    }

    pub(crate) fn find(&self, name: &Arc<str>) -> Option<usize> {
        // The usual names are shared texts.
        let mut names = self.0.iter();
        names
            .position(|it| Arc::ptr_eq(it, name))
            .or_else(|| self.0.iter().position(|it| it == name))
    }

    pub(crate) fn name(&self, dimension: usize) -> &Arc<str> {
        &self.0[dimension]
    }

    /// The amounts of the resources that satisfy the condition; a shared one counts once.
    pub(crate) fn amounts(
        &mut self,
        resources: &Resources,
        predicate: impl Fn(&Resource) -> bool,
    ) -> ScalarAmounts {
        let mut amounts = ScalarAmounts::default();
        for resource in resources.iter() {
            if let Some(amount) = resource.amount()
                && predicate(resource)
            {
                amounts.add_to(self.intern(&resource.name), amount.as_millis().into());
            }
        }
        amounts
    }

    /// The same when all names are known, as those of an agent that was added are.
    pub(crate) fn amounts_of_known(
        &self,
        resources: &Resources,
        predicate: impl Fn(&Resource) -> bool,
    ) -> ScalarAmounts {
        let mut amounts = ScalarAmounts::default();
        for resource in resources.iter() {
            if let Some(amount) = resource.amount()
                && predicate(resource)
                && let Some(dimension) = self.find(&resource.name)
            {
                amounts.add_to(dimension, amount.as_millis().into());
            }
        }
        amounts
    }

    pub(crate) fn amounts_of_quantities(&mut self, quantities: &Quantities) -> ScalarAmounts {
        let mut amounts = ScalarAmounts::default();
        for (name, amount) in quantities.iter() {
            amounts.add_to(self.intern(name), amount.as_millis().into());
        }
        amounts
    }
}

/// Dimensions that are kept in place: more than agents usually have (cpus, mem, disk, gpus).
const INLINE_DIMENSIONS: usize = 4;

/// Thousandths by dimension; what lies behind the end is zero. Wide enough that sums over any
/// cluster are exact, so that what was added can be taken away again.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScalarAmounts {
    inline: [i128; INLINE_DIMENSIONS],
    overflow: Vec<i128>,
}

impl ScalarAmounts {
    pub(crate) fn get(&self, dimension: usize) -> i128 {
        match self.inline.get(dimension) {
            Some(it) => *it,
            None => self
                .overflow
                .get(dimension - INLINE_DIMENSIONS)
                .copied()
                .unwrap_or(0),
        }
    }

    /// As many as there may be dimensions that are not zero.
    pub(crate) fn len(&self) -> usize {
        INLINE_DIMENSIONS + self.overflow.len()
    }

    pub(crate) fn add_to(&mut self, dimension: usize, amount: i128) {
        if let Some(it) = self.inline.get_mut(dimension) {
            *it += amount;
            return;
        }
        let dimension = dimension - INLINE_DIMENSIONS;
        if self.overflow.len() <= dimension {
            self.overflow.resize(dimension + 1, 0);
        }
        self.overflow[dimension] += amount;
    }

    pub(crate) fn add(&mut self, other: &ScalarAmounts) {
        self.add_scaled(other, 1);
    }

    pub(crate) fn subtract(&mut self, other: &ScalarAmounts) {
        self.add_scaled(other, -1);
    }

    /// Adds `other` so many times.
    pub(crate) fn add_scaled(&mut self, other: &ScalarAmounts, factor: i128) {
        for (amount, other) in self.inline.iter_mut().zip(&other.inline) {
            *amount += factor * other;
        }
        if !other.overflow.is_empty() {
            if self.overflow.len() < other.overflow.len() {
                self.overflow.resize(other.overflow.len(), 0);
            }
            for (amount, other) in self.overflow.iter_mut().zip(&other.overflow) {
                *amount += factor * other;
            }
        }
    }

    /// The dimensions that are not zero.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, i128)> + '_ {
        let all = self.inline.iter().chain(&self.overflow);
        all.copied().enumerate().filter(|(_, it)| *it != 0)
    }

    /// Whether there is at least as much of everything as in `other`.
    pub(crate) fn contains(&self, other: &ScalarAmounts) -> bool {
        let mut amounts = other.iter();
        amounts.all(|(dimension, it)| self.get(dimension) >= it)
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.iter().next().is_none()
    }
}

impl PartialEq for ScalarAmounts {
    fn eq(&self, other: &ScalarAmounts) -> bool {
        self.iter().eq(other.iter())
    }
}
