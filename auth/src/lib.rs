//! Authentication and authorization: credential files, HTTP Basic authentication and ACLs
//! ([`acls`]).
//!
//! The crate does no I/O: the caller reads the `--credentials` file and passes in its content.
//!
//! # Invariants
//! - Secrets are compared in constant time: the duration does not depend on where they differ.
//! - With authentication disabled, every request is accepted and has no principal.
//! - Secrets are never formatted: the `Debug` output of [`Credentials`] lists only principals.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use std::{collections::BTreeMap, fmt, sync::Arc};
use subtle::ConstantTimeEq as _;
pub use tepui_model::id::Principal;

pub mod acls;
#[doc(hidden)]
pub mod fuzzing;
mod json;
pub mod users;

/// An error in a credentials file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The content starts with `{` but is not in the JSON format of Mesos.
    #[error(
        "credentials: expected {{\"credentials\": [{{\"principal\": \"...\", \"secret\": \
         \"...\"}}]}} or one `principal secret` pair per line: {0}"
    )]
    Syntax(String),
    /// The line with this number, counted from 1, is not a `principal secret` pair.
    #[error("line {0}: expected \"principal secret\"")]
    InvalidLine(usize),
    /// A principal is listed more than once.
    #[error("credentials: principal {0:?} is listed twice")]
    DuplicatePrincipal(String),
    /// A principal is the empty string.
    #[error("credentials: a principal is empty")]
    EmptyPrincipal,
    /// A client's credential file has this many entries instead of exactly one.
    #[error(
        "expected exactly one credential, as `principal secret` or {{\"principal\": \"...\", \
         \"secret\": \"...\"}}, but found {0}"
    )]
    NotExactlyOne(usize),
    /// The file has no entries. It is probably truncated, and would lock out every client.
    #[error("credentials: the file has no entries")]
    NoCredentials,
}

/// Principals and their secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    secrets: BTreeMap<String, String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.secrets.keys()).finish()
    }
}

impl Credentials {
    /// Parses the content of a Mesos `--credentials` file: JSON, or the legacy format with one
    /// `principal secret` pair per line.
    ///
    /// # Errors
    /// Fails if the content is in neither format, or if a principal is empty or listed twice.
    pub fn parse(text: &str) -> Result<Credentials, CredentialsError> {
        let pairs = parse_pairs(text)?;
        let mut secrets = BTreeMap::new();
        for (principal, secret) in pairs {
            if principal.is_empty() {
                return Err(CredentialsError::EmptyPrincipal);
            }
            if secrets.insert(principal.clone(), secret).is_some() {
                return Err(CredentialsError::DuplicatePrincipal(principal));
            }
        }
        Ok(Credentials { secrets })
    }

    /// Returns the number of principals.
    pub fn len(&self) -> usize {
        self.secrets.len()
    }

    /// Returns whether there are no principals.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// Returns the secret of a principal, for deriving keys from it.
    pub fn secret(&self, principal: &str) -> Option<&str> {
        self.secrets.get(principal).map(String::as_str)
    }

    /// Returns whether `secret` is the secret of `principal`.
    pub fn verify(&self, principal: &str, secret: &str) -> bool {
        match self.secrets.get(principal) {
            Some(expected) => expected.as_bytes().ct_eq(secret.as_bytes()).into(),
            None => {
                // Take as long as for a known principal, whose secret almost never has the same
                // length as the guess.
                let _ = bool::from(b"".ct_eq(secret.as_bytes()));
                false
            }
        }
    }
}

/// Parses the content of a Mesos `--credential` file, in either format, into the principal and
/// secret that a client authenticates with.
///
/// # Errors
/// Fails if the content is in neither format or does not have exactly one non-empty principal.
pub fn parse_credential(text: &str) -> Result<(String, String), CredentialsError> {
    let mut pairs = parse_pairs(text)?;
    match (pairs.len(), pairs.pop()) {
        (1, Some((principal, _))) if principal.is_empty() => Err(CredentialsError::EmptyPrincipal),
        (1, Some(pair)) => Ok(pair),
        (count, _) => Err(CredentialsError::NotExactlyOne(count)),
    }
}

fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, CredentialsError> {
    // Some editors start a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    match text.trim_start().starts_with('{') {
        true => json::parse_credentials(text).map_err(CredentialsError::Syntax),
        false => parse_lines(text),
    }
}

fn parse_lines(text: &str) -> Result<Vec<(String, String)>, CredentialsError> {
    text.lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
        .map(|(index, line)| {
            // The error must not quote the line, which may contain a secret.
            let mut words = line.split_whitespace();
            match (words.next(), words.next(), words.next()) {
                (Some(principal), Some(secret), None) => {
                    Ok((principal.to_owned(), secret.to_owned()))
                }
                _ => Err(CredentialsError::InvalidLine(index + 1)),
            }
        })
        .collect()
}

/// Lenient base64: some clients omit the padding or leave non-zero trailing bits.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// An authentication realm: a group of endpoints for which one flag requires authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    /// Read-only endpoints, such as the Mesos realm `mesos-master-readonly`:
    /// `--authenticate_http_readonly`.
    ReadOnly,
    /// Read-write endpoints: `--authenticate_http_readwrite`.
    ReadWrite,
    /// The scheduler API: `--authenticate_http_frameworks`.
    Frameworks,
    /// Agent links: `--authenticate_agents`.
    Agents,
}

/// A failed authentication. The response is a 401 with a challenge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct AuthenticationError {
    /// The message for the client: what was wrong and what was expected.
    pub reason: &'static str,
}

/// HTTP Basic authenticator: the credentials, and the realms that require them. A reload replaces
/// the whole value.
#[derive(Debug, Clone, Default)]
pub struct BasicAuthenticator {
    credentials: Arc<Credentials>,
    readonly: bool,
    readwrite: bool,
    frameworks: bool,
    agents: bool,
}

impl BasicAuthenticator {
    /// Returns an authenticator that accepts every request in every realm.
    pub fn disabled() -> BasicAuthenticator {
        BasicAuthenticator::default()
    }

    /// Returns an authenticator with these credentials. No realm requires them until
    /// [`require`](Self::require) is called.
    pub fn new(credentials: Credentials) -> BasicAuthenticator {
        BasicAuthenticator {
            credentials: Arc::new(credentials),
            ..BasicAuthenticator::default()
        }
    }

    /// Sets whether `realm` requires authentication.
    #[must_use]
    pub fn require(mut self, realm: Realm, required: bool) -> BasicAuthenticator {
        match realm {
            Realm::ReadOnly => self.readonly = required,
            Realm::ReadWrite => self.readwrite = required,
            Realm::Frameworks => self.frameworks = required,
            Realm::Agents => self.agents = required,
        }
        self
    }

    /// Returns the accepted credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns whether any realm requires authentication.
    pub fn is_enabled(&self) -> bool {
        self.readonly || self.readwrite || self.frameworks || self.agents
    }

    /// Returns whether `realm` requires authentication.
    pub fn requires(&self, realm: Realm) -> bool {
        match realm {
            Realm::ReadOnly => self.readonly,
            Realm::ReadWrite => self.readwrite,
            Realm::Frameworks => self.frameworks,
            Realm::Agents => self.agents,
        }
    }

    /// Authenticates a request to `realm` by its `Authorization` header and returns the principal.
    /// If the realm does not require authentication, ignores the header, as Mesos does, and returns
    /// `None`.
    ///
    /// # Errors
    /// Fails if the realm requires credentials and they are missing or invalid.
    pub fn authenticate_for_realm(
        &self,
        realm: Realm,
        authorization: Option<&str>,
    ) -> Result<Option<Principal>, AuthenticationError> {
        match self.requires(realm) {
            true => self.authenticate(authorization).map(Some),
            false => Ok(None),
        }
    }

    /// Returns the principal of an `Authorization` header, whether or not any realm requires one.
    ///
    /// # Errors
    /// Fails if the header is missing or the credentials are invalid.
    pub fn authenticate(
        &self,
        authorization: Option<&str>,
    ) -> Result<Principal, AuthenticationError> {
        let (principal, secret) = parse_basic_auth(authorization)?;
        match self.credentials.verify(&principal, &secret) {
            true => Ok(Principal::from(principal)),
            false => Err(AuthenticationError {
                reason: "unknown principal or wrong secret",
            }),
        }
    }
}

/// Parses an `Authorization` header into principal and secret, without verifying them.
///
/// # Errors
/// Fails if the header is missing or is not valid Basic authentication.
pub fn parse_basic_auth(
    authorization: Option<&str>,
) -> Result<(String, String), AuthenticationError> {
    let reject = |reason| AuthenticationError { reason };
    let header =
        authorization.ok_or_else(|| reject("missing 'Authorization: Basic ...' header"))?;
    let malformed = || {
        reject(
            "malformed 'Authorization' header: expected Basic with base64-encoded principal:secret",
        )
    };
    let (scheme, encoded) = header.split_once(' ').ok_or_else(malformed)?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return Err(malformed());
    }
    let decoded = BASE64.decode(encoded.trim()).map_err(|_| malformed())?;
    let decoded = String::from_utf8(decoded).map_err(|_| malformed())?;
    let (principal, secret) = decoded.split_once(':').ok_or_else(malformed)?;
    Ok((principal.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_accepts_missing_padding_and_trailing_bits() {
        for (text, bytes) in [
            ("", Some(&b""[..])),
            ("Zg==", Some(b"f")),
            ("Zm8=", Some(b"fo")),
            ("Zm9v", Some(b"foo")),
            ("Zm9vYmE", Some(b"fooba")),
            ("Zm9vYmF", Some(b"fooba")),
            ("+/+/", Some(b"\xfb\xff\xbf")),
            ("A", None),
            ("Zm9-", None),
        ] {
            assert_eq!(BASE64.decode(text).ok().as_deref(), bytes, "{text}");
        }
    }

    const JSON: &str = r#"{"credentials": [{"principal": "one", "secret": "s:\u0031"}]}"#;

    #[test]
    fn parses_json_and_line_formats() {
        for text in [JSON, "one s:1\n\n"] {
            let credentials = Credentials::parse(text).unwrap();
            assert!(credentials.verify("one", "s:1"));
            assert!(!credentials.verify("one", "s:2"));
            assert!(!credentials.verify("one", "s:"));
            assert!(!credentials.verify("two", "s:1"));
            assert!(!format!("{credentials:?}").contains("s:1"));
        }
    }

    #[test]
    fn malformed_files_are_rejected_without_leaking_secrets() {
        for text in [
            "{",
            "{}",
            r#"{"credentials": 5}"#,
            r#"{"credentials": [{"principal": "one"}]}"#,
            r#"{"credentials": [{"principal": "", "secret": "hidden"}]}"#,
            "one hidden hidden",
            "one hidden\none hidden",
        ] {
            let error = Credentials::parse(text).unwrap_err();
            assert!(!error.to_string().contains("hidden"), "{error}");
        }
    }

    #[test]
    fn parses_single_credential() {
        for text in [
            "agent s3cret",
            "agent s3cret\n",
            "agent s3cret\r\n",
            "\u{feff} agent\ts3cret \n\n",
            r#"{"principal": "agent", "secret": "s3cret"}"#,
            r#"{"credentials": [{"principal": "agent", "secret": "s3cret"}]}"#,
        ] {
            let pair = parse_credential(text);
            assert_eq!(pair, Ok(("agent".into(), "s3cret".into())), "{text:?}");
            let credentials = Credentials::parse(text).unwrap();
            assert!(credentials.verify("agent", "s3cret"), "{text:?}");
        }
        for (text, expected) in [
            ("", "found 0"),
            ("a hidden\nb hidden", "found 2"),
            ("hidden", r#"line 1: expected "principal secret""#),
            ("\n \na b hidden", "line 3: "),
            (r#"{"principal": "a"}"#, "secret is not a string"),
            (r#"{"principal": "", "secret": "hidden"}"#, "empty"),
        ] {
            let error = parse_credential(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn only_required_realms_check_credentials() {
        let authenticator = BasicAuthenticator::new(Credentials::parse(JSON).unwrap())
            .require(Realm::ReadWrite, true);
        // one:s:1
        let valid = Some("Basic b25lOnM6MQ==");
        assert_eq!(
            authenticator.authenticate_for_realm(Realm::ReadOnly, None),
            Ok(None)
        );
        assert_eq!(
            authenticator.authenticate_for_realm(Realm::ReadWrite, valid),
            Ok(Some("one".into()))
        );
        for invalid in [
            None,
            Some("Basic"),
            Some("Bearer b25lOnM6MQ=="),
            Some("Basic b25lOnM6Mg=="),
            Some("Basic !"),
        ] {
            assert!(
                authenticator
                    .authenticate_for_realm(Realm::ReadWrite, invalid)
                    .is_err(),
                "{invalid:?}"
            );
        }
        assert_eq!(
            BasicAuthenticator::disabled().authenticate_for_realm(Realm::Frameworks, None),
            Ok(None)
        );
    }
}
