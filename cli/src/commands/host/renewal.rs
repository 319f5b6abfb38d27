//! `tepui host renew`: asks the masters for this host's files every few seconds.

use super::{
    files,
    identity::{self, Identity},
    units,
};
use crate::{Context, time_format};
use anyhow::{Context as _, Result};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Error, StatusCode};
use tepui_scheduler_api::Tls;
use tepui_service::{
    auth::hosts::protocol::HostFiles,
    observability::logging::{self, LogFormat},
};

const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Fetches and stores the host's files, and returns when to do so again. `problem` is the error of the
/// last attempt to store them.
pub(super) async fn renew_once(
    identity: &mut Identity,
    problem: Option<String>,
) -> Result<Duration> {
    // Without a client certificate, which may have expired.
    let context = Context {
        tls: Some(Tls::new(files::CA)),
        ..Context::insecure(&identity::read_masters()?)
    };
    let request = serde_json::to_value(identity.renewal(problem)?)?;
    let response = context
        .api()?
        .post("/tepui/v1/hosts/renew", &request)
        .await?;
    let sent: HostFiles = serde_json::from_str(&response)?;
    identity.store(&sent)?;
    if let Some(issued) = sent.issued {
        tracing::info!(ca = issued.issuance.generation, "renewed the certificates");
    }
    Ok(Duration::from_secs(sent.poll_seconds.max(1)))
}

/// Masters whose certificates have expired elect no leader that could renew them.
fn renew_without_leader(identity: &mut Identity) -> Result<()> {
    let authority = identity::read_authority()?;
    if let Some(authority) =
        authority.filter(|it| it.is_due(identity.held, time_format::now() as u64))
    {
        identity.issue_locally(&authority)?;
        tracing::info!("renewed the certificates with this host's copy of the CA");
    }
    Ok(())
}

/// Runs until the host is removed or the process is killed. Each file is replaced atomically.
pub(crate) async fn run() -> Result<ExitCode> {
    logging::init_stderr("INFO", LogFormat::Text);
    let read =
        || Identity::read()?.context("this host has not joined: run `tepui init` or `tepui join`");
    read()?;
    let (mut logged, mut problem) = (None, None);
    loop {
        let lock = identity::lock()?;
        let mut identity = read()?;
        let outcome = renew_once(&mut identity, problem.take()).await;
        if let Err(error) = &outcome {
            match error.downcast_ref() {
                Some(Error::Refused { status, .. }) if *status == StatusCode::GONE => {
                    tracing::info!("this host was removed from the cluster; stopping its servers");
                    units::retire(&identity.host)?;
                    return Ok(ExitCode::SUCCESS);
                }
                Some(_) => {
                    problem = renew_without_leader(&mut identity)
                        .err()
                        .map(|it| format!("{it:#}"))
                }
                None => problem = Some(format!("{error:#}")),
            }
        }
        drop(lock);
        let error = problem
            .clone()
            .or(outcome.as_ref().err().map(|it| format!("{it:#}")));
        if error != logged {
            match &error {
                Some(error) => tracing::warn!(error, "cannot renew this host's files; retrying"),
                None => tracing::info!("this host's files are current again"),
            }
            logged = error;
        }
        tokio::time::sleep(outcome.unwrap_or(RETRY_DELAY)).await;
    }
}
