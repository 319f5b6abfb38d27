//! What a principal has been granted, and the function that decides every request from that.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A level of access. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Reads definitions, tasks, events and logs.
    Viewer,
    /// Changes workloads and secrets, and runs commands in tasks.
    Deployer,
    /// Manages a team's members and tokens or, for the cluster, everything.
    Operator,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::Viewer => "viewer",
            Level::Deployer => "deployer",
            Level::Operator => "operator",
        })
    }
}

/// A program of the cluster that has an account at the masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Component {
    /// `tepui-agent`
    Agent,
    /// `tepui-marathon` or `tepui-chronos`
    Scheduler,
    /// `tepui lb`
    Balancer,
    /// `tepui dns` or `tepui consul`
    Dns,
    /// `tepui autoscaler`
    Autoscaler,
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Component::Agent => "agent",
            Component::Scheduler => "scheduler",
            Component::Balancer => "balancer",
            Component::Dns => "dns",
            Component::Autoscaler => "autoscaler",
        })
    }
}

/// The levels and components that a principal holds. The default permits nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// The level for the cluster, which also applies in every team.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Level>,
    /// The level in each team.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub teams: BTreeMap<String, Level>,
    /// The programs that the principal may act as.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub components: BTreeSet<Component>,
}

/// The level that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// This level in any team.
    Anywhere(Level),
    /// This level in this team.
    Team(&'a str, Level),
    /// This level for the cluster.
    Cluster(Level),
}

impl<'a> Need<'a> {
    /// Returns the need of `level` on an object. One that belongs to no team is not confined, so only
    /// the cluster's operators may change it.
    pub fn on(team: Option<&'a str>, level: Level) -> Need<'a> {
        match (team, level) {
            (Some(team), level) => Need::Team(team, level),
            (None, Level::Viewer) => Need::Cluster(Level::Viewer),
            (None, _) => Need::Cluster(Level::Operator),
        }
    }
}

impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::Anywhere(level) => write!(f, "{level} in a team"),
            Need::Team(team, level) => write!(f, "{level} in team '{team}'"),
            Need::Cluster(level) => write!(f, "{level} of the cluster"),
        }
    }
}

/// A request that the grants do not permit. The message names the missing level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denial(String);

impl Denial {
    /// Words the denial of `what` to `principal`.
    pub fn new(principal: Option<&str>, what: impl fmt::Display, need: Need<'_>) -> Denial {
        Denial(match principal {
            Some(name) => format!(
                "{what} needs the level {need}, which '{name}' does not have; an operator can give \
                 it with `tepui auth grant`"
            ),
            None => format!("{what} needs the level {need}; authenticate first"),
        })
    }
}

impl Grants {
    /// Returns the grants of one level, in a team or else for the cluster.
    pub fn of(team: Option<&str>, level: Level) -> Grants {
        Grants {
            cluster: team.is_none().then_some(level),
            teams: team.map(|it| (it.to_owned(), level)).into_iter().collect(),
            components: BTreeSet::new(),
        }
    }

    /// Decides a request that has this `need`, and that the `components` may make as well.
    pub fn permit(&self, need: Need<'_>, components: &[Component]) -> bool {
        let has_level = match need {
            Need::Anywhere(level) => {
                self.cluster >= Some(level) || self.teams.values().any(|it| *it >= level)
            }
            Need::Team(team, level) => self.level_in(team) >= Some(level),
            Need::Cluster(level) => self.cluster >= Some(level),
        };
        has_level || components.iter().any(|it| self.components.contains(it))
    }

    /// Returns whether nothing is granted.
    pub fn is_empty(&self) -> bool {
        *self == Grants::default()
    }

    /// Returns whether these grants permit everything that `other` do.
    pub fn cover(&self, other: &Grants) -> bool {
        let mut teams = other.teams.iter();
        self.cluster >= other.cluster
            && teams.all(|(team, level)| self.level_in(team) >= Some(*level))
            && self.components.is_superset(&other.components)
    }

    /// Adds `other`, without lowering any level.
    pub fn add(&mut self, other: &Grants) {
        self.cluster = self.cluster.max(other.cluster);
        for (team, level) in &other.teams {
            let held = self.teams.entry(team.clone()).or_insert(*level);
            *held = (*held).max(*level);
        }
        self.components.extend(&other.components);
    }

    /// Returns what both permit.
    #[must_use]
    pub fn limited_to(&self, scope: &Grants) -> Grants {
        let teams = self.teams.keys().chain(scope.teams.keys());
        let teams = teams.filter_map(|it| {
            let level = self.level_in(it).min(scope.level_in(it))?;
            Some((it.clone(), level))
        });
        Grants {
            cluster: self.cluster.min(scope.cluster),
            teams: teams.collect(),
            components: &self.components & &scope.components,
        }
    }

    fn level_in(&self, team: &str) -> Option<Level> {
        self.teams.get(team).copied().max(self.cluster)
    }
}

impl fmt::Display for Grants {
    /// Formats as `cluster: viewer, shop: deployer, scheduler`, or `nothing`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster.iter().map(|it| format!("cluster: {it}"));
        let teams = self.teams.iter().map(|(team, it)| format!("{team}: {it}"));
        let components = self.components.iter().map(ToString::to_string);
        let parts: Vec<String> = cluster.chain(teams).chain(components).collect();
        if parts.is_empty() {
            f.write_str("nothing")
        } else {
            f.write_str(&parts.join(", "))
        }
    }
}
