//! The bodies of `/tepui/v1/certificates` and the paths below it.

use crate::{Origin, Private};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// GET gives a [`List`].
pub const LIST_PATH: &str = "/tepui/v1/certificates";
/// POST takes an [`Update`].
pub const UPDATE_PATH: &str = "/tepui/v1/certificates/update";
/// POST takes an [`AcmeUpdate`].
pub const ACME_PATH: &str = "/tepui/v1/certificates/acme";
/// GET gives a balancer the [`Bundle`], or `null` if the parameter `have` is its digest.
pub const BUNDLE_PATH: &str = "/tepui/v1/certificates/bundle";

/// What a user may know.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct List {
    /// The directory that issues certificates, if an operator has named one.
    pub directory: Option<String>,
    /// The certificates, and the hosts that lack one.
    pub certificates: Vec<Row>,
}

/// A certificate, or a host of a route with `https` that has none.
#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    /// Its host names. It is known by the first.
    pub hosts: Vec<String>,
    /// Absent without a certificate, like the next two.
    pub origin: Option<Origin>,
    /// The name of its CA.
    pub issuer: Option<String>,
    /// In seconds since the Unix epoch.
    pub expires_at: Option<u64>,
    /// How it is doing.
    pub state: State,
    /// What is wrong.
    pub problem: Option<String>,
    /// When a failed order is repeated.
    pub retry_at: Option<u64>,
}

/// The state of a [`Row`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It is served.
    Valid,
    /// A certificate is being ordered.
    Ordering,
    /// The last order has failed.
    Failing,
    /// It is in the last days of its life, and nothing renews it.
    Expiring,
    /// Clients refuse it.
    Expired,
    /// There is none, and none can be ordered.
    Missing,
}

impl State {
    /// All states.
    pub const ALL: [State; 6] = [
        State::Valid,
        State::Ordering,
        State::Failing,
        State::Expiring,
        State::Expired,
        State::Missing,
    ];

    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            State::Valid => "valid",
            State::Ordering => "ordering",
            State::Failing => "failing",
            State::Expiring => "expiring",
            State::Expired => "expired",
            State::Missing => "missing",
        }
    }
}

/// A user's change.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Update {
    /// Adds a certificate, or replaces the one with the same first host name.
    Add {
        /// The certificate, its chain and its key.
        pem: Private,
    },
    /// Removes a certificate.
    Remove {
        /// Its first host name.
        name: String,
    },
    /// Repeats a failed order at once.
    Retry {
        /// The host name.
        name: String,
    },
}

/// An operator's change.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AcmeUpdate {
    /// Opens an account.
    Enable(NewAccount),
    /// Forgets the account. Its certificates stay.
    Disable {},
}

/// The settings of an account.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewAccount {
    /// The directory's URL.
    pub directory: String,
    /// Whether the operator accepts the CA's terms of service.
    pub accept_terms: bool,
    /// The address for the CA's notices.
    pub email: Option<String>,
    /// The authorities of the directory's own certificate, in PEM.
    pub ca: Option<String>,
    /// The customer's account at the CA. It is not stored.
    pub binding: Option<ExternalBinding>,
}

/// The credentials of an external account binding.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalBinding {
    /// The key's ID.
    pub id: String,
    /// The HMAC key, in base64url.
    pub key: Private,
}

/// What a balancer serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// Identifies the rest.
    pub digest: String,
    /// Each is a chain with its key. Of two for a host, the earlier is served.
    pub certificates: Vec<Private>,
    /// The account's thumbprint, for each host whose challenges the balancers answer.
    pub challenges: BTreeMap<String, String>,
}
