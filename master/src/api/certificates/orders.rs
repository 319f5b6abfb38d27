//! The leader's loop that orders and renews certificates.
//!
//! An order and its key are stored before the CA is asked to issue anything. So the next leader
//! finishes that order instead of placing another.

use super::{Current, acme::Session, current, pem, wall_seconds};
use crate::api::{context::AppContext, host_clocks};
use futures_util::future::join_all;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_https::{
    Account, Attempt, Certificate, Change, Key,
    renewal::{Failure, Pace},
};
use tepui_master_machine::input::OperatorRequest;
use tepui_state::master_variables::OWNER;

const INTERVAL: Duration = Duration::from_secs(1);
const PARALLEL_ORDERS: usize = 8;

/// Runs until the master stops.
pub(crate) async fn run(app: Arc<AppContext>) {
    let mut orderer = Orderer {
        app: app.clone(),
        started: Instant::now(),
        pace: Pace::default(),
        outages: 0,
    };
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if orderer.is_in_charge()
                && let Ok(current) = current(&app)
            {
                orderer.run_round(&current).await;
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = app.stop.stopped() => {}
    }
}

struct Orderer {
    app: Arc<AppContext>,
    started: Instant,
    pace: Pace,
    /// The rounds in a row in which the CA did not answer.
    outages: u32,
}

impl Orderer {
    /// A wrong clock would renew or discard everything.
    fn is_in_charge(&self) -> bool {
        let has_account = || {
            let state = self
                .app
                .replica
                .get()
                .map(|replica| replica.committed_state());
            state.is_some_and(|state| state.variable(OWNER, &Key::Account.variable()).is_some())
        };
        self.app.is_serving_as_leader()
            && has_account()
            && host_clocks::outvoting_masters(&self.app).is_empty()
    }

    async fn run_round(&mut self, current: &Current) {
        let Current {
            store,
            wanted,
            bundle,
            ..
        } = current;
        for change in store.obsolete(wanted, wall_seconds()) {
            self.submit(change).await;
        }
        let Some(account) = store
            .account
            .as_ref()
            .filter(|_| self.app.certificates.is_served(&bundle.digest))
        else {
            return;
        };
        let elapsed = self.started.elapsed().as_secs();
        let due = store.due(wanted, wall_seconds()).into_iter();
        let due = due.map(|host| (host, store.attempts.get(host).cloned().unwrap_or_default()));
        let due = due.filter(|(_, attempt)| attempt.order.is_some() || self.pace.admit(elapsed));
        let due: Vec<_> = due.take(PARALLEL_ORDERS).collect();
        if due.is_empty() {
            return;
        }
        let tries = due
            .into_iter()
            .map(|(host, attempt)| self.try_host(account, host, attempt));
        let was_answered = join_all(tries).await.contains(&true);
        self.outages = if was_answered { 0 } else { self.outages + 1 };
    }

    /// Returns whether the CA has answered.
    async fn try_host(&self, account: &Account, host: &str, mut attempt: Attempt) -> bool {
        let failure = match self.obtain(account, host, &mut attempt).await {
            Ok(certificate) => {
                if self.submit(Change::Put(certificate)).await {
                    tracing::info!(host, "stored a new certificate");
                }
                return true;
            }
            Err(failure) => failure,
        };
        let was_answered = matches!(failure, Failure::Refused(_));
        attempt.fail(failure, self.outages, wall_seconds());
        tracing::warn!(host, problem = attempt.problem, "cannot get a certificate");
        self.submit(Change::SetAttempt(host.to_owned(), Some(attempt)))
            .await;
        was_answered
    }

    async fn obtain(
        &self,
        account: &Account,
        host: &str,
        attempt: &mut Attempt,
    ) -> Result<Certificate, Failure> {
        let session = Session::open(account).await?;
        let order = match attempt.order.clone() {
            Some(order) => order,
            None => session.place(host).await?,
        };
        attempt.order = Some(order.clone());
        // It also fails on a master that has lost its term.
        if !self
            .submit(Change::SetAttempt(host.to_owned(), Some(attempt.clone())))
            .await
        {
            return Err(Failure::Interrupted(
                "the order could not be stored".to_owned(),
            ));
        }
        let chain = session.finish(host, &order).await?;
        let certificate = pem::read(&format!("{chain}\n{}", order.key.0));
        let certificate = certificate.map_err(|error| {
            Failure::Refused(format!("the CA's certificate is unusable: {error}"))
        })?;
        if !certificate.covers(host) {
            return Err(Failure::Refused(
                "the CA's certificate is for another host".to_owned(),
            ));
        }
        // It would be ordered again and again.
        if certificate.renew_at() <= wall_seconds() {
            return Err(Failure::Refused(
                "the new certificate is already due for renewal; check the masters' clocks"
                    .to_owned(),
            ));
        }
        Ok(Certificate {
            hosts: vec![host.to_owned()],
            directory: Some(account.directory.clone()),
            ..certificate
        })
    }

    async fn submit(&self, change: Change) -> bool {
        let request = OperatorRequest::ChangeCertificates(Box::new(change));
        self.app.submit_internal_request(request).await.is_ok()
    }
}
