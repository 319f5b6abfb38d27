//! The trace of a run: a hash of all events and, optionally, readable lines.

use crate::clock::{MILLI, SECOND};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The part of the trace that survives a panic.
#[derive(Debug, Default)]
pub struct TraceLog {
    /// The time of the latest event.
    pub now: Cell<u64>,
    /// The recorded lines.
    pub lines: RefCell<Vec<String>>,
}

/// The trace of one run. Equal seeds must give equal hashes; a difference reveals nondeterminism.
#[derive(Debug)]
pub struct Trace {
    hash: u64,
    events: u64,
    keeps_lines: bool,
    log: Rc<TraceLog>,
}

impl Trace {
    /// Creates an empty trace that records lines only if `keeps_lines` is set.
    pub fn new(keeps_lines: bool, log: Rc<TraceLog>) -> Trace {
        Trace {
            hash: 0xcbf2_9ce4_8422_2325,
            events: 0,
            keeps_lines,
            log,
        }
    }

    /// Returns whether lines are recorded, so that callers can skip formatting them.
    pub fn keeps_lines(&self) -> bool {
        self.keeps_lines
    }

    /// Records a line, if lines are enabled.
    pub fn push_line(&mut self, now: u64, source: &str, text: &str) {
        if self.keeps_lines {
            let (seconds, rest) = (now / SECOND, now % SECOND);
            let (millis, micros) = (rest / MILLI, rest % MILLI / 1000);
            let line = format!("{seconds:4}.{millis:03}{micros:03} {source:>10}  {text}");
            self.log.lines.borrow_mut().push(line);
        }
    }

    /// Records the start of an event.
    pub fn record_event(&mut self, now: u64, kind: u64) {
        self.events += 1;
        self.log.now.set(now);
        self.hash_word(now);
        self.hash_word(kind);
    }

    /// Mixes a number into the hash.
    pub fn hash_word(&mut self, word: u64) {
        self.hash = (self.hash ^ word)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29);
    }

    /// Mixes sent or written bytes into the hash.
    pub fn hash_bytes(&mut self, bytes: &[u8]) {
        self.hash_word(bytes_hash(bytes));
    }

    /// Returns the current hash.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }
}

/// Hashes bytes eight at a time. Not cryptographic, but sufficient to distinguish runs.
pub fn bytes_hash(bytes: &[u8]) -> u64 {
    let mut hash = 0x9ae1_6a3b_2f90_404f ^ bytes.len() as u64;
    let (chunks, remainder) = bytes.as_chunks::<8>();
    for chunk in chunks {
        let word = u64::from_le_bytes(*chunk);
        hash = (hash ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash ^= hash >> 32;
    }
    for byte in remainder {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash ^ (hash >> 29)
}

/// Formats and records a trace line, if lines are enabled.
macro_rules! note {
    ($core:expr, $who:expr, $($text:tt)*) => {
        if $core.trace.keeps_lines() {
            let (who, text) = ($who.to_string(), format!($($text)*));
            let now = $core.now;
            $core.trace.push_line(now, &who, &text);
        }
    };
}
pub(crate) use note;
