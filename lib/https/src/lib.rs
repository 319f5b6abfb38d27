//! The certificates that the masters keep for the load balancers, and when to order one by ACME.
//!
//! The records are variables of the masters, in JSON. Times are seconds since the Unix epoch. The I/O
//! shells are `master/src/api/certificates/` and `discovery/lb/src/cluster_certificates.rs`.

pub mod api;
pub mod renewal;

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The prefix of all its variables.
pub const PREFIX: &str = "certificates/";
/// The most certificates of each [`Origin`].
pub const MAX_CERTIFICATES: usize = 1000;

/// Text that holds a private key. It is never logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Private(pub String);

impl fmt::Debug for Private {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<private>")
    }
}

/// A certificate with its chain and key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The host names, in lowercase. It is known by the first.
    pub hosts: Vec<String>,
    /// The name of its CA.
    pub issuer: String,
    /// The start of its validity.
    pub not_before: u64,
    /// Its expiry.
    pub not_after: u64,
    /// The ACME directory that has issued it, unless a user has added it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The chain and the key.
    pub pem: Private,
}

/// Where a certificate comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// `tepui certificate add`.
    Added,
    /// An order.
    Acme,
}

impl Certificate {
    /// Returns its first host name.
    pub fn name(&self) -> &str {
        self.hosts.first().map_or("", String::as_str)
    }

    /// Returns where it comes from.
    pub fn origin(&self) -> Origin {
        if self.directory.is_some() {
            Origin::Acme
        } else {
            Origin::Added
        }
    }

    /// Returns whether it is valid for a host name. A wildcard stands for one label.
    pub fn covers(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.hosts
            .iter()
            .any(|own| own == host || parent.is_some() && own.strip_prefix("*.") == parent)
    }

    /// Returns when two thirds of its lifetime have passed.
    pub fn renew_at(&self) -> u64 {
        self.not_after - self.not_after.saturating_sub(self.not_before) / 3
    }
}

/// The cluster's account at an ACME directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The directory's URL.
    pub directory: String,
    /// The address for the CA's notices.
    pub email: Option<String>,
    /// The authorities of the directory's own certificate in PEM, unless the host's are trusted.
    pub ca: Option<String>,
    /// The public part of every answer to a challenge.
    pub thumbprint: String,
    /// The account's URL and key.
    pub credentials: Private,
}

/// The unfinished work on a host's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// The order that the next leader continues.
    pub order: Option<Order>,
    /// The failures in a row that count toward the CA's limits.
    pub failures: u32,
    /// Why the last try failed.
    pub problem: Option<String>,
    /// When it is tried again.
    pub retry_at: u64,
}

/// An order at the CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Its URL.
    pub url: String,
    /// The key of the future certificate, in PEM.
    pub key: Private,
}

/// Names a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// The [`Account`].
    Account,
    /// A [`Certificate`], by its name.
    Certificate(Origin, String),
    /// An [`Attempt`], by its host.
    Attempt(String),
}

impl Key {
    /// Returns the name of its variable.
    pub fn variable(&self) -> String {
        match self {
            Key::Account => format!("{PREFIX}account"),
            Key::Certificate(Origin::Added, name) => format!("{PREFIX}added/{name}"),
            Key::Certificate(Origin::Acme, name) => format!("{PREFIX}issued/{name}"),
            Key::Attempt(host) => format!("{PREFIX}attempts/{host}"),
        }
    }
}

/// A change to the records.
#[derive(Clone, Debug)]
pub enum Change {
    /// Stores a certificate in place of the one with its name and origin. An issued one ends its attempt.
    Put(Certificate),
    /// Removes the added certificate of this name, or else the issued one.
    Remove(String),
    /// Removes an issued certificate that has expired.
    Discard(String),
    /// Replaces or removes the attempt for a host.
    SetAttempt(String, Option<Attempt>),
    /// Lets a failed attempt be repeated at once.
    Retry(String),
    /// Replaces or removes the account. That ends all attempts.
    SetAccount(Option<Account>),
}

/// All records.
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// `None` until an operator names a directory.
    pub account: Option<Account>,
    /// By name and origin.
    pub certificates: BTreeMap<(String, Origin), Certificate>,
    /// By host.
    pub attempts: BTreeMap<String, Attempt>,
}

/// A record that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(pub String);

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the stored record '{}' cannot be read", self.0)
    }
}

impl std::error::Error for Unreadable {}

impl Store {
    /// Reads the variables, each with its name.
    ///
    /// # Errors
    /// One is invalid. Balancers would take its absence for a removal.
    pub fn read<'a>(
        variables: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<Store, Unreadable> {
        let mut store = Store::default();
        for (name, json) in variables {
            let unreadable = |_| Unreadable(name.to_owned());
            let relative = name.strip_prefix(PREFIX).unwrap_or_default();
            match relative.split_once('/').unwrap_or((relative, "")) {
                ("account", _) => {
                    store.account = serde_json::from_slice(json).map_err(unreadable)?
                }
                ("added" | "issued", name) => {
                    let certificate: Certificate =
                        serde_json::from_slice(json).map_err(unreadable)?;
                    store
                        .certificates
                        .insert((name.to_owned(), certificate.origin()), certificate);
                }
                ("attempts", host) => {
                    store.attempts.insert(
                        host.to_owned(),
                        serde_json::from_slice(json).map_err(unreadable)?,
                    );
                }
                _ => {}
            }
        }
        Ok(store)
    }

    /// Returns the certificate that is valid for a host for the longest time.
    pub fn best_for(&self, host: &str) -> Option<&Certificate> {
        self.covering(host)
            .max_by_key(|certificate| certificate.not_after)
    }

    /// An issued certificate has only the name that it is stored under.
    fn covering(&self, host: &str) -> impl Iterator<Item = &Certificate> {
        let added = self
            .certificates
            .values()
            .filter(|certificate| certificate.directory.is_none());
        let added: Vec<&Certificate> = added
            .filter(|certificate| certificate.covers(host))
            .collect();
        added
            .into_iter()
            .chain(self.certificates.get(&(host.to_owned(), Origin::Acme)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_records_stay_readable() {
        let variables = [
            (
                "certificates/account",
                r#"{"directory":"https://ca/","email":null,"ca":null,"thumbprint":"t","credentials":"c"}"#,
            ),
            (
                "certificates/added/*.a.org",
                r#"{"hosts":["*.a.org"],"issuer":"i","not_before":1,"not_after":9,"pem":"p"}"#,
            ),
            (
                "certificates/issued/b.org",
                r#"{"hosts":["b.org"],"issuer":"i","not_before":1,"not_after":7,"directory":"https://ca/","pem":"p"}"#,
            ),
            (
                "certificates/attempts/c.org",
                r#"{"order":{"url":"u","key":"k"},"failures":1,"problem":"no","retry_at":5}"#,
            ),
        ];
        let store = Store::read(
            variables
                .iter()
                .map(|(name, json)| (*name, json.as_bytes())),
        )
        .unwrap();
        assert_eq!(store.account.as_ref().unwrap().thumbprint, "t");
        assert_eq!(store.attempts["c.org"].order.as_ref().unwrap().url, "u");
        let expiry = |host| {
            store
                .best_for(host)
                .map(|certificate| certificate.not_after)
        };
        assert_eq!(
            ["www.a.org", "b.org", "a.org", "x.www.a.org"].map(expiry),
            [Some(9), Some(7), None, None]
        );
        assert!(!format!("{store:?}").contains("\"p\""));
        assert!(Store::read([("certificates/added/a", &b"{}"[..])].into_iter()).is_err());
    }
}
