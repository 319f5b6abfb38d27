//! Route-level authentication and authorization.
//!
//! Every route must declare a [`RouteAccess`], and every request passes through
//! [`authorize_request`] before it reaches a handler.

use crate::{
    http::{api_error::ApiError, body::HttpRejection},
    reload::Reloadable,
    security::audit,
};
use axum::extract::ConnectInfo;
use http::{Extensions, HeaderMap, StatusCode, request::Parts};
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};
use tepui_auth::{
    BasicAuthenticator, Principal, Realm,
    acls::{Action, Authorizer, Forbidden},
};

/// The principal and remote address of a request's sender.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// The remote address.
    pub address: Option<SocketAddr>,
}

impl ClientIdentity {
    /// Creates an identity from the `extensions` of a request received by a
    /// [`Listener`](crate::http::listener::Listener).
    pub fn new(principal: Option<Principal>, extensions: &Extensions) -> ClientIdentity {
        let peer = extensions.get::<ConnectInfo<SocketAddr>>();
        ClientIdentity {
            principal,
            address: peer.map(|it| it.0),
        }
    }

    /// Returns the key to which this client's usage is charged.
    pub fn accounting_key(&self) -> AccountingKey {
        match &self.principal {
            Some(principal) => AccountingKey::Principal(principal.clone()),
            None => AccountingKey::Network(self.address.map(|it| network_prefix(it.ip()))),
        }
    }
}

/// Key for per-client limits: the principal or, for an unauthenticated client, its source network.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AccountingKey {
    /// An authenticated client.
    Principal(Principal),
    /// An IPv4 address or IPv6 /64 prefix; `None` if the request did not arrive on a socket.
    Network(Option<IpAddr>),
}

/// Returns the address range of a single ISP customer: the address itself for IPv4, the /64 prefix
/// for IPv6.
pub(crate) fn network_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => {
            let [a, b, c, d, ..] = ip.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        ip => ip,
    }
}

/// The principal that a master authenticated before relaying the request to an agent.
///
/// The agent handles the request as if that principal had sent it directly. This is a request
/// extension, so a request received on a socket can never carry it.
#[derive(Debug, Clone)]
pub struct ForwardedPrincipal(pub Option<Principal>);

/// The permission that a route requires in addition to authentication.
#[derive(Debug, Clone, Copy)]
pub enum RequiredPermission {
    /// None: the response is the same for all clients and has no owner.
    Nothing,
    /// This action must be permitted; otherwise the response is 403.
    Global(Action),
    /// The `get_endpoints` ACL must permit the route's path.
    Endpoint,
    /// The handler or state machine checks these actions per object, and filters out or rejects
    /// objects that are not permitted.
    PerObject(&'static [Action]),
}

/// The access policy of a route.
#[derive(Debug, Clone, Copy)]
pub enum RouteAccess {
    /// No authentication is required.
    Public,
    /// The client must authenticate in the realm and hold the permission.
    Restricted(Realm, RequiredPermission),
}

/// Authenticates requests and supplies the ACLs of a process.
pub trait Authenticator {
    /// Returns the principal that the request headers authenticate, if any.
    ///
    /// # Errors
    /// 401 with a challenge, or any other response that denies access.
    fn admit(&self, realm: Realm, headers: &HeaderMap) -> Result<Option<Principal>, HttpRejection>;

    /// Returns the current ACLs.
    fn rules(&self) -> Arc<Authorizer>;

    /// Returns the accounts, whose changes can end a response.
    fn accounts(&self) -> &Reloadable<BasicAuthenticator>;

    /// Returns whether a principal that a master authenticated may use `realm` here.
    fn accepts_forwarded(&self, _realm: Realm, _principal: &Principal) -> bool {
        true
    }
}

/// Authenticates and authorizes a request for the route at `path`.
///
/// # Errors
/// 401 if authentication fails, 403 if the client lacks the required permission.
pub(crate) fn authorize_request(
    authenticator: &impl Authenticator,
    access: RouteAccess,
    path: &str,
    parts: &Parts,
) -> Result<ClientIdentity, HttpRejection> {
    let RouteAccess::Restricted(realm, required) = access else {
        return Ok(ClientIdentity::new(None, &parts.extensions));
    };
    // If the master forwarded no acceptable principal, authenticate the request like any other.
    let principal = match parts.extensions.get::<ForwardedPrincipal>() {
        Some(ForwardedPrincipal(Some(principal)))
            if authenticator.accepts_forwarded(realm, principal) =>
        {
            Some(principal.clone())
        }
        _ => authenticator.admit(realm, &parts.headers)?,
    };
    let client = ClientIdentity::new(principal, &parts.extensions);
    let endpoint = format!("/{path}");
    let admitted = (authenticator.rules()).authorize_realm(client.principal.as_ref(), realm);
    let permitted = match required {
        _ if admitted.is_err() => admitted,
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

/// Checks that the client may perform `action`, on `object` if one is given.
///
/// # Errors
/// The ACLs deny the action.
pub fn authorize(
    authenticator: &impl Authenticator,
    client: &ClientIdentity,
    action: Action,
    object: Option<&str>,
) -> Result<(), Forbidden> {
    let rules = authenticator.rules();
    rules.authorize(client.principal.as_ref(), action, object)
}

/// Checks that the client may perform `action` on every object. Used when the object's owner is
/// unknown.
///
/// # Errors
/// The ACLs deny the action for at least one object.
pub fn authorize_all(
    authenticator: &impl Authenticator,
    client: &ClientIdentity,
    action: Action,
) -> Result<(), Forbidden> {
    let rules = authenticator.rules();
    rules.authorize_all(client.principal.as_ref(), action)
}

/// Records the denial in the audit log and returns a 403 error.
pub fn deny(
    client: &ClientIdentity,
    operation: impl fmt::Display,
    forbidden: &Forbidden,
) -> ApiError {
    let reason = forbidden.to_string();
    audit::record(client, operation, Err(&reason));
    ApiError::new(StatusCode::FORBIDDEN, reason)
}
