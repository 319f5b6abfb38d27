//! The `network` parameter and the endpoint settings (addresses, aliases) of a network.

use super::{CreateRequest, values};
use std::net::IpAddr;

/// Applies a `network` parameter: `host`, `overlay`, `container:other` or
/// `name=overlay,alias=web,ip=172.30.0.5`.
///
/// # Errors
/// Describes the expected value.
pub(super) fn apply_network(request: &mut CreateRequest, value: &str) -> Result<(), String> {
    let fields = if value.contains('=') {
        values::split_csv_fields(value).ok_or("comma-separated fields")?
    } else {
        vec![format!("name={value}")]
    };
    // Endpoint settings from other parameters belong to the first network, so set them aside while
    // parsing a further one.
    let first_endpoint = request.has_network.then(|| request.endpoint.take());
    let mut name = None;
    for field in &fields {
        let (key, value) = field
            .split_once('=')
            .ok_or("fields of the form name=value")?;
        match key.trim().to_ascii_lowercase().as_str() {
            "name" => name = Some(value.to_owned()),
            "driver-opt" => {
                let (option, content) = value.split_once('=').ok_or("driver-opt=name=value")?;
                let options = request.endpoint().driver_opts.get_or_insert_default();
                options.insert(option.to_owned(), content.to_owned());
            }
            "gw-priority" => {
                let priority = value.parse().map_err(|_| "an integer for gw-priority")?;
                request.endpoint().gw_priority = Some(priority);
                request.require_api_version("network with gw-priority", 48..);
            }
            "alias" => apply_endpoint_option(request, "network-alias", value)?,
            key => apply_endpoint_option(request, key, value)?,
        }
    }
    let name = name.filter(|it| !it.is_empty()).ok_or("a network name")?;
    match first_endpoint {
        None => {
            request.has_network = true;
            request.host_config().network_mode = Some(name);
        }
        Some(first_endpoint) => {
            let extra_endpoint = std::mem::replace(&mut request.endpoint, first_endpoint);
            request
                .extra_networks
                .push((name, extra_endpoint.unwrap_or_default()));
            request.require_api_version("attaching to multiple networks", 44..);
        }
    }
    Ok(())
}

/// Applies one endpoint setting, such as `ip` or `network-alias`.
///
/// # Errors
/// Describes the expected value.
pub(super) fn apply_endpoint_option(
    request: &mut CreateRequest,
    key: &str,
    value: &str,
) -> Result<(), String> {
    let address = |v6: bool| {
        let address = value.parse::<IpAddr>().ok().filter(|it| it.is_ipv6() == v6);
        let version = if v6 { "IPv6" } else { "IPv4" };
        address.ok_or_else(|| format!("an {version} address"))?;
        Ok::<_, String>(Some(value.to_owned()))
    };
    match key {
        "ip" => {
            let address = address(false)?;
            let ipam = request.endpoint().ipam_config.get_or_insert_default();
            ipam.ipv4_address = address;
        }
        "ip6" => {
            let address = address(true)?;
            let ipam = request.endpoint().ipam_config.get_or_insert_default();
            ipam.ipv6_address = address;
        }
        "link-local-ip" => {
            value.parse::<IpAddr>().map_err(|_| "an IP address")?;
            let ipam = request.endpoint().ipam_config.get_or_insert_default();
            let addresses = ipam.link_local_ips.get_or_insert_default();
            addresses.push(value.to_owned());
        }
        "network-alias" => {
            let aliases = request.endpoint().aliases.get_or_insert_default();
            aliases.push(value.to_owned());
        }
        "mac-address" => {
            let bytes: Vec<&str> = value.split([':', '-']).collect();
            let is_hex_byte = |it: &&str| it.len() == 2 && u8::from_str_radix(it, 16).is_ok();
            if bytes.len() != 6 || !bytes.iter().all(is_hex_byte) {
                return Err("a MAC address such as 92:d0:c6:0a:29:33".into());
            }
            request.mac_address = Some(value.to_owned());
        }
        other => return Err(format!("only known network fields, got {other}")),
    }
    Ok(())
}

/// Returns whether `mode` names a user-defined network, which supports aliases and static
/// addresses.
pub(super) fn is_user_defined(mode: &str) -> bool {
    !matches!(mode, "" | "default" | "bridge" | "host" | "none") && !mode.starts_with("container:")
}

/// Moves the endpoint settings into the body's `EndpointsConfig`, once the network mode is final.
pub(in crate::docker) fn finish_endpoints(request: &mut CreateRequest) {
    let host = request.host_config();
    let mode = host.network_mode.clone().unwrap_or_default();
    let links = host.links.clone();
    if is_user_defined(&mode) && links.is_some() {
        request.endpoint().links = links;
    }
    let endpoint = request.endpoint.take();
    let endpoint = endpoint.filter(|it| is_user_defined(&mode) || *it != Default::default());
    let mut endpoints = std::mem::take(&mut request.extra_networks);
    endpoints.extend(endpoint.map(|it| (mode, it)));
    if !endpoints.is_empty() {
        let networks = request.body.networking_config.get_or_insert_default();
        let endpoints_config = networks.endpoints_config.get_or_insert_default();
        endpoints_config.extend(endpoints);
    }
}
