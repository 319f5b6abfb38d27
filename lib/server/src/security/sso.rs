//! Verifies what the people of the single sign-on provider present: its tokens, and the sessions that
//! the masters sign. Both need only the directory, so they work while the provider is down.

use super::unlisted_clients;
use crate::observability::system;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use openidconnect::{
    JsonWebKey as _, JsonWebKeyId, JsonWebTokenType, JwsSigningAlgorithm as _,
    core::{CoreJsonWebKeySet, CoreJwsSigningAlgorithm},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use tepui_auth::{
    AuthenticationError, Principal,
    teams::{Directory, Provider, secrets},
};

/// The types of ID and access tokens. A provider signs others too, such as those of a logout.
const TOKEN_TYPES: [&str; 3] = ["JWT", "JOSE", "at+jwt"];
const MAX_TOKEN_BYTES: usize = 32 << 10;
/// A token that names no key is tried with each, and anyone can send one.
const MAX_KEYS_TRIED: usize = 8;
/// How far the provider's clock may be ahead, in seconds.
const MAX_CLOCK_SKEW: f64 = 60.0;
const MALFORMED: &str = "the token is no signed JWT with the claims iss, sub, aud and exp";
const OTHER_CLIENT: &str = "the token was issued to another client; an operator can accept its \
    tokens with --clients of `tepui sso set`";

/// Returns the session or the provider's token in a secret. The name before a password is ignored,
/// and a person's has colons.
pub(super) fn find_signed(secret: &str) -> Option<&str> {
    let is_signed = |it: &&str| secrets::session_expiry(it).is_some() || secrets::is_jwt(it);
    secret.rsplit(':').next().filter(is_signed)
}

/// Returns the principal of an `Authorization` header, or `None` if it holds no such secret.
pub(super) fn authenticate(
    directory: &Directory,
    header: &str,
) -> Option<Result<Principal, AuthenticationError>> {
    let secret = match header.split_once(' ')? {
        (scheme, token) if scheme.eq_ignore_ascii_case("bearer") => token.trim().to_owned(),
        _ => tepui_auth::parse_basic_auth(Some(header)).ok()?.1,
    };
    let secret = find_signed(&secret)?;
    let principal = if secrets::session_expiry(secret).is_some() {
        let principal = directory.verify_session(secret, system::now() as u64);
        principal.ok_or("the session has ended; run `tepui login` or `tepui logout`")
    } else {
        let provider = directory.sso()?;
        let claims = verify_token(provider, secret, provider.audience(), None);
        claims.and_then(|claims| directory.principal_of(&claims))
    };
    let refuse = |reason| AuthenticationError { reason };
    Some(principal.map(Principal::from).map_err(refuse))
}

/// Returns the claims of a token that the provider has issued for `audience`, to an accepted client.
/// Only the claims that decide this are read, since providers get the types of others wrong.
///
/// # Errors
/// Says what is wrong with the token.
pub fn verify_token(
    provider: &Provider,
    text: &str,
    audience: &str,
    nonce: Option<&str>,
) -> Result<Map<String, Value>, &'static str> {
    if text.len() > MAX_TOKEN_BYTES {
        return Err("the token exceeds 32 KiB; ask the provider for fewer claims");
    }
    let [header, payload, signature] = Vec::from_iter(text.split('.'))[..] else {
        return Err(MALFORMED);
    };
    let claims: Map<String, Value> = decode(payload)?;
    let claim = |name: &str| claims.get(name).unwrap_or(&Value::Null);
    let (Some(expires), true) = (claim("exp").as_f64(), claim("sub").is_string()) else {
        return Err(MALFORMED);
    };
    if *claim("iss") != *provider.issuer {
        return Err("the token is from another issuer than that of `tepui sso show`");
    }
    let audiences = claim("aud").as_array().into_iter().flatten();
    if !audiences.chain([claim("aud")]).any(|own| *own == *audience) {
        return Err(
            "the token is for another audience; ask the provider for that of `tepui sso show`",
        );
    }
    let signed = &text[..header.len() + 1 + payload.len()];
    verify_signature(provider, &decode(header)?, signed, signature)?;
    if expires <= system::now() {
        return Err("the token has expired; get another from the provider");
    }
    if nonce.is_some_and(|nonce| *claim("nonce") != *nonce) {
        return Err("the token belongs to another sign-in");
    }
    let not_before = claims.get("nbf").and_then(Value::as_f64);
    if not_before.is_some_and(|it| it > system::now() + MAX_CLOCK_SKEW) {
        return Err("the token is not valid yet; check the clocks");
    }
    match provider.unlisted_client(&claims) {
        None => {}
        Some(client) if provider.accepts_any_client() => unlisted_clients::record(provider, client),
        Some(_) => return Err(OTHER_CLIENT),
    }
    Ok(claims)
}

/// The header of a JWT.
#[derive(Deserialize)]
struct Header {
    alg: CoreJwsSigningAlgorithm,
    kid: Option<JsonWebKeyId>,
    typ: Option<String>,
    /// Marks a nested token.
    cty: Option<Value>,
    /// Lists extensions that the reader must understand.
    crit: Option<Value>,
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, &'static str> {
    let json = BASE64.decode(part).map_err(|_| MALFORMED)?;
    serde_json::from_slice(&json).map_err(|_| MALFORMED)
}

fn verify_signature(
    provider: &Provider,
    header: &Header,
    signed: &str,
    signature: &str,
) -> Result<(), &'static str> {
    const INVALID: &str = "the token's signature is invalid";
    let normalize = |name: &str| JsonWebTokenType::new(name.to_owned()).normalize().ok();
    let is_accepted = |name: &str| TOKEN_TYPES.map(normalize).contains(&normalize(name));
    if !header.typ.as_deref().is_none_or(is_accepted)
        || header.cty.is_some()
        || header.crit.is_some()
    {
        return Err(MALFORMED);
    }
    // Only the algorithms that have a public key are accepted.
    let key_type = header
        .alg
        .key_type()
        .filter(|_| !header.alg.uses_shared_secret());
    let key_type = key_type.ok_or(INVALID)?;
    let keys = CoreJsonWebKeySet::deserialize(&provider.keys).unwrap_or_default();
    let keys = keys.keys().iter().filter(|key| {
        *key.key_type() == key_type && (header.kid.is_none() || key.key_id() == header.kid.as_ref())
    });
    let mut keys = keys.take(MAX_KEYS_TRIED).peekable();
    if keys.peek().is_none() {
        return Err(
            "the token's key is unknown; if the provider has just added it, try again in 15 seconds",
        );
    }
    let signature = BASE64.decode(signature).map_err(|_| MALFORMED)?;
    let is_valid = keys.any(|key| {
        key.verify_signature(&header.alg, signed.as_bytes(), &signature)
            .is_ok()
    });
    if is_valid { Ok(()) } else { Err(INVALID) }
}
