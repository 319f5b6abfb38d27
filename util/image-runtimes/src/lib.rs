//! Decides which agents can run an image: the contract between agents, masters and schedulers.
//!
//! An agent reports its [`AgentRuntimes`], and the master adds them to its offers. A scheduler derives
//! a [`RuntimeNeed`] from each workload, and compares the two.

mod engine_settings;

pub use engine_settings::{EngineSetting, find_engine_setting, is_native_parameter};

use serde::{Deserialize, Serialize};

/// The offer attribute with [`AgentRuntimes::name`]. An agent that leaves all images to the Docker
/// engine has none.
pub const RUNTIMES_ATTRIBUTE: &str = "tepui_image_runtimes";

/// What runs images on an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentRuntimes {
    /// The Docker engine runs all of them.
    #[default]
    Engine,
    /// The engine runs containers of type `DOCKER`, and the agent itself the others.
    Both,
    /// The agent has no engine, and runs all of them itself.
    Native,
}

impl AgentRuntimes {
    /// Returns the name in reports and offers, which omit the default.
    pub fn name(self) -> Option<&'static str> {
        match self {
            AgentRuntimes::Engine => None,
            AgentRuntimes::Both => Some("native_and_docker"),
            AgentRuntimes::Native => Some("native"),
        }
    }

    /// Reads a [`name`](Self::name). An absent or unknown one means the default.
    pub fn from_name(name: Option<&str>) -> AgentRuntimes {
        let named = [AgentRuntimes::Both, AgentRuntimes::Native];
        let found = named.into_iter().find(|runtimes| runtimes.name() == name);
        found.unwrap_or_default()
    }
}

/// What a workload needs to run its images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuntimeNeed {
    /// It has no image.
    #[default]
    Nothing,
    /// It has images in containers of type `MESOS`.
    MesosImage,
    /// It has a container of type `DOCKER`, which an agent without an engine runs itself.
    DockerImage,
    /// It has a container of type `DOCKER` with an [`EngineSetting`].
    Engine,
}

/// Why an agent cannot run a workload's images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineObstacle {
    /// Its engine would run them, and does not answer.
    Down,
    /// It has no engine.
    Absent,
}

impl RuntimeNeed {
    /// Returns the need of a task with this container.
    pub fn of(container: &tepui_model::wire::ContainerInfo) -> RuntimeNeed {
        use tepui_model::wire::container_info::Type;
        let mesos_image = container
            .mesos
            .as_ref()
            .and_then(|mesos| mesos.image.as_ref());
        match container.r#type() {
            Type::Docker if find_engine_setting(container).is_some() => RuntimeNeed::Engine,
            Type::Docker => RuntimeNeed::DockerImage,
            Type::Mesos if mesos_image.is_some() => RuntimeNeed::MesosImage,
            Type::Mesos => RuntimeNeed::Nothing,
        }
    }

    /// Returns whether the workload has an image.
    pub fn has_image(self) -> bool {
        self != RuntimeNeed::Nothing
    }

    /// Returns what keeps the workload off an agent, if anything does.
    pub fn obstacle(self, runtimes: AgentRuntimes, is_engine_down: bool) -> Option<EngineObstacle> {
        match (self, runtimes) {
            (RuntimeNeed::Nothing, _) | (RuntimeNeed::MesosImage, AgentRuntimes::Both) => None,
            (RuntimeNeed::Engine, AgentRuntimes::Native) => Some(EngineObstacle::Absent),
            (_, AgentRuntimes::Native) => None,
            _ => is_engine_down.then_some(EngineObstacle::Down),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        AgentRuntimes::{Both, Native},
        EngineObstacle::{Absent, Down},
        RuntimeNeed::{DockerImage, MesosImage, Nothing},
        *,
    };

    #[test]
    fn only_what_the_engine_runs_depends_on_it() {
        let needs = [Nothing, MesosImage, DockerImage, RuntimeNeed::Engine];
        let down = Some(Down);
        for (runtimes, is_engine_down, expected) in [
            (AgentRuntimes::Engine, false, [None; 4]),
            (AgentRuntimes::Engine, true, [None, down, down, down]),
            (Both, false, [None; 4]),
            (Both, true, [None, None, down, down]),
            (Native, false, [None, None, None, Some(Absent)]),
        ] {
            let obstacles = needs.map(|need| need.obstacle(runtimes, is_engine_down));
            assert_eq!(obstacles, expected, "{runtimes:?} {is_engine_down}");
        }
    }

    #[test]
    fn names_are_read_back() {
        for runtimes in [AgentRuntimes::Engine, Both, Native] {
            assert_eq!(AgentRuntimes::from_name(runtimes.name()), runtimes);
        }
        let unknown = AgentRuntimes::from_name(Some("wasm"));
        assert_eq!(unknown, AgentRuntimes::Engine);
    }
}
