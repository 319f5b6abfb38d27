//! What a scheduler can ask of a task's network.

/// The label of a `NetworkInfo` that, as `true`, has the masters create a virtual network of its name if
/// there is none. They remove it after its last task.
pub const AUTOMATIC_LABEL: &str = "tepui.automatic";
