//! The option `--containerizer`.

/// What runs an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Containerizer {
    /// The Docker engine
    #[default]
    Docker,
    /// The agent's image runtime, which may do without Docker
    Mesos,
}
