//! Entry points for the fuzz targets and their corpus tests. Not part of the public API.

use crate::{
    http::grpc_limits::MessageProgress,
    links::{chunking::ChunkAssembler, grpc_framing},
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use std::convert::Infallible;
use tepui_protocol::link::{AgentMessage, agent_message::Kind};

pub use crate::zookeeper::fuzz_response as zookeeper;

/// Fuzzes agent link frames: whole messages, or chunks to reassemble.
pub fn frames(data: &[u8]) {
    let mut reassembler = ChunkAssembler::default();
    let mut rest = data;
    while let Ok(message) = <AgentMessage as prost::Message>::decode_length_delimited(&mut rest) {
        if let Some(Kind::Piece(piece)) = &message.kind
            && reassembler.add(piece).is_err()
        {
            return;
        }
        if rest.is_empty() {
            return;
        }
    }
}

/// Fuzzes gRPC framing. The first byte selects the chunk size; message boundaries must not depend
/// on it.
pub fn grpc(data: &[u8]) {
    let Some((size, bytes)) = data.split_first() else {
        return;
    };
    let feed_in_chunks = |size: usize| {
        let mut message = MessageProgress::default();
        let ended = bytes.chunks(size).filter(|it| message.advance(it)).count();
        (ended, message)
    };
    let (ended, last) = feed_in_chunks(usize::from(*size) + 1);
    let (ended_bytewise, last_bytewise) = feed_in_chunks(1);
    assert!(
        ended <= ended_bytewise,
        "{ended} of {ended_bytewise} messages"
    );
    assert_eq!(last.progress(), last_bytewise.progress());
    assert_eq!(
        read_messages(bytes, usize::from(*size) + 1),
        read_messages(bytes, 1)
    );
}

/// Returns the messages of a body delivered in chunks of `chunk_size`, and the error that ended it,
/// if any.
fn read_messages(
    bytes: &[u8],
    chunk_size: usize,
) -> (Vec<Vec<u8>>, Option<grpc_framing::FramingError>) {
    let chunks: Vec<_> = bytes
        .chunks(chunk_size)
        .map(Bytes::copy_from_slice)
        .collect();
    let chunks = stream::iter(chunks.into_iter().map(Ok::<_, Infallible>));
    let mut reader = grpc_framing::MessageReader::new(Body::from_stream(chunks), 1 << 16);
    let mut messages = Vec::new();
    loop {
        let next = reader.next(<[u8]>::to_vec).now_or_never();
        match next.expect("an in-memory body is always ready") {
            Ok(Some(message)) => messages.push(message),
            end => return (messages, end.err()),
        }
    }
}

#[test]
fn replays_corpora() {
    tepui_proto::fuzzing::replay("zookeeper", zookeeper);
    tepui_proto::fuzzing::replay("frames", frames);
    tepui_proto::fuzzing::replay("grpc", grpc);
}
