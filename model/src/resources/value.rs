//! Resource value types: scalar, ranges and set.

use super::{Error, ranges::Ranges, scalar::Scalar};
use crate::wire;
use std::{cmp::Ordering, fmt, sync::Arc};

/// Maximum number of items accepted in one input set.
pub const MAX_ITEMS: usize = 10_000;

/// A sorted set of unique strings.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Set(Vec<Arc<str>>);

impl Set {
    /// Builds a set from `items`. `name` is the resource name used in errors.
    ///
    /// # Errors
    /// Fails if an item is duplicated or there are more than [`MAX_ITEMS`].
    pub fn new<'a>(name: &str, items: impl IntoIterator<Item = &'a str>) -> Result<Set, Error> {
        let mut sorted: Vec<Arc<str>> = Vec::new();
        for item in items {
            if sorted.len() == MAX_ITEMS {
                return Err(Error::TooManyItems {
                    name: name.to_owned(),
                });
            }
            sorted.push(item.into());
        }
        sorted.sort_unstable();
        match sorted.windows(2).find(|it| it[0] == it[1]) {
            None => Ok(Set(sorted)),
            Some(duplicates) => Err(Error::DuplicateItem {
                name: name.to_owned(),
                item: duplicates[0].as_ref().to_owned(),
            }),
        }
    }

    /// Iterates over the items in sorted order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.iter().map(|it| &**it)
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether `other` is a subset of `self`.
    pub fn contains(&self, other: &Set) -> bool {
        let mut own = self.0.iter();
        other.0.iter().all(|it| own.any(|own| own == it))
    }

    /// Returns whether the sets have an item in common.
    pub fn intersects(&self, other: &Set) -> bool {
        other.0.iter().any(|it| self.0.binary_search(it).is_ok())
    }

    /// Adds all items of `other`.
    pub fn insert_all(&mut self, other: &Set) {
        for item in &other.0 {
            if let Err(index) = self.0.binary_search(item) {
                self.0.insert(index, item.clone());
            }
        }
    }

    /// Removes all items of `other`, ignoring those that are not in the set.
    pub fn remove_all(&mut self, other: &Set) {
        self.0.retain(|it| other.0.binary_search(it).is_err());
    }
}

impl fmt::Display for Set {
    /// Formats as `{a, b}`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, it) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{it}")?;
        }
        f.write_str("}")
    }
}

/// The value of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// An amount: cpus, mem (MB), disk (MB), gpus.
    Scalar(Scalar),
    /// Integer ranges, such as ports.
    Ranges(Ranges),
    /// A set of strings.
    Set(Set),
}

impl Value {
    /// Returns whether the value is zero or empty.
    pub fn is_empty(&self) -> bool {
        match self {
            Value::Scalar(it) => *it <= Scalar::ZERO,
            Value::Ranges(it) => it.is_empty(),
            Value::Set(it) => it.is_empty(),
        }
    }

    /// Returns whether `self` contains all of `other`. Always `false` if the types differ.
    pub fn contains(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Scalar(own), Value::Scalar(other)) => own >= other,
            (Value::Ranges(own), Value::Ranges(other)) => own.contains(other),
            (Value::Set(own), Value::Set(other)) => own.contains(other),
            _ => false,
        }
    }

    /// Adds `other`. Does nothing if the types differ.
    pub fn add(&mut self, other: &Value) {
        match (self, other) {
            (Value::Scalar(own), Value::Scalar(other)) => *own = own.saturating_add(*other),
            (Value::Ranges(own), Value::Ranges(other)) => own.insert_all(other),
            (Value::Set(own), Value::Set(other)) => own.insert_all(other),
            _ => {}
        }
    }

    /// Subtracts the part of `other` that `self` contains. Does nothing if the types differ.
    pub fn subtract(&mut self, other: &Value) {
        match (self, other) {
            (Value::Scalar(own), Value::Scalar(other)) => *own = own.saturating_sub(*other),
            (Value::Ranges(own), Value::Ranges(other)) => own.remove_all(other),
            (Value::Set(own), Value::Set(other)) => own.remove_all(other),
            _ => {}
        }
    }

    /// Returns the protobuf value type.
    pub fn kind(&self) -> wire::value::Type {
        match self {
            Value::Scalar(_) => wire::value::Type::Scalar,
            Value::Ranges(_) => wire::value::Type::Ranges,
            Value::Set(_) => wire::value::Type::Set,
        }
    }

    /// Returns the value if it is a scalar.
    pub fn as_scalar(&self) -> Option<Scalar> {
        match self {
            Value::Scalar(it) => Some(*it),
            _ => None,
        }
    }

    /// Returns the ranges if the value is of type RANGES.
    pub fn as_ranges(&self) -> Option<&Ranges> {
        match self {
            Value::Ranges(it) => Some(it),
            _ => None,
        }
    }

    /// Returns whether both values have the same type.
    pub(crate) fn is_same_type(&self, other: &Value) -> bool {
        core::mem::discriminant(self) == core::mem::discriminant(other)
    }
}

/// Partial order by containment. Scalars are always comparable.
impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        match (self.contains(other), other.contains(self)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            (false, false) => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Scalar(it) => it.fmt(f),
            Value::Ranges(it) => fmt::Display::fmt(it, f),
            Value::Set(it) => it.fmt(f),
        }
    }
}

impl From<Scalar> for Value {
    fn from(scalar: Scalar) -> Value {
        Value::Scalar(scalar)
    }
}

impl From<Ranges> for Value {
    fn from(ranges: Ranges) -> Value {
        Value::Ranges(ranges)
    }
}

impl From<Set> for Value {
    fn from(set: Set) -> Value {
        Value::Set(set)
    }
}
