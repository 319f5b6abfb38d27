//! The changes that clients make to the directory: who may make each, and what it does.

use super::{
    Component, Denial, Directory, Grants,
    Level::{self, Operator},
    Need, Provider, Team, Token,
    directory::{edit_where, remove_where},
    events::format_lifetime,
    secrets,
    sso::{GROUP_PREFIX, GROUP_SEPARATOR, PERSON_PREFIX},
    unix_id,
};
use crate::hosts::HostChange;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The team's Unix user then has at most 32 characters, the limit of `useradd`.
const MAX_TEAM_CHARS: usize = 21;
const MAX_NAME_BYTES: usize = 253;
const MIN_PASSWORD_CHARS: usize = 12;
const MAX_PASSWORD_BYTES: usize = 1024;
const MAX_TOKEN_SECONDS: u64 = 3650 * 86_400;
/// Keeps one user from filling the directory.
const MAX_TOKENS_PER_OWNER: usize = 200;
/// Keeps a team's operator from filling it.
const MAX_MEMBERS_PER_TEAM: usize = 1000;

/// A change to the directory, as the API takes it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Turns teams on.
    Enable {
        /// Grants to add in the same step, by principal.
        #[serde(default)]
        grants: BTreeMap<String, Grants>,
        /// Goes ahead although running workloads are affected.
        #[serde(default)]
        force: bool,
    },
    /// Turns teams off, and keeps the directory.
    Disable {},
    /// Creates a team.
    CreateTeam(TeamChange),
    /// Changes what a team may use.
    UpdateTeam(TeamChange),
    /// Removes a team with its grants and tokens. Repeated once it owns nothing, it frees the name.
    RemoveTeam {
        /// The team.
        name: String,
        /// Set by the I/O shell.
        #[serde(skip)]
        owns_nothing: bool,
    },
    /// Sets a user's password, and creates the user if necessary.
    SetPassword {
        /// The user.
        name: String,
        /// The password, until [`Change::seal`] replaces it with its hash.
        password: String,
    },
    /// Removes a user with its grants and tokens.
    RemoveUser {
        /// The user.
        name: String,
        /// Also removes the [tokens that stem from it](Directory::created_tokens).
        #[serde(default)]
        revoke_created: bool,
    },
    /// Sets a principal's level in a team, or else for the cluster.
    SetLevel {
        /// The principal, or `group:NAME` for a group of the provider.
        name: String,
        /// The team.
        team: Option<String>,
        /// `None` revokes the level.
        level: Option<Level>,
    },
    /// Sets the Unix account that a person's submitted scripts run as.
    SetUnixAccount {
        /// A user, or `sso:NAME`.
        name: String,
        /// `None` removes it.
        account: Option<String>,
    },
    /// Lets a principal act as a component, or no longer.
    SetComponent {
        /// The principal.
        name: String,
        /// The component.
        component: Component,
        /// Whether it is granted or revoked.
        granted: bool,
    },
    /// Creates a token.
    CreateToken {
        /// `TEAM/NAME` or `USER/NAME`.
        name: String,
        /// What it may do.
        scope: Grants,
        /// How long it works.
        seconds: u64,
        /// Set by [`Change::seal`].
        #[serde(skip)]
        hash: String,
    },
    /// Removes a token.
    RevokeToken {
        /// The token's name.
        name: String,
        /// Also removes the [tokens that stem from it](Directory::created_tokens).
        #[serde(default)]
        revoke_created: bool,
    },
    /// Sets the provider of single sign-on, and ends all of its sessions. The I/O shell adds its keys.
    SetProvider(Box<Provider>),
    /// Turns single sign-on off, and keeps the groups' grants.
    RemoveProvider {},
    /// Replaces the provider's keys. No client can send this.
    #[serde(skip)]
    SetProviderKeys {
        /// [`Provider::since`] of the settings with which they were fetched.
        since: u64,
        /// The keys.
        keys: serde_json::Value,
    },
    /// Changes the hosts. Clients send these to routes of their own.
    #[serde(skip)]
    Hosts(Box<HostChange>),
}

/// The settings of a [`Team`]. Those that are `None` keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TeamChange {
    /// The team.
    pub name: String,
    /// See [`Team::hosts`].
    pub hosts: Option<BTreeSet<String>>,
    users: Option<BTreeSet<String>>,
    networks: Option<BTreeSet<String>>,
    volumes: Option<BTreeSet<String>>,
    directories: Option<BTreeSet<String>>,
    root: Option<bool>,
    /// Goes ahead although running workloads are affected.
    pub force: bool,
    /// Lets a new team have what a removed team of its name has left.
    pub inherit: bool,
}

impl TeamChange {
    /// Lists the given settings. The lists come last, since an audit line may be cut short.
    fn describe(&self, verb: &str) -> String {
        let TeamChange {
            name,
            hosts,
            users,
            networks,
            volumes,
            directories,
            root,
            force: _,
            inherit,
        } = self;
        let mut settings = Vec::from_iter(root.map(|root| format!("root={root}")));
        settings.extend(inherit.then(|| "inherit=true".to_owned()));
        for (field, names) in [
            ("directories", directories),
            ("users", users),
            ("networks", networks),
            ("volumes", volumes),
            ("hosts", hosts),
        ] {
            if let Some(names) = names {
                let names = Vec::from_iter(names.iter().map(String::as_str));
                settings.push(format!("{field}={}", names.join(",")));
            }
        }
        if settings.is_empty() {
            format!("{verb} team '{name}'")
        } else {
            format!("{verb} team '{name}' ({})", settings.join(" "))
        }
    }
}

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The caller may not make it.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// A field is invalid, or names something that does not exist.
    #[error("{0}")]
    Invalid(String),
}

fn check(condition: bool, message: impl FnOnce() -> String) -> Result<(), ChangeError> {
    if condition {
        Ok(())
    } else {
        Err(ChangeError::Invalid(message()))
    }
}

/// Checks that a name is made of ASCII letters, digits and `others`.
fn check_word(field: &str, name: &str, others: &str) -> Result<(), ChangeError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || others.contains(it);
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(is_allowed);
    check(is_valid, || {
        format!("{field}: expected 1 to {MAX_NAME_BYTES} letters, digits and any of {others:?}")
    })
}

impl Change {
    /// Replaces a password with its hash, or draws a token and returns its text. This must precede
    /// [`Directory::apply`], and can take 0.2 s.
    ///
    /// # Errors
    /// The password is too short or too long.
    pub fn seal(&mut self, random: &[u8; 32]) -> Result<Option<String>, ChangeError> {
        match self {
            Change::SetPassword { password, .. } => {
                let is_valid = password.chars().count() >= MIN_PASSWORD_CHARS
                    && password.len() <= MAX_PASSWORD_BYTES;
                check(is_valid, || {
                    format!(
                        "password: expected at least {MIN_PASSWORD_CHARS} characters, and at most \
                         {MAX_PASSWORD_BYTES} bytes"
                    )
                })?;
                *password = secrets::hash_password(password, random);
                Ok(None)
            }
            Change::CreateToken { name, hash, .. } => {
                let text = secrets::new_token(name, random);
                *hash = secrets::digest(&[&text]);
                Ok(Some(text))
            }
            _ => Ok(None),
        }
    }

    /// Describes the change for the audit log and for denials, without any secret.
    pub fn describe(&self) -> String {
        let created = |is_revoked: &bool| {
            if *is_revoked {
                " and the tokens that it has created"
            } else {
                ""
            }
        };
        match self {
            Change::Enable { grants, .. } => {
                let grants = grants
                    .iter()
                    .map(|(name, held)| format!("; '{name}' gets {held}"));
                format!("turning teams on{}", String::from_iter(grants))
            }
            Change::Disable {} => "turning teams off".to_owned(),
            Change::CreateTeam(team) => team.describe("creating"),
            Change::UpdateTeam(team) => team.describe("changing"),
            Change::RemoveTeam { name, .. } => format!("removing team '{name}'"),
            Change::SetPassword { name, .. } => format!("setting the password of '{name}'"),
            Change::RemoveUser {
                name,
                revoke_created,
            } => format!("removing user '{name}'{}", created(revoke_created)),
            Change::SetLevel { name, team, level } => {
                let level = level.map_or_else(|| "none".to_owned(), |it| it.to_string());
                let place = team.as_deref().unwrap_or("the cluster");
                format!("setting the level of '{name}' in {place} to {level}")
            }
            Change::SetUnixAccount { name, account } => {
                let account = account.as_deref().unwrap_or("none");
                format!("setting the Unix account of '{name}' to {account}")
            }
            Change::SetComponent {
                name,
                component,
                granted,
            } => {
                if *granted {
                    format!("granting {component} to '{name}'")
                } else {
                    format!("revoking {component} from '{name}'")
                }
            }
            Change::CreateToken {
                name,
                scope,
                seconds,
                ..
            } => format!(
                "creating token '{name}' ({scope}) for {}",
                format_lifetime(*seconds)
            ),
            Change::RevokeToken {
                name,
                revoke_created,
            } => format!("revoking token '{name}'{}", created(revoke_created)),
            Change::SetProvider(provider) => format!(
                "setting the sign-in provider to {provider:?} (client_id={} audience={} \
                 groups_claim={} clients={})",
                provider.client_id,
                provider.audience(),
                provider.groups_claim,
                provider.clients.as_deref().unwrap_or_default().join(",")
            ),
            Change::RemoveProvider {} => "turning single sign-on off".to_owned(),
            Change::SetProviderKeys { .. } => "storing the sign-in provider's keys".to_owned(),
            Change::Hosts(it) => it.describe(),
        }
    }
}

impl Directory {
    /// Checks that `caller` may make a change while teams are on.
    ///
    /// # Errors
    /// Names the missing level.
    pub fn authorize(&self, caller: Option<&str>, change: &Change) -> Result<(), Denial> {
        // A token cannot pass for its user, or it could outlast its own expiry and scope.
        let is_self = |name: &str| caller == Some(name) && !self.tokens.contains_key(name);
        let mut components: &[Component] = &[];
        let need = match change {
            Change::SetProviderKeys { .. } => return Ok(()),
            Change::Hosts(it) => match **it {
                // A joining host has a token, and the leader ends a rotation by itself.
                HostChange::Join { .. } | HostChange::FinishRotation { .. } => return Ok(()),
                HostChange::InviteNode { .. } | HostChange::RemoveNode { .. } => {
                    components = &[Component::Autoscaler];
                    Need::Cluster(Operator)
                }
                _ => Need::Cluster(Operator),
            },
            // An account of a credentials file must not outlast its line there.
            Change::SetPassword { name, .. }
                if is_self(name) && self.secret_hash(name).is_some() =>
            {
                Need::Anywhere(Level::Viewer)
            }
            // A new account of such a name would block a token of another team.
            Change::SetLevel { name, .. }
                if name.contains('/')
                    && !name.starts_with(GROUP_PREFIX)
                    && !self.users.contains_key(name) =>
            {
                Need::Cluster(Operator)
            }
            Change::SetLevel { team, .. } => Need::on(team.as_deref(), Operator),
            Change::RevokeToken {
                name,
                revoke_created: true,
            } => {
                // Having created a token does not permit revoking it, so each one is authorized.
                let created = self.created_tokens(change, 0);
                for name in [name].into_iter().chain(&created.names) {
                    let alone = Change::RevokeToken {
                        name: name.clone(),
                        revoke_created: false,
                    };
                    self.authorize(caller, &alone)?;
                }
                if created.join_tokens.is_empty() {
                    return Ok(());
                }
                Need::Cluster(Operator)
            }
            // As `tepui logout` does.
            Change::RevokeToken { name, .. } if caller == Some(name) => return Ok(()),
            Change::CreateToken { name, .. } | Change::RevokeToken { name, .. } => {
                match name.rsplit_once('/').map_or("", |it| it.0) {
                    owner if self.teams.contains_key(owner) => Need::Team(owner, Operator),
                    owner if is_self(owner) => Need::Anywhere(Level::Viewer),
                    _ => Need::Cluster(Operator),
                }
            }
            _ => Need::Cluster(Operator),
        };
        if self.grants(caller).permit(need, components) {
            Ok(())
        } else {
            Err(Denial::new(caller, change.describe(), need))
        }
    }

    /// Returns the directory after a [sealed](Change::seal) change that `caller` makes at `now`.
    /// `random` must be secret, and differ from the bytes that sealed it.
    ///
    /// # Errors
    /// Names the field that is invalid.
    pub fn apply(
        &self,
        caller: &str,
        change: Change,
        now: u64,
        random: &[u8; 32],
    ) -> Result<Directory, ChangeError> {
        let mut next = self.clone();
        // A disk that has the old CA also has the key of the sessions.
        let is_rotation =
            matches!(&change, Change::Hosts(it) if it.generation() > self.hosts.generation());
        // Otherwise each joining host would send a copy to every agent.
        if is_rotation || !matches!(change, Change::Hosts(_)) {
            next.version += 1;
        }
        if is_rotation || next.session_key.is_empty() {
            next.session_key = secrets::encode(random);
            next.derive_session_key();
        }
        if let Change::CreateToken { name, .. } = &change {
            next.make_room_for_token(name, now);
        }
        if let Change::RemoveUser {
            revoke_created: true,
            ..
        }
        | Change::RevokeToken {
            revoke_created: true,
            ..
        } = &change
        {
            next.revoke_created(&self.created_tokens(&change, now));
        }
        next.change(caller, change, now)?;
        // An account with tokens stays, so that no team takes its name and with it their scopes.
        let tokens = &next.tokens;
        remove_where(&mut next.users, |name, account| {
            let mut below = tokens.range(format!("{name}/")..format!("{name}0"));
            account.password.is_none()
                && account.grants.is_empty()
                && account.unix_account.is_none()
                && !below.any(|(token, _)| is_token_of(token, name))
        });
        // A group is of no use while the provider is down.
        let mut users = next
            .users
            .iter()
            .filter(|it| !it.0.starts_with(GROUP_PREFIX));
        let has_operator =
            !next.operators.is_empty() || users.any(|it| it.1.grants.cluster == Some(Operator));
        check(!next.enforced || has_operator, || {
            "the cluster would have no operator: make another user one first".to_owned()
        })?;
        Ok(next)
    }

    fn change(&mut self, caller: &str, change: Change, now: u64) -> Result<(), ChangeError> {
        match change {
            Change::Enable { grants, .. } => {
                for (name, grants) in grants {
                    grants.teams.keys().try_for_each(|it| self.check_team(it))?;
                    self.account(name)?.grants.add(&grants);
                }
                self.enforced = true;
            }
            Change::Disable {} => {
                check(self.hosts.is_unused(), || {
                    "teams stay on in a cluster that `tepui init` has started, because they limit \
                     what its hosts may do"
                        .to_owned()
                })?;
                self.enforced = false;
            }
            Change::Hosts(change) => {
                check(self.enforced, || {
                    "hosts need teams: run `tepui auth enable`".to_owned()
                })?;
                let changed = Arc::make_mut(&mut self.hosts).change(caller, *change, now);
                changed.map_err(ChangeError::Invalid)?;
            }
            Change::CreateTeam(change) => {
                self.check_new_team(&change.name)?;
                self.removed_teams.remove(&change.name);
                self.set_team(change)?;
            }
            Change::UpdateTeam(change) => {
                self.check_team(&change.name)?;
                self.set_team(change)?;
            }
            Change::RemoveTeam { name, owns_nothing } if self.removed_teams.contains(&name) => {
                if owns_nothing {
                    self.removed_teams.remove(&name);
                }
            }
            Change::RemoveTeam { name, .. } => {
                self.check_team(&name)?;
                self.teams.remove(&name);
                // Even if it owns nothing now: a scheduler may still accept its definitions.
                self.removed_teams.insert(name.clone());
                self.remove_tokens_of(&name);
                let names_team = |grants: &Grants| grants.teams.contains_key(&name);
                edit_where(
                    &mut self.tokens,
                    |token| names_team(&token.scope),
                    |token| {
                        token.scope.teams.remove(&name);
                    },
                );
                edit_where(
                    &mut self.users,
                    |account| names_team(&account.grants),
                    |account| {
                        account.grants.teams.remove(&name);
                    },
                );
            }
            Change::SetPassword { name, password } => self.account(name)?.password = Some(password),
            Change::RemoveUser { name, .. } => {
                check(self.users.remove(&name).is_some(), || {
                    format!("name: there is no user '{name}'; see `tepui user list`")
                })?;
                self.remove_tokens_of(&name);
            }
            Change::SetLevel { name, team, level } => {
                team.iter().try_for_each(|it| self.check_team(it))?;
                if let Some(team) = team.as_ref().filter(|_| level.is_some()) {
                    let others = self.users.iter().filter(|it| *it.0 != name);
                    let members = others.filter(|it| it.1.grants.teams.contains_key(team));
                    check(members.count() < MAX_MEMBERS_PER_TEAM, || {
                        format!("team: it has {MAX_MEMBERS_PER_TEAM} members; grant to groups")
                    })?;
                }
                let grants = if name.starts_with(GROUP_PREFIX) {
                    &mut self.group(name)?.grants
                } else {
                    &mut self.account(name)?.grants
                };
                match (team, level) {
                    (Some(team), Some(level)) => drop(grants.teams.insert(team, level)),
                    (Some(team), None) => drop(grants.teams.remove(&team)),
                    (None, level) => grants.cluster = level,
                }
            }
            Change::SetUnixAccount { name, account } => {
                if let Some(account) = &account {
                    self.check_unix_account(account)
                        .map_err(ChangeError::Invalid)?;
                }
                let person = match name.strip_prefix(PERSON_PREFIX) {
                    Some(person) => {
                        let is_valid = (1..=MAX_NAME_BYTES).contains(&person.len())
                            && !person.contains(char::is_control)
                            && self.person_of(&name) == name;
                        check(is_valid, || {
                            format!("name: expected {PERSON_PREFIX}NAME, without groups")
                        })?;
                        self.users.entry(name).or_default()
                    }
                    None => self.account(name)?,
                };
                person.unix_account = account;
            }
            Change::SetComponent {
                name,
                component,
                granted,
            } => {
                let components = &mut self.account(name)?.grants.components;
                components.retain(|it| *it != component);
                components.extend(granted.then_some(component));
            }
            Change::CreateToken {
                name,
                scope,
                seconds,
                hash,
            } => {
                check((1..=MAX_TOKEN_SECONDS).contains(&seconds), || {
                    "seconds: a token expires after one second to ten years".to_owned()
                })?;
                self.check_new_token(&name, &scope)?;
                // A token that made another must not extend its own life that way.
                let limit = self.tokens.get(caller).map_or(u64::MAX, |it| it.expires);
                let token = Token {
                    hash,
                    scope,
                    expires: (now + seconds).min(limit),
                    created: Some(now),
                    created_by: caller.to_owned(),
                };
                self.tokens.insert(name, token);
            }
            Change::RevokeToken { name, .. } => check(self.remove_token(&name), || {
                format!("name: there is no token '{name}'; see `tepui token list`")
            })?,
            Change::SetProvider(it) => self.set_provider(*it).map_err(ChangeError::Invalid)?,
            Change::RemoveProvider {} => self.provider = None,
            Change::SetProviderKeys { since, keys } => {
                if let Some(it) = self.provider.as_mut().filter(|it| it.since == since) {
                    it.set_keys(keys).map_err(ChangeError::Invalid)?;
                }
            }
        }
        Ok(())
    }

    /// Returns a user's account, which is created if necessary.
    fn account(&mut self, name: String) -> Result<&mut super::Account, ChangeError> {
        let is_external = name.starts_with(PERSON_PREFIX) || name.starts_with(GROUP_PREFIX);
        check(!is_external, || {
            format!(
                "name: the provider's people get levels through `{GROUP_PREFIX}NAME`, and have no \
                 password, component or token here; a program can use a team's token"
            )
        })?;
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
            && !name.contains(|it: char| it == ':' || it.is_control());
        check(is_valid, || {
            format!("name: expected 1 to {MAX_NAME_BYTES} bytes without a colon")
        })?;
        check(!self.teams.contains_key(&name), || {
            format!("name: '{name}' is a team; choose another name")
        })?;
        check(!self.tokens.contains_key(&name), || {
            format!("name: '{name}' is a token, whose scope is fixed; create another")
        })?;
        Ok(self.users.entry(name).or_default())
    }

    /// Returns the account of one of the provider's groups, which is created if necessary.
    fn group(&mut self, name: String) -> Result<&mut super::Account, ChangeError> {
        let group = &name[GROUP_PREFIX.len()..];
        let is_valid = (1..=MAX_NAME_BYTES).contains(&group.len())
            && group.trim() == group
            && !group.contains(|it: char| it == GROUP_SEPARATOR || it.is_control());
        check(is_valid, || {
            format!(
                "name: expected a group of 1 to {MAX_NAME_BYTES} bytes, without '{GROUP_SEPARATOR}' \
                 or outer spaces"
            )
        })?;
        Ok(self.users.entry(name).or_default())
    }

    fn check_team(&self, name: &str) -> Result<(), ChangeError> {
        check(self.teams.contains_key(name), || {
            format!("there is no team '{name}'; see `tepui team list`")
        })
    }

    fn check_new_team(&self, name: &str) -> Result<(), ChangeError> {
        let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
        let is_valid = name.len() <= MAX_TEAM_CHARS
            && name.starts_with(|it: char| it.is_ascii_lowercase())
            && !name.ends_with('-')
            && name.chars().all(is_allowed);
        check(is_valid, || {
            format!(
                "name: expected up to {MAX_TEAM_CHARS} lowercase letters, digits and inner hyphens, \
                 starting with a letter"
            )
        })?;
        check(!self.teams.contains_key(name), || {
            format!("name: team '{name}' exists; change it with `tepui team update`")
        })?;
        let is_user = self.users.contains_key(name) || self.operators.contains(name);
        check(!is_user, || {
            format!("name: '{name}' is a user; choose another name")
        })?;
        let id = unix_id(name);
        check(self.teams.keys().all(|it| unix_id(it) != id), || {
            format!("name: '{name}' would get another team's Unix user ID; choose another name")
        })
    }

    fn set_team(&mut self, change: TeamChange) -> Result<(), ChangeError> {
        let lowercase = |it: BTreeSet<String>| it.iter().map(|it| it.to_lowercase()).collect();
        let hosts: Option<BTreeSet<String>> = change.hosts.map(lowercase);
        for host in hosts.iter().flatten() {
            check_word("hosts", host.strip_prefix("*.").unwrap_or(host), ".-_")?;
        }
        for user in change.users.iter().flatten() {
            check_word("users", user, ".-_@")?;
            check(!crate::users::is_root(user), || {
                "users: allow root with the setting `root`".to_owned()
            })?;
            check(!self.is_personal_account(user), || {
                format!(
                    "users: '{user}' is a person's account; first remove it with `tepui user account`"
                )
            })?;
        }
        for (field, names) in [("networks", &change.networks), ("volumes", &change.volumes)] {
            let mut names = names.iter().flatten();
            names.try_for_each(|it| check_word(field, it, ".-_/:#=+@"))?;
        }
        for directory in change.directories.iter().flatten() {
            Team::check_directory(directory).map_err(ChangeError::Invalid)?;
        }
        let team = self.teams.entry(change.name).or_default();
        for (held, given) in [
            (&mut team.hosts, hosts),
            (&mut team.users, change.users),
            (&mut team.networks, change.networks),
            (&mut team.volumes, change.volumes),
            (&mut team.directories, change.directories),
        ] {
            if let Some(given) = given {
                *held = given;
            }
        }
        team.root = change.root.unwrap_or(team.root);
        Ok(())
    }

    /// An expired token stays until its name or its place is needed, since the clock may be wrong.
    fn make_room_for_token(&mut self, name: &str, now: u64) {
        let owner = name.rsplit_once('/').map_or("", |(owner, _)| owner);
        let owned = self.tokens.range(format!("{owner}/")..format!("{owner}0"));
        let is_full = owned.clone().count() >= MAX_TOKENS_PER_OWNER;
        let expired =
            owned.filter(|(own, token)| token.expires <= now && (is_full || *own == name));
        let replaced = expired.min_by_key(|(own, token)| (*own != name, token.expires));
        if let Some(replaced) = replaced.map(|(own, _)| own.clone()) {
            self.remove_token(&replaced);
        }
    }

    fn check_new_token(&mut self, name: &str, scope: &Grants) -> Result<(), ChangeError> {
        let (owner, own_name) = name.rsplit_once('/').unwrap_or(("", name));
        check_word("name", own_name, ".-_")?;
        let is_taken = self.tokens.contains_key(name)
            || self.users.contains_key(name)
            || self.operators.contains(name);
        check(!is_taken, || {
            format!("name: '{name}' exists; revoke it first, or choose another name")
        })?;
        let owned = self.tokens.range(format!("{owner}/")..format!("{owner}0"));
        check(owned.count() < MAX_TOKENS_PER_OWNER, || {
            format!("name: '{owner}' has {MAX_TOKENS_PER_OWNER} tokens; revoke one first")
        })?;
        check(!scope.is_empty(), || "scope: it grants nothing".to_owned())?;
        scope.teams.keys().try_for_each(|it| self.check_team(it))?;
        if self.teams.contains_key(owner) {
            return check(Grants::of(Some(owner), Operator).cover(scope), || {
                format!("scope: a token of team '{owner}' can only have a level in that team")
            });
        }
        let held = self.grants(Some(owner)).into_owned();
        check(held.cover(scope), || {
            format!("scope: '{owner}' is no team, and as a user has only {held}")
        })?;
        self.account(owner.to_owned()).map(drop)
    }

    fn remove_tokens_of(&mut self, owner: &str) {
        remove_where(&mut self.tokens, |name, _| is_token_of(name, owner));
    }
}

pub(super) fn is_token_of(name: &str, owner: &str) -> bool {
    name.rsplit_once('/').is_some_and(|(own, _)| own == owner)
}
