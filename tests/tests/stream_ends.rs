//! How subscriptions end: after a change of leader, and over gRPC after a rejected call.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tepui_proto::{
    mesos::v1::{
        master,
        scheduler::{Call, Event, event::Type},
    },
    tepui::{
        operator::v1::operator_client::OperatorClient,
        scheduler::v1::scheduler_client::SchedulerClient,
    },
};
use tepui_tests::{
    cluster::Cluster,
    http::{self, DEFAULT_TIMEOUT, StreamingResponse},
    masters::{MultiMasterCluster, run_master_command},
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{
    Code, Request, Status, Streaming, codec::CompressionEncoding,
    codegen::tokio_stream::wrappers::ReceiverStream, transport::Channel,
};

async fn connect(master: SocketAddr) -> Result<Channel> {
    Ok(Channel::from_shared(format!("http://{master}"))?
        .connect()
        .await?)
}

fn subscribe_call(id: Option<&Value>) -> Value {
    let info = json!({"user": "", "name": "f", "failover_timeout": 600, "id": id});
    json!({"type": "SUBSCRIBE", "framework_id": id, "subscribe": {"framework_info": info}})
}

/// A gRPC subscription that compresses its calls.
struct Subscription {
    calls: mpsc::Sender<Call>,
    events: Streaming<Event>,
}

impl Subscription {
    async fn open(master: SocketAddr, policy: &str, id: Option<&Value>) -> Result<Subscription> {
        let (calls, receiver) = mpsc::channel(8);
        calls
            .send(tepui_proto::json::decode(
                subscribe_call(id).to_string().as_bytes(),
            )?)
            .await?;
        let mut request = Request::new(ReceiverStream::new(receiver));
        request
            .metadata_mut()
            .insert("tepui-rejected-calls", policy.parse()?);
        let client = SchedulerClient::new(connect(master).await?);
        let mut client = client.send_compressed(CompressionEncoding::Gzip);
        let events = client.connect(request).await?.into_inner();
        Ok(Subscription { calls, events })
    }

    async fn send(&self, call: Value) -> Result<()> {
        let call = tepui_proto::json::decode(call.to_string().as_bytes())?;
        Ok(self.calls.send(call).await?)
    }

    async fn expect(&mut self, kind: Type) -> Result<Event> {
        loop {
            let event = timeout(DEFAULT_TIMEOUT, self.events.message()).await??;
            let event = event.context("the stream has ended")?;
            if event.r#type() == kind {
                return Ok(event);
            }
        }
    }

    async fn framework_id(&mut self) -> Result<Value> {
        let subscribed = self.expect(Type::Subscribed).await?.subscribed;
        Ok(json!({"value": subscribed.context("subscribed")?.framework_id.value}))
    }

    async fn expect_end(mut self, code: Code, reason: &str) -> Result<()> {
        let status = match final_status(&mut self.events).await? {
            Some(status) => status,
            None => Status::with_metadata(
                Code::Ok,
                "",
                self.events.trailers().await?.context("trailers")?,
            ),
        };
        let actual = status.metadata().get("tepui-close-reason");
        ensure!(
            status.code() == code && actual.is_some_and(|it| it == reason),
            "{status:?}"
        );
        Ok(())
    }
}

async fn final_status<T>(events: &mut Streaming<T>) -> Result<Option<Status>> {
    loop {
        match timeout(DEFAULT_TIMEOUT, events.message()).await? {
            Ok(Some(_)) => {}
            end => return Ok(end.err()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deposed_leader_ends_every_subscription_with_an_error() -> Result<()> {
    let masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.address(masters.wait_for_leader()?);
    let mut http_streams = Vec::new();
    for (path, call) in [
        ("/api/v1/scheduler", subscribe_call(None)),
        ("/api/v1", json!({"type": "SUBSCRIBE"})),
    ] {
        let headers = [("Content-Type", "application/json")];
        let request = http::request_bytes("POST", path, &headers, call.to_string().as_bytes());
        let mut stream = StreamingResponse::open(leader, &request)?;
        stream.next_record()?.context("the first event")?;
        http_streams.push(stream);
    }
    let mut scheduler = Subscription::open(leader, "close", None).await?;
    scheduler.framework_id().await?;
    let call = master::Call {
        r#type: Some(master::call::Type::Subscribe.into()),
        ..Default::default()
    };
    let mut watch = OperatorClient::new(connect(leader).await?)
        .watch(call)
        .await?
        .into_inner();
    watch.message().await?;

    run_master_command(&masters.addresses(), &["transfer"])?;
    http_streams
        .into_iter()
        .try_for_each(StreamingResponse::expect_broken)?;
    scheduler
        .expect_end(Code::Unavailable, "resubscribe")
        .await?;
    let status = final_status(&mut watch).await?;
    ensure!(status.is_some_and(|it| it.code() == Code::Unavailable));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_calls_are_reported_on_request_and_each_end_has_its_reason() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address;
    let error = Subscription::open(master, "ignore", None).await.err();
    ensure!(error.is_some_and(|it| it.to_string().contains("expected close or report")));

    let mut strict = Subscription::open(master, "close", None).await?;
    let id = strict.framework_id().await?;
    strict
        .send(json!({"type": "KILL", "framework_id": id}))
        .await?;
    strict
        .expect_end(Code::InvalidArgument, "rejected-call")
        .await?;

    let mut lenient = Subscription::open(master, "report", Some(&id)).await?;
    lenient.framework_id().await?;
    // The handler rejects the first, and the state machine the second.
    lenient
        .send(json!({"type": "KILL", "framework_id": id}))
        .await?;
    lenient
        .send(json!({"type": "REVIVE", "framework_id": {"value": "other"}}))
        .await?;
    for expected in [
        "call 2 was rejected: Expecting 'kill'",
        "call 3 was rejected: Framework 'other'",
    ] {
        let error = lenient
            .expect(Type::Unknown)
            .await?
            .error
            .context("error")?;
        ensure!(error.message.starts_with(expected), "{}", error.message);
    }
    let kill = json!({"task_id": {"value": "unknown"}});
    lenient
        .send(json!({"type": "KILL", "framework_id": id, "kill": kill}))
        .await?;
    lenient.expect(Type::Update).await?;

    let mut successor = Subscription::open(master, "report", Some(&id)).await?;
    successor.framework_id().await?;
    lenient.expect_end(Code::Aborted, "failed-over").await?;
    successor
        .send(json!({"type": "TEARDOWN", "framework_id": id}))
        .await?;
    successor.expect_end(Code::Ok, "framework-removed").await?;
    let late = Subscription::open(master, "report", Some(&id)).await?;
    late.expect_end(Code::InvalidArgument, "framework-removed")
        .await
}
