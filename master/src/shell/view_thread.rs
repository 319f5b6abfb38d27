//! The thread that keeps the view, answers reads and feeds operator subscriptions.
//!
//! Updates and reads share one queue, so that a read which begins after a write was
//! answered sees it. A read gets a snapshot ([`View`] is cheap to clone: rows are shared)
//! and does its work elsewhere; reads that wait together share one.

use crate::{
    shell::{
        operator_events::{OperatorEventFeed, SubscriberSender},
        view_queue::{ViewQueueReceiver, ViewQueueSender, queue},
    },
    view::View,
};
use bytes::Bytes;
use std::{sync::Arc, thread::JoinHandle};
use tepui_master_machine::{group_commit::ViewUpdate, output::ViewChange};
use tepui_state::{ClusterState, decode_entry};
use tokio::sync::oneshot;

/// What the view thread is told.
#[derive(Debug)]
pub(crate) enum ViewMessage {
    /// What a leadership shows.
    Update(ViewUpdate),
    /// A read.
    Snapshot(oneshot::Sender<Arc<View>>),
    /// An operator subscribes: a snapshot, and every later event.
    Subscribe(SubscriberSender),
    /// The leadership ended.
    LeadershipLost,
    /// End the thread.
    Stop,
}

impl ViewMessage {
    /// Whether somebody waits for it who does not read already.
    fn is_urgent(&self) -> bool {
        !matches!(
            self,
            ViewMessage::Update(ViewUpdate::Entry { .. } | ViewUpdate::Changes(_))
        )
    }
}

/// The handle of the thread. Unbounded: the producers are the machine's thread, which is
/// held back by the log, and requests, which are bounded by the connections.
#[derive(Debug, Clone)]
pub(crate) struct ViewHandle(Arc<ViewSender>);

/// Its end is that of the thread.
#[derive(Debug)]
struct ViewSender(ViewQueueSender<ViewMessage>);

impl Drop for ViewSender {
    fn drop(&mut self) {
        self.0.push(ViewMessage::Stop, true);
    }
}

impl ViewHandle {
    /// Starts the thread. `subscribers` is how many operators may subscribe at a time.
    ///
    /// # Errors
    /// When the system has no thread to give.
    pub(crate) fn start(max_subscribers: usize) -> std::io::Result<(ViewHandle, JoinHandle<()>)> {
        let (sender, receiver) = queue();
        let thread = std::thread::Builder::new()
            .name("view".into())
            .spawn(move || run(&receiver, max_subscribers))?;
        Ok((ViewHandle(Arc::new(ViewSender(sender))), thread))
    }

    pub(crate) fn send(&self, message: ViewMessage) {
        let is_urgent = message.is_urgent();
        self.0.0.push(message, is_urgent);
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
const MAX_UNAPPLIED_BYTES: usize = 32 << 20;

/// The view, and committed entries that nobody has looked at yet. A busy leader shares all of its rows with
/// readers every second, and what is still waiting then need not be applied at all.
#[derive(Default)]
struct LazyView {
    view: Option<View>,
    /// Of a machine that was born again. It takes over who is connected with the next change, and
    /// readers do not see it without.
    recovered_view: Option<View>,
    unapplied_entries: Vec<Bytes>,
    unapplied_bytes: usize,
    /// The view as readers have it.
    cached_snapshot: Option<Arc<View>>,
}

impl LazyView {
    /// Everything begins with this state.
    fn reset(&mut self, state: ClusterState) {
        *self = LazyView {
            view: Some(View::new(state)),
            ..LazyView::default()
        };
    }

    fn apply_update(
        &mut self,
        entry: Option<Bytes>,
        changes: &[ViewChange],
        feed: &mut OperatorEventFeed,
    ) {
        self.cached_snapshot = None;
        if let Some(recovered_view) = self.recovered_view.take() {
            self.clear_unapplied_entries();
            self.view = Some(recovered_view);
        }
        // Who subscribes is told of each entry, with the rows as they are behind it.
        let has_subscribers = !feed.is_empty();
        self.unapplied_bytes += entry.as_ref().map_or(0, Bytes::len);
        self.unapplied_entries.extend(entry.clone());
        if has_subscribers || self.unapplied_bytes > MAX_UNAPPLIED_BYTES {
            self.apply_pending_entries();
        }
        let Some(view) = &mut self.view else { return };
        for change in changes {
            view.apply_change(change);
        }
        if has_subscribers {
            // One that cannot be read was told of when it was applied.
            let entry = entry.and_then(|it| decode_entry(&it).ok());
            feed.publish(view, &entry.unwrap_or_default().operations, changes);
        }
    }

    /// The rows as they are now, in the place of what is held.
    fn adopt_state(&mut self, state: ClusterState) {
        self.clear_unapplied_entries();
        // An older snapshot would keep the rows that were held until now.
        self.cached_snapshot = None;
        if let Some(view) = &mut self.view {
            view.adopt_state(state);
        }
    }

    fn clear_unapplied_entries(&mut self) {
        self.unapplied_entries.clear();
        self.unapplied_bytes = 0;
    }

    fn apply_pending_entries(&mut self) {
        for entry in std::mem::take(&mut self.unapplied_entries) {
            if let Some(view) = &mut self.view
                && let Err(error) = view.apply_entry(&entry)
            {
                // The replica applies the same entry and stops the process with the same error.
                tracing::error!(%error, "the view cannot apply a committed entry");
            }
        }
        self.unapplied_bytes = 0;
    }

    /// A copy for readers; nothing while nobody leads.
    fn snapshot(&mut self) -> Option<&Arc<View>> {
        self.apply_pending_entries();
        let view = self.view.as_ref()?;
        Some(
            self.cached_snapshot
                .get_or_insert_with(|| Arc::new(view.clone())),
        )
    }
}

fn run(messages: &ViewQueueReceiver<ViewMessage>, max_subscribers: usize) {
    let mut lazy_view = LazyView::default();
    let mut feed = OperatorEventFeed::new(max_subscribers);
    loop {
        let mut pending_reads = Vec::new();
        for message in messages.take(!feed.is_empty()) {
            match message {
                ViewMessage::Update(ViewUpdate::Reset {
                    state,
                    after_panic: true,
                }) => {
                    lazy_view.recovered_view = Some(View::new(*state));
                }
                ViewMessage::Update(ViewUpdate::Reset { state, .. }) => {
                    lazy_view.reset(*state);
                    // Another term: they subscribe again.
                    feed.clear();
                }
                ViewMessage::Update(ViewUpdate::Entry { entry, changes, .. }) => {
                    lazy_view.apply_update(Some(entry), &changes, &mut feed);
                }
                ViewMessage::Update(ViewUpdate::Changes(changes)) => {
                    lazy_view.apply_update(None, &changes, &mut feed);
                }
                ViewMessage::Update(ViewUpdate::SharedState(state)) => {
                    lazy_view.adopt_state(*state)
                }
                ViewMessage::Snapshot(reply) => pending_reads.push(reply),
                ViewMessage::Subscribe(sink) => {
                    if let Some(snapshot) = lazy_view.snapshot() {
                        feed.subscribe(sink, snapshot);
                    }
                }
                ViewMessage::LeadershipLost => {
                    lazy_view = LazyView::default();
                    feed.clear();
                }
                ViewMessage::Stop => return,
            }
        }
        if pending_reads.is_empty() {
            continue;
        }
        if let Some(snapshot) = lazy_view.snapshot() {
            for reply in pending_reads {
                // The reader may have gone.
                let _ = reply.send(snapshot.clone());
            }
        }
    }
}
