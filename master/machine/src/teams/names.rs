//! Keeps a team's own framework out of the names of others: their zones in DNS, and their services
//! and jobs in lists and usage.

use tepui_auth::teams::{Component, Directory, Level, Need};
use tepui_model::executor::ExecutorInfo;
use tepui_model::framework::FrameworkInfo;
use tepui_model::operation::OperationKind;
use tepui_model::role::Role;
use tepui_model::task::TaskInfo;
use tepui_workload::owner::Owner;
use tepui_workload::services::id::parse_instance_id;
use tepui_workload::zones::{SHARED_LABELS, Zone};

use crate::machine::Machine;

/// The label of a reservation by which its volumes are listed as a service's.
const INSTANCE_LABEL: &str = "instance_id";

/// Returns whether a framework acts for the whole cluster, and so may use any name.
fn is_trusted(directory: &Directory, framework: &FrameworkInfo) -> bool {
    let grants = directory.grants(framework.principal.as_ref().map(|name| name.as_str()));
    grants.components.contains(&Component::Scheduler)
        || grants.permit(Need::Cluster(Level::Operator), &[])
}

/// Checks that none of `owners` has a name of another team than that of `role`.
fn check_owners<'a>(
    directory: &Directory,
    framework: &FrameworkInfo,
    role: &Role,
    mut owners: impl Iterator<Item = Owner<'a>>,
) -> Result<(), String> {
    let team = directory.team_of_role(role.as_str());
    let Some(team) = team.filter(|_| !is_trusted(directory, framework)) else {
        return Ok(());
    };
    owners.try_for_each(|owner| {
        let name = owner.name();
        let holder = match owner {
            Owner::Job(_) => directory.team_of_job(&name),
            _ => directory.team_of_path(&name),
        };
        match holder.filter(|holder| *holder != team) {
            Some(holder) => Err(format!(
                "team '{team}' may not use an ID, name or label that stands for a service or job \
                 of team '{holder}'; choose another"
            )),
            None => Ok(()),
        }
    })
}

/// Checks that neither a task nor its executor would be listed as another team's work.
pub(super) fn check_task_names(
    directory: &Directory,
    framework: &FrameworkInfo,
    role: &Role,
    task: &TaskInfo,
    executor: Option<&ExecutorInfo>,
) -> Result<(), String> {
    let executor = task.executor.as_ref().or(executor);
    let of_executor = executor
        .and_then(|executor| Owner::of_executor(executor.executor_id.as_str(), &executor.payload));
    let of_task = Owner::of_task(task.task_id.as_str(), &task.name, &task.payload);
    // The endpoint table lists a task by its name, whatever its owner.
    let owners = [of_task, Owner::Named(&task.name)];
    let owners = owners.into_iter().chain(of_executor);
    check_owners(directory, framework, role, owners)
}

impl Machine {
    /// Checks that no volume on a framework's new reservation would be listed as another team's.
    pub(crate) fn check_reservation_names(
        &self,
        framework: Option<(&FrameworkInfo, &Role)>,
        operation: &OperationKind,
    ) -> Result<(), String> {
        let (Some(directory), Some((framework, role)), OperationKind::Reserve { resources, .. }) =
            (self.config.authorizer.teams(), framework, operation)
        else {
            return Ok(());
        };
        let labels = resources
            .iter()
            .filter_map(|resource| resource.reservations.last()?.labels.as_ref())
            .flat_map(|labels| labels.iter());
        let owners = labels
            .filter(|(key, _)| *key == INSTANCE_LABEL)
            .filter_map(|(_, instance)| parse_instance_id(instance?))
            .map(|(prefix, _)| Owner::Service(prefix));
        check_owners(directory, framework, role, owners)
    }

    /// Returns a framework of `team` under a name whose zone in DNS is the team's alone: its own, or
    /// else `NAME.TEAM`. A refusal would let one team keep another's framework from running, and many
    /// programs have a fixed name. `known` is the framework's stored info.
    ///
    /// # Errors
    /// The team's own zone is one that all frameworks share.
    pub(super) fn with_own_zone(
        &self,
        directory: &Directory,
        team: &str,
        info: FrameworkInfo,
        known: Option<&FrameworkInfo>,
    ) -> Result<FrameworkInfo, String> {
        let (zone, renamed) = (Zone::of(&info.name), format!("{}.{team}", info.name));
        let tops = zone.top_labels();
        let is_shared = tops.iter().any(|top| SHARED_LABELS.contains(top));
        let has_had = |name: &str| known.is_some_and(|known| known.name == name);
        let is_free = || {
            let is_of_other_team = |top: &&str| *top != team && directory.teams.contains_key(*top);
            tops == [team; 2]
                || !(tops.iter().any(is_of_other_team)
                    || self.is_zone_taken(directory, team, &info, &zone))
        };
        if !is_shared && !has_had(&renamed) && (has_had(&info.name) || is_free()) {
            return Ok(info);
        }
        if SHARED_LABELS.contains(&team) {
            let reason = "framework_info.name: its zone in DNS is taken; choose another name";
            return Err(reason.to_owned());
        }
        let mut wire = info.to_wire();
        wire.name = renamed;
        Ok(FrameworkInfo::from_wire(wire, None))
    }

    /// Returns whether a framework from outside of `team` has names in the zone of `info`.
    fn is_zone_taken(
        &self,
        directory: &Directory,
        team: &str,
        info: &FrameworkInfo,
        zone: &Zone,
    ) -> bool {
        let is_own = |role: &Role| directory.team_of_role(role.as_str()) == Some(team);
        self.framework_infos.iter().any(|(id, other)| {
            let is_in_team = !other.roles.is_empty() && other.roles.iter().all(is_own);
            !is_in_team && info.id.as_ref() != Some(id) && Zone::of(&other.name).overlaps(zone)
        })
    }
}
