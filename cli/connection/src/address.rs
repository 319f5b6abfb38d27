//! Parses master addresses, as typed by users or printed by Mesos tools.

use crate::exit_code::FailureKind;
use anyhow::Result;
use std::net::Ipv6Addr;

/// Port used when an address has none.
const DEFAULT_MASTER_PORT: u16 = 5050;

/// Parses `--master` into a list of `host:port` strings.
///
/// The value is a comma-separated list. Each entry is `host`, `host:port`, `master@host:port` (the
/// form in Mesos logs and `/state`) or a URL, of which only the host and port are used.
pub fn parse_masters(input: &str) -> Result<Vec<String>> {
    let parts = input.split(',').map(str::trim).filter(|it| !it.is_empty());
    let masters = parts.map(parse_master).collect::<Result<Vec<String>>>()?;
    if masters.is_empty() {
        return Err(invalid_address(input, "no address given"));
    }
    Ok(masters)
}

fn invalid_address(input: &str, reason: &str) -> anyhow::Error {
    FailureKind::Usage.error(format!(
        "--master {input:?}: {reason}; expected HOST:PORT[,HOST:PORT...] or zk://HOST:PORT/PATH"
    ))
}

fn parse_master(input: &str) -> Result<String> {
    let (scheme, rest) = input.split_once("://").unwrap_or(("http", input));
    // Mesos masters redirect clients to `//host:port`.
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let rest = rest.strip_prefix("master@").unwrap_or(rest);
    if !["http", "https"].contains(&scheme.to_ascii_lowercase().as_str()) {
        return Err(invalid_address(
            input,
            &format!("unsupported scheme {scheme}"),
        ));
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains('@') {
        let reason =
            "credentials are not allowed in the address (use --principal and --secret_file)";
        // Do not echo the input, which may contain a secret.
        return Err(invalid_address("...@...", reason));
    }
    // Try a bare IPv6 address first, because its colons are not port separators.
    let bare_ipv6: Result<Ipv6Addr, _> = authority.parse();
    if let Ok(address) = bare_ipv6 {
        return Ok(format!("[{address}]:{DEFAULT_MASTER_PORT}"));
    }
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or("?"))),
            None => return Err(invalid_address(input, "missing closing bracket")),
        },
        None => match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        },
    };
    let port = match port.map(str::parse::<u16>) {
        None => DEFAULT_MASTER_PORT,
        Some(Ok(port)) if port > 0 => port,
        Some(_) => {
            return Err(invalid_address(
                input,
                "port must be a number from 1 to 65535",
            ));
        }
    };
    if authority.starts_with('[') {
        return match host.parse::<Ipv6Addr>() {
            Ok(address) => Ok(format!("[{address}]:{port}")),
            Err(_) => Err(invalid_address(input, "invalid IPv6 address in brackets")),
        };
    }
    let is_host_char = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
    if !host.is_empty() && host.chars().all(is_host_char) {
        Ok(format!("{host}:{port}"))
    } else {
        Err(invalid_address(input, "missing or invalid host name"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_supported_address_formats() {
        for (input, expected) in [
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
            let masters = parse_masters(input).unwrap_or_else(|error| panic!("{input}: {error}"));
            assert_eq!(masters.join(","), expected, "{input}");
        }
    }

    #[test]
    fn rejects_invalid_addresses_and_shows_expected_format() {
        for input in [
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
            let error = parse_masters(input).unwrap_err();
            assert_eq!(
                FailureKind::from_error(&error),
                Some(FailureKind::Usage),
                "{input}"
            );
            let error = error.to_string();
            assert!(
                error.contains("HOST:PORT") && !error.contains("secret@"),
                "{error}"
            );
        }
    }
}
