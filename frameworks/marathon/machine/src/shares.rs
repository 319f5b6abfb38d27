//! The pools of the service scheduler that teams share, and what a service takes from each.

use crate::{
    App, CommandRejection, Settings, State,
    state::{RootGroupChanges, SchedulerView},
    teams::with_prefixes,
};
use std::sync::Arc;
use tepui_auth::{
    shares::{Pool, Share, ShareReport},
    teams::{Access, Directory},
};
use tepui_framework_machine::{
    shares::{Tally, reported_teams},
    storage_quota::client_limit,
};

/// The host names that all services together may have the balancers route, as far as teams go.
const MAX_ROUTES: u64 = 20_000;
/// No service takes less storage, which limits their number unless `--max_apps` does.
const MIN_SERVICE_BYTES: u64 = 512;

/// A pool that definitions take from.
struct DefinitionPool {
    pool: Pool,
    capacity: fn(&Settings) -> u64,
    amount: fn(&App, &Settings) -> u64,
}

const POOLS: [DefinitionPool; 4] = [
    DefinitionPool {
        pool: Pool::Services,
        capacity: |settings| match settings.max_apps {
            Some(limit) => limit as u64,
            None => client_limit(settings.state_quota) / MIN_SERVICE_BYTES,
        },
        amount: |_, _| 1,
    },
    DefinitionPool {
        pool: Pool::Instances,
        capacity: |settings| settings.max_instances,
        amount: |app, _| {
            let autoscaled = app.autoscale.as_ref().map_or(0, |range| range.max);
            app.instances.max(autoscaled).into()
        },
    },
    DefinitionPool {
        pool: Pool::ServicePorts,
        capacity: |settings| settings.service_ports.len() as u64,
        amount: |app, settings| {
            let ports = app.service_ports().flat_map(u16::try_from);
            let shared = ports.filter(|port| settings.service_ports.contains(port));
            shared.count() as u64
        },
    },
    DefinitionPool {
        pool: Pool::Routes,
        capacity: |_| MAX_ROUTES,
        amount: |app, _| (app.routes.len() + labelled_hosts(app)) as u64,
    },
];

/// Counts the host names in the labels `HAPROXY_{n}_VHOST`.
fn labelled_hosts(app: &App) -> usize {
    let is_separator = |character: char| character == ',' || character.is_whitespace();
    let labels = app.labels.iter();
    labels
        .filter(|(key, _)| key.starts_with("HAPROXY_") && key.ends_with("_VHOST"))
        .flat_map(|(_, hosts)| hosts.split(is_separator))
        .filter(|host| !host.is_empty())
        .count()
}

impl DefinitionPool {
    fn sum<'a>(&self, apps: impl Iterator<Item = &'a Arc<App>>, settings: &Settings) -> u64 {
        apps.map(|app| (self.amount)(app, settings)).sum()
    }

    /// Returns how much of the pool these apps use now, without instances that autoscaling may add.
    fn taken<'a>(&self, apps: impl Iterator<Item = &'a Arc<App>>, settings: &Settings) -> u64 {
        match self.pool {
            Pool::Instances => apps.map(|app| u64::from(app.instances)).sum(),
            _ => self.sum(apps, settings),
        }
    }

    /// Returns a function that gives a team's share.
    fn shares(
        &self,
        state: &State,
        settings: &Settings,
        directory: &Directory,
    ) -> impl Fn(&str) -> Share {
        let total = self.taken(state.apps.values(), settings);
        move |team| {
            let own = with_prefixes(&state.apps, &[format!("/{team}/")]);
            let others = total - self.taken(own.values(), settings);
            let (capacity, used) = ((self.capacity)(settings), self.sum(own.values(), settings));
            Share::of(self.pool, capacity, used, others, directory.teams.len())
        }
    }
}

/// Keeps the caller's teams within their shares. Those who deploy in all teams are not held to them.
pub(crate) fn check_changes(
    access: &Access,
    state: &State,
    settings: &Settings,
    changes: &RootGroupChanges,
) -> Result<(), CommandRejection> {
    let (Some(directory), Some(teams)) = (access.directory(), access.deployed_teams()) else {
        return Ok(());
    };
    for team in teams {
        let is_own = |app: &&Arc<App>| directory.team_of_path(app.id.as_str()) == Some(team);
        for pool in &POOLS {
            let new = changes.apps.values().flat_map(|change| &change.to);
            let old = changes.apps.keys().filter_map(|id| state.apps.get(id));
            let added = pool.sum(new.filter(is_own), settings);
            let removed = pool.sum(old.filter(is_own), settings);
            if added > removed {
                let share = pool.shares(state, settings, directory)(team);
                let checked = share.check(team, share.used + added - removed);
                checked.map_err(|error| CommandRejection::Forbidden(error.to_string()))?;
            }
        }
    }
    Ok(())
}

/// Returns a team's share of the storage quota.
pub(crate) fn of_storage(
    usage: &Tally,
    settings: &Settings,
    team: &str,
    directory: &Directory,
) -> Share {
    let capacity = client_limit(settings.state_quota);
    usage.share(Pool::ServiceState, capacity, team, directory)
}

/// Returns the shares of the teams that the caller may view. `view` is not filtered.
pub fn report(access: &Access, view: &SchedulerView) -> ShareReport {
    let (mut report, settings) = (ShareReport::default(), &view.settings);
    let Some(directory) = access.directory() else {
        return report;
    };
    let teams = reported_teams(access);
    for pool in &POOLS {
        let share_of = pool.shares(&view.state, settings, directory);
        for team in &teams {
            report.add(team, share_of(team));
        }
    }
    for team in teams {
        report.add(team, of_storage(&view.storage, settings, team, directory));
    }
    report
}
