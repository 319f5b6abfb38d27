//! Messages to addresses of the web.

use super::{Letter, Refusal};
use reqwest::{Client, StatusCode, redirect::Policy};
use std::{sync::LazyLock, time::Duration};
use tepui_driver::process::flag_values::Account;
use url::Url;

/// For an answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// The client of all messages.
static CLIENT: LazyLock<Result<Client, String>> = LazyLock::new(|| {
    let builder = || Client::builder().redirect(Policy::none()).timeout(PATIENCE);
    // A machine without certificates cannot make the first one, and still has plain HTTP.
    let client = builder().build();
    let client = client.or_else(|_| builder().tls_certs_only([]).build());
    client.map_err(|error| tepui_errors::chain(&error))
});

/// How a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// With a field for everything, to each owner.
    Fields,
    /// As chats take it: once, for all who read there.
    Text,
}

/// An address that is told.
pub(super) struct Hook {
    url: Url,
    form: Form,
    account: Option<Account>,
}

impl Hook {
    pub fn new(url: Url, form: Form, account: Option<Account>) -> Hook {
        Hook { url, form, account }
    }

    /// As the log calls it.
    pub fn name(&self) -> &'static str {
        match self.form {
            Form::Fields => "http",
            Form::Text => "chat",
        }
    }

    /// Whether each owner has a message of his own.
    pub fn is_for_each(&self) -> bool {
        self.form == Form::Fields
    }

    /// # Errors
    /// It was not taken.
    pub async fn send(&self, letter: &Letter) -> Result<(), Refusal> {
        let refused = |reason, is_final| Err(Refusal { reason, is_final });
        let client = match &*CLIENT {
            Ok(client) => client,
            Err(reason) => return refused(reason.clone(), true),
        };
        let body = match self.form {
            Form::Fields => letter.message.fields(letter.to.as_deref()),
            Form::Text => letter.message.text(),
        };
        let request = client.post(self.url.clone());
        let request = match &self.account {
            Some(it) => request.basic_auth(&it.principal, Some(&it.secret.0)),
            None => request,
        };
        let request = request.header("content-type", "application/json");
        match request.body(body.to_string()).send().await {
            // The address may be a secret.
            Err(error) => refused(tepui_errors::chain(&error.without_url()), false),
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => {
                let status = answer.status();
                let is_busy = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
                refused(format!("the answer was {status}"), !is_busy)
            }
        }
    }
}
