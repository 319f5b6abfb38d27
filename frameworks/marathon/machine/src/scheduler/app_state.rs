//! What is wanted of one app right now, and what this leadership knows of its instances.

use super::{reservations, launch_backoff::Pause, instance_index::Roster};
use crate::{
    App, DeploymentId, Instance, Settings, Version,
    deployment::ActionKind,
    instance::{Condition, Goal},
    state::Statistics,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{Timestamp, constraint::Spread, offer_matching::Demand};
use tepui_model::time::Instant;

/// What is to become of the instances of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    /// So many run, of whatever configuration.
    Keep(u32),
    /// So many run, and all are of the app's configuration in the end.
    Replace(u32),
    /// None is left.
    Stop,
}

/// A deployment's action that is under way.
#[derive(Debug)]
pub(super) struct Errand {
    /// Of which deployment.
    pub deployment: DeploymentId,
    /// What is to be reached.
    pub kind: ActionKind,
    /// Instances that were made for it, or did not run at some time since it began, and whether each
    /// works.
    awaited: BTreeMap<u128, bool>,
    /// How many of them do not.
    missing: usize,
    /// Whether offers were looked at since it began.
    pub has_seen_offers: bool,
    /// Agents whose instance has given way to a new one, where each is to have one.
    pub emptied: BTreeSet<String>,
}

impl Errand {
    /// Nothing was made for it.
    pub fn new(deployment: DeploymentId, kind: ActionKind) -> Errand {
        Errand {
            deployment,
            kind,
            awaited: BTreeMap::new(),
            missing: 0,
            has_seen_offers: false,
            emptied: BTreeSet::new(),
        }
    }

    /// Waits for an instance, too.
    pub fn wait_for(&mut self, uuid: u128) {
        self.missing += usize::from(self.awaited.insert(uuid, false) != Some(false));
    }

    /// Whether an instance works; `None`: nobody waits for it any more.
    fn see(&mut self, uuid: u128, is_up: Option<bool>) {
        let before = match is_up {
            None => self.awaited.remove(&uuid),
            Some(is_up) => {
                let known = self.awaited.get_mut(&uuid);
                known.map(|it| std::mem::replace(it, is_up))
            }
        };
        match (before, is_up) {
            (Some(false), Some(true) | None) => self.missing -= 1,
            (Some(true), Some(false)) => self.missing += 1,
            _ => {}
        }
    }
}

/// An app, as it is worked on.
#[derive(Debug)]
pub(super) struct Desk {
    /// What its instances are started with; `None`: none is started any more.
    pub app: Option<Arc<App>>,
    /// What is to become of them.
    pub duty: Duty,
    /// Whose turn it is to change it.
    pub errand: Option<Errand>,
    /// Deployments that touch it, those that wait included, in the order in which they were accepted.
    pub deployments: BTreeSet<(Version, DeploymentId)>,
    /// Its instances, counted.
    pub roster: Roster,
    /// Where those of the app's configuration are.
    pub spread: Spread,
    /// Agents with an instance, where each is to have one, and how many they have.
    pub homes: BTreeMap<String, u32>,
    /// What an instance needs of an agent.
    pub demand: Option<Arc<Demand>>,
    /// After failures.
    pub pause: Option<Pause>,
    /// Since when somebody waits for an offer.
    pub waits_since: Option<Timestamp>,
    /// What became of offers since it is configured as it is.
    pub offers: Statistics,
    /// How often an instance began to wait, or something changed for one that waits.
    pub arrivals: u64,
    /// For which role offers are asked for, and for whom that was said last.
    pub craving: Option<(String, u64)>,
    /// Why none can be launched, whatever is offered.
    pub obstacle: Option<String>,
    /// Versions whose health checks were told of.
    pub checked: BTreeSet<Version>,
}

impl Desk {
    /// Without instances.
    pub fn new(app: Option<Arc<App>>, duty: Duty, settings: &Settings) -> Desk {
        let mut desk = Desk {
            app: None,
            duty,
            errand: None,
            deployments: BTreeSet::new(),
            roster: Roster::new(None),
            spread: Spread::default(),
            homes: BTreeMap::new(),
            demand: None,
            pause: None,
            waits_since: None,
            offers: Statistics::default(),
            arrivals: 0,
            craving: None,
            obstacle: None,
            checked: BTreeSet::new(),
        };
        desk.set(app, duty, settings, std::iter::empty());
        desk
    }

    /// Something else is wanted from now on; the instances are counted anew.
    pub fn set<'a>(
        &mut self,
        app: Option<Arc<App>>,
        duty: Duty,
        settings: &Settings,
        instances: impl Iterator<Item = &'a Instance>,
    ) {
        let configured =
            |app: &Option<Arc<App>>| app.as_ref().map(|it| it.version_info.configured_at);
        if configured(&app) != configured(&self.app) {
            self.pause = None;
            self.offers = Statistics::default();
        }
        // Definitions are checked: their constraints can be used.
        let constraints = app.as_ref().map(|it| Spread::new(&it.constraints));
        self.spread = constraints.and_then(Result::ok).unwrap_or_default();
        self.demand = app
            .as_ref()
            .map(|it| Arc::new(reservations::demand(it, settings)));
        self.roster = Roster::new(app.as_deref());
        self.homes.clear();
        self.obstacle = None;
        self.app = app;
        self.duty = duty;
        instances.for_each(|it| self.add(it));
    }

    /// An instance is as it is now.
    pub fn add(&mut self, instance: &Instance) {
        self.roster.add(instance);
        self.arrivals += u64::from(instance.is_waiting());
        if instance.is_spread_with(self.app.as_deref())
            && let Some(place) = &instance.place
        {
            self.spread.add(&place.agent);
        }
        if let Some(home) = self.home(instance) {
            *self.homes.entry(home.to_owned()).or_default() += 1;
        }
        if let Some(errand) = &mut self.errand {
            let uuid = instance.id.uuid;
            match instance.is_starting() {
                true => errand.wait_for(uuid),
                false => {
                    // Others work in the place of one that was lost for long.
                    let is_replaced = instance.condition == Condition::UnreachableInactive;
                    let stays = instance.goal == Goal::Running && !is_replaced;
                    errand.see(uuid, stays.then(|| instance.is_up()));
                }
            }
        }
    }

    /// An instance is not any more what it was when it was added.
    pub fn remove(&mut self, instance: &Instance) {
        self.roster.remove(instance);
        if instance.is_spread_with(self.app.as_deref())
            && let Some(place) = &instance.place
        {
            self.spread.remove(&place.agent);
        }
        if let Some(home) = self.home(instance)
            && let Some(count) = self.homes.get_mut(home)
        {
            *count -= 1;
            if *count == 0 {
                self.homes.remove(home);
            }
        }
    }

    /// The agent of an instance, where each agent is to have one.
    fn home<'a>(&self, instance: &'a Instance) -> Option<&'a str> {
        let is_daemon = self.app.as_ref().is_some_and(|it| it.daemon);
        let place = instance.place.as_ref().filter(|_| is_daemon);
        place.map(|it| it.agent_id.as_str())
    }

    /// How many agents have had an instance that gave way.
    pub fn emptied(&self) -> usize {
        self.errand.as_ref().map_or(0, |it| it.emptied.len())
    }

    /// Agents that are to have an instance again and have none yet.
    pub fn empty_homes(&self) -> u32 {
        let emptied = self.errand.iter().flat_map(|it| &it.emptied);
        let empty = emptied.filter(|it| !self.homes.contains_key(*it));
        u32::try_from(empty.count()).unwrap_or(u32::MAX)
    }

    /// An instance is gone for good.
    pub fn forget(&mut self, instance: &Instance) {
        self.remove(instance);
        if let Some(errand) = &mut self.errand {
            errand.see(instance.id.uuid, None);
        }
    }

    /// Whether it is to have one instance on every agent.
    pub fn is_daemon(&self) -> bool {
        self.wanted() > 0 && self.app.as_ref().is_some_and(|it| it.daemon)
    }

    /// Whether an instance could be launched now, if there was an offer.
    pub fn can_launch(&self, now: Instant) -> bool {
        let is_pausing = self.pause.is_some_and(|it| it.until > now);
        self.app.is_some() && !is_pausing && self.obstacle.is_none()
    }

    /// How many are to run.
    pub fn wanted(&self) -> u32 {
        match self.duty {
            Duty::Keep(count) | Duty::Replace(count) => count,
            Duty::Stop => 0,
        }
    }

    /// Whether what the errand is for is reached.
    pub fn is_done(&self) -> bool {
        let Some(errand) = &self.errand else {
            return false;
        };
        let wanted = self.wanted();
        match errand.kind {
            ActionKind::Start => true,
            ActionKind::Stop => self.roster.is_empty(),
            ActionKind::Restart => {
                let census = self.roster.census();
                match self.is_daemon() {
                    true => self.empty_homes() == 0 && census.is_done(census.new),
                    false => census.is_done(wanted),
                }
            }
            ActionKind::Scale => {
                // How many agents there are for a daemon is known when they were offered.
                let is_level = match self.is_daemon() {
                    true => errand.has_seen_offers,
                    false => self.roster.staying() == wanted,
                };
                is_level && self.roster.leaving() == 0 && errand.missing == 0
            }
        }
    }

    /// Whether nobody has any business with it.
    pub fn is_idle(&self) -> bool {
        self.app.is_none() && self.deployments.is_empty() && self.roster.is_empty()
    }
}

impl Instance {
    /// Whether it is to run and does not yet, or not any more: a task of it is still to come.
    fn is_starting(&self) -> bool {
        let runs = self.condition == Condition::Running && !self.is_ending;
        self.goal == Goal::Running && !runs && !self.condition.is_lost()
    }

    /// Whether it counts for the constraints of an app: those of the same configuration do that run, or will
    /// run where their volumes are.
    pub(crate) fn is_spread_with(&self, app: Option<&App>) -> bool {
        let renewed_at = app.map(|it| it.version_info.renewed_at);
        let is_there = self.condition.has_task() && !self.condition.is_lost();
        renewed_at == Some(self.app.version_info.renewed_at)
            && (is_there || self.reservation.is_some())
    }
}
