//! The fetcher: downloads or copies a command's URIs into the sandbox before the task starts.
//!
//! Fetched files belong to the task's user. Local files are opened, and download clients run, with
//! that user's permissions. Errors name the URI, without its credentials, and the cause.
//!
//! A URI is parsed into a `Source` and opened as a `Transfer`, directly or through the cache. The
//! remaining steps are the same for every transfer.

mod cache;
mod cache_index;
mod ftp;
mod hadoop;
mod http;
mod local;
mod naming;
mod program;
mod source;
mod transfer;

pub(crate) use local::open_as;
pub(crate) use source::is_remote;

use crate::{
    ClosedSubnets,
    archive::{self, ExtractOptions},
    uri_redaction::{redact_query_in, redact_uri},
    users::User,
};
use cache::Cache;
use source::Source;
use std::{
    fs::{File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tepui_model::{
    truncate::{MAX_NAME, truncate_str},
    wire::command_info::Uri,
};
use tepui_safe_fs::SafeDir;
use tokio::sync::Semaphore;
use transfer::{FILE_MODE, FileSizeLimit, Transfer};

/// Size and time limits of the fetcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchLimits {
    /// Maximum size of one fetched file.
    pub max_file_bytes: u64,
    /// Maximum extracted size of one archive.
    pub max_extracted_bytes: u64,
    /// Maximum number of entries in one archive.
    pub max_extracted_entries: u64,
    /// A download is aborted if it receives no data for this long (`--fetcher_stall_timeout`).
    pub stall_timeout: Duration,
    /// Timeout for all URIs of one task together.
    pub total_timeout: Duration,
}

impl Default for FetchLimits {
    fn default() -> FetchLimits {
        FetchLimits {
            max_file_bytes: 16 << 30,
            max_extracted_bytes: 64 << 30,
            max_extracted_entries: 1_000_000,
            stall_timeout: Duration::from_secs(60),
            total_timeout: Duration::from_secs(3600),
        }
    }
}

/// Configuration of the fetcher.
#[derive(Clone, Debug)]
pub struct FetcherConfig {
    /// `--frameworks_home`: base directory for relative local URIs.
    pub frameworks_home: Option<PathBuf>,
    /// `--hadoop_home`. Without it, the client is found through `HADOOP_HOME` or `PATH`.
    pub hadoop_home: Option<PathBuf>,
    /// `--fetcher_cache_dir`: a directory on the file system that holds the cached files.
    pub cache_dir: PathBuf,
    /// `--fetcher_cache_size` in bytes; 0 disables the cache.
    pub cache_size: u64,
    /// Size and time limits.
    pub limits: FetchLimits,
    /// Where teams may not download from.
    pub closed_subnets: ClosedSubnets,
}

impl Default for FetcherConfig {
    fn default() -> FetcherConfig {
        FetcherConfig {
            frameworks_home: None,
            hadoop_home: None,
            cache_dir: std::env::temp_dir(),
            cache_size: 2 << 30,
            limits: FetchLimits::default(),
            closed_subnets: ClosedSubnets::default(),
        }
    }
}

/// Maximum number of bytes of a URI quoted in an error message.
const MAX_QUOTED_URI_BYTES: usize = 2048;

/// Limits concurrent extractions. Each can use 128 MB of memory and run for a long time.
static EXTRACTION_PERMITS: Semaphore = Semaphore::const_new(16);

/// Fetches the URIs of all tasks of an agent.
pub struct Fetcher {
    config: Arc<FetcherConfig>,
    cache: Arc<Cache>,
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Fetcher {
    /// Creates a fetcher with an empty cache.
    pub fn new(config: FetcherConfig) -> Fetcher {
        let config = Arc::new(config);
        Fetcher {
            cache: Arc::new(Cache::new(config.clone())),
            config,
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    /// Drops the cached files that no fetch is using. Blocks while their space is freed.
    pub(crate) fn clear_cache(&self) {
        self.cache.clear();
    }

    /// Returns the `containerizer/fetcher/*` metrics of Mesos.
    pub fn metrics(&self) -> [(&'static str, f64); 4] {
        let (total, used) = (self.config.cache_size, self.cache.used_bytes());
        let succeeded = self.succeeded.load(Ordering::Relaxed);
        let failed = self.failed.load(Ordering::Relaxed);
        [
            ("containerizer/fetcher/cache_size_total_bytes", total),
            ("containerizer/fetcher/cache_size_used_bytes", used),
            ("containerizer/fetcher/task_fetches_succeeded", succeeded),
            ("containerizer/fetcher/task_fetches_failed", failed),
        ]
        .map(|(name, value)| (name, value as f64))
    }

    /// Fetches all URIs of a task sequentially. Cancel safe.
    ///
    /// # Errors
    /// Returns `Failed to fetch URI '...': <cause>`, or a timeout message if the total timeout
    /// expires.
    pub async fn fetch(
        &self,
        uris: &[Uri],
        sandbox: &Path,
        user: Option<&User>,
    ) -> Result<(), String> {
        // Boxed, so that the launch of a task without URIs does not carry this large future.
        let fetch_all = Box::pin(async {
            for uri in uris {
                self.fetch_uri(uri, sandbox, user).await.map_err(|cause| {
                    let cause = redact_query_in(&cause, &uri.value);
                    let uri = redact_uri(&uri.value);
                    let uri = truncate_str(&uri, MAX_QUOTED_URI_BYTES);
                    format!("Failed to fetch URI '{uri}': {cause}")
                })?;
            }
            Ok(())
        });
        let total_timeout = self.config.limits.total_timeout;
        let result = tokio::time::timeout(total_timeout, fetch_all).await;
        let result = result.unwrap_or_else(|_| {
            let seconds = total_timeout.as_secs();
            Err(format!("Failed to fetch URIs: timed out after {seconds} s"))
        });
        let counter = match result {
            Ok(()) => &self.succeeded,
            Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    async fn fetch_uri(
        &self,
        uri: &Uri,
        sandbox: &Path,
        user: Option<&User>,
    ) -> Result<(), String> {
        let name = naming::file_name(uri)?;
        let file = self.store(uri, &name, sandbox, user).await?;
        let extracts = uri.extract.unwrap_or(true) && !uri.executable.unwrap_or(false);
        let Some((archive, format)) = naming::archive_format(uri, &name).filter(|_| extracts)
        else {
            return Ok(());
        };
        let (destination, user, archive) = (sandbox.to_owned(), user.cloned(), archive.to_owned());
        let limits = self.config.limits;
        // The semaphore is never closed. The permit moves to the thread, which keeps running if
        // this future is dropped.
        let permit = EXTRACTION_PERMITS.acquire().await.ok();
        let extracted = run_blocking(move |cancelled| {
            let _permit = permit;
            let to = ExtractOptions {
                destination: &destination,
                user: user.as_ref(),
                max_bytes: limits.max_extracted_bytes,
                max_entries: limits.max_extracted_entries,
                cancelled,
            };
            archive::extract(file, &archive, format, &to)
        });
        extracted.await.flatten().map_err(|cause| {
            let name = truncate_str(&name, MAX_NAME);
            format!("failed to extract {name}: {cause}")
        })
    }

    /// Writes the URI's content to the file `name` in the sandbox, and returns that file.
    async fn store(
        &self,
        uri: &Uri,
        name: &str,
        sandbox: &Path,
        user: Option<&User>,
    ) -> Result<File, String> {
        let config = &self.config;
        let source = Source::parse(&uri.value, config.frameworks_home.as_deref())?;
        let sandbox = SafeDir::open(sandbox)?;
        let file = sandbox.create_file(Path::new(name), FILE_MODE)?;
        let (transfer, _lease) = if uri.cache.unwrap_or(false) && config.cache_size > 0 {
            let (transfer, lease) = self.cache.open(&uri.value, &source, user).await?;
            (transfer, Some(lease))
        } else {
            (Transfer::open(&source, user, config).await?, None)
        };
        let limit = FileSizeLimit {
            max_bytes: config.limits.max_file_bytes,
            available_bytes: sandbox.available_bytes(),
        };
        let written = transfer.write_to(&file, limit, config.limits.stall_timeout);
        let mut mode = written.await.map_err(|error| error.to_string())?;
        if uri.executable.unwrap_or(false) {
            mode |= 0o111;
        }
        let changed = file.set_permissions(Permissions::from_mode(mode));
        changed.map(|()| file).map_err(|error| error.to_string())
    }
}

/// Runs `work` on a blocking thread. Dropping the future cannot stop the thread, so it sets the flag
/// that `work` receives.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
) -> Result<T, String> {
    let cancelled = Arc::new(AtomicBool::new(false));
    let _cancel = CancelOnDrop(cancelled.clone());
    let result = tokio::task::spawn_blocking(move || work(&cancelled)).await;
    result.map_err(|error| error.to_string())
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(value: &str) -> Uri {
        Uri {
            value: value.into(),
            ..Uri::default()
        }
    }

    #[tokio::test]
    async fn file_uri_is_tried_literally_then_percent_decoded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(dir.path().join("a b"), "blank").expect("write");
        std::fs::write(dir.path().join("c%20d"), "as it stands").expect("write");
        let sandbox = dir.path().join("sandbox");
        std::fs::create_dir(&sandbox).expect("create");
        for (name, content) in [("a%20b", "blank"), ("c%20d", "as it stands")] {
            let it = uri(&format!("file://{}/{name}", dir.path().display()));
            assert_eq!(run(it, &sandbox, FetchLimits::default()).await, Ok(()));
            let found = std::fs::read_to_string(sandbox.join(name));
            assert_eq!(found.ok().as_deref(), Some(content));
        }
    }

    async fn run(uri: Uri, sandbox: &Path, limits: FetchLimits) -> Result<(), String> {
        let config = FetcherConfig {
            limits,
            // Holds no client.
            hadoop_home: Some(sandbox.to_owned()),
            ..FetcherConfig::default()
        };
        Fetcher::new(config).fetch(&[uri], sandbox, None).await
    }

    #[tokio::test]
    async fn failures_name_the_uri_and_the_cause() {
        let sandbox = tempfile::tempdir().expect("a temporary directory");
        for (value, cause) in [
            ("/no/such/file", "No such file"),
            ("s3://bucket/file", "set --hadoop_home"),
            ("relative", "frameworks_home"),
            ("/dev/zero", "not a regular file"),
            ("http://127.0.0.1:1/x", "onnection refused"),
        ] {
            let error = run(uri(value), sandbox.path(), FetchLimits::default())
                .await
                .unwrap_err();
            assert!(
                error.contains(&format!("'{value}'")) && error.contains(cause),
                "{error}"
            );
        }
    }

    #[tokio::test]
    async fn output_file_stays_in_sandbox_and_executable_is_not_extracted() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let source = dir.path().join("source.gz");
        std::fs::write(&source, "not compressed").expect("write");
        let sandbox = dir.path().join("sandbox");
        std::fs::create_dir(&sandbox).expect("create");
        let value = source.to_string_lossy().into_owned();
        for name in ["../evil", "/evil", "a/../../evil"] {
            let it = Uri {
                output_file: Some(name.into()),
                ..uri(&value)
            };
            assert!(
                run(it, &sandbox, FetchLimits::default()).await.is_err(),
                "{name}"
            );
        }
        let it = Uri {
            output_file: Some("bin/tool.gz".into()),
            executable: Some(true),
            ..uri(&value)
        };
        assert_eq!(run(it, &sandbox, FetchLimits::default()).await, Ok(()));
        let mode = std::fs::metadata(sandbox.join("bin/tool.gz"))
            .expect("stat")
            .permissions();
        assert_eq!(mode.mode() & 0o777, 0o755);
        let limits = FetchLimits {
            max_file_bytes: 3,
            ..FetchLimits::default()
        };
        let error = run(uri(&value), &sandbox, limits).await.unwrap_err();
        assert!(error.contains("limit of 3B"), "{error}");
    }
}
