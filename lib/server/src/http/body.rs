//! Reads, decompresses and decodes request bodies within size and time limits, with
//! Mesos-compatible errors.

use crate::{
    background_pool,
    http::{
        body_budget::{BodyBudget, BodyReservation, MIN_TRANSFER_RATE, SlowBodyEvicted},
        respond,
    },
};
use axum::{body::Body, response::Response};
use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Frame;
use std::{
    io::Read,
    time::{Duration, Instant},
};
use tepui_proto::{
    json::{self, Size},
    media::ContentType,
    non_utf8, recordio, wire,
};
use tokio::{sync::Semaphore, time::timeout};

/// Maximum body size, also after decompression. An ACCEPT call with ten thousand tasks is a few
/// megabytes.
pub const MAX_BODY: usize = 64 << 20;

/// Bodies up to this size are read without a permit from the memory budget.
const SMALL_BODY_LIMIT: usize = 1 << 20;

/// Memory budget for larger bodies. When it is exhausted, the request waits and its socket is not
/// read.
const LARGE_BODY_MEMORY: usize = 4 * MAX_BODY;
pub(crate) static LARGE_BODY_BUDGET: BodyBudget = BodyBudget::new(LARGE_BODY_MEMORY);

/// Limits concurrent decoding of large bodies: other work needs the CPUs too, and a decoded message
/// is larger than its encoding.
static DECODE_PERMITS: Semaphore = Semaphore::const_new(2);

/// Maximum estimated memory of a JSON body once parsed. A million objects exceed it.
const MAX_JSON_MEMORY: usize = 512 << 20;

/// Timeout for a small body or the start of a large one, and again for the remainder. It stops
/// slower clients from holding a connection and a budget permit.
pub(crate) const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Bodies of at least this size are decoded on the background pool.
const BACKGROUND_DECODE_THRESHOLD: usize = 256 << 10;

/// An error response, boxed because it is large and rare.
pub type HttpRejection = Box<Response>;

fn reject(response: Response) -> HttpRejection {
    Box::new(response)
}

fn too_large() -> HttpRejection {
    let reason = format!("the request body exceeds the limit of {MAX_BODY} bytes");
    reject(respond::text(StatusCode::PAYLOAD_TOO_LARGE, reason))
}

/// Rejects JSON that would use too much memory once parsed. For JSON that is embedded in another
/// message.
///
/// # Errors
/// 413 if the estimate exceeds the limit.
pub fn check_json_size(text: &[u8]) -> Result<(), HttpRejection> {
    add_json_size(&mut Size::default(), text)
}

/// Adds a chunk of JSON to the memory estimate, and rejects the body once it exceeds the limit.
fn add_json_size(size: &mut Size, part: &[u8]) -> Result<(), HttpRejection> {
    if size.add(part) <= MAX_JSON_MEMORY {
        return Ok(());
    }
    let reason = format!(
        "the request body has too many objects and values: parsing it would use more than \
         {MAX_JSON_MEMORY} bytes of memory"
    );
    Err(reject(respond::text(StatusCode::PAYLOAD_TOO_LARGE, reason)))
}

fn timed_out() -> HttpRejection {
    let reason = format!(
        "timed out reading the request body: the first {SMALL_BODY_LIMIT} bytes and the \
         remainder must each arrive within {} s",
        BODY_READ_TIMEOUT.as_secs()
    );
    reject(respond::text(StatusCode::REQUEST_TIMEOUT, reason))
}

fn evicted(_: SlowBodyEvicted) -> HttpRejection {
    let reason = format!(
        "the request body is arriving too slowly: while other requests wait, large bodies \
         require at least {MIN_TRANSFER_RATE} bytes per second"
    );
    reject(respond::text(StatusCode::REQUEST_TIMEOUT, reason))
}

fn read_failed(error: &axum::Error) -> HttpRejection {
    let reason = format!("cannot read the request body: {error}");
    reject(respond::bad_request(reason))
}

/// Reads and decompresses the whole body.
///
/// A large body holds its budget permit until the returned bytes and all slices of them are
/// dropped. Copy any part that must live longer.
///
/// # Errors
/// 413 if the body exceeds [`MAX_BODY`], 408 if it arrives too slowly, 400 if it does not match its
/// `Content-Encoding`, 415 for an unsupported encoding.
pub async fn read(headers: &HeaderMap, body: Body) -> Result<Bytes, HttpRejection> {
    // Apply the JSON memory limit regardless of `Content-Type`: most callers parse the body as
    // JSON.
    let buffered = read_with_timeout(headers, body, Size::default, BODY_READ_TIMEOUT).await?;
    Ok(buffered.into_bytes())
}

/// A fully read body and, if it is large, its budget permit.
#[derive(Debug)]
struct BufferedBody {
    bytes: Bytes,
    permit: Option<BodyReservation>,
}

impl BufferedBody {
    /// Converts the body into bytes that own the permit.
    fn into_bytes(self) -> Bytes {
        match self.permit {
            Some(_) => Bytes::from_owner(self),
            None => self.bytes,
        }
    }
}

impl AsRef<[u8]> for BufferedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn read_with_timeout(
    headers: &HeaderMap,
    mut body: Body,
    new_size: fn() -> Size,
    read_timeout: Duration,
) -> Result<BufferedBody, HttpRejection> {
    let content_length = headers
        .get(header::CONTENT_LENGTH)
        .and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
    if content_length.is_some_and(|it| it > MAX_BODY) {
        return Err(too_large());
    }
    let (mut bytes, started) = (BytesMut::new(), Instant::now());
    let mut json_size = new_size();
    timeout(
        read_timeout,
        read_up_to(
            &mut body,
            &mut bytes,
            &mut json_size,
            SMALL_BODY_LIMIT,
            None,
        ),
    )
    .await
    .map_err(|_| timed_out())??;
    let mut large_permit = None;
    if bytes.len() > SMALL_BODY_LIMIT {
        let expected_len = content_length.unwrap_or(MAX_BODY);
        let permit = LARGE_BODY_BUDGET
            .reserve(bytes.len(), expected_len, started.elapsed())
            .await;
        bytes.reserve(content_length.unwrap_or(0).saturating_sub(bytes.len()));
        let rest = read_up_to(
            &mut body,
            &mut bytes,
            &mut json_size,
            MAX_BODY,
            Some(&permit),
        );
        timeout(read_timeout, rest)
            .await
            .map_err(|_| timed_out())??;
        permit.complete(bytes.len());
        large_permit = Some(permit);
    }
    if bytes.len() > MAX_BODY {
        return Err(too_large());
    }
    let bytes = bytes.freeze();
    match headers
        .get(header::CONTENT_ENCODING)
        .map(|it| it.as_bytes())
    {
        Some(b"gzip") => {
            // A small compressed body may expand to a large one, so reserve the maximum size.
            drop(large_permit);
            let permit = LARGE_BODY_BUDGET
                .reserve(bytes.len(), MAX_BODY, Duration::ZERO)
                .await;
            let decompressed = background_pool::spawn(move || gunzip(&bytes, new_size())).await;
            let decompressed = decompressed.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot decompress a request body");
                Err(reject(respond::bad_request(
                    "cannot decompress the request body",
                )))
            });
            decompressed.map(|bytes| {
                permit.complete(bytes.len());
                let permit = Some(permit);
                BufferedBody { bytes, permit }
            })
        }
        Some(other @ (b"br" | b"compress" | b"deflate" | b"zstd")) => Err(reject(respond::text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!(
                "unsupported Content-Encoding {:?}: expected gzip or no encoding",
                String::from_utf8_lossy(other)
            ),
        ))),
        // Ignore other values, as Mesos does: some clients put the character set in this header.
        _ => Ok(BufferedBody {
            bytes,
            permit: large_permit,
        }),
    }
}

/// Reads until the body ends or more than `limit` bytes are buffered.
async fn read_up_to(
    body: &mut Body,
    bytes: &mut BytesMut,
    size: &mut Size,
    limit: usize,
    permit: Option<&BodyReservation>,
) -> Result<(), HttpRejection> {
    let length = |frame: &Option<Result<Frame<Bytes>, _>>| match frame {
        Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
        _ => 0,
    };
    while bytes.len() <= limit {
        let frame = match permit {
            None => body.frame().await,
            Some(permit) => permit
                .track_read(body.frame(), length)
                .await
                .map_err(evicted)?,
        };
        match frame {
            None => break,
            Some(Ok(frame)) => {
                // Trailers are ignored.
                if let Ok(data) = frame.into_data() {
                    add_json_size(size, &data)?;
                    bytes.extend_from_slice(&data);
                }
            }
            Some(Err(error)) => return Err(read_failed(&error)),
        }
    }
    Ok(())
}

/// Decompresses a gzip body, enforcing the size limits.
fn gunzip(bytes: &[u8], mut size: Size) -> Result<Bytes, HttpRejection> {
    let mut content = Vec::new();
    // Read one byte past the limit, to distinguish a body at the limit from a larger one.
    let mut decoder = GzDecoder::new(bytes).take(MAX_BODY as u64 + 1);
    match decoder.read_to_end(&mut content) {
        Ok(length) if length > MAX_BODY => Err(too_large()),
        Ok(_) => add_json_size(&mut size, &content).map(|()| content.into()),
        Err(_) => Err(reject(respond::bad_request(
            "Content-Encoding is gzip, but the body is not valid gzip data",
        ))),
    }
}

/// Parses the `Content-Type` header of an API call.
///
/// # Errors
/// 400 if the header is missing, 415 if the type is neither JSON nor protobuf.
pub fn content_type(headers: &HeaderMap) -> Result<ContentType, HttpRejection> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        return Err(reject(respond::bad_request(
            "Expecting 'Content-Type' to be present",
        )));
    };
    message_type(value, "Content-Type")
}

fn message_type(value: &HeaderValue, header: &str) -> Result<ContentType, HttpRejection> {
    match value.to_str().ok().and_then(ContentType::from_header) {
        Some(content_type @ (ContentType::Json | ContentType::Protobuf)) => Ok(content_type),
        _ => Err(reject(respond::text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("Expecting '{header}' of application/json or application/x-protobuf"),
        ))),
    }
}

/// Returns the values of all `Accept` headers, joined by commas.
pub fn accept_header(headers: &HeaderMap) -> Option<String> {
    let values: Vec<&str> = headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|it| it.to_str().ok())
        .collect();
    (!values.is_empty()).then(|| values.join(","))
}

/// Selects the content type of the response to an API call.
///
/// # Errors
/// 406 if the client accepts neither JSON nor protobuf.
pub fn negotiate(headers: &HeaderMap) -> Result<ContentType, HttpRejection> {
    tepui_proto::media::negotiate(accept_header(headers).as_deref()).map_err(|_| {
        reject(respond::text(
            StatusCode::NOT_ACCEPTABLE,
            "Expecting 'Accept' to allow application/json or application/x-protobuf",
        ))
    })
}

/// A decoded API call.
#[derive(Debug)]
pub struct DecodedCall<M> {
    /// The decoded message.
    pub message: M,
    /// The encoded body, if it was protobuf. It preserves fields that this version does not know.
    pub raw: Option<Bytes>,
    /// The encoding of the request.
    pub content_type: ContentType,
}

/// Reads and decodes an API call, validating the method, content type and body in the same order as
/// Mesos.
///
/// # Errors
/// 405, 400, 415 or 413, with a message.
pub async fn read_call<M: prost::Message + prost::Name + Default + 'static>(
    method: &Method,
    headers: &HeaderMap,
    body: Body,
) -> Result<DecodedCall<M>, HttpRejection> {
    read_call_with(method, headers, body, Ok).await
}

/// Like [`read_call`], but also applies `convert`, which for a large call is slow too and runs
/// together with the decoding.
///
/// # Errors
/// Those of [`read_call`] and of `convert`.
pub async fn read_call_with<M: prost::Message + prost::Name + Default, T: Send + 'static>(
    method: &Method,
    headers: &HeaderMap,
    body: Body,
    convert: impl FnOnce(DecodedCall<M>) -> Result<T, HttpRejection> + Send + 'static,
) -> Result<T, HttpRejection> {
    respond::check_method(method, "POST")?;
    let content_type = content_type(headers)?;
    let size: fn() -> Size = match content_type {
        ContentType::Protobuf => Size::for_non_json,
        _ => Size::default,
    };
    let BufferedBody { bytes, permit } =
        read_with_timeout(headers, body, size, BODY_READ_TIMEOUT).await?;
    let work = move |bytes| {
        let result = decode(content_type, bytes).and_then(convert);
        drop(permit);
        result
    };
    let result = run_decoder(bytes, work).await;
    let decode_failed = || reject(respond::bad_request("cannot decode the request body"));
    result.unwrap_or_else(|| Err(decode_failed()))
}

/// Applies `convert` to the bytes of a message, on the background pool if the message is large.
/// Returns `None` if `convert` panics there.
pub async fn run_decoder<T: Send + 'static>(
    bytes: Bytes,
    convert: impl FnOnce(Bytes) -> T + Send + 'static,
) -> Option<T> {
    if bytes.len() < BACKGROUND_DECODE_THRESHOLD {
        return Some(convert(bytes));
    }
    // The semaphore is never closed.
    let decode_permit = DECODE_PERMITS.acquire().await.ok();
    let work = move || {
        let result = convert(bytes);
        drop(decode_permit);
        result
    };
    let result = background_pool::spawn(work).await;
    result
        .inspect_err(|error| tracing::error!(%error, "cannot decode a message"))
        .ok()
}

/// An `application/recordio` request body: a stream of calls, encoded as given by
/// `Message-Content-Type`.
#[derive(Debug)]
pub struct CallStream {
    body: Body,
    decoder: recordio::Decoder,
    content_type: ContentType,
}

impl CallStream {
    /// Reads the first call, and returns it with the rest of the stream.
    ///
    /// # Errors
    /// 400, 408 or 415, with a message.
    pub async fn open<M: prost::Message + prost::Name + Default>(
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(M, CallStream), HttpRejection> {
        let value = headers.get("message-content-type").ok_or_else(|| {
            reject(respond::bad_request(
                "Expecting 'Message-Content-Type' to be present",
            ))
        })?;
        let mut stream = CallStream {
            body,
            decoder: recordio::Decoder::new(SMALL_BODY_LIMIT),
            content_type: message_type(value, "Message-Content-Type")?,
        };
        let first = timeout(BODY_READ_TIMEOUT, stream.next_call()).await;
        let first = first.map_err(|_| timed_out())??.ok_or_else(|| {
            reject(respond::bad_request(
                "the stream ended before its first call",
            ))
        })?;
        Ok((first, stream))
    }

    /// Waits for the next call, without a timeout. Returns `None` at the end of the stream.
    ///
    /// # Errors
    /// 400 if a record is malformed, too large or incomplete.
    pub async fn next_call<M: prost::Message + prost::Name + Default>(
        &mut self,
    ) -> Result<Option<M>, HttpRejection> {
        let bad_request = |reason: String| reject(respond::bad_request(reason));
        loop {
            let record = self.decoder.next_record();
            if let Some(record) = record.map_err(|error| bad_request(error.to_string()))? {
                return decode(self.content_type, record).map(|it| Some(it.message));
            }
            match self.body.frame().await {
                None if self.decoder.is_between_records() => return Ok(None),
                None => return Err(bad_request("the stream ended inside a record".to_owned())),
                Some(Ok(frame)) => self.decoder.push(frame.data_ref().map_or(&[], |it| it)),
                Some(Err(error)) => return Err(read_failed(&error)),
            }
        }
    }
}

/// Decodes a JSON or protobuf body.
///
/// # Errors
/// 400, with a message that names the invalid field.
pub fn decode<M: prost::Message + prost::Name + Default>(
    content_type: ContentType,
    body: Bytes,
) -> Result<DecodedCall<M>, HttpRejection> {
    let bad_request = |error: String| reject(respond::bad_request(error));
    let (message, raw) = match content_type {
        ContentType::Json => {
            let message = json::decode(&body).or_else(|error| match std::str::from_utf8(&body) {
                Ok(_) => Err(error),
                Err(_) => json::decode(String::from_utf8_lossy(&body).as_bytes()),
            });
            (
                message.map_err(|error| bad_request(error.to_string()))?,
                None,
            )
        }
        _ => {
            let message = wire::decode(body.clone());
            let readable = message
                .is_err()
                .then(|| non_utf8::replace_invalid_utf8(&M::full_name(), &body));
            let (message, body) = match readable.flatten().map(Bytes::from) {
                Some(readable) => (wire::decode(readable.clone()), readable),
                None => (message, body),
            };
            (
                message.map_err(|error| bad_request(error.to_string()))?,
                Some(body),
            )
        }
    };
    Ok(DecodedCall {
        message,
        raw,
        content_type,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    async fn read_gzip(content: &[u8]) -> Result<Bytes, u16> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_ENCODING, "gzip".parse().unwrap());
        let read = read(&headers, Body::from(content.to_vec())).await;
        read.map_err(|rejection| rejection.status().as_u16())
    }

    #[tokio::test]
    async fn large_body_holds_its_permit_until_all_slices_are_dropped() {
        let budget: &'static BodyBudget = Box::leak(Box::new(BodyBudget::new(10)));
        let enter = || budget.reserve(10, 10, Duration::ZERO);
        let buffered = BufferedBody {
            bytes: Bytes::from_static(b"0123456789"),
            permit: Some(enter().await),
        };
        let part = buffered.into_bytes().slice(3..5);
        let mut next = std::pin::pin!(enter());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(next.as_mut().poll(&mut context).is_pending());
        assert_eq!(part, "34");
        drop(part);
        next.await;
    }

    #[tokio::test]
    async fn decompressed_size_is_limited() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(b"hello").unwrap();
        let small = encoder.finish().unwrap();
        assert_eq!(read_gzip(&small).await.unwrap(), "hello");
        assert_eq!(read_gzip(b"hello").await, Err(400));

        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        let zeros = vec![0; 1 << 20];
        for _ in 0..65 {
            encoder.write_all(&zeros).unwrap();
        }
        assert_eq!(read_gzip(&encoder.finish().unwrap()).await, Err(413));
    }

    /// Returns a body of `count` chunks of 64 KiB, and a counter of the chunks read.
    fn chunked_body(count: usize) -> (Body, std::sync::Arc<std::sync::atomic::AtomicUsize>) {
        let read = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let counter = read.clone();
        let chunk = Bytes::from(vec![b' '; 64 << 10]);
        let chunks = (0..count).map(move |_| {
            counter.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Ok::<_, std::convert::Infallible>(chunk.clone())
        });
        (Body::from_stream(futures_util::stream::iter(chunks)), read)
    }

    #[tokio::test]
    async fn chunked_bodies_are_reassembled_and_oversized_ones_rejected() {
        let (body, _) = chunked_body(100);
        assert_eq!(
            read(&HeaderMap::new(), body).await.unwrap().len(),
            100 << 16
        );
        // Reading stops as soon as the limit is exceeded.
        let (body, count) = chunked_body(1100);
        let rejection = read(&HeaderMap::new(), body).await.unwrap_err();
        assert_eq!(rejection.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(count.load(std::sync::atomic::Ordering::Relaxed), 1025);
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, (1100u64 << 16).into());
        let (body, count) = chunked_body(1100);
        let rejection = read(&headers, body).await.unwrap_err();
        assert_eq!(rejection.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(count.load(std::sync::atomic::Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn stalled_body_times_out() {
        let stalled = |first: usize| {
            let first = Bytes::from(vec![b' '; first]);
            let first = futures_util::stream::once(std::future::ready(Ok::<
                _,
                std::convert::Infallible,
            >(first.clone())));
            let body = futures_util::StreamExt::chain(first, futures_util::stream::pending());
            tokio::spawn(async {
                let body = Body::from_stream(body);
                let read_timeout = Duration::from_millis(20);
                read_with_timeout(&HeaderMap::new(), body, Size::default, read_timeout).await
            })
        };
        // More large bodies than fit in the budget.
        let mut sizes = vec![SMALL_BODY_LIMIT + 1; 9];
        sizes.extend([1, SMALL_BODY_LIMIT]);
        for rejection in sizes.into_iter().map(stalled).collect::<Vec<_>>() {
            let rejection = rejection.await.unwrap().unwrap_err();
            assert_eq!(rejection.status(), StatusCode::REQUEST_TIMEOUT);
        }
    }

    #[tokio::test]
    async fn stalled_bodies_do_not_block_others() {
        let stalled = || {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_LENGTH, (MAX_BODY as u64).into());
            let first =
                Ok::<_, std::convert::Infallible>(Bytes::from(vec![b' '; SMALL_BODY_LIMIT + 1]));
            let first = futures_util::stream::once(std::future::ready(first));
            let body = futures_util::StreamExt::chain(first, futures_util::stream::pending());
            tokio::spawn(async move { read(&headers, Body::from_stream(body)).await.is_ok() })
        };
        let stalled: Vec<_> = (0..9).map(|_| stalled()).collect();
        let buffered = read(
            &HeaderMap::new(),
            Body::from(vec![b' '; SMALL_BODY_LIMIT + 1]),
        )
        .await;
        assert_eq!(buffered.unwrap().len(), SMALL_BODY_LIMIT + 1);
        assert!(
            stalled.iter().all(|it| !it.is_finished()),
            "no stalled body should be evicted"
        );
        for task in stalled {
            task.abort();
        }
    }

    #[tokio::test]
    async fn body_with_a_million_objects_is_413() {
        let body = |count| Body::from(format!("[{}0]", "{\"a\":0},".repeat(count)));
        assert!(read(&HeaderMap::new(), body(100_000)).await.is_ok());
        let rejection = read(&HeaderMap::new(), body(1_000_000)).await.unwrap_err();
        assert_eq!(rejection.status(), StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[tokio::test]
    async fn oversized_body_is_413() {
        let large = Body::from(vec![0; MAX_BODY + 1]);
        let rejection = read(&HeaderMap::new(), large).await.unwrap_err();
        assert_eq!(rejection.status(), StatusCode::PAYLOAD_TOO_LARGE);
    }
}
