//! Persistent ordered collections, whose clones share unchanged nodes.
//!
//! Cloning the whole state, for a new leader term or a reader, costs one reference count per table.
//! A later change copies only the nodes on the path to the changed entry.

/// A persistent ordered map.
pub(crate) type Table<K, V> = imbl::OrdMap<K, V>;
/// A persistent ordered set.
pub(crate) type Set<K> = imbl::OrdSet<K>;
/// An iterator over a [`Table`] in key order.
pub(crate) type Iter<'a, K, V> = imbl::ordmap::Iter<'a, K, V, imbl::shared_ptr::DefaultSharedPtr>;
