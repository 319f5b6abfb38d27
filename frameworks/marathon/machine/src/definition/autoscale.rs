//! The `autoscale` field of apps and pods, and its validation.

use super::{App, ExternalVolume, VolumeKind, validation_errors::ValidationErrors};
use crate::command::CommandRejection;
use core::net::{IpAddr, Ipv6Addr};
use serde::Serialize;

/// The bounds of an app's instance count, and the load that one instance should have.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Autoscale {
    /// The lowest instance count.
    pub min: u32,
    /// The highest instance count.
    pub max: u32,
    /// The target CPU usage, in percent of the instance's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<f64>,
    /// The target memory usage, in percent of the instance's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem_percent: Option<f64>,
    /// The target request rate at the load balancers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<f64>,
    /// A number that is read from a URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<UrlMetric>,
    /// How long the load must stay low before instances are removed.
    pub stabilization_seconds: u32,
}

/// A load figure for the whole app that a URL returns, such as the length of a queue.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UrlMetric {
    /// An HTTP or HTTPS URL.
    pub url: String,
    /// The number's place in a JSON response. Without it, the whole response is the number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json_pointer: Option<String>,
    /// The share of the number that one instance handles.
    pub target: f64,
}

impl Autoscale {
    /// Returns the nearest instance count within the bounds.
    pub fn bound(&self, instances: u32) -> u32 {
        instances.min(self.max).max(self.min)
    }
}

impl App {
    /// Returns whether a user has scaled the app to 0, below `autoscale.min`.
    pub(crate) fn is_autoscaling_suspended(&self) -> bool {
        self.instances == 0 && self.autoscale.as_ref().is_some_and(|it| it.min > 0)
    }
}

/// Returns whether metrics must not be read from an address: it is link-local, as the clouds'
/// metadata services are, or it is the IPv6 address of EC2's.
pub fn is_forbidden_metric_address(address: IpAddr) -> bool {
    const EC2_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address == EC2_METADATA,
    }
}

/// Checks `autoscale` against itself and the rest of the app or pod.
///
/// # Errors
/// Returns all validation errors.
pub(super) fn validate(app: &App) -> Result<(), CommandRejection> {
    let Some(autoscale) = &app.autoscale else {
        return Ok(());
    };
    let mut errors = ValidationErrors::default();
    let targets = [
        autoscale.cpu_percent,
        autoscale.mem_percent,
        autoscale.requests_per_second,
    ];
    errors.ensure(
        targets.iter().any(Option::is_some) || autoscale.metric.is_some(),
        "/autoscale",
        "needs a target: set cpuPercent, memPercent, requestsPerSecond or metric",
    );
    errors.ensure(
        !app.daemon,
        "/autoscale",
        "a daemon runs one instance per agent; remove daemon or autoscale",
    );
    errors.ensure(
        autoscale.min <= autoscale.max,
        "/autoscale/min",
        "must not be greater than max",
    );
    errors.ensure(
        autoscale.min > 0 || autoscale.metric.is_some(),
        "/autoscale/min",
        "must be at least 1 without a metric: only a URL can be measured while nothing runs",
    );
    errors.ensure(
        autoscale.max <= 1 || !app.is_single_instance(),
        "/autoscale/max",
        "must be 1 with the label MARATHON_SINGLE_INSTANCE_APP",
    );
    let mut volumes = app.container.iter().flat_map(|it| &it.volumes);
    let has_exclusive_csi_volume = volumes.any(|it| match &it.kind {
        VolumeKind::External(ExternalVolume::Csi(csi)) => csi.is_exclusive(it.read_only),
        _ => false,
    });
    errors.ensure(
        autoscale.max <= 1 || !(app.has_unshared_external_volume() || has_exclusive_csi_volume),
        "/autoscale/max",
        "must be 1 with an external volume, unless the volume is shared",
    );
    errors.ensure(
        autoscale.cpu_percent.is_none() || app.cpus > 0.0,
        "/autoscale/cpuPercent",
        "is a share of cpus, which must then be greater than 0",
    );
    errors.ensure(
        autoscale.mem_percent.is_none() || app.mem > 0.0,
        "/autoscale/memPercent",
        "is a share of mem, which must then be greater than 0",
    );
    let mut endpoints = app.pod.iter().flat_map(|it| it.endpoints());
    let has_port = app.service_ports().next().is_some() || endpoints.next().is_some();
    errors.ensure(
        autoscale.requests_per_second.is_none() || has_port,
        "/autoscale/requestsPerSecond",
        "needs a port that a load balancer routes to",
    );
    if let Some(Err(error)) = autoscale.metric.as_ref().map(|it| check_url(&it.url)) {
        errors.add("/autoscale/metric/url", error);
    }
    errors.into_result()
}

fn check_url(url: &str) -> Result<(), &'static str> {
    let uri = url.parse::<http::Uri>().ok();
    let uri = uri.filter(|it| matches!(it.scheme_str(), Some("http" | "https")));
    let authority = uri.as_ref().and_then(http::Uri::authority);
    let authority = authority.filter(|it| !it.host().is_empty());
    let authority = authority.ok_or("must be an http:// or https:// URL")?;
    if authority.as_str().contains('@') {
        return Err("must not contain a user name or password");
    }
    if authority.as_str() != authority.host() && authority.port_u16().is_none() {
        return Err("must have a port from 0 to 65535, or none");
    }
    match authority.host().trim_matches(['[', ']']).parse() {
        Ok(address) if is_forbidden_metric_address(address) => {
            Err("must not be a link-local or cloud metadata address")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_forbidden_in_every_form() {
        let is_forbidden = |it: &str| is_forbidden_metric_address(it.parse().unwrap());
        for address in ["169.254.0.7", "::ffff:169.254.0.7", "fe80::7"] {
            assert!(is_forbidden(address), "{address}");
        }
        for address in ["127.0.0.1", "10.0.0.7", "169.253.0.7", "::1", "fd00::7"] {
            assert!(!is_forbidden(address), "{address}");
        }
    }

    #[test]
    fn urls_are_http_without_credentials() {
        for url in ["http://a.test", "https://[::1]:8/a?b=c@d", "http://[::1]/"] {
            assert_eq!(check_url(url), Ok(()), "{url}");
        }
        for (url, error) in [
            ("a.test/length", "http://"),
            ("ftp://a.test/", "http://"),
            ("http://a b/", "http://"),
            ("http://ann:secret@a.test/", "password"),
            ("http://a.test:99999/", "port"),
            ("http://169.254.0.7/", "link-local"),
            ("http://[fe80::7]:80/", "link-local"),
        ] {
            assert!(check_url(url).unwrap_err().contains(error), "{url}");
        }
    }
}
