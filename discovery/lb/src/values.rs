//! Checks the values of labels. Nothing that passes can end a word, a quotation or a line in
//! HAProxy's configuration, or a command on its runtime socket.

use std::{net::IpAddr, path::PathBuf};

/// The value, or what was expected instead.
pub(crate) type Parsed<T> = Result<T, &'static str>;

/// The longest word in a label, in bytes.
const MAX_WORD: usize = 255;
/// The most words in one line of configuration. HAProxy takes 64, including the keywords.
const MAX_WORDS: usize = 48;

/// A prefix of request paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathPrefix {
    pub text: String,
    pub ignores_case: bool,
    /// Whether it matches only whole segments, so that `/api` does not match `/apiary`.
    pub is_segments: bool,
}

/// The one user of a route with basic authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Auth {
    pub realm: String,
    pub user: String,
    pub hash: String,
}

/// Returns whether `text` consists of ASCII letters, digits and the characters in `others`.
pub(crate) fn is_word(text: &str, others: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || others.contains(it);
    (1..=MAX_WORD).contains(&text.len()) && text.chars().all(is_allowed)
}

/// Replaces everything but letters, digits and the characters in `others`.
pub(crate) fn clean(text: &str, others: &str, replacement: char) -> String {
    let keep = |it: char| {
        if it.is_ascii_alphanumeric() || others.contains(it) {
            it
        } else {
            replacement
        }
    };
    text.chars().take(MAX_WORD).map(keep).collect()
}

/// FNV-1a, which gives the same result in every process and release.
pub(crate) fn stable_hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

pub(crate) fn boolean(text: &str) -> Parsed<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" => Ok(true),
        "false" | "f" | "no" | "n" | "0" => Ok(false),
        _ => Err("true or false"),
    }
}

pub(crate) fn is_http(text: &str) -> Parsed<bool> {
    match text.to_ascii_lowercase().as_str() {
        "http" => Ok(true),
        "tcp" => Ok(false),
        _ => Err("http or tcp"),
    }
}

pub(crate) fn port(text: &str) -> Parsed<u16> {
    let port = text.parse().ok().filter(|it| *it != 0);
    port.ok_or("a port from 1 to 65535")
}

/// Parses an address, where `*` stands for the balancer's own.
pub(crate) fn bind_address(text: &str) -> Parsed<Option<IpAddr>> {
    match text {
        "*" => Ok(None),
        _ => text.parse().map(Some).or(Err("an IP address or *")),
    }
}

/// Parses host names, which may start with `*.`. A port is dropped, because requests are matched
/// without theirs.
pub(crate) fn hosts(text: &str) -> Parsed<Vec<String>> {
    let words = text.split([',', ' ']).filter(|it| !it.is_empty());
    let host = |word: &str| {
        let with_port = word.split_once(':').filter(|it| port(it.1).is_ok());
        let name = with_port.map_or(word, |it| it.0);
        let domain = name.strip_prefix("*.").unwrap_or(name);
        if is_word(domain, ".-_") && !domain.starts_with('-') {
            Ok(name.to_ascii_lowercase())
        } else {
            Err("host names such as a.example.org or *.example.org, separated by commas")
        }
    };
    words.map(host).collect()
}

/// Returns the end, from the first dot, of the names that a wildcard host stands for.
pub(crate) fn wildcard_suffix(host: &str) -> Option<&str> {
    host.strip_prefix('*')
}

/// Returns a regular expression for the names that a checked host stands for.
pub(crate) fn host_pattern(host: &str, ignores_case: bool) -> String {
    match wildcard_suffix(host) {
        Some(suffix) => format!("[^/]+{}", literal_pattern(suffix, ignores_case)),
        None => literal_pattern(host, ignores_case),
    }
}

const PATH_CHARACTERS: &str = "/-._~%+=:@,!$&()*";

pub(crate) fn path(text: &str) -> Parsed<String> {
    if text.starts_with('/') && is_word(text, PATH_CHARACTERS) {
        Ok(text.to_owned())
    } else {
        Err("a path that starts with /, with special characters percent-encoded")
    }
}

/// Parses the arguments of HAProxy's `path_beg`.
pub(crate) fn paths(text: &str) -> Parsed<Vec<PathPrefix>> {
    let (ignores_case, text) = match text.strip_prefix("-i ") {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let words = text.split(' ').filter(|it| !it.is_empty());
    let prefix = |word| {
        path(word).map(|text| PathPrefix {
            text,
            ignores_case,
            is_segments: false,
        })
    };
    words.map(prefix).collect()
}

/// Parses the host and the path of one of a service's `routes`.
pub(crate) fn route(host: &str, prefix: Option<&str>) -> Parsed<(String, Option<PathPrefix>)> {
    let host = hosts(host).ok().and_then(|it| <[_; 1]>::try_from(it).ok());
    let [host] = host.ok_or("a host name such as a.example.org or *.example.org")?;
    let prefix = prefix.map(|it| it.trim_end_matches('/'));
    let text = prefix.filter(|it| !it.is_empty()).map(path).transpose()?;
    let prefix = text.map(|text| PathPrefix {
        text,
        ignores_case: false,
        is_segments: true,
    });
    Ok((host, prefix))
}

pub(crate) fn location(text: &str) -> Parsed<String> {
    if is_word(text, &format!("{PATH_CHARACTERS}?#")) {
        Ok(text.to_owned())
    } else {
        Err("a path or URL, with special characters percent-encoded")
    }
}

pub(crate) fn auth(text: &str) -> Parsed<Auth> {
    let parts: Vec<_> = text.split(':').collect();
    let [realm, user, hash] = parts[..] else {
        return Err("REALM:USER:PASSWORD_HASH");
    };
    if !is_word(realm, " ._-@/,()!") || !is_word(user, "._-@+") {
        return Err("a realm and a user made of letters, digits and . _ - @");
    }
    if !is_word(hash, "./$=") || !is_cheap_hash(hash) {
        return Err("a password hash as `openssl passwd -6` prints it");
    }
    Ok(Auth {
        realm: realm.to_owned(),
        user: user.to_owned(),
        hash: hash.to_owned(),
    })
}

/// HAProxy computes the hash for every request, and aborts if that blocks it for seconds.
fn is_cheap_hash(hash: &str) -> bool {
    let at_most = |text: &str, limit| text.parse::<u32>().is_ok_and(|it| it <= limit);
    match hash.split('$').collect::<Vec<_>>()[..] {
        [des] => des.len() == 13,
        ["", "1" | "5" | "6", salt, _] => !salt.starts_with("rounds="),
        ["", "5" | "6", rounds, _, _] => at_most(rounds.trim_start_matches("rounds="), 100_000),
        ["", "2a" | "2b" | "2y", cost, _] => at_most(cost, 10),
        ["", "y", "j9T", _, _] => true,
        _ => false,
    }
}

pub(crate) fn balance(text: &str) -> Parsed<String> {
    let words: Vec<_> = text.split(' ').filter(|it| !it.is_empty()).collect();
    let algorithm = words.first().and_then(|it| it.split('(').next());
    let are_words = words.len() <= MAX_WORDS && words.iter().all(|it| is_word(it, "_-.()"));
    match algorithm.unwrap_or_default() {
        // HAProxy cannot add servers to a static-rr backend at run time.
        "static-rr" if words.len() == 1 => Ok("roundrobin".to_owned()),
        "roundrobin" | "leastconn" | "first" | "source" | "random" | "uri" | "url_param"
        | "hdr" | "rdp-cookie"
            if are_words =>
        {
            Ok(words.join(" "))
        }
        _ => Err("an algorithm such as roundrobin, leastconn, source, uri or hdr(NAME)"),
    }
}

pub(crate) fn networks(text: &str) -> Parsed<Vec<String>> {
    let network = |word: &str| {
        let (address, bits) = word.split_once('/').unwrap_or((word, "0"));
        let limit = match address.parse().ok()? {
            IpAddr::V4(_) => 32,
            IpAddr::V6(_) => 128,
        };
        (is_word(bits, "") && bits.parse::<u8>().ok()? <= limit).then(|| word.to_owned())
    };
    let words = text.split([' ', ',']).filter(|it| !it.is_empty());
    let networks: Option<Vec<_>> = words.map(network).collect();
    let networks = networks.filter(|it| !it.is_empty());
    networks.ok_or("addresses or networks such as 10.1.0.0/16, separated by spaces")
}

/// Parses `FILE [crt FILE]...`.
pub(crate) fn certificates(text: &str) -> Parsed<Vec<PathBuf>> {
    let words = text.split(' ').filter(|it| !it.is_empty() && *it != "crt");
    let file = |word: &str| {
        (word.starts_with('/') && is_word(word, "/._-+@*")).then(|| PathBuf::from(word))
    };
    let files: Option<Vec<_>> = words.map(file).collect();
    let files = files.filter(|it| !it.is_empty());
    files.ok_or("the absolute path of a PEM file on the balancer's host")
}

/// Accepts the options of `bind` that affect nothing but the listener itself.
pub(crate) fn bind_options(text: &str) -> Parsed<String> {
    let words: Vec<_> = text.split(' ').filter(|it| !it.is_empty()).collect();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        let mut has_value = |others| rest.next().is_some_and(|it| is_word(it, others));
        let is_valid = match *word {
            "accept-proxy"
            | "defer-accept"
            | "tfo"
            | "strict-sni"
            | "prefer-client-ciphers"
            | "no-sslv3"
            | "no-tlsv10"
            | "no-tlsv11"
            | "no-tlsv12"
            | "no-tlsv13"
            | "no-tls-tickets"
            | "force-tlsv10"
            | "force-tlsv11"
            | "force-tlsv12"
            | "force-tlsv13" => true,
            "ciphers" | "ciphersuites" | "curves" | "ecdhe" | "alpn" | "ssl-min-ver"
            | "ssl-max-ver" | "verify" | "maxconn" | "backlog" | "proto" | "ca-file"
            | "crl-file" => has_value(":+!_-.,/@="),
            _ => false,
        };
        if !is_valid || words.len() > MAX_WORDS {
            return Err("TLS options or accept-proxy; others need --allow_templates");
        }
    }
    Ok(words.join(" "))
}

/// Returns a regular expression that matches `text`, a checked host name or path. It has no
/// backslashes, which the runtime socket would remove.
pub(crate) fn literal_pattern(text: &str, ignores_case: bool) -> String {
    let mut pattern = String::new();
    for it in text.chars() {
        if ignores_case && it.is_ascii_alphabetic() {
            pattern.extend(['[', it.to_ascii_lowercase(), it.to_ascii_uppercase(), ']']);
        } else if ".+$()*".contains(it) {
            pattern.extend(['[', it, ']']);
        } else {
            pattern.push(it);
        }
    }
    pattern
}
