//! Teams, and the users, tokens and grants that give access to them.
//!
//! The [`Directory`] is part of the replicated state, and agents and schedulers hold copies of it.
//! While it is enforced, [`Grants::permit`] makes every decision in place of the ACLs, and
//! [`Team::check_task`] confines the teams' tasks.
//!
//! A name tells which team an object belongs to. The team `shop` has the roles `shop` and `shop/…`,
//! the services and secrets `shop/…`, and the jobs, networks and volumes `shop.…`.

mod access;
mod agent_copy;
mod change;
mod confinement;
mod created_tokens;
mod directory;
mod events;
mod grants;
mod host_names;
mod id_ranges;
#[cfg(test)]
mod leaving_tests;
mod records;
#[cfg(test)]
mod records_tests;
mod rules;
pub mod secrets;
mod sso;
#[cfg(test)]
mod sso_tests;
#[cfg(test)]
mod tests;
mod unix_accounts;

pub use access::Access;
pub use agent_copy::AgentCopy;
pub use change::{Change, ChangeError, TeamChange};
pub use confinement::Team;
pub use created_tokens::CreatedTokens;
pub use directory::{Account, Directory, Recipient, Token};
pub use events::AccessEvent;
pub use grants::{Component, Denial, Grants, Level, Need};
pub use id_ranges::{ALL_ID_RANGES, IDS_PER_TEAM};
pub(crate) use records::OnDifference;
pub(crate) use rules::{is_open_to_teams, need_for, need_for_own_tasks};
pub use sso::{GROUP_PREFIX, PERSON_PREFIX, Provider, SESSION_SECONDS};
pub use unix_accounts::PERSON_LABEL;

/// Starts the name of each team's Unix user.
const USER_PREFIX: &str = "tepui-team-";
/// The IDs of the teams' Unix users are in a range that neither `useradd` nor systemd assigns.
const FIRST_UID: u32 = 0x7000_0000;
const UID_COUNT: u64 = 0x0800_0000;

/// Returns the Unix user that a team's tasks run as by default.
pub fn unix_user(team: &str) -> String {
    format!("{USER_PREFIX}{team}")
}

/// Returns the team whose Unix user this is.
pub fn team_of_unix_user(user: &str) -> Option<&str> {
    user.strip_prefix(USER_PREFIX).filter(|it| !it.is_empty())
}

/// Returns the user and group ID of a team's Unix user on hosts that have no such account. Files
/// keep it, so it must never change.
pub fn unix_id(team: &str) -> u32 {
    let digest = secrets::sha256(&[team]);
    let number = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
    FIRST_UID + (u64::from(number) % UID_COUNT) as u32
}
