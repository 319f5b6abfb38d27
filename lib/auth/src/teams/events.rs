//! Describes the difference between two directories for the event history, without any secret.

use super::{Account, Directory, Grants, Provider, Team, Token};
use imbl::{OrdMap, ordmap::DiffItem};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The fields of a team and of the provider that no client sets.
const DERIVED_FIELDS: [&str; 4] = ["first_id", "keys", "session_key", "since"];
/// The settings whose values are secret or long.
const UNSHOWN_FIELDS: [&str; 2] = ["client_secret", "ca"];

/// One change of access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessEvent {
    /// One of [`AccessEvent::KINDS`].
    pub kind: &'static str,
    /// The team that it concerns, if only one.
    pub team: Option<String>,
    /// What has changed.
    pub text: String,
}

impl AccessEvent {
    /// The event types.
    pub const KINDS: [&str; 9] = [
        "teams_switched",
        "team_created",
        "team_changed",
        "team_removed",
        "grant_changed",
        "password_changed",
        "token_created",
        "token_removed",
        "sso_changed",
    ];
}

#[derive(Default)]
struct Events(Vec<AccessEvent>);

impl Directory {
    /// Returns what has changed since `before`. Both may lack the records that are the same.
    pub fn events_since(&self, before: &Directory) -> Vec<AccessEvent> {
        let mut events = Events::default();
        if self.enforced != before.enforced {
            let state = if self.enforced { "on" } else { "off" };
            events.add("teams_switched", None, format!("teams were turned {state}"));
        }
        for (name, old, new) in differences(&before.teams, &self.teams) {
            events.add_team(name, old, new);
        }
        let nobody = Account::default();
        for (name, old, new) in differences(&before.users, &self.users) {
            events.add_account(name, old.unwrap_or(&nobody), new.unwrap_or(&nobody));
        }
        for (name, old, new) in differences(&before.tokens, &self.tokens) {
            events.add_token(name, old, new);
        }
        events.add_join_tokens(before, self);
        events.add_provider(before.provider.as_ref(), self.provider.as_ref());
        events.0
    }
}

impl Events {
    fn add(&mut self, kind: &'static str, team: Option<&str>, text: String) {
        debug_assert!(AccessEvent::KINDS.contains(&kind));
        let team = team.map(str::to_owned);
        self.0.push(AccessEvent { kind, team, text });
    }

    fn add_team(&mut self, name: &str, old: Option<&Team>, new: Option<&Team>) {
        let team = Some(name);
        let Some(new) = new else {
            return self.add("team_removed", team, format!("team {name} was removed"));
        };
        if old.is_none() {
            self.add("team_created", team, format!("team {name} was created"));
        }
        let old = old.cloned().unwrap_or_default();
        // Each has an event, so that a long list cannot push another setting out of the text.
        for setting in changed_settings(&json!(old), &json!(new)) {
            self.add("team_changed", team, format!("team {name}: {setting}"));
        }
    }

    fn add_account(&mut self, name: &str, old: &Account, new: &Account) {
        if old.password != new.password {
            let verb = new.password.as_ref().map_or("removed", |_| "set");
            let text = format!("the password of {name} was {verb}");
            self.add("password_changed", None, text);
        }
        self.add_grants(name, &old.grants, &new.grants);
    }

    fn add_grants(&mut self, name: &str, old: &Grants, new: &Grants) {
        let teams = BTreeSet::from_iter(old.teams.keys().chain(new.teams.keys()));
        let places = teams.into_iter().map(|team| Some(team.as_str()));
        for team in [None].into_iter().chain(places) {
            let [from, to] = [old, new].map(|grants| {
                let level = team.map_or(grants.cluster, |team| grants.teams.get(team).copied());
                level.map_or_else(|| "none".to_owned(), |level| level.to_string())
            });
            if from != to {
                let place = team.unwrap_or("the cluster");
                let text = format!("the level of {name} in {place} changed from {from} to {to}");
                self.add("grant_changed", team, text);
            }
        }
        for component in old.components.symmetric_difference(&new.components) {
            let text = if new.components.contains(component) {
                format!("{component} was granted to {name}")
            } else {
                format!("{component} was revoked from {name}")
            };
            self.add("grant_changed", None, text);
        }
    }

    fn add_token(&mut self, name: &str, old: Option<&Token>, new: Option<&Token>) {
        let owner = name.rsplit_once('/').map(|(owner, _)| owner);
        let team = |token: &Token| owner.filter(|owner| token.scope.teams.contains_key(*owner));
        match (old, new) {
            (Some(old), Some(new)) if old.hash == new.hash => {
                self.add_grants(name, &old.scope, &new.scope);
            }
            (_, Some(new)) => {
                let seconds = new.expires.saturating_sub(new.created.unwrap_or_default());
                let (scope, lifetime) = (&new.scope, format_lifetime(seconds));
                let text = format!("token {name} ({scope}) was created for {lifetime}");
                self.add("token_created", team(new), text);
            }
            (Some(old), None) => {
                let text = format!("token {name} was removed");
                self.add("token_removed", team(old), text);
            }
            (None, None) => {}
        }
    }

    fn add_join_tokens(&mut self, before: &Directory, after: &Directory) {
        for (kind, verb, with, without) in [
            ("token_created", "created", after, before),
            ("token_removed", "removed", before, after),
        ] {
            for (id, token) in &with.hosts.tokens {
                // The autoscaler has events of its own.
                if token.node.is_none() && !without.hosts.tokens.contains_key(id) {
                    let components = format_value(&json!(token.components));
                    let text = format!("join token {id} ({components}) was {verb}");
                    self.add(kind, None, text);
                }
            }
        }
    }

    fn add_provider(&mut self, old: Option<&Provider>, new: Option<&Provider>) {
        match new {
            Some(new) => {
                for setting in changed_settings(&json!(old), &json!(new)) {
                    self.add("sso_changed", None, format!("single sign-on: {setting}"));
                }
            }
            None if old.is_some() => {
                let text = "single sign-on was turned off".to_owned();
                self.add("sso_changed", None, text);
            }
            None => {}
        }
    }
}

fn differences<'a, V: PartialEq>(
    before: &'a OrdMap<String, V>,
    after: &'a OrdMap<String, V>,
) -> impl Iterator<Item = (&'a String, Option<&'a V>, Option<&'a V>)> {
    before.diff(after).map(|difference| match difference {
        DiffItem::Add(name, new) => (name, None, Some(new)),
        DiffItem::Update { old, new } => (old.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(name, old) => (name, Some(old), None),
    })
}

/// Compares the fields of two objects, so a new setting needs no code here.
fn changed_settings(old: &Value, new: &Value) -> Vec<String> {
    let objects = [old, new].into_iter().filter_map(Value::as_object);
    let fields = BTreeSet::from_iter(objects.flat_map(|object| object.keys()));
    let changes = fields.into_iter().filter_map(|field| {
        let (from, to) = (format_value(&old[field]), format_value(&new[field]));
        if from == to || DERIVED_FIELDS.contains(&field.as_str()) {
            None
        } else if UNSHOWN_FIELDS.contains(&field.as_str()) {
            Some(format!("{field} changed"))
        } else {
            Some(format!("{field} changed from {from} to {to}"))
        }
    });
    changes.collect()
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::Array(items) if items.is_empty() => "none".to_owned(),
        Value::Array(items) => Vec::from_iter(items.iter().map(format_value)).join(","),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Formats seconds as `--expires` takes them.
pub(super) fn format_lifetime(seconds: u64) -> String {
    match seconds {
        172_800.. => format!("{}d", seconds / 86_400),
        7200.. => format!("{}h", seconds / 3600),
        _ => format!("{seconds}s"),
    }
}
