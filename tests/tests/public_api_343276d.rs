//! Uses the public API of `tepui-scheduler-api` and `tepui-operator-api` as of release 343276d.
//!
//! Never edit this file: a compile error here is a compile error in a user's program, so fix the
//! crate. The test is that it compiles; nothing in it runs.
//!
//! Structs that users can build with a literal are written out in full, so that a new field fails.
//! Generated `v1` messages appear only where a signature has them.

#![allow(dead_code, deprecated, clippy::all)]

use bytes::Bytes;
use std::{fmt::Debug, time::Duration};
use tepui_scheduler_api::{
    Acknowledge, Credentials, Driver, Error, Event, Events, Options, Result, Room, Session, Tls,
    Transport, call,
    state::{
        self, Change, Commit, Committed, Elected, Expect, Lease, State, Variable, Watch, Written,
    },
    task, v1,
};

fn assert_send_sync<T: Send + Sync + Debug + 'static>() {}
fn assert_clone<T: Clone + Send + Sync + Debug + 'static>() {}
fn assert_partial_eq<T: Clone + PartialEq + Send + Sync + Debug + 'static>() {}
fn assert_copy<T: Copy + Eq + Send + Sync + Debug + 'static>() {}
fn assert_error<T: std::error::Error + Send + Sync + 'static>() {}
/// Users pass these futures to `tokio::spawn`.
fn assert_send_future(_: impl Future + Send) {}

fn trait_implementations() {
    assert_error::<Error>();
    assert_clone::<Error>();
    assert_partial_eq::<Event>();
    assert_copy::<Acknowledge>();
    assert_copy::<Transport>();
    assert_clone::<Options>();
    assert_clone::<Driver>();
    assert_send_sync::<Session>();
    assert_send_sync::<Events>();
    assert_clone::<state::Options>();
    assert_clone::<State>();
    assert_partial_eq::<Variable>();
    assert_partial_eq::<Written>();
    assert_partial_eq::<Change>();
    assert_copy::<Expect>();
    assert_send_sync::<Lease>();
    assert_send_sync::<Elected>();
    assert_send_sync::<Watch>();
    let _: (Acknowledge, Transport) = Default::default();
}

fn error_variants(error: Error) -> Result<String, std::fmt::Error> {
    Ok(match error {
        Error::InvalidMaster(text) | Error::Refused(text) => text,
        Error::Disconnected(text) | Error::Unknown(text) => text,
        Error::Rejected { status, message } => {
            let _: u16 = status;
            message
        }
        Error::Closed => String::new(),
        other => other.to_string(),
    })
}

fn event_variants(event: Event) {
    match event {
        Event::Subscribed {
            framework_id,
            master,
            again,
        } => {
            let _: (v1::FrameworkId, Option<v1::MasterInfo>, bool) = (framework_id, master, again);
        }
        Event::Offers(it) => drop::<Vec<v1::Offer>>(it),
        Event::InverseOffers(it) => drop::<Vec<v1::InverseOffer>>(it),
        Event::Rescind(it) | Event::RescindInverseOffer(it) => drop::<v1::OfferId>(it),
        Event::Update(it) => drop::<Box<v1::TaskStatus>>(it),
        Event::UpdateOperationStatus(it) => drop::<Box<v1::OperationStatus>>(it),
        Event::Message {
            agent_id,
            executor_id,
            data,
        } => {
            let _: (v1::AgentId, v1::ExecutorId, Bytes) = (agent_id, executor_id, data);
        }
        Event::Failure {
            agent_id,
            executor_id,
            status,
        } => {
            let _: (Option<v1::AgentId>, Option<v1::ExecutorId>, Option<i32>) =
                (agent_id, executor_id, status);
        }
        Event::Disconnected { cause } => drop::<String>(cause),
        _ => {}
    }
}

fn exhaustive_enums(acknowledge: Acknowledge, transport: Transport, expect: Expect) {
    let (Acknowledge::Automatic | Acknowledge::Explicit) = acknowledge;
    let (Transport::Grpc | Transport::Http) = transport;
    let (Expect::Any | Expect::Absent | Expect::Version(0u64..)) = expect;
}

fn call_builders() {
    use v1::scheduler::{Call, call::reconcile::Task};
    let _: fn(v1::FrameworkInfo, Vec<String>) -> Call = call::subscribe;
    let _: fn(v1::FrameworkInfo, Vec<String>) -> Call = call::update_framework;
    let _: fn(Vec<v1::OfferId>, Vec<v1::offer::Operation>, Option<v1::Filters>) -> Call =
        call::accept;
    let _: fn(Vec<v1::TaskInfo>) -> v1::offer::Operation = call::launch;
    let _: fn(Vec<v1::OfferId>, Option<v1::Filters>) -> Call = call::decline;
    let _: [fn(Vec<String>) -> Call; 2] = [call::revive, call::suppress];
    let _: fn(v1::TaskId, Option<v1::AgentId>, Option<v1::KillPolicy>) -> Call = call::kill;
    let _: fn(v1::AgentId, v1::TaskId, Bytes) -> Call = call::acknowledge;
    let _: fn(Vec<Task>) -> Call = call::reconcile;
    let _: fn(v1::AgentId, v1::ExecutorId, Bytes) -> Call = call::message;
    let _: fn() -> Call = call::teardown;
}

fn task_builders(offer: &v1::Offer) -> v1::TaskInfo {
    let _: v1::FrameworkInfo = task::framework("user", String::from("name"));
    let _: [v1::Resource; 2] = [task::scalar("cpus", 1.0), task::ports(31000u64, 31001u64)];
    let _: f64 = task::amount(&offer.resources, "cpus");
    let _: bool = task::is_terminal(v1::TaskState::TaskFinished);
    let _: v1::CommandInfo = task::argv(["echo", "hello"]);
    v1::TaskInfo {
        container: Some(task::docker("image")),
        ..task::task("id", offer, 0.1, 32.0, task::shell("true"))
    }
}

async fn session(offer: v1::Offer, status: v1::TaskStatus) -> Result<()> {
    let mut options = Options::new(["127.0.0.1:5050"], task::framework("", "name"))
        .transport(Transport::Http)
        .acknowledge(Acknowledge::Explicit);
    options.masters = Vec::<String>::new();
    options.framework = v1::FrameworkInfo::default();
    options.suppressed_roles = Vec::<String>::new();
    options.transport = Transport::Grpc;
    options.acknowledge = Acknowledge::Automatic;
    options.reconcile = false;
    let Session { driver, mut events } = Session::start(options)?;
    let _: Option<Result<Event>> = events.next().await;
    let () = driver.call(call::teardown()).await?;
    let () = driver
        .launch(
            &offer,
            vec![task_builders(&offer)],
            Some(v1::Filters::default()),
        )
        .await?;
    let () = driver.decline(offer.id, Some(Duration::ZERO)).await?;
    let () = driver.acknowledge(&status).await?;
    let () = driver.kill(status.task_id).await?;
    let () = driver.reconcile().await?;
    driver.teardown().await
}

async fn state_service() -> Result<()> {
    let mut options = state::Options::new(["127.0.0.1:5050"])
        .credentials("principal", "secret")
        .patience(Duration::ZERO);
    options.masters = Vec::<String>::new();
    options.patience = Duration::ZERO;
    let _: State = State::with(options)?;
    let state = State::new(["127.0.0.1:5050"])?;
    let previous: Option<Variable> = state.get("name").await?;
    for Variable {
        name,
        value,
        version,
        lease,
        ..
    } in state.list("prefix").await?
    {
        let _: (String, Bytes, u64, Option<u64>) = (name, value, version, lease);
    }
    match state
        .set("name", "value", Expect::what_was(&previous))
        .await?
    {
        Written::Done(0u64..) => {}
        Written::Conflict(current) => drop::<Option<Variable>>(current),
    }
    let lease: Lease = state.lease(Duration::ZERO).await?;
    let _: Written = state
        .set_leased("name", vec![0u8], Expect::Absent, &lease)
        .await?;
    let _: Written = state.expunge("name", Expect::Version(1)).await?;
    let _: (u64, bool, ()) = (lease.id(), lease.is_held(), lease.lost().await);
    let () = lease.revoke().await?;
    let leader: Elected = state::elect(&state, "name", "value", Duration::ZERO).await?;
    let _: (u64, bool, ()) = (leader.token(), leader.is_leader(), leader.lost().await);
    let () = leader.resign().await?;
    let mut watch: Watch = state.watch("prefix");
    let _: Change = watch.next().await?;
    Ok(())
}

fn credentials_and_tls() -> (Options, state::Options) {
    assert_clone::<Credentials>();
    assert_partial_eq::<Tls>();
    let tls: Tls = Tls::new("authorities.pem").showing("certificate.pem", "key.pem");
    let _: &std::path::Path = tls.authorities();
    let _: bool = tls.settings(&["h2"]).is_ok();
    let credentials = Credentials {
        principal: String::new(),
        secret: String::new(),
    };
    let session_options = Options {
        masters: Vec::new(),
        framework: v1::FrameworkInfo::default(),
        suppressed_roles: Vec::new(),
        transport: Transport::Grpc,
        acknowledge: Acknowledge::Automatic,
        reconcile: true,
        credentials: Some(credentials.clone()),
        tls: Some(tls.clone()),
    };
    let state_options = state::Options {
        masters: Vec::new(),
        credentials: Some(credentials),
        tls: Some(tls.clone()),
        patience: Duration::ZERO,
    };
    (
        session_options
            .credentials("principal", "secret")
            .tls(tls.clone()),
        state_options.tls(tls),
    )
}

async fn backpressure_and_probes(
    driver: Driver,
    offer: v1::Offer,
    status: v1::TaskStatus,
) -> Result<()> {
    let _: fn() -> Error = Error::of_newer_release;
    let _: fn(&v1::TaskStatus) -> Option<v1::scheduler::Call> = call::acknowledgement;
    let _: fn(v1::AgentId, v1::ExecutorId) -> v1::scheduler::Call = call::shutdown;
    let _: Vec<v1::Resource> = task::take(&offer.resources, "cpus", 1.0);
    let _: Option<(u64, v1::Resource)> = task::take_port(&offer.resources, Some(80), &[81u64]);
    let room: Room<'_> = driver.room().await?;
    let () = room.call(call::teardown());
    let answer = driver.room().await?.ask(call::teardown());
    drop(driver);
    // The crate does not export the types of these fields.
    let mut with_probes = v1::TaskInfo::default();
    with_probes.probes.push(Default::default());
    with_probes.probes[0].name = status.probe_statuses[0].name.clone();
    answer.await
}

async fn commits_and_watches(state: State, lease: Lease) -> Result<()> {
    assert_partial_eq::<Commit>();
    assert_partial_eq::<Committed>();
    let commit = Commit::new()
        .expect("name", Expect::Absent)
        .set("name", "value")
        .set_leased("other", "value", &lease)
        .expunge("third");
    let _: bool = Commit::default().is_empty();
    match state.commit(commit).await? {
        Committed::Done(0u64..) => {}
        Committed::Unmet(found) => drop::<Vec<(String, Option<Variable>)>>(found),
    }
    let _: Option<Elected> = state::succeed(&state, "name", "value", Duration::ZERO, 1u64).await?;
    let Change {
        revision,
        began,
        set,
        expunged,
        ..
    } = state.watch("").next().await?;
    let _: (u64, bool, Vec<Variable>, Vec<String>) = (revision, began, set, expunged);
    Ok(())
}

mod operator {
    use serde_json::Value;
    use std::time::Duration;
    use tepui_operator_api::{
        Api, Error, Response, Result, StatusCode, Tls, is_of_the_past, is_terminal, list, taken,
        text,
    };

    pub fn error_variants(error: Error) -> Result<String, std::fmt::Error> {
        super::assert_error::<Error>();
        let _: bool = error.is_not_admitted();
        Ok(match error {
            Error::InvalidAddress { address, source } => address + &source.to_string(),
            Error::Unreachable { masters, source } => {
                masters + &source.is_some_and(|it| it.is_timeout()).to_string()
            }
            Error::NoLeader(text) | Error::NoAccount(text) | Error::Missing(text) => text,
            Error::NotRegistered(text) | Error::NoAddress(text) | Error::ClearText(text) => text,
            Error::WrongAccount {
                host,
                principal,
                said,
            } => [host, principal, said].concat(),
            Error::Unanswered { path, status, said } => path + StatusCode::as_str(&status) + &said,
            Error::Refused { status, said } => said + StatusCode::as_str(&status),
            Error::NotJson { path, source } => path + &serde_json::Error::line(&source).to_string(),
            Error::Tls(source) => source.to_string(),
            Error::Connection(source) => source.is_connect().to_string(),
            other => other.to_string(),
        })
    }

    pub async fn requests(body: Value) -> Result<()> {
        super::assert_clone::<Api>();
        // Both crates export the same type.
        let tls: Tls = tepui_scheduler_api::Tls::new("authorities.pem");
        let api: Api = Api::new(["127.0.0.1:5050"])?
            .patient(Duration::ZERO)?
            .tls(&tls)?
            .credentials("principal", "secret")
            .first(String::new());
        let query = [("name", "value")];
        let answer: Value = api.master("/slaves", &query).await?;
        let _: bool = is_terminal(text(&answer, "state"));
        let _: Vec<Value> = list(answer, "slaves")?;
        let _: Value = api.members().await?;
        let _: Vec<Value> = api.tasks().await?;
        let agent: String = api.agent_address("id").await?;
        let response: Response = api.agent(&agent, "/state", &query, Duration::ZERO).await?;
        let _: bool = is_of_the_past(&response);
        let _: StatusCode = taken(response).await?.status();
        let _: Response = api
            .read("/state", &query, "application/json", Duration::ZERO)
            .await?;
        let _: Response = api.stream("/tepui/v1/backup").await?;
        let _: String = api.post("/tepui/v1/kill", &body).await?;
        let _: Value = api.request("PUT", "/weights", &query, &body).await?;
        let _: Value = api.call("GET_TASKS", body).await?;
        Ok(())
    }
}

fn futures_are_send(driver: Driver, state: State, lease: Lease) {
    assert_send_future(session(Default::default(), Default::default()));
    assert_send_future(state_service());
    assert_send_future(backpressure_and_probes(
        driver,
        Default::default(),
        Default::default(),
    ));
    assert_send_future(commits_and_watches(state, lease));
    assert_send_future(operator::requests(Default::default()));
}
