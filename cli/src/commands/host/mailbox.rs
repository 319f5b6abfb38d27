//! Carries restart requests from `tepui host upgrade` to the masters' hosts while the leader is
//! older than 0.3.0 and cannot forward them.
//!
//! Both sides use private variables of the user `operator`, the identity that root has on a master's
//! host. The variables are leased, so they are deleted when the process that wrote them exits.

use crate::Context;
use anyhow::Result;
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use tepui_scheduler_api::state::{Expect, Lease, State};
use tepui_service::auth::hosts::protocol::{RestartRequest, ServerStatus};

const LEASE_TTL: Duration = Duration::from_secs(10);

pub(super) struct Mailbox {
    state: State,
    lease: Option<Lease>,
    /// The name and the value of the last write under `lease`.
    written: Option<(String, Vec<u8>)>,
}

fn status_variable(host_id: &str) -> String {
    format!("tepui/hosts/{host_id}/servers")
}

fn request_variable(host_id: &str) -> String {
    format!("tepui/hosts/{host_id}/restart")
}

impl Mailbox {
    pub(super) fn new(context: &Context) -> Result<Mailbox> {
        Ok(Mailbox {
            state: State::with(context.state_options())?,
            lease: None,
            written: None,
        })
    }

    /// The host's side: publishes its status, and returns the request that waits for it.
    pub(super) async fn report(
        &mut self,
        host_id: &str,
        status: &ServerStatus,
    ) -> Result<Option<RestartRequest>> {
        self.put(status_variable(host_id), status).await?;
        self.get(request_variable(host_id)).await
    }

    pub(super) async fn request(&mut self, host_id: &str, request: &RestartRequest) -> Result<()> {
        self.put(request_variable(host_id), request).await
    }

    pub(super) async fn status(&self, host_id: &str) -> Result<Option<ServerStatus>> {
        self.get(status_variable(host_id)).await
    }

    async fn get<T: DeserializeOwned>(&self, name: String) -> Result<Option<T>> {
        let variable = self.state.get(name).await?;
        let value = variable.map(|variable| serde_json::from_slice(&variable.value));
        Ok(value.transpose()?)
    }

    async fn put(&mut self, name: String, value: &impl Serialize) -> Result<()> {
        let lease = match self.lease.take().filter(Lease::is_held) {
            Some(lease) => lease,
            None => {
                self.written = None;
                self.state.lease(LEASE_TTL).await?
            }
        };
        let entry = (name, serde_json::to_vec(value)?);
        if self.written.as_ref() != Some(&entry) {
            let (name, value) = entry.clone();
            let write = self.state.set_leased(name, value, Expect::Any, &lease);
            // Without a condition, there is no conflict.
            let _ = write.await?;
        }
        (self.lease, self.written) = (Some(lease), Some(entry));
        Ok(())
    }
}
