//! Decides the response to a query.

use crate::{
    config::Config,
    message::{NameAt, Request, Response, Section, Transport},
    names::{self, Data},
    zone::{Kind, Zone},
};
use hickory_proto::{
    op::ResponseCode,
    rr::{DNSClass, RecordType},
};
use rand::{Rng, RngExt};
use std::{collections::BTreeSet, sync::Arc};

/// The longest TTLs of a name with an index, and of its absence. Peers look such a name up while the
/// instance is being replaced, and must not wait for a cache to learn the new address.
const INDEX_TTL: u32 = 5;
const INDEX_NEGATIVE_TTL: u32 = 1;

/// Writes the response to `query` to `out`, which stays empty if none is due. Returns the request
/// instead if it is for another server. `zone` is `None` before the first table.
pub(crate) fn answer(
    query: &[u8],
    transport: Transport,
    zone: Option<&Zone>,
    config: &Config,
    random: &mut impl Rng,
    out: &mut Vec<u8>,
) -> Option<Request> {
    let request = Request::parse(query, transport, out)?;
    let question = &request.question;
    let code = match (names::relative(&request.name, &config.domain), zone) {
        _ if request.edns.is_some_and(|(version, _)| version > 0) => ResponseCode::BADVERS,
        _ if matches!(question.query_type, RecordType::AXFR | RecordType::IXFR) => {
            ResponseCode::Refused
        }
        (None, _) => return Some(request),
        _ if !matches!(question.query_class, DNSClass::IN | DNSClass::ANY) => ResponseCode::Refused,
        (Some(_), None) => ResponseCode::ServFail,
        (Some(name), Some(zone)) => {
            answer_from_zone(&request, name, zone, config, random, out);
            return None;
        }
    };
    Response::new(&request, code, config, out).finish();
    None
}

fn answer_from_zone(
    request: &Request,
    name: &str,
    zone: &Zone,
    config: &Config,
    random: &mut impl Rng,
    out: &mut Vec<u8>,
) {
    let query_type = request.question.query_type;
    let sets = [
        (RecordType::A, Kind::A),
        (RecordType::AAAA, Kind::Aaaa),
        (RecordType::SRV, Kind::Srv),
    ];
    let is_asked = |it| query_type == it || query_type == RecordType::ANY;
    let sets = sets.map(|(it, kind)| {
        if is_asked(it) {
            zone.get(name, kind)
        } else {
            Default::default()
        }
    });
    let is_empty = sets.iter().all(|it| it.is_empty());
    let code = if is_empty && !zone.exists(name) {
        ResponseCode::NXDomain
    } else {
        ResponseCode::NoError
    };
    let mut response = Response::new(request, code, config, out);
    response.set_authoritative();
    if names::has_index(name) || tepui_endpoints::short_names::is_in_zone(name) {
        response.limit_ttl(if is_empty {
            INDEX_NEGATIVE_TTL
        } else {
            INDEX_TTL
        });
    }

    let (mut target, mut targets) = (String::new(), Vec::new());
    let records = sets.iter().filter(|it| !it.is_empty());
    let mut records = records.flat_map(|set| shuffled(set.len(), random).map(|it| &set[it].0));
    let is_complete = records.all(|data| match data {
        Data::Address(address) => response.address(Section::Answer, NameAt::QUESTION, *address),
        _ => {
            let at = data
                .target(&mut target)
                .and_then(|port| response.srv(port, &target));
            at.map(|at| targets.push((data, at))).is_some()
        }
    });
    if !is_complete {
        response.set_truncated();
    }

    // Like mesos-dns, this also sends the zone's records with the answers to ANY.
    let section = match (name.is_empty(), is_empty) {
        (true, _) => Some(Section::Answer),
        (false, false) if is_complete => Some(Section::Authority),
        _ => None,
    };
    let ns_section = section.filter(|_| is_asked(RecordType::NS));
    let server = ns_section.and_then(|it| response.ns(it));
    // It sends no SOA if an existing name has no SRV record.
    let is_bare =
        ns_section.is_some() || query_type == RecordType::SRV && code == ResponseCode::NoError;
    if let Some(section) = section.filter(|_| is_asked(RecordType::SOA)) {
        response.soa(section, zone.serial, config.ttl);
    } else if is_empty && !is_bare {
        response.soa(Section::Authority, zone.serial, config.negative_ttl);
    }
    if let Some(at) = server.filter(|_| name.is_empty())
        && let Some(server) = names::relative(&config.soa_mname, &config.domain)
    {
        response.glue(at, &zone.addresses(server));
    }

    // Several ports can share a target.
    let mut glued = BTreeSet::new();
    for (data, at) in targets {
        let is_new = match data {
            Data::TaskPort { instance, view, .. } => {
                glued.insert((Arc::as_ptr(instance), Some(*view)))
            }
            _ => glued.insert((std::ptr::null(), None)),
        };
        if is_new && !response.glue(at, &zone.target_addresses(data)) {
            break;
        }
    }
    response.finish();
}

/// Returns `0..count` in a random order, at a constant cost for each item that is taken: from a
/// random start, in steps that have no common divisor with `count`.
fn shuffled<R: Rng>(count: usize, random: &mut R) -> impl Iterator<Item = usize> + use<R> {
    fn gcd(a: usize, b: usize) -> usize {
        if b == 0 { a } else { gcd(b, a % b) }
    }
    let (start, mut step) = (
        random.random_range(0..count),
        random.random_range(1..=count),
    );
    while gcd(count, step) != 1 {
        step += 1;
    }
    (0..count).map(move |it| (start + it * step) % count)
}
