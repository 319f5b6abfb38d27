//! Counters of the v0 messages that the state machine does not see as such.

use std::sync::atomic::{AtomicU64, Ordering};
use tepui_service::observability::metrics::Metrics;

/// Counters since the master started.
#[derive(Debug, Default)]
pub(crate) struct V0Counters {
    dropped: AtomicU64,
    authentications: AtomicU64,
    deactivations: AtomicU64,
}

impl V0Counters {
    /// Counts a received message by the full name of its type. A master that does not lead drops it.
    pub(crate) fn count(&self, name: &str, is_leading: bool) {
        let counter = match name {
            _ if !is_leading => &self.dropped,
            "mesos.internal.AuthenticateMessage" => &self.authentications,
            "mesos.internal.DeactivateFrameworkMessage" => &self.deactivations,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn export_metrics(&self, metrics: &mut Metrics) {
        for (name, counter) in [
            ("master/dropped_messages", &self.dropped),
            ("master/messages_authenticate", &self.authentications),
            ("master/messages_deactivate_framework", &self.deactivations),
        ] {
            metrics.insert(name.to_owned(), counter.load(Ordering::Relaxed) as f64);
        }
    }
}
