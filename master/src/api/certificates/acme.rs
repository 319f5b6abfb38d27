//! Talks to an ACME directory. The balancers answer its HTTP challenges by themselves, since an answer
//! is only the token and the account's thumbprint.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{
    AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeStatus, ChallengeType, Error,
    ExternalAccountKey, HttpClient, Identifier, NewOrder, OrderStatus, RetryPolicy,
};
use std::{pin::Pin, time::Duration};
use tepui_https::{Account, Order, Private, api::NewAccount, renewal::Failure};
use tepui_tls::Trust;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(60));
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_SETTING_BYTES: usize = 2000;
const MAX_CA_BYTES: usize = 64 << 10;

struct Http(reqwest::Client);

impl Http {
    fn new(ca: Option<&str>) -> Result<Box<Http>> {
        let trust = match ca {
            Some(pem) => Trust::only(pem).context("ca: expected certificates in PEM")?,
            None => Trust::host_and(Vec::new()),
        };
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(trust.settings()?)
            .https_only(true)
            .timeout(REQUEST_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        Ok(Box::new(Http(builder.build()?)))
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        let exchange = async move {
            let (parts, body) = request.into_parts();
            let request = http::Request::from_parts(parts, body.collect().await?.to_bytes());
            let response = http::Response::from(client.execute(request.try_into()?).await?);
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
            let body = Box::new(body.map_err(anyhow::Error::from_boxed)?.to_bytes());
            anyhow::Ok(BytesResponse { parts, body })
        };
        Box::pin(async {
            exchange
                .await
                .map_err(|error| Error::Other(format!("{error:#}").into()))
        })
    }
}

/// Opens an account.
pub(super) async fn open_account(new: NewAccount) -> Result<Account> {
    let NewAccount {
        directory,
        accept_terms,
        email,
        ca,
        binding,
    } = new;
    ensure!(
        accept_terms,
        "accept_terms: read the CA's terms of service, and accept them"
    );
    let is_url = directory.starts_with("https://") && directory.len() <= MAX_SETTING_BYTES;
    ensure!(
        is_url,
        "directory: expected a URL that starts with https://"
    );
    ensure!(
        email
            .as_ref()
            .is_none_or(|email| email.contains('@') && email.len() <= MAX_SETTING_BYTES),
        "email: expected an address"
    );
    ensure!(
        ca.as_ref().is_none_or(|ca| ca.len() <= MAX_CA_BYTES),
        "ca: expected at most {} KB",
        MAX_CA_BYTES >> 10
    );
    let binding = binding.map(|binding| {
        let key = binding
            .key
            .0
            .trim()
            .trim_end_matches('=')
            .replace('+', "-")
            .replace('/', "_");
        let key = URL_SAFE_NO_PAD
            .decode(key)
            .context("binding.key: expected the HMAC key in base64url, as the CA shows it")?;
        anyhow::Ok(ExternalAccountKey::new(binding.id, &key))
    });
    let contact = email.as_ref().map(|email| format!("mailto:{email}"));
    let contact = contact.as_deref();
    let request = instant_acme::NewAccount {
        contact: contact.as_slice(),
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let builder = instant_acme::Account::builder_with_http(Http::new(ca.as_deref())?);
    let binding = binding.transpose()?;
    let created = builder
        .create(&request, directory.clone(), binding.as_ref())
        .await;
    let (account, credentials) =
        created.with_context(|| format!("cannot open an account at {directory}"))?;
    Ok(Account {
        directory,
        email,
        ca,
        thumbprint: account.key_thumbprint().to_owned(),
        credentials: Private(serde_json::to_string(&credentials)?),
    })
}

/// Tells a refusal from trouble that passes. An order is not ready while an earlier leader finishes it.
fn classify(error: Error) -> Failure {
    let Error::Api(problem) = &error else {
        return Failure::Interrupted(format!("the CA does not answer: {error}"));
    };
    let kind = problem
        .r#type
        .as_deref()
        .and_then(|kind| kind.rsplit(':').next());
    let text = format!(
        "the CA says: {}",
        problem.detail.as_deref().or(kind).unwrap_or("no reason")
    );
    match kind {
        Some("serverInternal" | "badNonce" | "orderNotReady") => Failure::Interrupted(text),
        _ => Failure::Refused(text),
    }
}

fn internal(error: impl std::fmt::Display) -> Failure {
    Failure::Refused(error.to_string())
}

/// A connection to the directory.
pub(super) struct Session(instant_acme::Account);

impl Session {
    pub(super) async fn open(account: &Account) -> Result<Session, Failure> {
        let builder = instant_acme::Account::builder_with_http(
            Http::new(account.ca.as_deref()).map_err(internal)?,
        );
        let credentials = serde_json::from_str(&account.credentials.0).map_err(internal)?;
        builder
            .from_credentials(credentials)
            .await
            .map(Session)
            .map_err(classify)
    }

    /// Places an order. Nothing is issued until it is finished.
    pub(super) async fn place(&self, host: &str) -> Result<Order, Failure> {
        let key = Private(
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(internal)?
                .serialize_pem(),
        );
        let identifiers = [Identifier::Dns(host.to_owned())];
        let order = self
            .0
            .new_order(&NewOrder::new(&identifiers))
            .await
            .map_err(classify)?;
        Ok(Order {
            url: order.url().to_owned(),
            key,
        })
    }

    /// Takes an order from whichever state it is in to its chain.
    pub(super) async fn finish(&self, host: &str, placed: &Order) -> Result<String, Failure> {
        let mut order = self.0.order(placed.url.clone()).await.map_err(classify)?;
        if order.state().status == OrderStatus::Pending {
            start_challenges(&mut order).await?;
            // The challenge has a better reason than the order.
            match order.poll_ready(&POLLING).await {
                Ok(_) | Err(Error::Api(_)) => {}
                Err(error) => return Err(classify(error)),
            }
        }
        match order.state().status {
            OrderStatus::Invalid => return Err(self.find_reason(placed).await),
            OrderStatus::Pending => {
                return Err(Failure::Interrupted(
                    "the CA has not finished its check".to_owned(),
                ));
            }
            OrderStatus::Ready => order
                .finalize_csr(&signing_request(host, placed).map_err(internal)?)
                .await
                .map_err(classify)?,
            OrderStatus::Processing | OrderStatus::Valid => {}
        }
        order.poll_certificate(&POLLING).await.map_err(classify)
    }

    /// Reads the order anew, since its challenges are fetched only once.
    async fn find_reason(&self, placed: &Order) -> Failure {
        let problem = async {
            let mut order = self.0.order(placed.url.clone()).await.ok()?;
            let general = order.state().error.clone();
            let mut authorizations = order.authorizations();
            let authorization = authorizations.next().await.and_then(Result::ok);
            let challenges = authorization
                .iter()
                .flat_map(|authorization| &authorization.challenges);
            challenges
                .filter_map(|challenge| challenge.error.clone())
                .next()
                .or(general)?
                .detail
        };
        let reason = problem
            .await
            .unwrap_or_else(|| "the order is invalid".to_owned());
        Failure::Refused(format!("the CA says: {reason}"))
    }
}

async fn start_challenges(order: &mut instant_acme::Order) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(classify)?;
        if authorization.status == AuthorizationStatus::Pending {
            let challenge = authorization.challenge(ChallengeType::Http01);
            let mut challenge = challenge
                .ok_or_else(|| Failure::Refused("the CA offers no HTTP challenge".to_owned()))?;
            if challenge.status == ChallengeStatus::Pending {
                challenge.set_ready().await.map_err(classify)?;
            }
        }
    }
    Ok(())
}

fn signing_request(host: &str, order: &Order) -> Result<Vec<u8>, rcgen::Error> {
    let mut settings = rcgen::CertificateParams::new([host.to_owned()])?;
    settings.distinguished_name = rcgen::DistinguishedName::new();
    Ok(settings
        .serialize_request(&rcgen::KeyPair::from_pem(&order.key.0)?)?
        .der()
        .to_vec())
}
