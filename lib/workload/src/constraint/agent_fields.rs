//! The fields of an agent that placement constraints can refer to, as strings.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};
use tepui_model::{Scalar, agent::FaultDomain, wire};

/// The attribute that the master adds to offers, with the name under which the agent's host has joined.
pub const HOST_NAME_ATTRIBUTE: &str = "tepui_host_name";

/// An agent's hostname, fault domain and attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentFields {
    /// The agent's hostname.
    pub hostname: Arc<str>,
    /// The region of the agent's fault domain.
    pub region: Option<Arc<str>>,
    /// The zone of the agent's fault domain.
    pub zone: Option<Arc<str>>,
    /// Attribute values as strings: `8`, `1.5`, `[1-2,5-9]`, `{a,b}`, or plain text. If a name
    /// occurs more than once, the first value wins.
    pub attributes: BTreeMap<String, String>,
}

impl AgentFields {
    /// Builds the fields from the hostname, domain and attributes that an agent reports.
    pub fn new(
        hostname: &str,
        domain: Option<&wire::DomainInfo>,
        attributes: &[wire::Attribute],
    ) -> AgentFields {
        let domain = domain.and_then(FaultDomain::from_wire);
        let mut values = BTreeMap::new();
        for it in attributes {
            values
                .entry(it.name.clone())
                .or_insert_with(|| format_attribute(it));
        }
        AgentFields {
            hostname: hostname.into(),
            region: domain.as_ref().map(|it| it.region.clone()),
            zone: domain.map(|it| it.zone),
            attributes: values,
        }
    }

    /// Adds the name under which the agent's host has joined, for an agent that no offer describes.
    pub fn with_host_name(mut self, name: Option<&str>) -> AgentFields {
        let attribute = name.map(|name| (HOST_NAME_ATTRIBUTE.to_owned(), name.to_owned()));
        self.attributes.extend(attribute);
        self
    }

    /// Returns what people call the agent: the name of its host, or else its hostname.
    pub fn display_name(&self) -> &str {
        self.alias("hostname").unwrap_or(&self.hostname)
    }

    /// Returns a second value of a field, which only the hostname has: the name of the host.
    pub(super) fn alias(&self, field: &str) -> Option<&str> {
        match field {
            "hostname" | "@hostname" => self.get(HOST_NAME_ATTRIBUTE),
            _ => None,
        }
    }

    /// Returns the agent's value for the field of a [`Constraint`](super::Constraint).
    pub fn get(&self, field: &str) -> Option<&str> {
        match field {
            "hostname" | "@hostname" => Some(&self.hostname),
            "@region" => self.region.as_deref(),
            "@zone" => self.zone.as_deref(),
            _ => self.attributes.get(field).map(String::as_str),
        }
    }
}

impl From<&wire::Offer> for AgentFields {
    fn from(offer: &wire::Offer) -> AgentFields {
        AgentFields::new(&offer.hostname, offer.domain.as_ref(), &offer.attributes)
    }
}

/// Formats an attribute's value the way Marathon does.
fn format_attribute(attribute: &wire::Attribute) -> String {
    use wire::value::Type;
    match attribute.r#type() {
        Type::Scalar => format_scalar(attribute.scalar.map_or(0.0, |it| it.value)),
        Type::Text => {
            let text = attribute.text.as_ref();
            text.map(|it| it.value.clone()).unwrap_or_default()
        }
        Type::Ranges => {
            let ranges = attribute.ranges.iter().flat_map(|it| &it.range);
            let mut ranges: Vec<_> = ranges.map(|it| (it.begin, it.end)).collect();
            ranges.sort_unstable();
            format_list(
                '[',
                ranges.iter().map(|(begin, end)| format!("{begin}-{end}")),
                ']',
            )
        }
        Type::Set => {
            let mut items: Vec<_> = attribute.set.iter().flat_map(|it| &it.item).collect();
            items.sort_unstable();
            format_list('{', items.into_iter().cloned(), '}')
        }
    }
}

/// Formats a number with at most three decimals and no trailing zeros.
pub(super) fn format_scalar(value: f64) -> String {
    let scalar = Scalar::from_f64_signed("attribute", value);
    scalar.map_or_else(|_| value.to_string(), |it| it.to_string())
}

fn format_list(open: char, items: impl Iterator<Item = String>, close: char) -> String {
    let mut text = String::from(open);
    for (index, item) in items.enumerate() {
        let comma = if index == 0 { "" } else { "," };
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{comma}{item}");
    }
    text.push(close);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::attribute::Attributes;

    #[test]
    fn attributes_are_formatted_like_marathon() {
        let attributes = "cores:8.0;speed:1.5;ports:[5-9,1-2];disks:{ssd,hdd};rack:a;rack:b";
        let attributes = Attributes::parse(attributes).unwrap().to_wire();
        let agent = AgentFields::new("one", None, &attributes);
        for (field, expected) in [
            ("hostname", Some("one")),
            ("@hostname", Some("one")),
            ("@region", None),
            ("cores", Some("8")),
            ("speed", Some("1.5")),
            ("ports", Some("[1-2,5-9]")),
            ("disks", Some("{hdd,ssd}")),
            ("rack", Some("a")),
            ("row", None),
        ] {
            assert_eq!(agent.get(field), expected, "{field}");
        }
    }
}
