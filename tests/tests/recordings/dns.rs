//! Compares `tepui dns` with mesos-dns.

use super::{Placeholders, Results, compare, items, sorted, text};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_tests::{
    dig::{Record, dig},
    discovery::DnsProcess,
    http,
};

/// Returns a record as `[name, ttl, type, data]`, with a placeholder for an SOA's serial.
fn record(record: &Record) -> Value {
    let mut data: Vec<&str> = record.data.split(' ').collect();
    if record.kind == "SOA" {
        data[2] = "{serial}";
    }
    json!([record.name, record.ttl, record.kind, data.join(" ")])
}

/// Returns the parts of a response that are compared.
fn summary(response: &Value) -> Value {
    json!({
        "rcode": response["rcode"],
        "flags": response["flags"],
        "answer": sorted(&response["answer"]),
        "authority": sorted(&response["authority"]),
        "additional": sorted(&response["additional"]),
    })
}

fn query(dns: &DnsProcess, question: &str) -> Result<Value> {
    let (name, kind) = question.split_once(' ').unwrap_or_default();
    let reply = dig(dns.address, name, kind, &["+tcp"])?;
    let answer = reply
        .answer
        .iter()
        .map(|it| items(&record(it))[1..].to_vec());
    Ok(summary(&json!({
        "rcode": reply.rcode,
        "flags": reply.flags,
        "answer": Value::from_iter(answer),
        "authority": Value::from_iter(reply.authority.iter().map(record)),
        "additional": Value::from_iter(reply.additional.iter().map(record)),
    })))
}

fn is_of_sick_app(name: &str) -> bool {
    name.starts_with("sick") || name.contains("_sick.")
}

pub fn compare_records(dns: &DnsProcess, placeholders: &Placeholders) -> Result<()> {
    let mut expected = Results::new();
    for mut entry in placeholders.load("mesos-dns")? {
        let (name, kind) = (text(&entry["name"]), text(&entry["type"]));
        let (name, kind) = (name.to_owned(), kind.to_owned());
        // Fault: mesos-dns publishes unhealthy tasks.
        let is_unhealthy = is_of_sick_app(&name);
        // Fault: it has no NXDOMAIN for SRV.
        let is_unknown = ["_nobody._tcp.marathon.mesos.", "_web._udp.marathon.mesos."];
        if is_unhealthy || is_unknown.contains(&&*name) {
            let soa = "ns1.mesos. root.ns1.mesos. {serial} 60 600 86400 60";
            let authority = json!([[name, 60, "SOA", soa]]);
            entry = json!({ "rcode": "NXDOMAIN", "flags": entry["flags"], "authority": authority });
        }
        // Fault: the owner of its SOA and NS records is the queried name, and not the zone.
        let authority = entry.get_mut("authority").and_then(Value::as_array_mut);
        for record in authority.into_iter().flatten() {
            record[0] = "mesos.".into();
        }
        match &*name {
            // Fault: it has the zone's own records in the authority section, and without glue.
            "mesos." if kind == "SOA" || kind == "NS" => {
                let answer = json!([items(&entry["authority"][0])[1..]]);
                entry = json!({ "rcode": "NOERROR", "flags": entry["flags"], "answer": answer });
                if kind == "NS" {
                    entry["additional"] = json!([["ns1.mesos.", 60, "A", dns.address.ip()]]);
                }
            }
            // Accident: the recorded server listened at the leader's address.
            "ns1.mesos." => entry["answer"] = json!([[60, "A", dns.address.ip()]]),
            // Accident: ZooKeeper determined the masters' numbers. They are compared below.
            "master0.mesos." | "master1.mesos." | "master2.mesos." => continue,
            _ => {}
        }
        expected.insert(format!("{name} {kind}"), summary(&entry));
    }
    // Accident: the recorded schedulers named no host.
    for name in ["marathon.mesos. A", "chronos.mesos. A"] {
        let answer = json!([[60, "A", "127.0.0.1"]]);
        let response = json!({ "rcode": "NOERROR", "flags": "QR AA RD", "answer": answer });
        expected.insert(name.to_owned(), summary(&response));
    }
    let questions: Vec<String> = expected.keys().cloned().collect();
    let masters = ["{leader}", "{standby1}", "{standby2}"].map(|it| placeholders.expand(it));
    expected.insert("masterN".to_owned(), json!(BTreeSet::from(masters)));

    compare("DNS", &expected, || {
        let mut actual = Results::new();
        for question in &questions {
            let mut response = query(dns, question)?;
            // Accident: mesos-dns adds only one address, any, of a target that has several.
            let recorded = &expected[question]["additional"];
            let additional = items(&response["additional"]);
            if question == "_slave._tcp.mesos. SRV" && additional.contains(&recorded[0]) {
                response["additional"] = recorded.clone();
            }
            actual.insert(question.clone(), response);
        }
        let mut masters = BTreeSet::new();
        for index in 0..3 {
            masters.extend(dig(dns.address, &format!("master{index}.mesos"), "A", &[])?.data());
        }
        actual.insert("masterN".to_owned(), json!(masters));
        Ok(actual)
    })
}

pub fn compare_http_api(dns: &DnsProcess, placeholders: &Placeholders) -> Result<()> {
    let response = |status: &Value, body: &Value| {
        if body.is_array() {
            json!([status, sorted(body)])
        } else {
            json!([status, body])
        }
    };
    let mut expected = Results::new();
    for mut entry in placeholders.load("mesos-dns-http")? {
        for row in entry["body"].as_array_mut().into_iter().flatten() {
            // This API has ports as strings.
            if row["port"].is_number() {
                row["port"] = row["port"].to_string().into();
            }
        }
        let path = text(&entry["path"]).to_owned();
        // Fault: mesos-dns publishes unhealthy tasks.
        if is_of_sick_app(&path) {
            entry["body"] = json!([{ "host": "", "ip": "", "port": "", "service": "" }]);
        }
        expected.insert(path, response(&entry["status"], &entry["body"]));
    }
    compare("the HTTP API of DNS", &expected, || {
        let get = |path: &String| {
            let reply = http::send(dns.http, "GET", path, &[], b"")?;
            let body = reply.json().unwrap_or_else(|_| reply.text().trim().into());
            Ok((path.clone(), response(&reply.status.into(), &body)))
        };
        expected.keys().map(get).collect()
    })
}
