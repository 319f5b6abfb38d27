//! `--rate_limits`: limits the rate of scheduler calls per framework principal, and counts them.
//!
//! A call waits in its own handler, in FIFO order with the other calls under the same limit, and
//! holds nothing that calls under another limit need.

use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tepui_master_machine::model::{Principal, wire};
use tepui_service::{
    flags::{FlagValue, FlagValueError, ValueKind, value::parse_json_message},
    http::api_error::ApiError,
    observability::metrics::escape,
};
use tokio::{sync::Semaphore, time::Instant};

/// How far a limiter may catch up after a late wakeup. Timers have a resolution of 1 ms, which
/// would otherwise cap every rate at 1,000 calls per second.
const TIMER_SLACK: Duration = Duration::from_millis(5);
/// The lowest accepted rate: one call in 1,000 seconds.
const MIN_QPS: f64 = 0.001;

/// The value of `--rate_limits`.
#[derive(Debug, Clone, Default)]
pub(crate) struct RateLimits {
    /// `None` exempts a principal.
    by_principal: BTreeMap<String, Option<RateLimit>>,
    /// One limit that all other frameworks share.
    aggregate_default: Option<RateLimit>,
}

#[derive(Debug, Clone, Copy)]
struct RateLimit {
    qps: f64,
    /// Maximum number of waiting calls.
    capacity: usize,
}

impl RateLimit {
    /// Validates the fields `{prefix}qps` and `{prefix}capacity`. Without a rate there is no limit.
    fn new(prefix: &str, qps: Option<f64>, capacity: Option<u64>) -> Result<Option<Self>, String> {
        let Some(qps) = qps else {
            return Ok(None);
        };
        if !(MIN_QPS..).contains(&qps) {
            return Err(format!(
                "{prefix}qps is {qps}: expected at least {MIN_QPS}; omit it for no limit"
            ));
        }
        if capacity == Some(0) {
            return Err(format!(
                "{prefix}capacity is 0: expected at least 1; omit it for no limit"
            ));
        }
        let capacity = capacity.and_then(|it| usize::try_from(it).ok());
        let capacity = capacity.unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Ok(Some(RateLimit { qps, capacity }))
    }
}

impl FlagValue for RateLimits {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<RateLimits, FlagValueError> {
        let message: wire::RateLimits = parse_json_message("RateLimits", text)?;
        let mut by_principal = BTreeMap::new();
        for (index, entry) in message.limits.into_iter().enumerate() {
            let prefix = format!("limits[{index}].");
            let limit = RateLimit::new(&prefix, entry.qps, entry.capacity)?;
            if by_principal.insert(entry.principal, limit).is_some() {
                return Err(format!("{prefix}principal is a duplicate: list it only once").into());
            }
        }
        let aggregate_default = RateLimit::new(
            "aggregate_default_",
            message.aggregate_default_qps,
            message.aggregate_default_capacity,
        )?;
        Ok(RateLimits {
            by_principal,
            aggregate_default,
        })
    }
}

/// Spaces calls evenly.
#[derive(Debug)]
struct Limiter {
    limit: RateLimit,
    free_slots: Semaphore,
    /// When the next call may pass. The lock is fair, and is held by the call that passes next.
    next_turn: tokio::sync::Mutex<Instant>,
}

impl Limiter {
    fn new(limit: RateLimit) -> Arc<Limiter> {
        Arc::new(Limiter {
            limit,
            free_slots: Semaphore::new(limit.capacity),
            next_turn: tokio::sync::Mutex::new(Instant::now()),
        })
    }

    /// Waits for a turn. A canceled call uses none.
    async fn acquire(&self) -> Result<(), ApiError> {
        let RateLimit { qps, capacity } = self.limit;
        let _slot = self.free_slots.try_acquire().map_err(|_| {
            let reason = format!(
                "rate limit exceeded: the call was dropped because the queue is full \
                 (--rate_limits: qps {qps}, capacity {capacity}); retry later"
            );
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
        })?;
        let mut next_turn = self.next_turn.lock().await;
        if *next_turn > Instant::now() {
            tokio::time::sleep_until(*next_turn).await;
        }
        *next_turn =
            (*next_turn).max(Instant::now() - TIMER_SLACK) + Duration::from_secs_f64(qps.recip());
        Ok(())
    }
}

#[derive(Debug, Default)]
struct CallCounts {
    received: AtomicU64,
    processed: AtomicU64,
}

/// The limit and counters of one subscription. The default has no limit.
#[derive(Debug, Default)]
pub(crate) struct FrameworkThrottle {
    limiter: Option<Arc<Limiter>>,
    counts: Arc<CallCounts>,
}

impl FrameworkThrottle {
    /// Counts a call and waits until it may be processed.
    ///
    /// # Errors
    /// 503 if as many calls as the limit's capacity are already waiting.
    pub(crate) async fn acquire(&self) -> Result<(), ApiError> {
        self.counts.received.fetch_add(1, Ordering::Relaxed);
        if let Some(limiter) = &self.limiter {
            limiter.acquire().await?;
        }
        self.counts.processed.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// The limiters of all principals.
#[derive(Debug)]
pub(crate) struct FrameworkRateLimiter {
    by_principal: BTreeMap<String, Option<Arc<Limiter>>>,
    aggregate_default: Option<Arc<Limiter>>,
    /// Counters last only while a subscription uses them, because clients choose the names.
    counts: Mutex<HashMap<Principal, Weak<CallCounts>>>,
}

impl FrameworkRateLimiter {
    pub(crate) fn new(limits: &RateLimits) -> FrameworkRateLimiter {
        let listed = limits.by_principal.iter();
        let listed = listed.map(|(name, limit)| (name.clone(), limit.map(Limiter::new)));
        FrameworkRateLimiter {
            by_principal: listed.collect(),
            aggregate_default: limits.aggregate_default.map(Limiter::new),
            counts: Mutex::default(),
        }
    }

    fn lock_counts(&self) -> MutexGuard<'_, HashMap<Principal, Weak<CallCounts>>> {
        self.counts.lock()
    }

    /// Returns the throttle for a new subscription of a framework with this principal.
    pub(crate) fn throttle_for(&self, principal: Option<&Principal>) -> FrameworkThrottle {
        let listed = principal.and_then(|it| self.by_principal.get(it.as_str()));
        FrameworkThrottle {
            limiter: listed.unwrap_or(&self.aggregate_default).clone(),
            counts: principal.map(|it| self.counts_of(it)).unwrap_or_default(),
        }
    }

    fn counts_of(&self, principal: &Principal) -> Arc<CallCounts> {
        let mut all = self.lock_counts();
        all.get(principal)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                all.retain(|_, it| it.strong_count() > 0);
                let counts = Arc::default();
                all.insert(principal.clone(), Arc::downgrade(&counts));
                counts
            })
    }

    /// Adds `frameworks/PRINCIPAL/messages_received` and `messages_processed` for every principal
    /// that has a subscription.
    pub(crate) fn export_metrics(&self, metrics: &mut BTreeMap<String, f64>) {
        for (principal, counts) in self.lock_counts().iter() {
            let Some(counts) = counts.upgrade() else {
                continue;
            };
            let principal = escape(principal.as_str());
            for (name, count) in [
                ("processed", &counts.processed),
                ("received", &counts.received),
            ] {
                let name = format!("frameworks/{principal}/messages_{name}");
                metrics.insert(name, count.load(Ordering::Relaxed) as f64);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    fn limiter(text: &str) -> FrameworkRateLimiter {
        FrameworkRateLimiter::new(&RateLimits::parse(text).unwrap())
    }

    #[test]
    fn errors_name_the_field() {
        for (text, expected) in [
            (
                r#"{"limits": [{"principal": "a", "qps": 0}]}"#,
                "limits[0].qps",
            ),
            (r#"{"limits": [{"principal": "a", "qsp": 1}]}"#, "qsp"),
            (r#"{"limits": [{"qps": 1}]}"#, "principal"),
            (
                r#"{"limits": [{"principal": "a"}, {"principal": "a"}]}"#,
                "limits[1].principal",
            ),
            (r#"{"aggregate_default_qps": -1}"#, "aggregate_default_qps"),
            (
                r#"{"aggregate_default_qps": 1, "aggregate_default_capacity": 0}"#,
                "aggregate_default_capacity",
            ),
        ] {
            let error = RateLimits::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[tokio::test]
    async fn unlisted_frameworks_share_a_queue_that_canceled_calls_leave() {
        let limiter = limiter(
            r#"{"limits": [{"principal": "exempt"}],
                "aggregate_default_qps": 0.001, "aggregate_default_capacity": 1}"#,
        );
        let [exempt, named, anonymous] = [Some("exempt"), Some("named"), None]
            .map(|it| limiter.throttle_for(it.map(Principal::from).as_ref()));
        named.acquire().await.unwrap();
        let mut waiting = Box::pin(anonymous.acquire());
        assert!((&mut waiting).now_or_never().is_none());
        assert!(named.acquire().await.is_err());
        exempt.acquire().await.unwrap();
        drop(waiting);
        assert!(named.acquire().now_or_never().is_none());

        drop(exempt);
        let mut metrics = BTreeMap::new();
        limiter.export_metrics(&mut metrics);
        let expected = [
            ("frameworks/named/messages_processed".to_owned(), 1.0),
            ("frameworks/named/messages_received".to_owned(), 3.0),
        ];
        assert_eq!(metrics, expected.into());
    }

    #[tokio::test]
    async fn calls_pass_in_order_and_no_faster_than_the_rate() {
        let start = Instant::now();
        let throttle = limiter(r#"{"aggregate_default_qps": 100}"#).throttle_for(None);
        let order = Mutex::new(Vec::new());
        let call = async |number: u32| {
            throttle.acquire().await.unwrap();
            assert!(start.elapsed() >= Duration::from_millis(10) * number);
            order.lock().push(number);
        };
        futures_util::future::join_all((0..5).map(call)).await;
        assert_eq!(*order.lock(), [0, 1, 2, 3, 4]);
    }
}
