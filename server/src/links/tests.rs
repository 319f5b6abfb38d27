//! Both ends of a link, over a real port where HTTP has a part.

use super::*;
use crate::listener::{Listener, Stop};
use axum::{Router, routing::post};
use tepui_proto::tepui::agent::v1::{
    ExecutorMessage, Refused, SchedulerMessage, agent_message, master_message,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, duplex},
    net::TcpListener,
    sync::mpsc,
};

/// Longest message that the master of these tests takes.
const MOST: usize = 4 << 20;

/// Sends back what executors say, to who has the right word; says why when it cannot read on.
async fn echo(request: Request<Body>) -> Response {
    if !request.headers().contains_key("word") {
        let head = [("grpc-status", "16"), ("grpc-message", "who?")];
        return axum::response::IntoResponse::into_response(head);
    }
    let reader = grpc_framing::Reader::new(request.into_body(), MOST);
    grpc_framing::answer(stream::unfold(Some(reader), async |reader| {
        let mut reader = reader?;
        let read = reader.next_with_content(codec::decode::<AgentMessage>);
        let (kind, reader) = match read.await.transpose()? {
            Ok(message) => match message.ok()?.kind? {
                agent_message::Kind::ExecutorMessage(it) => (to_executor(it.data), Some(reader)),
                _ => return None,
            },
            Err(error) => {
                let (message, shutdown) = (error.to_string(), false);
                let refused = master_message::Kind::Refused(Refused { message, shutdown });
                (refused, None)
            }
        };
        let (fence, kind) = (None, Some(kind));
        let mut batch = Vec::new();
        grpc_framing::put(&MasterMessage { fence, kind }, &mut batch);
        Some((batch, reader))
    }))
}

fn of_executor(data: Bytes) -> AgentMessage {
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
    tokio::spawn(listener.serve(router, Stop::new()));
    address
}

async fn linked() -> (
    mpsc::Sender<AgentMessage>,
    BoxStream<'static, Result<MasterMessage, String>>,
) {
    let master = serve(Router::new().route(PATH, post(echo))).await;
    let headers = HeaderMap::from_iter([("word".parse().unwrap(), HeaderValue::from(1))]);
    let link = Link::open(&master, None, headers).await.unwrap();
    let (say, mut said) = mpsc::channel(4);
    let said = stream::poll_fn(move |it| said.poll_recv(it));
    (say, link.converse(said, 2 * MOST))
}

#[tokio::test]
async fn messages_of_any_length_go_both_ways_in_their_order() {
    let (say, heard) = linked().await;
    let lengths = [1, READ - 9, READ, 1, 3 << 20, 2]
        .into_iter()
        .cycle()
        .take(60);
    let all: Vec<Bytes> = (0..)
        .zip(lengths)
        .map(|(at, it)| vec![at; it].into())
        .collect();
    let said = all.clone();
    // More than sockets hold, so that each end has to wait for the other. Its end ends the link.
    tokio::spawn(async move {
        for data in said {
            say.send(of_executor(data)).await.unwrap();
            say.send(AgentMessage::default()).await.unwrap();
        }
    });
    let heard: Vec<_> = heard.map(|it| it.unwrap().kind.unwrap()).collect().await;
    assert!(heard.into_iter().eq(all.into_iter().map(to_executor)));
}

#[tokio::test]
async fn a_last_word_reaches_who_is_still_sending() {
    let (say, mut heard) = linked().await;
    say.send(of_executor(vec![0; 8 * MOST].into()))
        .await
        .unwrap();
    let last = heard.next().await.unwrap().unwrap().kind;
    let Some(master_message::Kind::Refused(refused)) = last else {
        panic!("{last:?}");
    };
    assert!(refused.message.contains("expected at most"), "{refused:?}");
    assert_eq!(heard.next().await, None);
}

#[tokio::test]
async fn a_refusal_comes_with_its_status() {
    let master = serve(Router::new().route(PATH, post(echo))).await;
    match Link::open(&master, None, HeaderMap::new()).await {
        Err(Declined::Refused(head)) => assert_eq!(head["grpc-message"], "who?"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn who_knows_of_no_upgrade_is_told_from_who_is_not_there() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let master = listener.local_addr().unwrap().to_string();
    let answers: [&[u8]; 5] = [
        // An older master, which begins a link of an agent that says nothing.
        b"HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n",
        // Proxies.
        b"HTTP/1.1 200 OK\r\ngrpc-status: 7\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n",
        // The settings with which HTTP/2 begins.
        &[0, 0, 0, 4, 0, 0, 0, 0, 0],
        b"",
    ];
    for answer in answers {
        let other = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u8().await.unwrap();
            socket.write_all(answer).await.unwrap();
            (!answer.is_empty()).then_some(socket)
        };
        let (opened, _open) = tokio::join!(Link::open(&master, None, HeaderMap::new()), other);
        assert!(matches!(opened, Err(Declined::Unknown(_))), "{opened:?}");
    }
    // No port has this number.
    let opened = Link::open("127.0.0.1:0", None, HeaderMap::new()).await;
    assert!(
        matches!(opened, Err(Declined::Unreachable(_))),
        "{opened:?}"
    );
}

#[tokio::test]
async fn who_has_nothing_to_say_says_so_and_who_hears_nothing_hangs_up() {
    let (ours, mut theirs) = duplex(64);
    let socket = Socket::new(ours, Duration::from_millis(1));
    let mut beats = [1; 2 * EMPTY.len()];
    tokio::select! {
        ended = socket.say(stream::pending()) => panic!("{ended:?}"),
        read = theirs.read_exact(&mut beats) => read.unwrap(),
    };
    assert_eq!(beats, [0; _]);
    let silence = pin!(socket.pieces()).next().await.unwrap().unwrap_err();
    assert_eq!(silence.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn short_messages_leave_together_and_long_ones_alone() {
    let said = [1, 1, BATCH, BATCH, 1].map(|it| of_executor(vec![0; it].into()));
    let batches: Vec<Bytes> = batches(stream::iter(said)).collect().await;
    let lengths: Vec<usize> = batches.iter().map(|it| it.len() / BATCH).collect();
    assert_eq!(lengths, [1, 1, 0]);
}

#[tokio::test]
async fn an_agent_hears_why_its_link_broke() {
    let (ours, _theirs) = duplex(64);
    let link = Link(Socket::new(ours, Duration::from_millis(1)));
    let heard: Vec<_> = link.converse(stream::pending(), MOST).collect().await;
    assert_eq!(heard, [Err("no word for 2ms".to_owned())]);
}
