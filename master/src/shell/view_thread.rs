//! The thread that keeps the view, answers reads and feeds operator subscriptions.
//!
//! Updates and reads share one queue, so that a read which begins after a write was
//! answered sees it. A read gets a snapshot ([`View`] is cheap to clone: rows are shared)
//! and does its work elsewhere; reads that wait together share one.

use crate::{
    shell::{
        operator_events::{Feed, Sink},
        view_queue::{Reader, Writer, queue},
    },
    view::View,
};
use bytes::Bytes;
use std::{sync::Arc, thread::JoinHandle};
use tepui_master_machine::{output::ViewChange, group_commit::Show};
use tepui_state::{ClusterState, decode_entry};
use tokio::sync::oneshot;

/// What the view thread is told.
#[derive(Debug)]
pub(crate) enum ViewMessage {
    /// What a leadership shows.
    Show(Show),
    /// A read.
    Snapshot(oneshot::Sender<Arc<View>>),
    /// An operator subscribes: a snapshot, and every later event.
    Subscribe(Sink),
    /// The leadership ended.
    Lost,
    /// End the thread.
    Stop,
}

impl ViewMessage {
    /// Whether somebody waits for it who does not read already.
    fn is_awaited(&self) -> bool {
        !matches!(
            self,
            ViewMessage::Show(Show::Entry { .. } | Show::Changes(_))
        )
    }
}

/// The handle of the thread. Unbounded: the producers are the machine's thread, which is
/// held back by the log, and requests, which are bounded by the connections.
#[derive(Debug, Clone)]
pub(crate) struct ViewHandle(Arc<Messages>);

/// Its end is that of the thread.
#[derive(Debug)]
struct Messages(Writer<ViewMessage>);

impl Drop for Messages {
    fn drop(&mut self) {
        self.0.push(ViewMessage::Stop, true);
    }
}

impl ViewHandle {
    /// Starts the thread. `subscribers` is how many operators may subscribe at a time.
    ///
    /// # Errors
    /// When the system has no thread to give.
    pub(crate) fn start(subscribers: usize) -> std::io::Result<(ViewHandle, JoinHandle<()>)> {
        let (writer, reader) = queue();
        let thread = std::thread::Builder::new()
            .name("view".into())
            .spawn(move || run(&reader, subscribers))?;
        Ok((ViewHandle(Arc::new(Messages(writer))), thread))
    }

    pub(crate) fn send(&self, message: ViewMessage) {
        let is_awaited = message.is_awaited();
        self.0.0.push(message, is_awaited);
    }

    /// A snapshot that has everything which was committed before this call; `None` when
    /// this master does not lead.
    pub(crate) async fn snapshot(&self) -> Option<Arc<View>> {
        let (reply, snapshot) = oneshot::channel();
        self.send(ViewMessage::Snapshot(reply));
        snapshot.await.ok()
    }
}

/// Bytes of entries that a view may be behind, at most: more than a second has, so that it need not apply them. The
/// log's tail holds the same bytes.
const BEHIND: usize = 32 << 20;

/// The view, and committed entries that nobody has looked at yet. A busy leader shares all of its rows with
/// readers every second, and what is still waiting then need not be applied at all.
#[derive(Default)]
struct Latest {
    view: Option<View>,
    /// Of a machine that was born again. It takes over who is connected with the next change, and
    /// readers do not see it without.
    reborn: Option<View>,
    entries: Vec<Bytes>,
    bytes: usize,
    /// The view as readers have it.
    cached: Option<Arc<View>>,
}

impl Latest {
    /// Everything begins with this state.
    fn begin(&mut self, state: ClusterState) {
        *self = Latest {
            view: Some(View::birth(state)),
            ..Latest::default()
        };
    }

    fn show(&mut self, entry: Option<Bytes>, changes: &[ViewChange], feed: &mut Feed) {
        self.cached = None;
        if let Some(reborn) = self.reborn.take() {
            self.forget_entries();
            self.view = Some(reborn);
        }
        // Who subscribes is told of each entry, with the rows as they are behind it.
        let has_readers = !feed.is_empty();
        self.bytes += entry.as_ref().map_or(0, Bytes::len);
        self.entries.extend(entry.clone());
        if has_readers || self.bytes > BEHIND {
            self.catch_up();
        }
        let Some(view) = &mut self.view else { return };
        for change in changes {
            view.apply_change(change);
        }
        if has_readers {
            // One that cannot be read was told of when it was applied.
            let entry = entry.and_then(|it| decode_entry(&it).ok());
            feed.update(view, &entry.unwrap_or_default().operations, changes);
        }
    }

    /// The rows as they are now, in the place of what is held.
    fn share(&mut self, state: ClusterState) {
        self.forget_entries();
        // An older snapshot would keep the rows that were held until now.
        self.cached = None;
        if let Some(view) = &mut self.view {
            view.share(state);
        }
    }

    fn forget_entries(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    fn catch_up(&mut self) {
        for entry in std::mem::take(&mut self.entries) {
            if let Some(view) = &mut self.view
                && let Err(error) = view.apply_entry(&entry)
            {
                // The replica applies the same entry and stops the process with the same error.
                tracing::error!(%error, "the view cannot apply a committed entry");
            }
        }
        self.bytes = 0;
    }

    /// A copy for readers; nothing while nobody leads.
    fn snapshot(&mut self) -> Option<&Arc<View>> {
        self.catch_up();
        let view = self.view.as_ref()?;
        Some(self.cached.get_or_insert_with(|| Arc::new(view.clone())))
    }
}

fn run(messages: &Reader<ViewMessage>, subscribers: usize) {
    let mut latest = Latest::default();
    let mut feed = Feed::new(subscribers);
    loop {
        let mut reads = Vec::new();
        for message in messages.take(!feed.is_empty()) {
            match message {
                ViewMessage::Show(Show::Birth { state, again: true }) => {
                    latest.reborn = Some(View::birth(*state));
                }
                ViewMessage::Show(Show::Birth { state, .. }) => {
                    latest.begin(*state);
                    // Another term: they subscribe again.
                    feed.clear();
                }
                ViewMessage::Show(Show::Entry { entry, changes, .. }) => {
                    latest.show(Some(entry), &changes, &mut feed);
                }
                ViewMessage::Show(Show::Changes(changes)) => {
                    latest.show(None, &changes, &mut feed);
                }
                ViewMessage::Show(Show::Rows(state)) => latest.share(*state),
                ViewMessage::Snapshot(reply) => reads.push(reply),
                ViewMessage::Subscribe(sink) => {
                    if let Some(snapshot) = latest.snapshot() {
                        feed.subscribe(sink, snapshot);
                    }
                }
                ViewMessage::Lost => {
                    latest = Latest::default();
                    feed.clear();
                }
                ViewMessage::Stop => return,
            }
        }
        if reads.is_empty() {
            continue;
        }
        if let Some(snapshot) = latest.snapshot() {
            for reply in reads {
                // The reader may have gone.
                let _ = reply.send(snapshot.clone());
            }
        }
    }
}
