//! Replays every input of the fuzz corpora through the fuzz harnesses.

use tepui_model::fuzzing::{self, replay};

#[test]
fn replay_text_corpus() {
    replay("text", fuzzing::text);
}

#[test]
fn replay_calls_corpus() {
    replay("calls", fuzzing::calls);
}
