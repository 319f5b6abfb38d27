//! `tepui host renew`: asks the masters for this host's files and settings every few seconds, and
//! restarts its servers when an operator asks for that.

use super::{
    applied, files,
    identity::{self, Identity},
    mailbox::Mailbox,
    servers::Restarter,
    units,
};
use crate::{Context, time_format};
use anyhow::{Context as _, Result};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Error, StatusCode};
use tepui_scheduler_api::Tls;
use tepui_service::{
    auth::hosts::{
        protocol::{HostFiles, RestartRequest, ServerStatus},
        settings,
    },
    observability::logging::{self, LogFormat},
};

const RETRY_DELAY: Duration = Duration::from_secs(3);
/// After new settings, the leader should soon learn which servers they have outdated.
const REPORT_DELAY: Duration = Duration::from_millis(200);

/// Fetches and stores the host's files, and returns them. `problem` is the error of the last attempt
/// to store them.
pub(super) async fn renew_once(
    identity: &mut Identity,
    problem: Option<String>,
    servers: Option<ServerStatus>,
) -> Result<HostFiles> {
    // Without a client certificate, which may have expired.
    let context = Context {
        tls: Some(Tls::new(files::CA)),
        ..Context::insecure(&identity::read_masters()?)
    };
    let mut request = identity.renewal(problem)?;
    request.report.servers = servers;
    let request = serde_json::to_value(request)?;
    let response = context
        .api()?
        .post("/tepui/v1/hosts/renew", &request)
        .await?;
    let sent: HostFiles = serde_json::from_str(&response)?;
    identity.store(&sent)?;
    if let Some(issued) = &sent.issued {
        tracing::info!(ca = issued.issuance.generation, "renewed the certificates");
    }
    if let Some(settings) = &sent.settings {
        applied::apply(&identity.host, settings)?;
    }
    Ok(sent)
}

/// Returns the restart that waits for this host. A leader that sends no settings passes none on
/// either, so a master's host then looks into the [`Mailbox`].
async fn find_restart(
    identity: &Identity,
    sent: &HostFiles,
    status: &ServerStatus,
    mailbox: &mut Option<Mailbox>,
) -> Result<Option<RestartRequest>> {
    let previous = mailbox.take();
    if sent.settings.is_some() || !identity.host.is_master() {
        return Ok(sent.restart.clone());
    }
    let mut open = match previous {
        Some(open) => open,
        None => Mailbox::new(&identity::operator_context(&sent.masters, None))?,
    };
    let request = open.report(&identity.id(), status).await?;
    *mailbox = Some(open);
    Ok(request)
}

fn delay_after(sent: &HostFiles, status: Option<&ServerStatus>) -> Duration {
    match sent.settings.as_ref().zip(status) {
        Some((sent, status)) if settings::digest(sent) != status.settings_digest => REPORT_DELAY,
        _ => Duration::from_secs(sent.poll_seconds.max(1)),
    }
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
    let (mut restarter, mut mailbox) = (Restarter::default(), None);
    loop {
        let lock = identity::lock()?;
        let mut identity = read()?;
        let status = restarter.status(&identity.host);
        let outcome =
            renew_once(&mut identity, problem.take(), status.as_ref().ok().cloned()).await;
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
        let delay = outcome
            .as_ref()
            .map_or(RETRY_DELAY, |sent| delay_after(sent, status.as_ref().ok()));
        let restart = async { find_restart(&identity, &outcome?, &status?, &mut mailbox).await };
        let failure = match restart.await {
            Ok(request) => {
                request
                    .into_iter()
                    .for_each(|request| restarter.begin(&identity.host, request));
                None
            }
            Err(error) => Some(format!("{error:#}")),
        };
        let error = problem.clone().or(failure);
        if error != logged {
            match &error {
                Some(error) => tracing::warn!(error, "cannot renew this host's files; retrying"),
                None => tracing::info!("this host's files are current again"),
            }
            logged = error;
        }
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = restarter.finished() => {}
        }
    }
}
