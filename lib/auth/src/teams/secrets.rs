//! The formats of tokens, sessions and password hashes. The caller supplies all random bytes.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::{
    digest::{Context, SHA256},
    pbkdf2::{self, PBKDF2_HMAC_SHA256},
    signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey},
};
use std::num::NonZeroU32;

/// Starts every token, so that scanners can find a leaked one.
const TOKEN_PREFIX: &str = "tepui_";
const PASSWORD_SCHEME: &str = "pbkdf2-sha256";
/// OWASP's recommendation for this function. Each hash names its own number.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();

pub(crate) fn sha256(parts: &[&str]) -> [u8; 32] {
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
pub fn encode(random: &[u8; 32]) -> String {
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
    name.filter(|it| it.contains('/') || it.starts_with(super::PERSON_PREFIX))
}

/// Returns whether a secret looks like a provider's token.
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("eyJ") && text.matches('.').count() == 2
}

/// Returns the key that verifies the sessions that `seed` signs.
pub(super) fn session_public_key(seed: &[u8; 32]) -> String {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed);
    pair.map_or_else(|_| String::new(), |it| BASE64.encode(it.public_key()))
}

/// Returns the text of a session: like a token's, with an expiry and a signature for its secret.
pub(super) fn new_session(seed: &[u8; 32], name: &str, expires: u64) -> Option<String> {
    let signed = format!("{TOKEN_PREFIX}{}.{expires}", BASE64.encode(name));
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
    let signature = BASE64.encode(pair.sign(signed.as_bytes()));
    Some(format!("{signed}.{signature}"))
}

/// Returns the expiry that a session's text claims, or `None` if it is not a session.
pub fn session_expiry(text: &str) -> Option<u64> {
    let [_, expires, _] = Vec::from_iter(text.strip_prefix(TOKEN_PREFIX)?.splitn(4, '.'))[..]
    else {
        return None;
    };
    expires.parse().ok()
}

/// Returns whether the owner of `public_key` has signed a session.
pub(super) fn is_session(public_key: &str, text: &str) -> bool {
    let verify = || {
        let (signed, signature) = text.rsplit_once('.')?;
        let key = UnparsedPublicKey::new(&ED25519, BASE64.decode(public_key).ok()?);
        (key.verify(signed.as_bytes(), &BASE64.decode(signature).ok()?)).ok()
    };
    verify().is_some()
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
