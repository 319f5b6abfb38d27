//! The masters' requests to the OpenID Connect provider.

use anyhow::{Context as _, Result, anyhow, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::header;
use openidconnect::{
    ClientId, CsrfToken, HttpRequest, HttpResponse, IssuerUrl, Nonce, PkceCodeChallenge,
    RedirectUrl, Scope,
    core::{CoreAuthenticationFlow, CoreClient, CoreProviderMetadata},
    url::{Host, Url, form_urlencoded},
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{io, time::Duration};
use tepui_service::{
    auth::teams::{Provider, secrets},
    security::sso::verify_token,
};
use tepui_tls::Trust;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// What a sign-in uses of the token endpoint's response. The library's own type would parse every
/// standard claim of the ID token, and fail on one of an unusual type.
#[derive(Deserialize)]
struct Tokens {
    id_token: Option<String>,
    access_token: String,
}

/// The token endpoint's response to a code that it refuses.
#[derive(Deserialize)]
struct Refusal {
    error: String,
    error_description: Option<String>,
}

/// Why a sign-in failed.
pub(super) enum SignInError {
    /// The provider, or the check of its token, said no.
    Refused(String),
    /// The provider did not respond as it should.
    Provider(anyhow::Error),
}

impl From<anyhow::Error> for SignInError {
    fn from(error: anyhow::Error) -> SignInError {
        SignInError::Provider(error)
    }
}

/// A provider that has just described itself.
pub(in crate::api) struct Connection {
    /// The settings, with the current keys.
    pub(in crate::api) provider: Provider,
    metadata: CoreProviderMetadata,
    http: reqwest::Client,
}

impl Connection {
    /// Fetches the provider's endpoints and keys.
    pub(in crate::api) async fn open(mut provider: Provider) -> Result<Connection> {
        let issuer = IssuerUrl::new(provider.issuer.clone()).context("issuer: expected a URL")?;
        let http = http_client(&provider)?;
        let client = |request| send(http.clone(), request);
        let metadata = CoreProviderMetadata::discover_async(issuer, &client).await;
        let metadata = metadata.with_context(|| format!("cannot reach {}", provider.issuer))?;
        // Another order is no change.
        let mut keys = Vec::from_iter(metadata.jwks().keys().iter().map(|it| json!(it)));
        keys.sort_by_cached_key(Value::to_string);
        ensure!(!keys.is_empty(), "{} has no public key", provider.issuer);
        provider.keys = json!({ "keys": keys });
        Ok(Connection {
            provider,
            metadata,
            http,
        })
    }

    /// Returns the address of the provider's sign-in page, and what the client must keep until the
    /// provider redirects to it.
    pub(super) fn start(&self, redirect: RedirectUrl) -> Result<Value> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let id = ClientId::new(self.provider.client_id.clone());
        let client = CoreClient::from_provider_metadata(self.metadata.clone(), id, None);
        let (client, nonce) = (
            client.set_redirect_uri(redirect),
            nonce_of(verifier.secret()),
        );
        let flow = CoreAuthenticationFlow::AuthorizationCode;
        let scopes = self.provider.scopes.iter().filter(|it| *it != "openid");
        let (url, state, _) = client
            .authorize_url(flow, CsrfToken::new_random, || Nonce::new(nonce))
            .add_scopes(scopes.cloned().map(Scope::new))
            .set_pkce_challenge(challenge)
            .url();
        require_tls(&url)?;
        Ok(json!({"url": url.as_str(), "state": state.secret(), "verifier": verifier.secret()}))
    }

    /// Redeems a code, and returns the claims of the person who has signed in.
    pub(super) async fn finish(
        &self,
        redirect: RedirectUrl,
        code: String,
        verifier: String,
    ) -> Result<Map<String, Value>, SignInError> {
        let tokens = self.redeem(&redirect, &code, &verifier).await?;
        let id_token = tokens.id_token.context("the provider sent no ID token")?;
        let (provider, nonce) = (&self.provider, nonce_of(&verifier));
        let claims = verify_token(provider, &id_token, &provider.client_id, Some(&nonce));
        let claims = claims.map_err(|it| SignInError::Refused(it.to_owned()))?;
        // Providers may leave everything but `sub` out of the ID token.
        let is_complete = provider.groups(&claims).is_some()
            && claims.contains_key(&provider.name_claim)
            && (!provider.grants_by_email() || claims.contains_key("email_verified"));
        let Some(url) = self.metadata.userinfo_endpoint().filter(|_| !is_complete) else {
            return Ok(claims);
        };
        let info = self.user_info(url, &tokens.access_token).await;
        let mut info = info.context("cannot read the provider's user information")?;
        if info.get("sub") != claims.get("sub") {
            return Err(anyhow!("the provider's user information is another person's").into());
        }
        info.extend(claims);
        Ok(info)
    }

    async fn redeem(
        &self,
        redirect: &RedirectUrl,
        code: &str,
        verifier: &str,
    ) -> Result<Tokens, SignInError> {
        let request = self.token_request(redirect, code, verifier)?;
        let response = send(self.http.clone(), request).await;
        let response = response.context("cannot redeem the code")?;
        if let Ok(Refusal {
            error,
            error_description,
        }) = serde_json::from_slice(response.body())
        {
            let details = error_description.map(|text| format!(": {text}"));
            return Err(SignInError::Refused(format!(
                "the provider refused the sign-in: {error}{}",
                details.unwrap_or_default()
            )));
        }
        let tokens = serde_json::from_slice(response.body());
        let status = response.status();
        Ok(tokens.with_context(|| format!("cannot redeem the code ({status})"))?)
    }

    fn token_request(
        &self,
        redirect: &RedirectUrl,
        code: &str,
        verifier: &str,
    ) -> Result<HttpRequest> {
        let url = self.metadata.token_endpoint();
        let url = url.context("the provider has no token endpoint")?;
        let mut request = http::Request::post(url.as_str())
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("code_verifier", verifier)
            .append_pair("redirect_uri", redirect.as_str());
        let id = &self.provider.client_id;
        if let Some(secret) = &self.provider.client_secret {
            // RFC 6749, section 2.3.1, has both encoded as in a form.
            let encode =
                |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            let pair = BASE64_STANDARD.encode(format!("{}:{}", encode(id), encode(secret)));
            request = request.header(header::AUTHORIZATION, format!("Basic {pair}"));
        } else {
            form.append_pair("client_id", id);
        }
        Ok(request.body(form.finish().into_bytes())?)
    }

    async fn user_info(&self, url: &str, access_token: &str) -> Result<Map<String, Value>> {
        let request = http::Request::get(url)
            .header(header::AUTHORIZATION, format!("Bearer {access_token}"))
            .header(header::ACCEPT, "application/json");
        let response = send(self.http.clone(), request.body(Vec::new())?).await?;
        ensure!(response.status().is_success(), "{}", response.status());
        Ok(serde_json::from_slice(response.body())?)
    }
}

/// Ties the ID token to the holder of the verifier, even if the provider ignores PKCE.
fn nonce_of(verifier: &str) -> String {
    secrets::digest(&[verifier, "nonce"])
}

fn http_client(provider: &Provider) -> Result<reqwest::Client> {
    let trust = match &provider.ca {
        Some(pem) => Trust::only(pem).context("ca: expected certificates in PEM")?,
        None => Trust::host_and(Vec::new()),
    };
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(trust.settings()?)
        .timeout(TIMEOUT)
        .redirect(reqwest::redirect::Policy::none());
    Ok(builder.build()?)
}

fn require_tls(url: &Url) -> Result<()> {
    let is_loopback = match url.host() {
        Some(Host::Ipv4(it)) => it.is_loopback(),
        Some(Host::Ipv6(it)) => it.is_loopback(),
        Some(Host::Domain(it)) => it == "localhost",
        None => false,
    };
    let is_safe = url.scheme() == "https" || (url.scheme() == "http" && is_loopback);
    ensure!(is_safe, "{url}: expected https, or http on loopback");
    Ok(())
}

async fn send(http: reqwest::Client, request: HttpRequest) -> io::Result<HttpResponse> {
    let exchange = async {
        let request = reqwest::Request::try_from(request)?;
        require_tls(request.url())?;
        let mut received = http.execute(request).await?;
        let mut response = HttpResponse::default();
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        while let Some(chunk) = received.chunk().await? {
            response.body_mut().extend(chunk);
            let is_bounded = response.body().len() <= MAX_RESPONSE_BYTES;
            ensure!(
                is_bounded,
                "its response exceeds {MAX_RESPONSE_BYTES} bytes"
            );
        }
        Ok(response)
    };
    exchange
        .await
        .map_err(|it| io::Error::other(format!("{it:#}")))
}
