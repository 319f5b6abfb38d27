//! Entry point shared by the fuzz target and its corpus test. Not part of the public API.

use crate::{Message, Pid, executor, scheduler};
use bytes::Bytes;

/// Treats the input as a line with the sender's PID, a line with the message name, and the body.
pub fn message(data: &[u8]) {
    let mut parts = data.splitn(3, |it| *it == b'\n');
    let mut next = || parts.next().unwrap_or_default();
    let (from, name, body) = (next(), next(), next());
    if let Ok(pid) = String::from_utf8_lossy(from).parse::<Pid>() {
        assert_eq!(pid.to_string().parse().as_ref(), Ok(&pid));
        let request = scheduler::error("").to_request(&pid, &pid);
        let request = String::from_utf8_lossy(&request);
        let words: Vec<&str> = request.lines().next().unwrap_or("").split(' ').collect();
        assert!(matches!(words[..], ["POST", path, "HTTP/1.1"] if path.matches('/').count() == 2));
    }
    let message = Message {
        name: String::from_utf8_lossy(name).into_owned(),
        body: Bytes::copy_from_slice(body),
    };
    let _ = scheduler::to_request(&message);
    let _ = executor::to_request(&message);
}

#[test]
fn corpus() {
    tepui_service::proto::fuzzing::replay("libprocess", message);
}
