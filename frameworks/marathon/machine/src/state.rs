//! The scheduler's stored state, and the view of a leader term that readers get.
//!
//! Maps are persistent (they share nodes) and values are behind `Arc`, so a clone is cheap and
//! unaffected by later changes.

use crate::{
    App, Deployment, DeploymentId, PathId, Settings, Version,
    autoscale::AutoscaleState,
    command::SecretValue,
    instance::{Instance, InstanceId, TaskFailure},
    moves::{EndedMoves, MoveProgress},
    orphan::Orphan,
    release::Release,
    update::ServicePorts,
};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};
use tepui_framework_machine::{
    Timestamp,
    offer_demand::RejectedRoles,
    offer_matching::{MatchContext, MismatchReason, ResourceRequirements},
};

/// The stored state of the scheduler.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Groups by path, including the root. This map and `apps` are flat: the members of a group are
    /// found by path prefix.
    pub groups: OrdMap<PathId, Arc<Group>>,
    /// Current app definitions by path.
    pub apps: OrdMap<PathId, Arc<App>>,
    /// Service ports of all apps. Rebuilt from the apps on recovery and updated with each change.
    pub ports: ServicePorts,
    /// How many instances all apps ask for. Counted on recovery and updated with each change.
    pub instance_count: u64,
    /// Version of the root group: the time of the last change to any app or group.
    pub version: Version,
    /// Instances by app and UUID.
    pub instances: OrdMap<PathId, OrdMap<u128, Arc<Instance>>>,
    /// Deployments in progress.
    pub deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    /// Last task failure of each app.
    pub failures: OrdMap<PathId, Arc<TaskFailure>>,
    /// Earlier versions of apps, and the changes made by each version of the root group.
    pub history: VersionHistory,
    /// What the deployments of these apps wait for. Derived from the rest, and not stored.
    pub releases: OrdMap<PathId, Arc<Release>>,
}

/// A group's own settings, without its apps and subgroups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Apps and groups that must be running before this group's apps start.
    pub dependencies: Vec<PathId>,
    /// Whether the group's name is the role of all its apps. Only set on top-level groups.
    pub enforce_role: Option<bool>,
}

/// Version history of apps and of the root group.
#[derive(Clone, Debug, Default)]
pub struct VersionHistory {
    /// Definitions by app and version, including current versions and deleted apps.
    pub apps: OrdMap<PathId, OrdMap<Version, Arc<App>>>,
    /// The changes made by each version of the root group.
    pub changes: OrdMap<Version, Arc<RootGroupChanges>>,
}

/// The changes made by one version of the root group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RootGroupChanges {
    /// Apps that were created, updated or deleted.
    pub apps: BTreeMap<PathId, ValueChange<App>>,
    /// Groups that were created, updated or deleted.
    pub groups: BTreeMap<PathId, ValueChange<Group>>,
}

impl RootGroupChanges {
    /// Returns whether `id` is a pod that was created, updated or deleted.
    pub fn is_pod(&self, id: &PathId) -> bool {
        let change = self.apps.get(id);
        let definition = change.and_then(|it| it.to.as_ref().or(it.from.as_ref()));
        definition.is_some_and(|it| it.is_pod())
    }
}

/// A value before and after a change.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueChange<T> {
    /// The old value, or `None` if the change created it.
    pub from: Option<Arc<T>>,
    /// The new value, or `None` if the change deleted it.
    pub to: Option<Arc<T>>,
}

/// All groups and app definitions at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RootGroup {
    /// See [`State::groups`].
    pub groups: OrdMap<PathId, Arc<Group>>,
    /// See [`State::apps`].
    pub apps: OrdMap<PathId, Arc<App>>,
}

impl RootGroup {
    /// Returns the apps in a group and all its subgroups, ordered by path.
    pub fn apps_within(&self, group: &PathId) -> impl Iterator<Item = &Arc<App>> {
        // The prefix includes the slash, because `/shop-x` sorts between `/shop` and `/shop/web`.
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

/// Returns how many instances the apps ask for.
pub(crate) fn count_instances<'a>(apps: impl Iterator<Item = &'a Arc<App>>) -> u64 {
    apps.map(|it| u64::from(it.instances)).sum()
}

impl State {
    /// Returns what [`State::instance_count`] is once the changes have been made.
    pub fn instance_count_after(&self, changes: &RootGroupChanges) -> u64 {
        let new = changes.apps.values().flat_map(|it| &it.to);
        let old = changes.apps.keys().filter_map(|it| self.apps.get(it));
        (self.instance_count + count_instances(new)).saturating_sub(count_instances(old))
    }

    /// Returns the root group as of `version`, or `None` if that version is not in the history.
    pub fn root_group_at(&self, version: Version) -> Option<RootGroup> {
        let changes = &self.history.changes;
        if version != self.version && !changes.contains_key(&version) {
            return None;
        }
        let mut root_group = RootGroup {
            groups: self.groups.clone(),
            apps: self.apps.clone(),
        };
        // Undo the later changes, newest first.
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

/// Sets a map entry to `value`, or removes it if `value` is `None`.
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

/// The snapshot that readers get: the stored state and the launch queue of this leader term.
#[derive(Clone, Debug, Default)]
pub struct SchedulerView {
    /// The stored state.
    pub state: State,
    /// The launch queue: apps with instances that wait for an offer or for their backoff to expire.
    pub queue: OrdMap<PathId, Arc<LaunchQueueEntry>>,
    /// The latest offer per role and agent ID. Only kept while the launch queue is not empty.
    pub offers: OrdMap<(String, String), Arc<ReceivedOffer>>,
    /// The other inputs of offer matching. Readers replace its time with their own.
    pub match_context: MatchContext,
    /// App roles that the master rejects, with the reasons.
    pub rejected_roles: RejectedRoles,
    /// The reason why no task can be launched, if any.
    pub launch_blocker: Option<&'static str>,
    /// The apps that wait because room is kept for the replacements of others.
    pub denied_kept_room: OrdSet<PathId>,
    /// Secrets by name. Their values are passed only to tasks and never appear in a response.
    pub secrets: OrdMap<String, SecretValue>,
    /// The framework ID. It is known before the scheduler has subscribed.
    pub framework_id: Option<String>,
    /// The scheduler's settings.
    pub settings: Arc<Settings>,
    /// The last evaluation and recent decisions of each app with `autoscale`.
    pub autoscaling: OrdMap<PathId, Arc<AutoscaleState>>,
    /// The number of autoscaling decisions in this leader term.
    pub autoscale_decisions: u64,
    /// The tasks and volumes without a record that are kept until an operator decides.
    pub orphans: OrdMap<InstanceId, Arc<Orphan>>,
    /// The move that each service has in progress.
    pub moves: OrdMap<PathId, MoveProgress>,
    /// The moves that have ended in this leader term.
    pub ended_moves: EndedMoves,
    /// The bytes of the stored records.
    pub storage: tepui_framework_machine::shares::Tally,
}

/// A launch queue entry: the instances of one app that wait to be launched.
#[derive(Clone, Debug, PartialEq)]
pub struct LaunchQueueEntry {
    /// The definition that the instances will run.
    pub app: Arc<App>,
    /// The resources that one instance needs.
    pub requirements: Arc<ResourceRequirements>,
    /// Number of waiting instances.
    pub count: u32,
    /// When the app started waiting.
    pub since: Timestamp,
    /// End of the launch backoff. May be in the past.
    pub delayed_until: Option<Timestamp>,
    /// The reason why no offer can launch the instances, such as a missing secret.
    pub launch_blocker: Option<String>,
    /// The first volume that a waiting instance cannot reach.
    pub missing_volume: Option<MissingVolume>,
    /// Offer statistics since the app's last configuration change.
    pub offers: OfferStatistics,
}

/// A volume on an agent that takes no tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingVolume {
    /// The index of its instance, in a stateful service.
    pub index: Option<u16>,
    /// The name of the agent's host.
    pub host: String,
    /// What the master says of the agent, such as "is drained".
    pub reason: String,
    /// Whether the agent is no longer part of the cluster.
    pub is_host_removed: bool,
    /// How many instances of the service wait for such a volume, including this one.
    pub waiting_instances: usize,
}

impl std::fmt::Display for MissingVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.index {
            Some(index) => write!(f, "the volume of index {index}")?,
            None => f.write_str("its volume")?,
        }
        write!(f, " is on {}, which {}", self.host, self.reason)
    }
}

/// Offer matching statistics of one app in the launch queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OfferStatistics {
    /// Number of offers examined.
    pub processed: u32,
    /// Number of offers that did not match.
    pub unused: u32,
    /// When an offer last matched.
    pub last_used_at: Option<Timestamp>,
    /// When an offer last failed to match.
    pub last_unused_at: Option<Timestamp>,
    /// Number of mismatches per reason, in the order of [`MismatchReason::ALL`].
    pub mismatches: [u32; MismatchReason::ALL.len()],
}

/// An offer and the time it was received.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedOffer {
    /// The encoded `mesos.v1.Offer`. Parsed for matching, it would take twenty times the memory.
    pub offer: Bytes,
    /// When the offer was received.
    pub received_at: Timestamp,
}
