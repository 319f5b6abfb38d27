//! Teams: the directory in the state (`storage`) and its changes (`changes`), what turning them on would do (`plan`),
//! and the rules for the teams' frameworks and tasks (`workloads`) and for their `names`.

mod changes;
mod names;
mod plan;
mod storage;
mod workloads;

pub use changes::SealedChange;
pub use plan::KnownAccounts;
pub use storage::DirectoryReader;
