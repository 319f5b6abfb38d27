//! Reads and writes an archive with its credentials. Agents have none, and get an address for each object.

pub mod encryption;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use object_store::{
    Certificate, ClientOptions, ObjectStore, ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder},
    buffered::BufWriter,
    local::LocalFileSystem,
    path::Path,
    signer::{Method, Signer as _},
};
use std::{io, ops::Range, os::unix::fs::DirBuilderExt as _, sync::Arc, time::Duration};
use tepui_archive::{Bucket, Credentials, Location};
use tepui_protocol::link::ObjectAddress;

/// The most that one request reads.
pub const READ_BYTES: u64 = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRIES: usize = 3;
const UPLOAD_URL_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// As long as a task's downloads may take.
const DOWNLOAD_URL_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// S3 takes 10,000 parts for one object.
const MAX_PARTS: u64 = 9000;
const MIN_PART_BYTES: u64 = 8 << 20;
const PARALLEL_PARTS: usize = 2;
/// Keeps the folder of a directory from ever being empty, which would remove it with its permissions.
const README: (&str, &str) = (
    "README",
    "The archive of a Tepui cluster. Its manual describes the layout.\n",
);

/// An archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The bucket or the file system has refused a request.
    #[error("{0}")]
    Request(object_store::Error),
    /// The folder of the cluster cannot be made.
    #[error(
        "cannot create {path}: {cause}; mount the directory, and let the masters' user write to it"
    )]
    Folder {
        /// Its path.
        path: String,
        /// Why not.
        cause: io::Error,
    },
    /// An object is not what its name says.
    #[error("{key} is damaged: {reason}")]
    Damaged {
        /// Its key.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// Its message includes its causes, so it is not the source of another.
impl From<object_store::Error> for StoreError {
    fn from(error: object_store::Error) -> StoreError {
        StoreError::Request(error)
    }
}

impl StoreError {
    /// Returns the error for an object that cannot be understood.
    pub fn damaged(key: &str, reason: impl ToString) -> StoreError {
        StoreError::Damaged {
            key: key.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// The result of a request.
pub type Result<T> = std::result::Result<T, StoreError>;

/// An entry of a listing.
#[derive(Clone, Debug)]
pub struct Object {
    /// Relative to the store's folder.
    pub key: String,
    /// Its size.
    pub bytes: u64,
    /// In seconds since the epoch, by the archive's clock.
    pub written_at: u64,
}

/// A folder of an archive. No key leads outside it.
#[derive(Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    /// With the CAs of its server. `None` for a directory.
    bucket: Option<(Arc<AmazonS3>, String)>,
    /// Ends with a slash, unless it is empty.
    root: String,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store({})", self.root)
    }
}

fn connect(bucket: &Bucket) -> Result<AmazonS3> {
    tepui_tls::install_crypto();
    let is_plain = (bucket.endpoint.as_ref()).is_some_and(|url| url.starts_with("http://"));
    let mut options = ClientOptions::new()
        .with_timeout(REQUEST_TIMEOUT)
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain || bucket.ca.is_some());
    let pem = bucket.ca.as_deref().unwrap_or_default();
    for certificate in Certificate::from_pem_bundle(pem.as_bytes())? {
        options = options.with_root_certificate(certificate);
    }
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_bucket_name(&bucket.name)
        .with_retry(RetryConfig {
            max_retries: RETRIES,
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        });
    if let Some(endpoint) = &bucket.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(region) = &bucket.region {
        builder = builder.with_region(region);
    }
    // Without a key, the library asks the cloud's metadata service.
    if let Credentials::Key { id, secret } = &bucket.credentials {
        builder = builder
            .with_access_key_id(id)
            .with_secret_access_key(&secret.0);
    }
    Ok(builder.build()?)
}

impl Store {
    /// Opens a folder of a location, or all of it if `folder` is empty. It sends no request.
    ///
    /// # Errors
    /// The client for a bucket cannot be built.
    pub fn open(location: &Location, folder: &str) -> Result<Store> {
        let root = |base: &str| {
            let names = [base.trim_matches('/'), folder].into_iter();
            let names = names.filter(|name| !name.is_empty());
            names.map(|name| format!("{name}/")).collect()
        };
        Ok(match location {
            Location::Directory(path) => {
                let files = LocalFileSystem::new().with_fsync(true);
                Store {
                    objects: Arc::new(files.with_automatic_cleanup(true)),
                    bucket: None,
                    root: root(path),
                }
            }
            Location::Bucket(bucket) => {
                let client = Arc::new(connect(bucket)?);
                Store {
                    objects: client.clone(),
                    bucket: Some((client, bucket.ca.clone().unwrap_or_default())),
                    root: root(&bucket.prefix),
                }
            }
        })
    }

    fn path(&self, key: &str) -> Result<Path> {
        let path = Path::parse(format!("{}{key}", self.root));
        Ok(path.map_err(object_store::Error::from)?)
    }

    fn key(&self, path: &Path) -> String {
        let key = path.as_ref().strip_prefix(&self.root);
        key.unwrap_or_default().to_owned()
    }

    /// Creates the folder. In a directory it is closed to all other users, and so to tasks.
    pub async fn create(&self) -> Result<()> {
        if self.bucket.is_none() {
            let path = format!("/{}", self.root);
            let create = move || match std::fs::DirBuilder::new().mode(0o700).create(&path) {
                Err(cause) if cause.kind() != io::ErrorKind::AlreadyExists => {
                    Err(StoreError::Folder { path, cause })
                }
                _ => Ok(()),
            };
            let created = tokio::task::spawn_blocking(create).await;
            created.map_err(object_store::Error::from)??;
        }
        self.put(README.0, README.1.into()).await
    }

    /// Writes a small object.
    pub async fn put(&self, key: &str, content: Vec<u8>) -> Result<()> {
        self.objects.put(&self.path(key)?, content.into()).await?;
        Ok(())
    }

    /// Starts an object of at most `max_bytes`. It exists once the writer has been shut down.
    pub fn writer(&self, key: &str, max_bytes: u64) -> Result<BufWriter> {
        let part_bytes = (max_bytes / MAX_PARTS).max(MIN_PART_BYTES) as usize;
        let writer = BufWriter::with_capacity(self.objects.clone(), self.path(key)?, part_bytes);
        Ok(writer.with_max_concurrency(PARALLEL_PARTS))
    }

    /// Reads a whole object, which counts as damaged if it has more than `max_bytes`.
    pub async fn get(&self, key: &str, max_bytes: u64) -> Result<Bytes> {
        let response = self.objects.get(&self.path(key)?).await?;
        if response.meta.size > max_bytes {
            return Err(StoreError::damaged(key, "it is too large"));
        }
        Ok(response.bytes().await?)
    }

    /// Reads exactly these bytes of an object.
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes> {
        let length = range.end - range.start;
        let data = self.objects.get_range(&self.path(key)?, range).await?;
        if data.len() as u64 != length {
            return Err(StoreError::damaged(key, "it is too short"));
        }
        Ok(data)
    }

    /// Reads an object of this size, piece by piece.
    pub fn read(&self, key: &str, bytes: u64) -> impl Stream<Item = Result<Bytes>> + Send + use<> {
        let (store, key) = (self.clone(), key.to_owned());
        let pieces = (0..bytes).step_by(READ_BYTES as usize).map(move |start| {
            let (store, key) = (store.clone(), key.clone());
            async move {
                store
                    .get_range(&key, start..bytes.min(start + READ_BYTES))
                    .await
            }
        });
        stream::iter(pieces).buffered(PARALLEL_PARTS)
    }

    /// Lists all objects below a folder, in no order.
    pub fn list(&self, folder: &str) -> stream::BoxStream<'static, Result<Object>> {
        let (store, listing) = match self.path(folder) {
            Ok(path) => (self.clone(), self.objects.list(Some(&path))),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let objects = listing.map_ok(move |entry| Object {
            key: store.key(&entry.location),
            bytes: entry.size,
            written_at: entry.last_modified.timestamp().try_into().unwrap_or(0),
        });
        objects.err_into().boxed()
    }

    /// Returns the names of the folders in a folder.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let listing = self
            .objects
            .list_with_delimiter(Some(&self.path(folder)?))
            .await?;
        let names = listing.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Deletes objects. Some may be gone already.
    pub async fn delete(&self, keys: &[String]) -> Result<()> {
        let paths: Vec<Path> = keys
            .iter()
            .map(|key| self.path(key))
            .collect::<Result<_>>()?;
        let mut results = self
            .objects
            .delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Returns where an agent can write one object.
    pub async fn upload_address(&self, key: &str) -> Result<ObjectAddress> {
        self.address(Method::PUT, key, UPLOAD_URL_LIFETIME).await
    }

    /// Returns where an agent can read one object.
    pub async fn download_address(&self, key: &str) -> Result<ObjectAddress> {
        self.address(Method::GET, key, DOWNLOAD_URL_LIFETIME).await
    }

    async fn address(
        &self,
        method: Method,
        key: &str,
        lifetime: Duration,
    ) -> Result<ObjectAddress> {
        let Some((client, ca)) = &self.bucket else {
            return Ok(ObjectAddress {
                directory: format!("/{}", self.root),
                path: key.to_owned(),
                ..ObjectAddress::default()
            });
        };
        let url = client
            .signed_url(method, &self.path(key)?, lifetime)
            .await?;
        Ok(ObjectAddress {
            url: url.into(),
            ca: ca.clone(),
            ..ObjectAddress::default()
        })
    }
}
