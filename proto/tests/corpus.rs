//! Replays the corpora of the fuzz targets as regression tests.

use tepui_proto::fuzzing::{self, replay};

#[test]
fn json() {
    replay("json", fuzzing::json);
}

#[test]
fn protobuf() {
    replay("protobuf", fuzzing::protobuf);
}

#[test]
fn recordio() {
    replay("recordio", fuzzing::recordio);
}
