//! Reads on a master that does not lead, for those who ask for them.
//!
//! A copy of the committed state is made and an answer is written once for all who ask at the
//! same time: a crowd of readers costs a follower what one does.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::response;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};
use tepui_server::common_endpoints::run_blocking;
use tokio::sync::OnceCell;

/// Reads within this time share one view.
const SNAPSHOT_TTL: Duration = Duration::from_secs(1);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What stale reads are answered from; `V` is what they see.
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
    /// The newest view, which may still be in the making; one to be made when it is too old.
    pub(crate) fn current_snapshot(&self) -> Arc<StaleSnapshot<V>> {
        let mut current = lock(&self.current);
        let created_at = current.view.get().map(|(created_at, _)| *created_at);
        if created_at.is_some_and(|it| it.elapsed() >= SNAPSHOT_TTL) {
            *current = Arc::default();
        }
        current.clone()
    }
}

/// A view of the past and the answers that are written from it.
#[derive(Debug)]
pub(crate) struct StaleSnapshot<V> {
    view: OnceCell<(Instant, Arc<V>)>,
    /// By request; as long as somebody waits for them, since they may be large.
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

/// An answer with its body in one piece, which all who get it share.
type SharedResponse = OnceCell<(response::Parts, Bytes)>;

impl<V: Send + Sync + 'static> StaleSnapshot<V> {
    /// What is seen; made on a thread that may take its time, by the first who asks.
    pub(crate) async fn view(&self, build: impl FnOnce() -> V + Send + 'static) -> Arc<V> {
        let entry = self.view.get_or_init(|| async {
            let view = run_blocking(move || Arc::new(build())).await;
            (Instant::now(), view)
        });
        entry.await.1.clone()
    }

    /// The answer to `request`, which names everything that shapes it; written in the same way.
    pub(crate) async fn response(
        &self,
        cache_key: String,
        render: impl FnOnce() -> Response + Send + 'static,
    ) -> Response {
        let shared = {
            let mut responses = lock(&self.responses);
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
            // In memory already: there is nothing to wait for, and nothing that could fail.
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

    /// Work that counts itself and takes until the gate is opened.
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
            lock(&self.gate).recv().unwrap();
        }
    }

    /// All of them have asked before the first gets an answer.
    async fn run_concurrently<F: Future>(
        start_request: impl Fn() -> F,
        release: Sender<()>,
    ) -> Vec<F::Output> {
        let mut requests: Vec<_> = (0..20).map(|_| Box::pin(start_request())).collect();
        for request in &mut requests {
            assert!(request.as_mut().now_or_never().is_none());
        }
        // For one, and for those that should not be.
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
        // Nobody waits: it takes no memory any more.
        assert!(
            lock(&snapshot.responses)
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
