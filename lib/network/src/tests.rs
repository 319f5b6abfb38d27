//! Tests of the table and of the comparison with a host. `tests/tests/virtual_networks/` runs the
//! commands.

use crate::{host::*, *};
use core::net::Ipv4Addr;
use serde_json::{Value, json};

const STORED: &str = r#"{"last_id":7,"networks":{"a":{"id":7,"subnet":"10.64.0.0/16","host_prefix":24,"mtu":null}},"hosts":{"192.0.2.1":0,"192.0.2.2":2},"nameservers":["192.0.2.9"]}"#;
const BARE: &str = r"2: eth0@if5: <BROADCAST,UP,LOWER_UP> mtu 9000 qdisc noqueue state UP\    link/ether 02:00:00:00:00:01
2: eth0    inet 192.0.2.1/24 scope global eth0\       valid_lft forever
default via 192.0.2.254 dev eth0
10.0.0.0/8 via 192.0.2.254 dev eth0
";
const SET_UP: &str = r"3: tpnet7-br: <BROADCAST,UP> mtu 8950 qdisc noqueue\    link/ether 02:74:0a:40:00:01
4: tpnet7-vx: <BROADCAST,UP> mtu 8950 qdisc noqueue\    link/ether 02:74:c0:00:02:01\    alias 192.0.2.1
3: tpnet7-br    inet 10.64.0.1/24 scope global tpnet7-br\       valid_lft forever
10.64.0.0/16 dev tpnet7-vx scope link src 10.64.0.1
10.64.2.0/24 via 192.0.2.2 dev tpnet7-vx src 10.64.0.1 onlink
192.0.2.2 dev tpnet7-vx lladdr 02:74:c0:00:02:02 PERMANENT
";

fn table() -> Table {
    serde_json::from_str(STORED).unwrap()
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, number)
}

fn membership(host: &Host) -> Result<Membership, String> {
    Membership::new(&table(), table().networks["a"], host, address(1))
}

#[test]
fn the_stored_table_stays_readable() {
    assert_eq!(serde_json::to_string(&table()).unwrap(), STORED);
}

#[test]
fn invalid_networks_are_refused_by_field() {
    let create = |fields: Value| {
        let mut new = json!({"name": "b", "subnet": "10.65.0.0/16"});
        new.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        table().create(
            &serde_json::from_value(new).unwrap(),
            &[[10, 9, 0, 1].into()],
        )
    };
    assert_eq!(create(json!({})), Ok(()));
    assert_eq!(
        create(json!({"name": "a", "subnet": "10.64.0.0/16"})),
        Ok(())
    );
    for (fields, expected) in [
        (json!({"name": "a"}), "name: 'a' exists"),
        (json!({"name": ""}), "name: expected"),
        (json!({"name": ".."}), "name: expected"),
        (json!({"name": "a,b"}), "name: expected"),
        (json!({"name": "a-"}), "name: expected"),
        (json!({"name": "a".repeat(64)}), "name: expected"),
        (json!({"name": "host"}), "reserved"),
        (json!({"subnet": "fd00::/48"}), "subnet: expected"),
        (json!({"subnet": "0.0.0.0/0"}), "subnet: expected"),
        (json!({"subnet": "10.65.1.0/16"}), "mean 10.65.0.0/16"),
        (json!({"subnet": "169.0.0.0/8"}), "reserved"),
        (json!({"subnet": "10.0.0.0/8"}), "the network 'a'"),
        (json!({"subnet": "10.64.16.0/20"}), "the network 'a'"),
        (json!({"subnet": "192.0.0.0/16"}), "the host 192.0.2.1"),
        (json!({"subnet": "10.9.0.0/16"}), "the host 10.9.0.1"),
        (json!({"subnet": "10.65.0.0/24"}), "choose 25 to 29"),
        (json!({"subnet": "10.65.0.0/23"}), "the cluster needs 3"),
        (json!({"host_prefix": 255}), "host_prefix"),
        (json!({"mtu": 0}), "mtu"),
        (json!({"port": 53}), "port: expected"),
    ] {
        let error = create(fields).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn hosts_keep_their_slots_and_deltas_carry_only_the_change() {
    let (before, mut after) = (table(), table());
    after.set_hosts(&[2, 3, 4, 5].map(address).into());
    assert_eq!(Vec::from_iter(after.hosts.values().copied()), [2, 0, 1, 3]);
    let delta = after.delta_from(&before);
    assert!(!json!(delta).to_string().contains("192.0.2.2"));
    assert_eq!(before.updated(delta), after);
    let network = after.networks["a"];
    assert_eq!(network.host_subnet(255), "10.64.255.0/24".parse().ok());
    assert_eq!(network.host_subnet(256), None);
}

#[test]
fn a_host_that_is_set_up_needs_no_command() {
    let host = Host::parse(&format!("{BARE}{SET_UP}"));
    let membership = membership(&host).unwrap();
    assert_eq!(membership.link_commands(&host), "");
    assert_eq!(
        membership.peer_commands(&table(), &host),
        PeerCommands::default()
    );
    assert_eq!(host.removal_commands(&[membership]), "");
}

#[test]
fn a_conflicting_route_keeps_only_a_new_network_out() {
    assert!(membership(&Host::parse(BARE)).is_ok());
    for route in [
        "10.64.0.0/10 dev docker0",
        "10.64.3.4 via 192.0.2.254 dev eth0",
    ] {
        let error = membership(&Host::parse(&format!("{BARE}{route}"))).unwrap_err();
        assert!(error.contains("overlaps its route to 10.64."), "{error}");
        assert!(membership(&Host::parse(&format!("{BARE}{SET_UP}{route}"))).is_ok());
    }
}

#[test]
fn a_host_without_room_gets_the_next_subnet_that_is_freed() {
    let mut table = table();
    table.networks.get_mut("a").unwrap().host_prefix = 18;
    table.set_hosts(&[1, 2, 3, 4, 5].map(address).into());
    assert_eq!(table.lease("a", address(5)), None);
    table.set_hosts(&[1, 3, 4, 5].map(address).into());
    assert_eq!(
        json!(table.lease("a", address(5))),
        json!({"id": 7, "subnet": "10.64.128.0/18"})
    );
}

#[test]
fn the_bridge_avoids_the_hosts_routes_and_then_keeps_its_subnet() {
    let subnet = |routes: &str| {
        let bridge = bridge::Bridge::new(&Host::parse(routes), &table(), address(1));
        bridge.map(|bridge| bridge.subnet.to_string())
    };
    assert_eq!(subnet("0.0.0.0/1 dev tun0").unwrap(), "10.199.0.0/22");
    assert_eq!(subnet("10.199.1.9 dev eth0").unwrap(), "10.199.4.0/22");
    assert_eq!(subnet(BARE).unwrap(), "172.16.240.0/22");
    let crowded = format!("{BARE}172.16.0.0/12 dev eth0\n198.18.0.0/15 dev eth0\n");
    assert!(subnet(&crowded).unwrap_err().contains("no free subnet"));
    let existing = format!("{crowded}5: tpbridge    inet 10.199.8.1/22 scope global");
    assert_eq!(subnet(&existing).unwrap(), "10.199.8.0/22");
}

#[test]
fn a_host_asks_its_own_dns_server_first() {
    let mut table = table();
    table.nameservers = [1, 2, 3].map(|number| address(number).into()).into();
    let first = |host| table.nameservers_for(address(host).into())[0].ip();
    assert_eq!(
        [1, 2, 3, 4, 5, 6].map(first),
        [1, 2, 3, 2, 3, 1].map(address)
    );
}

#[test]
fn masters_that_never_had_a_network_change_only_the_dns_servers() {
    let nameservers = vec![address(8).into()];
    let update = Update::Full(Table {
        nameservers: nameservers.clone(),
        ..Table::default()
    });
    assert_eq!(
        table().updated(update),
        Table {
            nameservers,
            ..table()
        }
    );
}

#[test]
fn rules_are_incomplete_after_any_part_of_a_flush() {
    let rules = firewall::Rules::of_dns_relays();
    let saved = rules.script(&[]);
    assert!(rules.are_complete_in(&saved));
    for lost in saved.lines().filter(|line| line.starts_with("-A")) {
        assert!(!rules.are_complete_in(&saved.replace(lost, "")), "{lost}");
    }
    assert!(rules.are_complete_in("# Table `filter' is incompatible, use 'nft' tool.\n"));
    assert!(rules.removed().are_complete_in(""));
}

#[test]
fn jumps_are_looked_up_in_a_table_that_iptables_save_omits() {
    let rules = firewall::Rules::of_networks(&[], &table(), &Host::default());
    assert!(rules.hidden_jumps("*filter\nCOMMIT\n").is_empty());
    let jumps = rules.hidden_jumps("# Table `filter' is incompatible, use 'nft' tool.\n");
    let installed: Vec<String> = jumps.iter().map(firewall::Jump::saved_form).collect();
    assert_eq!(
        installed,
        ["-A FORWARD -j TEPUI-FORWARD", "-A INPUT -j TEPUI-ANSWER"]
    );
    assert!(!jumps[1].is_wanted);
    let listing = "\t\tct state established,related accept # handle 2
\t\tcounter packets 0 bytes 0 jump TEPUI-ANSWER # handle 7
\t\tcounter packets 0 bytes 0 jump TEPUI-DNS # handle 8
\t\tcounter packets 3 bytes 84 jump TEPUI-ANSWER # handle 12
";
    assert_eq!(jumps[1].handles_in(listing), [7, 12]);
}

#[test]
fn a_network_that_a_restore_has_lost_stays_until_its_id_or_subnet_is_given_away() {
    let masters = |last_id: u32, networks: Value| {
        let table = json!({"last_id": last_id, "networks": networks});
        Update::Full(serde_json::from_value(table).unwrap())
    };
    let other =
        |id: u32, subnet: &str| json!({"b": {"id": id, "subnet": subnet, "host_prefix": 24}});
    let restored = table().updated(masters(5, json!({})));
    let kept = restored.updated(masters(6, other(6, "10.65.0.0/16")));
    let lease = |table: &Table| table.lease("a", address(2)).unwrap();
    assert_eq!(
        kept.orphans.iter().map(lease).collect::<Vec<_>>(),
        [lease(&table())]
    );
    for update in [
        masters(6, other(6, "10.64.128.0/17")),
        masters(7, other(7, "10.65.0.0/16")),
    ] {
        assert_eq!(restored.updated(update).orphans, []);
    }
    assert!(!table().updated(masters(7, json!({}))).has_networks());
}
