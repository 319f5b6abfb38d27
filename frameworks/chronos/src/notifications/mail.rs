//! Mail to owners.

use super::{DeliveryError, Envelope};
use crate::flags::Flags;
use anyhow::{Context as _, Result, bail};
use lettre::{
    SmtpTransport, Transport as _,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        authentication::Credentials,
        client::{Tls, TlsParameters},
    },
};
use std::{net::IpAddr, time::Duration};

/// For each answer of the mail server.
const SMTP_TIMEOUT: Duration = Duration::from_secs(10);

/// The way to a mail server.
pub(super) struct Mailer {
    transport: SmtpTransport,
    from: Mailbox,
}

impl Mailer {
    /// As flags say it; `None`: they name no server.
    ///
    /// # Errors
    /// The one that cannot be used.
    pub fn from_flags(flags: &Flags) -> Result<Option<Mailer>> {
        let Some(server) = flags.mail_server.as_deref() else {
            return Ok(None);
        };
        let (host, port) = server.rsplit_once(':').unwrap_or((server, "25"));
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port: u16 = port.parse().with_context(|| {
            format!("--mail_server: invalid value {server:?}, expected HOST:PORT")
        })?;
        let from = flags.mail_from.as_deref();
        let from = from.context("--mail_server needs --mail_from, the sender's address")?;
        let from: Mailbox = from
            .parse()
            .with_context(|| format!("--mail_from: {from:?} is not a valid email address"))?;
        let credentials = match (&flags.mail_user, &flags.mail_password) {
            (Some(user), Some(password)) => {
                Some(Credentials::new(user.clone(), password.0.clone()))
            }
            (None, Some(_)) => bail!("--mail_password needs --mail_user"),
            // As in Chronos, where both make an account.
            (_, None) => None,
        };
        let tls = tls_config(host, flags.mail_ssl, credentials.is_some())?;
        let builder = SmtpTransport::builder_dangerous(host);
        let builder = builder.port(port).timeout(Some(SMTP_TIMEOUT)).tls(tls);
        let builder = match credentials {
            Some(credentials) => builder.credentials(credentials),
            None => builder,
        };
        Ok(Some(Mailer {
            transport: builder.build(),
            from,
        }))
    }

    /// Sends one, and waits for the server.
    ///
    /// # Errors
    /// It was not taken.
    pub fn send(&self, envelope: &Envelope) -> Result<(), DeliveryError> {
        let failure = |reason, is_permanent| DeliveryError {
            reason,
            is_permanent,
        };
        let to = envelope.to.as_deref().unwrap_or_default();
        let to = to.parse::<Mailbox>().map_err(|error| {
            failure(
                format!("{to:?} is not a valid email address: {error}"),
                true,
            )
        })?;
        let message = &envelope.message;
        let mail = lettre::Message::builder()
            .from(self.from.clone())
            .to(to)
            .subject(&message.subject)
            .header(ContentType::TEXT_PLAIN)
            .body(message.body.clone())
            .map_err(|error| failure(tepui_errors::chain(&error), true))?;
        match self.transport.send(&mail) {
            Ok(_) => Ok(()),
            Err(error) => Err(failure(tepui_errors::chain(&error), error.is_permanent())),
        }
    }
}

/// How a mail server is spoken to.
///
/// A password leaves this machine over TLS alone, to a server whose certificate is good. Where there is none, any TLS is
/// better than clear text: many servers within a network have signed their certificates themselves.
fn tls_config(host: &str, is_implicit_tls: bool, has_password: bool) -> Result<Tls> {
    let address = host.parse::<IpAddr>();
    let is_loopback = host == "localhost" || address.is_ok_and(|it| it.is_loopback());
    let verifies_certificate = is_implicit_tls || has_password && !is_loopback;
    let parameters = TlsParameters::builder(host.to_owned())
        .dangerous_accept_invalid_certs(!verifies_certificate)
        .build()
        .context("--mail_server: cannot initialize TLS")?;
    Ok(match (is_implicit_tls, verifies_certificate) {
        (true, _) => Tls::Wrapper(parameters),
        (false, true) => Tls::Required(parameters),
        (false, false) => Tls::Opportunistic(parameters),
    })
}
