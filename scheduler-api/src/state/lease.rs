//! Leases, and the task that renews them.

use super::{State, wire};
use crate::Result;
use tepui_scheduler_machine::state::Lease as LeaseStatus;
use tokio::{sync::watch, task::AbortHandle};

/// A lease that is renewed in the background until this value is dropped.
///
/// The masters count the TTL from when they process a renewal, and this process from when it sends
/// the request. [`Lease::is_held`] therefore turns false before the lease expires, even if the
/// process was suspended or partitioned, provided that the clocks run at the same rate. A dropped
/// lease expires after its TTL; [`Lease::revoke`] ends it immediately.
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

    /// Returns the lease id.
    pub fn id(&self) -> u64 {
        self.status.borrow().id()
    }

    /// Returns whether the lease is known to be held.
    pub fn is_held(&self) -> bool {
        self.status.borrow().is_held(self.state.now())
    }

    /// Waits until the lease is no longer known to be held.
    pub async fn lost(&self) {
        let mut status = self.status.clone();
        loop {
            let lease = *status.borrow_and_update();
            if !lease.is_held(self.state.now()) {
                return;
            }
            tokio::select! {
                () = self.state.0.clock.sleep_until(Some(lease.held_until())) => {}
                // If the renewal task has ended, this branch is disabled and the timer above fires.
                Ok(()) = status.changed() => {}
            }
        }
    }

    /// Revokes the lease and deletes the variables attached to it. Revoking a lease that has
    /// already ended is not an error.
    ///
    /// # Errors
    /// See [`State::set`].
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

/// Renews the lease whenever a renewal is due, until the lease is lost.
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
