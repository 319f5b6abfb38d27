//! Downloads a layer as one stream, over as many connections as that takes.

use super::{
    exchange::{RemoteError, header_text, next_chunk},
    repository::{Repository, Resource},
    retry::Backoff,
};
use crate::images::{digest::Digest, pull::Blob};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use reqwest::{Method, Response, StatusCode, header};
use ring::digest::{Context, SHA256};
use std::{io, sync::Arc};

/// After this much progress, earlier failures no longer count toward giving up.
const PROGRESS_BYTES: u64 = 1 << 20;

/// Returns the blob `digest`, for which the manifest gives `size`. The stream ends with an error if
/// the content exceeds `limit` or does not match the digest.
pub(super) fn start(repository: Arc<Repository>, digest: Digest, size: u64, limit: u64) -> Blob {
    let download = Download {
        repository,
        digest,
        size,
        limit,
        connection: None,
        received: 0,
        hash: Context::new(&SHA256),
        backoff: Backoff::default(),
        backoff_since: 0,
    };
    let chunks = stream::try_unfold(download, |mut download| async move {
        let chunk = download.next().await.map_err(io::Error::other)?;
        Ok(chunk.map(|chunk| (chunk, download)))
    });
    chunks.boxed()
}

struct Download {
    repository: Arc<Repository>,
    digest: Digest,
    size: u64,
    limit: u64,
    connection: Option<Connection>,
    /// Number of bytes that have been hashed and passed on.
    received: u64,
    hash: Context,
    backoff: Backoff,
    /// The value of `received` when `backoff` started.
    backoff_since: u64,
}

struct Connection {
    response: Response,
    /// The offset in the blob of the response's next byte.
    position: u64,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        loop {
            let error = match self.read().await {
                Ok(Some(chunk)) => return self.accept(chunk).map(Some),
                // Once everything has arrived, it does not matter how the connection ends.
                _ if self.digest == self.hash.clone().finish().into() => return Ok(None),
                Ok(None) if self.received >= self.size => RemoteError::wrong_digest(),
                Ok(None) => RemoteError::Interrupted(format!(
                    "the response ended after {} of {} bytes",
                    self.received, self.size
                )),
                Err(error) => error,
            };
            if self.received - self.backoff_since >= PROGRESS_BYTES {
                (self.backoff, self.backoff_since) = (Backoff::default(), self.received);
            }
            let repository = &self.repository;
            repository.wait_to_retry(&mut self.backoff, error).await?;
        }
    }

    /// Returns the next bytes that are new. The connection is kept only if there are some.
    async fn read(&mut self) -> Result<Option<Bytes>, RemoteError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => connect(&self.repository, self.digest.clone(), self.received).await?,
        };
        while let Some(chunk) = next_chunk(&mut connection.response).await? {
            // A server that ignores `Range` repeats what has arrived already.
            let repeated = self.received - connection.position;
            connection.position += chunk.len() as u64;
            if connection.position > self.received {
                self.connection = Some(connection);
                return Ok(Some(chunk.slice(repeated as usize..)));
            }
        }
        Ok(None)
    }

    fn accept(&mut self, chunk: Bytes) -> Result<Bytes, RemoteError> {
        self.received += chunk.len() as u64;
        if self.received > self.limit {
            return Err(RemoteError::too_large(self.limit));
        }
        self.hash.update(&chunk);
        Ok(chunk)
    }
}

/// Returns a response that starts at `offset` or before it.
async fn connect(
    repository: &Repository,
    digest: Digest,
    offset: u64,
) -> Result<Connection, RemoteError> {
    let blob = Resource::Blob(digest);
    let response = repository.request(Method::GET, &blob, offset).await?;
    let position = match response.status() {
        StatusCode::PARTIAL_CONTENT => range_start(&response).filter(|start| *start <= offset),
        _ => Some(0),
    };
    let unasked = || RemoteError::invalid("the response has a range that was not requested");
    Ok(Connection {
        position: position.ok_or_else(unasked)?,
        response,
    })
}

fn range_start(response: &Response) -> Option<u64> {
    let range = header_text(response, header::CONTENT_RANGE)?.strip_prefix("bytes ")?;
    range.split_once('-')?.0.parse().ok()
}
