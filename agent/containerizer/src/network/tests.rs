//! Tests of the configurations that plugins receive, their results and the stored record.

use super::{cni_config::Attachment, *};
use crate::stored_format_tests::samples_of;
use serde_json::{Value, json};
use tepui_model::wire::{self, network_info};

fn info_with_port() -> wire::NetworkInfo {
    wire::NetworkInfo {
        name: Some("front".into()),
        port_mappings: vec![network_info::PortMapping {
            host_port: 31000,
            container_port: 80,
            protocol: None,
        }],
        ..Default::default()
    }
}

fn attach(config: &Value, info: &wire::NetworkInfo) -> Result<Attachment, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("0-other.conf"), "{ not JSON").unwrap();
    fs::write(dir.path().join("1.conflist"), config.to_string()).unwrap();
    let network = cni_config::find(dir.path(), "front").unwrap();
    network.unwrap().attachment(info, 1)
}

#[test]
fn plugins_receive_labels_addresses_and_the_network_info() {
    let label = wire::Label {
        key: "a;IP=1".into(),
        value: Some("b".into()),
    };
    let info = wire::NetworkInfo {
        labels: Some(wire::Labels {
            labels: vec![label],
        }),
        ip_addresses: vec![network_info::IpAddress {
            protocol: None,
            ip_address: Some("10.0.0.9".into()),
        }],
        ..info_with_port()
    };
    let config = json!({"cniVersion": "1.0.0", "name": "front", "plugins": [
        {"type": "calico", "args": {"cni": {"own": 1}}},
        {"type": "mapper", "capabilities": {"portMappings": true}},
    ]});
    let attachment = attach(&config, &info).unwrap();
    assert_eq!(attachment.interface, "eth1");
    let [first, mapper] = &attachment.plugins[..] else {
        panic!("{attachment:?}");
    };
    let labels = json!([{"key": "a;IP=1", "value": "b"}]);
    let network_info = json!({
        "name": "front",
        "ip_addresses": [{"protocol": "IPv4", "ip_address": "10.0.0.9"}],
        "labels": {"labels": labels},
        "port_mappings": [{"host_port": 31000, "container_port": 80}],
    });
    let expected = json!({"cniVersion": "1.0.0", "name": "front", "type": "calico", "args": {
        "org.apache.mesos": {"network_info": network_info},
        "cni": {"own": 1, "labels": labels, "ips": ["10.0.0.9"]},
    }});
    assert_eq!(json!(first), expected);
    let mapping = json!({"hostPort": 31000, "containerPort": 80, "protocol": "tcp"});
    assert_eq!(mapper["runtimeConfig"], json!({"portMappings": [mapping]}));
}

#[test]
fn the_mesos_port_mapper_becomes_its_delegate_and_portmap() {
    let mut config = json!({
        "name": "front",
        "type": "mesos-cni-port-mapper",
        "excludeDevices": ["br0", "eth9"],
        "delegate": {"type": "bridge", "bridge": "br0"},
    });
    let plugins = attach(&config, &info_with_port()).unwrap().plugins;
    let types: Vec<&Value> = plugins.iter().map(|it| &it["type"]).collect();
    assert_eq!(types, ["bridge", "portmap"]);
    assert_eq!(plugins[1]["conditionsV4"], json!(["!", "-i", "eth9"]));
    config["excludeDevices"][0] = json!("eth8");
    let error = attach(&config, &info_with_port()).unwrap_err();
    assert!(error.contains("1.conflist: `excludeDevices`"), "{error}");
}

#[test]
fn invalid_configurations_and_requests_are_named() {
    for (config, expected) in [
        (json!({"name": "front"}), "needs a `type`"),
        (json!({"name": "front", "type": "../sh"}), "needs a `type`"),
        (json!({"name": "front", "plugins": []}), "`plugins` must"),
    ] {
        let error = attach(&config, &info_with_port()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let mut info = info_with_port();
    info.ip_addresses.push(network_info::IpAddress {
        protocol: None,
        ip_address: Some("10.0.0.9;MAC=1".into()),
    });
    let error = attach(&json!({"name": "front", "type": "bridge"}), &info).unwrap_err();
    assert!(error.contains("is not an IP address"), "{error}");

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a.conf"), r#"{"name": "front",}"#).unwrap();
    let error = cni_config::find(dir.path(), "front").unwrap_err();
    assert!(error.contains("a.conf is not valid JSON"), "{error}");
}

#[test]
fn skipped_file_that_defines_the_network_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({"name": "front", "type": "bridge"}).to_string();
    std::fs::write(dir.path().join("front"), &config).unwrap();
    let advice = cni_config::describe_skipped(dir.path(), "front").unwrap();
    assert!(
        advice.contains("/front defines") && advice.contains(".conflist"),
        "{advice}"
    );
    assert_eq!(cni_config::describe_skipped(dir.path(), "back"), None);
    std::fs::write(dir.path().join("front.conf"), &config).unwrap();
    assert_eq!(cni_config::describe_skipped(dir.path(), "front"), None);
}

#[test]
fn old_and_new_results_are_read_alike() {
    let dns = json!({"nameservers": ["10.0.0.1"], "domain": "a", "options": ["ndots:2"]});
    let old = json!({"ip4": {"ip": "10.0.0.2/24"}, "ip6": {"ip": "fd00::2/64"}, "dns": dns});
    let ips = json!([{"address": "fd00::2/64"}, {"address": "10.0.0.2/24"}]);
    let converted = cni_result::as_previous(&old, "0.3.1");
    assert_eq!(converted["ips"][1]["version"], "6");
    for result in [json!({"ips": ips, "dns": dns}), converted, old] {
        let addresses = cni_result::addresses(&result).unwrap();
        assert_eq!(json!(addresses), json!(["10.0.0.2", "fd00::2"]));
        assert_eq!(
            cni_result::dns(&result).to_resolv_conf(),
            "nameserver 10.0.0.1\nsearch a\noptions ndots:2\n"
        );
    }
    assert!(cni_result::addresses(&json!({"ips": [{}]})).is_err());
}

#[test]
fn network_records_round_trip() {
    let samples = samples_of("network.json");
    assert!(!samples.is_empty());
    let dir = tempfile::tempdir().unwrap();
    // Every field is always written, so a new one fails the comparison.
    for sample in samples {
        fs::write(dir.path().join(&sample.name), sample.bytes()).unwrap();
        sample.assert_serialized(&NetworkRecord::read(dir.path()).unwrap());
    }
}
