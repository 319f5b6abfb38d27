//! Passes a client's identity along with a request that a follower forwards to the leader.
//!
//! ```text
//!  client ──▶ follower: authenticates ──(secret, address, principal)──▶ leader: trusts it
//! ```
//!
//! The connection between the two identifies the follower, not the client, so a certificate
//! presented on it is ignored.

use crate::leader_record::LeaderRecord;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tepui_service::security::{access::ClientIdentity, accounts::VERIFIED_PRINCIPAL};

/// Holds `SECRET ADDRESS` for an anonymous client, or `SECRET ADDRESS PRINCIPAL` for an
/// authenticated one.
const FORWARDED_AUTH_HEADER: HeaderName = HeaderName::from_static("tepui-passed");

/// Adds the header that identifies `client` to the leader.
pub(super) fn set_forwarded_client(
    leader: &LeaderRecord,
    client: &ClientIdentity,
    headers: &mut HeaderMap,
) {
    let address = client.address.map(|it| it.to_string()).unwrap_or_default();
    let mut value = format!("{} {address}", leader.secret());
    if let Some(principal) = &client.principal {
        value.push(' ');
        value.extend(utf8_percent_encode(principal.as_str(), NON_ALPHANUMERIC));
    }
    // Cannot fail: the value has only letters, digits and some punctuation.
    if let Ok(mut value) = HeaderValue::try_from(value) {
        value.set_sensitive(true);
        headers.insert(FORWARDED_AUTH_HEADER, value);
    }
}

/// A request claims to be forwarded, but does not carry this process's leader secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WrongLeaderSecret;

/// Removes the forwarding header and returns the client that the follower authenticated, or `None`
/// if the request was not forwarded.
///
/// # Errors
/// The header does not contain the secret of `own_record`.
pub(super) fn take_forwarded_client(
    own_record: &LeaderRecord,
    headers: &mut HeaderMap,
) -> Result<Option<ClientIdentity>, WrongLeaderSecret> {
    let Some(value) = headers.remove(FORWARDED_AUTH_HEADER) else {
        return Ok(None);
    };
    headers.remove(VERIFIED_PRINCIPAL);
    let mut value = value.to_str().unwrap_or_default().split(' ');
    if !value.next().is_some_and(|it| own_record.matches_secret(it)) {
        return Err(WrongLeaderSecret);
    }
    let address = value.next().and_then(|it| it.parse().ok());
    let principal = value
        .next()
        .map(|it| percent_decode_str(it).decode_utf8_lossy());
    Ok(Some(ClientIdentity {
        principal: principal.map(|it| (&*it).into()),
        address,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_client_identity_round_trips() {
        let leader = LeaderRecord::new("http://a:1");
        let parsed = LeaderRecord::decode(leader.encode().as_bytes()).unwrap();
        for principal in [None, Some(""), Some("ops"), Some("Zoë \n%20 x")] {
            let client = ClientIdentity {
                principal: principal.map(Into::into),
                address: "[::1]:5".parse().ok(),
            };
            let mut headers = HeaderMap::new();
            headers.insert(VERIFIED_PRINCIPAL, HeaderValue::from_static("follower"));
            set_forwarded_client(&parsed, &client, &mut headers);
            assert!(!format!("{headers:?}").contains(leader.secret()));
            let other = LeaderRecord::new("http://a:1");
            assert_eq!(
                take_forwarded_client(&other, &mut headers.clone()),
                Err(WrongLeaderSecret)
            );
            assert_eq!(
                take_forwarded_client(&leader, &mut headers),
                Ok(Some(client))
            );
            assert!(headers.is_empty(), "{headers:?}");
        }
        let mut no_headers = HeaderMap::new();
        assert_eq!(take_forwarded_client(&leader, &mut no_headers), Ok(None));
    }
}
