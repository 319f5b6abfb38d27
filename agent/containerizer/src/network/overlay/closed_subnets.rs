//! What the teams' firewall closes to each user, for the requests that the agent sends as root on
//! a task's behalf.

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use std::{net::IpAddr, ops::RangeInclusive, sync::Arc};
use tepui_network::{Table, teams::ConfinedTeam};

/// The subnets of the virtual networks that teams may not join. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClosedSubnets(Arc<Mutex<Vec<OfTeam>>>);

#[derive(Debug)]
struct OfTeam {
    user_ids: Vec<RangeInclusive<u32>>,
    subnets: Vec<Ipv4Net>,
}

impl ClosedSubnets {
    /// Confines these teams, and no others.
    pub fn set(&self, teams: &[ConfinedTeam], table: &Table) {
        let networks = table.with_orphans().flat_map(|part| part.networks.values());
        let of_team = |team: &ConfinedTeam| OfTeam {
            user_ids: team.user_ids.clone(),
            subnets: networks
                .clone()
                .filter(|network| !team.networks.contains(&network.id))
                .map(|network| network.subnet)
                .collect(),
        };
        *self.0.lock() = teams.iter().map(of_team).collect();
    }

    /// Returns whether the user may not reach `address`. A user of several teams reaches what each does.
    pub(crate) fn excludes(&self, uid: u32, address: IpAddr) -> bool {
        let IpAddr::V4(address) = address.to_canonical() else {
            return false;
        };
        let teams = self.0.lock();
        let mut verdicts = teams
            .iter()
            .filter(|team| team.user_ids.iter().any(|ids| ids.contains(&uid)))
            .map(|team| team.subnets.iter().any(|subnet| subnet.contains(&address)))
            .peekable();
        verdicts.peek().is_some() && verdicts.all(|is_closed| is_closed)
    }
}
