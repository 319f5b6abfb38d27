//! Cookies that stand for accounts.
//!
//! A cookie says whose it is and until when, signed with a key that every service makes for itself, of the
//! account's own secret and an id that belongs to all of them, such as the cluster's. So each takes what another gave,
//! nobody keeps a list, and a changed password ends what was given for the old one. Who takes a cookie still has to guess
//! its password at [`ROUNDS`] a try.
//!
//! What comes with a cookie is sent by a page. Pages of others cannot send headers of their own choice, so a
//! write needs one, [`PAGE`].

use crate::common_endpoints::disk;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use ring::{hmac, pbkdf2};
use std::{
    collections::BTreeMap,
    fmt,
    num::NonZeroU32,
    sync::{Mutex, MutexGuard, PoisonError},
};
use tepui_auth::{Credentials, Principal};
use tokio::sync::Semaphore;

/// What pages of ours send with every request: `1`.
const PAGE: HeaderName = HeaderName::from_static("tepui-ui");
/// How the names of our cookies begin.
const COOKIE: &str = "tepui-";
/// How long a cookie is good for, in seconds: 12 hours.
const LIFE: u64 = 12 * 60 * 60;
/// Of PBKDF2 with SHA-256: some 50 ms of a processor, once for each account.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();

/// Whether a page of ours sent a request.
pub fn is_page(headers: &HeaderMap) -> bool {
    headers.get(PAGE).is_some_and(|it| it == "1")
}

/// Whether a request comes from a browser that shows a page of ours, or has done so.
pub(super) fn is_browser(headers: &HeaderMap) -> bool {
    is_page(headers) || all(headers).any(|(name, _)| name.starts_with(COOKIE))
}

/// Gives cookies and knows them again. `id` is what they are good for.
#[derive(Default)]
pub struct Cookies {
    /// The keys with which they are signed, by account.
    made: Mutex<BTreeMap<String, Made>>,
}

/// A key, and what it was made of.
struct Made {
    id: String,
    secret: String,
    key: hmac::Key,
}

impl fmt::Debug for Cookies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}

/// One key is made at a time: strangers may ask for that of any account.
static MAKING: Semaphore = Semaphore::const_new(1);

impl Cookies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Made>> {
        // Whole entries only are in the map.
        self.made.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn known(&self, id: &str, principal: &str, secret: &str) -> Option<hmac::Key> {
        let made = self.lock();
        let it = made.get(principal)?;
        (it.id == id && it.secret == secret).then(|| it.key.clone())
    }

    /// The key of an account; nothing for one that there is not.
    async fn key(&self, id: &str, accounts: &Credentials, principal: &str) -> Option<hmac::Key> {
        let secret = accounts.secret(principal)?;
        if let Some(key) = self.known(id, principal, secret) {
            return Some(key);
        }
        // Never closed.
        let _turn = MAKING.acquire().await.ok()?;
        if let Some(key) = self.known(id, principal, secret) {
            return Some(key);
        }
        let salt = format!("tepui session 1 {id} {principal}");
        let (id, secret) = (id.to_owned(), secret.to_owned());
        let make = move || {
            let (algorithm, mut bytes) = (pbkdf2::PBKDF2_HMAC_SHA256, [0; 32]);
            let of = secret.as_bytes();
            pbkdf2::derive(algorithm, ROUNDS, salt.as_bytes(), of, &mut bytes);
            let key = hmac::Key::new(hmac::HMAC_SHA256, &bytes);
            Made { id, secret, key }
        };
        let new = disk(make).await;
        let key = new.key.clone();
        let mut made = self.lock();
        made.retain(|name, _| accounts.secret(name).is_some());
        made.insert(principal.to_owned(), new);
        Some(key)
    }

    /// The value of a cookie that is good from `now` on, in seconds since the epoch; nothing without such an account.
    pub(super) async fn begin(
        &self,
        id: &str,
        accounts: &Credentials,
        principal: &Principal,
        now: u64,
    ) -> Option<String> {
        let key = self.key(id, accounts, principal.as_str()).await?;
        let said = format!("{}.{}", BASE64.encode(principal.as_str()), now + LIFE);
        let signature = BASE64.encode(hmac::sign(&key, said.as_bytes()));
        Some(format!("{said}.{signature}"))
    }

    /// Whose cookie these headers have, if there is one that is still good.
    pub(super) async fn recognize(
        &self,
        id: &str,
        accounts: &Credentials,
        headers: &HeaderMap,
        now: u64,
    ) -> Option<Principal> {
        let value = find(headers, &name(id))?;
        let (said, signature) = value.rsplit_once('.')?;
        let (principal, end) = said.split_once('.')?;
        if end.parse::<u64>().ok()? <= now {
            return None;
        }
        let principal = String::from_utf8(BASE64.decode(principal).ok()?).ok()?;
        let signature = BASE64.decode(signature).ok()?;
        let key = self.key(id, accounts, &principal).await?;
        // In constant time.
        hmac::verify(&key, said.as_bytes(), &signature).ok()?;
        Some(principal.into())
    }
}

/// Browsers keep cookies by host, whatever the port: those of others there have other names.
fn name(id: &str) -> String {
    let id = id.chars().filter(char::is_ascii_alphanumeric).take(8);
    format!("{COOKIE}{}", id.collect::<String>())
}

/// The cookies that a request brings.
fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let all = headers.get_all(header::COOKIE).iter();
    let all = all.filter_map(|it| it.to_str().ok());
    let all = all.flat_map(|it| it.split(';'));
    all.filter_map(|it| it.trim().split_once('='))
}

fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let found = all(headers).find(|(it, _)| *it == name);
    found.map(|(_, value)| value)
}

/// Has the browser that sent `asked` keep a cookie as long as it is good.
pub(super) fn begun(id: &str, value: &str, asked: &HeaderMap, is_tls: bool) -> Option<HeaderValue> {
    keep(&name(id), value, LIFE, asked, is_tls)
}

/// Has it forget the cookie.
pub(super) fn ended(id: &str, asked: &HeaderMap, is_tls: bool) -> Option<HeaderValue> {
    keep(&name(id), "", 0, asked, is_tls)
}

fn keep(
    name: &str,
    value: &str,
    life: u64,
    asked: &HeaderMap,
    is_tls: bool,
) -> Option<HeaderValue> {
    let path = path(asked);
    // What the browser sees, also when a proxy speaks TLS for this service.
    let origin = asked.get(header::ORIGIN).and_then(|it| it.to_str().ok());
    let is_secret = origin.map_or(is_tls, |it| it.starts_with("https://"));
    let secure = if is_secret { "; Secure" } else { "" };
    let cookie =
        format!("{name}={value}; Path={path}; Max-Age={life}; HttpOnly; SameSite=Strict{secure}");
    HeaderValue::from_str(&cookie).ok()
}

/// Below which path a browser sees this service: that of the page that asks, up to `/ui/`. Others on the
/// same host, behind the same proxy, do not get the cookie.
fn path(headers: &HeaderMap) -> String {
    let page = headers.get(header::REFERER).and_then(|it| it.to_str().ok());
    let page = page.and_then(|it| it.parse::<http::Uri>().ok());
    let path = page.as_ref().map_or("/", |it| it.path());
    let above = path.split_once("/ui/").map_or("", |(above, _)| above);
    let is_plain = |it: char| it.is_ascii_graphic() && it != ';' && it != ',';
    match above.chars().all(is_plain) {
        true => format!("{above}/"),
        false => "/".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts(text: &str) -> Credentials {
        Credentials::parse(text).unwrap()
    }

    #[tokio::test]
    async fn cookies_stand_for_one_account_of_one_cluster() {
        let (here, there) = (Cookies::default(), Cookies::default());
        let known = accounts("ops secret\nweb secret");
        let value = here.begin("blue", &known, &"ops".into(), 100).await;
        let value = value.unwrap();
        let take = async |id: &str, accounts: &Credentials, value: &str, now| {
            let mut headers = HeaderMap::new();
            let cookie = format!("{}={value}", name(id));
            headers.insert(header::COOKIE, cookie.parse().unwrap());
            there.recognize(id, accounts, &headers, now).await
        };
        let end = 100 + LIFE;
        // Another master of the same cluster.
        let taken = take("blue", &known, &value, end - 1).await;
        assert_eq!(taken, Some("ops".into()));
        assert_eq!(take("blue", &known, &value, end).await, None);
        assert_eq!(take("green", &known, &value, 101).await, None);
        let (_, signed) = value.split_once('.').unwrap();
        let stolen = format!("{}.{signed}", BASE64.encode("web"));
        let longer = value.replacen(&format!(".{end}."), &format!(".{}.", end + 1), 1);
        assert_ne!(longer, value);
        for forged in [&*stolen, &*longer, "", ".", "a.b.c", "b3Bz.100."] {
            let taken = take("blue", &known, forged, 99).await;
            assert_eq!(taken, None, "{forged}");
        }
        // The password has changed, or the account is gone.
        for changed in ["ops other", "web secret"] {
            let taken = take("blue", &accounts(changed), &value, 101).await;
            assert_eq!(taken, None, "{changed}");
        }
    }

    #[test]
    fn cookies_stay_below_the_path_of_the_page() {
        for (page, expected) in [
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
            if let Some(page) = page {
                headers.insert(header::REFERER, page.parse().unwrap());
            }
            assert_eq!(path(&headers), expected, "{page:?}");
        }
    }

    #[test]
    fn a_cookie_is_found_among_others() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=1; tepui-0a=x.y=z".parse().unwrap());
        headers.append(header::COOKIE, "b=2".parse().unwrap());
        assert_eq!(find(&headers, "tepui-0a"), Some("x.y=z"));
        assert_eq!(find(&headers, "b"), Some("2"));
        assert_eq!(find(&headers, "tepui"), None);
        assert_eq!(name("0a1b2c3d-4e5f"), "tepui-0a1b2c3d");
    }
}
