//! Resource conversions performed by offer operations.

use super::{Error, Resources};
use crate::truncate;

/// The effect of an operation on a resource pool: `consumed` is replaced by `converted`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conversion {
    /// The resources that must be present and are removed.
    pub consumed: Resources,
    /// The resources that are added.
    pub converted: Resources,
}

impl Resources {
    /// Replaces the conversion's consumed resources with its converted resources.
    ///
    /// # Errors
    /// Fails without changing `self` if it does not contain the consumed resources.
    pub fn apply(&mut self, conversion: &Conversion) -> Result<(), Error> {
        if self.try_sub(&conversion.consumed) {
            self.add(&conversion.converted);
            return Ok(());
        }
        let missing = conversion.consumed.difference(self);
        Err(Error::NotContained {
            missing: truncate::truncate_display(missing, truncate::MAX_LIST),
            available: truncate::truncate_display(self, truncate::MAX_LIST),
        })
    }

    /// Applies several conversions in order, atomically.
    ///
    /// # Errors
    /// Same as [`Resources::apply`]; `self` is unchanged on failure.
    pub fn apply_all<'a>(
        &mut self,
        conversions: impl IntoIterator<Item = &'a Conversion>,
    ) -> Result<(), Error> {
        let mut result = self.clone();
        for it in conversions {
            result.apply(it)?;
        }
        *self = result;
        Ok(())
    }
}
