//! Everything that is stored, and what readers see of a leadership beside it.
//!
//! Maps share their nodes, rows are behind `Arc`: a copy costs next to nothing and stays as it is.

use crate::{
    App, Deployment, DeploymentId, PathId, Version,
    command::SecretValue,
    instance::{Instance, TaskFailure},
    update::ServicePorts,
};
use bytes::Bytes;
use imbl::OrdMap;
use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};
use tepui_driver_machine::{
    Timestamp,
    offer_demand::RejectedRoles,
    offer_matching::{MatchContext, MismatchReason, ResourceRequirements},
};

/// What is stored.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Groups by path, the root included, and apps by path. Both flat: what is in a group is found
    /// by its prefix.
    pub groups: OrdMap<PathId, Arc<Group>>,
    /// Apps as they are wanted now.
    pub apps: OrdMap<PathId, Arc<App>>,
    /// The service ports of all apps: made from them at a birth, and kept by each change.
    pub ports: ServicePorts,
    /// Of all groups: when anything was changed last.
    pub version: Version,
    /// Instances by app and UUID.
    pub instances: OrdMap<PathId, OrdMap<u128, Arc<Instance>>>,
    /// Deployments under way.
    pub deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    /// How the last failed task of each app has ended.
    pub failures: OrdMap<PathId, Arc<TaskFailure>>,
    /// Former versions of apps, and what changed in each version of the root group.
    pub history: VersionHistory,
}

/// A group, without what is in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Apps and groups that must run before what is in it.
    pub dependencies: Vec<PathId>,
    /// Its name is the role of all that is in it. Only groups of the top level say so.
    pub enforce_role: Option<bool>,
}

/// What was.
#[derive(Clone, Debug, Default)]
pub struct VersionHistory {
    /// Definitions by app and version, the present one and those of removed apps included.
    pub apps: OrdMap<PathId, OrdMap<Version, Arc<App>>>,
    /// What each version of the root group changed.
    pub changes: OrdMap<Version, Arc<RootGroupChanges>>,
}

/// What one version of the root group changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RootGroupChanges {
    /// Apps that were made, changed or removed.
    pub apps: BTreeMap<PathId, ValueChange<App>>,
    /// Groups that were.
    pub groups: BTreeMap<PathId, ValueChange<Group>>,
}

/// Something before and after.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueChange<T> {
    /// `None`: there was none.
    pub from: Option<Arc<T>>,
    /// `None`: it is removed.
    pub to: Option<Arc<T>>,
}

/// All that people define, at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RootGroup {
    /// As [`State::groups`].
    pub groups: OrdMap<PathId, Arc<Group>>,
    /// As [`State::apps`].
    pub apps: OrdMap<PathId, Arc<App>>,
}

impl RootGroup {
    /// The apps in a group and in all groups below it, by path.
    pub fn apps_within(&self, group: &PathId) -> impl Iterator<Item = &Arc<App>> {
        // `/shop-x` stands between `/shop` and `/shop/web`.
        let prefix = match group.as_str() {
            "/" => "/".to_owned(),
            path => format!("{path}/"),
        };
        let apps = self
            .apps
            .range::<_, str>((Included(prefix.as_str()), Unbounded));
        let apps = apps.take_while(move |(id, _)| id.as_str().starts_with(&prefix));
        apps.map(|(_, app)| app)
    }
}

impl State {
    /// Everything as it was in a version of the root group; `None` when that is not known (any more).
    pub fn root_group_at(&self, version: Version) -> Option<RootGroup> {
        let changes = &self.history.changes;
        if version != self.version && !changes.contains_key(&version) {
            return None;
        }
        let mut root_group = RootGroup {
            groups: self.groups.clone(),
            apps: self.apps.clone(),
        };
        // What is newer is taken back, the newest first.
        let newer = changes.iter().rev().take_while(|(it, _)| **it > version);
        for (_, change) in newer {
            change
                .apps
                .iter()
                .for_each(|(id, it)| set_or_remove(&mut root_group.apps, id, &it.from));
            change
                .groups
                .iter()
                .for_each(|(id, it)| set_or_remove(&mut root_group.groups, id, &it.from));
        }
        Some(root_group)
    }
}

/// Makes an entry what it is to be.
pub(crate) fn set_or_remove<T>(
    map: &mut OrdMap<PathId, Arc<T>>,
    id: &PathId,
    value: &Option<Arc<T>>,
) {
    match value {
        Some(value) => drop(map.insert(id.clone(), value.clone())),
        None => drop(map.remove(id)),
    }
}

/// What readers see: what is stored, and the launch queue of this leadership.
#[derive(Clone, Debug, Default)]
pub struct SchedulerView {
    /// What is stored.
    pub state: State,
    /// What waits for offers or for the end of a pause.
    pub queue: OrdMap<PathId, Arc<LaunchQueueEntry>>,
    /// The last offer to each role of each agent, while something waits: by role, and the agent's id.
    pub offers: OrdMap<(String, String), Arc<ReceivedOffer>>,
    /// What else decides whether an offer is of use. Its time is that of the reader.
    pub match_context: MatchContext,
    /// Roles of apps that the masters do not take, and why.
    pub rejected_roles: RejectedRoles,
    /// Why nothing at all is launched.
    pub launch_blocker: Option<&'static str>,
    /// By name. Their values are for tasks alone, and in no answer.
    pub secrets: OrdMap<String, SecretValue>,
    /// As the masters named it.
    pub framework_id: Option<String>,
}

/// Instances of an app that are to be launched.
#[derive(Clone, Debug, PartialEq)]
pub struct LaunchQueueEntry {
    /// What they will run.
    pub app: Arc<App>,
    /// What one of them needs of an agent.
    pub requirements: Arc<ResourceRequirements>,
    /// How many.
    pub count: u32,
    /// Since when.
    pub since: Timestamp,
    /// Until when failures keep them from being launched, or have kept them.
    pub delayed_until: Option<Timestamp>,
    /// Why they cannot be launched whatever is offered: a secret that is not there.
    pub launch_blocker: Option<String>,
    /// What became of offers since the app is configured as it is.
    pub offers: OfferStatistics,
}

/// What became of offers, for one app that waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OfferStatistics {
    /// So many were looked at.
    pub processed: u32,
    /// So many of them were of no use.
    pub unused: u32,
    /// When the last one was used.
    pub last_used_at: Option<Timestamp>,
    /// When the last one was of no use.
    pub last_unused_at: Option<Timestamp>,
    /// Why they were of no use, in the order of [`Reason::ALL`].
    pub mismatches: [u32; MismatchReason::ALL.len()],
}

/// An offer, and when it came.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedOffer {
    /// As it came, a `mesos.v1.Offer`: ready for use it would take twenty times as much.
    pub offer: Bytes,
    /// When.
    pub received_at: Timestamp,
}
