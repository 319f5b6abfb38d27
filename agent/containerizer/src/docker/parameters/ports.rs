//! The `publish` and `expose` parameters.

use bollard::models::{ContainerCreateBody, PortBinding};
use std::net::IpAddr;

/// Maximum number of ports exposed by all parameters of a container: enough for every port of all
/// three protocols, plus some duplicates.
pub const MAX_EXPOSED_PORTS: usize = 200_000;

/// Maximum number of ports published by all parameters of a container. The engine may run a proxy
/// process for each, outside any task's resource limits.
pub const MAX_PUBLISHED_PORTS: usize = 1000;

/// An inclusive port range.
type PortRange = (u16, u16);

fn parse_range(text: &str) -> Option<PortRange> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): PortRange = (first.parse().ok()?, last.parse().ok()?);
    (first > 0 && first <= last).then_some((first, last))
}

fn split_protocol(text: &str) -> Option<(&str, String)> {
    let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    matches!(protocol.as_str(), "tcp" | "udp" | "sctp").then_some((port, protocol))
}

/// Applies an `expose` parameter such as `80` or `8080-8090/udp`. Returns `None` if it is invalid.
pub fn expose(body: &mut ContainerCreateBody, value: &str) -> Option<()> {
    let (ports, protocol) = split_protocol(value)?;
    let (first, last) = parse_range(ports)?;
    let exposed = body.exposed_ports.get_or_insert_default();
    // This may add duplicates; `CreateRequest::finish` removes them in one pass.
    exposed.extend((first..=last).map(|port| format!("{port}/{protocol}")));
    Some(())
}

/// Applies a `publish` parameter: `[address:][host port:]container
/// port[/protocol]`, where ports may be ranges, or `published=8080,target=80`. Returns `None` if it
/// is invalid.
pub fn publish(body: &mut ContainerCreateBody, value: &str) -> Option<()> {
    let short;
    let value = if value.contains('=') {
        short = to_short_syntax(value)?;
        &short
    } else {
        value
    };
    let (value, protocol) = split_protocol(value)?;
    let (host_ports, container_ports) = value.rsplit_once(':').unwrap_or(("", value));
    let (address, host_ports) = host_ports.rsplit_once(':').unwrap_or(("", host_ports));
    let address = address
        .strip_prefix('[')
        .map_or(Some(address), |it| it.strip_suffix(']'))?;
    let address = match address {
        "" => None,
        other => Some(other.parse::<IpAddr>().ok()?.to_string()),
    };
    let (first, last) = parse_range(container_ports)?;
    let host_range = match host_ports {
        // The engine picks any free port.
        "" | "0" => None,
        other => Some(parse_range(other)?),
    };
    let count = last - first;
    let host_port = |offset: u16| match host_range {
        None => Some(String::new()),
        Some((first, last)) if last - first == count => Some((first + offset).to_string()),
        // The engine picks a free port from the range.
        Some(_) if count == 0 => Some(host_ports.to_owned()),
        Some(_) => None,
    };
    for offset in 0..=count {
        let port = format!("{}/{protocol}", first + offset);
        expose(body, &port)?;
        let host = body.host_config.get_or_insert_default();
        host.port_bindings
            .get_or_insert_default()
            .entry(port)
            .or_default()
            .get_or_insert_default()
            .push(PortBinding {
                host_ip: address.clone(),
                host_port: Some(host_port(offset)?),
            });
    }
    Some(())
}

fn to_short_syntax(value: &str) -> Option<String> {
    let (mut target, mut published, mut protocol) = (None, "", "tcp");
    for field in value.split(',') {
        match field.split_once('=')? {
            ("target", it) => target = Some(it),
            ("published", it) => published = it,
            ("protocol", it) => protocol = it,
            ("mode", _) => {}
            _ => return None,
        }
    }
    Some(format!("{published}:{}/{protocol}", target?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn published(value: &str) -> Option<Vec<String>> {
        let mut body = ContainerCreateBody::default();
        publish(&mut body, value)?;
        let bindings = body.host_config?.port_bindings?;
        let mut all: Vec<String> = bindings
            .into_iter()
            .flat_map(|(port, all)| {
                let all = all.unwrap_or_default().into_iter();
                all.map(move |it| {
                    let ip = it.host_ip.unwrap_or_default();
                    format!("{ip} {} {port}", it.host_port.unwrap_or_default())
                })
            })
            .collect();
        all.sort();
        assert_eq!(body.exposed_ports?.len(), all.len());
        Some(all)
    }

    #[test]
    fn published_ports() {
        for (value, expected) in [
            ("80", &["  80/tcp"][..]),
            ("8080:80", &[" 8080 80/tcp"]),
            ("8080:80/UDP", &[" 8080 80/udp"]),
            ("127.0.0.1:8080:80", &["127.0.0.1 8080 80/tcp"]),
            ("127.0.0.1::80", &["127.0.0.1  80/tcp"]),
            ("0:80", &["  80/tcp"]),
            ("[::1]:8080:80", &["::1 8080 80/tcp"]),
            ("8000-8001:90-91", &[" 8000 90/tcp", " 8001 91/tcp"]),
            ("8000-8010:80", &[" 8000-8010 80/tcp"]),
            ("published=8080,target=80,protocol=udp", &[" 8080 80/udp"]),
        ] {
            assert_eq!(published(value).expect(value), expected, "{value}");
        }
        for value in [
            "",
            "x:80",
            "80/x",
            "8000-8001:80-90",
            "0:0",
            "h:1:2",
            "published=1",
        ] {
            assert_eq!(published(value), None, "{value}");
        }
    }
}
