//! The fetcher cache: one download for each user and URI, shared by all fetches that need it.
//!
//! Cached files are unlinked as soon as they are created, and exist only as open descriptors. No
//! task can reach one by a path, agents can share a directory, and the kernel frees the space
//! however the agent exits. Tasks get copies.
//!
//! A download runs in a tokio task of its own, which is aborted when no fetch waits for it any more.

use super::{
    FetcherConfig,
    cache_index::{CacheIndex, EntryId},
    source::Source,
    transfer::{FileSizeLimit, Transfer, TransferError},
};
use crate::{blocking_io::run_blocking_with_timeout, users::User};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use std::{fs::File, io, os::unix::fs::OpenOptionsExt, path::Path, sync::Arc};
use tepui_safe_fs::{SafeDir, create_shared_dir};
use tokio::task::JoinSet;

/// Maximum number of cached files. Each holds a descriptor.
const MAX_FILES: usize = 1000;

#[derive(PartialEq)]
struct CacheKey {
    user: Option<User>,
    uri: String,
}

/// The result of a download, which every waiting fetch receives.
#[derive(Clone)]
enum Outcome {
    Cached {
        file: Arc<File>,
        mode: u32,
    },
    /// The file cannot be cached. The first fetch takes over the transfer, if it is still unread.
    Bypassed(Arc<Mutex<Option<Transfer>>>),
}

impl Outcome {
    fn bypassed(transfer: Option<Transfer>) -> Outcome {
        Outcome::Bypassed(Arc::new(Mutex::new(transfer)))
    }
}

type Download = Shared<BoxFuture<'static, Result<Outcome, String>>>;

pub(super) struct Cache {
    config: Arc<FetcherConfig>,
    index: Mutex<CacheIndex<CacheKey, Download>>,
}

/// Protects an entry from eviction until dropped.
pub(super) struct Lease {
    cache: Arc<Cache>,
    id: EntryId,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.cache.index.lock().release(self.id);
    }
}

impl Cache {
    pub fn new(config: Arc<FetcherConfig>) -> Cache {
        Cache {
            index: Mutex::new(CacheIndex::new(config.cache_size, MAX_FILES)),
            config,
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.index.lock().used_bytes()
    }

    /// Drops the files that no fetch is using. Blocks while their space is freed.
    pub fn clear(&self) {
        let evicted = self.index.lock().evict_unused();
        drop(evicted);
    }

    /// Returns a transfer from the cached file, which is downloaded first on a miss, or from the
    /// source if the file cannot be cached. Keep the lease until the transfer ends. Cancel safe.
    pub async fn open(
        self: &Arc<Self>,
        uri: &str,
        source: &Source,
        user: Option<&User>,
    ) -> Result<(Transfer, Lease), String> {
        let key = CacheKey {
            user: user.cloned(),
            uri: uri.to_owned(),
        };
        let start = |id| self.start_download(id, source.clone(), user.cloned());
        let (id, download) = self.index.lock().acquire(key, start);
        let cache = self.clone();
        let lease = Lease { cache, id };
        let transfer = match download.await? {
            Outcome::Cached { file, mode } => Some(Transfer::File { file, mode }),
            Outcome::Bypassed(transfer) => transfer.lock().take(),
        };
        match transfer {
            Some(transfer) => Ok((transfer, lease)),
            None => Ok((Transfer::open(source, user, &self.config).await?, lease)),
        }
    }

    fn start_download(
        self: &Arc<Self>,
        id: EntryId,
        source: Source,
        user: Option<User>,
    ) -> Download {
        let cache = self.clone();
        // Dropping the set aborts the task.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let outcome = cache.download(id, &source, user.as_ref()).await;
            match outcome {
                Ok(Outcome::Cached { .. }) => cache.index.lock().complete(id),
                _ => cache.index.lock().discard(id),
            }
            outcome
        });
        let outcome = async move {
            let joined = task.join_next().await.and_then(Result::ok);
            joined.unwrap_or_else(|| Err("the download was aborted".into()))
        };
        outcome.boxed().shared()
    }

    async fn download(
        &self,
        id: EntryId,
        source: &Source,
        user: Option<&User>,
    ) -> Result<Outcome, String> {
        let limits = &self.config.limits;
        let transfer = Transfer::open(source, user, &self.config).await?;
        let size = transfer.size(limits.stall_timeout).await;
        let Some(size) = size.filter(|it| *it <= limits.max_file_bytes) else {
            tracing::info!("bypassing the fetcher cache: the file's size is unknown or too large");
            return Ok(Outcome::bypassed(Some(transfer)));
        };
        let Some(evicted) = self.index.lock().reserve(id, size) else {
            tracing::info!(size, "bypassing the fetcher cache: the file does not fit");
            return Ok(Outcome::bypassed(Some(transfer)));
        };
        let dir = self.config.cache_dir.clone();
        let created = run_blocking_with_timeout(move || {
            // Closing a large file blocks while its space is freed.
            drop(evicted);
            create_unlinked_file(&dir).map_err(|error| error.to_string())
        });
        let (file, available_bytes) = match created.await.flatten() {
            Ok(created) => created,
            Err(error) => {
                self.warn_unwritable(&error);
                return Ok(Outcome::bypassed(Some(transfer)));
            }
        };
        let limit = FileSizeLimit {
            max_bytes: size,
            available_bytes,
        };
        match transfer.write_to(&file, limit, limits.stall_timeout).await {
            Ok(mode) => Ok(Outcome::Cached {
                file: Arc::new(file),
                mode,
            }),
            Err(TransferError::Source(error)) => Err(error),
            // The disk is full, or the file is larger than announced.
            Err(TransferError::Destination(error)) => {
                self.warn_unwritable(&error);
                Ok(Outcome::bypassed(None))
            }
        }
    }

    fn warn_unwritable(&self, error: &str) {
        let dir = self.config.cache_dir.display();
        tracing::warn!(%dir, error, "bypassing the fetcher cache: cannot store a file in --fetcher_cache_dir");
    }
}

/// Creates a file without a name. Also returns the disk space available to it.
fn create_unlinked_file(dir: &Path) -> io::Result<(File, u64)> {
    create_shared_dir(dir)?;
    // Not every file system has `O_TMPFILE`.
    let path = dir.join(format!(".fetch-{}", uuid::Uuid::new_v4()));
    let mut options = File::options();
    let options = options.read(true).write(true).create_new(true).mode(0o600);
    let file = options.open(&path)?;
    std::fs::remove_file(&path)?;
    Ok((file, SafeDir::open(dir)?.available_bytes()))
}
