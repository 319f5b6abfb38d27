//! Forwarding of other domains.

use crate::{Dns, PATIENCE, cluster};
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use std::{
    net::UdpSocket,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

/// Starts a resolver for `domain`, in which `web.shop.marathon` has this many addresses.
fn upstream(domain: &str, tasks: u16) -> Dns {
    let dns = Dns::start(&format!(r#""domain": "{domain}""#));
    dns.tables.send_replace(Some(cluster(tasks)));
    crate::until(|| !dns.short(&format!("leader.{domain}")).is_empty());
    dns
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn query(id: u16, name: &str) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = id;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

fn receive(socket: &UdpSocket) -> (Message, std::net::SocketAddr) {
    let mut buffer = [0; 512];
    let (size, sender) = socket.recv_from(&mut buffer).unwrap();
    (Message::from_vec(&buffer[..size]).unwrap(), sender)
}

#[test]
fn other_domains_go_to_the_resolvers_of_their_zone() {
    let (silent, general, special) = (socket(), upstream("test", 100), upstream("in.test", 1));
    // The first does not respond, and the second refuses.
    let dns = Dns::start(&format!(
        r#""timeout": 1, "resolvers": ["{}", "{1}", "{2}"], "zoneResolvers": {{"In.Test.": ["{1}"]}}"#,
        silent.local_addr().unwrap(),
        special.address,
        general.address,
    ));
    dns.expect("nobody.test", &["status: NXDOMAIN"]);
    assert_eq!(dns.short("web.shop.marathon.in.test"), ["10.0.0.1"]);
    dns.expect("+noedns +ignore web.shop.marathon.test", &[" tc "]);
    assert_eq!(dns.short("+noedns web.shop.marathon.test").len(), 100);
    dns.expect(
        "web.shop.marathon.mesos",
        &["status: SERVFAIL", "qr rd ra;"],
    );
}

/// Starts a resolver that responds to a name with the code that `decide` returns, if any.
fn resolver(
    decide: impl Fn(&str) -> Option<ResponseCode> + Send + 'static,
) -> std::net::SocketAddr {
    let (socket, mut buffer) = (socket(), [0; 512]);
    let address = socket.local_addr().unwrap();
    socket.set_read_timeout(None).unwrap();
    std::thread::spawn(move || {
        while let Ok((size, sender)) = socket.recv_from(&mut buffer) {
            let query = Message::from_vec(&buffer[..size]).unwrap();
            if let Some(code) = decide(&query.queries[0].name.to_ascii()) {
                buffer[2..4].copy_from_slice(&[0x80, code.low()]);
                socket.send_to(&buffer[..size], sender).unwrap();
            }
        }
    });
    address
}

#[test]
fn one_servfail_does_not_move_forwarding() {
    let first = resolver(|name| match name {
        "flaky.test." => Some(ResponseCode::ServFail),
        _ => Some(ResponseCode::NoError),
    });
    let second = resolver(|_| Some(ResponseCode::NXDomain));
    let dns = Dns::start(&format!(
        r#""timeout": 30, "resolvers": ["{first}", "{second}"]"#
    ));
    dns.expect("flaky.test", &["status: NXDOMAIN"]);
    dns.expect("db.test", &["status: NOERROR"]);
}

#[test]
fn the_first_resolver_is_used_again_after_an_outage() {
    let is_up = Arc::new(AtomicBool::new(false));
    let first = resolver({
        let is_up = is_up.clone();
        move |_| is_up.load(SeqCst).then_some(ResponseCode::NoError)
    });
    let second = resolver(|_| Some(ResponseCode::NXDomain));
    let dns = Dns::start(&format!(
        r#""timeout": 1, "resolvers": ["{first}", "{second}"]"#
    ));
    for _ in 0..2 {
        crate::until(|| dns.dig("db.test").contains("status: NXDOMAIN"));
    }
    is_up.store(true, SeqCst);
    crate::until(|| dns.dig("db.test").contains("status: NOERROR"));
}

#[test]
fn a_response_must_match_the_query() {
    let (resolver, client) = (socket(), socket());
    let dns = Dns::start(&format!(
        r#""timeout": 30, "resolvers": ["{}"]"#,
        resolver.local_addr().unwrap()
    ));
    client.send_to(&query(7, "a.test."), dns.address).unwrap();
    let (forwarded, sender) = receive(&resolver);
    let id = forwarded.metadata.id;
    for (id, name, code) in [(!id, "a.test.", 0), (id, "b.test.", 0), (id, "a.test.", 3)] {
        let mut response = query(id, name);
        response[2..4].copy_from_slice(&[0x80, code]);
        resolver.send_to(&response, sender).unwrap();
    }
    let response = receive(&client).0.metadata;
    assert_eq!(
        (response.id, response.response_code),
        (7, ResponseCode::NXDomain)
    );
}

#[test]
fn queries_in_flight_are_bounded() {
    let (resolver, client) = (socket(), socket());
    let dns = Dns::start(&format!(
        r#""timeout": 600, "resolvers": ["{}"]"#,
        resolver.local_addr().unwrap()
    ));
    dns.publish(cluster(1));
    for id in 0..256 {
        client.send_to(&query(id, "a.test."), dns.address).unwrap();
        receive(&resolver);
    }
    dns.expect("a.test", &["status: SERVFAIL"]);
    assert_eq!(dns.short("web.shop.marathon.mesos"), ["10.0.0.1"]);
}
