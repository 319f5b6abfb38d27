//! Authentication and authorization: credential files, HTTP authentication, ACLs ([`acls`]) and
//! [`teams`].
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
pub use credentials::{Credentials, CredentialsError, parse_credential};
use parking_lot::Mutex;
use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};
use subtle::ConstantTimeEq as _;
use teams::{Directory, secrets};
pub use tepui_model::id::Principal;

pub mod acls;
mod credentials;
#[doc(hidden)]
pub mod fuzzing;
pub mod hosts;
pub mod privileged;
pub mod shares;
pub mod teams;
pub mod users;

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

/// For each user of the directory, a fast hash of the password that was last found to be right.
#[derive(Default)]
struct CheckedPasswords(Mutex<BTreeMap<String, String>>);

impl fmt::Debug for CheckedPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}

/// HTTP authenticator: the credentials, and the realms that require them. While teams are on, all
/// realms do, and the directory's users and tokens count too. A reload replaces the whole value.
#[derive(Debug, Clone, Default)]
pub struct BasicAuthenticator {
    credentials: Arc<Credentials>,
    directory: Arc<Directory>,
    checked: Arc<CheckedPasswords>,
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

    /// Returns a copy with another directory.
    #[must_use]
    pub fn with_directory(&self, directory: Arc<Directory>) -> BasicAuthenticator {
        let mut checked = self.checked.0.lock();
        checked.retain(|name, _| directory.users.contains_key(name));
        BasicAuthenticator {
            directory,
            ..self.clone()
        }
    }

    /// Takes over from `previous` what does not come from the credentials file.
    #[must_use]
    pub fn succeeding(self, previous: &BasicAuthenticator) -> BasicAuthenticator {
        BasicAuthenticator {
            directory: previous.directory.clone(),
            checked: previous.checked.clone(),
            ..self
        }
    }

    /// Returns the teams, users and tokens, whether or not they are enforced.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Returns the directory while teams are on.
    pub fn teams(&self) -> Option<&Directory> {
        self.directory.enforced.then_some(&*self.directory)
    }

    /// Returns the secret from which the key of a principal's sessions is derived. It changes with
    /// the principal's password or token.
    pub fn session_secret(&self, principal: &str) -> Option<Cow<'_, str>> {
        let in_file = self.credentials.secret(principal);
        let directory = self.teams().filter(|it| !it.session_key.is_empty());
        match directory.and_then(|it| Some((it, it.secret_hash(principal)?))) {
            Some((it, hash)) => {
                Some(secrets::digest(&[&it.session_key, hash, in_file.unwrap_or("")]).into())
            }
            None => in_file.map(Cow::Borrowed),
        }
    }

    /// Returns the principal that a name and a secret prove. With a token, the name is ignored. The
    /// caller must check a token's expiry, and [a stored password](Self::check_password) first.
    pub fn verify(&self, name: &str, secret: &str) -> Option<Principal> {
        if self.credentials.verify(name, secret) {
            return Some(name.into());
        }
        let is_checked = || {
            self.is_checked(name, self.password_hash(name)?, secret)
                .then_some(())
        };
        (self.verify_token(secret)).or_else(|| is_checked().map(|()| name.into()))
    }

    fn verify_token(&self, text: &str) -> Option<Principal> {
        let (tokens, name) = (&self.teams()?.tokens, secrets::token_name(text)?);
        let (expected, hash) = (&tokens.get(&name)?.hash, secrets::digest(&[text]));
        bool::from(expected.as_bytes().ct_eq(hash.as_bytes())).then(|| name.into())
    }

    fn password_hash(&self, name: &str) -> Option<&str> {
        self.teams()?.users.get(name)?.password.as_deref()
    }

    fn is_checked(&self, name: &str, hash: &str, password: &str) -> bool {
        let (given, checked) = (secrets::digest(&[hash, password]), self.checked.0.lock());
        (checked.get(name)).is_some_and(|it| it.as_bytes().ct_eq(given.as_bytes()).into())
    }

    /// Returns whether only [`check_password`](Self::check_password) can tell if a password is right.
    pub fn needs_password_check(&self, name: &str, password: &str) -> bool {
        self.password_hash(name).is_some() && self.verify(name, password).is_none()
    }

    /// Compares a password with its stored hash, which takes 0.2 s. If it is right,
    /// [`verify`](Self::verify) accepts it from then on.
    pub fn check_password(&self, name: &str, password: &str) {
        let hash = self.password_hash(name);
        if let Some(hash) = hash.filter(|it| secrets::is_password(it, password)) {
            let digest = secrets::digest(&[hash, password]);
            self.checked.0.lock().insert(name.to_owned(), digest);
        }
    }

    /// Returns the accepted credentials.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns whether any realm requires authentication.
    pub fn is_enabled(&self) -> bool {
        let is_required = self.readonly || self.readwrite || self.frameworks || self.agents;
        is_required || self.directory.enforced
    }

    /// Returns whether `realm` requires authentication.
    pub fn requires(&self, realm: Realm) -> bool {
        match realm {
            _ if self.directory.enforced => true,
            Realm::ReadOnly => self.readonly,
            Realm::ReadWrite => self.readwrite,
            Realm::Frameworks => self.frameworks,
            Realm::Agents => self.agents,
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
        const UNKNOWN_TOKEN: &str = "the token is unknown, expired or revoked";
        let bearer = authorization.and_then(|it| it.split_once(' '));
        let bearer =
            bearer.filter(|it| self.directory.enforced && it.0.eq_ignore_ascii_case("bearer"));
        if let Some((_, token)) = bearer {
            return self.verify_token(token.trim()).ok_or(AuthenticationError {
                reason: UNKNOWN_TOKEN,
            });
        }
        let (principal, secret) = parse_basic_auth(authorization)?;
        self.verify(&principal, &secret).ok_or_else(|| {
            let reason = match teams::secrets::token_name(&secret) {
                Some(_) if self.directory.enforced => UNKNOWN_TOKEN,
                _ => "unknown principal or wrong secret",
            };
            AuthenticationError { reason }
        })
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
    fn only_required_realms_check_credentials() {
        let authenticator = BasicAuthenticator::new(Credentials::parse(JSON).unwrap())
            .require(Realm::ReadWrite, true);
        // one:s:1
        let valid = Some("Basic b25lOnM6MQ==");
        assert!(!authenticator.requires(Realm::ReadOnly));
        assert!(authenticator.requires(Realm::ReadWrite));
        assert_eq!(authenticator.authenticate(valid), Ok("one".into()));
        for invalid in [
            None,
            Some("Basic"),
            Some("Bearer b25lOnM6MQ=="),
            Some("Basic b25lOnM6Mg=="),
            Some("Basic !"),
        ] {
            assert!(authenticator.authenticate(invalid).is_err(), "{invalid:?}");
        }
        assert!(!BasicAuthenticator::disabled().requires(Realm::Frameworks));
    }
}
