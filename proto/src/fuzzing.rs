//! Entry points shared by the fuzz targets and their corpus tests. Not part of the public API.

use crate::{descriptor::registry, json, recordio, wire};
use bytes::Bytes;
use std::{fs, path::Path};

/// The message types to fuzz: those that clients send and receive, and some with maps, oneofs,
/// defaults and recursion.
pub const MESSAGES: [&str; 12] = [
    "mesos.v1.scheduler.Call",
    "mesos.v1.scheduler.Event",
    "mesos.v1.master.Call",
    "mesos.v1.master.Response",
    "mesos.v1.master.Event",
    "mesos.v1.agent.Call",
    "mesos.v1.agent.Response",
    "mesos.v1.executor.Call",
    "mesos.v1.executor.Event",
    "mesos.v1.Offer",
    "mesos.v1.TaskInfo",
    "mesos.v1.ContainerID",
];

/// Runs `check` on every input in the corpus of a fuzz target, as a regression test.
///
/// # Panics
/// If the check fails or the corpus is missing.
pub fn replay(target: &str, check: impl Fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    let dir = corpus.join(target);
    let mut count = 0;
    for entry in fs::read_dir(&dir).expect("the corpus is committed") {
        let path = entry.expect("readable").path();
        // Print the path so that a panic can be traced to its input.
        println!("{}", path.display());
        check(&fs::read(&path).expect("readable"));
        count += 1;
    }
    assert!(count >= 3, "{target}: {count}");
}

/// Selects a message type by the first byte, and returns it with the remaining bytes.
fn select_message(data: &[u8]) -> Option<(&'static str, &[u8])> {
    let (first, rest) = data.split_first()?;
    let name = MESSAGES[usize::from(*first) % MESSAGES.len()];
    Some((name, rest))
}

/// Decodes JSON. Accepted input must have all required fields and must survive an encode and decode
/// round trip.
pub fn json(data: &[u8]) {
    let Some((name, text)) = select_message(data) else {
        return;
    };
    json_decoders_agree(name, text);
    let Ok(first) = json::decode_wire(name, text) else {
        return;
    };
    wire::check(name, &first).expect("decoded JSON has all required fields");
    let mut written = String::new();
    json::encode_wire(name, &first, &mut written).expect("a decoded message can be encoded");
    let second =
        json::decode_wire(name, written.as_bytes()).expect("an encoded message can be decoded");
    let mut rewritten = String::new();
    json::encode_wire(name, &second, &mut rewritten).expect("a decoded message can be encoded");
    assert_eq!(written, rewritten);
}

/// Checks that if the one-pass JSON decoder accepts `text`, the tree decoder does too, with the same
/// result apart from the order of fields.
pub fn json_decoders_agree(name: &str, text: &[u8]) {
    let message = registry().message(name).expect("a known message type");
    let Some(streamed) = json::stream::read_text(message, text) else {
        return;
    };
    let expected = json::decode_wire(name, text).expect("the tree decoder accepts the text");
    // The JSON form does not show whether a field is unset or has its default, but the length does.
    assert_eq!(streamed.len(), expected.len());
    assert_eq!(
        json::wire_to_value(name, &streamed),
        json::wire_to_value(name, &expected)
    );
}

/// Decodes protobuf. Accepted input must convert to valid JSON.
pub fn protobuf(data: &[u8]) {
    let Some((name, bytes)) = select_message(data) else {
        return;
    };
    let is_valid = wire::check(name, bytes).is_ok();
    let mut written = String::new();
    if json::encode_wire(name, bytes, &mut written).is_ok() {
        let value: serde_json::Value = serde_json::from_str(&written).expect("JSON");
        let tree = json::wire_to_value(name, bytes)
            .expect("value conversion succeeds if text conversion does");
        assert_eq!(value, tree);
        // Unknown enum numbers are encoded but rejected on decoding. Everything else must
        // round-trip.
        if is_valid && let Err(error) = json::decode_wire(name, written.as_bytes()) {
            let text = error.to_string();
            assert!(text.contains("a name of"), "{text}: {written}");
        }
    }
    for number in 1..8 {
        for part in wire::fields(bytes, number) {
            assert!(part.len() < bytes.len());
        }
    }
    let shared = Bytes::copy_from_slice(bytes);
    let _ = wire::path(&shared, &[1, 1]);
    let _ = wire::decode::<crate::mesos::v1::scheduler::Call>(shared);
}

/// Decodes a RecordIO stream with two different chunk sizes. Both must yield the same records, and
/// those must survive an encode and decode round trip.
pub fn recordio(data: &[u8]) {
    let Some((first, stream)) = data.split_first() else {
        return;
    };
    let whole = decode_records(stream, stream.len().max(1));
    let chunked = decode_records(stream, usize::from(*first).max(1));
    assert_eq!(whole, chunked);
    let (records, _) = whole;
    let framed: Vec<u8> = records.iter().flat_map(|it| recordio::encode(it)).collect();
    let (reframed, error) = self::decode_records(&framed, 7);
    assert_eq!((records, None), (reframed, error));
}

fn decode_records(stream: &[u8], chunk_size: usize) -> (Vec<Bytes>, Option<recordio::Error>) {
    let mut decoder = recordio::Decoder::new(1 << 16);
    let mut records = Vec::new();
    for chunk in stream.chunks(chunk_size) {
        decoder.push(chunk);
        loop {
            match decoder.next_record() {
                Ok(Some(record)) => records.push(record),
                Ok(None) => break,
                Err(error) => return (records, Some(error)),
            }
        }
    }
    (records, None)
}
