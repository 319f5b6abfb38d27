//! Gets a session from the provider of single sign-on, through a browser.

use crate::{commands::ui, exit_code::FailureKind, output};
use anyhow::{Context as _, Result, anyhow};
use axum::{Router, extract::RawQuery, routing::get};
use serde_json::{Value, json};
use std::{collections::BTreeMap, io, net::Ipv4Addr, time::Duration};
use tepui_operator_api::{Api, text};
use tokio::{net::TcpListener, sync::mpsc};

const TIMEOUT: Duration = Duration::from_secs(600);

/// The options of `tepui login` for single sign-on.
#[derive(Debug, clap::Args)]
pub(super) struct ProviderOptions {
    /// Print the provider's URL without opening a browser
    #[arg(long)]
    print: bool,
    /// The provider redirects to http://127.0.0.1:PORT/callback, which it must allow
    #[arg(long, default_value_t = 5059, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
}

/// Returns the session: its `token`, `principal`, `grants` and `expires`.
pub(super) async fn sign_in(api: &Api, options: &ProviderOptions) -> Result<Value> {
    let port = options.port;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.with_context(|| format!("cannot listen on --port {port}"))?;
    let redirect_uri = format!("http://127.0.0.1:{port}/callback");
    let post = async |step: &str, body: Value| {
        let path = format!("/tepui/v1/sso/{step}");
        api.request("POST", &path, &[], &body).await
    };
    let started = post("start", json!({ "redirect_uri": redirect_uri })).await?;
    let url = output::sanitize(text(&started, "url"));
    eprintln!(
        "Sign in at this address:\n\n{url}\n\nIf the browser is on another host, paste the address \
         at which it ends up:"
    );
    if !options.print {
        ui::open_in_browser(&url);
    }
    let code = wait_for_code(listener, text(&started, "state"));
    let code = tokio::time::timeout(TIMEOUT, code).await;
    let code = code.map_err(|_| FailureKind::TimedOut.error("no sign-in within ten minutes"))??;
    let body = json!({"redirect_uri": redirect_uri, "code": code, "verifier": started["verifier"]});
    Ok(post("finish", body).await?)
}

/// Waits for the provider's redirect, from the browser or pasted.
async fn wait_for_code(listener: TcpListener, state: &str) -> Result<String> {
    let (queries, mut received) = mpsc::channel(1);
    let pasted = queries.clone();
    // Unlike a task of the runtime, a thread that still reads does not delay the exit.
    std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if let Some((_, query)) = line.trim().split_once('?') {
                let _ = pasted.blocking_send(query.to_owned());
            }
        }
    });
    let callback = async move |RawQuery(query): RawQuery| {
        let _ = queries.send(query.unwrap_or_default()).await;
        "You can close this page, and return to the terminal.\n"
    };
    let router = Router::new().route("/callback", get(callback));
    tokio::spawn(axum::serve(listener, router).into_future());
    while let Some(query) = received.recv().await {
        let pairs = url::form_urlencoded::parse(query.as_bytes()).into_owned();
        let mut fields = BTreeMap::from_iter(pairs);
        if fields.get("state").is_none_or(|it| it != state) {
            eprintln!("tepui: that address belongs to another sign-in; still waiting");
            continue;
        }
        return fields.remove("code").ok_or_else(|| {
            let reason = fields.get("error_description").or(fields.get("error"));
            let reason = output::sanitize(reason.map_or("no code", String::as_str));
            anyhow!("the provider refused the sign-in: {reason}")
        });
    }
    Err(anyhow!("stopped listening for the provider's redirect"))
}
