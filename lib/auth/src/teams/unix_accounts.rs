//! People's own Unix accounts, as which their submitted scripts run. What runs as such an account is
//! open only to that person and to the cluster's operators.

use super::{Directory, PERSON_PREFIX, Team, sso::GROUP_SEPARATOR, team_of_unix_user};
use std::borrow::Cow;
use tepui_model::wire::TaskInfo;

/// The label with which the job scheduler names the person whose account a task runs as.
pub const PERSON_LABEL: &str = "tepui.person";
/// The limit of `useradd`, doubled for accounts of a directory service.
const MAX_ACCOUNT_BYTES: usize = 64;

impl Directory {
    /// Returns who is behind a principal: the user of a token, or a person of single sign-on without
    /// the groups. A team's token stands for itself.
    pub fn person_of<'a>(&self, principal: &'a str) -> &'a str {
        if principal.starts_with(PERSON_PREFIX) {
            return principal.split(GROUP_SEPARATOR).next().unwrap_or(principal);
        }
        match principal.rsplit_once('/') {
            Some((owner, _))
                if self.tokens.contains_key(principal) && !self.teams.contains_key(owner) =>
            {
                owner
            }
            _ => principal,
        }
    }

    /// Returns the Unix account of the person behind a principal.
    pub fn unix_account(&self, principal: &str) -> Option<&str> {
        let account = self.users.get(self.person_of(principal))?;
        account.unix_account.as_deref()
    }

    /// Returns whether a Unix user is the account of a person.
    pub fn is_personal_account(&self, user: &str) -> bool {
        let mut accounts = self.users.values();
        team_of_unix_user(user).is_none()
            && accounts.any(|account| account.unix_account.as_deref() == Some(user))
    }

    /// Returns the rules for a task that the job scheduler launches in `team`: the team's, which also
    /// allow the account of the person that the task names.
    pub fn rules_for_job<'a>(&self, team: &'a Team, task: &TaskInfo) -> Cow<'a, Team> {
        let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
        let person = labels.find(|label| label.key == PERSON_LABEL);
        let mut rules = Cow::Borrowed(team);
        if let Some(account) = person.and_then(|label| self.unix_account(label.value())) {
            rules.to_mut().users.insert(account.to_owned());
        }
        rules
    }

    /// Checks that a person can be given this account.
    pub(super) fn check_unix_account(&self, account: &str) -> Result<(), String> {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.@".contains(letter);
        let is_name = (1..=MAX_ACCOUNT_BYTES).contains(&account.len())
            && account.chars().all(is_plain)
            && !account.starts_with('-');
        let mut teams = self.teams.iter();
        if !is_name {
            Err(format!(
                "account: expected a Unix user name of at most {MAX_ACCOUNT_BYTES} characters"
            ))
        } else if crate::users::is_root(account) || team_of_unix_user(account).is_some() {
            Err("account: must be neither root nor a team's user; name the person's own".to_owned())
        } else if let Some((team, _)) = teams.find(|(_, team)| team.users.contains(account)) {
            Err(format!(
                "account: all of team '{team}' may run as '{account}'; remove it from the team's \
                 --users first"
            ))
        } else {
            Ok(())
        }
    }
}
