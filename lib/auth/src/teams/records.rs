//! The directory as the records of the replicated state, of which agents get changes too.

use super::{Account, Component, Directory, Grants, Level, Provider, Team, Token};
use imbl::{OrdMap, ordmap::DiffItem};
use std::{collections::BTreeMap, sync::Arc};
use tepui_protocol::log::{
    self, ChangeDirectory, DirectoryRecord, DirectoryTable, directory_record::Kind,
};

/// Takes the name of a record that differs, and its old and new content.
pub(crate) type OnDifference<'a> = dyn FnMut(&str, Option<Kind>, Option<Kind>) + 'a;

impl Directory {
    /// Returns the change that turns the records of `before` into those of this directory. The time
    /// depends on the size of the change if one has been derived from the other.
    pub fn change_since(&self, before: &Directory) -> ChangeDirectory {
        let mut change = ChangeDirectory::default();
        self.compare(before, &mut |name, old, new| {
            add_difference(&mut change, name, old, new)
        });
        change
    }

    pub(super) fn compare(&self, before: &Directory, report: &mut OnDifference<'_>) {
        let provider = |directory: &Directory| directory.provider.as_ref().map(provider_record);
        let (old, new) = (before.access_record(), self.access_record());
        if old != new {
            report("", old, new);
        }
        if before.provider != self.provider {
            report("", provider(before), provider(self));
        }
        compare_maps(&before.teams, &self.teams, team_record, report);
        if before.removed_teams != self.removed_teams {
            for name in before
                .removed_teams
                .clone()
                .symmetric_difference(self.removed_teams.clone())
            {
                let record = |directory: &Directory| {
                    let is_removed = directory.removed_teams.contains(&name);
                    is_removed.then_some(Kind::RemovedTeam(log::RemovedTeam {}))
                };
                report(&name, record(before), record(self));
            }
        }
        compare_maps(&before.users, &self.users, user_record, report);
        compare_maps(&before.tokens, &self.tokens, token_record, report);
        if !Arc::ptr_eq(&before.hosts, &self.hosts) {
            self.hosts.compare(&before.hosts, report);
        }
    }

    fn access_record(&self) -> Option<Kind> {
        let access = log::Access {
            version: self.version,
            enforced: self.enforced,
            session_key: self.session_key.clone(),
        };
        (access != log::Access::default()).then_some(Kind::Access(access))
    }

    /// Applies a change of records, and ignores those of networks.
    pub fn apply_change(&mut self, change: &ChangeDirectory) {
        for key in &change.removed {
            self.remove_record(key.table(), &key.name);
        }
        for DirectoryRecord { name, kind } in change.put.iter().cloned() {
            if let Some(kind) = kind {
                self.put_record(name, kind);
            }
        }
    }

    fn remove_record(&mut self, table: DirectoryTable, name: &str) {
        match table {
            DirectoryTable::Access => self.set_access(log::Access::default()),
            DirectoryTable::Provider => self.provider = None,
            DirectoryTable::Team => drop(self.teams.remove(name)),
            DirectoryTable::RemovedTeam => drop(self.removed_teams.remove(name)),
            DirectoryTable::User => drop(self.users.remove(name)),
            DirectoryTable::Token => drop(self.tokens.remove(name)),
            DirectoryTable::HostSettings | DirectoryTable::Host | DirectoryTable::JoinToken => {
                Arc::make_mut(&mut self.hosts).remove_record(table, name);
            }
            DirectoryTable::Unspecified
            | DirectoryTable::NetworkSettings
            | DirectoryTable::Network
            | DirectoryTable::NetworkHost => {}
        }
    }

    fn put_record(&mut self, name: String, kind: Kind) {
        match kind {
            Kind::Access(access) => self.set_access(access),
            Kind::Provider(provider) => self.provider = Some(read_provider(*provider)),
            Kind::Team(team) => drop(self.teams.insert(name, read_team(team))),
            Kind::RemovedTeam(_) => drop(self.removed_teams.insert(name)),
            Kind::User(user) => drop(self.users.insert(name, read_user(user))),
            Kind::Token(token) => drop(self.tokens.insert(name, read_token(token))),
            Kind::HostSettings(_) | Kind::Host(_) | Kind::JoinToken(_) => {
                Arc::make_mut(&mut self.hosts).put_record(name, kind);
            }
            Kind::NetworkSettings(_) | Kind::Network(_) | Kind::NetworkHost(_) => {}
        }
    }

    fn set_access(&mut self, access: log::Access) {
        self.version = access.version;
        self.enforced = access.enforced;
        self.session_key = access.session_key;
    }
}

pub(super) fn add_difference(
    change: &mut ChangeDirectory,
    name: &str,
    old: Option<Kind>,
    new: Option<Kind>,
) {
    match (old, new) {
        (_, Some(new)) => change.put.push(DirectoryRecord::new(name, new)),
        (Some(old), None) => change.remove(old.table(), name),
        (None, None) => {}
    }
}

fn compare_maps<V: PartialEq>(
    before: &OrdMap<String, V>,
    after: &OrdMap<String, V>,
    record: fn(&V) -> Kind,
    report: &mut OnDifference<'_>,
) {
    for difference in before.diff(after) {
        match difference {
            DiffItem::Add(name, new) => report(name, None, Some(record(new))),
            DiffItem::Update {
                old: (name, old),
                new: (_, new),
            } => {
                report(name, Some(record(old)), Some(record(new)));
            }
            DiffItem::Remove(name, old) => report(name, Some(record(old)), None),
        }
    }
}

fn provider_record(provider: &Provider) -> Kind {
    // The masters refuse settings with an unknown field, so none is stored.
    let Provider {
        issuer,
        client_id,
        client_secret,
        audience,
        clients,
        scopes,
        name_claim,
        groups_claim,
        ca,
        keys,
        session_key,
        since,
        unknown: _,
    } = provider.clone();
    Kind::Provider(Box::new(log::Provider {
        issuer,
        client_id,
        client_secret,
        audience,
        clients: clients.map(|ids| log::provider::Clients { ids }),
        scopes,
        name_claim,
        groups_claim,
        ca,
        keys_json: keys.to_string(),
        session_key,
        since,
    }))
}

fn read_provider(record: log::Provider) -> Provider {
    Provider {
        issuer: record.issuer,
        client_id: record.client_id,
        client_secret: record.client_secret,
        audience: record.audience,
        clients: record.clients.map(|clients| clients.ids),
        scopes: record.scopes,
        name_claim: record.name_claim,
        groups_claim: record.groups_claim,
        ca: record.ca,
        // Without keys, no token of the provider is accepted.
        keys: serde_json::from_str(&record.keys_json).unwrap_or_default(),
        session_key: record.session_key,
        since: record.since,
        unknown: BTreeMap::new(),
    }
}

fn team_record(team: &Team) -> Kind {
    let Team {
        hosts,
        users,
        networks,
        volumes,
        root,
        directories,
        first_id,
    } = team.clone();
    Kind::Team(log::Team {
        hosts: hosts.into_iter().collect(),
        users: users.into_iter().collect(),
        networks: networks.into_iter().collect(),
        volumes: volumes.into_iter().collect(),
        root,
        directories: directories.into_iter().collect(),
        first_id,
    })
}

fn read_team(record: log::Team) -> Team {
    Team {
        hosts: record.hosts.into_iter().collect(),
        users: record.users.into_iter().collect(),
        networks: record.networks.into_iter().collect(),
        volumes: record.volumes.into_iter().collect(),
        root: record.root,
        directories: record.directories.into_iter().collect(),
        first_id: record.first_id,
    }
}

fn user_record(account: &Account) -> Kind {
    let Account {
        password,
        grants,
        unix_account,
    } = account;
    Kind::User(log::User {
        password_hash: password.clone(),
        unix_account: unix_account.clone(),
        grants: Some(grants_record(grants)),
    })
}

fn read_user(record: log::User) -> Account {
    Account {
        password: record.password_hash,
        unix_account: record.unix_account,
        grants: record.grants.map(read_grants).unwrap_or_default(),
    }
}

fn token_record(token: &Token) -> Kind {
    let Token {
        hash,
        scope,
        expires,
        created,
        created_by,
    } = token.clone();
    Kind::Token(log::Token {
        hash,
        scope: Some(grants_record(&scope)),
        expires,
        created,
        created_by,
    })
}

fn read_token(record: log::Token) -> Token {
    Token {
        hash: record.hash,
        scope: record.scope.map(read_grants).unwrap_or_default(),
        expires: record.expires,
        created: record.created,
        created_by: record.created_by,
    }
}

fn grants_record(
    Grants {
        cluster,
        teams,
        components,
    }: &Grants,
) -> log::Grants {
    let level = |level: &Level| match level {
        Level::Viewer => log::Level::Viewer as i32,
        Level::Deployer => log::Level::Deployer as i32,
        Level::Operator => log::Level::Operator as i32,
    };
    let component = |component: &Component| match component {
        Component::Agent => log::Component::Agent as i32,
        Component::Scheduler => log::Component::Scheduler as i32,
        Component::Balancer => log::Component::Balancer as i32,
        Component::Dns => log::Component::Dns as i32,
        Component::Autoscaler => log::Component::Autoscaler as i32,
    };
    let teams = teams.iter().map(|(team, held)| (team.clone(), level(held)));
    log::Grants {
        cluster: cluster.as_ref().map_or(log::Level::None as i32, level),
        teams: teams.collect(),
        components: components.iter().map(component).collect(),
    }
}

/// A level or a component of a later release grants nothing.
fn read_grants(record: log::Grants) -> Grants {
    let level = |number: i32| match log::Level::try_from(number).ok()? {
        log::Level::None => None,
        log::Level::Viewer => Some(Level::Viewer),
        log::Level::Deployer => Some(Level::Deployer),
        log::Level::Operator => Some(Level::Operator),
    };
    let components = record.components().filter_map(|component| match component {
        log::Component::Unspecified => None,
        log::Component::Agent => Some(Component::Agent),
        log::Component::Scheduler => Some(Component::Scheduler),
        log::Component::Balancer => Some(Component::Balancer),
        log::Component::Dns => Some(Component::Dns),
        log::Component::Autoscaler => Some(Component::Autoscaler),
    });
    let components = components.collect();
    let teams = record.teams.into_iter();
    Grants {
        cluster: level(record.cluster),
        teams: teams
            .filter_map(|(team, number)| Some((team, level(number)?)))
            .collect(),
        components,
    }
}
