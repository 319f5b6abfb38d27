//! Masters as people write them, and as other programs print them.

use crate::exit_code::Kind;
use anyhow::Result;
use std::net::Ipv6Addr;

/// The port of masters that are named without one.
const PORT: u16 = 5050;

/// Reads `--master`: addresses separated by commas, each `host`, `host:port`, `master@host:port` (as
/// Mesos writes them in its log and in `/state`), or a URL of which only these count. The answer is
/// `host:port` each.
pub(crate) fn masters(text: &str) -> Result<Vec<String>> {
    let parts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let masters = parts.map(one).collect::<Result<Vec<String>>>()?;
    if masters.is_empty() {
        return Err(wrong(text, "it names no master"));
    }
    Ok(masters)
}

fn wrong(text: &str, problem: &str) -> anyhow::Error {
    Kind::Usage.error(format!(
        "--master {text:?}: {problem}; expected HOST:PORT, several separated by commas, or \
         zk://HOST:PORT/PATH"
    ))
}

fn one(text: &str) -> Result<String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    // Mesos' masters send clients on to `//host:port`.
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let rest = rest.strip_prefix("master@").unwrap_or(rest);
    if !["http", "https"].contains(&scheme.to_ascii_lowercase().as_str()) {
        return Err(wrong(text, &format!("masters do not speak {scheme}")));
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        let problem = "accounts are given by --principal and --secret_file";
        // Without the text, which may hold a secret.
        return Err(wrong("...@...", problem));
    }
    // An IPv6 address has colons of its own.
    let bare: Result<Ipv6Addr, _> = authority.parse();
    if let Ok(address) = bare {
        return Ok(format!("[{address}]:{PORT}"));
    }
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or("?"))),
            None => return Err(wrong(text, "a bracket is not closed")),
        },
        None => match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        },
    };
    let port = match port.map(str::parse::<u16>) {
        None => PORT,
        Some(Ok(port)) if port > 0 => port,
        Some(_) => return Err(wrong(text, "the port is no number from 1 to 65535")),
    };
    if authority.starts_with('[') {
        return match host.parse::<Ipv6Addr>() {
            Ok(address) => Ok(format!("[{address}]:{port}")),
            Err(_) => Err(wrong(text, "in the brackets is no IPv6 address")),
        };
    }
    let letter = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
    match !host.is_empty() && host.chars().all(letter) {
        true => Ok(format!("{host}:{port}")),
        false => Err(wrong(text, "there is no host in it")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_are_taken_as_they_are_printed_and_written() {
        for (text, expected) in [
            ("127.0.0.1:5050", "127.0.0.1:5050"),
            ("http://127.0.0.1:5050", "127.0.0.1:5050"),
            ("HTTP://m1:1/", "m1:1"),
            ("https://m1:1", "m1:1"),
            ("http://127.0.0.1:5051/state?x=1#y", "127.0.0.1:5051"),
            ("m1", "m1:5050"),
            ("http://m1.example.org/", "m1.example.org:5050"),
            (" a:1 , b:2,", "a:1,b:2"),
            ("[::1]:7", "[::1]:7"),
            ("http://[::1]", "[::1]:5050"),
            ("::1", "[::1]:5050"),
            ("master@10.0.0.1:5050", "10.0.0.1:5050"),
            ("//10.0.0.1:5050/master", "10.0.0.1:5050"),
        ] {
            let masters = masters(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(masters.join(","), expected, "{text}");
        }
    }

    #[test]
    fn what_is_none_is_refused_with_the_right_form() {
        for text in [
            "",
            ",",
            "a b:1",
            "a:",
            "a:b",
            "a:0",
            "a:70000",
            ":5050",
            "http://",
            "ftp://a:1",
            "[::1",
            "[x]:1",
            "[::1]5",
            "a:1:2",
            "u:secret@a:1",
            "slave(1)@a:5051",
            "a:1,;",
        ] {
            let error = masters(text).unwrap_err();
            assert_eq!(Kind::of(&error), Some(Kind::Usage), "{text}");
            let error = error.to_string();
            assert!(
                error.contains("HOST:PORT") && !error.contains("secret@"),
                "{error}"
            );
        }
    }
}
