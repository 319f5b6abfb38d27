//! The server side of SASL CRAM-MD5 (RFC 2195), with which schedulers authenticate.

use crate::{InvalidMessage, Message};
use hmac::{Hmac, KeyInit as _, Mac as _};
use md5::Md5;
use subtle::ConstantTimeEq as _;
use tepui_service::proto::mesos::internal as v0;

/// The name of the only supported SASL mechanism.
pub const MECHANISM: &str = "CRAM-MD5";

/// Returns the message that starts an exchange.
pub fn mechanisms() -> Message {
    Message::new(&v0::AuthenticationMechanismsMessage {
        mechanisms: vec![MECHANISM.to_owned()],
    })
}

/// Returns the message that ends an exchange. A client gives up after `Ok(false)`, and retries
/// after an error.
pub fn outcome(outcome: Result<bool, &str>) -> Message {
    match outcome {
        Ok(true) => Message::new(&v0::AuthenticationCompletedMessage {}),
        Ok(false) => Message::new(&v0::AuthenticationFailedMessage {}),
        Err(error) => Message::new(&v0::AuthenticationErrorMessage {
            error: Some(error.to_owned()),
        }),
    }
}

/// A challenge, to be used for one response only.
#[derive(Debug, Clone)]
pub struct Challenge(String);

impl Challenge {
    /// Creates a challenge from an unpredictable number.
    pub fn new(nonce: u128) -> Challenge {
        Challenge(format!("<{}.{}@tepui>", nonce >> 64, nonce as u64))
    }

    /// Returns the message that carries the challenge.
    pub fn to_message(&self) -> Message {
        Message::new(&v0::AuthenticationStepMessage {
            data: self.0.clone().into(),
        })
    }

    /// Returns whether `digest` proves knowledge of `secret`. An unknown principal, which has no
    /// secret, takes as long to reject as a wrong digest.
    pub fn verify(&self, secret: Option<&str>, digest: &str) -> bool {
        let expected = self::digest(secret.unwrap_or_default(), self.0.as_bytes());
        bool::from(expected.as_bytes().ct_eq(digest.as_bytes())) && secret.is_some()
    }
}

/// Returns the hexadecimal HMAC-MD5 with which a client answers `challenge`.
pub fn digest(secret: &str, challenge: &[u8]) -> String {
    let mut mac = Hmac::<Md5>::new_from_slice(secret.as_bytes()).expect("any key length is valid");
    mac.update(challenge);
    hex::encode(mac.finalize().into_bytes())
}

/// A client's answer to a challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChallengeResponse {
    /// The principal that the client claims.
    pub principal: String,
    /// The proof, as returned by [`digest`].
    pub digest: String,
}

impl ChallengeResponse {
    pub(crate) fn parse(data: &[u8]) -> Result<ChallengeResponse, InvalidMessage> {
        let text = std::str::from_utf8(data).ok();
        let (principal, digest) = text.and_then(|it| it.rsplit_once(' ')).ok_or_else(|| {
            InvalidMessage("AuthenticationStepMessage: data: expected \"PRINCIPAL DIGEST\"".into())
        })?;
        Ok(ChallengeResponse {
            principal: principal.to_owned(),
            digest: digest.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_of_rfc_2195_is_verified() {
        let challenge = Challenge("<1896.697170952@postoffice.reston.mci.net>".to_owned());
        let response = ChallengeResponse::parse(b"tim b913a602c7eda7a495b4e6e7334d3890").unwrap();
        assert_eq!(response.principal, "tim");
        assert!(challenge.verify(Some("tanstaaftanstaaf"), &response.digest));
        assert!(!challenge.verify(Some("other"), &response.digest));
        assert!(!Challenge::new(1).verify(Some("tanstaaftanstaaf"), &response.digest));
    }

    #[test]
    fn unknown_principal_does_not_have_the_empty_secret() {
        let challenge = Challenge::new(1);
        assert!(!challenge.verify(None, &digest("", challenge.0.as_bytes())));
    }
}
