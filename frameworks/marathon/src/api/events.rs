//! `/v2/events`: what happens, for as long as the client stays.

use super::{App, now};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, StatusCode, header};
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tepui_driver::{NoteId, Notes};
use tepui_marathon_machine::{
    Note,
    api::events::{self, Filter},
};
use tepui_server::common_endpoints::disk;
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::timeout,
};

/// A sign of life after so long without an event.
const SILENCE: Duration = Duration::from_secs(10);
/// Comings and goings that a stream may have to catch up with.
const GUESTS: usize = 64;

/// Tells everybody who follows the events of others who do.
pub(crate) struct Streams(broadcast::Sender<(&'static str, Bytes)>);

impl Streams {
    pub(crate) fn new() -> Streams {
        Streams(broadcast::channel(GUESTS).0)
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.receiver_count()
    }

    fn tell(&self, name: &'static str, frame: Vec<u8>) {
        // Nobody may be there.
        let _ = self.0.send((name, frame.into()));
    }
}

/// One who follows; others hear when it goes.
struct Guest {
    app: Arc<App>,
    address: String,
    filter: Filter,
    notes: Notes<Note>,
    others: broadcast::Receiver<(&'static str, Bytes)>,
}

impl Drop for Guest {
    fn drop(&mut self) {
        let frame = events::detached(&self.address, now());
        self.app.streams.tell(events::DETACHED, frame);
    }
}

/// The answer to who wants to follow.
pub(super) fn answer(app: &Arc<App>, address: String, filter: Filter) -> Response {
    let after = filter.after.as_deref().and_then(|it| it.parse().ok());
    let Some(notes) = app.handle().notes(after) else {
        let reason = "this process does not lead any more: come again";
        return super::refusal(StatusCode::SERVICE_UNAVAILABLE, reason);
    };
    let attached = events::attached(&address, now());
    app.streams.tell(events::ATTACHED, attached.clone());
    // It hears of itself first.
    let first = filter.takes(events::ATTACHED);
    let first = first.then(|| Bytes::from(attached));
    let guest = Guest {
        app: app.clone(),
        address,
        filter,
        notes,
        others: app.streams.0.subscribe(),
    };
    let frames = stream::iter(first)
        .chain(follow(guest))
        .map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::from_stream(frames));
    let kind = HeaderValue::from_static("text/event-stream;charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// What it wants to hear, until the leadership ends or it was too slow.
fn follow(guest: Guest) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(guest, |mut guest| async move {
        let frame = match timeout(SILENCE, guest.next()).await {
            Ok(Heard::Frame(frame)) => frame,
            // It shows all groups.
            Ok(Heard::Note(id, note)) if guest.filter.is_heavy => {
                let view = guest.app.view();
                disk(move || events::frame(&id, &note, Some(&view.state)).into()).await
            }
            Ok(Heard::Note(id, note)) => events::frame(&id, &note, None).into(),
            Ok(Heard::End) => return None,
            Err(_) => Bytes::from_static(events::ALIVE),
        };
        let bytes = frame.len() as u64;
        guest.app.tally.streamed.fetch_add(bytes, Ordering::Relaxed);
        Some((frame, guest))
    })
}

/// What there is for one who follows.
enum Heard {
    /// Something that is written already.
    Frame(Bytes),
    Note(NoteId, Arc<Note>),
    End,
}

impl Guest {
    /// Cancel safe: nothing is taken that is not returned.
    async fn next(&mut self) -> Heard {
        loop {
            let (id, note) = tokio::select! {
                note = self.notes.next() => match note {
                    Some(note) => note,
                    None => return Heard::End,
                },
                other = self.others.recv() => match other {
                    Ok((name, frame)) if self.filter.takes(name) => return Heard::Frame(frame),
                    Ok(_) | Err(RecvError::Lagged(_)) => continue,
                    Err(RecvError::Closed) => return Heard::End,
                },
                () = self.app.stop.stopped() => return Heard::End,
            };
            if self.filter.takes(events::name(&note.event)) {
                return Heard::Note(id, note);
            }
        }
    }
}
