//! The HTTP client for Consul: addresses, credentials and TLS.

use crate::{Options, reconciler::Failure};
use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use reqwest::{
    Identity, Method, RequestBuilder, Response, StatusCode, Url,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};
use serde::de::DeserializeOwned;
use std::{path::Path, time::Duration};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Allows for the listing of a large KV tree.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A remote agent that takes longer is probed, and replaced if it stays silent.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The API of one Consul agent.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: reqwest::Client,
    pub(crate) url: Url,
    agent_port: Option<u16>,
    timeout: Duration,
}

impl Http {
    pub(crate) fn new(options: &Options) -> Result<Http> {
        let url = url(options)?;
        tepui_tls::install_crypto();
        let mut builder = reqwest::Client::builder()
            .default_headers(credentials(options)?)
            .connect_timeout(CONNECT_TIMEOUT)
            // Consul accepts 200 connections from one address by default.
            .pool_max_idle_per_host(16)
            .tls_danger_accept_invalid_certs(options.consul_skip_verify)
            // Neither a proxy nor the target of a redirect may see the credentials.
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        if url.scheme() == "http" || options.consul_ca_file.is_some() {
            // The system need not have any CA certificates.
            builder = builder.tls_certs_only([]);
        }
        if let Some(path) = &options.consul_cert_file {
            let mut pem = read("--consul_cert_file", path)?;
            if let Some(key) = &options.consul_key_file {
                pem = format!("{pem}\n{}", read("--consul_key_file", key)?);
            }
            builder = builder.identity(Identity::from_pem(pem.as_bytes()).context(
                "--consul_cert_file and --consul_key_file must hold a certificate and its key (PEM)",
            )?);
        }
        if let Some(path) = &options.consul_ca_file {
            tepui_tls::authorities(path).context("invalid --consul_ca_file")?;
            if !options.consul_skip_verify {
                // These settings replace the ones above, and follow changes of the files.
                let mut tls = tepui_tls::Client::new(path);
                if let Some(certificate) = &options.consul_cert_file {
                    let key = options.consul_key_file.as_ref().unwrap_or(certificate);
                    tls = tls.with_client_cert(certificate, key);
                }
                let settings = tls.settings(&["h2", "http/1.1"]);
                builder = builder.tls_backend_preconfigured(
                    settings.context("invalid TLS settings for Consul")?,
                );
            }
        }
        Ok(Http {
            client: builder.build().context("invalid TLS settings for Consul")?,
            agent_port: options.consul_port.or(url.port_or_known_default()),
            url,
            timeout: TIMEOUT,
        })
    }

    /// Returns the API of the agent at a node's address.
    pub(crate) fn agent(&self, address: &str) -> Result<Http, Failure> {
        let mut url = self.url.clone();
        let is_valid = match address.parse() {
            Ok(ip) => url.set_ip_host(ip).is_ok(),
            Err(_) => url.set_host(Some(address)).is_ok(),
        };
        if !is_valid || url.set_port(self.agent_port).is_err() {
            return Err(Failure::NoResponse(format!("invalid address {address:?}")));
        }
        url.set_path("");
        Ok(Http {
            url,
            timeout: AGENT_TIMEOUT,
            ..self.clone()
        })
    }

    /// Builds a request for `/v1/PATH`. The path is escaped, so it can contain any ID.
    pub(crate) fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
    ) -> RequestBuilder {
        let mut url = self.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("v1");
            // An escaped slash keeps `..` in an ID from being resolved to another path.
            match path.split_once('/') {
                Some((api, rest)) if rest.split('/').any(|it| matches!(it, "." | "..")) => {
                    segments.extend([api, rest])
                }
                _ => segments.extend(path.split('/')),
            };
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        self.client.request(method, url).timeout(self.timeout)
    }

    /// Returns the resource, or its default if it does not exist.
    pub(crate) async fn get<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Failure> {
        let response = self.request(Method::GET, path, query).send().await?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(T::default()),
            _ => json(response).await,
        }
    }

    pub(crate) async fn put(&self, path: &str, body: &serde_json::Value) -> Result<(), Failure> {
        let response = self
            .request(Method::PUT, path, &[])
            .json(body)
            .send()
            .await?;
        body_of(response).await.map(drop)
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        Failure::NoResponse(format!("{:#}", anyhow::Error::new(error)))
    }
}

/// Returns the body of a successful response.
async fn body_of(mut response: Response) -> Result<Vec<u8>, Failure> {
    let status = response.status();
    // `Response::bytes` would hold a large listing twice.
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
    }
    if status.is_success() {
        return Ok(body);
    }
    let text: String = String::from_utf8_lossy(&body)
        .trim()
        .chars()
        .take(300)
        .collect();
    let hint = match status {
        StatusCode::UNAUTHORIZED => "; check --consul_auth",
        StatusCode::FORBIDDEN => "; check the ACL token and its policy",
        _ => "",
    };
    Err(Failure::Refused(format!("{status}: {text:?}{hint}")))
}

pub(crate) async fn json<T: DeserializeOwned>(response: Response) -> Result<T, Failure> {
    serde_json::from_slice(&body_of(response).await?)
        .map_err(|error| Failure::Refused(format!("the response is not Consul's: {error}")))
}

fn url(options: &Options) -> Result<Url> {
    let has_tls_flags = options.consul_ca_file.is_some() || options.consul_cert_file.is_some();
    let text = match (options.consul.contains("://"), has_tls_flags) {
        (true, _) => options.consul.clone(),
        (false, true) => format!("https://{}", options.consul),
        (false, false) => format!("http://{}", options.consul),
    };
    // The value is not repeated, because it may contain a password.
    let url = Url::parse(&text).ok();
    let Some(url) = url.filter(|it| matches!(it.scheme(), "http" | "https")) else {
        bail!("--consul must be an HTTP or HTTPS URL, such as http://127.0.0.1:8500");
    };
    ensure!(
        url.username().is_empty() && url.password().is_none() && url.query().is_none(),
        "--consul must not contain credentials or a query; use --consul_auth or --consul_token"
    );
    ensure!(
        url.scheme() == "https" || !has_tls_flags,
        "--consul must start with https:// if --consul_ca_file or --consul_cert_file is set"
    );
    Ok(url)
}

fn read(flag: &str, path: &Path) -> Result<String> {
    tepui_text_file::read(path).with_context(|| format!("cannot read {flag} {}", path.display()))
}

fn credentials(options: &Options) -> Result<HeaderMap> {
    let sensitive = |text: &str| {
        let mut value = HeaderValue::from_str(text)
            .context("the Consul token contains a character that is not printable")?;
        value.set_sensitive(true);
        anyhow::Ok(value)
    };
    let mut token = options.consul_token.as_ref().map(|it| it.0.clone());
    if let Some(path) = &options.consul_token_file {
        let text = read("--consul_token_file", path)?;
        let secret = tepui_text_file::secret(&text)
            .ok()
            .filter(|it| !it.is_empty());
        token = Some(
            secret
                .context("--consul_token_file must hold exactly one token")?
                .to_owned(),
        );
    }
    let mut headers = HeaderMap::new();
    if let Some(token) = token.filter(|it| !it.is_empty()) {
        headers.insert("x-consul-token", sensitive(token.trim())?);
    }
    if let Some(auth) = options.consul_auth.as_ref().filter(|it| !it.0.is_empty()) {
        let (user, password) = auth.0.split_once(':').unwrap_or((&auth.0, ""));
        let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
        headers.insert(AUTHORIZATION, sensitive(&format!("Basic {encoded}"))?);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::parse;

    #[test]
    fn credentials_are_sent_but_never_shown() {
        let options = parse("--consul_token hunter2 --consul_auth me:hunter2");
        let headers = credentials(&options).unwrap();
        assert_eq!(headers["x-consul-token"], "hunter2");
        assert_eq!(headers[AUTHORIZATION], "Basic bWU6aHVudGVyMg==");
        let shown = format!("{options:?} {:?}", Http::new(&options).unwrap());
        assert!(
            !shown.contains("hunter2") && !shown.contains("bWU6"),
            "{shown}"
        );
        let error = Http::new(&parse("--consul http://me:hunter2@host"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("--consul_auth") && !error.contains("hunter2"),
            "{error}"
        );
    }

    #[test]
    fn an_id_cannot_leave_its_path() {
        let http = Http::new(&parse("--consul host:8500")).unwrap();
        let request = http.request(Method::GET, "agent/service/a/../../leave?x#y", &[]);
        assert_eq!(
            request.build().unwrap().url().as_str(),
            "http://host:8500/v1/agent/service%2Fa%2F..%2F..%2Fleave%3Fx%23y"
        );
    }
}
