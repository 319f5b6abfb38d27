//! What a path asks of those who come to it: a column of the table of routes, and the one place that
//! looks at it.
//!
//! Nobody gets to a handler but through [`enter`], and no row compiles without an [`Access`].

use crate::{audit, body::Refusal, api_error::Failure};
use axum::extract::ConnectInfo;
use http::{Extensions, HeaderMap, StatusCode, request::Parts};
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};
use tepui_auth::{
    Principal, Realm,
    acls::{Action, Forbidden, Rules},
};

/// Who sent a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Client {
    /// Who authenticated, if anybody.
    pub principal: Option<Principal>,
    /// Where it came from.
    pub address: Option<SocketAddr>,
}

impl Client {
    /// `extensions` are those of a request that came through a [`Listener`](crate::listener::Listener).
    pub fn new(principal: Option<Principal>, extensions: &Extensions) -> Client {
        let peer = extensions.get::<ConnectInfo<SocketAddr>>();
        Client {
            principal,
            address: peer.map(|it| it.0),
        }
    }

    /// Whom to count it for, when something is counted.
    pub fn origin(&self) -> Origin {
        match &self.principal {
            Some(principal) => Origin::Account(principal.clone()),
            None => Origin::Network(self.address.map(|it| network(it.ip()))),
        }
    }
}

/// An account, or without one the network that a client came from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Origin {
    /// Who authenticated.
    Account(Principal),
    /// An address, or the first of a customer's; nothing when it came over no port.
    Network(Option<IpAddr>),
}

/// What one customer of a provider has: of IPv6 that is a whole network.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(it) => {
            let [a, b, c, d, ..] = it.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        it => it,
    }
}

/// Whom a master has admitted, whose request an agent answers as if it had come from there itself. An
/// extension of the request: nothing that comes over a port has it.
#[derive(Debug, Clone)]
pub struct Vouched(pub Option<Principal>);

/// What is needed beyond an account.
#[derive(Debug, Clone, Copy)]
pub enum Needs {
    /// Nothing: it is the same for everybody, and nobody's.
    Nothing,
    /// This, or the answer is 403.
    Whole(Action),
    /// The rule about the path itself (`get_endpoints`).
    Endpoint,
    /// These for each object, which the handler or the machine knows: what is not permitted is left
    /// out, or refused.
    Each(&'static [Action]),
}

/// Who gets in.
#[derive(Debug, Clone, Copy)]
pub enum Access {
    /// Anybody, without an account.
    Open,
    /// Who is admitted to the realm and has what is needed.
    To(Realm, Needs),
}

/// Who decides that in a process.
pub trait Doorkeeper {
    /// Who comes with these headers.
    ///
    /// # Errors
    /// 401 with a challenge, and whatever else keeps somebody out.
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, Refusal>;

    /// Who may do what, now.
    fn rules(&self) -> Arc<Rules>;
}

/// Lets a request in at a path, or not.
///
/// # Errors
/// 401 for strangers, 403 for those who may not.
pub(crate) fn enter(
    door: &impl Doorkeeper,
    access: Access,
    path: &str,
    parts: &Parts,
) -> Result<Client, Refusal> {
    let Access::To(realm, needs) = access else {
        return Ok(Client::new(None, &parts.extensions));
    };
    // Whom a master does not know is a stranger here, too.
    let principal = match parts.extensions.get::<Vouched>() {
        Some(Vouched(Some(principal))) => Some(principal.clone()),
        Some(Vouched(None)) | None => door.admit(realm, &parts.headers)?,
    };
    let client = Client::new(principal, &parts.extensions);
    let endpoint = format!("/{path}");
    let permitted = match needs {
        Needs::Nothing | Needs::Each(_) => Ok(()),
        Needs::Whole(action) => permit(door, &client, action, None),
        Needs::Endpoint => permit(door, &client, Action::GetEndpoints, Some(&endpoint)),
    };
    if let Err(forbidden) = permitted {
        let what = format_args!("{} {endpoint}", parts.method);
        return Err(refuse(&client, what, &forbidden).into());
    }
    Ok(client)
}

/// Whether a client may do something as a whole.
///
/// # Errors
/// It may not.
pub fn permit(
    door: &impl Doorkeeper,
    client: &Client,
    action: Action,
    object: Option<&str>,
) -> Result<(), Forbidden> {
    let rules = door.rules();
    rules.permit(client.principal.as_ref(), action, object)
}

/// Whether a client may do it to whatever there is: asked where nobody knows whose something is.
///
/// # Errors
/// It may not, at least to some.
pub fn permit_all(
    door: &impl Doorkeeper,
    client: &Client,
    action: Action,
) -> Result<(), Forbidden> {
    let rules = door.rules();
    rules.permit_all(client.principal.as_ref(), action)
}

/// 403, with a line in the audit log.
pub fn refuse(client: &Client, what: impl fmt::Display, forbidden: &Forbidden) -> Failure {
    let why = forbidden.to_string();
    audit::record(client, what, Err(&why));
    Failure::new(StatusCode::FORBIDDEN, why)
}
