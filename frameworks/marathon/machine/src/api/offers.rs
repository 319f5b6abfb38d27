//! The `lastUnusedOffers` field of `/v2/queue`: offers in Marathon's format, each with the reason
//! why it did not match.

use super::response::AsString;
use crate::offer_rejections::DecodedOffer;
use serde::Serialize;
use tepui_framework_machine::{Timestamp, offer_matching::MismatchReason};
use tepui_model::wire::{self, value};

/// An offer that did not match a queued app.
#[derive(Serialize)]
pub(super) struct UnusedOfferJson<'a> {
    offer: OfferJson<'a>,
    reason: [AsString<MismatchReason>; 1],
    timestamp: Timestamp,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OfferJson<'a> {
    id: &'a str,
    hostname: &'a str,
    agent_id: &'a str,
    resources: Vec<ResourceJson<'a>>,
    attributes: Vec<NamedValueJson<'a>>,
}

#[derive(Serialize)]
struct ResourceJson<'a> {
    role: &'a str,
    #[serde(flatten)]
    amount: NamedValueJson<'a>,
}

/// The name and value of a resource or attribute. One of the value fields is set.
#[derive(Serialize)]
struct NamedValueJson<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scalar: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ranges: Option<Vec<RangeJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    set: Option<&'a [String]>,
}

#[derive(Serialize)]
struct RangeJson {
    begin: u64,
    end: u64,
}

fn ranges_to_json(ranges: &value::Ranges) -> Vec<RangeJson> {
    let ranges = ranges.range.iter().map(|it| RangeJson {
        begin: it.begin,
        end: it.end,
    });
    ranges.collect()
}

impl<'a> UnusedOfferJson<'a> {
    pub(super) fn new(last_offer: &'a DecodedOffer, reason: MismatchReason) -> UnusedOfferJson<'a> {
        let offer = &last_offer.offer;
        UnusedOfferJson {
            offer: OfferJson {
                id: &offer.id.value,
                hostname: &offer.hostname,
                agent_id: &offer.agent_id.value,
                resources: offer.resources.iter().map(ResourceJson::new).collect(),
                attributes: offer
                    .attributes
                    .iter()
                    .map(NamedValueJson::from_attribute)
                    .collect(),
            },
            reason: [AsString(reason)],
            timestamp: last_offer.received_at,
        }
    }
}

impl<'a> ResourceJson<'a> {
    fn new(resource: &'a wire::Resource) -> ResourceJson<'a> {
        let reservation = resource.reservations.last();
        ResourceJson {
            role: reservation.and_then(|it| it.role.as_deref()).unwrap_or("*"),
            amount: NamedValueJson {
                name: &resource.name,
                text: None,
                scalar: resource.scalar.as_ref().map(|it| it.value),
                ranges: resource.ranges.as_ref().map(ranges_to_json),
                set: resource.set.as_ref().map(|it| &*it.item),
            },
        }
    }
}

impl<'a> NamedValueJson<'a> {
    fn from_attribute(attribute: &'a wire::Attribute) -> NamedValueJson<'a> {
        NamedValueJson {
            name: &attribute.name,
            text: attribute.text.as_ref().map(|it| &*it.value),
            scalar: attribute.scalar.as_ref().map(|it| it.value),
            ranges: attribute.ranges.as_ref().map(ranges_to_json),
            set: attribute.set.as_ref().map(|it| &*it.item),
        }
    }
}
