//! Tests the changes to hosts, join tokens and CAs.

use super::{protocol::*, *};
use crate::teams::{Change, Directory, Recipient};
use HostComponent::{Agent, Balancer, Master};

const NOW: u64 = 1000;

fn authority(generation: u64) -> Authority {
    let ca = Ca {
        name: "CA".into(),
        key: "private-key".into(),
        root: "root".into(),
        chain: Vec::new(),
        previous_root: (generation > 1).then(|| "old".into()),
    };
    Authority {
        generation,
        certificate_seconds: 90,
        peers: ca.clone(),
        cluster: ca,
    }
}

fn host(number: u8, components: &[HostComponent]) -> Host {
    Host {
        name: format!("h{number}"),
        address: [10, 0, 0, number].into(),
        names: BTreeSet::new(),
        components: components.iter().copied().collect(),
    }
}

fn apply(directory: &Directory, change: HostChange) -> Result<Directory, String> {
    let next = directory.apply("operator", Change::Hosts(change.into()), NOW, &[0; 32]);
    next.map_err(|it| it.to_string())
}

fn join(directory: &Directory, id: &str, host: Host) -> Result<Directory, String> {
    let (token, id) = ("t".into(), id.into());
    apply(directory, HostChange::Join { token, id, host })
}

/// Returns a cluster with the master `m`, which also has the address 10.0.0.100, and a token.
fn cluster() -> Directory {
    let mut directory = Directory::locked();
    directory.operators.insert("operator".into());
    let mut master = host(1, &[Master]);
    master.names.insert("10.0.0.100".into());
    let init = HostChange::Init {
        id: "m".into(),
        host: master,
        authority: authority(1),
    };
    let token = HostChange::CreateToken {
        id: "t".into(),
        components: [Agent, Balancer].into(),
        seconds: 60,
    };
    apply(&apply(&directory, init).unwrap(), token).unwrap()
}

#[test]
fn a_certificate_has_grants_only_for_a_members_components() {
    let joined = join(&cluster(), "a", host(2, &[Agent])).unwrap();
    let grants = |it: &Directory, name| it.grants(Some(name)).to_string();
    assert_eq!(grants(&joined, "host:a:agent"), "agent");
    for name in ["host:a:lb", "host:a:dns", "host:m:master", "host:b:agent"] {
        assert_eq!(grants(&joined, name), "nothing", "{name}");
    }
    let shared = |name| joined.hosts.shared_principal(name);
    assert_eq!(shared("host:m:marathon"), Some("marathon"));
    assert_eq!(shared("host:a:operator"), None);

    let removed = apply(&joined, HostChange::Remove { id: "a".into() }).unwrap();
    assert_eq!(grants(&removed, "host:a:agent"), "nothing");
    let error = join(&removed, "a", host(2, &[Agent])).unwrap_err();
    assert!(error.contains("was removed"), "{error}");
}

#[test]
fn an_agents_token_gives_nothing_of_a_master() {
    let directory = cluster();
    let with_names = Host {
        names: ["master.example".into()].into(),
        ..host(2, &[Agent])
    };
    let at_masters_address = Host {
        name: "other".into(),
        ..host(1, &[Agent])
    };
    for (host, expected) in [
        (host(2, &[Master]), "components: the token allows only"),
        (with_names, "names: only a master's"),
        (at_masters_address, "address: it belongs to the host h1"),
        (host(100, &[Agent]), "address: it belongs to the host h1"),
    ] {
        let error = join(&directory, "a", host).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    let removed = apply(&directory, HostChange::Remove { id: "m".into() }).unwrap();
    let error = join(&removed, "a", host(1, &[Agent])).unwrap_err();
    assert!(error.starts_with("address: a master had it"), "{error}");
    let late = directory.hosts.admit("t", "a", host(2, &[Agent]), NOW + 60);
    assert!(late.unwrap_err().contains("expired"));
}

#[test]
fn joining_again_adds_components_and_keeps_the_address() {
    let joined = join(&cluster(), "a", host(2, &[Agent])).unwrap();
    let joined = join(&joined, "a", host(2, &[Balancer])).unwrap();
    assert_eq!(joined.hosts.members["a"], host(2, &[Agent, Balancer]));
    let error = join(&joined, "a", host(3, &[Agent])).unwrap_err();
    assert!(error.contains("has joined as 10.0.0.2"), "{error}");
}

/// Returns [`cluster`] with a token for everything, and the second master `b`.
fn two_masters() -> Directory {
    let token = HostChange::CreateToken {
        id: "t".into(),
        components: HostComponent::ALL.into(),
        seconds: 60,
    };
    join(
        &apply(&cluster(), token).unwrap(),
        "b",
        host(2, &[Master, Agent]),
    )
    .unwrap()
}

#[test]
fn a_restore_gives_newer_cas_to_none_of_the_backups_masters() {
    let backup = Directory {
        session_key: "old".into(),
        ..two_masters()
    };
    let init = |generation| {
        let (id, host, authority) = ("m".into(), host(1, &[Master]), authority(generation));
        apply(
            &backup,
            HostChange::Init {
                id,
                host,
                authority,
            },
        )
        .unwrap()
    };
    assert!(init(1).hosts.members["b"].is_master());
    let restored = init(2);
    assert_eq!(restored.hosts.members["b"], host(2, &[Agent]));
    assert!(restored.hosts.tokens.is_empty() && restored.session_key != "old");
}

#[test]
fn masters_that_were_installed_again_take_their_old_places() {
    let moved = Host {
        name: "h1".into(),
        ..host(9, &[Master])
    };
    let init = HostChange::Init {
        id: "n".into(),
        host: moved,
        authority: authority(1),
    };
    let restored = apply(&two_masters(), init).unwrap();
    let joined = join(&restored, "c", host(2, &[Master])).unwrap();
    assert!(joined.hosts.members.keys().eq(["c", "n"]));
}

/// Replaces the token with one for a node.
fn invite(name: &str) -> HostChange {
    HostChange::InviteNode {
        id: "t".into(),
        name: name.into(),
        seconds: 60,
    }
}

#[test]
fn a_nodes_token_admits_one_agent_until_the_node_is_removed() {
    let remove = |it: &Directory| apply(it, HostChange::RemoveNode { name: "p-1".into() }).unwrap();
    let invited = apply(&cluster(), invite("p-1")).unwrap();
    assert!(join(&invited, "a", host(2, &[Balancer])).is_err());
    assert!(join(&remove(&invited), "a", host(2, &[Agent])).is_err());

    let joined = join(&invited, "a", host(2, &[Agent])).unwrap();
    assert_eq!(joined.hosts.members["a"].name, "p-1");
    assert_eq!(
        join(&joined, "a", host(2, &[Agent])).unwrap().hosts,
        joined.hosts
    );
    // A task that reads the token from its server's user data gains nothing.
    for number in [2, 3] {
        let error = join(&joined, "b", host(number, &[Agent])).unwrap_err();
        assert!(error.starts_with("name: it belongs to"), "{error}");
    }
    let removed = remove(&remove(&joined));
    assert!(removed.grants(Some("host:a:agent")).is_empty());
    assert!(removed.hosts.tokens.is_empty() && removed.hosts.nodes.is_empty());
}

#[test]
fn a_node_replaces_only_another_node_at_its_address() {
    let directory = join(&cluster(), "fixed", host(3, &[Agent])).unwrap();
    let directory = apply(&directory, invite("p-1")).unwrap();
    let directory = join(&directory, "a", host(2, &[Agent])).unwrap();
    let directory = apply(&directory, invite("p-2")).unwrap();
    for id in ["b", "fixed"] {
        assert!(join(&directory, id, host(3, &[Agent])).is_err(), "{id}");
    }
    let directory = join(&directory, "b", host(2, &[Agent])).unwrap();
    assert!(directory.hosts.members.keys().eq(["b", "fixed", "m"]));
}

#[test]
fn the_autoscaler_changes_only_its_nodes() {
    let mut directory = join(&cluster(), "a", host(2, &[Agent])).unwrap();
    let user = directory.users.entry("scaler".into()).or_default();
    user.grants.components.insert(Component::Autoscaler);
    let may = |caller, change: HostChange| {
        directory
            .authorize(Some(caller), &Change::Hosts(change.into()))
            .is_ok()
    };
    assert!(may("scaler", invite("p-1")) && !may("host:a:agent", invite("p-1")));
    assert!(!may("scaler", HostChange::Remove { id: "a".into() }));
    let after = apply(&directory, HostChange::RemoveNode { name: "h2".into() });
    assert_eq!(after.unwrap().hosts, directory.hosts);
}

#[test]
fn copies_have_no_hosts_and_do_not_change_with_them() {
    let directory = cluster();
    let joined = join(&directory, "a", host(2, &[Agent])).unwrap();
    for recipient in [Recipient::Agent, Recipient::Scheduler] {
        let copy = joined.copy_for(recipient);
        assert!(!copy.contains("private-key"), "{copy}");
        assert_eq!(copy, directory.copy_for(recipient));
    }
    let off = joined.apply("operator", Change::Disable {}, NOW, &[0; 32]);
    assert!(off.unwrap_err().to_string().contains("tepui init"));
}

#[test]
fn one_rotation_runs_at_a_time_and_makes_certificates_due() {
    let rotate = |it: &Directory, next| apply(it, HostChange::StartRotation(authority(next)));
    let finish = |it: &Directory, generation| apply(it, HostChange::FinishRotation { generation });
    let before = Directory {
        session_key: "old".into(),
        ..cluster()
    };
    let rotating = rotate(&before, 2).unwrap();
    assert!(rotating.session_key != before.session_key && rotating.version > before.version);
    assert!(rotate(&finish(&rotating, 1).unwrap(), 3).is_err());
    assert!(rotate(&finish(&rotating, 2).unwrap(), 3).is_ok());

    let is_due = |generation, now| {
        authority(2).is_due(
            Issuance {
                generation,
                at: 100,
            },
            now,
        )
    };
    assert!(!is_due(2, 100) && !is_due(2, 129));
    assert!(is_due(2, 130) && is_due(2, 99) && is_due(1, 100));
}

#[test]
fn a_tokens_text_names_its_components_and_ca() {
    let claims = TokenClaims {
        components: [Master, Balancer].into(),
        pin: "0a".into(),
    };
    assert_eq!(TokenClaims::parse(&claims.seal(&[0xff; 32])), Some(claims));
    for text in ["", "tepui-join.agent.0a", "tepui-join.root.0a.s"] {
        assert_eq!(TokenClaims::parse(text), None);
    }
}

#[test]
fn stored_hosts_stay_readable() {
    let ca = r#"{"name":"CA","key":"private-key","root":"root","chain":[],"previous_root":null}"#;
    let stored = format!(
        r#"{{"hosts":{{"authority":{{"generation":1,"certificate_seconds":90,"cluster":{ca},"peers":{ca}}},
        "members":{{"m":{{"name":"h1","address":"10.0.0.1","names":["10.0.0.100"],"components":["master"]}}}},
        "tokens":{{"t":{{"components":["agent","balancer"],"expires":1060,"created_by":"operator"}}}},
        "removed":[],"former_masters":[]}}}}"#
    );
    let read = Directory::from_stored(Some(stored.as_bytes()), BTreeSet::new());
    assert_eq!(read.hosts, cluster().hosts);
}

fn set(directory: &Directory, name: &str, value: Option<&str>) -> Result<Directory, String> {
    let values = [(name.to_owned(), value.map(str::to_owned))];
    apply(directory, HostChange::SetSettings(values.into()))
}

#[test]
fn settings_are_stored_only_when_set_and_stay_readable() {
    let stored = |directory: &Directory| String::from_utf8(directory.to_stored()).unwrap();
    let changed = set(&cluster(), "lb.vip", Some("10.0.0.100/24")).unwrap();
    assert!(stored(&changed).contains(r#""settings":{"lb.vip":"10.0.0.100/24"}"#));
    let read = Directory::from_stored(Some(&changed.to_stored()), BTreeSet::new());
    assert_eq!(read.hosts, changed.hosts);
    assert!(!stored(&set(&changed, "lb.vip", None).unwrap()).contains("settings"));
}

#[test]
fn a_host_gets_only_the_settings_of_its_servers() {
    let directory = set(&cluster(), "chronos.mail_password", Some("secret")).unwrap();
    let directory = set(&directory, "agent.gc_delay", Some("1days")).unwrap();
    let settings = directory.hosts.settings_of(&host(2, &[Agent, Balancer]));
    assert!(settings.keys().eq(["agent.gc_delay"]));
    assert!(!directory.copy_for(Recipient::Agent).contains("secret\""));
}

#[test]
fn invalid_settings_are_refused_by_name() {
    let long = "x".repeat(40_000);
    for (name, value, reason) in [
        ("agent.../x", Some("1"), "expected SERVER.FLAG"),
        ("peer.port", Some("1"), "expected SERVER.FLAG"),
        ("master.RAFT_PORT", Some("1"), "cannot be changed"),
        ("agent.attributes", Some("rack:r1"), "describes one host"),
        ("agent.domain", Some("{}"), "describes one host"),
        ("lb.group", Some("a\"\nX=y"), "/etc/default/tepui-lb"),
        ("master.cluster", Some(long.as_str()), "would exceed"),
        ("master.cluster", None, "no such setting"),
    ] {
        let error = set(&cluster(), name, value).unwrap_err();
        assert!(error.contains(reason), "{name}: {error}");
    }
    assert!(set(&cluster(), "dns.domain", Some("cluster")).is_ok());
}

#[test]
fn a_clock_that_was_ahead_deletes_no_join_token() {
    let change = Change::Hosts(HostChange::SetSettings(BTreeMap::new()).into());
    let later = cluster().apply("operator", change, NOW + 3600, &[0; 32]);
    join(&later.unwrap(), "a", host(2, &[Agent])).unwrap();
}
