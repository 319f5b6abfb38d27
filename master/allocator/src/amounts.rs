//! Scalar resource amounts, stored as vectors indexed by interned resource name.

use std::sync::Arc;
use tepui_model::{Quantities, Resource, Resources};

/// Interner for the names of all scalar resources seen so far. A name's index is its dimension.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResourceDimensions(Vec<Arc<str>>);

impl ResourceDimensions {
    /// Returns the dimension of `name`, adding one if the name is new.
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
        // Common names share one string, so compare pointers first.
        let mut names = self.0.iter();
        names
            .position(|it| Arc::ptr_eq(it, name))
            .or_else(|| self.0.iter().position(|it| it == name))
    }

    pub(crate) fn name(&self, dimension: usize) -> &Arc<str> {
        &self.0[dimension]
    }

    /// Sums the resources that match `predicate`. A shared resource counts once.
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

    /// Like [`Self::amounts`], but skips names that are not interned. All resource names of an
    /// added agent are interned.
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

/// Number of dimensions stored inline; enough for a typical agent (cpus, mem, disk, gpus).
const INLINE_DIMENSIONS: usize = 4;

/// Amounts in thousandths, indexed by dimension; dimensions past the end are zero. `i128` keeps
/// sums exact for any cluster size, so every addition can be reversed.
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

    /// Returns the number of stored dimensions. All higher dimensions are zero.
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
        self.combine(other, |amount, other| *amount += other);
    }

    pub(crate) fn subtract(&mut self, other: &ScalarAmounts) {
        self.combine(other, |amount, other| *amount -= other);
    }

    /// Adds (`sign` 1) or subtracts (`sign` -1) `other`.
    pub(crate) fn add_signed(&mut self, other: &ScalarAmounts, sign: i128) {
        if sign > 0 {
            self.add(other)
        } else {
            self.subtract(other)
        }
    }

    fn combine(&mut self, other: &ScalarAmounts, operation: impl Fn(&mut i128, i128)) {
        for (amount, other) in self.inline.iter_mut().zip(&other.inline) {
            operation(amount, *other);
        }
        if !other.overflow.is_empty() {
            if self.overflow.len() < other.overflow.len() {
                self.overflow.resize(other.overflow.len(), 0);
            }
            for (amount, other) in self.overflow.iter_mut().zip(&other.overflow) {
                operation(amount, *other);
            }
        }
    }

    /// Iterates over the nonzero dimensions and their amounts.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, i128)> + '_ {
        let all = (0..self.len()).map(|dimension| (dimension, self.get(dimension)));
        all.filter(|(_, it)| *it != 0)
    }

    /// Returns whether every amount is at least the corresponding amount in `other`.
    pub(crate) fn contains(&self, other: &ScalarAmounts) -> bool {
        let mut inline = self.inline.iter().zip(&other.inline);
        let mut overflow = (INLINE_DIMENSIONS..).zip(&other.overflow);
        inline.all(|(amount, other)| amount >= other)
            && overflow.all(|(dimension, other)| self.get(dimension) >= *other)
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.inline == [0; INLINE_DIMENSIONS] && self.overflow.iter().all(|it| *it == 0)
    }
}

impl PartialEq for ScalarAmounts {
    fn eq(&self, other: &ScalarAmounts) -> bool {
        self.iter().eq(other.iter())
    }
}
