//! What the fuzz targets and the test of their corpora do with an input. Not part of the
//! interface.

use crate::{json, recordio, wire};
use bytes::Bytes;
use std::{fs, path::Path};

/// What clients send and read, and some with maps, oneofs, defaults and recursion.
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

/// Puts every input of a target's corpus through its check: what found a fault once is not forgotten.
///
/// # Panics
/// The check fails, or there is no corpus.
pub fn replay(target: &str, check: impl Fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    let dir = corpus.join(target);
    let mut count = 0;
    for entry in fs::read_dir(&dir).expect("the corpus is committed") {
        let path = entry.expect("readable").path();
        // A panic in the check should say which input it was.
        println!("{}", path.display());
        check(&fs::read(&path).expect("readable"));
        count += 1;
    }
    assert!(count >= 3, "{target}: {count}");
}

/// The first byte chooses the message.
fn select_message(data: &[u8]) -> Option<(&'static str, &[u8])> {
    let (first, rest) = data.split_first()?;
    let name = MESSAGES[usize::from(*first) % MESSAGES.len()];
    Some((name, rest))
}

/// Reads JSON; what is accepted has to be whole, to be writable, and to read back as what
/// was written.
pub fn json(data: &[u8]) {
    let Some((name, text)) = select_message(data) else {
        return;
    };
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

/// Reads protobuf; what is accepted can be written as JSON that parses.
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
        // Numbers without a name are written but not read; everything else reads back.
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

/// Reads RecordIO twice, in pieces of another size: the records are the same, and framing
/// them again gives what was consumed.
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
