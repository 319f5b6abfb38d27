//! Tests for both ends of an agent link, over a real socket where HTTP is involved.

use super::*;
use crate::http::listener::{Listener, ShutdownSignal};
use axum::{Router, routing::post};
use tepui_protocol::link::{
    ExecutorMessage, Refused, SchedulerMessage, agent_message, master_message,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, duplex},
    net::TcpListener,
    sync::mpsc,
};

/// Maximum message size that the test master accepts.
const MAX_MESSAGE_LEN: usize = 4 << 20;

/// Echoes executor messages to clients that send the `word` header. On a framing error, sends the
/// reason and ends the stream.
async fn echo(request: Request<Body>) -> Response {
    if !request.headers().contains_key("word") {
        let headers = [("grpc-status", "16"), ("grpc-message", "who?")];
        return axum::response::IntoResponse::into_response(headers);
    }
    let reader = grpc_framing::MessageReader::new(request.into_body(), MAX_MESSAGE_LEN);
    grpc_framing::streaming_response(stream::unfold(Some(reader), async |reader| {
        let mut reader = reader?;
        let read = reader.next_non_empty(codec::decode::<AgentMessage>);
        let (kind, reader) = match read.await.transpose()? {
            Ok(message) => match message.ok()?.kind? {
                agent_message::Kind::ExecutorMessage(it) => (to_executor(it.data), Some(reader)),
                _ => return None,
            },
            Err(error) => {
                let refused = master_message::Kind::Refused(Refused {
                    message: error.to_string(),
                    ..Default::default()
                });
                (refused, None)
            }
        };
        let (fence, kind) = (None, Some(kind));
        let mut batch = Vec::new();
        grpc_framing::append_message(&MasterMessage { fence, kind }, &mut batch);
        Some((batch, reader))
    }))
}

fn from_executor(data: Bytes) -> AgentMessage {
    let message = ExecutorMessage {
        data,
        ..Default::default()
    };
    let kind = Some(agent_message::Kind::ExecutorMessage(message));
    AgentMessage { kind }
}

fn to_executor(data: Bytes) -> master_message::Kind {
    master_message::Kind::SchedulerMessage(SchedulerMessage {
        data,
        ..Default::default()
    })
}

async fn serve(router: Router) -> String {
    let listener = Listener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let address = listener.address().to_string();
    tokio::spawn(listener.serve(router, ShutdownSignal::new()));
    address
}

async fn open_link() -> (
    mpsc::Sender<AgentMessage>,
    BoxStream<'static, Result<MasterMessage, String>>,
) {
    let master = serve(Router::new().route(ATTACH_PATH, post(echo))).await;
    let headers = HeaderMap::from_iter([("word".parse().unwrap(), HeaderValue::from(1))]);
    let link = UpgradedLink::open(&master, None, headers).await.unwrap();
    let (sender, mut outgoing) = mpsc::channel(4);
    let outgoing = stream::poll_fn(move |it| outgoing.poll_recv(it));
    (
        sender,
        link.exchange_messages(outgoing, 2 * MAX_MESSAGE_LEN),
    )
}

#[tokio::test]
async fn messages_of_any_size_round_trip_in_order() {
    let (sender, incoming) = open_link().await;
    let lengths = [1, READ_BUFFER_SIZE - 9, READ_BUFFER_SIZE, 1, 3 << 20, 2]
        .into_iter()
        .cycle()
        .take(60);
    let payloads: Vec<Bytes> = (0..)
        .zip(lengths)
        .map(|(index, it)| vec![index; it].into())
        .collect();
    let outgoing = payloads.clone();
    // Send more than the socket buffers hold, so that both ends see backpressure. Dropping the
    // sender ends the link.
    tokio::spawn(async move {
        for data in outgoing {
            sender.send(from_executor(data)).await.unwrap();
            sender.send(AgentMessage::default()).await.unwrap();
        }
    });
    let incoming: Vec<_> = incoming.map(|it| it.unwrap().kind.unwrap()).collect().await;
    assert!(
        incoming
            .into_iter()
            .eq(payloads.into_iter().map(to_executor))
    );
}

#[tokio::test]
async fn final_message_reaches_a_peer_that_is_still_sending() {
    let (sender, mut incoming) = open_link().await;
    sender
        .send(from_executor(vec![0; 8 * MAX_MESSAGE_LEN].into()))
        .await
        .unwrap();
    let last = incoming.next().await.unwrap().unwrap().kind;
    let Some(master_message::Kind::Refused(refused)) = last else {
        panic!("{last:?}");
    };
    assert!(refused.message.contains("exceeds the limit"), "{refused:?}");
    assert_eq!(incoming.next().await, None);
}

#[tokio::test]
async fn rejection_carries_grpc_status() {
    let master = serve(Router::new().route(ATTACH_PATH, post(echo))).await;
    match UpgradedLink::open(&master, None, HeaderMap::new()).await {
        Err(LinkOpenError::Rejected(headers)) => assert_eq!(headers["grpc-message"], "who?"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn unsupported_upgrade_is_distinguished_from_unreachable() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let master = listener.local_addr().unwrap().to_string();
    let responses: [&[u8]; 5] = [
        // An older master, which treats the call as a link with an empty request stream.
        b"HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n",
        // Proxies.
        b"HTTP/1.1 200 OK\r\ngrpc-status: 7\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n",
        // The initial SETTINGS frame of an HTTP/2 server.
        &[0, 0, 0, 4, 0, 0, 0, 0, 0],
        b"",
    ];
    for response in responses {
        let peer = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u8().await.unwrap();
            socket.write_all(response).await.unwrap();
            (!response.is_empty()).then_some(socket)
        };
        let (opened, _open) =
            tokio::join!(UpgradedLink::open(&master, None, HeaderMap::new()), peer);
        assert!(
            matches!(opened, Err(LinkOpenError::UpgradeUnsupported(_))),
            "{opened:?}"
        );
    }
    // Nothing can listen on port 0.
    let opened = UpgradedLink::open("127.0.0.1:0", None, HeaderMap::new()).await;
    assert!(
        matches!(opened, Err(LinkOpenError::Unreachable(_))),
        "{opened:?}"
    );
}

#[tokio::test]
async fn idle_link_sends_heartbeats_and_times_out() {
    let (local, mut remote) = duplex(64);
    let socket = LinkSocket::new(local, Duration::from_millis(1));
    let mut heartbeats = [1; 2 * HEARTBEAT.len()];
    tokio::select! {
        ended = socket.write_chunks(stream::pending()) => panic!("{ended:?}"),
        read = remote.read_exact(&mut heartbeats) => read.unwrap(),
    };
    assert_eq!(heartbeats, [0; _]);
    let error = pin!(socket.read_chunks())
        .next()
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn small_messages_are_batched() {
    let outgoing = [1, 1, BATCH_BYTES, BATCH_BYTES, 1].map(|it| from_executor(vec![0; it].into()));
    let batches: Vec<Bytes> = encode_batches(stream::iter(outgoing)).collect().await;
    let lengths: Vec<usize> = batches.iter().map(|it| it.len() / BATCH_BYTES).collect();
    assert_eq!(lengths, [1, 1, 0]);
}

#[tokio::test]
async fn agent_receives_the_reason_for_a_link_failure() {
    let (local, _remote) = duplex(64);
    let link = UpgradedLink(LinkSocket::new(local, Duration::from_millis(1)));
    let incoming: Vec<_> = link
        .exchange_messages(stream::pending(), MAX_MESSAGE_LEN)
        .collect()
        .await;
    assert_eq!(incoming, [Err("no data received for 2ms".to_owned())]);
}
