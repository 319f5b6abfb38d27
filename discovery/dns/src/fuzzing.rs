//! Entry points for the fuzz target and for tests. Not part of the public API.

use crate::{
    answer::answer,
    config::Config,
    message::{MAX_UDP_SIZE, Transport},
    zone::{Changes, Zone},
};
use hickory_proto::op::{Message, MessageType};
use std::{net::IpAddr, sync::LazyLock};
use tepui_endpoints::{Endpoint, EndpointState, NetworkMode, Protocol, Service, Table, Task};

/// Returns a table with the app `/shop/web`. Its task `web.N` is ready at `10.0.0.0` plus N, with
/// the port `http` at 31000.
pub fn sample_table(tasks: u16) -> Table {
    let mut table = Table::default();
    table.put_service(Service {
        key: "web".into(),
        name: "/shop/web".into(),
        framework_id: "f1".into(),
        framework: "marathon".into(),
        ..Service::default()
    });
    for number in 1..=tasks {
        let [high, low] = number.to_be_bytes();
        let address = IpAddr::from([10, 0, high, low]);
        table.put_task(Task {
            service: "web".into(),
            id: format!("web.{number}").into(),
            name: "web.shop".into(),
            discovery_name: Some("web.shop".into()),
            state: EndpointState::Ready,
            since: 0,
            is_checked: true,
            agent_id: format!("cluster-S{number}").into(),
            host: address.to_string(),
            host_address: address,
            network: NetworkMode::Host,
            addresses: vec![address],
            host_ports: vec![31000],
            endpoints: vec![Endpoint {
                index: 0,
                name: Some("http".into()),
                protocol: Protocol::Tcp,
                address,
                port: 31000,
                labels: Default::default(),
            }],
            labels: Default::default(),
            version: None,
            index: None,
            inner_addresses: Box::default(),
            launched_at: 0,
            user: Default::default(),
        });
    }
    table
}

/// Checks that any query gets no response, or a well-formed one that the client can take.
pub fn query(data: &[u8]) {
    static SERVER: LazyLock<(Config, Zone)> = LazyLock::new(|| {
        let config = Config::new(&Default::default(), &Default::default()).unwrap();
        let mut zone = Zone::default();
        zone.apply(
            Changes::between(&Table::default(), &sample_table(70), &config),
            &config,
        );
        (config, zone)
    });
    let (config, zone) = &*SERVER;
    for transport in [Transport::Udp, Transport::Tcp] {
        let mut out = Vec::new();
        answer(
            data,
            transport,
            Some(zone),
            config,
            &mut rand::rng(),
            &mut out,
        );
        if out.is_empty() {
            continue;
        }
        let response = Message::from_vec(&out).expect("the response is malformed");
        assert_eq!(response.metadata.message_type, MessageType::Response);
        assert_eq!(out[..2], data[..2]);
        let limit = Message::from_vec(data).map_or(512, |it| it.max_payload().into());
        assert!(transport == Transport::Tcp || out.len() <= MAX_UDP_SIZE.min(limit));
    }
}

#[test]
fn corpus() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/dns");
    let files: Vec<_> = std::fs::read_dir(folder).unwrap().collect();
    assert!(!files.is_empty());
    for file in files {
        let data = std::fs::read(file.unwrap().path()).unwrap();
        for index in 0..data.len() {
            query(&data[..=index]);
            for byte in [0, 1, b'.', 0xc0, 0xff] {
                query(&[&data[..index], &[byte], &data[index + 1..]].concat());
            }
        }
    }
}
