//! What a path asks of those who come to it: a column of the table of routes, and the one place that
//! looks at it.
//!
//! Nobody gets to a handler but through [`enter`], and no row compiles without an [`Access`].

use crate::{api_error::ApiError, audit, body::HttpRejection};
use axum::extract::ConnectInfo;
use http::{Extensions, HeaderMap, StatusCode, request::Parts};
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};
use tepui_auth::{
    Principal, Realm,
    acls::{Action, Authorizer, Forbidden},
};

/// Who sent a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// Who authenticated, if anybody.
    pub principal: Option<Principal>,
    /// Where it came from.
    pub address: Option<SocketAddr>,
}

impl ClientIdentity {
    /// `extensions` are those of a request that came through a [`Listener`](crate::listener::Listener).
    pub fn new(principal: Option<Principal>, extensions: &Extensions) -> ClientIdentity {
        let peer = extensions.get::<ConnectInfo<SocketAddr>>();
        ClientIdentity {
            principal,
            address: peer.map(|it| it.0),
        }
    }

    /// Whom to count it for, when something is counted.
    pub fn accounting_key(&self) -> AccountingKey {
        match &self.principal {
            Some(principal) => AccountingKey::Principal(principal.clone()),
            None => AccountingKey::Network(self.address.map(|it| network_prefix(it.ip()))),
        }
    }
}

/// An account, or without one the network that a client came from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AccountingKey {
    /// Who authenticated.
    Principal(Principal),
    /// An address, or the first of a customer's; nothing when it came over no port.
    Network(Option<IpAddr>),
}

/// What one customer of a provider has: of IPv6 that is a whole network.
pub(crate) fn network_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => {
            let [a, b, c, d, ..] = ip.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        ip => ip,
    }
}

/// Whom a master has admitted, whose request an agent answers as if it had come from there itself. An
/// extension of the request: nothing that comes over a port has it.
#[derive(Debug, Clone)]
pub struct ForwardedPrincipal(pub Option<Principal>);

/// What is needed beyond an account.
#[derive(Debug, Clone, Copy)]
pub enum RequiredPermission {
    /// Nothing: it is the same for everybody, and nobody's.
    Nothing,
    /// This, or the answer is 403.
    Global(Action),
    /// The rule about the path itself (`get_endpoints`).
    Endpoint,
    /// These for each object, which the handler or the machine knows: what is not permitted is left
    /// out, or refused.
    PerObject(&'static [Action]),
}

/// Who gets in.
#[derive(Debug, Clone, Copy)]
pub enum RouteAccess {
    /// Anybody, without an account.
    Public,
    /// Who is admitted to the realm and has what is needed.
    Restricted(Realm, RequiredPermission),
}

/// Who decides that in a process.
pub trait Authenticator {
    /// Who comes with these headers.
    ///
    /// # Errors
    /// 401 with a challenge, and whatever else keeps somebody out.
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection>;

    /// Who may do what, now.
    fn rules(&self) -> Arc<Authorizer>;
}

/// Lets a request in at a path, or not.
///
/// # Errors
/// 401 for strangers, 403 for those who may not.
pub(crate) fn authorize_request(
    authenticator: &impl Authenticator,
    access: RouteAccess,
    path: &str,
    parts: &Parts,
) -> Result<ClientIdentity, HttpRejection> {
    let RouteAccess::Restricted(realm, required) = access else {
        return Ok(ClientIdentity::new(None, &parts.extensions));
    };
    // Whom a master does not know is a stranger here, too.
    let principal = match parts.extensions.get::<ForwardedPrincipal>() {
        Some(ForwardedPrincipal(Some(principal))) => Some(principal.clone()),
        Some(ForwardedPrincipal(None)) | None => authenticator.admit(realm, &parts.headers)?,
    };
    let client = ClientIdentity::new(principal, &parts.extensions);
    let endpoint = format!("/{path}");
    let permitted = match required {
        RequiredPermission::Nothing | RequiredPermission::PerObject(_) => Ok(()),
        RequiredPermission::Global(action) => authorize(authenticator, &client, action, None),
        RequiredPermission::Endpoint => authorize(
            authenticator,
            &client,
            Action::GetEndpoints,
            Some(&endpoint),
        ),
    };
    if let Err(forbidden) = permitted {
        let operation = format_args!("{} {endpoint}", parts.method);
        return Err(deny(&client, operation, &forbidden).into());
    }
    Ok(client)
}

/// Whether a client may do something as a whole.
///
/// # Errors
/// It may not.
pub fn authorize(
    authenticator: &impl Authenticator,
    client: &ClientIdentity,
    action: Action,
    object: Option<&str>,
) -> Result<(), Forbidden> {
    let rules = authenticator.rules();
    rules.authorize(client.principal.as_ref(), action, object)
}

/// Whether a client may do it to whatever there is: asked where nobody knows whose something is.
///
/// # Errors
/// It may not, at least to some.
pub fn authorize_all(
    authenticator: &impl Authenticator,
    client: &ClientIdentity,
    action: Action,
) -> Result<(), Forbidden> {
    let rules = authenticator.rules();
    rules.authorize_all(client.principal.as_ref(), action)
}

/// 403, with a line in the audit log.
pub fn deny(
    client: &ClientIdentity,
    operation: impl fmt::Display,
    forbidden: &Forbidden,
) -> ApiError {
    let reason = forbidden.to_string();
    audit::record(client, operation, Err(&reason));
    ApiError::new(StatusCode::FORBIDDEN, reason)
}
