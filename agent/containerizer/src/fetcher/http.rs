//! `http` and `https` URIs.

use crate::http_client::{DOCKER_CERTS_DIR, HttpClient, RequestError, error_message, server_of};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use reqwest::Method;
use std::path::Path;

/// Sends the request, and returns a successful response with its body unread.
pub(super) async fn get(url: url::Url) -> Result<reqwest::Response, String> {
    let client = HttpClient::for_server(Path::new(DOCKER_CERTS_DIR), server_of(&url))?;
    let response = client.send(Method::GET, &url, |request, _| request).await;
    let response = response.map_err(RequestError::into_message)?;
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(format!("the server responded with {status}")),
    }
}

pub(super) fn body(response: reqwest::Response) -> impl Stream<Item = Result<Bytes, String>> {
    response.bytes_stream().map_err(error_message)
}
