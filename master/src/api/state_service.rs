//! `tepui.state.v1.State`: versioned variables, leases and watches for frameworks.
//!
//! This module validates names and sizes and converts messages. The state machine executes the
//! requests (see its `variables` module). `state_http` calls the same handlers.

use crate::{
    api::{
        context::{AppContext, MASTERS_HEADER, PendingRequestGuard},
        grpc::{EventStream, authenticate, require_leader, stream_close_status, to_grpc_status},
        state_snapshot,
    },
    flow_control::input_queue::{ConnectionClass, InputSender},
    shell::{
        dispatcher::{WatchItem, WatchReceiver},
        leadership::LeadershipStatus,
        machine_thread::ReplicaEvent,
    },
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_master_machine::{
    input::{
        ConnectionId, IdempotencyKey, MasterInput, StateInput, StateRequest, VariableWrite,
        VersionCondition,
    },
    model::Principal,
    output::{StateEvent, StateRejection, StateResponse},
    state_service::variables::MAX_PAGE_SIZE,
};
use tepui_protocol::log;
use tepui_service::{
    auth::{Realm, acls::Action},
    proto::tepui::state::v1::{self as wire, state_server::State},
    security::access::{self, authorize},
};
use tepui_state::{RECORD_OVERHEAD, variable_bytes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Request, Response, Status};

const MAX_NAME_BYTES: usize = 512;
const MAX_VALUE_BYTES: usize = 1 << 20;
/// Size limit of a commit: names, values and the record overhead of each condition and write. A
/// commit is a single log entry, which is replicated in one piece.
const MAX_COMMIT_BYTES: u64 = 4 << 20;
/// Size limit of a write's idempotency key.
const MAX_WRITE_ID_BYTES: usize = 64;
/// Allowed lease TTLs. The minimum limits the rate of renewal requests; the maximum keeps a dead
/// holder from blocking other clients forever.
const LEASE_TTL_SECONDS: std::ops::RangeInclusive<f64> = 1.0..=86_400.0;

const KEPT_QUEUES: usize = 256;

/// One input queue per principal, so that a busy principal delays only itself. Tokens come and go,
/// so unused queues are dropped once there are [`KEPT_QUEUES`].
#[derive(Debug, Default)]
pub(crate) struct PrincipalQueues(Mutex<BTreeMap<Option<String>, Arc<PrincipalQueue>>>);

#[derive(Debug)]
struct PrincipalQueue {
    producer: InputSender<ReplicaEvent>,
    /// Limits the number of watch snapshots being streamed at once.
    snapshot_permits: Arc<Semaphore>,
}

impl PrincipalQueue {
    fn is_in_use(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
            || Arc::strong_count(&self.snapshot_permits) > 1
            || !self.producer.is_empty()
    }
}

/// The gRPC state service.
#[derive(Debug)]
pub(crate) struct StateService {
    app: Arc<AppContext>,
}

impl StateService {
    pub(crate) fn new(app: Arc<AppContext>) -> StateService {
        StateService { app }
    }

    /// Wraps `message` in a response whose metadata lists all masters, for the client's next
    /// failover.
    fn response_with_masters<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if let Some(masters) = self
            .app
            .masters_header()
            .and_then(|it| it.to_str().ok()?.parse().ok())
        {
            response.metadata_mut().insert(MASTERS_HEADER, masters);
        }
        response
    }

    async fn check_access<T>(&self, request: &Request<T>) -> Result<Option<Principal>, Status> {
        let client = authenticate(&self.app, Realm::Frameworks, request)?;
        require_leader(&self.app, request).await?;
        authorize(&*self.app, &client, Action::UseVariables, None)
            .map_err(|forbidden| to_grpc_status(access::deny(&client, "STATE", &forbidden)))?;
        Ok(client.principal)
    }

    fn queue_for(&self, principal: Option<&Principal>) -> Arc<PrincipalQueue> {
        let name = principal.map(|it| it.as_str().to_owned());
        let queues = &self.app.state_service_accounts.0;
        let mut queues = queues.lock();
        if queues.len() >= KEPT_QUEUES && !queues.contains_key(&name) {
            queues.retain(|_, it| it.is_in_use());
        }
        let queue = queues.entry(name).or_insert_with(|| {
            let connection = self.app.dispatcher.new_connection_id();
            Arc::new(PrincipalQueue {
                producer: self
                    .app
                    .input_queue
                    .connect(connection, ConnectionClass::Client),
                snapshot_permits: Arc::new(Semaphore::new(
                    state_snapshot::MAX_CONCURRENT_SNAPSHOTS,
                )),
            })
        });
        queue.clone()
    }

    /// Sends a request to the state machine and waits for the response.
    async fn submit(
        &self,
        principal: Option<Principal>,
        request: StateRequest,
    ) -> Result<StateResponse, Status> {
        let (reply, response) = self.app.dispatcher.register_state_request();
        // Unregisters the request if the client disconnects.
        let _forget = PendingRequestGuard(&self.app.dispatcher, reply);
        let queue = self.queue_for(principal.as_ref());
        let input = StateInput {
            reply,
            principal,
            request,
        };
        queue.producer.send(MasterInput::State(input)).await;
        let response = response.await.map_err(|_| {
            Status::unavailable(
                "this master lost leadership; the outcome of the request is unknown",
            )
        })?;
        match response {
            StateResponse::Rejected { kind, message } => Err(match kind {
                StateRejection::NotFound => Status::not_found(message),
                StateRejection::QuotaExceeded => Status::resource_exhausted(message),
                StateRejection::OutcomeUnknown => Status::aborted(message),
            }),
            response => Ok(response),
        }
    }

    /// Handles `Get` for an authorized client.
    pub(crate) async fn handle_get(
        &self,
        principal: Option<Principal>,
        request: wire::GetRequest,
    ) -> Result<wire::GetResponse, Status> {
        let name = validate_name("name", &request.name)?;
        match self.submit(principal, StateRequest::Get { name }).await? {
            StateResponse::Variable { variable, revision } => Ok(wire::GetResponse {
                variable: variable.as_deref().map(to_wire_variable),
                revision,
            }),
            response => Err(unexpected_response(&response)),
        }
    }

    /// Handles `List` for an authorized client.
    pub(crate) async fn handle_list(
        &self,
        principal: Option<Principal>,
        request: wire::ListRequest,
    ) -> Result<wire::ListResponse, Status> {
        let after = match request.after.as_str() {
            "" => None,
            after => Some(validate_name("after", after)?),
        };
        let limit = match usize::try_from(request.limit) {
            Ok(limit @ 1..=MAX_PAGE_SIZE) => limit,
            _ => MAX_PAGE_SIZE,
        };
        let list = StateRequest::List {
            prefix: validate_prefix(&request.prefix)?,
            after,
            limit,
        };
        match self.submit(principal, list).await? {
            StateResponse::Variables {
                variables,
                has_more,
                revision,
            } => Ok(wire::ListResponse {
                variables: variables.iter().map(|it| to_wire_variable(it)).collect(),
                more: has_more,
                revision,
            }),
            response => Err(unexpected_response(&response)),
        }
    }

    /// Handles `Set` for an authorized client.
    pub(crate) async fn handle_set(
        &self,
        principal: Option<Principal>,
        request: wire::SetRequest,
    ) -> Result<wire::WriteResponse, Status> {
        let name = validate_name("name", &request.name)?;
        let set = StateRequest::Commit {
            conditions: version_conditions(&name, request.expected_version),
            writes: vec![VariableWrite::Set {
                name,
                value: validate_value("value", &request.value)?,
                lease_id: request.lease_id,
            }],
            idempotency_key: parse_idempotency_key(request.mark)?,
        };
        to_write_response(self.submit(principal, set).await?)
    }

    /// Handles `Expunge` for an authorized client.
    pub(crate) async fn handle_expunge(
        &self,
        principal: Option<Principal>,
        request: wire::ExpungeRequest,
    ) -> Result<wire::WriteResponse, Status> {
        if request.expected_version == Some(0) {
            return Err(Status::invalid_argument(
                "expected_version: 0 means that the variable does not exist; expected its \
                 current version",
            ));
        }
        let name = validate_name("name", &request.name)?;
        let expunge = StateRequest::Commit {
            conditions: version_conditions(&name, request.expected_version),
            writes: vec![VariableWrite::Expunge { name }],
            idempotency_key: parse_idempotency_key(request.mark)?,
        };
        to_write_response(self.submit(principal, expunge).await?)
    }

    /// Handles `Commit` for an authorized client.
    pub(crate) async fn handle_commit(
        &self,
        principal: Option<Principal>,
        request: wire::CommitRequest,
    ) -> Result<wire::CommitResponse, Status> {
        use wire::commit_response::Outcome;
        let commit = parse_commit(request)?;
        let (outcome, revision) = match self.submit(principal, commit).await? {
            StateResponse::Written { revision } => (Outcome::Version(revision), revision),
            StateResponse::Conflict { actual, revision } => {
                let actual = actual.iter().map(|(name, current)| wire::Found {
                    name: name.to_string(),
                    current: current.as_deref().map(to_wire_variable),
                });
                let actual = actual.collect();
                (Outcome::Unmet(wire::Unmet { found: actual }), revision)
            }
            response => return Err(unexpected_response(&response)),
        };
        Ok(wire::CommitResponse {
            outcome: Some(outcome),
            revision,
        })
    }
}

fn validate_name(field: &str, name: &str) -> Result<Arc<str>, Status> {
    let problem = match name {
        "" => "is empty".to_owned(),
        _ if name.len() > MAX_NAME_BYTES => format!("is {} bytes long", name.len()),
        _ if name.chars().any(char::is_control) => "contains control characters".to_owned(),
        _ => return Ok(name.into()),
    };
    Err(Status::invalid_argument(format!(
        "{field}: {problem}; expected 1 to {MAX_NAME_BYTES} bytes of UTF-8 without control \
         characters"
    )))
}

/// Validates a name prefix. The empty prefix matches all variables.
fn validate_prefix(text: &str) -> Result<Arc<str>, Status> {
    match text {
        "" => Ok("".into()),
        _ => validate_name("prefix", text),
    }
}

/// Checks the size of a value and copies it. Records are long-lived, and a slice would pin the
/// buffer of the whole frame.
fn validate_value(field: &str, value: &Bytes) -> Result<Bytes, Status> {
    match value.len() {
        0..=MAX_VALUE_BYTES => Ok(Bytes::copy_from_slice(value)),
        length => Err(Status::invalid_argument(format!(
            "{field}: is {length} bytes long; expected at most {MAX_VALUE_BYTES}"
        ))),
    }
}

/// Returns the precondition of a single-variable write, if it expects a version.
fn version_conditions(name: &Arc<str>, version: Option<u64>) -> Vec<VersionCondition> {
    let name = name.clone();
    version
        .map(|version| VersionCondition { name, version })
        .into_iter()
        .collect()
}

fn parse_commit(request: wire::CommitRequest) -> Result<StateRequest, Status> {
    let mut conditions = Vec::with_capacity(request.conditions.len());
    for (index, item) in request.conditions.iter().enumerate() {
        conditions.push(VersionCondition {
            name: validate_name(&format!("conditions[{index}].name"), &item.name)?,
            version: item.version,
        });
    }
    let mut writes = Vec::with_capacity(request.set.len() + request.expunge.len());
    for (index, item) in request.set.iter().enumerate() {
        writes.push(VariableWrite::Set {
            name: validate_name(&format!("set[{index}].name"), &item.name)?,
            value: validate_value(&format!("set[{index}].value"), &item.value)?,
            lease_id: item.lease_id,
        });
    }
    for (index, item) in request.expunge.iter().enumerate() {
        let name = validate_name(&format!("expunge[{index}]"), item)?;
        writes.push(VariableWrite::Expunge { name });
    }
    let mut names = BTreeSet::new();
    if let Some(duplicate) = writes.iter().find(|it| !names.insert(it.name().clone())) {
        return Err(Status::invalid_argument(format!(
            "set, expunge: {} is written twice; each name may appear only once",
            duplicate.name()
        )));
    }
    let condition_sizes = conditions.iter().map(|it| variable_bytes(&it.name, &[]));
    let write_sizes = writes.iter().map(|item| match item {
        VariableWrite::Set { name, value, .. } => variable_bytes(name, value),
        VariableWrite::Expunge { name } => variable_bytes(name, &[]),
    });
    let bytes: u64 = condition_sizes.chain(write_sizes).sum();
    if bytes > MAX_COMMIT_BYTES {
        return Err(Status::invalid_argument(format!(
            "commit: is {bytes} bytes, including {RECORD_OVERHEAD} per condition and write; \
             expected at most {MAX_COMMIT_BYTES}"
        )));
    }
    Ok(StateRequest::Commit {
        conditions,
        writes,
        idempotency_key: parse_idempotency_key(request.mark)?,
    })
}

fn parse_idempotency_key(mark: Option<wire::WriteMark>) -> Result<IdempotencyKey, Status> {
    let mark = mark.unwrap_or_default();
    if mark.id.len() > MAX_WRITE_ID_BYTES {
        return Err(Status::invalid_argument(format!(
            "mark.id: is {} bytes long; expected at most {MAX_WRITE_ID_BYTES}",
            mark.id.len()
        )));
    }
    if mark.repeated && mark.id.is_empty() {
        return Err(Status::invalid_argument(
            "mark.id: is empty; a retried write must have the ID of the original write",
        ));
    }
    Ok(IdempotencyKey {
        // Copied so that the key does not pin the frame's buffer.
        id: Bytes::copy_from_slice(&mark.id),
        is_retry: mark.repeated,
        seen_revision: mark.seen_revision,
    })
}

fn validate_lease_id(lease_id: u64) -> Result<u64, Status> {
    match lease_id {
        0 => Err(Status::invalid_argument(
            "lease_id: expected an ID returned by GrantLease",
        )),
        lease_id => Ok(lease_id),
    }
}

pub(super) fn to_wire_variable(record: &log::Variable) -> wire::Variable {
    wire::Variable {
        name: record.name.clone(),
        value: record.value.clone(),
        version: record.version,
        lease_id: record.lease_id,
    }
}

/// Returns the error for a state machine response that does not match the request type.
fn unexpected_response(response: &StateResponse) -> Status {
    Status::internal(format!("unexpected state machine response: {response:?}"))
}

fn to_write_response(response: StateResponse) -> Result<wire::WriteResponse, Status> {
    use wire::write_response::Outcome;
    let (outcome, revision) = match response {
        StateResponse::Written { revision } => (Outcome::Version(revision), revision),
        StateResponse::Conflict { actual, revision } => {
            let current = actual
                .first()
                .and_then(|(_, it)| it.as_deref().map(to_wire_variable));
            (Outcome::Conflict(wire::Conflict { current }), revision)
        }
        response => return Err(unexpected_response(&response)),
    };
    Ok(wire::WriteResponse {
        outcome: Some(outcome),
        revision,
    })
}

#[tonic::async_trait]
impl State for StateService {
    type WatchStream = EventStream<wire::WatchEvent>;

    async fn get(
        &self,
        request: Request<wire::GetRequest>,
    ) -> Result<Response<wire::GetResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let response = self.handle_get(principal, request.into_inner()).await?;
        Ok(self.response_with_masters(response))
    }

    async fn list(
        &self,
        request: Request<wire::ListRequest>,
    ) -> Result<Response<wire::ListResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let response = self.handle_list(principal, request.into_inner()).await?;
        Ok(self.response_with_masters(response))
    }

    async fn set(
        &self,
        request: Request<wire::SetRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let response = self.handle_set(principal, request.into_inner()).await?;
        Ok(self.response_with_masters(response))
    }

    async fn expunge(
        &self,
        request: Request<wire::ExpungeRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let response = self.handle_expunge(principal, request.into_inner()).await?;
        Ok(self.response_with_masters(response))
    }

    async fn commit(
        &self,
        request: Request<wire::CommitRequest>,
    ) -> Result<Response<wire::CommitResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let response = self.handle_commit(principal, request.into_inner()).await?;
        Ok(self.response_with_masters(response))
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let principal = self.check_access(&request).await?;
        let prefix = validate_prefix(&request.get_ref().prefix)?;
        let snapshot_permits = self.queue_for(principal.as_ref()).snapshot_permits.clone();
        let permit = snapshot_permits.acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("this master is shutting down"))?;
        let (connection, events) = self.app.dispatcher.open_watch();
        let mut watch = WatchSession {
            app: self.app.clone(),
            connection,
            producer: self
                .app
                .input_queue
                .connect(connection, ConnectionClass::Client),
            events,
            snapshot: None,
            masters: self.app.leadership.borrow().masters.clone(),
        };
        let watchers = &self.app.state_watchers;
        watchers.insert(connection, principal.clone(), prefix.clone(), &request);
        let input = MasterInput::StateWatch {
            connection,
            principal,
            prefix,
        };
        watch.producer.send(input).await;
        watch.await_snapshot(permit).await?;
        let events = futures_util::stream::unfold(Some(watch), |watch| async move {
            let mut watch = watch?;
            match watch.next().await {
                Ok(event) => Some((Ok(event), Some(watch))),
                Err(status) => Some((Err(status), None)),
            }
        });
        Ok(self.response_with_masters(Box::pin(events)))
    }

    async fn grant_lease(
        &self,
        request: Request<wire::GrantLeaseRequest>,
    ) -> Result<Response<wire::GrantLeaseResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let request = request.into_inner();
        if !LEASE_TTL_SECONDS.contains(&request.ttl_seconds) {
            return Err(Status::invalid_argument(format!(
                "ttl_seconds: {} is out of range; expected {} to {}",
                request.ttl_seconds,
                LEASE_TTL_SECONDS.start(),
                LEASE_TTL_SECONDS.end()
            )));
        }
        let grant = StateRequest::GrantLease {
            ttl: Duration::from_secs_f64(request.ttl_seconds),
            idempotency_key: parse_idempotency_key(request.mark)?,
        };
        match self.submit(principal, grant).await? {
            StateResponse::Written { revision } => {
                Ok(self.response_with_masters(wire::GrantLeaseResponse {
                    lease_id: revision,
                    revision,
                }))
            }
            response => Err(unexpected_response(&response)),
        }
    }

    async fn renew_lease(
        &self,
        request: Request<wire::RenewLeaseRequest>,
    ) -> Result<Response<wire::RenewLeaseResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let lease_id = validate_lease_id(request.get_ref().lease_id)?;
        let renew = StateRequest::RenewLease { lease_id };
        match self.submit(principal, renew).await? {
            StateResponse::Renewed { ttl, revision } => {
                Ok(self.response_with_masters(wire::RenewLeaseResponse {
                    ttl_seconds: ttl.as_secs_f64(),
                    revision,
                }))
            }
            response => Err(unexpected_response(&response)),
        }
    }

    async fn revoke_lease(
        &self,
        request: Request<wire::RevokeLeaseRequest>,
    ) -> Result<Response<wire::RevokeLeaseResponse>, Status> {
        let principal = self.check_access(&request).await?;
        let request = request.into_inner();
        let revoke = StateRequest::RevokeLease {
            lease_id: validate_lease_id(request.lease_id)?,
            idempotency_key: parse_idempotency_key(request.mark)?,
        };
        match self.submit(principal, revoke).await? {
            StateResponse::Written { revision } | StateResponse::Renewed { revision, .. } => {
                Ok(self.response_with_masters(wire::RevokeLeaseResponse { revision }))
            }
            response => Err(unexpected_response(&response)),
        }
    }
}

/// An open watch. Dropping it notifies the state machine.
struct WatchSession {
    app: Arc<AppContext>,
    connection: ConnectionId,
    producer: InputSender<ReplicaEvent>,
    events: WatchReceiver,
    /// Remaining parts of the initial snapshot; `None` once the last part has been sent.
    snapshot: Option<mpsc::Receiver<wire::SnapshotPart>>,
    /// The cluster's masters when the watch began.
    masters: Vec<String>,
}

impl WatchSession {
    /// Waits for the initial snapshot, which is always the first event.
    async fn await_snapshot(&mut self, permit: OwnedSemaphorePermit) -> Result<(), Status> {
        let first = to_event(self.events.recv().await)?;
        let StateEvent::Snapshot {
            variables,
            revision,
        } = first
        else {
            return Err(Status::internal("the watch did not start with a snapshot"));
        };
        self.snapshot = Some(state_snapshot::stream_parts(variables, revision, permit));
        Ok(())
    }

    async fn next(&mut self) -> Result<wire::WatchEvent, Status> {
        use wire::watch_event::Kind;
        let kind = if let Some(parts) = &mut self.snapshot {
            let part = parts.recv().await.ok_or_else(slow_reader_error)?;
            if part.last {
                self.snapshot = None;
            }
            Kind::Snapshot(part)
        } else if let StateEvent::Change {
            set,
            expunged,
            revision,
        } = self.recv_change().await?
        {
            Kind::Change(wire::Change {
                revision,
                set: set.iter().map(|it| to_wire_variable(it)).collect(),
                expunged: expunged.iter().map(|it| it.to_string()).collect(),
            })
        } else {
            return Err(Status::internal("the watch received a second snapshot"));
        };
        Ok(wire::WatchEvent { kind: Some(kind) })
    }

    /// Ends the watch when a master joins. Only a response's metadata names the masters, and a
    /// standby may make no other request before all those that it knows are gone.
    async fn recv_change(&mut self) -> Result<StateEvent, Status> {
        let mut leadership = self.app.leadership.clone();
        let has_new_master =
            |status: &LeadershipStatus| status.masters.iter().any(|it| !self.masters.contains(it));
        tokio::select! {
            item = self.events.recv() => to_event(item),
            true = async { leadership.wait_for(has_new_master).await.is_ok() } => {
                Err(Status::unavailable("a master has joined: restart the watch"))
            }
        }
    }
}

fn to_event(item: Result<WatchItem, bool>) -> Result<StateEvent, Status> {
    match item {
        Ok(WatchItem::Event(event)) => Ok(event),
        Ok(WatchItem::Close(status, reason)) => {
            let ended = || Status::unavailable("the watch was closed: restart the watch");
            Err(stream_close_status(status, &reason).unwrap_or_else(ended))
        }
        Err(true) => Err(slow_reader_error()),
        Err(false) => Err(Status::unavailable(
            "this master lost leadership: restart the watch",
        )),
    }
}

fn slow_reader_error() -> Status {
    Status::resource_exhausted("the client read events too slowly: restart the watch")
}

impl Drop for WatchSession {
    fn drop(&mut self) {
        let connection = self.connection;
        self.app.dispatcher.remove_watch(connection);
        self.app.state_watchers.remove(connection);
        self.producer
            .send_last(MasterInput::StateWatchClosed { connection });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_name_error_names_the_field() {
        for bad in ["", "a\nb", &"x".repeat(MAX_NAME_BYTES + 1)] {
            let status = validate_name("name", bad).unwrap_err();
            assert!(status.message().starts_with("name: "), "{status}");
        }
        assert!(validate_name("name", "jobs/über/1").is_ok());
        assert!(validate_prefix("").is_ok());
    }
}
