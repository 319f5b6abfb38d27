//! Stale reads: requests that a follower serves from its own state when the client opts in.
//!
//! Concurrent readers share one copy of the committed state, and identical requests share one
//! response. Many readers therefore cost a follower no more than one.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::response;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tepui_service::http::common_endpoints::run_blocking;
use tokio::sync::OnceCell;

/// How long a snapshot is reused after it was built.
const SNAPSHOT_TTL: Duration = Duration::from_secs(1);

/// Caches the snapshot from which stale reads are served. `V` is the view type.
#[derive(Debug)]
pub(crate) struct StaleReadCache<V> {
    current: Mutex<Arc<StaleSnapshot<V>>>,
}

impl<V> Default for StaleReadCache<V> {
    fn default() -> Self {
        StaleReadCache {
            current: Mutex::default(),
        }
    }
}

impl<V> StaleReadCache<V> {
    /// Returns the current snapshot, which may still be under construction. An expired snapshot is
    /// first replaced with an empty one.
    pub(crate) fn current_snapshot(&self) -> Arc<StaleSnapshot<V>> {
        let mut current = self.current.lock();
        let created_at = current.view.get().map(|(created_at, _)| *created_at);
        if created_at.is_some_and(|it| it.elapsed() >= SNAPSHOT_TTL) {
            *current = Arc::default();
        }
        current.clone()
    }
}

/// A lazily built view of the committed state, and the responses rendered from it.
#[derive(Debug)]
pub(crate) struct StaleSnapshot<V> {
    view: OnceCell<(Instant, Arc<V>)>,
    /// Responses by cache key. They may be large, so each is kept only while a request waits for
    /// it.
    responses: Mutex<BTreeMap<String, Weak<SharedResponse>>>,
}

impl<V> Default for StaleSnapshot<V> {
    fn default() -> Self {
        StaleSnapshot {
            view: OnceCell::new(),
            responses: Mutex::default(),
        }
    }
}

/// A fully buffered response, shared by all identical requests.
type SharedResponse = OnceCell<(response::Parts, Bytes)>;

impl<V: Send + Sync + 'static> StaleSnapshot<V> {
    /// Returns the view. The first caller builds it on a blocking thread.
    pub(crate) async fn view(&self, build: impl FnOnce() -> V + Send + 'static) -> Arc<V> {
        let entry = self.view.get_or_init(|| async {
            let view = run_blocking(move || Arc::new(build())).await;
            (Instant::now(), view)
        });
        entry.await.1.clone()
    }

    /// Returns the response for `cache_key`, which must include everything that affects the
    /// response. The first caller renders it on a blocking thread.
    pub(crate) async fn response(
        &self,
        cache_key: String,
        render: impl FnOnce() -> Response + Send + 'static,
    ) -> Response {
        let shared = {
            let mut responses = self.responses.lock();
            responses.retain(|_, it| it.strong_count() > 0);
            match responses.get(&cache_key).and_then(Weak::upgrade) {
                Some(shared) => shared,
                None => {
                    let shared = Arc::new(SharedResponse::new());
                    responses.insert(cache_key, Arc::downgrade(&shared));
                    shared
                }
            }
        };
        let rendered = shared.get_or_init(|| async {
            let (parts, body) = run_blocking(render).await.into_parts();
            // The body is already in memory, so this neither waits nor fails.
            let body = axum::body::to_bytes(body, usize::MAX).await;
            (parts, body.unwrap_or_default())
        });
        let (parts, body) = rendered.await.clone();
        Response::from_parts(parts, Body::from(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt, future::join_all};
    use std::sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, Sender, channel},
    };

    /// Work that counts its runs and blocks until the test releases it.
    #[derive(Clone)]
    struct BlockedWork {
        run_count: Arc<AtomicUsize>,
        gate: Arc<Mutex<Receiver<()>>>,
    }

    impl BlockedWork {
        fn new() -> (BlockedWork, Sender<()>) {
            let (release, gate) = channel();
            let gate = Arc::new(Mutex::new(gate));
            let run_count = Arc::default();
            (BlockedWork { run_count, gate }, release)
        }

        fn run(&self) {
            self.run_count.fetch_add(1, Ordering::Relaxed);
            self.gate.lock().recv().unwrap();
        }
    }

    /// Starts 20 requests before any of them can complete, and returns their results.
    async fn run_concurrently<F: Future>(
        start_request: impl Fn() -> F,
        release: Sender<()>,
    ) -> Vec<F::Output> {
        let mut requests: Vec<_> = (0..20).map(|_| Box::pin(start_request())).collect();
        for request in &mut requests {
            assert!(request.as_mut().now_or_never().is_none());
        }
        // Release all 20, so that duplicate work fails the assertion instead of hanging.
        (0..20).for_each(|_| release.send(()).unwrap());
        join_all(requests).await
    }

    #[tokio::test]
    async fn concurrent_readers_share_one_view() {
        let stale = StaleReadCache::<()>::default();
        let (work, release) = BlockedWork::new();
        let read = || async {
            let work = work.clone();
            stale.current_snapshot().view(move || work.run()).await
        };
        run_concurrently(read, release).await;
        assert_eq!(work.run_count.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn concurrent_identical_requests_share_one_response() {
        let snapshot = StaleSnapshot::<()>::default();
        let (work, release) = BlockedWork::new();
        let read = || async {
            let work = work.clone();
            let write = move || {
                work.run();
                Response::new(Body::from("the state"))
            };
            let response = snapshot.response("state".to_owned(), write).await;
            axum::body::to_bytes(response.into_body(), 100).await
        };
        let responses = run_concurrently(read, release).await;
        assert!(responses.into_iter().all(|it| it.unwrap() == "the state"));
        assert_eq!(work.run_count.load(Ordering::Relaxed), 1);
        // The response is freed once no request waits for it.
        assert!(
            snapshot
                .responses
                .lock()
                .values()
                .all(|it| it.strong_count() == 0)
        );
    }

    #[tokio::test]
    async fn different_requests_get_different_responses() {
        let snapshot = StaleSnapshot::<()>::default();
        for (request, text) in [("state", "one"), ("state?gzip", "other")] {
            let response =
                snapshot.response(request.to_owned(), move || Response::new(text.into()));
            let body = axum::body::to_bytes(response.await.into_body(), 100).await;
            assert_eq!(body.unwrap(), text);
        }
    }
}
