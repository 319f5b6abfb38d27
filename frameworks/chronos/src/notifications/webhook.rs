//! Messages to addresses of the web.

use super::{DeliveryError, Envelope};
use reqwest::{Client, StatusCode, redirect::Policy};
use std::{sync::LazyLock, time::Duration};
use tepui_driver::process::flag_values::BasicCredentials;
use url::Url;

/// For an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The client of all messages.
static CLIENT: LazyLock<Result<Client, String>> = LazyLock::new(|| {
    let builder = || {
        Client::builder()
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT)
    };
    // A machine without certificates cannot make the first one, and still has plain HTTP.
    let client = builder().build();
    let client = client.or_else(|_| builder().tls_certs_only([]).build());
    client.map_err(|error| tepui_errors::chain(&error))
});

/// How a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadFormat {
    /// With a field for everything, to each owner.
    Chronos,
    /// As chats take it: once, for all who read there.
    Chat,
}

/// An address that is told.
pub(super) struct Webhook {
    url: Url,
    format: PayloadFormat,
    credentials: Option<BasicCredentials>,
}

impl Webhook {
    pub fn new(url: Url, format: PayloadFormat, credentials: Option<BasicCredentials>) -> Webhook {
        Webhook {
            url,
            format,
            credentials,
        }
    }

    /// As the log calls it.
    pub fn name(&self) -> &'static str {
        match self.format {
            PayloadFormat::Chronos => "http",
            PayloadFormat::Chat => "chat",
        }
    }

    /// Whether each owner has a message of his own.
    pub fn is_per_recipient(&self) -> bool {
        self.format == PayloadFormat::Chronos
    }

    /// # Errors
    /// It was not taken.
    pub async fn send(&self, envelope: &Envelope) -> Result<(), DeliveryError> {
        let failure = |reason, is_permanent| {
            Err(DeliveryError {
                reason,
                is_permanent,
            })
        };
        let client = match &*CLIENT {
            Ok(client) => client,
            Err(reason) => return failure(reason.clone(), true),
        };
        let body = match self.format {
            PayloadFormat::Chronos => envelope.message.to_chronos_json(envelope.to.as_deref()),
            PayloadFormat::Chat => envelope.message.to_chat_json(),
        };
        let request = client.post(self.url.clone());
        let request = match &self.credentials {
            Some(credentials) => {
                request.basic_auth(&credentials.principal, Some(&credentials.secret.0))
            }
            None => request,
        };
        let request = request.header("content-type", "application/json");
        match request.body(body.to_string()).send().await {
            // The address may be a secret.
            Err(error) => failure(tepui_errors::chain(&error.without_url()), false),
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => {
                let status = response.status();
                let is_retryable =
                    status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
                failure(
                    format!("the webhook responded with {status}"),
                    !is_retryable,
                )
            }
        }
    }
}
