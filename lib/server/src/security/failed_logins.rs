//! Writes failed authentication to the audit log. Anyone can cause it, so the rate is limited.

use super::{
    access::{ClientIdentity, network_prefix},
    audit,
};
use http::HeaderValue;
use parking_lot::Mutex;
use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};
use tepui_auth::{BasicAuthenticator, parse_basic_auth, teams::secrets};

/// In each period, a name has one line for each network.
const PERIOD: Duration = Duration::from_secs(60);
/// Keeps one client from hiding the others.
const MAX_LINES_PER_NETWORK: usize = 10;
const MAX_LINES: usize = 100;
const MAX_NAME_CHARS: usize = 253;

/// The failures that one listener has logged lately.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    start: Option<Instant>,
    logged: Vec<(IpAddr, Option<String>)>,
    /// The failures since the last line.
    unlogged: u64,
}

impl Period {
    /// If this failure gets a line, returns how many have had none since the last.
    fn admit(&mut self, network: IpAddr, name: Option<String>, now: Instant) -> Option<u64> {
        let is_over = |start| now.saturating_duration_since(start) >= PERIOD;
        if self.start.is_none_or(is_over) {
            self.start = Some(now);
            self.logged.clear();
        }
        let of_network = self.logged.iter().filter(|(own, _)| *own == network);
        let is_full = of_network.count() >= MAX_LINES_PER_NETWORK || self.logged.len() >= MAX_LINES;
        let failure = (network, name);
        if is_full || self.logged.contains(&failure) {
            self.unlogged += 1;
            return None;
        }
        self.logged.push(failure);
        Some(std::mem::take(&mut self.unlogged))
    }
}

impl FailedLogins {
    /// Logs that `peer` has failed to authenticate as `name`, unless the limit is reached.
    pub(crate) fn record(&self, peer: SocketAddr, name: Option<String>) {
        let name = name.map(|name| String::from_iter(name.chars().take(MAX_NAME_CHARS)));
        let network = network_prefix(peer.ip());
        let Some(unlogged) = self.0.lock().admit(network, name.clone(), Instant::now()) else {
            return;
        };
        let client = ClientIdentity {
            principal: None,
            address: Some(peer),
        };
        let what = match name {
            Some(name) => format!("AUTHENTICATE as '{name}'"),
            None => "AUTHENTICATE".to_owned(),
        };
        let mut why = "the credentials are wrong, expired or revoked".to_owned();
        if unlogged > 0 {
            why += &format!("; earlier failures without a line: {unlogged}");
        }
        audit::record(&client, what, Err(&why));
    }
}

/// Returns the name that the `Authorization` header claims, if it is safe to log.
pub(crate) fn claimed_in(authority: &BasicAuthenticator, header: &HeaderValue) -> Option<String> {
    let header = header.to_str().ok()?;
    match parse_basic_auth(Some(header)) {
        Ok((name, secret)) => claimed_name(authority, &name, &secret),
        Err(_) => secrets::token_name(header.rsplit([' ', '=']).next()?),
    }
}

/// Returns the name of a token, or of an account that exists. Any other may be a misplaced password.
pub(crate) fn claimed_name(
    authority: &BasicAuthenticator,
    name: &str,
    secret: &str,
) -> Option<String> {
    let exists = || {
        let mut in_file = authority.credentials().principals();
        authority.directory().users.contains_key(name) || in_file.any(|known| known == name)
    };
    secrets::token_name(secret).or_else(|| exists().then(|| name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_limited_for_each_name_each_network_and_in_all() {
        let (mut period, start) = (Period::default(), Instant::now());
        let mut admit = |host: u8, name: usize, now| {
            period.admit([10, 0, 0, host].into(), Some(name.to_string()), now)
        };
        assert_eq!(admit(0, 0, start), Some(0));
        assert_eq!(admit(0, 0, start), None);
        assert_eq!(admit(0, 1, start), Some(1));
        let names = (2..50).filter_map(|name| admit(0, name, start));
        assert_eq!(names.count(), MAX_LINES_PER_NETWORK - 2);
        let hosts = (1..=200).filter_map(|host| admit(host, 0, start));
        assert_eq!(hosts.count(), MAX_LINES - MAX_LINES_PER_NETWORK);
        assert_eq!(admit(0, 0, start + PERIOD), Some(110));
    }
}
