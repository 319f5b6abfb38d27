//! `--team_firewall`: keeps the host's rules in step with the teams and the networks.

use super::{NetworkCopy, REPAIR_INTERVAL};
use std::{collections::BTreeMap, iter::once, sync::Arc};
use tepui_containerizer::users;
use tepui_network::{Table, teams::ConfinedTeam};
use tepui_service::{
    auth::{
        acls::Authorizer,
        teams::{Directory, unix_user},
    },
    reload::Reloadable,
};
use tokio::time::{MissedTickBehavior, interval};

/// The last ID that was found for each user. Tasks keep running while a directory service is down.
type UserIds = BTreeMap<String, u32>;

impl NetworkCopy {
    /// Confines the teams' tasks on the host's network, until it is aborted. Unless `is_on`, it only
    /// removes the rules of an earlier run.
    pub(crate) async fn run_team_firewall(
        self: Arc<Self>,
        is_on: bool,
        mut authorizer: Reloadable<Authorizer>,
    ) {
        let (mut user_ids, mut repairs) = (UserIds::new(), interval(REPAIR_INTERVAL));
        repairs.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (current, table) = (authorizer.current(), self.networks.table());
            let teams = match current.teams().filter(|_| is_on && table.has_networks()) {
                Some(directory) => confined_teams(directory, &table, &mut user_ids).await,
                None => Vec::new(),
            };
            self.networks.confine_teams(&teams).await;
            tokio::select! {
                _ = authorizer.changed() => {}
                () = self.firewall_changed.notified() => {}
                _ = repairs.tick() => self.networks.check_team_firewall().await,
            }
        }
    }
}

/// Returns the teams that are not allowed root.
async fn confined_teams(
    directory: &Directory,
    table: &Table,
    known: &mut UserIds,
) -> Vec<ConfinedTeam> {
    let mut confined = Vec::new();
    let teams = directory.teams.iter().filter(|(_, team)| !team.root);
    for (name, team) in teams.collect::<Vec<_>>() {
        let mut user_ids = Vec::from_iter(directory.id_range(name));
        for user in once(unix_user(name)).chain(team.users.clone()) {
            user_ids.extend(user_id(user, known).await.map(|id| id..=id));
        }
        let networks = table.with_orphans().flat_map(|part| &part.networks);
        let networks = networks.filter(|(network, _)| team.allows_network(name, network));
        confined.push(ConfinedTeam {
            user_ids,
            networks: networks.map(|(_, network)| network.id).collect(),
        });
    }
    confined
}

/// Returns a user's ID on this host. Root, which the agent itself is, is never confined.
async fn user_id(user: String, known: &mut UserIds) -> Option<u32> {
    if let Ok(Some(found)) = users::find_async(&user).await {
        known.insert(user.clone(), found.uid);
    }
    let id = known.get(&user).copied().or_else(|| user.parse().ok());
    id.filter(|id| *id != 0)
}
