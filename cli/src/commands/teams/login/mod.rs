//! `tepui login` and `logout`. A session comes from a `password` or from the `provider` of single
//! sign-on. For a `new_context`, the command first fetches the cluster's CA.

mod new_context;
mod password;
mod provider;

pub(crate) use new_context::login_command;

use super::{change, grants_of, whoami};
use crate::{Context, context::GlobalOptions, output};
use anyhow::Result;
use new_context::NewContext;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_cli_connection::sessions::is_login_token;
use tepui_operator_api::{Error, text};
use tepui_scheduler_api::Credentials;

/// Options of `tepui login`.
#[derive(Debug, clap::Args)]
pub(crate) struct LoginOptions {
    /// Masters of a cluster to save a context for, named by --context (default: the first one's host)
    #[arg(value_name = "HOST[:PORT],...", requires = "ca_hash")]
    masters: Option<String>,
    /// Hash of that cluster's CA, from `tepui init`, `tepui context share` or the console
    #[arg(long = "ca_hash", alias = "ca-hash", value_name = "HASH")]
    #[arg(requires = "masters", value_parser = new_context::parse_hash)]
    ca_hash: Option<String>,
    #[command(flatten)]
    password: password::PasswordOptions,
    #[command(flatten)]
    provider: provider::ProviderOptions,
}

/// Signs in, and keeps the session for the following commands.
pub(crate) async fn login(mut global: GlobalOptions, options: LoginOptions) -> Result<ExitCode> {
    let mut new_context = None;
    if let (Some(masters), Some(hash)) = (&options.masters, &options.ca_hash) {
        let fetched = NewContext::fetch(global.context.take(), masters, hash).await?;
        fetched.select(&mut global);
        new_context = Some(fetched);
    }
    let mut context = global.resolve_without_session(None).await?;
    if context.credentials.take().is_some() {
        eprintln!("tepui: other credentials are set, and the session is used only without them");
    }
    let api = context.api()?;
    let mut session = if !options.password.is_chosen() && whoami(&api).await?["sso"] == true {
        provider::sign_in(&api, &options.provider).await?
    } else {
        password::sign_in(&context, &options.password).await?
    };
    revoke_token(&context).await;
    context.session.save(text(&session, "token"))?;
    if let Value::Object(fields) = &mut session {
        fields.remove("token");
    }
    let (principal, grants) = (text(&session, "principal"), grants_of(&session));
    let mut message = format!("signed in as {principal} ({grants})");
    if let Some(new_context) = new_context {
        let name = new_context.save()?;
        message += &format!("; the current context is {name}");
        session["context"] = name.into();
    }
    output::print_result(&context, &session, &message)?;
    Ok(ExitCode::SUCCESS)
}

/// Ends the session.
pub(crate) async fn logout(context: &Context) -> Result<ExitCode> {
    revoke_token(context).await;
    let had_session = context.session.remove()?;
    let message = if had_session {
        "signed out"
    } else {
        "you were not signed in"
    };
    output::print_result(context, &json!({ "removed": had_session }), message)?;
    Ok(ExitCode::SUCCESS)
}

/// Revokes the token of the stored session, if a password has made it.
async fn revoke_token(context: &Context) {
    let Some(Credentials { principal, secret }) = context.session.load() else {
        return;
    };
    if !is_login_token(&principal) {
        return;
    }
    let revoke = async {
        let api = context.api()?.credentials(&principal, &secret);
        change(&api, "revoke_token", json!({ "name": principal })).await
    };
    // The masters reject a token that has ended already.
    if let Err(error) = revoke.await
        && !error.downcast_ref().is_some_and(Error::is_unauthorized)
    {
        eprintln!("tepui: warning: the token {principal} is not revoked: {error:#}");
    }
}
