//! Whose a request is that one process of a scheduler passes on to the one that leads.
//!
//! ```text
//!  client ──▶ follower: lets it in ──(word, address, account)──▶ leader: believes it
//! ```
//!
//! The connection between the two proves who the follower is, and says nothing of the client: a certificate that
//! is shown on it counts for nobody.

use crate::leader_record::Leader;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tepui_server::{access::Client, accounts::CERTIFIED};

/// `WORD ADDRESS` of a client without an account, `WORD ADDRESS ACCOUNT` of others.
const PASSED: HeaderName = HeaderName::from_static("tepui-passed");

/// Says to the leader who was let in.
pub(super) fn vouch(leader: &Leader, client: &Client, headers: &mut HeaderMap) {
    let address = client.address.map(|it| it.to_string()).unwrap_or_default();
    let mut said = format!("{} {address}", leader.word());
    if let Some(principal) = &client.principal {
        said.push(' ');
        said.extend(utf8_percent_encode(principal.as_str(), NON_ALPHANUMERIC));
    }
    // Letters, digits and a few marks.
    if let Ok(mut said) = HeaderValue::try_from(said) {
        said.set_sensitive(true);
        headers.insert(PASSED, said);
    }
}

/// Who did not send a request itself, and is none of this scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stranger;

/// Whom another process of `own`'s scheduler has let in, if it has passed this on.
///
/// # Errors
/// Somebody says so who does not know the word.
pub(super) fn vouched(own: &Leader, headers: &mut HeaderMap) -> Result<Option<Client>, Stranger> {
    let Some(said) = headers.remove(PASSED) else {
        return Ok(None);
    };
    headers.remove(CERTIFIED);
    let mut said = said.to_str().unwrap_or_default().split(' ');
    if !said.next().is_some_and(|it| own.knows(it)) {
        return Err(Stranger);
    }
    let address = said.next().and_then(|it| it.parse().ok());
    let principal = said
        .next()
        .map(|it| percent_decode_str(it).decode_utf8_lossy());
    Ok(Some(Client {
        principal: principal.map(|it| (&*it).into()),
        address,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_arrives_as_it_was_let_in() {
        let leader = Leader::new("http://a:1");
        let read = Leader::read(leader.row().as_bytes()).unwrap();
        for principal in [None, Some(""), Some("ops"), Some("Zoë \n%20 x")] {
            let client = Client {
                principal: principal.map(Into::into),
                address: "[::1]:5".parse().ok(),
            };
            let mut headers = HeaderMap::new();
            headers.insert(CERTIFIED, HeaderValue::from_static("follower"));
            vouch(&read, &client, &mut headers);
            assert!(!format!("{headers:?}").contains(leader.word()));
            let other = Leader::new("http://a:1");
            assert_eq!(vouched(&other, &mut headers.clone()), Err(Stranger));
            assert_eq!(vouched(&leader, &mut headers), Ok(Some(client)));
            assert!(headers.is_empty(), "{headers:?}");
        }
        let mut none = HeaderMap::new();
        assert_eq!(vouched(&leader, &mut none), Ok(None));
    }
}
