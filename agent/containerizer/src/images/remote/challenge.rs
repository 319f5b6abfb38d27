//! Answers a registry's challenge, with a password or with a token from its token server.

use super::exchange::{RemoteError, read_document, require_success, response_to};
use crate::http_client::HttpClient;
use bollard::auth::DockerCredentials;
use reqwest::{Method, RequestBuilder, Response, header};
use serde::Deserialize;
use url::Url;

/// What the requests to one server carry.
#[derive(Clone)]
pub(super) enum Authorization {
    Anonymous,
    Password {
        user: String,
        password: Option<String>,
    },
    Token(String),
}

impl Authorization {
    fn password_of(credentials: &DockerCredentials) -> Authorization {
        match non_empty(&credentials.username) {
            Some(user) => Authorization::Password {
                user: user.to_owned(),
                password: credentials.password.clone(),
            },
            None => Authorization::Anonymous,
        }
    }

    pub fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Authorization::Anonymous => request,
            Authorization::Password { user, password } => {
                request.basic_auth(user, password.as_ref())
            }
            Authorization::Token(token) => request.bearer_auth(token),
        }
    }
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

/// Answers the challenge in `response` for a pull from `repository`. The credentials must be those of
/// the server that sent it.
pub(super) async fn answer(
    client: &HttpClient,
    response: &Response,
    repository: &str,
    credentials: &DockerCredentials,
) -> Result<Authorization, RemoteError> {
    if let Some(token) = non_empty(&credentials.registrytoken) {
        return Ok(Authorization::Token(token.to_owned()));
    }
    let Some(realm) = bearer_parameter(response, "realm") else {
        return Ok(Authorization::password_of(credentials));
    };
    let is_safe = |url: &Url| ["https", response.url().scheme()].contains(&url.scheme());
    let realm = Url::parse(&realm).ok().filter(is_safe);
    let realm = realm.ok_or_else(|| RemoteError::invalid("its token server has no HTTPS URL"))?;
    let mut scopes = vec![format!("repository:{repository}:pull")];
    // Behind a proxy, the registry may know the repository by another name.
    scopes.extend(bearer_parameter(response, "scope"));
    scopes.dedup();
    let request = TokenRequest {
        realm,
        scopes,
        service: bearer_parameter(response, "service"),
    };
    let response = match non_empty(&credentials.identitytoken) {
        Some(token) => request.with_identity_token(client, token).await?,
        None => request.with_password(client, credentials).await?,
    };
    let json = read_document(require_success(response).await?).await?;
    let parsed = serde_json::from_slice::<TokenResponse>(&json).ok();
    let token = parsed.and_then(|parsed| parsed.token.or(parsed.access_token));
    let token = token.ok_or_else(|| RemoteError::invalid("its token server sent no token"))?;
    Ok(Authorization::Token(token))
}

/// A request to a token server. No secret follows a redirect that leaves the realm's origin.
struct TokenRequest {
    realm: Url,
    scopes: Vec<String>,
    service: Option<String>,
}

impl TokenRequest {
    async fn with_password(
        self,
        client: &HttpClient,
        credentials: &DockerCredentials,
    ) -> Result<Response, RemoteError> {
        let mut url = self.realm;
        for scope in &self.scopes {
            url.query_pairs_mut().append_pair("scope", scope);
        }
        if let Some(service) = &self.service {
            url.query_pairs_mut().append_pair("service", service);
        }
        let password = Authorization::password_of(credentials);
        let complete = |request: RequestBuilder, hop: &Url| {
            if hop.origin() == url.origin() {
                password.add_to(request)
            } else {
                request
            }
        };
        response_to(client.send(Method::GET, &url, complete)).await
    }

    async fn with_identity_token(
        self,
        client: &HttpClient,
        token: &str,
    ) -> Result<Response, RemoteError> {
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("scope", &self.scopes.join(" "))
            .extend_pairs(self.service.as_ref().map(|service| ("service", service)))
            .append_pair("grant_type", "refresh_token")
            .append_pair("refresh_token", token)
            .append_pair("client_id", "tepui")
            .finish();
        let complete = |request: RequestBuilder, hop: &Url| {
            if hop.origin() == self.realm.origin() {
                let request = request.body(form.clone());
                request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            } else {
                request
            }
        };
        response_to(client.send(Method::POST, &self.realm, complete)).await
    }
}

fn non_empty(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

fn bearer_parameter(response: &Response, name: &str) -> Option<String> {
    let headers = response.headers().get_all(header::WWW_AUTHENTICATE).iter();
    let bearer = headers
        .filter_map(|header| http_auth::parse_challenges(header.to_str().ok()?).ok())
        .flatten()
        .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let mut parameters = bearer.params.iter();
    let (_, value) = parameters.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value.to_unescaped())
}
