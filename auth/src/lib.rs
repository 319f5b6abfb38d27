//! Who is asking, and what they may do: credentials, the check of HTTP Basic authentication, and the
//! access rules ([`acls`]).
//!
//! Pure: the shell reads the file of `--credentials` and hands its text in.
//!
//! # Invariants
//! - The time of a comparison of secrets does not depend on where they differ.
//! - Without credentials everybody is admitted, and nobody has a principal.
//! - No secret is ever formatted: [`Credentials`] prints names only.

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

/// Why a text holds no credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// Neither Mesos' JSON nor its lines of `principal secret`.
    #[error(
        "credentials: expected {{\"credentials\": [{{\"principal\": \"...\", \"secret\": \
         \"...\"}}]}} or one `principal secret` pair per line: {0}"
    )]
    Syntax(String),
    /// One principal, two secrets.
    #[error("credentials: principal {0:?} is listed twice")]
    DuplicatePrincipal(String),
    /// A principal nobody can be.
    #[error("credentials: a principal is empty")]
    EmptyPrincipal,
    /// One is needed to be somebody.
    #[error(
        "expected exactly one credential, as `principal secret` or {{\"principal\": \"...\", \
         \"secret\": \"...\"}}, but found {0}"
    )]
    NotExactlyOne(usize),
    /// A file that was cut off, most likely: nobody would be admitted any more.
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
    /// Reads the content of Mesos' `--credentials` file: JSON, or its older form with a
    /// line `principal secret` each.
    ///
    /// # Errors
    /// When it is neither, or a principal is empty or listed twice.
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

    /// How many principals there are.
    pub fn len(&self) -> usize {
        self.secrets.len()
    }

    /// True when there is no principal.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// The secret of a principal, for keys that are made of it.
    pub fn secret(&self, principal: &str) -> Option<&str> {
        self.secrets.get(principal).map(String::as_str)
    }

    /// Whether the secret is this principal's.
    pub fn verify(&self, principal: &str, secret: &str) -> bool {
        match self.secrets.get(principal) {
            Some(expected) => expected.as_bytes().ct_eq(secret.as_bytes()).into(),
            None => {
                // As long as for a principal that exists, whose secret is as good as never of the same length.
                let _ = bool::from(b"".ct_eq(secret.as_bytes()));
                false
            }
        }
    }
}

/// Reads the content of Mesos' `--credential` file, in either form: who a client is.
///
/// # Errors
/// When it is neither, or has not exactly one principal.
pub fn parse_credential(text: &str) -> Result<(String, String), CredentialsError> {
    let mut pairs = parse_pairs(text)?;
    match (pairs.len(), pairs.pop()) {
        (1, Some((principal, _))) if principal.is_empty() => Err(CredentialsError::EmptyPrincipal),
        (1, Some(pair)) => Ok(pair),
        (count, _) => Err(CredentialsError::NotExactlyOne(count)),
    }
}

fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, CredentialsError> {
    // Some editors begin a file with a mark.
    let text = text.trim_start_matches('\u{feff}');
    match text.trim_start().starts_with('{') {
        true => json::parse_credentials(text).map_err(CredentialsError::Syntax),
        false => parse_lines(text),
    }
}

fn parse_lines(text: &str) -> Result<Vec<(String, String)>, CredentialsError> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines
        .enumerate()
        .map(|(index, line)| {
            // The secret's content must not reach the text of the error.
            let mut words = line.split_whitespace();
            match (words.next(), words.next(), words.next()) {
                (Some(principal), Some(secret), None) => {
                    Ok((principal.to_owned(), secret.to_owned()))
                }
                _ => Err(CredentialsError::Syntax(format!(
                    "entry {} must have two fields",
                    index + 1
                ))),
            }
        })
        .collect()
}

/// Clients pad or do not, and some leave bits behind the last byte.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// Which realm a request asks for admission to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    /// `mesos-master-readonly` and its kin: `--authenticate_http_readonly`.
    ReadOnly,
    /// `--authenticate_http_readwrite`.
    ReadWrite,
    /// `--authenticate_http_frameworks`.
    Frameworks,
    /// Agents' links: `--authenticate_agents`.
    Agents,
}

/// A request is not admitted: 401, with a challenge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct AuthenticationError {
    /// What was wrong and what would be right.
    pub reason: &'static str,
}

/// Who is admitted where: a snapshot, replaced as a whole.
#[derive(Debug, Clone, Default)]
pub struct BasicAuthenticator {
    credentials: Arc<Credentials>,
    readonly: bool,
    readwrite: bool,
    frameworks: bool,
    agents: bool,
}

impl BasicAuthenticator {
    /// Admits everybody everywhere.
    pub fn disabled() -> BasicAuthenticator {
        BasicAuthenticator::default()
    }

    /// Admits those with credentials, nowhere else than to the realms added later.
    pub fn new(credentials: Credentials) -> BasicAuthenticator {
        BasicAuthenticator {
            credentials: Arc::new(credentials),
            ..BasicAuthenticator::default()
        }
    }

    /// Whether the realm admits those alone who authenticate.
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

    /// Who is admitted.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Whether any realm admits nobody without a name.
    pub fn is_enabled(&self) -> bool {
        self.readonly || self.readwrite || self.frameworks || self.agents
    }

    /// Whether the realm admits nobody without a name.
    pub fn requires(&self, realm: Realm) -> bool {
        match realm {
            Realm::ReadOnly => self.readonly,
            Realm::ReadWrite => self.readwrite,
            Realm::Frameworks => self.frameworks,
            Realm::Agents => self.agents,
        }
    }

    /// Who a request with this `Authorization` header is, `None` for nobody in particular.
    /// A realm that requires nothing ignores the header, as Mesos does.
    ///
    /// # Errors
    /// The realm requires credentials, and these are missing or wrong.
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

    /// Whose `Authorization` header this is, whichever realms ask for one.
    ///
    /// # Errors
    /// It is missing or wrong.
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

/// Principal and secret of an `Authorization` header, whether they are known or not.
///
/// # Errors
/// It is missing, or no Basic authentication.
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
            ("hidden", "two fields"),
            ("a b hidden", "two fields"),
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
