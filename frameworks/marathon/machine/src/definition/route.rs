//! The `routes` field of apps and pods. Masters read it from the stored definition.

use serde::Serialize;

/// An address at which the load balancers offer a service over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Route {
    /// A host name, which may start with `*.`.
    pub host: String,
    /// The prefix of the request's path. `None` matches all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The port that gets the requests. `None` is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<RoutePort>,
    /// Whether the host gets a certificate, and its HTTP requests are redirected.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub https: bool,
}

/// One of a service's ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum RoutePort {
    /// The port with this name.
    Name(String),
    /// The port with this number in the container or, on the host network, in the definition.
    Number(u16),
}
