//! Reads the number of an `autoscale.metric` from its URL.
//!
//! A service's author chooses the URL, so the request has no credentials, uses no proxy and follows
//! no redirect, and an error never quotes the response.

use super::autoscale::MEASUREMENT_TIMEOUT;
use reqwest::{
    Client, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::HOST,
    redirect::Policy,
};
use serde_json::Value;
use std::{
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};
use tepui_marathon_machine::{
    autoscale::Measured,
    definition::{UrlMetric, is_forbidden_metric_address},
};

const MAX_BODY_BYTES: usize = 1 << 20;
const MAX_VALUE: f64 = 1e18;
const FORBIDDEN: &str = "the URL leads to a link-local or cloud metadata address";

static CLIENT: LazyLock<reqwest::Result<Client>> = LazyLock::new(|| {
    tepui_tls::install_crypto();
    let builder = || {
        Client::builder()
            .no_proxy()
            .redirect(Policy::none())
            .dns_resolver(GuardedResolver)
            .pool_max_idle_per_host(0)
            .timeout(MEASUREMENT_TIMEOUT)
    };
    // On a host without CA certificates, building the default client fails. Plain HTTP still works.
    let client = builder().build();
    client.or_else(|_| builder().tls_certs_only([]).build())
});

/// Checks the very addresses that the client connects to, so a name cannot change in between.
struct GuardedResolver;

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let addresses = check_addresses(addresses.collect())?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

fn check_addresses(addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, &'static str> {
    let is_forbidden = |it: &SocketAddr| is_forbidden_metric_address(it.ip());
    if addresses.iter().any(is_forbidden) {
        Err(FORBIDDEN)
    } else {
        Ok(addresses)
    }
}

/// Parses a URL and checks a literal address, which the resolver never sees.
fn parse_url(url: &str) -> Measured<Url> {
    let url = Url::parse(url).map_err(|error| format!("the URL is invalid: {error}"))?;
    let host = url.host_str().unwrap_or_default();
    match host.trim_matches(['[', ']']).parse() {
        Ok(address) if is_forbidden_metric_address(address) => Err(FORBIDDEN.to_owned()),
        _ => Ok(url),
    }
}

/// Returns the framework's name and the service's ID if the URL is like
/// `http://web.shop.marathon.mesos`. HTTPS is left to DNS, because certificates name the host.
pub(super) fn named_service(url: &str) -> Option<(String, String)> {
    let url = Url::parse(url).ok().filter(|it| it.scheme() == "http")?;
    let (service, framework) = url.domain()?.strip_suffix(".mesos")?.rsplit_once('.')?;
    let id = service.rsplit('.').flat_map(|it| ["/", it]).collect();
    Some((framework.to_owned(), id))
}

/// With an `address`, the URL's host is not looked up.
pub(super) async fn read(metric: &UrlMetric, address: Option<IpAddr>) -> Measured<f64> {
    let client = CLIENT.as_ref().map_err(describe)?;
    let mut url = parse_url(&metric.url)?;
    let request = match address {
        None => client.get(url),
        Some(address) => {
            let port = url.port().map(|it| format!(":{it}")).unwrap_or_default();
            let host = format!("{}{port}", url.host_str().unwrap_or_default());
            url.set_ip_host(address).or(Err("the URL has no host"))?;
            client.get(parse_url(url.as_str())?).header(HOST, host)
        }
    };
    let response = request.send().await;
    let mut response = response.map_err(|it| describe(&it))?;
    if !response.status().is_success() {
        return Err(format!(
            "the URL returned status {}",
            response.status().as_u16()
        ));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|it| describe(&it))? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_BODY_BYTES {
            return Err("the response is larger than 1 MB".to_owned());
        }
    }
    parse_number(&body, metric.json_pointer.as_deref())
}

/// Returns the root cause, which names neither the URL nor anything in the response.
fn describe(error: &reqwest::Error) -> String {
    let first: &dyn std::error::Error = error;
    let cause = std::iter::successors(first.source(), |it| it.source()).last();
    match cause {
        Some(cause) => format!("cannot read the URL: {cause}"),
        None => "cannot read the URL".to_owned(),
    }
}

fn parse_number(body: &[u8], pointer: Option<&str>) -> Measured<f64> {
    let number = match pointer {
        None => {
            let number = String::from_utf8_lossy(body).trim().parse().ok();
            number.ok_or("the response is not a number; for JSON, set jsonPointer")?
        }
        Some(pointer) => {
            let json: Value = serde_json::from_slice(body).or(Err("the response is not JSON"))?;
            // Prometheus returns numbers as strings.
            let value = json.pointer(pointer);
            let number = value.and_then(|it| it.as_f64().or_else(|| it.as_str()?.parse().ok()));
            number.ok_or("the response has no number at jsonPointer")?
        }
    };
    if (0.0..=MAX_VALUE).contains(&number) {
        Ok(number)
    } else {
        Err("the number is not between 0 and 1e18".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Router, response::Redirect, routing::get};

    #[test]
    fn numbers_are_plain_or_in_json() {
        let json = r#"{"a": [1.5, "2e1", "NaN", -1, true]}"#;
        for (body, pointer, expected) in [
            (" 12\n", None, Some(12.0)),
            (json, Some("/a/0"), Some(1.5)),
            (json, Some("/a/1"), Some(20.0)),
            (json, Some("/a/2"), None),
            (json, Some("/a/3"), None),
            (json, Some("/a/4"), None),
            (json, Some("/b"), None),
            (json, None, None),
            ("inf", None, None),
            ("", None, None),
        ] {
            let number = parse_number(body.as_bytes(), pointer);
            assert_eq!(number.ok(), expected, "{body} {pointer:?}");
        }
    }

    #[test]
    fn only_http_urls_in_the_cluster_domain_name_a_service() {
        assert_eq!(
            named_service("http://Web.shop.marathon.mesos:81/a"),
            Some(("marathon".to_owned(), "/shop/web".to_owned()))
        );
        for url in [
            "https://web.marathon.mesos",
            "http://leader.mesos",
            "http://a.b.test",
        ] {
            assert_eq!(named_service(url), None, "{url}");
        }
    }

    /// Nothing here opens a connection.
    #[test]
    fn link_local_addresses_are_refused() {
        for url in [
            "http://169.254.0.7/",
            "http://0xa9fe0007/",
            "http://[fe80::7]/",
        ] {
            assert_eq!(parse_url(url), Err(FORBIDDEN.to_owned()), "{url}");
        }
        let [private, link_local] = ["10.0.0.7:0", "169.254.0.7:0"].map(|it| it.parse().unwrap());
        assert_eq!(check_addresses(vec![private]), Ok(vec![private]));
        assert_eq!(check_addresses(vec![private, link_local]), Err(FORBIDDEN));
    }

    #[tokio::test]
    async fn errors_do_not_quote_the_response() {
        let router = Router::new()
            .route("/number", get(async || "7"))
            .route("/text", get(async || "confidential"))
            .route("/large", get(async || "7".repeat(2 * MAX_BODY_BYTES)))
            .route("/moved", get(async || Redirect::temporary("/number")));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async { axum::serve(listener, router).await });
        for (path, expected) in [
            ("number", Ok(7.0)),
            (
                "text",
                Err("the response is not a number; for JSON, set jsonPointer"),
            ),
            ("large", Err("the response is larger than 1 MB")),
            ("moved", Err("the URL returned status 307")),
        ] {
            let metric = UrlMetric {
                url: format!("http://localhost:{port}/{path}"),
                json_pointer: None,
                target: 1.0,
            };
            assert_eq!(read(&metric, None).await, expected.map_err(str::to_owned));
        }
    }
}
