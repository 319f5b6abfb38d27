//! Authentication settings from the flags, and identification of a request's principal.

use crate::{
    auth::{AuthenticationError, BasicAuthenticator, Credentials, Principal, Realm},
    http::common_endpoints::run_blocking,
    observability::system,
    reload::{Reloadable, Reloader},
};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
use tepui_tls::ClientAuth;
use tokio::sync::Semaphore;

/// Invalid authentication settings. Each message names the flag.
#[derive(Debug, thiserror::Error)]
pub enum AuthConfigError {
    /// The credentials file cannot be read.
    #[error("--{flag}: cannot read {path}")]
    Read {
        /// The flag that names the file.
        flag: &'static str,
        /// The file's path.
        path: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The credentials file is malformed or empty.
    #[error("--{flag}: {path}")]
    Parse {
        /// The flag that names the file.
        flag: &'static str,
        /// The file's path.
        path: String,
        /// The parse error.
        source: tepui_auth::CredentialsError,
    },
    /// A realm requires authentication, but no credentials are configured.
    #[error(
        "--{realm_flag} requires --{flag}, the path of a credentials file, or --tls_client_certs"
    )]
    MissingCredentials {
        /// The flag that enables authentication for the realm.
        realm_flag: &'static str,
        /// The flag that should name the credentials file.
        flag: &'static str,
    },
}

/// Authentication settings: the credentials file and the realms that require authentication.
///
/// A credentials file alone enables authentication in every realm, since an operator who creates
/// accounts expects them to be enforced. Once any realm flag is set, each realm is unauthenticated
/// unless its own flag enables authentication, as in Mesos.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    flag: &'static str,
    path: Option<PathBuf>,
    realms: Vec<(&'static str, Option<bool>, Realm)>,
    client_certs: ClientAuth,
}

impl AuthConfig {
    /// Creates the settings from the credentials file flag and the flag of each realm.
    pub fn new(
        (flag, path): (&'static str, &Option<PathBuf>),
        realms: &[((&'static str, &Option<bool>), Realm)],
    ) -> AuthConfig {
        let realms = realms.iter();
        let realms = realms.map(|((realm_flag, it), realm)| (*realm_flag, **it, *realm));
        AuthConfig {
            flag,
            path: path.clone(),
            realms: realms.collect(),
            client_certs: ClientAuth::No,
        }
    }

    /// Sets the client certificate mode. Requiring certificates enables authentication in the
    /// realms in the same way as a credentials file.
    #[must_use]
    pub fn with_client_certs(mut self, mode: ClientAuth) -> AuthConfig {
        self.client_certs = mode;
        self
    }

    /// Returns each realm with its flag and whether it requires authentication.
    fn realms(&self) -> impl Iterator<Item = (&'static str, bool, Realm)> {
        let no_realm_flag_set = self.realms.iter().all(|(_, it, _)| it.is_none());
        let has_accounts = self.path.is_some() || self.client_certs == ClientAuth::Required;
        let realms = self.realms.iter();
        realms.map(move |(realm_flag, is_required, realm)| {
            let is_required = is_required.unwrap_or(has_accounts && no_realm_flag_set);
            (*realm_flag, is_required, *realm)
        })
    }

    /// Loads the credentials, and reloads them whenever the file changes.
    ///
    /// # Errors
    /// The file cannot be read, or a realm requires authentication and no credentials are
    /// configured.
    pub fn load_live(
        &self,
        reload: &Reloader,
    ) -> Result<Reloadable<BasicAuthenticator>, AuthConfigError> {
        let config = self.clone();
        let files = self.path.iter().cloned().collect();
        let read = move || config.load();
        reload.watch_merging(self.flag, files, read, BasicAuthenticator::succeeding)
    }

    fn load(&self) -> Result<BasicAuthenticator, AuthConfigError> {
        let flag = self.flag;
        let credentials = match &self.path {
            Some(path) => {
                let display_path = || path.display().to_string();
                let text = tepui_text_file::read(path).map_err(|source| AuthConfigError::Read {
                    flag,
                    path: display_path(),
                    source,
                })?;
                let parsed = Credentials::parse(&text).and_then(|it| {
                    if it.is_empty() {
                        Err(tepui_auth::CredentialsError::NoCredentials)
                    } else {
                        Ok(it)
                    }
                });
                parsed.map_err(|source| AuthConfigError::Parse {
                    flag,
                    path: display_path(),
                    source,
                })?
            }
            None => Credentials::default(),
        };
        let mut authority = BasicAuthenticator::new(credentials);
        for (realm_flag, is_required, realm) in self.realms() {
            if is_required && self.path.is_none() && self.client_certs == ClientAuth::No {
                return Err(AuthConfigError::MissingCredentials { realm_flag, flag });
            }
            authority = authority.require(realm, is_required);
        }
        Ok(authority)
    }

    /// Returns whether `realm` requires authentication.
    pub fn requires_auth(&self, realm: Realm) -> bool {
        self.realms()
            .any(|(_, is_required, it)| it == realm && is_required)
    }

    /// Adds the effective value of each unset realm flag to the `/flags` output.
    pub fn add_effective_flags(&self, flags: &mut BTreeMap<String, String>) {
        for (realm_flag, is_required, _) in self.realms() {
            let value = || is_required.to_string();
            flags.entry(realm_flag.to_owned()).or_insert_with(value);
        }
    }

    /// Returns a warning for each unauthenticated realm, naming the flags that enable
    /// authentication.
    pub fn open_realm_warnings(&self) -> impl Iterator<Item = String> {
        let open = self.realms().filter(|(_, is_required, _)| !is_required);
        open.map(|(realm_flag, _, realm)| {
            let capability = match realm {
                Realm::ReadOnly => "read all cluster state",
                Realm::ReadWrite => "make changes as an operator",
                Realm::Frameworks => "run tasks",
                Realm::Agents => "register as an agent and receive tasks",
            };
            let flag = self.flag;
            format!(
                "unauthenticated clients can {capability}: set --{realm_flag} with --{flag} to \
                 require authentication"
            )
        })
    }
}

/// The path to which a v0 scheduler sends its response to a CRAM-MD5 challenge.
pub(crate) const CRAM_MD5_RESPONSE_PATH: &str = "/master/mesos.internal.AuthenticationStepMessage";

/// Checks a CRAM-MD5 response with `verify`, and counts a failure like a wrong password. Returns
/// `None` without checking it if the client is throttled.
pub fn verify_throttled(
    extensions: &http::Extensions,
    peer: std::net::SocketAddr,
    principal: &str,
    digest: &str,
    verify: impl FnOnce() -> bool,
) -> Option<bool> {
    let throttle = extensions.get::<Arc<super::login_throttle::LoginThrottle>>()?;
    let attempt = throttle.attempt_with(peer, principal, digest);
    let now = std::time::Instant::now();
    if throttle.reject_if_throttled(attempt, now).is_some() {
        return None;
    }
    let is_correct = verify();
    if !is_correct {
        throttle.record_failure(attempt, now);
        throttle.log.record(peer, Some(principal.to_owned()));
    }
    Some(is_correct)
}

/// Internal header with the principal verified by a client certificate, session cookie or
/// session token. Only this process sets it.
pub const VERIFIED_PRINCIPAL: HeaderName = HeaderName::from_static("tepui-certified");

/// Records the verified principal in the request headers.
pub fn set_verified_principal(headers: &mut HeaderMap, principal: &Principal) {
    // A principal that is not a valid header value can authenticate only by password.
    if let Ok(principal) = HeaderValue::from_bytes(principal.as_str().as_bytes()) {
        headers.insert(VERIFIED_PRINCIPAL, principal);
    }
}

/// Returns the principal recorded by [`set_verified_principal`].
pub fn verified_principal(headers: &HeaderMap) -> Option<Principal> {
    let principal = headers.get(VERIFIED_PRINCIPAL)?.as_bytes();
    std::str::from_utf8(principal).ok().map(Principal::from)
}

/// Returns the session token in `Authorization: token=VALUE`, the form that DC/OS clients send.
pub(crate) fn session_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?;
    value.to_str().ok()?.strip_prefix("token=")
}

/// Returns the `Authorization` header, unless it holds a session token. A valid token is recorded
/// as the verified principal before the request is routed.
fn password_header(headers: &HeaderMap) -> Option<&HeaderValue> {
    let value = headers.get(header::AUTHORIZATION);
    value.filter(|_| session_token(headers).is_none())
}

/// Returns the principal that the headers authenticate, regardless of realm. A wrong password
/// yields `None` even if the request also has a valid certificate or cookie.
pub fn identify(authority: &BasicAuthenticator, headers: &HeaderMap) -> Option<Principal> {
    let principal = match password_header(headers) {
        Some(password) => verify_header(authority, password.to_str().ok()).ok(),
        None => verified_principal(headers),
    };
    check_expiry(authority, principal?).ok()
}

/// Returns the principal, unless it is a token that has expired.
pub(crate) fn check_expiry(
    authority: &BasicAuthenticator,
    principal: Principal,
) -> Result<Principal, AuthenticationError> {
    let token = (authority.teams()).and_then(|it| it.tokens.get(principal.as_str()));
    if token.is_some_and(|it| it.expires as f64 <= system::now()) {
        Err(AuthenticationError {
            reason: "the token has expired; create another with `tepui token create`",
        })
    } else {
        Ok(principal)
    }
}

/// Compares a request's password with its stored hash, if that has not been done yet. The other
/// functions here accept such a password only afterwards.
pub async fn check_stored_password(authority: Arc<BasicAuthenticator>, headers: &HeaderMap) {
    let header = authority.teams().and(password_header(headers));
    let parse = |it: &HeaderValue| tepui_auth::parse_basic_auth(it.to_str().ok()).ok();
    // The login throttle does not limit secrets that look like those of single sign-on, so they must
    // not cause this slow check.
    let is_password = |it: &(String, String)| super::sso::find_signed(&it.1).is_none();
    if let Some((name, password)) = header.and_then(parse).filter(is_password) {
        check_password(authority, name, password).await;
    }
}

/// Like [`check_stored_password`], for a password from a request's body.
pub(crate) async fn check_password(
    authority: Arc<BasicAuthenticator>,
    name: String,
    password: String,
) {
    // Unauthenticated clients can cause checks, so these get one core at most.
    static PERMIT: Semaphore = Semaphore::const_new(1);
    if !authority.needs_password_check(&name, &password) {
        return;
    }
    let permit = PERMIT.acquire().await;
    let check = move || {
        // A request that waited with this one may have had the same password.
        if authority.needs_password_check(&name, &password) {
            authority.check_password(&name, &password);
        }
        drop(permit);
    };
    run_blocking(check).await;
}

/// Authenticates a request in `realm`, by password or else by the connection's client certificate.
/// Returns `None` for an anonymous client.
///
/// # Errors
/// The realm requires authentication, and the credentials are missing or wrong.
pub fn authenticate(
    authority: &BasicAuthenticator,
    realm: Realm,
    headers: &HeaderMap,
) -> Result<Option<Principal>, AuthenticationError> {
    let header = password_header(headers);
    if let (None, Some(principal), true) = (
        header,
        verified_principal(headers),
        authority.requires(realm),
    ) {
        return check_expiry(authority, principal).map(Some);
    }
    if authority.requires(realm) && session_token(headers).is_some() {
        let reason = "the session token is invalid or has expired; log in again";
        return Err(AuthenticationError { reason });
    }
    // As in Mesos, an open realm ignores the header.
    if !authority.requires(realm) {
        return Ok(None);
    }
    let principal = verify_header(authority, header.and_then(|it| it.to_str().ok()))?;
    check_expiry(authority, principal).map(Some)
}

/// Returns the principal of a password or a token, or of a person from single sign-on.
fn verify_header(
    authority: &BasicAuthenticator,
    header: Option<&str>,
) -> Result<Principal, AuthenticationError> {
    authority.authenticate(header).or_else(|error| {
        let person = header.and_then(|it| super::sso::authenticate(authority.directory(), it));
        person.unwrap_or(Err(error))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auth_config(path: Option<&str>, read: Option<bool>, write: Option<bool>) -> AuthConfig {
        let realms = [
            (("reads", &read), Realm::ReadOnly),
            (("writes", &write), Realm::ReadWrite),
        ];
        AuthConfig::new(("file", &path.map(PathBuf::from)), &realms)
    }

    #[test]
    fn credentials_file_protects_all_realms_unless_a_realm_flag_is_set() {
        for (path, read, write, open) in [
            (None, None, None, &["--reads", "--writes"][..]),
            (Some("x"), None, None, &[]),
            (Some("x"), Some(true), None, &["--writes"]),
            (Some("x"), None, Some(false), &["--reads", "--writes"]),
            (Some("x"), Some(true), Some(true), &[]),
        ] {
            let config = auth_config(path, read, write);
            let warnings: Vec<String> = config.open_realm_warnings().collect();
            assert_eq!(warnings.len(), open.len(), "{warnings:?}");
            for (warning, flag) in warnings.iter().zip(open) {
                assert!(warning.contains(flag), "{warning}");
            }
            let mut flags = BTreeMap::new();
            config.add_effective_flags(&mut flags);
            let open_count = flags.values().filter(|it| *it == "false").count();
            assert_eq!(open_count, open.len(), "{flags:?}");
        }
    }

    #[test]
    fn requiring_auth_without_credentials_fails() {
        let error = auth_config(None, Some(true), None).load_live(&Reloader::default());
        let error = error.unwrap_err().to_string();
        assert!(error.contains("--reads requires --file"), "{error}");
    }
}
