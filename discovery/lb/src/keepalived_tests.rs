//! Tests of keepalived's configuration.

use super::*;
use clap::Parser;

const HOST: &str = r#"[
    {"ifname": "lo", "addr_info": [{"local": "127.0.0.1", "prefixlen": 8}]},
    {"ifname": "eth0", "addr_info": [{"local": "10.1.0.2", "prefixlen": 24}]},
    {"ifname": "eth1", "addr_info": [{"local": "10.2.0.2", "prefixlen": 16}, {"local": "fd00::2", "prefixlen": 64}]},
    {"ifname": "a#b"}
]"#;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    options: KeepalivedOptions,
}

fn instance(flags: &str) -> Result<Instance> {
    let options = Flags::try_parse_from(["lb"].into_iter().chain(flags.split(' ')))?.options;
    let host: Vec<Interface> = serde_json::from_str(HOST)?;
    Instance::new(options.vip.context("no --vip")?, &options, &host)
}

#[test]
fn the_interface_defaults_to_the_one_on_the_subnet() {
    for (flags, interface) in [
        ("--vip=10.1.0.100/24", "eth0"),
        ("--vip=10.2.7.1", "eth1"),
        ("--vip=fd00::100/64", "eth1"),
        ("--vip=10.9.0.1/32 --vip_interface=eth0", "eth0"),
    ] {
        assert_eq!(instance(flags).unwrap().interface, interface, "{flags}");
    }
}

#[test]
fn all_balancers_can_share_one_list_of_peers() {
    let instance = instance("--vip=10.1.0.100/24 --vip_peers=10.1.0.2,10.1.0.3").unwrap();
    let config = instance
        .render(Path::new("/bin/curl"), "http://[::1]:9090")
        .unwrap();
    let unicast = "unicast_src_ip 10.1.0.2\n    unicast_peer {\n        10.1.0.3\n    }\n";
    assert!(config.contains(unicast), "{config}");
}

#[test]
fn errors_name_the_flag() {
    for (flags, expected) in [
        ("--vip=web", "expected an IP address"),
        ("--vip=127.0.0.1/8", "unused unicast address"),
        ("--vip=10.1.0.100/33", "from 1 to 32"),
        ("--vip=10.9.0.1/24", "set --vip_interface"),
        (
            "--vip=10.1.0.9 --vip_interface=eth7",
            "this host has lo, eth0",
        ),
        ("--vip=10.1.0.9 --vip_interface=a#b", "cannot read the name"),
        ("--vip=10.1.0.9 --vip_priority=255", "--vip_priority"),
        ("--vip=10.1.0.9 --vip_router_id=0", "--vip_router_id"),
        ("--vip=10.1.0.9 --vip_peers=fd00::3", "same IP version"),
        ("--vip=10.1.0.9 --vip_peers=10.1.0.2", "only this host"),
        ("--vip_priority=7", "--vip <CIDR>"),
    ] {
        let error = instance(flags).unwrap_err().to_string();
        assert!(error.contains(expected), "{flags}: {error}");
    }
}

#[tokio::test]
async fn bfd_is_turned_off_only_where_it_exists() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("keepalived");
    for (help, is_passed) in [("-B, --no_bfd", true), ("-P, --vrrp", false)] {
        let script = format!(
            "#!/bin/sh\n[ $1 = --help ] && echo '{help}' >&2 || echo \"$@\" > \"$0.arguments\"\n"
        );
        // A file that this process writes may be busy while another test starts a child.
        let mut install = Command::new("sh");
        install.args(["-c", r#"printf %s "$1" > "$0" && chmod +x "$0""#]);
        assert!(
            install
                .arg(&program)
                .arg(script)
                .status()
                .await
                .unwrap()
                .success()
        );
        run_once(&program, dir.path(), pin!(std::future::pending()))
            .await
            .unwrap();
        let arguments = fs::read_to_string(program.with_extension("arguments")).unwrap();
        assert_eq!(arguments.contains(NO_BFD), is_passed, "{arguments}");
    }
}

#[test]
fn the_health_check_takes_only_plain_words() {
    let instance = instance("--vip=10.1.0.100/24").unwrap();
    for url in ["http://a/b c", "http://a/\"", "http://a/$b", "http://a/\n}"] {
        assert!(
            instance.render(Path::new("/bin/curl"), url).is_err(),
            "{url}"
        );
    }
}
