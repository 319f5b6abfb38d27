//! Single sign-on: the provider's settings, the principals of its people, and their sessions.
//!
//! A person's principal is `sso:NAME|GROUP|GROUP`, with those of the groups that have grants. It has
//! the grants of the accounts `group:GROUP`, so signing in stores nothing.

use super::{Directory, Grants, secrets};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, fmt};

/// Starts the principal of each of the provider's people.
pub const PERSON_PREFIX: &str = "sso:";
/// Starts the name of the account that holds a group's grants.
pub const GROUP_PREFIX: &str = "group:";
/// Precedes each group in a principal.
pub(super) const GROUP_SEPARATOR: char = '|';
/// How long a session lasts, and so how long a person keeps a group that the provider has withdrawn.
pub const SESSION_SECONDS: u64 = 12 * 3600;
const MAX_NAME_CHARS: usize = 100;
/// A session's cookie holds the principal, and browsers keep 4,096 bytes.
const MAX_PRINCIPAL_BYTES: usize = 2048;
const MAX_SETTING_BYTES: usize = 1024;
/// Every agent gets a copy of the keys.
const MAX_KEYS_BYTES: usize = 64 << 10;
const MAX_CLIENTS: usize = 100;
/// The standard claims that name the client to which a token was issued.
const CLIENT_CLAIMS: [&str; 2] = ["azp", "client_id"];
/// What Okta and version 1 of Entra ID's tokens have instead.
const VENDOR_CLIENT_CLAIMS: [&str; 2] = ["cid", "appid"];

/// The cluster's OpenID Connect provider.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provider {
    /// Its URL, exactly as its tokens give it.
    pub issuer: String,
    /// The cluster's name at the provider.
    pub client_id: String,
    /// Only the masters have it. A public client has none.
    pub client_secret: Option<String>,
    /// What the access tokens for the APIs must have in `aud`. The default is the client ID.
    pub audience: Option<String>,
    /// The other clients whose access tokens count. Settings from before cluster version 5 have no
    /// list: see [`Provider::accepts_any_client`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<Vec<String>>,
    /// What a sign-in asks for, besides `openid`.
    pub scopes: Vec<String>,
    /// The claim that names a person. Without it, `sub` does.
    pub name_claim: String,
    /// The claim that has a person's groups. Dots lead into objects.
    pub groups_claim: String,
    /// The certificates that replace the system's authorities, as PEM.
    pub ca: Option<String>,
    /// The provider's public keys, which the leading master keeps current.
    pub keys: Value,
    /// The public key of the sessions. Each change of the settings replaces it.
    pub session_key: String,
    /// The version of the directory from which that key is derived.
    pub since: u64,
    /// A client's misspelled fields, or a later release's.
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

impl Default for Provider {
    fn default() -> Provider {
        Provider {
            issuer: String::new(),
            client_id: String::new(),
            client_secret: None,
            audience: None,
            clients: None,
            scopes: vec!["profile".to_owned()],
            name_claim: "preferred_username".to_owned(),
            groups_claim: "groups".to_owned(),
            ca: None,
            keys: Value::Null,
            session_key: String::new(),
            since: 0,
            unknown: BTreeMap::new(),
        }
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.issuer)
    }
}

impl Provider {
    /// Checks the settings that a client has sent.
    ///
    /// # Errors
    /// Names the field that is invalid.
    pub fn validate(&self) -> Result<(), String> {
        if let Some(field) = self.unknown.keys().next() {
            return Err(format!("unknown field {field:?}; remove it"));
        }
        let scopes = format!("openid {}", self.scopes.join(" "));
        let clients = self.clients.as_deref().unwrap_or_default();
        if clients.len() > MAX_CLIENTS {
            return Err(format!("clients: expected at most {MAX_CLIENTS}"));
        }
        let clients = clients.iter().map(|client| ("clients", Some(client)));
        let texts = [
            ("issuer", Some(&self.issuer)),
            ("client_id", Some(&self.client_id)),
            ("client_secret", self.client_secret.as_ref()),
            ("audience", self.audience.as_ref()),
            ("scopes", Some(&scopes)),
            ("name_claim", Some(&self.name_claim)),
            ("groups_claim", Some(&self.groups_claim)),
        ];
        for (field, value) in texts.into_iter().chain(clients) {
            let is_valid = |it: &String| {
                (1..=MAX_SETTING_BYTES).contains(&it.len()) && !it.contains(char::is_control)
            };
            if !value.is_none_or(is_valid) {
                return Err(format!(
                    "{field}: expected one line of 1 to {MAX_SETTING_BYTES} bytes"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn set_keys(&mut self, keys: Value) -> Result<(), String> {
        if keys.to_string().len() > MAX_KEYS_BYTES {
            return Err(format!(
                "the provider's keys exceed {MAX_KEYS_BYTES} bytes: retire some there"
            ));
        }
        self.keys = keys;
        Ok(())
    }

    /// Returns what access tokens must have in `aud`.
    pub fn audience(&self) -> &str {
        self.audience.as_ref().unwrap_or(&self.client_id)
    }

    /// Returns whether the access tokens of every client count. An audience of their own was how
    /// settings without a list of clients admitted programs, which must keep working.
    pub fn accepts_any_client(&self) -> bool {
        self.clients.is_none() && self.audience() != self.client_id
    }

    /// Gives new settings that name no clients an empty list, unless they only repeat the issuer
    /// and audience of `previous` settings that accept any client.
    pub fn close_client_list(&mut self, previous: Option<&Provider>) {
        let is_repeated = previous.is_some_and(|previous| {
            previous.accepts_any_client()
                && previous.issuer == self.issuer
                && previous.audience == self.audience
        });
        if self.accepts_any_client() && !is_repeated {
            self.clients = Some(Vec::new());
        }
    }

    /// Returns the client to which a token was issued, if it is neither the cluster's nor listed.
    pub fn unlisted_client<'a>(&self, claims: &'a Map<String, Value>) -> Option<&'a str> {
        let named_by = |names: [&str; 2]| -> Vec<&'a Value> {
            let values = names.into_iter().filter_map(|name| claims.get(name));
            values.filter(|value| !value.is_null()).collect()
        };
        let mut named = named_by(CLIENT_CLAIMS);
        if named.is_empty() {
            named = named_by(VENDOR_CLIENT_CLAIMS);
        }
        let is_listed = |client: &str| {
            client == self.client_id || self.clients.iter().flatten().any(|listed| listed == client)
        };
        // No listed client has the empty name.
        let mut names = named.into_iter().map(|value| value.as_str().unwrap_or(""));
        names.find(|client| !is_listed(client))
    }

    /// Returns whether a person's address serves as the group.
    pub fn grants_by_email(&self) -> bool {
        self.groups_claim == "email"
    }

    /// Returns the groups in a person's claims, or `None` if that claim is missing.
    pub fn groups<'a>(&self, claims: &'a Map<String, Value>) -> Option<Vec<&'a str>> {
        Some(match find_claim(claims, &self.groups_claim)? {
            Value::Array(all) => all.iter().filter_map(Value::as_str).collect(),
            one => one.as_str().into_iter().collect(),
        })
    }
}

/// Some providers write booleans as text, and some never say whether they have verified an address.
fn is_email_unverified(claims: &Map<String, Value>) -> bool {
    match claims.get("email_verified") {
        None | Some(Value::Null) => false,
        Some(verified) => *verified != true && *verified != "true",
    }
}

/// The name of a claim may itself have dots, as a URL does.
fn find_claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        let (first, rest) = path.split_once('.')?;
        find_claim(claims.get(first)?.as_object()?, rest)
    })
}

impl Directory {
    /// Returns the provider, while teams are on.
    pub fn sso(&self) -> Option<&Provider> {
        self.provider.as_ref().filter(|_| self.enforced)
    }

    /// Returns the principal of the person whom verified claims describe.
    ///
    /// # Errors
    /// There is no provider, or the person has too many groups or an unverified address as the group.
    pub fn principal_of(&self, claims: &Map<String, Value>) -> Result<String, &'static str> {
        let provider = self.sso().ok_or("single sign-on is off")?;
        if provider.grants_by_email() && is_email_unverified(claims) {
            return Err("the provider has not verified your email address; verify it there");
        }
        let text = |claim| find_claim(claims, claim)?.as_str();
        let name = text(&provider.name_claim).filter(|it| !it.is_empty());
        let name = name.or(text("sub")).unwrap_or_default();
        // People choose their names, which must not add a group.
        let is_reserved = |it: char| it == GROUP_SEPARATOR || it.is_control() || it.is_whitespace();
        let mut principal = PERSON_PREFIX.to_owned();
        principal.extend(name.replace(is_reserved, "_").chars().take(MAX_NAME_CHARS));
        let mut groups = provider.groups(claims).unwrap_or_default();
        groups.retain(|it| self.grants_of_group(it).is_some());
        groups.sort_unstable();
        groups.dedup();
        for group in groups {
            principal.push(GROUP_SEPARATOR);
            principal.push_str(group);
        }
        if principal.len() <= MAX_PRINCIPAL_BYTES {
            Ok(principal)
        } else {
            Err("you are in too many groups that have grants; ask for fewer")
        }
    }

    fn grants_of_group(&self, group: &str) -> Option<&Grants> {
        Some(&self.users.get(&format!("{GROUP_PREFIX}{group}"))?.grants)
    }

    /// Returns what a principal may do, if it is one of the provider's people.
    pub(super) fn grants_of_person(&self, principal: &str) -> Option<Grants> {
        let person = principal.strip_prefix(PERSON_PREFIX)?;
        let groups = self
            .provider
            .as_ref()
            .map(|_| person.split(GROUP_SEPARATOR));
        let mut grants = Grants::default();
        for held in groups?.skip(1).filter_map(|it| self.grants_of_group(it)) {
            grants.add(held);
        }
        Some(grants)
    }

    pub(super) fn set_provider(&mut self, mut provider: Provider) -> Result<(), String> {
        provider.validate()?;
        let keys = provider.keys.take();
        provider.set_keys(keys)?;
        provider.since = self.version;
        self.provider = Some(provider);
        self.derive_session_key();
        Ok(())
    }

    /// Sets the provider's public key of the sessions.
    pub(super) fn derive_session_key(&mut self) {
        if let Some(mut provider) = self.provider.take() {
            provider.session_key = secrets::session_public_key(&self.session_seed(&provider));
            self.provider = Some(provider);
        }
    }

    fn session_seed(&self, provider: &Provider) -> [u8; 32] {
        secrets::sha256(&[&self.session_key, "sso", &provider.since.to_string()])
    }

    /// Returns the token of a new session. Only a master's directory can sign one.
    pub fn start_session(&self, principal: &str, expires: u64) -> Option<String> {
        secrets::new_session(&self.session_seed(self.sso()?), principal, expires)
    }

    /// Returns the principal of a session's token, unless it is forged or has ended by `now`.
    pub fn verify_session(&self, token: &str, now: u64) -> Option<String> {
        let expires = secrets::session_expiry(token).filter(|it| *it > now);
        let is_valid = expires.is_some() && secrets::is_session(&self.sso()?.session_key, token);
        secrets::token_name(token).filter(|_| is_valid)
    }
}
