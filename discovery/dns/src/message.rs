//! Reads queries and writes responses.
//!
//! hickory-proto parses what clients send. Responses are written directly, because their few
//! record types need no more, and a query then costs no allocation for each record.

use crate::config::Config;
use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode},
    rr::RecordType,
};
use std::net::IpAddr;

/// The largest message over UDP, in both directions.
pub(crate) const MAX_UDP_SIZE: usize = 4096;
const MIN_UDP_SIZE: usize = 512;
const HEADER_SIZE: usize = 12;
const OPT_SIZE: usize = 11;

// Bits of the header's third byte.
const RESPONSE: u8 = 0x80;
const OPCODE_AND_RECURSION_DESIRED: u8 = 0x79;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
// Bits of its fourth byte.
const RECURSION_AVAILABLE: u8 = 0x80;
const CHECKING_DISABLED: u8 = 0x10;

/// How a query arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// A well-formed query with one question.
pub(crate) struct Request {
    /// The ID and the flags.
    header: [u8; 4],
    pub(crate) question: Query,
    /// The name in lower case and without the final dot. A byte that none of our labels has, such
    /// as a dot, is replaced by a space.
    pub(crate) name: String,
    /// The EDNS version and the DNSSEC OK bit.
    pub(crate) edns: Option<(u8, bool)>,
    pub(crate) transport: Transport,
    /// The size of the largest response that the client takes.
    pub(crate) limit: usize,
}

impl Request {
    /// Parses a query. Otherwise `out` has the error response, or is empty if none is due.
    pub(crate) fn parse(bytes: &[u8], transport: Transport, out: &mut Vec<u8>) -> Option<Request> {
        out.clear();
        // Answering a response could start an endless exchange.
        let header: [u8; 4] = *bytes
            .first_chunk()
            .filter(|it| bytes.len() >= HEADER_SIZE && it[2] & RESPONSE == 0)?;
        let mut reject = |code| {
            write_header(header, code, out);
            None
        };
        let Ok(mut message) = Message::from_vec(bytes) else {
            return reject(ResponseCode::FormErr);
        };
        if message.metadata.op_code != OpCode::Query {
            return reject(ResponseCode::NotImp);
        }
        let Some(question) = message.queries.pop().filter(|_| message.queries.is_empty()) else {
            return reject(ResponseCode::FormErr);
        };
        let mut name = String::with_capacity(question.name.len());
        for label in question.name.iter() {
            name.extend(label.iter().map(|it| {
                if it.is_ascii_graphic() && *it != b'.' {
                    char::from(it.to_ascii_lowercase())
                } else {
                    ' '
                }
            }));
            name.push('.');
        }
        name.pop();
        let limit = match transport {
            Transport::Udp => usize::from(message.max_payload()).clamp(MIN_UDP_SIZE, MAX_UDP_SIZE),
            Transport::Tcp => u16::MAX.into(),
        };
        let edns = message
            .edns
            .as_ref()
            .map(|it| (it.version(), it.flags().dnssec_ok));
        Some(Request {
            header,
            question,
            name,
            edns,
            transport,
            limit,
        })
    }
}

fn write_header(request: [u8; 4], code: ResponseCode, out: &mut Vec<u8>) {
    out.clear();
    out.extend(&request[..2]);
    out.push(RESPONSE | request[2] & OPCODE_AND_RECURSION_DESIRED);
    out.push(request[3] & CHECKING_DISABLED | code.low());
    out.resize(HEADER_SIZE, 0);
}

fn write_question(question: &Query, out: &mut Vec<u8>) {
    out[5] = 1;
    write_name(question.name.iter(), out);
    out.extend(u16::from(question.query_type).to_be_bytes());
    out.extend(u16::from(question.query_class).to_be_bytes());
}

/// Writes the response for a client that may not ask. It has only the question, so it cannot amplify
/// an attack on a forged address.
pub(crate) fn refuse(query: &[u8], transport: Transport, out: &mut Vec<u8>) {
    if let Some(request) = Request::parse(query, transport, out) {
        write_header(request.header, ResponseCode::Refused, out);
        write_question(&request.question, out);
    }
}

/// A section of a message, as the offset of its count in the header.
#[derive(Clone, Copy)]
pub(crate) enum Section {
    Answer = 6,
    Authority = 8,
    Additional = 10,
}

/// A name in the response, as its offset.
#[derive(Clone, Copy)]
pub(crate) struct NameAt(usize);

impl NameAt {
    pub(crate) const QUESTION: NameAt = NameAt(HEADER_SIZE);
}

/// A response in the making. Sections are written in their order, and each method that adds a
/// record tells whether it fitted.
pub(crate) struct Response<'a> {
    out: &'a mut Vec<u8>,
    request: &'a Request,
    config: &'a Config,
    code: ResponseCode,
    max_ttl: u32,
}

impl<'a> Response<'a> {
    pub(crate) fn new(
        request: &'a Request,
        code: ResponseCode,
        config: &'a Config,
        out: &'a mut Vec<u8>,
    ) -> Response<'a> {
        write_header(request.header, code, out);
        out[3] |= if config.recurse_on {
            RECURSION_AVAILABLE
        } else {
            0
        };
        write_question(&request.question, out);
        Response {
            out,
            request,
            config,
            code,
            max_ttl: u32::MAX,
        }
    }

    /// Limits the TTL of the records that follow.
    pub(crate) fn limit_ttl(&mut self, seconds: u32) {
        self.max_ttl = seconds;
    }

    pub(crate) fn set_authoritative(&mut self) {
        self.out[2] |= AUTHORITATIVE;
    }

    /// Tells the client to ask again over TCP, unless it already did.
    pub(crate) fn set_truncated(&mut self) {
        if self.config.set_truncate_bit && self.request.transport == Transport::Udp {
            self.out[2] |= TRUNCATED;
        }
    }

    /// Returns whether `size` more bytes fit.
    fn has_room(&self, size: usize) -> bool {
        let reserved = self.request.edns.map_or(0, |_| OPT_SIZE);
        self.out.len() + size + reserved <= self.request.limit
    }

    fn increment(&mut self, section: Section) {
        let count = &mut self.out[section as usize..][..2];
        let next = u16::from_be_bytes([count[0], count[1]]) + 1;
        count.copy_from_slice(&next.to_be_bytes());
    }

    fn record(
        &mut self,
        section: Section,
        owner: NameAt,
        record_type: RecordType,
        ttl: u32,
        write_data: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        // A compression pointer has 14 bits.
        if owner.0 >= 1 << 14 {
            return false;
        }
        let start = self.out.len();
        self.out.extend((0xc000 | owner.0 as u16).to_be_bytes());
        self.out.extend(u16::from(record_type).to_be_bytes());
        self.out.extend([0, 1]);
        self.out.extend(ttl.min(self.max_ttl).to_be_bytes());
        self.out.extend([0, 0]);
        let data = self.out.len();
        write_data(self.out);
        if !self.has_room(0) {
            self.out.truncate(start);
            return false;
        }
        let size = (self.out.len() - data) as u16;
        self.out[data - 2..data].copy_from_slice(&size.to_be_bytes());
        self.increment(section);
        true
    }

    pub(crate) fn address(&mut self, section: Section, owner: NameAt, address: IpAddr) -> bool {
        let ttl = self.config.ttl;
        match address {
            IpAddr::V4(it) => self.record(section, owner, RecordType::A, ttl, |out| {
                out.extend(it.octets())
            }),
            IpAddr::V6(it) => self.record(section, owner, RecordType::AAAA, ttl, |out| {
                out.extend(it.octets())
            }),
        }
    }

    /// Adds the addresses of an SRV or NS target if all of them fit, since clients cache them as a set.
    pub(crate) fn glue(&mut self, target: NameAt, addresses: &[IpAddr]) -> bool {
        let size = addresses
            .iter()
            .map(|it| if it.is_ipv4() { 16 } else { 28 });
        self.has_room(size.sum())
            && addresses
                .iter()
                .all(|it| self.address(Section::Additional, target, *it))
    }

    /// Adds an SRV answer, and returns where its target is. RFC 2782 forbids compressing it.
    pub(crate) fn srv(&mut self, port: u16, target: &str) -> Option<NameAt> {
        let (config, mut target_at) = (self.config, 0);
        let fits = self.record(
            Section::Answer,
            NameAt::QUESTION,
            RecordType::SRV,
            config.ttl,
            |out| {
                out.extend(
                    [0, config.srv_weight, port]
                        .map(u16::to_be_bytes)
                        .as_flattened(),
                );
                target_at = out.len();
                write_name(labels(target).chain(labels(&config.domain)), out);
            },
        );
        fits.then_some(NameAt(target_at))
    }

    /// Returns where the domain is in the question, whose name must end with it.
    fn apex(&self) -> NameAt {
        NameAt(HEADER_SIZE + self.request.name.len() - self.config.domain.len())
    }

    /// Adds the zone's NS record, and returns where the server's name is.
    pub(crate) fn ns(&mut self, section: Section) -> Option<NameAt> {
        let (config, mut server_at) = (self.config, 0);
        let fits = self.record(section, self.apex(), RecordType::NS, config.ttl, |out| {
            server_at = out.len();
            write_name(labels(&config.soa_mname), out);
        });
        fits.then_some(NameAt(server_at))
    }

    /// Adds the zone's SOA record.
    pub(crate) fn soa(&mut self, section: Section, serial: u32, ttl: u32) -> bool {
        let config = self.config;
        self.record(section, self.apex(), RecordType::SOA, ttl, |out| {
            write_name(labels(&config.soa_mname), out);
            write_name(labels(&config.soa_rname), out);
            let numbers = [
                serial,
                config.soa_refresh,
                config.soa_retry,
                config.soa_expire,
                config.soa_minttl,
            ];
            out.extend(numbers.map(u32::to_be_bytes).as_flattened());
        })
    }

    /// Completes the response with the OPT record, if the query had one.
    pub(crate) fn finish(mut self) {
        if let Some((_, dnssec_ok)) = self.request.edns {
            self.out.push(0);
            self.out.extend(u16::from(RecordType::OPT).to_be_bytes());
            self.out.extend((MAX_UDP_SIZE as u16).to_be_bytes());
            self.out
                .extend([self.code.high(), 0, u8::from(dnssec_ok) << 7, 0, 0, 0]);
            self.increment(Section::Additional);
        }
    }
}

fn labels(name: &str) -> impl Iterator<Item = &[u8]> {
    name.as_bytes().split(|it| *it == b'.')
}

fn write_name<'a>(labels: impl Iterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    for label in labels {
        out.push(label.len() as u8);
        out.extend(label);
    }
    out.push(0);
}
