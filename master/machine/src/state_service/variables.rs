//! The state service: a per-principal key-value store with compare-and-swap, leases and watches.
//!
//! The API handler has already validated names, value sizes and TTLs. A write is acknowledged once
//! it is durable. Every other response waits for a leadership confirmation that starts after the
//! request was evaluated, so both reads and rejections are linearizable.

use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::{Owner, RECORD_OVERHEAD, master_variables, variable_bytes};

use crate::input::{
    ConnectionId, IdempotencyKey, StateInput, StateRequest, VariableWrite, VersionCondition,
};
use crate::machine::Machine;
use crate::output::{
    Destination, MessageBody, OutboxMessage, ResponseStatus, SendCondition, StateEvent,
    StateRejection, StateResponse,
};
use tepui_model::id::Principal;

/// Maximum number of variables per page of a list.
pub const MAX_PAGE_SIZE: usize = 1000;
/// Approximate maximum size of the names and values in one page of a list.
const MAX_PAGE_BYTES: u64 = 1 << 20;
/// Maximum number of variables attached to one lease, since they are all removed in a single step.
const MAX_VARIABLES_PER_LEASE: usize = 10_000;
/// Limit on the expiry work per step: a variable costs 1 and a lease 10. Any remainder follows
/// immediately in the next step.
const EXPIRY_BUDGET_PER_STEP: usize = MAX_VARIABLES_PER_LEASE;

/// The response to a request that ends without writing anything: a rejection, a conflict, a
/// duplicate or an empty commit.
struct EarlyResponse(StateResponse);

impl From<StateResponse> for EarlyResponse {
    fn from(response: StateResponse) -> EarlyResponse {
        EarlyResponse(response)
    }
}

fn rejection(kind: StateRejection, message: String) -> EarlyResponse {
    EarlyResponse(StateResponse::Rejected { kind, message })
}

/// Returns the owner of a principal's variables; the empty string for unauthenticated clients.
fn owner_of(principal: Option<&Principal>) -> Owner {
    principal.map_or("", Principal::as_str).into()
}

impl Machine {
    pub(crate) fn handle_state_request(&mut self, input: StateInput) {
        let owner = owner_of(input.principal.as_ref());
        let reply = Destination::Reply(input.reply);
        let (response, condition) = match self.execute_state_request(&owner, input.request) {
            Ok(response) => {
                let condition = match response {
                    // Committing the entry already proves leadership.
                    StateResponse::Written { .. } => SendCondition::Committed,
                    _ => SendCondition::LeadershipConfirmed,
                };
                (response, condition)
            }
            Err(EarlyResponse(response)) => (response, SendCondition::LeadershipConfirmed),
        };
        self.output.messages.push(OutboxMessage {
            to: reply,
            message: MessageBody::State(Box::new(response)),
            condition,
        });
    }

    fn execute_state_request(
        &mut self,
        owner: &Owner,
        request: StateRequest,
    ) -> Result<StateResponse, EarlyResponse> {
        let revision = self.state.state_revision(owner);
        match request {
            StateRequest::Get { name } => Ok(StateResponse::Variable {
                variable: self.state.variable(owner, &name).cloned(),
                revision,
            }),
            StateRequest::List {
                prefix,
                after,
                limit,
            } => Ok(self.list_variables(owner, &prefix, after.as_deref(), limit)),
            StateRequest::Commit {
                conditions,
                writes,
                idempotency_key,
            } => {
                let write_revision = self.begin_write(owner, &idempotency_key)?;
                self.check_conditions(owner, &conditions)?;
                if writes.is_empty() {
                    // Nothing is logged, so this needs a leadership confirmation like a read.
                    return Err(StateResponse::Written { revision }.into());
                }
                self.validate_writes(owner, &writes)?;
                self.apply_writes(owner, write_revision, writes, idempotency_key.id);
                Ok(StateResponse::Written {
                    revision: write_revision,
                })
            }
            StateRequest::GrantLease {
                ttl,
                idempotency_key,
            } => {
                let write_revision = self.begin_write(owner, &idempotency_key)?;
                self.check_state_quota(owner, "lease", RECORD_OVERHEAD, 0)?;
                let lease = log::Lease {
                    principal: owner.to_string(),
                    lease_id: write_revision,
                    ttl_ns: u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX),
                };
                self.leases.renew(&lease, self.now);
                self.log_operation(Kind::PutLease(log::PutLease {
                    lease: Some(lease),
                    write_id: idempotency_key.id,
                }));
                Ok(StateResponse::Written {
                    revision: write_revision,
                })
            }
            StateRequest::RenewLease { lease_id } => {
                let lease = self.find_lease(owner, lease_id)?;
                self.leases.renew(&lease, self.now);
                Ok(StateResponse::Renewed {
                    ttl: core::time::Duration::from_nanos(lease.ttl_ns),
                    revision,
                })
            }
            StateRequest::RevokeLease {
                lease_id,
                idempotency_key,
            } => {
                let write_revision = self.begin_write(owner, &idempotency_key)?;
                if self.state.lease(owner, lease_id).is_none() {
                    // Idempotent: the lease is already gone.
                    return Ok(StateResponse::Renewed {
                        ttl: core::time::Duration::ZERO,
                        revision,
                    });
                }
                self.remove_lease(owner, lease_id, idempotency_key.id);
                Ok(StateResponse::Written {
                    revision: write_revision,
                })
            }
        }
    }

    fn list_variables(
        &self,
        owner: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> StateResponse {
        let mut remaining_bytes = MAX_PAGE_BYTES;
        let mut variables = Vec::new();
        let mut has_more = false;
        for record in self.state.variables(owner, prefix, after) {
            let size = variable_bytes(&record.name, &record.value);
            if variables.len() == limit.clamp(1, MAX_PAGE_SIZE)
                || (size > remaining_bytes && !variables.is_empty())
            {
                has_more = true;
                break;
            }
            remaining_bytes = remaining_bytes.saturating_sub(size);
            variables.push(record.clone());
        }
        StateResponse::Variables {
            variables,
            has_more,
            revision: self.state.state_revision(owner),
        }
    }

    /// Returns the revision that a write will get. For a retried write, fails with the outcome of
    /// the first attempt, or with a rejection if that is no longer known.
    fn begin_write(&self, owner: &str, mark: &IdempotencyKey) -> Result<u64, EarlyResponse> {
        if !mark.id.is_empty() {
            if let Some(revision) = self.state.state_write_revision(owner, &mark.id) {
                return Err(StateResponse::Written { revision }.into());
            }
            if mark.is_retry && !self.state.remembers_writes_since(owner, mark.seen_revision) {
                let message = format!(
                    "mark: too many writes have happened since revision {} to tell whether the \
                     first attempt of this write took effect; read the current value to find out",
                    mark.seen_revision
                );
                return Err(rejection(StateRejection::OutcomeUnknown, message));
            }
        }
        Ok(self.state.state_revision(owner) + 1)
    }

    /// Checks the compare-and-swap conditions. A conflict lists the current values of the variables
    /// that do not match.
    fn check_conditions(
        &self,
        owner: &str,
        conditions: &[VersionCondition],
    ) -> Result<(), EarlyResponse> {
        let mut remaining_bytes = MAX_PAGE_BYTES;
        let mut actual = Vec::new();
        for VersionCondition { name, version } in conditions {
            let current = self.state.variable(owner, name);
            if current.map_or(0, |it| it.version) == *version {
                continue;
            }
            let size = variable_bytes(name, current.map_or(&[], |it| &it.value));
            if size > remaining_bytes && !actual.is_empty() {
                break;
            }
            remaining_bytes = remaining_bytes.saturating_sub(size);
            actual.push((name.clone(), current.cloned()));
        }
        if actual.is_empty() {
            return Ok(());
        }
        let revision = self.state.state_revision(owner);
        Err(StateResponse::Conflict { actual, revision }.into())
    }

    /// Checks that the leases named by the writes exist and stay within their variable limit, and
    /// that the writes fit the owner's quota.
    fn validate_writes(
        &self,
        owner: &Owner,
        writes: &[VariableWrite],
    ) -> Result<(), EarlyResponse> {
        let (mut added, mut removed_bytes) = (0, 0);
        let mut added_per_lease = BTreeMap::new();
        for write in writes {
            let old = self.state.variable(owner, write.name());
            if let VariableWrite::Set {
                name,
                value,
                lease_id,
            } = write
            {
                if *lease_id != 0 {
                    self.find_lease(owner, *lease_id)?;
                    let is_new = old.is_none_or(|it| it.lease_id != *lease_id);
                    *added_per_lease.entry(*lease_id).or_insert(0) += usize::from(is_new);
                }
                added += variable_bytes(name, value);
            }
            removed_bytes += old.map_or(0, |it| variable_bytes(&it.name, &it.value));
        }
        for (lease_id, added) in added_per_lease {
            let attached = self.state.variables_of_lease(owner, lease_id);
            if added > 0
                && attached.take(MAX_VARIABLES_PER_LEASE).count() + added > MAX_VARIABLES_PER_LEASE
            {
                let message = format!(
                    "lease_id: lease {lease_id} would have more than {MAX_VARIABLES_PER_LEASE} \
                     variables: grant another lease"
                );
                return Err(rejection(StateRejection::QuotaExceeded, message));
            }
        }
        self.check_state_quota(owner, "value", added, removed_bytes)
    }

    /// Sets or deletes one of the [masters' own variables](master_variables).
    pub(crate) fn write_master_variable(&mut self, name: &str, value: Option<Vec<u8>>) {
        let (owner, name) = (Owner::from(master_variables::OWNER), Arc::from(name));
        let write = match value {
            Some(value) => VariableWrite::Set {
                name,
                value: value.into(),
                lease_id: 0,
            },
            None if self.state.variable(&owner, &name).is_none() => return,
            None => VariableWrite::Expunge { name },
        };
        let revision = self.state.state_revision(&owner) + 1;
        self.apply_writes(&owner, revision, vec![write], bytes::Bytes::new());
    }

    /// Deletes all variables of an owner that no client can act as any more.
    pub(crate) fn remove_variables_of(&mut self, owner: &str) {
        let names = self.state.variables(owner, "", None);
        let names = names.map(|it| Arc::from(it.name.as_str()));
        let writes = Vec::from_iter(names.map(|name| VariableWrite::Expunge { name }));
        if !writes.is_empty() {
            let revision = self.state.state_revision(owner) + 1;
            self.apply_writes(&Owner::from(owner), revision, writes, bytes::Bytes::new());
        }
    }

    /// Logs the writes of one revision and notifies watches. The operations are atomic, because a
    /// step is never split across log entries.
    fn apply_writes(
        &mut self,
        owner: &Owner,
        revision: u64,
        writes: Vec<VariableWrite>,
        mut id: bytes::Bytes,
    ) {
        let (mut set, mut expunged) = (Vec::new(), Vec::new());
        for write in writes {
            // Only the first operation carries the write ID, which is recorded for deduplication.
            let write_id = core::mem::take(&mut id);
            match write {
                VariableWrite::Set {
                    name,
                    value,
                    lease_id,
                } => {
                    let variable = log::Variable {
                        principal: owner.to_string(),
                        name: name.to_string(),
                        value,
                        version: revision,
                        lease_id,
                    };
                    self.log_operation(Kind::PutVariable(Box::new(log::PutVariable {
                        variable: Some(variable),
                        write_id,
                    })));
                    set.extend(self.state.variable(owner, &name).cloned());
                }
                VariableWrite::Expunge { name } => {
                    let existed = self.state.variable(owner, &name).is_some();
                    self.log_operation(Kind::RemoveVariable(log::RemoveVariable {
                        principal: owner.to_string(),
                        name: name.to_string(),
                        revision,
                        write_id,
                    }));
                    if existed {
                        expunged.push(name);
                    }
                }
            }
        }
        self.notify_watches(owner, revision, &set, &expunged);
    }

    fn find_lease(&self, owner: &str, lease_id: u64) -> Result<log::Lease, EarlyResponse> {
        let lease = self.state.lease(owner, lease_id);
        lease.map(|it| log::Lease::clone(it)).ok_or_else(|| {
            let message = format!(
                "lease_id: lease {lease_id} does not exist or has expired: grant a new one"
            );
            rejection(StateRejection::NotFound, message)
        })
    }

    fn check_state_quota(
        &self,
        owner: &str,
        field: &str,
        added_bytes: u64,
        removed_bytes: u64,
    ) -> Result<(), EarlyResponse> {
        let quota = self.config.state_quota.limit_for(owner);
        let used = self.state.state_bytes(owner);
        let projected_bytes = used
            .saturating_sub(removed_bytes)
            .saturating_add(added_bytes);
        // An owner that is over a lowered quota may still make writes that do not increase its
        // usage.
        if projected_bytes <= quota || added_bytes <= removed_bytes {
            return Ok(());
        }
        let message = format!(
            "{field}: this write would bring usage to {projected_bytes} bytes, but the quota of \
             principal '{owner}' is {quota} bytes: expunge variables or raise --state_quota"
        );
        Err(rejection(StateRejection::QuotaExceeded, message))
    }

    // ------------------------------------------------------------ leases

    /// Restarts the full TTL of every lease during recovery.
    pub(crate) fn recover_leases(&mut self) {
        let leases: Vec<_> = self.state.leases().cloned().collect();
        for lease in leases {
            self.leases.renew(&lease, self.now);
        }
    }

    /// Removes the leases that were not renewed in time.
    pub(crate) fn expire_leases(&mut self) {
        let mut cost = 0;
        while cost < EXPIRY_BUDGET_PER_STEP {
            let Some((owner, lease_id)) = self.leases.pop_expired(self.now) else {
                return;
            };
            cost += 10 + self.state.variables_of_lease(&owner, lease_id).count();
            self.remove_lease(&owner, lease_id, bytes::Bytes::new());
        }
    }

    fn remove_lease(&mut self, owner: &Owner, lease_id: u64, write_id: bytes::Bytes) {
        self.leases.remove(owner, lease_id);
        let revision = self.state.state_revision(owner) + 1;
        let names: Vec<_> = self
            .state
            .variables_of_lease(owner, lease_id)
            .cloned()
            .collect();
        self.log_operation(Kind::RemoveLease(log::RemoveLease {
            principal: owner.to_string(),
            lease_id,
            revision,
            write_id,
        }));
        self.notify_watches(owner, revision, &[], &names);
    }

    // ------------------------------------------------------------ watches

    /// Opens a watch: sends a snapshot of all variables under the prefix, then every change.
    pub(crate) fn open_watch(
        &mut self,
        connection: ConnectionId,
        principal: Option<&Principal>,
        prefix: Arc<str>,
    ) {
        let owner = owner_of(principal);
        if let Err(reason) = self.watches.insert(connection, &owner, prefix.clone()) {
            let to = Destination::Watch(connection);
            self.close_connection(to, ResponseStatus::TooManyRequests, reason);
            return;
        }
        let variables = self
            .state
            .variables(&owner, &prefix, None)
            .cloned()
            .collect();
        let snapshot = StateEvent::Snapshot {
            variables,
            revision: self.state.state_revision(&owner),
        };
        self.output.messages.push(OutboxMessage {
            to: Destination::Watch(connection),
            message: MessageBody::StateEvent(snapshot),
            condition: SendCondition::LeadershipConfirmed,
        });
    }

    pub(crate) fn close_watch(&mut self, connection: ConnectionId) {
        self.watches.remove(connection);
    }

    /// Sends each of the owner's watches the changes under its prefix, as a single event.
    fn notify_watches(
        &mut self,
        owner: &Owner,
        revision: u64,
        set: &[Arc<log::Variable>],
        expunged: &[Arc<str>],
    ) {
        for (connection, prefix) in self.watches.for_owner(owner) {
            let set: Vec<_> = set
                .iter()
                .filter(|it| it.name.starts_with(prefix))
                .cloned()
                .collect();
            let expunged: Vec<_> = expunged
                .iter()
                .filter(|it| it.starts_with(prefix))
                .cloned()
                .collect();
            if set.is_empty() && expunged.is_empty() {
                continue;
            }
            self.output.messages.push(OutboxMessage {
                to: Destination::Watch(connection),
                message: MessageBody::StateEvent(StateEvent::Change {
                    set,
                    expunged,
                    revision,
                }),
                condition: SendCondition::Committed,
            });
        }
    }

    /// Asserts that exactly the stored leases have a deadline.
    pub(crate) fn check_lease_invariants(&self) {
        let known = self.state.leases();
        let known = known.map(|it| (Owner::from(it.principal.as_str()), it.lease_id));
        self.leases.check_invariants(known);
    }
}
