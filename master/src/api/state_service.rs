//! `tepui.state.v1.State`: versioned variables, leases and watches of frameworks.
//!
//! Here names and sizes are checked and messages translated; what a request does is decided by
//! the machine (`variables`). `state_http` asks here, too.

use crate::{
    api::{
        context::{App, Forget, MASTERS},
        grpc::{EventStream, admit, closed, not_leading, refuse},
        state_snapshot,
    },
    shell::{
        dispatcher::{WatchEvents, WatchItem},
        input_queue::{Class, Producer},
        machine_thread::ReplicaEvent,
    },
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_master_machine::{
    input::{Condition, ConnectionId, Input, StateInput, StateRequest, Write, WriteMark},
    model::{Principal, log},
    output::{StateAnswer, StateEvent, StateRefusal},
    variables::MAX_PAGE,
};
use tepui_server::{
    access::{self, permit},
    auth::{Realm, acls::Action},
    proto::tepui::state::v1::{self as wire, state_server::State},
};
use tepui_state::{ROW_OVERHEAD, variable_bytes};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Request, Response, Status};

/// Longest name of a variable, bytes.
const MAX_NAME: usize = 512;
/// Largest value of a variable, bytes.
const MAX_VALUE: usize = 1 << 20;
/// Names, values and the overhead of a row for each condition and write of a commit, bytes: one
/// entry of the log holds it, which goes to the other masters as a whole.
const MAX_COMMIT: u64 = 4 << 20;
/// Longest id of a write, bytes.
const MAX_WRITE_ID: usize = 64;
/// Bounds of a lease's time to live, seconds: renewals are requests of their own, and a holder
/// that is gone must not block others for ever.
const TTL: std::ops::RangeInclusive<f64> = 1.0..=86_400.0;

/// What each principal has of its own, so that a busy one delays itself alone. There are as many as
/// credentials.
#[derive(Debug, Default)]
pub(crate) struct Accounts(Mutex<BTreeMap<Option<String>, Arc<Account>>>);

#[derive(Debug)]
struct Account {
    producer: Producer<ReplicaEvent>,
    /// For snapshots that are being read.
    snapshots: Arc<Semaphore>,
}

/// The service.
#[derive(Debug)]
pub(crate) struct States {
    app: Arc<App>,
}

impl States {
    pub(crate) fn new(app: Arc<App>) -> States {
        States { app }
    }

    /// An answer, with all masters for the next failover.
    fn tell<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if let Some(masters) = self
            .app
            .masters()
            .and_then(|it| it.to_str().ok()?.parse().ok())
        {
            response.metadata_mut().insert(MASTERS, masters);
        }
        response
    }

    async fn admit<T>(&self, request: &Request<T>) -> Result<Option<Principal>, Status> {
        let client = admit(&self.app, Realm::Frameworks, request)?;
        not_leading(&self.app, request).await?;
        permit(&*self.app, &client, Action::UseVariables, None)
            .map_err(|forbidden| refuse(access::refuse(&client, "STATE", &forbidden)))?;
        Ok(client.principal)
    }

    fn account(&self, principal: Option<&Principal>) -> Arc<Account> {
        let name = principal.map(|it| it.as_str().to_owned());
        // Whole entries only are in the map.
        let accounts = &self.app.variables.0;
        let mut accounts = accounts.lock().unwrap_or_else(PoisonError::into_inner);
        let account = accounts.entry(name).or_insert_with(|| {
            let connection = self.app.destinations.connection();
            Arc::new(Account {
                producer: self.app.intake.connect(connection, Class::Client),
                snapshots: Arc::new(Semaphore::new(state_snapshot::UNREAD)),
            })
        });
        account.clone()
    }

    /// Hands a request to the machine and waits for its answer.
    async fn ask(
        &self,
        principal: Option<Principal>,
        request: StateRequest,
    ) -> Result<StateAnswer, Status> {
        let (reply, answer) = self.app.destinations.state_request();
        // A client that goes away takes its interest in the answer along.
        let _forget = Forget(&self.app.destinations, reply);
        let account = self.account(principal.as_ref());
        let input = StateInput {
            reply,
            principal,
            request,
        };
        account.producer.send(Input::State(input)).await;
        let answer = answer.await.map_err(|_| {
            Status::unavailable("this master stopped leading before the answer was known")
        })?;
        match answer {
            StateAnswer::Refused { why, message } => Err(match why {
                StateRefusal::NotFound => Status::not_found(message),
                StateRefusal::Exhausted => Status::resource_exhausted(message),
                StateRefusal::Unknown => Status::aborted(message),
            }),
            answer => Ok(answer),
        }
    }

    /// `Get`, of somebody who has been let in, as are the next.
    pub(crate) async fn variable(
        &self,
        principal: Option<Principal>,
        request: wire::GetRequest,
    ) -> Result<wire::GetResponse, Status> {
        let name = name("name", &request.name)?;
        match self.ask(principal, StateRequest::Get { name }).await? {
            StateAnswer::Variable {
                variable: found,
                revision,
            } => Ok(wire::GetResponse {
                variable: found.as_deref().map(variable),
                revision,
            }),
            answer => Err(confused(&answer)),
        }
    }

    /// `List`.
    pub(crate) async fn page(
        &self,
        principal: Option<Principal>,
        request: wire::ListRequest,
    ) -> Result<wire::ListResponse, Status> {
        let after = match request.after.as_str() {
            "" => None,
            after => Some(name("after", after)?),
        };
        let limit = match usize::try_from(request.limit) {
            Ok(limit @ 1..=MAX_PAGE) => limit,
            _ => MAX_PAGE,
        };
        let list = StateRequest::List {
            prefix: prefix(&request.prefix)?,
            after,
            limit,
        };
        match self.ask(principal, list).await? {
            StateAnswer::Variables {
                variables,
                more,
                revision,
            } => Ok(wire::ListResponse {
                variables: variables.iter().map(|it| variable(it)).collect(),
                more,
                revision,
            }),
            answer => Err(confused(&answer)),
        }
    }

    /// `Set`.
    pub(crate) async fn write(
        &self,
        principal: Option<Principal>,
        request: wire::SetRequest,
    ) -> Result<wire::WriteResponse, Status> {
        let name = name("name", &request.name)?;
        let set = StateRequest::Commit {
            conditions: condition(&name, request.expected_version),
            writes: vec![Write::Set {
                name,
                value: value("value", &request.value)?,
                lease_id: request.lease_id,
            }],
            mark: mark(request.mark)?,
        };
        written(self.ask(principal, set).await?)
    }

    /// `Expunge`.
    pub(crate) async fn remove(
        &self,
        principal: Option<Principal>,
        request: wire::ExpungeRequest,
    ) -> Result<wire::WriteResponse, Status> {
        if request.expected_version == Some(0) {
            return Err(Status::invalid_argument(
                "expected_version: 0 stands for no variable; expected that of the variable",
            ));
        }
        let name = name("name", &request.name)?;
        let expunge = StateRequest::Commit {
            conditions: condition(&name, request.expected_version),
            writes: vec![Write::Expunge { name }],
            mark: mark(request.mark)?,
        };
        written(self.ask(principal, expunge).await?)
    }

    /// `Commit`.
    pub(crate) async fn step(
        &self,
        principal: Option<Principal>,
        request: wire::CommitRequest,
    ) -> Result<wire::CommitResponse, Status> {
        use wire::commit_response::Outcome;
        let commit = commit(request)?;
        let (outcome, revision) = match self.ask(principal, commit).await? {
            StateAnswer::Written { revision } => (Outcome::Version(revision), revision),
            StateAnswer::Conflict { found, revision } => {
                let found = found.iter().map(|(name, current)| wire::Found {
                    name: name.to_string(),
                    current: current.as_deref().map(variable),
                });
                let found = found.collect();
                (Outcome::Unmet(wire::Unmet { found }), revision)
            }
            answer => return Err(confused(&answer)),
        };
        Ok(wire::CommitResponse {
            outcome: Some(outcome),
            revision,
        })
    }
}

fn name(field: &str, name: &str) -> Result<Arc<str>, Status> {
    let problem = match name {
        "" => "it is empty".to_owned(),
        _ if name.len() > MAX_NAME => format!("it has {} bytes", name.len()),
        _ if name.chars().any(char::is_control) => "it has control characters".to_owned(),
        _ => return Ok(name.into()),
    };
    Err(Status::invalid_argument(format!(
        "{field}: {problem}; expected 1 to {MAX_NAME} bytes of text without control characters"
    )))
}

/// A prefix of names; empty for all.
fn prefix(text: &str) -> Result<Arc<str>, Status> {
    match text {
        "" => Ok("".into()),
        _ => name("prefix", text),
    }
}

/// A value. Rows live long: a slice would keep the buffer of a whole frame.
fn value(field: &str, value: &Bytes) -> Result<Bytes, Status> {
    match value.len() {
        0..=MAX_VALUE => Ok(Bytes::copy_from_slice(value)),
        length => Err(Status::invalid_argument(format!(
            "{field}: it has {length} bytes; expected at most {MAX_VALUE}"
        ))),
    }
}

/// What a write of one variable expects of it.
fn condition(name: &Arc<str>, version: Option<u64>) -> Vec<Condition> {
    let name = name.clone();
    version
        .map(|version| Condition { name, version })
        .into_iter()
        .collect()
}

fn commit(request: wire::CommitRequest) -> Result<StateRequest, Status> {
    let mut conditions = Vec::with_capacity(request.conditions.len());
    for (index, it) in request.conditions.iter().enumerate() {
        conditions.push(Condition {
            name: name(&format!("conditions[{index}].name"), &it.name)?,
            version: it.version,
        });
    }
    let mut writes = Vec::with_capacity(request.set.len() + request.expunge.len());
    for (index, it) in request.set.iter().enumerate() {
        writes.push(Write::Set {
            name: name(&format!("set[{index}].name"), &it.name)?,
            value: value(&format!("set[{index}].value"), &it.value)?,
            lease_id: it.lease_id,
        });
    }
    for (index, it) in request.expunge.iter().enumerate() {
        let name = name(&format!("expunge[{index}]"), it)?;
        writes.push(Write::Expunge { name });
    }
    let mut names = BTreeSet::new();
    if let Some(twice) = writes.iter().find(|it| !names.insert(it.name().clone())) {
        return Err(Status::invalid_argument(format!(
            "set, expunge: {} is written twice; expected each name once",
            twice.name()
        )));
    }
    let read = conditions.iter().map(|it| variable_bytes(&it.name, &[]));
    let written = writes.iter().map(|it| match it {
        Write::Set { name, value, .. } => variable_bytes(name, value),
        Write::Expunge { name } => variable_bytes(name, &[]),
    });
    let bytes: u64 = read.chain(written).sum();
    if bytes > MAX_COMMIT {
        return Err(Status::invalid_argument(format!(
            "commit: it has {bytes} bytes, {ROW_OVERHEAD} for each condition and write included; \
             expected at most {MAX_COMMIT}"
        )));
    }
    Ok(StateRequest::Commit {
        conditions,
        writes,
        mark: mark(request.mark)?,
    })
}

fn mark(mark: Option<wire::WriteMark>) -> Result<WriteMark, Status> {
    let mark = mark.unwrap_or_default();
    if mark.id.len() > MAX_WRITE_ID {
        return Err(Status::invalid_argument(format!(
            "mark.id: it has {} bytes; expected at most {MAX_WRITE_ID}",
            mark.id.len()
        )));
    }
    if mark.repeated && mark.id.is_empty() {
        return Err(Status::invalid_argument(
            "mark.id: expected the one with which the write was sent before",
        ));
    }
    Ok(WriteMark {
        // As for values.
        id: Bytes::copy_from_slice(&mark.id),
        repeated: mark.repeated,
        seen_revision: mark.seen_revision,
    })
}

fn lease(lease_id: u64) -> Result<u64, Status> {
    match lease_id {
        0 => Err(Status::invalid_argument(
            "lease_id: expected that of GrantLease",
        )),
        lease_id => Ok(lease_id),
    }
}

pub(super) fn variable(row: &log::Variable) -> wire::Variable {
    wire::Variable {
        name: row.name.clone(),
        value: row.value.clone(),
        version: row.version,
        lease_id: row.lease_id,
    }
}

/// The machine answered something else than what this request can get.
fn confused(answer: &StateAnswer) -> Status {
    Status::internal(format!("unexpected answer {answer:?}"))
}

fn written(answer: StateAnswer) -> Result<wire::WriteResponse, Status> {
    use wire::write_response::Outcome;
    let (outcome, revision) = match answer {
        StateAnswer::Written { revision } => (Outcome::Version(revision), revision),
        StateAnswer::Conflict { found, revision } => {
            let current = found
                .first()
                .and_then(|(_, it)| it.as_deref().map(variable));
            (Outcome::Conflict(wire::Conflict { current }), revision)
        }
        answer => return Err(confused(&answer)),
    };
    Ok(wire::WriteResponse {
        outcome: Some(outcome),
        revision,
    })
}

#[tonic::async_trait]
impl State for States {
    type WatchStream = EventStream<wire::WatchEvent>;

    async fn get(
        &self,
        request: Request<wire::GetRequest>,
    ) -> Result<Response<wire::GetResponse>, Status> {
        let principal = self.admit(&request).await?;
        let answer = self.variable(principal, request.into_inner()).await?;
        Ok(self.tell(answer))
    }

    async fn list(
        &self,
        request: Request<wire::ListRequest>,
    ) -> Result<Response<wire::ListResponse>, Status> {
        let principal = self.admit(&request).await?;
        let answer = self.page(principal, request.into_inner()).await?;
        Ok(self.tell(answer))
    }

    async fn set(
        &self,
        request: Request<wire::SetRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let principal = self.admit(&request).await?;
        let answer = self.write(principal, request.into_inner()).await?;
        Ok(self.tell(answer))
    }

    async fn expunge(
        &self,
        request: Request<wire::ExpungeRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let principal = self.admit(&request).await?;
        let answer = self.remove(principal, request.into_inner()).await?;
        Ok(self.tell(answer))
    }

    async fn commit(
        &self,
        request: Request<wire::CommitRequest>,
    ) -> Result<Response<wire::CommitResponse>, Status> {
        let principal = self.admit(&request).await?;
        let answer = self.step(principal, request.into_inner()).await?;
        Ok(self.tell(answer))
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let principal = self.admit(&request).await?;
        let prefix = prefix(&request.get_ref().prefix)?;
        let snapshots = self.account(principal.as_ref()).snapshots.clone();
        let turn = snapshots.acquire_owned().await;
        let turn = turn.map_err(|_| Status::unavailable("this master ends"))?;
        let (connection, events) = self.app.destinations.watch();
        let mut watch = Watch {
            app: self.app.clone(),
            connection,
            producer: self.app.intake.connect(connection, Class::Client),
            events,
            snapshot: None,
        };
        let input = Input::StateWatch {
            connection,
            principal,
            prefix,
        };
        watch.producer.send(input).await;
        watch.begin(turn).await?;
        let events = futures_util::stream::unfold(Some(watch), |watch| async move {
            let mut watch = watch?;
            match watch.next().await {
                Ok(event) => Some((Ok(event), Some(watch))),
                Err(status) => Some((Err(status), None)),
            }
        });
        Ok(self.tell(Box::pin(events)))
    }

    async fn grant_lease(
        &self,
        request: Request<wire::GrantLeaseRequest>,
    ) -> Result<Response<wire::GrantLeaseResponse>, Status> {
        let principal = self.admit(&request).await?;
        let request = request.into_inner();
        if !TTL.contains(&request.ttl_seconds) {
            return Err(Status::invalid_argument(format!(
                "ttl_seconds: it is {}; expected {} to {}",
                request.ttl_seconds,
                TTL.start(),
                TTL.end()
            )));
        }
        let grant = StateRequest::GrantLease {
            ttl: Duration::from_secs_f64(request.ttl_seconds),
            mark: mark(request.mark)?,
        };
        match self.ask(principal, grant).await? {
            StateAnswer::Written { revision } => Ok(self.tell(wire::GrantLeaseResponse {
                lease_id: revision,
                revision,
            })),
            answer => Err(confused(&answer)),
        }
    }

    async fn renew_lease(
        &self,
        request: Request<wire::RenewLeaseRequest>,
    ) -> Result<Response<wire::RenewLeaseResponse>, Status> {
        let principal = self.admit(&request).await?;
        let lease_id = lease(request.get_ref().lease_id)?;
        let renew = StateRequest::RenewLease { lease_id };
        match self.ask(principal, renew).await? {
            StateAnswer::Renewed { ttl, revision } => Ok(self.tell(wire::RenewLeaseResponse {
                ttl_seconds: ttl.as_secs_f64(),
                revision,
            })),
            answer => Err(confused(&answer)),
        }
    }

    async fn revoke_lease(
        &self,
        request: Request<wire::RevokeLeaseRequest>,
    ) -> Result<Response<wire::RevokeLeaseResponse>, Status> {
        let principal = self.admit(&request).await?;
        let request = request.into_inner();
        let revoke = StateRequest::RevokeLease {
            lease_id: lease(request.lease_id)?,
            mark: mark(request.mark)?,
        };
        match self.ask(principal, revoke).await? {
            StateAnswer::Written { revision } | StateAnswer::Renewed { revision, .. } => {
                Ok(self.tell(wire::RevokeLeaseResponse { revision }))
            }
            answer => Err(confused(&answer)),
        }
    }
}

/// An open watch; its end tells the machine.
struct Watch {
    app: Arc<App>,
    connection: ConnectionId,
    producer: Producer<ReplicaEvent>,
    events: WatchEvents,
    /// Until its last part was sent.
    snapshot: Option<mpsc::Receiver<wire::SnapshotPart>>,
}

impl Watch {
    /// Waits for the snapshot, which comes first.
    async fn begin(&mut self, turn: OwnedSemaphorePermit) -> Result<(), Status> {
        let first = self.event().await?;
        let StateEvent::Snapshot {
            variables,
            revision,
        } = first
        else {
            return Err(Status::internal("a watch began without its snapshot"));
        };
        self.snapshot = Some(state_snapshot::read(variables, revision, turn));
        Ok(())
    }

    async fn next(&mut self) -> Result<wire::WatchEvent, Status> {
        use wire::watch_event::Kind;
        let kind = if let Some(parts) = &mut self.snapshot {
            let part = parts.recv().await.ok_or_else(too_slow)?;
            if part.last {
                self.snapshot = None;
            }
            Kind::Snapshot(part)
        } else if let StateEvent::Change {
            set,
            expunged,
            revision,
        } = self.event().await?
        {
            Kind::Change(wire::Change {
                revision,
                set: set.iter().map(|it| variable(it)).collect(),
                expunged: expunged.iter().map(|it| it.to_string()).collect(),
            })
        } else {
            return Err(Status::internal("a watch has one snapshot"));
        };
        Ok(wire::WatchEvent { kind: Some(kind) })
    }

    async fn event(&mut self) -> Result<StateEvent, Status> {
        match self.events.recv().await {
            Ok(WatchItem::Event(event)) => Ok(event),
            Ok(WatchItem::Close(status, reason)) => {
                let ended = || Status::unavailable("the watch ended: watch again");
                Err(closed(status, &reason).unwrap_or_else(ended))
            }
            Err(true) => Err(too_slow()),
            Err(false) => Err(Status::unavailable(
                "this master does not lead any more: watch again",
            )),
        }
    }
}

fn too_slow() -> Status {
    Status::resource_exhausted("events were read too slowly: watch again")
}

impl Drop for Watch {
    fn drop(&mut self) {
        let connection = self.connection;
        self.app.destinations.forget_watch(connection);
        self.producer
            .send_last(Input::StateWatchClosed { connection });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_refused_with_the_field() {
        for bad in ["", "a\nb", &"x".repeat(MAX_NAME + 1)] {
            let status = name("name", bad).unwrap_err();
            assert!(status.message().starts_with("name: "), "{status}");
        }
        assert!(name("name", "jobs/über/1").is_ok());
        assert!(prefix("").is_ok());
    }
}
