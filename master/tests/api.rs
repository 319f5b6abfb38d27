//! End-to-end tests of an in-process master through its gRPC and HTTP APIs on loopback.

use bytes::{Buf, BufMut};
use prost::Message;
use std::time::Duration;
use tepui_master::MasterHandle;
use tepui_protocol::{
    link::{
        AgentMessage, MasterMessage, Piece, Register, agent_link_client::AgentLinkClient,
        agent_message, master_message,
    },
    log::command,
};
use tepui_service::http::body::MAX_BODY;
use tepui_service::proto::{
    mesos::v1::{self, scheduler},
    tepui::{
        operator::v1::operator_client::OperatorClient,
        scheduler::v1::scheduler_client::SchedulerClient,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
    time::timeout,
};
use tonic::{
    Code, Request, Status, Streaming,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

/// How long a test waits for any response before it fails.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

struct TestMaster {
    handle: MasterHandle,
    _work_dir: tempfile::TempDir,
}

async fn start_master(flags: &[&str]) -> TestMaster {
    let dir = tempfile::tempdir().unwrap();
    let mut args = vec![
        format!("--work_dir={}", dir.path().display()),
        "--port=0".to_owned(),
        "--allocation_interval=50ms".to_owned(),
    ];
    args.extend(flags.iter().map(|it| (*it).to_owned()));
    let handle = tepui_master::start(&args).await.unwrap();
    let master = TestMaster {
        handle,
        _work_dir: dir,
    };
    // The master responds with 503 until it is the leader.
    timeout(RESPONSE_TIMEOUT, async {
        while !master
            .http("GET", "/state", "")
            .await
            .starts_with("HTTP/1.1 200")
        {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();
    master
}

impl TestMaster {
    async fn channel(&self) -> Channel {
        let address = format!("http://{}", self.handle.address());
        Channel::from_shared(address)
            .unwrap()
            .connect()
            .await
            .unwrap()
    }

    async fn http(&self, method: &str, path: &str, body: &str) -> String {
        let mut socket = tokio::net::TcpStream::connect(self.handle.address())
            .await
            .unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();
        response
    }
}

fn subscribe_call(failover_timeout: f64) -> scheduler::Call {
    scheduler::Call {
        r#type: Some(scheduler::call::Type::Subscribe as i32),
        subscribe: Some(scheduler::call::Subscribe {
            framework_info: v1::FrameworkInfo {
                user: "nobody".into(),
                name: "doors".into(),
                failover_timeout: Some(failover_timeout),
                ..Default::default()
            },
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// A framework subscribed over gRPC.
struct TestFramework {
    calls: mpsc::Sender<scheduler::Call>,
    events: Streaming<scheduler::Event>,
    stream_id: String,
    id: v1::FrameworkId,
}

impl TestFramework {
    async fn connect(master: &TestMaster) -> TestFramework {
        let (calls, outgoing) = mpsc::channel(8);
        calls.send(subscribe_call(60.0)).await.unwrap();
        let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
        let response = SchedulerClient::new(master.channel().await)
            .connect(outgoing)
            .await
            .unwrap();
        let stream_id = response
            .metadata()
            .get("mesos-stream-id")
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned();
        let mut framework = TestFramework {
            calls,
            events: response.into_inner(),
            stream_id,
            id: v1::FrameworkId::default(),
        };
        let subscribed = framework
            .next_event(scheduler::event::Type::Subscribed)
            .await;
        framework.id = subscribed.subscribed.unwrap().framework_id;
        framework
    }

    async fn next_event(&mut self, kind: scheduler::event::Type) -> scheduler::Event {
        timeout(RESPONSE_TIMEOUT, async {
            loop {
                let event = self
                    .events
                    .message()
                    .await
                    .unwrap()
                    .expect("the event stream stays open");
                if event.r#type() == kind {
                    return event;
                }
            }
        })
        .await
        .unwrap()
    }

    fn call(&self, kind: scheduler::call::Type) -> scheduler::Call {
        scheduler::Call {
            framework_id: Some(self.id.clone()),
            r#type: Some(kind as i32),
            ..Default::default()
        }
    }
}

/// A fake agent that holds an agent link.
struct TestAgent {
    outgoing: mpsc::Sender<AgentMessage>,
    incoming: Streaming<MasterMessage>,
}

impl TestAgent {
    async fn attach(master: &TestMaster) -> TestAgent {
        let scalar = |name: &str, value| v1::Resource {
            name: name.into(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        };
        let resources = vec![scalar("cpus", 4.0), scalar("mem", 1024.0)];
        let info = v1::AgentInfo {
            hostname: "127.0.0.9".into(),
            port: Some(5051),
            resources: resources.clone(),
            ..Default::default()
        };
        let register = Register {
            info_payload: info.encode_to_vec().into(),
            address: "127.0.0.9:5051".into(),
            version: "0.1.0".into(),
            boot_id: "boot".into(),
            total: resources,
            ..Default::default()
        };
        let (frames, outgoing) = mpsc::channel(8);
        let first = AgentMessage {
            kind: Some(agent_message::Kind::Register(Box::new(register))),
        };
        frames.send(first).await.unwrap();
        let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
        let incoming = AgentLinkClient::new(master.channel().await)
            .attach(outgoing)
            .await
            .unwrap()
            .into_inner();
        let mut agent = TestAgent {
            outgoing: frames,
            incoming,
        };
        // The master first reports the leader, then invites the agent to register.
        for here in [false, true] {
            let message = agent.next_message().await;
            assert!(
                matches!(&message, master_message::Kind::Leader(it) if it.here == here),
                "{message:?}"
            );
        }
        let first = agent.next_message().await;
        assert!(
            matches!(first, master_message::Kind::Registered(_)),
            "{first:?}"
        );
        agent
    }

    async fn next_message(&mut self) -> master_message::Kind {
        let message = timeout(RESPONSE_TIMEOUT, self.incoming.message()).await;
        message.unwrap().unwrap().unwrap().kind.unwrap()
    }
}

#[tokio::test]
async fn grpc_framework_gets_offers_and_its_calls_are_validated() {
    let master = start_master(&[]).await;
    let agent = TestAgent::attach(&master).await;
    let mut framework = TestFramework::connect(&master).await;
    let offers = framework
        .next_event(scheduler::event::Type::Offers)
        .await
        .offers
        .unwrap()
        .offers;
    assert_eq!(offers[0].hostname, "127.0.0.9");

    let mut client = SchedulerClient::new(master.channel().await);
    let revive = framework.call(scheduler::call::Type::Revive);
    let code = client.call(revive.clone()).await.unwrap_err().code();
    assert_eq!(
        code,
        Code::InvalidArgument,
        "a call without the stream ID is rejected"
    );
    let mut request = Request::new(revive);
    let stream_id = framework.stream_id.parse().unwrap();
    request.metadata_mut().insert("mesos-stream-id", stream_id);
    client.call(request).await.unwrap();

    // A DECLINE sent on the stream with `refuse_seconds` of 0 gets the agent offered again.
    let mut decline = framework.call(scheduler::call::Type::Decline);
    decline.decline = Some(scheduler::call::Decline {
        offer_ids: offers.into_iter().map(|it| it.id).collect(),
        filters: Some(v1::Filters {
            refuse_seconds: Some(0.0),
        }),
    });
    framework.calls.send(decline).await.unwrap();
    framework.next_event(scheduler::event::Type::Offers).await;

    // An invalid call ends the stream with an error status.
    framework
        .calls
        .send(scheduler::Call::default())
        .await
        .unwrap();
    let end = timeout(RESPONSE_TIMEOUT, async {
        loop {
            if let Err(status) = framework.events.message().await {
                return status;
            }
        }
    });
    assert_eq!(end.await.unwrap().code(), Code::InvalidArgument);
    drop(agent.outgoing);
    master.handle.shutdown().await;
}

#[tokio::test]
async fn oversized_agent_frame_is_rejected_with_a_reason() {
    let master = start_master(&[]).await;
    let mut agent = TestAgent::attach(&master).await;
    let piece = Piece {
        content: vec![0; MAX_BODY].into(),
        length: 0,
    };
    let kind = Some(agent_message::Kind::Piece(piece));
    agent.outgoing.send(AgentMessage { kind }).await.unwrap();
    let rejection = loop {
        if let master_message::Kind::Refused(it) = agent.next_message().await {
            break it;
        }
    };
    let expected_suffix = format!("exceeds the limit of {MAX_BODY}");
    assert!(
        rejection.message.ends_with(&expected_suffix),
        "{}",
        rejection.message
    );
    assert!(!rejection.shutdown);
    master.handle.shutdown().await;
}

/// Returns a task that fits the offer.
fn task_for_offer(offer: &v1::Offer) -> v1::TaskInfo {
    v1::TaskInfo {
        name: "task".into(),
        task_id: v1::TaskId {
            value: "task".into(),
        },
        agent_id: offer.agent_id.clone(),
        resources: vec![v1::Resource {
            name: "cpus".into(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value: 1.0 }),
            ..Default::default()
        }],
        command: Some(v1::CommandInfo {
            value: Some("true".into()),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// A codec that sends raw bytes, to imitate a client of a newer version.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = ();
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        buffer.advance(buffer.remaining());
        Ok(Some(()))
    }
}

/// Encodes a length-delimited protobuf field.
fn encode_field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let kind = prost::encoding::WireType::LengthDelimited;
    prost::encoding::encode_key(number, kind, &mut bytes);
    prost::encoding::encode_varint(content.len() as u64, &mut bytes);
    bytes.extend_from_slice(content);
    bytes
}

#[tokio::test]
async fn unknown_protobuf_fields_are_passed_to_the_agent() {
    let master = start_master(&[]).await;
    let mut agent = TestAgent::attach(&master).await;
    let mut framework = TestFramework::connect(&master).await;
    let offers = framework.next_event(scheduler::event::Type::Offers).await;
    let offer = offers.offers.unwrap().offers.remove(0);

    // Builds `Call.accept.operations.launch.task_infos` with an unknown field in the task.
    let unknown_field = encode_field(12_345, b"from the future");
    let task = [
        task_for_offer(&offer).encode_to_vec(),
        unknown_field.clone(),
    ]
    .concat();
    let launch = v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Launch as i32),
        ..Default::default()
    };
    let operation = [
        launch.encode_to_vec(),
        encode_field(2, &encode_field(1, &task)),
    ]
    .concat();
    let accept = [
        encode_field(1, &offer.id.encode_to_vec()),
        encode_field(2, &operation),
    ]
    .concat();
    let call = framework.call(scheduler::call::Type::Accept);
    let call = [call.encode_to_vec(), encode_field(4, &accept)].concat();

    let path = "/tepui.scheduler.v1.Scheduler/Call";
    let send = async |bytes: Vec<u8>| {
        let mut client = tonic::client::Grpc::new(master.channel().await);
        client.ready().await.unwrap();
        let mut request = Request::new(bytes);
        let stream_id = framework.stream_id.parse().unwrap();
        request.metadata_mut().insert("mesos-stream-id", stream_id);
        client
            .unary(
                request,
                http::uri::PathAndQuery::from_static(path),
                RawCodec,
            )
            .await
    };
    // A task without a name is rejected, and the error names the missing field.
    let nameless = encode_field(1, &encode_field(2, &encode_field(1, b"task")));
    let nameless = [launch.encode_to_vec(), encode_field(2, &nameless)].concat();
    let accept_call = framework
        .call(scheduler::call::Type::Accept)
        .encode_to_vec();
    let rejection = [accept_call, encode_field(4, &encode_field(2, &nameless))].concat();
    let rejection = send(rejection).await.unwrap_err();
    assert_eq!(rejection.code(), Code::InvalidArgument);
    assert!(rejection.message().contains("name"), "{rejection:?}");

    send(call).await.unwrap();
    let payload = timeout(RESPONSE_TIMEOUT, async {
        loop {
            let message = agent.incoming.message().await.unwrap().unwrap();
            if let Some(master_message::Kind::Command(command)) = message.kind
                && let Some(command::Kind::RunTask(run)) = command.kind
            {
                return run.task_info_payload;
            }
        }
    });
    let payload = payload.await.unwrap();
    assert!(
        payload
            .windows(unknown_field.len())
            .any(|it| it == unknown_field)
    );
    drop(agent.outgoing);
    master.handle.shutdown().await;
}

#[tokio::test]
async fn operator_calls_and_subscriptions_work_over_grpc() {
    let master = start_master(&[]).await;
    let mut client = OperatorClient::new(master.channel().await);
    let call = |kind: v1::master::call::Type| v1::master::Call {
        r#type: Some(kind as i32),
        ..Default::default()
    };
    let health = client
        .call(call(v1::master::call::Type::GetHealth))
        .await
        .unwrap();
    assert!(health.into_inner().get_health.unwrap().healthy);
    let missing = client
        .call(call(v1::master::call::Type::Teardown))
        .await
        .unwrap_err();
    assert_eq!(missing.code(), Code::InvalidArgument);
    assert!(missing.message().contains("teardown"), "{missing:?}");

    let subscribe = call(v1::master::call::Type::Subscribe);
    let mut events = client.watch(subscribe).await.unwrap().into_inner();
    let mut event_types = Vec::new();
    let framework = TestFramework::connect(&master).await;
    while event_types.len() < 3 {
        let event = timeout(RESPONSE_TIMEOUT, events.message())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        event_types.push(event.r#type());
    }
    use v1::master::event::Type;
    assert_eq!(
        event_types,
        [Type::Subscribed, Type::Heartbeat, Type::FrameworkAdded]
    );
    drop(framework);
    master.handle.shutdown().await;
}

#[tokio::test]
async fn state_machine_panic_does_not_affect_other_clients() {
    let master = start_master(&["--inject_panics"]).await;
    let _agent = TestAgent::attach(&master).await;
    let mut framework = TestFramework::connect(&master).await;
    let offers = framework
        .next_event(scheduler::event::Type::Offers)
        .await
        .offers
        .unwrap()
        .offers;

    let response = master.http("POST", "/tepui/v1/panic", "").await;
    assert!(response.starts_with("HTTP/1.1 202"), "{response}");
    timeout(RESPONSE_TIMEOUT, async {
        while !master
            .http("GET", "/metrics/snapshot", "")
            .await
            .contains("\"master/panics_survived\":1.0")
        {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();

    // The stream, framework ID and offer from before the panic are all still valid.
    let mut accept = framework.call(scheduler::call::Type::Accept);
    let task = task_for_offer(&offers[0]);
    accept.accept = Some(scheduler::call::Accept {
        offer_ids: vec![offers[0].id.clone()],
        operations: vec![v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Launch as i32),
            launch: Some(v1::offer::operation::Launch {
                task_infos: vec![task],
            }),
            ..Default::default()
        }],
        filters: None,
    });
    framework.calls.send(accept).await.unwrap();
    timeout(RESPONSE_TIMEOUT, async {
        while !master
            .http("GET", "/tasks", "")
            .await
            .contains("\"TASK_STAGING\"")
        {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();
    master.handle.shutdown().await;
}

#[tokio::test]
async fn acknowledged_write_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        format!("--work_dir={}", dir.path().display()),
        "--port=0".to_owned(),
    ];
    for round in 0..2 {
        let handle = tepui_master::start(&flags).await.unwrap();
        let master = TestMaster {
            handle,
            _work_dir: tempfile::tempdir().unwrap(),
        };
        let weights = timeout(RESPONSE_TIMEOUT, async {
            loop {
                let response = master.http("GET", "/weights", "").await;
                if response.starts_with("HTTP/1.1 200") {
                    return response;
                }
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap();
        assert_eq!(weights.contains("2.5"), round == 1, "{weights}");
        let put = r#"[{"role": "one", "weight": 2.5}]"#;
        let response = master.http("PUT", "/weights", put).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        master.handle.shutdown().await;
    }
}

#[tokio::test]
async fn readwrite_realm_requires_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let credentials = dir.path().join("credentials");
    std::fs::write(&credentials, "one secret\n").unwrap();
    let flag = format!("--credentials={}", credentials.display());
    let master = start_master(&[&flag, "--authenticate_http_readwrite"]).await;
    let response = master.http("PUT", "/weights", "[]").await;
    assert!(response.starts_with("HTTP/1.1 401"), "{response}");
    assert!(
        response.contains("Basic realm=\"mesos-master-readwrite\""),
        "{response}"
    );
    let mut client = OperatorClient::new(master.channel().await);
    let rejection = client.call(v1::master::Call::default()).await.unwrap_err();
    assert_eq!(rejection.code(), Code::Unauthenticated);
    master.handle.shutdown().await;
}

/// The ACLs apply as they do over HTTP: to operator calls, to visible objects and to framework
/// registration.
#[tokio::test]
async fn acls_are_enforced_over_grpc() {
    use v1::master::{Call, call::Type};
    let none = r#"{"principals": {"type": "NONE"}"#;
    let acls = format!(
        r#"--acls={{
            "view_flags": [{none}, "flags": {{"type": "ANY"}}}}],
            "view_frameworks": [{none}, "users": {{"values": ["nobody"]}}}}],
            "teardown_frameworks": [{none}, "framework_principals": {{"type": "ANY"}}}}],
            "register_frameworks": [{none}, "roles": {{"values": ["closed"]}}}}]}}"#
    );
    let master = start_master(&[&acls]).await;
    let framework = TestFramework::connect(&master).await;
    let mut client = OperatorClient::new(master.channel().await);
    let call = |kind: Type| Call {
        r#type: Some(kind as i32),
        ..Default::default()
    };
    let rejection = client.call(call(Type::GetFlags)).await.unwrap_err();
    assert_eq!(rejection.code(), Code::PermissionDenied);
    assert!(rejection.message().contains("view_flags"), "{rejection}");
    let teardown = Call {
        teardown: Some(v1::master::call::Teardown {
            framework_id: framework.id.clone(),
        }),
        ..call(Type::Teardown)
    };
    let rejection = client.call(teardown).await.unwrap_err();
    assert_eq!(rejection.code(), Code::PermissionDenied);
    let response = client.call(call(Type::GetFrameworks)).await.unwrap();
    let get_frameworks = response.into_inner().get_frameworks.unwrap();
    assert_eq!(get_frameworks.frameworks, []);
    let mut events = client.watch(call(Type::Subscribe)).await.unwrap();
    let first = events.get_mut().message().await.unwrap().unwrap();
    let state = first.subscribed.unwrap().get_state.unwrap();
    assert_eq!(state.get_frameworks.unwrap().frameworks, []);
    let mut closed = subscribe_call(0.0);
    if let Some(it) = &mut closed.subscribe {
        let multi_role = v1::framework_info::capability::Type::MultiRole;
        it.framework_info.roles = vec!["closed".into()];
        it.framework_info.capabilities = vec![v1::framework_info::Capability {
            r#type: Some(multi_role as i32),
        }];
    }
    let (calls, outgoing) = mpsc::channel(1);
    calls.send(closed).await.unwrap();
    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut schedulers = SchedulerClient::new(master.channel().await);
    let mut events = schedulers.connect(outgoing).await.unwrap().into_inner();
    let error = events.message().await.unwrap().unwrap().error.unwrap();
    assert!(
        error.message.contains("not authorized to use its roles"),
        "{}",
        error.message
    );
    master.handle.shutdown().await;
}
