//! The formats of tokens and of password hashes. The caller supplies all random bytes.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::{
    digest::{Context, SHA256},
    pbkdf2::{self, PBKDF2_HMAC_SHA256},
};
use std::num::NonZeroU32;

/// Starts every token, so that scanners can find a leaked one.
const TOKEN_PREFIX: &str = "tepui_";
const PASSWORD_SCHEME: &str = "pbkdf2-sha256";
/// OWASP's recommendation for this function. Each hash names its own number.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();

pub(super) fn sha256(parts: &[&str]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part.as_bytes());
        context.update(&[0]);
    }
    let mut bytes = [0; 32];
    bytes.copy_from_slice(context.finish().as_ref());
    bytes
}

/// Returns a fast hash, which is safe to store only if one of the parts is random.
pub fn digest(parts: &[&str]) -> String {
    BASE64.encode(sha256(parts))
}

/// Returns random bytes as text.
pub(super) fn encode(random: &[u8; 32]) -> String {
    BASE64.encode(random)
}

/// Returns the text of a new token. It contains its name, so a client needs nothing else.
pub(super) fn new_token(name: &str, random: &[u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{}.{}", BASE64.encode(name), encode(random))
}

/// Returns the name in a token's text, or `None` if it is not a token.
pub fn token_name(text: &str) -> Option<String> {
    let (name, _) = text.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
    let name = String::from_utf8(BASE64.decode(name).ok()?).ok();
    name.filter(|it| it.contains('/'))
}

/// Returns `pbkdf2-sha256$ROUNDS$SALT$HASH`. Takes about 0.2 s.
pub(super) fn hash_password(password: &str, salt: &[u8; 32]) -> String {
    let mut hash = [0; 32];
    let password = password.as_bytes();
    pbkdf2::derive(PBKDF2_HMAC_SHA256, ROUNDS, salt, password, &mut hash);
    let (salt, hash) = (encode(salt), encode(&hash));
    format!("{PASSWORD_SCHEME}${ROUNDS}${salt}${hash}")
}

/// Returns whether `stored` is a hash of `password`. Takes as long as hashing it.
pub(crate) fn is_password(stored: &str, password: &str) -> bool {
    let verify = || {
        let [PASSWORD_SCHEME, rounds, salt, hash] = Vec::from_iter(stored.split('$'))[..] else {
            return None;
        };
        let (salt, hash) = (BASE64.decode(salt).ok()?, BASE64.decode(hash).ok()?);
        let (rounds, password) = (rounds.parse().ok()?, password.as_bytes());
        pbkdf2::verify(PBKDF2_HMAC_SHA256, rounds, &salt, password, &hash).ok()
    };
    verify().is_some()
}
