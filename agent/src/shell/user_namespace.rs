//! Decides whether a task's native image runs in a user namespace, and with which IDs.

use tepui_agent_machine::model::wire::TaskInfo;
use tepui_service::auth::teams::Directory;

/// The task's environment variable that overrides the default. Unlike a label, every kind of work has
/// variables, and a change of one replaces a service's instances.
const VARIABLE: &str = "TEPUI_USER_NAMESPACE";

fn setting(task: &TaskInfo) -> Option<&str> {
    let environment = task.command.as_ref()?.environment.as_ref()?;
    let mut variables = environment.variables.iter();
    let variable = variables.rfind(|variable| variable.name == VARIABLE)?;
    Some(variable.value())
}

/// Returns whether the task itself asks for a user namespace.
pub(super) fn is_requested(task: &TaskInfo) -> bool {
    setting(task) == Some("true")
}

/// Returns the first ID of the namespace of a task in `team`, or `None` if it runs without one.
/// `is_default` decides for a task that does not set the variable.
///
/// # Errors
/// The variable is invalid, or the task has no team with IDs.
pub(super) fn first_id(
    task: &TaskInfo,
    team: Option<&str>,
    directory: Option<&Directory>,
    is_default: bool,
) -> Result<Option<u32>, String> {
    let is_wanted = match setting(task) {
        None => is_default,
        Some("true") => true,
        Some("false") => false,
        Some(_) => return Err(format!("{VARIABLE}: expected true or false")),
    };
    if !is_wanted {
        return Ok(None);
    }
    let team = team.ok_or_else(|| {
        format!("{VARIABLE}: only a team has IDs for a user namespace; remove the variable")
    })?;
    let directory = directory.filter(|directory| directory.teams.contains_key(team));
    let directory = directory.ok_or_else(|| {
        format!("this agent knows no team '{team}', whose IDs the user namespace needs")
    })?;
    let range = directory.id_range(team).ok_or_else(|| {
        format!("no IDs are left for team '{team}'; remove another team, or set {VARIABLE}=false")
    })?;
    Ok(Some(*range.start()))
}
