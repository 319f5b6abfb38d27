//! Deterministic work counters.

/// Work done by an allocator since its creation; see [`crate::Allocator::stats`]. The same calls
/// produce the same counts on every host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllocatorStats {
    /// Agents visited, counted once per stage.
    pub agents_visited: u64,
    /// Clients (a framework in one role) evaluated for an agent's resources.
    pub clients_evaluated: u64,
    /// Clients skipped because they are known to refuse. Each costs one bit test.
    pub clients_skipped: u64,
    /// Clients and roles repositioned among their siblings, even if the position did not change.
    /// Comparable to a pop and a push on a heap.
    pub moves: u64,
    /// Allocations made.
    pub allocations: u64,
}
