//! Keeps each team within its share of the host's processes and threads.
//!
//! A team has no cgroup of its own, so its room is divided among its containers anew every few seconds.

use crate::{
    render::{containers::running_containers, executors::group_members},
    shell::{machine_thread::MachineInbox, master_links::MasterLinks},
};
use std::{collections::BTreeMap, time::Duration};
use tepui_agent_machine::output::AgentView;
use tepui_containerizer::Containerizer;
use tepui_protocol::link::ProcessShare;
use tepui_service::{
    auth::{
        shares::{Pool, Share},
        teams::Directory,
    },
    observability::system,
};

pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// While its team has that much room, a container can start this many in one interval, however many
/// others the team has.
const MIN_GROWTH: u64 = 1024;

/// Returns how many more processes each of a team's containers may start until the next interval.
fn growth(share: &Share, containers: usize) -> u64 {
    let even_part = share.room() / containers.max(1) as u64;
    even_part.max(MIN_GROWTH).min(share.room())
}

fn containers_by_team<'a>(
    view: &AgentView,
    directory: &'a Directory,
) -> BTreeMap<&'a str, Vec<String>> {
    let mut by_team = BTreeMap::from_iter(directory.teams.keys().map(|team| (&**team, Vec::new())));
    for container in running_containers(view).chain(group_members(view).cloned()) {
        let mut resources = container.task.resources.iter();
        let allocation = resources.find_map(|resource| resource.allocation_info.as_ref());
        let team = allocation.and_then(|info| directory.team_of_role(info.role()));
        if let Some(containers) = team.and_then(|team| by_team.get_mut(team)) {
            containers.push(container.task.container_id.clone());
        }
    }
    by_team.retain(|_, containers| !containers.is_empty());
    by_team
}

/// Sets the limit of each container of a team, and returns the shares of the teams that have some.
pub(super) async fn enforce(
    inbox: &MachineInbox,
    links: &MasterLinks,
    containerizer: &Containerizer,
) -> Option<Vec<ProcessShare>> {
    let rules = links.directory.rules();
    let directory = rules.teams()?;
    let view = inbox.view().await?;
    let (on_host, capacity) = system::threads()?;
    let mut shares = Vec::new();
    for (team, containers) in containers_by_team(&view, directory) {
        let limits = containers
            .iter()
            .filter_map(|id| containerizer.process_limit(id));
        let limits = Vec::from_iter(limits);
        let used = limits.iter().map(|limit| limit.current).sum();
        let (others, teams) = (on_host.saturating_sub(used), directory.teams.len());
        let share = Share::of(Pool::Processes, capacity, used, others, teams);
        for limit in &limits {
            limit.allow(growth(&share, limits.len()));
        }
        shares.push(ProcessShare {
            team: team.to_owned(),
            used,
            limit: share.limit,
        });
        // Reading a cgroup never yields.
        tokio::task::yield_now().await;
    }
    Some(shares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_divide_their_teams_room() {
        let share = |used| Share::of(Pool::Processes, 32_000, used, 2000, 2);
        assert_eq!(growth(&share(3000), 3), 4000);
        assert_eq!(growth(&share(3000), 100), MIN_GROWTH);
        assert_eq!(growth(&share(14_990), 3), 10);
        assert_eq!(growth(&share(20_000), 3), 0);
    }
}
