//! Tests the certificates and the pinning of their CA.

use super::*;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
};
use std::sync::Arc;
use tepui_auth::hosts::HostComponent;

fn now() -> u64 {
    UnixTime::now().as_secs()
}

fn next(previous: Option<&Authority>) -> Authority {
    new_authority(previous, 120, now()).unwrap()
}

/// Returns the certificate and key of a role on 10.0.0.1, if such a host gets one.
fn certificate(ca: &Authority, component: HostComponent, role: Role) -> Option<[String; 2]> {
    let host = Host {
        name: "h".into(),
        address: [10, 0, 0, 1].into(),
        names: Default::default(),
        components: [component].into(),
    };
    let key = new_key().unwrap();
    let keys = [(role, public_key(&key).unwrap())].into();
    let mut issued = issue(ca, ("id", &host), &keys, now()).unwrap();
    Some([issued.certificates.remove(&role)?, key])
}

fn master(authority: &Authority) -> [String; 2] {
    certificate(authority, HostComponent::Master, Role::Master).unwrap()
}

fn trusting(ca: &Ca) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_slice(ca.root.as_bytes());
    roots.add(root.unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(tepui_tls::provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    builder.with_root_certificates(roots).with_no_client_auth()
}

fn pinning(authority: &Authority) -> ClientConfig {
    pinned_client(&pin(authority).unwrap()).unwrap()
}

fn connects(client: ClientConfig, name: &'static str, [chain, key]: &[String; 2]) -> bool {
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let server = ServerConfig::builder_with_provider(tepui_tls::provider());
    let server = server.with_safe_default_protocol_versions().unwrap();
    let server = server.with_no_client_auth();
    let server = server.with_single_cert(chain.collect(), key).unwrap();
    let client = ClientConnection::new(Arc::new(client), name.try_into().unwrap());
    let server = ServerConnection::new(Arc::new(server));
    let mut ends: [Connection; 2] = [client.unwrap().into(), server.unwrap().into()];
    while ends.iter().any(|it| it.is_handshaking()) {
        let mut bytes = Vec::new();
        ends[0].write_tls(&mut bytes).unwrap();
        let mut unread = &bytes[..];
        while !unread.is_empty() {
            ends[1].read_tls(&mut unread).unwrap();
            if ends[1].process_new_packets().is_err() {
                return false;
            }
        }
        ends.swap(0, 1);
    }
    true
}

#[test]
fn clients_and_tokens_outlast_three_rotations() {
    let first = next(None);
    let mut current = first.clone();
    for _ in 0..3 {
        current = next(Some(&current));
        for known in [&first, &current] {
            assert!(connects(
                trusting(&known.cluster),
                "10.0.0.1",
                &master(&current)
            ));
            assert!(connects(pinning(known), "10.0.0.1", &master(&current)));
        }
    }
    assert!(!connects(
        trusting(&current.cluster),
        "10.0.0.1",
        &master(&first)
    ));
}

#[test]
fn a_pin_admits_only_its_own_cas_servers_by_their_address() {
    let (own, other) = (next(None), next(None));
    assert!(connects(pinning(&own), "10.0.0.1", &master(&own)));
    assert!(!connects(pinning(&own), "10.0.0.2", &master(&own)));
    // The CA's certificate is public, so anyone can append it.
    let mut forged = master(&other);
    forged[0] += &own.cluster.root;
    assert!(!connects(pinning(&own), "10.0.0.1", &forged));
    let balancer = certificate(&own, HostComponent::Balancer, Role::Lb).unwrap();
    assert!(!connects(pinning(&own), "10.0.0.1", &balancer));
}

#[test]
fn an_agent_gets_nothing_that_masters_trust_as_a_peer() {
    let own = next(None);
    assert_eq!(certificate(&own, HostComponent::Agent, Role::Peer), None);
    let agent = certificate(&own, HostComponent::Agent, Role::Agent).unwrap();
    assert!(!connects(trusting(&own.peers), "10.0.0.1", &agent));
    let peer = certificate(&own, HostComponent::Master, Role::Peer).unwrap();
    assert!(connects(trusting(&own.peers), "10.0.0.1", &peer));
}

#[test]
fn only_a_master_is_certified_under_the_name_of_its_host() {
    let authority = next(None);
    let client = || trusting(&authority.cluster);
    assert!(connects(client(), "h", &master(&authority)));
    let agent = certificate(&authority, HostComponent::Agent, Role::Agent).unwrap();
    assert!(!connects(client(), "h", &agent));
    for unfit in ["10.0.0.2", "-h"] {
        let host = Host {
            name: unfit.into(),
            address: [10, 0, 0, 1].into(),
            names: BTreeSet::new(),
            components: [HostComponent::Master].into(),
        };
        assert!(master_names(&host).is_empty(), "{unfit}");
    }
}

/// rustls ignores the dates of a trust anchor, but OpenSSL does not.
#[test]
fn a_ca_made_by_a_clock_that_was_ahead_is_valid_after_its_correction() {
    let ahead = now() + 8 * 3600;
    let first = new_authority(None, 120, ahead).unwrap();
    let rotated = new_authority(Some(&first), 120, ahead).unwrap();
    for ca in [first.cluster, first.peers, rotated.cluster, rotated.peers] {
        for pem in ca.chain.iter().chain([&ca.root]) {
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let (_, certificate) = x509_parser::parse_x509_certificate(&der).unwrap();
            assert!(certificate.validity().is_valid(), "{}", ca.name);
        }
    }
}
