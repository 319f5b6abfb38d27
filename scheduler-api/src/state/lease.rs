//! Leases, and the task that renews them.

use super::{State, wire};
use crate::Result;
use tepui_scheduler_machine::state::Lease as LeaseStatus;
use tokio::{sync::watch, task::AbortHandle};

/// A lease, renewed in the background as long as this value is kept.
///
/// The masters count its time from the moment at which they serve a renewal, this process from
/// the moment at which it asks: so [`Lease::is_held`] ends before the lease does, also when the
/// process was stopped for a while or cut off from the masters, as long as clocks run at the
/// same pace. A dropped lease is not renewed any more; [`Lease::revoke`] ends it at once.
#[derive(Debug)]
pub struct Lease {
    status: watch::Receiver<LeaseStatus>,
    state: State,
    renewal: AbortHandle,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl Lease {
    pub(super) fn start_renewing(state: State, lease: LeaseStatus) -> Lease {
        let (sender, status) = watch::channel(lease);
        let renewal = tokio::spawn(renew_until_lost(state.clone(), sender)).abort_handle();
        Lease {
            status,
            state,
            renewal,
        }
    }

    /// Its number.
    pub fn id(&self) -> u64 {
        self.status.borrow().id()
    }

    /// Whether it is certainly held.
    pub fn is_held(&self) -> bool {
        self.status.borrow().is_held(self.state.now())
    }

    /// Waits until it is not certainly held any more.
    pub async fn lost(&self) {
        let mut status = self.status.clone();
        loop {
            let lease = *status.borrow_and_update();
            if !lease.is_held(self.state.now()) {
                return;
            }
            tokio::select! {
                () = self.state.0.clock.sleep_until(Some(lease.held_until())) => {}
                // Without a task that renews it, it ends in time.
                Ok(()) = status.changed() => {}
            }
        }
    }

    /// Ends it and the variables that hang on it. One that ended already is not an error.
    ///
    /// # Errors
    /// As for [`State::set`].
    pub async fn revoke(self) -> Result<()> {
        self.renewal.abort();
        let request = wire::RevokeLeaseRequest {
            lease_id: self.id(),
            mark: None,
        };
        let response = self.state.call(request).await?;
        self.state.observe_revision(response.revision);
        Ok(())
    }
}

/// Renews the lease when it is due, until it is lost.
async fn renew_until_lost(state: State, status: watch::Sender<LeaseStatus>) {
    loop {
        let lease = *status.borrow();
        let Some(due) = lease.renew_at() else {
            return;
        };
        state.0.clock.sleep_until(Some(due)).await;
        let requested_at = state.now();
        let lease_id = lease.id();
        let request = wire::RenewLeaseRequest { lease_id };
        let response = state.call_until(request, lease.held_until()).await;
        if let Err(error) = &response {
            tracing::warn!(lease = lease_id, %error, "lease renewal failed");
        }
        let result = response.map(|_| ());
        status.send_modify(|it| it.handle_renewal(state.now(), requested_at, &result));
    }
}
