//! Keeps the balancer's variables in the state service up to date.

use crate::registration::Registrar;
use anyhow::{Result, bail};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tepui_discovery::Feed;
use tepui_endpoints::balancer::{self, Ack, LEASE_TTL, Rates, Routes, Traffic, Urls};
use tepui_scheduler_api::state::{self, Commit, Lease, State};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// How long a new route waits for its publication.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(250);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub routes: Arc<Routes>,
    pub urls: Arc<Urls>,
    pub ack: Ack,
    pub rates: Rates,
    pub traffic: Arc<Traffic>,
}

/// The balancer's end of the connection to the [`Writer`].
pub(crate) struct Reporter {
    report: watch::Sender<Report>,
    published: watch::Receiver<Option<Arc<Routes>>>,
}

/// Writes the latest report, one write at a time.
pub(crate) struct Writer {
    pub report: watch::Receiver<Report>,
    /// The routes that the masters have, or `None` while they cannot be reached.
    published: watch::Sender<Option<Arc<Routes>>>,
    /// Where clients reach the balancer. It is reported with the routes.
    pub address: Option<String>,
    /// For how long deployments wait for the balancer once it is out of contact.
    pub lease_ttl: Duration,
}

pub(crate) fn channel() -> (Reporter, Writer) {
    let (report, reports) = watch::channel(Report::default());
    let (publish, published) = watch::channel(Some(Arc::default()));
    let writer = Writer {
        report: reports,
        published: publish,
        address: None,
        lease_ttl: LEASE_TTL,
    };
    (Reporter { report, published }, writer)
}

impl Reporter {
    pub fn routes(&self) -> Arc<Routes> {
        self.report.borrow().routes.clone()
    }

    pub fn set_routes(&self, routes: Routes) {
        self.report.send_if_modified(|it| {
            let is_new = *it.routes != routes;
            if is_new {
                it.routes = Arc::new(routes);
            }
            is_new
        });
    }

    pub fn set_urls(&self, urls: &Arc<Urls>) {
        self.report
            .send_if_modified(|it| std::mem::replace(&mut it.urls, urls.clone()) != *urls);
    }

    pub fn set_rates(&self, rates: Rates) {
        self.report
            .send_if_modified(|it| std::mem::replace(&mut it.rates, rates) != it.rates);
    }

    pub fn set_traffic(&self, traffic: Traffic) {
        self.report.send_modify(|it| it.traffic = Arc::new(traffic));
    }

    pub fn subscribe(&self) -> watch::Receiver<Report> {
        self.report.subscribe()
    }

    /// Waits briefly until the masters have the routes, so that no scheduler stops a task of a new
    /// service without asking.
    pub async fn flush_routes(&mut self) {
        let routes = self.routes();
        let is_done = |it: &Option<Arc<Routes>>| it.as_ref().is_none_or(|it| *it == routes);
        _ = timeout(PUBLISH_TIMEOUT, self.published.wait_for(is_done)).await;
    }

    /// Records the acknowledgement. A new index alone causes a write only if `is_awaited`.
    pub fn set_ack(&self, ack: Ack, is_awaited: bool) {
        self.report.send_if_modified(|it| {
            let old = std::mem::replace(&mut it.ack, ack);
            is_awaited || old.pending != it.ack.pending || old.version.epoch != it.ack.version.epoch
        });
    }
}

impl Writer {
    /// Reports until the [`Reporter`] is dropped, and then deregisters and revokes the lease.
    pub async fn run(
        mut self,
        name: String,
        options: state::Options,
        feed: Feed,
        registrar: &Registrar,
    ) {
        let (mut session, mut end) = (None, self.report.clone());
        tokio::select! {
            () = async { while end.changed().await.is_ok() {} } => {}
            () = self.keep_reporting(&name, options, &feed, registrar, &mut session) => {}
        }
        if let Some((state, lease)) = session {
            _ = timeout(REVOKE_TIMEOUT, registrar.remove(&state)).await;
            // Otherwise it expires.
            _ = timeout(REVOKE_TIMEOUT, lease.revoke()).await;
        }
    }

    async fn keep_reporting(
        &mut self,
        name: &str,
        options: state::Options,
        feed: &Feed,
        registrar: &Registrar,
        session: &mut Option<(State, Lease)>,
    ) {
        let (mut delay, mut last_error) = (MIN_RETRY_DELAY, String::new());
        loop {
            let mut options = options.clone().timeout(LEASE_TTL);
            // The configured master may be the one that failed.
            for master in feed
                .tables
                .borrow()
                .iter()
                .flat_map(|it| &it.masters.members)
            {
                if !options.masters.contains(&master.to_string()) {
                    options.masters.push(master.to_string());
                }
            }
            let Err(error) = self
                .report_with_new_lease(name, options, feed, registrar, session)
                .await;
            let (error, had_written) = (
                format!("{error:#}"),
                self.published.send_replace(None).is_some(),
            );
            if had_written || error != last_error {
                tracing::warn!(
                    error,
                    "cannot report to the masters, so deployments may not wait for this balancer; retrying"
                );
            }
            last_error = error;
            delay = if had_written {
                MIN_RETRY_DELAY
            } else {
                MAX_RETRY_DELAY.min(delay * 2)
            };
            sleep(delay).await;
        }
    }

    async fn report_with_new_lease(
        &mut self,
        name: &str,
        options: state::Options,
        feed: &Feed,
        registrar: &Registrar,
        session: &mut Option<(State, Lease)>,
    ) -> Result<Infallible> {
        let state = State::with(options)?;
        let lease = state.lease(self.lease_ttl).await?;
        let (state, lease) = &*session.insert((state, lease));
        let mut published = self.published.subscribe();
        let registering = async {
            // A registered balancer without routes counts as lost.
            _ = published.changed().await;
            registrar.run(state).await
        };
        tokio::select! {
            result = self.write_reports(name, state, lease, feed) => result,
            never = registering => match never {},
        }
    }

    async fn write_reports(
        &mut self,
        name: &str,
        state: &State,
        lease: &Lease,
        feed: &Feed,
    ) -> Result<Infallible> {
        let (mut statuses, mut was_stale) = (feed.status.clone(), false);
        let (mut written, mut written_urls, mut written_rates) = (None, None, None);
        let mut written_traffic = None;
        loop {
            let Report {
                routes,
                urls,
                ack,
                rates,
                traffic,
            } = self.report.borrow_and_update().clone();
            let ack = serde_json::to_vec(&ack)?;
            let mut commit = Commit::new().set_leased(balancer::ack_variable(name), ack, lease);
            let is_stale = statuses.borrow().stale;
            if std::mem::replace(&mut was_stale, is_stale) != is_stale
                || written.as_ref() != Some(&routes)
            {
                let routes = serde_json::to_vec(&Routes {
                    address: self.address.clone(),
                    is_stale,
                    ..Routes::clone(&routes)
                })?;
                commit = commit.set_leased(balancer::routes_variable(name), routes, lease);
            }
            if written_urls.as_ref() != Some(&urls) {
                let urls = serde_json::to_vec(&*urls)?;
                commit = commit.set_leased(balancer::urls_variable(name), urls, lease);
            }
            if written_rates.as_ref() != Some(&rates) {
                let rates = serde_json::to_vec(&rates)?;
                commit = commit.set_leased(balancer::rates_variable(name), rates, lease);
            }
            if written_traffic.as_ref() != Some(&traffic) {
                let traffic = serde_json::to_vec(&*traffic)?;
                commit = commit.set_leased(balancer::traffic_variable(name), traffic, lease);
            }
            // It has no preconditions that could fail.
            _ = state.commit(commit).await?;
            (written, written_urls, written_rates) = (Some(routes), Some(urls), Some(rates));
            written_traffic = Some(traffic);
            self.published.send_replace(written.clone());
            tokio::select! {
                Ok(()) = self.report.changed() => {}
                true = async { statuses.wait_for(|it| it.stale != is_stale).await.is_ok() } => {}
                () = lease.lost() => bail!("the lease was not renewed in time"),
            }
        }
    }
}
