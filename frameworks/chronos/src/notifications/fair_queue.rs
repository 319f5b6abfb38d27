//! Fair queue for notifications. Those of one job are sent in order and different jobs proceed
//! concurrently, so an unreachable owner delays only that job's notifications.

use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};
use tepui_chronos_machine::notification::OwnerNotification;
use tepui_framework_runtime::machine::Timestamp;

/// Maximum number of jobs with a notification in flight.
const MAX_CONCURRENT_JOBS: usize = 32;

/// The delivery progress of one notification channel.
#[derive(Debug)]
pub(super) struct NotificationQueue {
    /// All notifications up to this time have been processed.
    delivered_until: Timestamp,
    /// Later notifications that were processed out of order.
    delivered_ahead: BTreeSet<Timestamp>,
    /// The notification in flight for each job.
    in_flight: BTreeMap<String, Timestamp>,
}

impl NotificationQueue {
    pub fn new() -> NotificationQueue {
        NotificationQueue {
            delivered_until: Timestamp(i64::MIN),
            delivered_ahead: BTreeSet::new(),
            in_flight: BTreeMap::new(),
        }
    }

    /// Returns the notifications that can be sent now, and marks them as in flight.
    pub fn start_ready(
        &mut self,
        pending: &OrdMap<Timestamp, Arc<OwnerNotification>>,
    ) -> Vec<(Timestamp, Arc<OwnerNotification>)> {
        let mut started = Vec::new();
        for (at, notification) in
            pending.range((Bound::Excluded(self.delivered_until), Bound::Unbounded))
        {
            if self.in_flight.len() == MAX_CONCURRENT_JOBS {
                break;
            }
            if !self.delivered_ahead.contains(at)
                && !self.in_flight.contains_key(&notification.job.name)
            {
                self.in_flight.insert(notification.job.name.clone(), *at);
                started.push((*at, notification.clone()));
            }
        }
        started
    }

    /// Marks the notification `at` as processed. Returns the time up to which all are processed, if
    /// it has advanced.
    pub fn complete(
        &mut self,
        at: Timestamp,
        pending: &OrdMap<Timestamp, Arc<OwnerNotification>>,
    ) -> Option<Timestamp> {
        self.in_flight.retain(|_, it| *it != at);
        self.delivered_ahead.insert(at);
        let before = self.delivered_until;
        let later = pending.range((Bound::Excluded(before), Bound::Unbounded));
        let timestamps = later.map(|(at, _)| *at);
        if let Some(last) = timestamps
            .take_while(|it| self.delivered_ahead.contains(it))
            .last()
        {
            self.delivered_until = last;
            // This also drops entries whose notifications were discarded from the state in the
            // meantime.
            self.delivered_ahead.retain(|it| *it > last);
        }
        (self.delivered_until > before).then_some(self.delivered_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tepui_chronos_machine::{
        ChronosSettings,
        job::{self, ChronosApiVersion, JobEndpoint, JobParseContext},
        notification::NotificationEvent,
        schedule::Calendars,
    };

    fn notification_for(name: &str) -> Arc<OwnerNotification> {
        let body = json!({ "name": name, "command": "true", "schedule": "R1//PT1H" });
        let context = JobParseContext {
            endpoint: JobEndpoint::Iso8601,
            api_version: ChronosApiVersion::V3,
            existing: None,
            defaults: &ChronosSettings::default().defaults,
            calendars: &Calendars::default(),
            now: Timestamp(1_800_000_000_000),
        };
        let job = job::parse_job(&body, &context).unwrap().job;
        Arc::new(OwnerNotification::new(NotificationEvent::Removed, &job))
    }

    #[test]
    fn stalled_job_does_not_block_other_jobs() {
        let names = ["slow", "slow", "a", "slow", "a", "b"];
        let pending = (1..)
            .map(Timestamp)
            .zip(names.map(notification_for))
            .collect();
        let mut queue = NotificationQueue::new();
        let start_ready = |queue: &mut NotificationQueue| -> Vec<i64> {
            queue
                .start_ready(&pending)
                .iter()
                .map(|it| it.0.0)
                .collect()
        };
        assert_eq!(start_ready(&mut queue), [1, 3, 6]);
        assert_eq!(queue.complete(Timestamp(3), &pending), None);
        assert_eq!(queue.complete(Timestamp(6), &pending), None);
        assert_eq!(start_ready(&mut queue), [5]);
        assert_eq!(queue.complete(Timestamp(5), &pending), None);
        assert!(start_ready(&mut queue).is_empty());
        assert_eq!(queue.complete(Timestamp(1), &pending), Some(Timestamp(1)));
        assert_eq!(start_ready(&mut queue), [2]);
        assert_eq!(queue.complete(Timestamp(2), &pending), Some(Timestamp(3)));
        assert_eq!(start_ready(&mut queue), [4]);
        assert_eq!(queue.complete(Timestamp(4), &pending), Some(Timestamp(6)));
    }
}
