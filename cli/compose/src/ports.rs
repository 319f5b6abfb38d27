//! `ports` and `expose`. A published TCP port becomes a service port of the load balancers.

use crate::{
    Result,
    service::{Context, Service},
    tree::Item,
};
use core::net::IpAddr;
use serde_json::{Value, json};

const MAX_PORTS: usize = 1000;
/// The balancers' own ports for HTTP and HTTPS.
const WEB_PORTS: [u16; 2] = [80, 443];
/// The ports of Tepui's servers, which run on the balancers' hosts too.
const SERVER_PORTS: [u16; 9] = [53, 4400, 5050, 5051, 5052, 8080, 8123, 9090, 9091];

#[derive(Clone, Copy, Debug)]
struct Port<'a> {
    item: &'a Item,
    target: u16,
    is_udp: bool,
    /// 0 is any free port.
    published: Option<u16>,
    address: Option<IpAddr>,
}

pub(crate) fn read(service: &mut Service<'_>, context: &mut Context<'_>) -> Result<()> {
    let item = service.item;
    if service.is_on_host_network() {
        service.app["portDefinitions"] = json!([]);
        let warning = item
            .get("ports")
            .map(|ports| ports.problem("ignored on the host's network"));
        context.report.warnings.extend(warning);
        return Ok(());
    }
    let mut ports: Vec<Port<'_>> = Vec::new();
    for key in ["ports", "expose"] {
        for entry in item.get(key).map_or(Ok(&[][..]), Item::list)? {
            for mut port in parse(entry, context)? {
                port.published = port.published.filter(|_| key == "ports");
                let is_same = |other: &Port<'_>| {
                    (other.target, other.is_udp) == (port.target, port.is_udp)
                        && (port.published.is_none() || port.published == other.published)
                };
                if !ports.iter().any(is_same) {
                    ports.push(port);
                }
            }
            if ports.len() > MAX_PORTS {
                return Err(entry.problem(format!("a service has at most {MAX_PORTS} ports")));
            }
        }
    }
    choose_route_ports(service, &ports);
    let routes = service.extension["routes"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let mut mappings = Vec::new();
    for (index, port) in ports.iter().enumerate() {
        let protocol = if port.is_udp { "udp" } else { "tcp" };
        let mut mapping = json!({"containerPort": port.target, "protocol": protocol});
        if let Some(number) = service_port(port, !routes.is_empty(), context) {
            mapping["servicePort"] = number.into();
            service.app["labels"][format!("HAPROXY_{index}_GROUP")] = "external".into();
            let shown = if number == 0 {
                "a free port".to_owned()
            } else {
                format!("port {number}")
            };
            context.report.notes.push(format!(
                "{}: {shown} of the balancers leads to port {}",
                service.name, port.target
            ));
        }
        mappings.push(mapping);
    }
    for number in routes.iter().filter_map(|route| route["port"].as_u64()) {
        if !mappings
            .iter()
            .any(|mapping| mapping["containerPort"] == number)
        {
            mappings.push(json!({"containerPort": number, "protocol": "tcp"}));
        }
    }
    if mappings.is_empty() && !routes.is_empty() {
        return Err(item.problem(
            "its route needs the port on which it listens, as in {host: example.org, port: 80}",
        ));
    }
    service.app["container"]["portMappings"] = Value::Array(mappings);
    Ok(())
}

/// A route without a port would take the first, so it gets the one that is published as 80.
fn choose_route_ports(service: &mut Service<'_>, ports: &[Port<'_>]) {
    let is_web = |port: &Port<'_>| port.published == Some(80) && !port.is_udp;
    let Some(index) = ports.iter().position(is_web).filter(|index| *index > 0) else {
        return;
    };
    let routes = service.extension.get_mut("routes");
    for route in routes.and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(fields) = route.as_object_mut() {
            fields.entry("port").or_insert(ports[index].target.into());
        }
    }
}

/// Returns the balancers' port for a published one, which is 0 for any, or warns that there is none.
fn service_port(port: &Port<'_>, has_routes: bool, context: &mut Context<'_>) -> Option<u16> {
    let number = port.published?;
    let reason = if port.is_udp {
        "the balancers carry no UDP; to reach it from outside, use network_mode: host"
    } else if port
        .address
        .is_some_and(|address| !address.is_unspecified())
    {
        "it is meant for one address, and the balancers listen on all; remove the address to publish it"
    } else if WEB_PORTS.contains(&number) && has_routes {
        return None;
    } else if WEB_PORTS.contains(&number) {
        "the balancers share it by host name; add x-tepui: {routes: [{host: NAME}]}"
    } else if let Some(problem) = why_unavailable(number, context) {
        let warning = format!(
            "{problem}, so port {} gets a free one, which `tepui service show` names; to \
             choose it, publish another port",
            port.target
        );
        context.report.warnings.push(port.item.problem(warning));
        return Some(0);
    } else {
        return Some(number);
    };
    let warning = format!(
        "port {} is reachable only within the project: {reason}",
        port.target
    );
    context.report.warnings.push(port.item.problem(warning));
    None
}

fn why_unavailable(number: u16, context: &Context<'_>) -> Option<String> {
    if SERVER_PORTS.contains(&number) {
        return Some(format!("Tepui's servers use port {number}"));
    }
    let allowed = &context.settings.confinement.as_ref()?.service_ports;
    (number != 0 && !allowed.contains(&number)).then(|| {
        let (first, last) = (allowed.start(), allowed.end());
        format!("a team publishes only the ports {first} to {last}")
    })
}

fn parse<'a>(item: &'a Item, context: &mut Context<'_>) -> Result<Vec<Port<'a>>> {
    let (address, published, target, protocol) = if item.is_map() {
        let keys = ["target", "published", "host_ip", "protocol"];
        item.check_keys(&keys, &["app_protocol", "mode", "name"], context.report)?;
        let target = item.required("target")?.text()?;
        (
            item.text_of("host_ip")?,
            item.text_of("published")?,
            target,
            item.text_of("protocol")?,
        )
    } else {
        let text = item.text()?;
        let (text, protocol) = text
            .split_once('/')
            .map_or((text, None), |(text, protocol)| (text, Some(protocol)));
        let mut parts = text.rsplitn(3, ':');
        let (target, published) = (parts.next().unwrap_or_default(), parts.next());
        (parts.next(), published, target, protocol)
    };
    let invalid = || {
        item.problem("expected [[ADDRESS:]PUBLISHED:]PORT[/udp], with ports or ranges of ports from 1 to 65535")
    };
    let is_udp = match protocol.map(str::to_ascii_lowercase).as_deref() {
        None | Some("tcp") => false,
        Some("udp") => true,
        Some(_) => return Err(item.problem("expected the protocol tcp or udp")),
    };
    let address = address.filter(|address| !address.is_empty());
    let address = address.map(|address| address.trim_matches(['[', ']']).parse::<IpAddr>());
    let address = address.transpose().map_err(|_| invalid())?;
    let targets = range(target)
        .filter(|targets| targets[0] > 0)
        .ok_or_else(invalid)?;
    let published = match published.filter(|published| !published.is_empty()) {
        Some(text) => range(text).ok_or_else(invalid)?,
        None => vec![0; targets.len()],
    };
    // Of a range for one port, Docker takes any.
    if targets.len() > 1 && targets.len() != published.len() {
        return Err(item.problem("its two ranges differ in length"));
    }
    let port = |(target, published)| Port {
        item,
        target,
        is_udp,
        published: Some(published),
        address,
    };
    Ok(targets.into_iter().zip(published).map(port).collect())
}

/// Returns the ports of `80` or `80-89`, up to one more than a service can have.
fn range(text: &str) -> Option<Vec<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let ports = first.parse::<u16>().ok()?..=last.parse().ok()?;
    (!ports.is_empty()).then(|| ports.take(MAX_PORTS + 1).collect())
}
