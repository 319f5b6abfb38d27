//! What the fuzz targets and the tests of their corpora do with an input. Not part of the interface.

use crate::{grpc_framing, grpc_limits::Message, chunking::Pieces};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use std::convert::Infallible;
use tepui_proto::tepui::agent::v1::{AgentMessage, agent_message::Kind};

pub use crate::zookeeper::answer as zookeeper;

/// Frames of an agent's link: a message, or pieces of one.
pub fn frames(data: &[u8]) {
    let mut pieces = Pieces::default();
    let mut rest = data;
    while let Ok(message) = <AgentMessage as prost::Message>::decode_length_delimited(&mut rest) {
        if let Some(Kind::Piece(piece)) = &message.kind
            && pieces.add(piece).is_err()
        {
            return;
        }
        if rest.is_empty() {
            return;
        }
    }
}

/// Messages of gRPC, of which the first byte says how large the pieces are in which they come. They end where they end,
/// however they are cut.
pub fn grpc(data: &[u8]) {
    let Some((size, bytes)) = data.split_first() else {
        return;
    };
    let pieces = |size: usize| {
        let mut message = Message::default();
        let ended = bytes.chunks(size).filter(|it| message.take(it)).count();
        (ended, message)
    };
    let (ended, last) = pieces(usize::from(*size) + 1);
    let (each, alone) = pieces(1);
    assert!(ended <= each, "{ended} of {each} messages");
    assert_eq!(last.progress(), alone.progress());
    assert_eq!(read(bytes, usize::from(*size) + 1), read(bytes, 1));
}

/// The messages of a body that comes in pieces of this size, and why there are no more.
fn read(bytes: &[u8], size: usize) -> (Vec<Vec<u8>>, Option<grpc_framing::Error>) {
    let pieces: Vec<_> = bytes.chunks(size).map(Bytes::copy_from_slice).collect();
    let pieces = stream::iter(pieces.into_iter().map(Ok::<_, Infallible>));
    let mut reader = grpc_framing::Reader::new(Body::from_stream(pieces), 1 << 16);
    let mut messages = Vec::new();
    loop {
        let next = reader.next(<[u8]>::to_vec).now_or_never();
        match next.expect("all of it is there") {
            Ok(Some(message)) => messages.push(message),
            end => return (messages, end.err()),
        }
    }
}

#[test]
fn corpora() {
    tepui_proto::fuzzing::replay("zookeeper", zookeeper);
    tepui_proto::fuzzing::replay("frames", frames);
    tepui_proto::fuzzing::replay("grpc", grpc);
}
