//! `--allow_clients`.

use crate::{Dns, cluster};
use std::process::Command;

#[test]
fn other_clients_are_refused_on_all_ports_and_counted() {
    let dns = Dns::start_for("", Some("127.0.0.1,127.0.1.0/24"));
    dns.publish(cluster(1));
    let get = |client: &str, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-si", "--noproxy", "*", "--interface", client]);
        let output = curl.arg(format!("http://{}{path}", dns.http)).output();
        String::from_utf8(output.expect("curl is missing").stdout).unwrap()
    };
    assert_eq!(dns.short("-b 127.0.1.9 leader.mesos"), ["10.9.0.2"]);
    let config = get("127.0.1.9", "/v1/config");
    let expected = r#""AllowClients":["127.0.0.1/32","127.0.1.0/24"]"#;
    assert!(config.contains(expected), "{config}");

    for query in ["leader.mesos", "example.test", "+tcp leader.mesos"] {
        let refusal = ["status: REFUSED", "ANSWER: 0, AUTHORITY: 0, ADDITIONAL: 0"];
        dns.expect(&format!("-b 127.0.0.2 {query}"), &refusal);
    }
    let records = get("127.0.0.2", "/v1/axfr");
    assert!(
        records.starts_with("HTTP/1.1 403") && !records.contains("mesos"),
        "{records}"
    );
    let metrics = get("127.0.0.1", "/tepui/metrics");
    for (protocol, count) in [("udp", 2), ("tcp", 1), ("http", 1)] {
        let line = format!("tepui_dns_refused_total{{protocol=\"{protocol}\"}} {count}\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
}
