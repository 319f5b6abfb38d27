//! Reads the result of a CNI plugin, in the formats of the specifications 0.1 to 1.0.

use crate::dns::DnsSettings;
use serde_json::{Value, json};
use std::net::IpAddr;

/// Returns the addresses with their prefix length.
fn cidrs(result: &Value) -> impl Iterator<Item = &Value> {
    let current = result["ips"].as_array().into_iter().flatten();
    let current = current.map(|it| &it["address"]);
    let legacy = [&result["ip4"]["ip"], &result["ip6"]["ip"]];
    current.chain(legacy.into_iter().filter(|it| !it.is_null()))
}

/// Returns the addresses of the interface, IPv4 first.
///
/// # Errors
/// One of them is invalid.
pub(super) fn addresses(result: &Value) -> Result<Vec<IpAddr>, String> {
    let parse = |cidr: &Value| {
        let address = cidr.as_str().and_then(|it| it.split('/').next());
        let address = address.and_then(|it| it.parse().ok());
        address.ok_or_else(|| format!("the plugin returned the invalid address {cidr}"))
    };
    let mut addresses: Vec<IpAddr> = cidrs(result).map(parse).collect::<Result<_, _>>()?;
    addresses.sort_by_key(IpAddr::is_ipv6);
    Ok(addresses)
}

/// Returns the DNS settings, which may be empty.
pub(super) fn dns(result: &Value) -> DnsSettings {
    let dns = &result["dns"];
    let words = |value: &Value| -> Vec<String> {
        let values = value.as_array().into_iter().flatten().chain([value]);
        let words = values.filter_map(Value::as_str);
        let words = words.flat_map(str::split_whitespace);
        words.map(str::to_owned).collect()
    };
    let nameservers = words(&dns["nameservers"]);
    let search = Some(words(&dns["search"])).filter(|it| !it.is_empty());
    DnsSettings {
        nameservers: nameservers.iter().flat_map(|it| it.parse()).collect(),
        search: search.unwrap_or_else(|| words(&dns["domain"])),
        options: words(&dns["options"]),
    }
}

/// Returns `result` as the `prevResult` of a plugin that uses the specification `version`.
pub(super) fn as_previous(result: &Value, version: &str) -> Value {
    let is_legacy = result.get("ip4").or(result.get("ip6")).is_some();
    if !is_legacy || version < "0.3.0" {
        return result.clone();
    }
    let ips = cidrs(result).map(|cidr| {
        let is_ipv6 = cidr.as_str().is_some_and(|it| it.contains(':'));
        json!({ "version": if is_ipv6 { "6" } else { "4" }, "address": cidr })
    });
    json!({ "cniVersion": version, "ips": ips.collect::<Value>(), "dns": result["dns"] })
}
