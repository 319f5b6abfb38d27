//! The stored teams, users and tokens.

use super::{Grants, Level, Provider, Team, secrets};
use crate::hosts::Hosts;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeSet, fmt, sync::Arc};

/// The teams, users and tokens of a cluster. A clone shares what neither side changes. Its JSON is a
/// stored format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    /// Counts the changes that copies have.
    pub version: u64,
    /// Whether teams are on. Until then, nothing else here has any effect.
    pub enforced: bool,
    /// The teams by name.
    pub teams: OrdMap<String, Team>,
    /// The names of removed teams, whose objects may still exist. Masters store any only from cluster
    /// version 5, and agents get none.
    #[serde(skip_serializing_if = "OrdSet::is_empty")]
    pub removed_teams: OrdSet<String>,
    /// The principals that have a password here or grants, and the provider's groups that have grants.
    pub users: OrdMap<String, Account>,
    /// The tokens by name, which is `OWNER/NAME`. The owner is a team or a user.
    pub tokens: OrdMap<String, Token>,
    /// The masters' `--operators`, who are always operators of the cluster. They are not stored.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub operators: BTreeSet<String>,
    /// Is part of the key of each session cookie, so that the hashes alone cannot sign one.
    pub session_key: String,
    /// The provider of single sign-on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<Provider>,
    /// The hosts that have joined, and the CAs. Only masters have them.
    #[serde(skip_serializing_if = "Hosts::is_unused")]
    pub hosts: Arc<Hosts>,
}

/// A principal that is not a token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// The hash of its password. An account of a credentials file or a certificate needs none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// What it may do.
    pub grants: Grants,
    /// The Unix account that the person's submitted scripts run as.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unix_account: Option<String>,
}

/// A secret that authenticates as a principal of its own.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    /// The hash of the token's text.
    pub hash: String,
    /// What it may do. A user's token can never do more than that user.
    pub scope: Grants,
    /// When it stops working, in seconds since the epoch.
    pub expires: u64,
    /// When it was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The principal that created it.
    pub created_by: String,
}

/// A process that gets a copy of the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recipient {
    /// Checks passwords, and has sessions of its own.
    Scheduler,
    /// Runs everybody's tasks, so it gets nothing from which a password could be guessed.
    Agent,
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory")
            .field("version", &self.version)
            .field("enforced", &self.enforced)
            .finish_non_exhaustive()
    }
}

impl Directory {
    /// Returns a directory that admits only `--operators`. It stands in for one that cannot be read.
    pub fn locked() -> Directory {
        Directory {
            enforced: true,
            ..Directory::default()
        }
    }

    /// Reads the masters' variable, if there is one.
    pub fn from_stored(json: Option<&[u8]>, operators: BTreeSet<String>) -> Directory {
        let parse = |it| serde_json::from_slice(it).unwrap_or_else(|_| Directory::locked());
        Directory {
            operators,
            ..json.map_or_else(Directory::default, parse)
        }
    }

    /// Returns the JSON that [`Directory::from_stored`] reads.
    pub fn to_stored(&self) -> Vec<u8> {
        let stored = Directory {
            operators: BTreeSet::new(),
            ..self.clone()
        };
        // Plain data with string keys always serializes.
        serde_json::to_vec(&stored).unwrap_or_default()
    }

    /// Returns the JSON of as much as `recipient` needs.
    pub fn copy_for(&self, recipient: Recipient) -> String {
        serde_json::to_string(&self.reduced_for(recipient)).unwrap_or_default()
    }

    pub(super) fn reduced_for(&self, recipient: Recipient) -> Directory {
        let mut copy = if self.enforced {
            self.clone()
        } else {
            Directory {
                version: self.version,
                ..Directory::default()
            }
        };
        copy.hosts = Arc::default();
        copy.session_key = match recipient {
            Recipient::Scheduler if self.enforced => {
                secrets::digest(&[&self.session_key, "schedulers"])
            }
            _ => String::new(),
        };
        if let Some(provider) = &mut copy.provider {
            (provider.client_secret, provider.ca) = (None, None);
        }
        if recipient == Recipient::Agent {
            copy.removed_teams.clear();
            let has_password = |account: &Account| account.password.is_some();
            edit_where(&mut copy.users, has_password, |account| {
                account.password = None
            });
        }
        copy
    }

    /// Returns what a principal may do.
    pub fn grants(&self, principal: Option<&str>) -> Cow<'_, Grants> {
        let Some(name) = principal else {
            return Cow::default();
        };
        if let Some(grants) = self.grants_of_person(name) {
            return Cow::Owned(grants);
        }
        if let Some(component) = self.hosts.component_of(name) {
            return Cow::Owned(Grants {
                components: [component].into(),
                ..Grants::default()
            });
        }
        let token = self.tokens.get(name);
        let Some((token, (owner, _))) = token.zip(name.rsplit_once('/')) else {
            return self.grants_of_user(name);
        };
        if self.teams.contains_key(owner) {
            Cow::Borrowed(&token.scope)
        } else {
            Cow::Owned(self.grants_of_user(owner).limited_to(&token.scope))
        }
    }

    fn grants_of_user(&self, name: &str) -> Cow<'_, Grants> {
        let account = self.users.get(name);
        let mut grants = account.map_or_else(Cow::default, |it| Cow::Borrowed(&it.grants));
        if self.operators.contains(name) {
            grants.to_mut().cluster = Some(Level::Operator);
        }
        grants
    }

    /// Returns the hash of a principal's token or password.
    pub fn secret_hash(&self, principal: &str) -> Option<&str> {
        match self.tokens.get(principal) {
            Some(token) => Some(&token.hash),
            None => self.users.get(principal)?.password.as_deref(),
        }
    }

    /// Returns the team of a role: `shop` for `shop` and `shop/batch`.
    pub fn team_of_role<'a>(&self, role: &'a str) -> Option<&'a str> {
        self.if_team(role.split('/').next()?)
    }

    /// Returns the team of a service or a secret: `shop` for `/shop/web` and `shop/password`.
    pub fn team_of_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        self.if_team(path.trim_start_matches('/').split_once('/')?.0)
    }

    /// Returns the team of a job: `shop` for `shop.report`.
    pub fn team_of_job<'a>(&self, name: &'a str) -> Option<&'a str> {
        self.if_team(name.split_once('.')?.0)
    }

    fn if_team<'a>(&self, name: &'a str) -> Option<&'a str> {
        self.teams.contains_key(name).then_some(name)
    }
}

/// Edits the values that are selected. The others stay shared with the map's clones.
pub(super) fn edit_where<V: Clone>(
    map: &mut OrdMap<String, V>,
    is_selected: impl Fn(&V) -> bool,
    edit: impl Fn(&mut V),
) {
    for (name, _) in map.clone().iter().filter(|(_, value)| is_selected(value)) {
        map.get_mut(name).into_iter().for_each(&edit);
    }
}

/// Removes the entries that are selected.
pub(super) fn remove_where<V: Clone>(
    map: &mut OrdMap<String, V>,
    is_selected: impl Fn(&str, &V) -> bool,
) {
    for (name, value) in &map.clone() {
        if is_selected(name, value) {
            map.remove(name);
        }
    }
}
