//! Lets concurrent launches share one download. If the launch that performs it is killed, another
//! takes over.

use super::digest::Digest;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};
use tokio::sync::OnceCell;

/// The operations in progress.
pub(super) struct SingleFlight<T>(Mutex<BTreeMap<Digest, Weak<OnceCell<T>>>>);

impl<T> Default for SingleFlight<T> {
    fn default() -> Self {
        SingleFlight(Mutex::default())
    }
}

impl<T> SingleFlight<T> {
    /// Returns the cell for the result of the operation in progress, or else a new one.
    pub fn join(&self, key: &Digest) -> Arc<OnceCell<T>> {
        let mut flights = self.0.lock();
        flights.retain(|_, it| it.upgrade().is_some_and(|it| !it.initialized()));
        let cell = flights.get(key).and_then(Weak::upgrade).unwrap_or_default();
        flights.insert(key.clone(), Arc::downgrade(&cell));
        cell
    }
}
