//! Verifies what the people of the single sign-on provider present: its tokens, and the sessions that
//! the masters sign. Both need only the directory, so they work while the provider is down.

use super::unlisted_clients;
use crate::observability::system;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use openidconnect::{
    ClaimsVerificationError, ClientId, IssuerUrl, JsonWebTokenType, Nonce,
    SignatureVerificationError,
    core::{CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet},
};
use serde::Deserialize as _;
use serde_json::{Map, Value};
use tepui_auth::{
    AuthenticationError, Principal,
    teams::{Directory, Provider, secrets},
};

/// The types of ID and access tokens. A provider signs others too, such as those of a logout.
const TOKEN_TYPES: [&str; 3] = ["JWT", "JOSE", "at+jwt"];
const MAX_TOKEN_BYTES: usize = 32 << 10;
/// How far the provider's clock may be ahead, in seconds.
const MAX_CLOCK_SKEW: f64 = 60.0;
const MALFORMED: &str = "the token is no signed JWT with the claims iss, sub, aud, iat and exp";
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
    let token: CoreIdToken = text.parse().map_err(|_| MALFORMED)?;
    let issuer = IssuerUrl::new(provider.issuer.clone()).map_err(|_| "the issuer is no URL")?;
    let keys = CoreJsonWebKeySet::deserialize(&provider.keys).unwrap_or_default();
    let types = TOKEN_TYPES.map(|it| JsonWebTokenType::new(it.to_owned()).normalize());
    // As a public client's, it accepts only the algorithms that have a public key.
    let verifier =
        CoreIdTokenVerifier::new_public_client(ClientId::new(audience.to_owned()), issuer, keys)
            .allow_any_alg()
            .set_allowed_jose_types(types.into_iter().flatten())
            .set_other_audience_verifier_fn(|_| true);
    let verified = match nonce {
        Some(it) => token.claims(&verifier, &Nonce::new(it.to_owned())),
        None => token.claims(&verifier, |_: Option<&Nonce>| Ok(())),
    };
    verified.map_err(|it| describe(&it))?;
    let payload = text.split('.').nth(1).and_then(|it| BASE64.decode(it).ok());
    let claims: Map<String, Value> =
        serde_json::from_slice(&payload.ok_or(MALFORMED)?).map_err(|_| MALFORMED)?;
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

fn describe(error: &ClaimsVerificationError) -> &'static str {
    use ClaimsVerificationError::*;
    match error {
        Expired(_) => "the token has expired; get another from the provider",
        InvalidAudience(_) => {
            "the token is for another audience; ask the provider for that of `tepui sso show`"
        }
        InvalidIssuer(_) => "the token is from another issuer than that of `tepui sso show`",
        InvalidNonce(_) => "the token belongs to another sign-in",
        SignatureVerification(SignatureVerificationError::NoMatchingKey) => {
            "the token's key is unknown; if the provider has just added it, try again in 15 seconds"
        }
        SignatureVerification(_) => "the token's signature is invalid",
        _ => MALFORMED,
    }
}
