//! Queries a DNS server with BIND's `dig`.

use crate::cluster::require_program;
use anyhow::{Context as _, Result, ensure};
use std::{net::SocketAddr, process::Command};

/// A resource record, as `dig` prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The owner name, with its final dot.
    pub name: String,
    /// The time to live in seconds.
    pub ttl: u32,
    /// The type, such as `SRV`.
    pub kind: String,
    /// The data, such as `0 1 31000 web.marathon.mesos.`.
    pub data: String,
}

/// A DNS response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The response code, such as `NXDOMAIN`.
    pub rcode: String,
    /// The header's flags, such as `QR AA RD`.
    pub flags: String,
    /// The answer section.
    pub answer: Vec<Record>,
    /// The authority section.
    pub authority: Vec<Record>,
    /// The additional section.
    pub additional: Vec<Record>,
}

impl Reply {
    /// Returns the data of the answers, sorted.
    pub fn data(&self) -> Vec<String> {
        let mut data: Vec<String> = self.answer.iter().map(|it| it.data.clone()).collect();
        data.sort();
        data
    }
}

/// Sends one query. `options` are those of `dig`, such as `+tcp`.
///
/// # Errors
/// If `dig` cannot be installed or the server does not respond.
pub fn dig(server: SocketAddr, name: &str, kind: &str, options: &[&str]) -> Result<Reply> {
    require_program("dig", "bind9-dnsutils")?;
    let output = Command::new("dig")
        .arg(format!("@{}", server.ip()))
        .args(["-p", &server.port().to_string(), "-q", name, "-t", kind])
        .args(["+tries=1", "+time=5", "+noadflag", "+noall", "+comments"])
        .args(["+answer", "+authority", "+additional"])
        .args(options)
        .output()?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "dig {name} {kind}: {text}");
    parse(&text).with_context(|| format!("unexpected output of dig: {text}"))
}

fn parse(text: &str) -> Option<Reply> {
    let field = |start: &str, end: char| text.split_once(start)?.1.split(end).next();
    let section = |name: &str| -> Option<Vec<Record>> {
        let heading = format!(";; {name} SECTION:");
        let lines = text.lines().skip_while(|it| *it != heading).skip(1);
        let lines = lines.take_while(|it| !it.is_empty());
        lines.map(parse_record).collect()
    };
    Some(Reply {
        rcode: field("status: ", ',')?.to_owned(),
        flags: field(";; flags: ", ';')?.to_uppercase(),
        answer: section("ANSWER")?,
        authority: section("AUTHORITY")?,
        additional: section("ADDITIONAL")?,
    })
}

fn parse_record(line: &str) -> Option<Record> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [name, ttl, _class, kind, data @ ..] = &fields[..] else {
        return None;
    };
    Some(Record {
        name: (*name).to_owned(),
        ttl: ttl.parse().ok()?,
        kind: (*kind).to_owned(),
        data: data.join(" "),
    })
}
