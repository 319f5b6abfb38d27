//! The option `--containerizer`.

/// What runs an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Containerizer {
    /// As in Docker, with or without its engine
    #[default]
    Docker,
    /// As in Mesos, starting in the sandbox
    Mesos,
}
