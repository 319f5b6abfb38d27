//! Signed session cookies.
//!
//! A cookie holds a principal and an expiry time. Each service derives the signing key itself, from
//! the account's secret and a shared ID such as the cluster ID. Services therefore accept each
//! other's cookies without a session store, and changing a password invalidates its cookies. An
//! attacker who steals a cookie and tries to brute-force the password pays [`PBKDF2_ROUNDS`]
//! iterations per guess.
//!
//! Browsers attach cookies to requests from any page, but a cross-site page cannot set custom
//! headers. To prevent CSRF, write requests must therefore carry [`UI_HEADER`].

use crate::http::common_endpoints::run_blocking;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use parking_lot::{Mutex, MutexGuard};
use ring::{hmac, pbkdf2};
use std::{collections::BTreeMap, fmt, num::NonZeroU32};
use tepui_auth::{BasicAuthenticator, Principal};
use tokio::sync::Semaphore;

/// Header that the web UI sends with every request, with the value `1`.
const UI_HEADER: HeaderName = HeaderName::from_static("tepui-ui");
/// Prefix of session cookie names.
const COOKIE_PREFIX: &str = "tepui-";
/// Lifetime of a session cookie: 12 hours.
const SESSION_LIFETIME_SECS: u64 = 12 * 60 * 60;
/// PBKDF2-SHA256 iterations: about 50 ms of CPU time, once per account.
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// Returns whether the web UI sent the request.
pub fn is_ui_request(headers: &HeaderMap) -> bool {
    headers.get(UI_HEADER).is_some_and(|it| it == "1")
}

/// Returns whether the request comes from the web UI, or from a browser that has a session cookie.
pub(super) fn is_browser(headers: &HeaderMap) -> bool {
    is_ui_request(headers)
        || parse_cookies(headers).any(|(name, _)| name.starts_with(COOKIE_PREFIX))
}

/// Issues and verifies session cookies. The `id` parameter of its methods is the scope in which a
/// cookie is valid.
#[derive(Default)]
pub struct SessionCookies {
    /// Cached signing keys, by principal.
    keys: Mutex<BTreeMap<String, DerivedKey>>,
}

/// A signing key and the inputs from which it was derived.
struct DerivedKey {
    id: String,
    secret: String,
    key: hmac::Key,
}

impl fmt::Debug for SessionCookies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}

/// Allows one key derivation at a time, because unauthenticated clients can trigger one for any
/// account.
static KEY_DERIVATION_PERMIT: Semaphore = Semaphore::const_new(1);

impl SessionCookies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, DerivedKey>> {
        self.keys.lock()
    }

    fn cached_key(&self, id: &str, principal: &str, secret: &str) -> Option<hmac::Key> {
        let keys = self.lock();
        let derived = keys.get(principal)?;
        (derived.id == id && derived.secret == secret).then(|| derived.key.clone())
    }

    /// Returns the signing key of an account, deriving it if necessary. Returns `None` for an
    /// unknown account.
    async fn signing_key(
        &self,
        id: &str,
        accounts: &BasicAuthenticator,
        principal: &str,
    ) -> Option<hmac::Key> {
        let secret = &*accounts.session_secret(principal)?;
        if let Some(key) = self.cached_key(id, principal, secret) {
            return Some(key);
        }
        // The semaphore is never closed.
        let _permit = KEY_DERIVATION_PERMIT.acquire().await.ok()?;
        if let Some(key) = self.cached_key(id, principal, secret) {
            return Some(key);
        }
        let salt = format!("tepui session 1 {id} {principal}");
        let (id, secret) = (id.to_owned(), secret.to_owned());
        let derive = move || {
            let (algorithm, mut bytes) = (pbkdf2::PBKDF2_HMAC_SHA256, [0; 32]);
            let secret_bytes = secret.as_bytes();
            pbkdf2::derive(
                algorithm,
                PBKDF2_ROUNDS,
                salt.as_bytes(),
                secret_bytes,
                &mut bytes,
            );
            let key = hmac::Key::new(hmac::HMAC_SHA256, &bytes);
            DerivedKey { id, secret, key }
        };
        let derived = run_blocking(derive).await;
        let key = derived.key.clone();
        let mut keys = self.lock();
        keys.retain(|name, _| accounts.session_secret(name).is_some());
        keys.insert(principal.to_owned(), derived);
        Some(key)
    }

    /// Returns a cookie value that is valid from `now` (seconds since the epoch), or `None` for an
    /// unknown account.
    pub(super) async fn issue(
        &self,
        id: &str,
        accounts: &BasicAuthenticator,
        principal: &Principal,
        now: u64,
    ) -> Option<String> {
        let key = self.signing_key(id, accounts, principal.as_str()).await?;
        let payload = format!(
            "{}.{}",
            BASE64.encode(principal.as_str()),
            now + SESSION_LIFETIME_SECS
        );
        let signature = BASE64.encode(hmac::sign(&key, payload.as_bytes()));
        Some(format!("{payload}.{signature}"))
    }

    /// Returns the principal of the request's session cookie, if it is authentic and has not
    /// expired.
    pub(super) async fn verify(
        &self,
        id: &str,
        accounts: &BasicAuthenticator,
        headers: &HeaderMap,
        now: u64,
    ) -> Option<Principal> {
        let value = find_cookie(headers, &cookie_name(id))?;
        self.verify_value(id, accounts, value, now).await
    }

    /// Returns the principal of a value from [`SessionCookies::issue`] or from single sign-on, if it
    /// is authentic and has not expired.
    pub(super) async fn verify_value(
        &self,
        id: &str,
        accounts: &BasicAuthenticator,
        value: &str,
        now: u64,
    ) -> Option<Principal> {
        if let Some(person) = accounts.directory().verify_session(value, now) {
            return Some(person.into());
        }
        let (payload, signature) = value.rsplit_once('.')?;
        let (principal, expires_at) = payload.split_once('.')?;
        if expires_at.parse::<u64>().ok()? <= now {
            return None;
        }
        let principal = String::from_utf8(BASE64.decode(principal).ok()?).ok()?;
        let signature = BASE64.decode(signature).ok()?;
        let key = self.signing_key(id, accounts, &principal).await?;
        // Compares in constant time.
        hmac::verify(&key, payload.as_bytes(), &signature).ok()?;
        Some(principal.into())
    }
}

/// Returns the cookie name for `id`. Browsers share cookies across all ports of a host, so other
/// services there need different names.
fn cookie_name(id: &str) -> String {
    let id = id.chars().filter(char::is_ascii_alphanumeric).take(8);
    format!("{COOKIE_PREFIX}{}", id.collect::<String>())
}

/// Returns the name and value of each cookie in a request.
fn parse_cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let all = headers.get_all(header::COOKIE).iter();
    let all = all.filter_map(|it| it.to_str().ok());
    let all = all.flat_map(|it| it.split(';'));
    all.filter_map(|it| it.trim().split_once('='))
}

fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let found = parse_cookies(headers).find(|(it, _)| *it == name);
    found.map(|(_, value)| value)
}

/// Returns the `Set-Cookie` value that stores a session cookie for its lifetime.
pub(super) fn login_cookie(
    id: &str,
    value: &str,
    request_headers: &HeaderMap,
    is_tls: bool,
) -> Option<HeaderValue> {
    set_cookie_value(
        &cookie_name(id),
        value,
        SESSION_LIFETIME_SECS,
        request_headers,
        is_tls,
    )
}

/// Returns the `Set-Cookie` value that deletes the session cookie.
pub(super) fn logout_cookie(
    id: &str,
    request_headers: &HeaderMap,
    is_tls: bool,
) -> Option<HeaderValue> {
    set_cookie_value(&cookie_name(id), "", 0, request_headers, is_tls)
}

fn set_cookie_value(
    name: &str,
    value: &str,
    max_age: u64,
    request_headers: &HeaderMap,
    is_tls: bool,
) -> Option<HeaderValue> {
    let path = cookie_path(request_headers);
    // `Origin` has the scheme that the browser sees, even if a proxy terminates TLS.
    let origin = request_headers
        .get(header::ORIGIN)
        .and_then(|it| it.to_str().ok());
    let is_https = origin.map_or(is_tls, |it| it.starts_with("https://"));
    let secure = if is_https { "; Secure" } else { "" };
    let cookie = format!(
        "{name}={value}; Path={path}; Max-Age={max_age}; HttpOnly; SameSite=Strict{secure}"
    );
    HeaderValue::from_str(&cookie).ok()
}

/// Returns the path under which the browser sees this service: the `Referer` path up to `/ui/`.
/// Other services behind the same proxy and host then do not receive the cookie.
fn cookie_path(headers: &HeaderMap) -> String {
    let referer = headers.get(header::REFERER).and_then(|it| it.to_str().ok());
    let referer = referer.and_then(|it| it.parse::<http::Uri>().ok());
    let path = referer.as_ref().map_or("/", |it| it.path());
    let prefix = path.split_once("/ui/").map_or("", |(prefix, _)| prefix);
    let is_safe_char = |it: char| it.is_ascii_graphic() && it != ';' && it != ',';
    if prefix.chars().all(is_safe_char) {
        format!("{prefix}/")
    } else {
        "/".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts(text: &str) -> BasicAuthenticator {
        BasicAuthenticator::new(tepui_auth::Credentials::parse(text).unwrap())
    }

    #[tokio::test]
    async fn cookie_is_valid_for_one_account_and_cluster() {
        let (issuer, verifier) = (SessionCookies::default(), SessionCookies::default());
        let credentials = accounts("ops secret\nweb secret");
        let value = issuer.issue("blue", &credentials, &"ops".into(), 100).await;
        let value = value.unwrap();
        let verify = async |id: &str, accounts: &BasicAuthenticator, value: &str, now| {
            let mut headers = HeaderMap::new();
            let cookie = format!("{}={value}", cookie_name(id));
            headers.insert(header::COOKIE, cookie.parse().unwrap());
            verifier.verify(id, accounts, &headers, now).await
        };
        let expires_at = 100 + SESSION_LIFETIME_SECS;
        // Another master of the same cluster accepts the cookie.
        let principal = verify("blue", &credentials, &value, expires_at - 1).await;
        assert_eq!(principal, Some("ops".into()));
        assert_eq!(verify("blue", &credentials, &value, expires_at).await, None);
        assert_eq!(verify("green", &credentials, &value, 101).await, None);
        let (_, signed) = value.split_once('.').unwrap();
        let other_principal = format!("{}.{signed}", BASE64.encode("web"));
        let extended = value.replacen(
            &format!(".{expires_at}."),
            &format!(".{}.", expires_at + 1),
            1,
        );
        assert_ne!(extended, value);
        for forged in [&*other_principal, &*extended, "", ".", "a.b.c", "b3Bz.100."] {
            let principal = verify("blue", &credentials, forged, 99).await;
            assert_eq!(principal, None, "{forged}");
        }
        // Changing the password or removing the account invalidates the cookie.
        for changed in ["ops other", "web secret"] {
            let principal = verify("blue", &accounts(changed), &value, 101).await;
            assert_eq!(principal, None, "{changed}");
        }
    }

    #[test]
    fn cookie_path_follows_the_referer() {
        for (referer, expected) in [
            (None, "/"),
            (Some("http://127.0.0.1:5050/ui/agents"), "/"),
            (
                Some("https://a.example/tepui/blue/ui/tasks/F/ui/x"),
                "/tepui/blue/",
            ),
            (Some("https://a.example/else"), "/"),
            (Some("https://a.example/a;b/ui/"), "/"),
            (Some("?"), "/"),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(referer) = referer {
                headers.insert(header::REFERER, referer.parse().unwrap());
            }
            assert_eq!(cookie_path(&headers), expected, "{referer:?}");
        }
    }

    #[test]
    fn finds_cookie_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=1; tepui-0a=x.y=z".parse().unwrap());
        headers.append(header::COOKIE, "b=2".parse().unwrap());
        assert_eq!(find_cookie(&headers, "tepui-0a"), Some("x.y=z"));
        assert_eq!(find_cookie(&headers, "b"), Some("2"));
        assert_eq!(find_cookie(&headers, "tepui"), None);
        assert_eq!(cookie_name("0a1b2c3d-4e5f"), "tepui-0a1b2c3d");
    }
}
