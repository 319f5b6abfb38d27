//! `lastUnusedOffers` of `/v2/queue`: offers as Marathon shows them, and why each was of no use.

use super::response::Text;
use crate::offer_rejections::Offered;
use serde::Serialize;
use tepui_driver_machine::{Timestamp, offer_matching::Reason};
use tepui_model::wire::{self, value};

/// An offer that something could not use.
#[derive(Serialize)]
pub(super) struct Unused<'a> {
    offer: Offer<'a>,
    reason: [Text<Reason>; 1],
    timestamp: Timestamp,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Offer<'a> {
    id: &'a str,
    hostname: &'a str,
    agent_id: &'a str,
    resources: Vec<Resource<'a>>,
    attributes: Vec<Amount<'a>>,
}

#[derive(Serialize)]
struct Resource<'a> {
    role: &'a str,
    #[serde(flatten)]
    amount: Amount<'a>,
}

/// A resource or an attribute: one of these is there.
#[derive(Serialize)]
struct Amount<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scalar: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ranges: Option<Vec<Range>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    set: Option<&'a [String]>,
}

#[derive(Serialize)]
struct Range {
    begin: u64,
    end: u64,
}

fn ranges(ranges: &value::Ranges) -> Vec<Range> {
    let ranges = ranges.range.iter().map(|it| Range {
        begin: it.begin,
        end: it.end,
    });
    ranges.collect()
}

impl<'a> Unused<'a> {
    pub(super) fn new(offered: &'a Offered, reason: Reason) -> Unused<'a> {
        let offer = &offered.offer;
        Unused {
            offer: Offer {
                id: &offer.id.value,
                hostname: &offer.hostname,
                agent_id: &offer.agent_id.value,
                resources: offer.resources.iter().map(Resource::new).collect(),
                attributes: offer.attributes.iter().map(Amount::of).collect(),
            },
            reason: [Text(reason)],
            timestamp: offered.at,
        }
    }
}

impl<'a> Resource<'a> {
    fn new(resource: &'a wire::Resource) -> Resource<'a> {
        let reserved = resource.reservations.last();
        Resource {
            role: reserved.and_then(|it| it.role.as_deref()).unwrap_or("*"),
            amount: Amount {
                name: &resource.name,
                text: None,
                scalar: resource.scalar.as_ref().map(|it| it.value),
                ranges: resource.ranges.as_ref().map(ranges),
                set: resource.set.as_ref().map(|it| &*it.item),
            },
        }
    }
}

impl<'a> Amount<'a> {
    fn of(attribute: &'a wire::Attribute) -> Amount<'a> {
        Amount {
            name: &attribute.name,
            text: attribute.text.as_ref().map(|it| &*it.value),
            scalar: attribute.scalar.as_ref().map(|it| it.value),
            ranges: attribute.ranges.as_ref().map(ranges),
            set: attribute.set.as_ref().map(|it| &*it.item),
        }
    }
}
