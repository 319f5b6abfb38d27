//! Request bodies: bounded, uncompressed, decoded, with refusals as Mesos has them.

use crate::{
    background_pool, respond,
    body_budget::{Place, RATE, Room, TooSlow},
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
    recordio, non_utf8, wire,
};
use tokio::{sync::Semaphore, time::timeout};

/// The largest body taken, also after decompression. An ACCEPT of ten thousand tasks is a
/// few megabytes.
pub const MAX_BODY: usize = 64 << 20;

/// Bodies up to this size are read however many there are.
const SMALL: usize = 1 << 20;

/// Memory for larger ones; who finds none waits, and its socket with it.
const LARGE_BODIES: usize = 4 * MAX_BODY;
pub(crate) static LARGE: Room = Room::new(LARGE_BODIES);

/// Decoded at a time: others need the processors, too, and a message is larger than its bytes.
static DECODING: Semaphore = Semaphore::const_new(2);

/// What a JSON body may take once it is read into values: a million objects would take more.
const MAX_VALUES: usize = 512 << 20;

/// How long a small body may take, or the beginning of a large one, and then the rest: a
/// connection, and the place among the large ones, are not held for less.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Bodies from this size on are decoded where that delays nobody else.
const DECODE_ASIDE: usize = 256 << 10;

/// A refusal, boxed because it is large and rare.
pub type Refusal = Box<Response>;

fn refuse(response: Response) -> Refusal {
    Box::new(response)
}

fn too_large() -> Refusal {
    let reason = format!("the body is larger than the {MAX_BODY} bytes that are taken");
    refuse(respond::text(StatusCode::PAYLOAD_TOO_LARGE, reason))
}

/// Refuses a text that would take too much memory once it is read as JSON, for those that come within something
/// else.
///
/// # Errors
/// 413.
pub fn check_json(text: &[u8]) -> Result<(), Refusal> {
    weigh(&mut Size::default(), text)
}

/// A look at a part of a body, as far as it is JSON.
fn weigh(size: &mut Size, part: &[u8]) -> Result<(), Refusal> {
    if size.add(part) <= MAX_VALUES {
        return Ok(());
    }
    let reason = format!(
        "the body has too many objects and values: they would take more than {MAX_VALUES} bytes of memory"
    );
    Err(refuse(respond::text(StatusCode::PAYLOAD_TOO_LARGE, reason)))
}

fn too_slow() -> Refusal {
    let reason = format!(
        "the body comes too slowly: {SMALL} bytes of it, and then the rest, have to arrive \
         within {} s each",
        PATIENCE.as_secs()
    );
    refuse(respond::text(StatusCode::REQUEST_TIMEOUT, reason))
}

fn pushed_out(_: TooSlow) -> Refusal {
    let reason = format!(
        "the body comes too slowly while others wait: large ones need {RATE} bytes a second then"
    );
    refuse(respond::text(StatusCode::REQUEST_TIMEOUT, reason))
}

fn unreadable(error: &axum::Error) -> Refusal {
    let reason = format!("the body could not be read: {error}");
    refuse(respond::bad_request(reason))
}

/// The whole body, uncompressed. A large one keeps its place among them for as long as these bytes are there: who
/// needs a part of it for longer copies that.
///
/// # Errors
/// 413 beyond [`MAX_BODY`], 408 for one that comes slowly, 400 for a body that is
/// not what Content-Encoding says, 415 for an encoding that is not known.
pub async fn read(headers: &HeaderMap, body: Body) -> Result<Bytes, Refusal> {
    // Whatever its type is said to be: most readers take it for JSON.
    let whole = read_within(headers, body, Size::default, PATIENCE).await?;
    Ok(whole.into_bytes())
}

/// A body, and its place among the large ones while it is worked on.
#[derive(Debug)]
struct Whole {
    bytes: Bytes,
    place: Option<Place>,
}

impl Whole {
    /// Bytes that hold the place.
    fn into_bytes(self) -> Bytes {
        match self.place {
            Some(_) => Bytes::from_owner(self),
            None => self.bytes,
        }
    }
}

impl AsRef<[u8]> for Whole {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn read_within(
    headers: &HeaderMap,
    mut body: Body,
    size: fn() -> Size,
    patience: Duration,
) -> Result<Whole, Refusal> {
    let announced = headers
        .get(header::CONTENT_LENGTH)
        .and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|it| it > MAX_BODY) {
        return Err(too_large());
    }
    let (mut bytes, began) = (BytesMut::new(), Instant::now());
    let mut weight = size();
    timeout(
        patience,
        collect(&mut body, &mut bytes, &mut weight, SMALL, None),
    )
    .await
    .map_err(|_| too_slow())??;
    let mut large = None;
    if bytes.len() > SMALL {
        let all = announced.unwrap_or(MAX_BODY);
        let place = LARGE.enter(bytes.len(), all, began.elapsed()).await;
        bytes.reserve(announced.unwrap_or(0).saturating_sub(bytes.len()));
        let rest = collect(&mut body, &mut bytes, &mut weight, MAX_BODY, Some(&place));
        timeout(patience, rest).await.map_err(|_| too_slow())??;
        place.complete(bytes.len());
        large = Some(place);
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
            // What a small body unpacks to may be large.
            drop(large);
            let place = LARGE.enter(bytes.len(), MAX_BODY, Duration::ZERO).await;
            let unpacked = background_pool::spawn(move || unpack(&bytes, size())).await;
            let unpacked = unpacked.unwrap_or_else(|error| {
                tracing::error!(%error, "a body could not be unpacked");
                Err(refuse(respond::bad_request("the body cannot be unpacked")))
            });
            unpacked.map(|bytes| {
                place.complete(bytes.len());
                let place = Some(place);
                Whole { bytes, place }
            })
        }
        Some(other @ (b"br" | b"compress" | b"deflate" | b"zstd")) => Err(refuse(respond::text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!(
                "Content-Encoding {:?} is not known: gzip or none",
                String::from_utf8_lossy(other)
            ),
        ))),
        // As with Mesos, other words say nothing: some clients name the character set.
        _ => Ok(Whole {
            bytes,
            place: large,
        }),
    }
}

/// Reads until the body ends or there are more bytes than `limit`.
async fn collect(
    body: &mut Body,
    bytes: &mut BytesMut,
    size: &mut Size,
    limit: usize,
    place: Option<&Place>,
) -> Result<(), Refusal> {
    let length = |frame: &Option<Result<Frame<Bytes>, _>>| match frame {
        Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
        _ => 0,
    };
    while bytes.len() <= limit {
        let frame = match place {
            None => body.frame().await,
            Some(place) => place.wait(body.frame(), length).await.map_err(pushed_out)?,
        };
        match frame {
            None => break,
            Some(Ok(frame)) => {
                // Trailers say nothing here.
                if let Ok(data) = frame.into_data() {
                    weigh(size, &data)?;
                    bytes.extend_from_slice(&data);
                }
            }
            Some(Err(error)) => return Err(unreadable(&error)),
        }
    }
    Ok(())
}

/// The content of gzip.
fn unpack(bytes: &[u8], mut size: Size) -> Result<Bytes, Refusal> {
    let mut content = Vec::new();
    // One more than the limit, to tell a body at the limit from one beyond.
    let mut decoder = GzDecoder::new(bytes).take(MAX_BODY as u64 + 1);
    match decoder.read_to_end(&mut content) {
        Ok(length) if length > MAX_BODY => Err(too_large()),
        Ok(_) => weigh(&mut size, &content).map(|()| content.into()),
        Err(_) => Err(refuse(respond::bad_request(
            "Content-Encoding says gzip, but the body is not",
        ))),
    }
}

/// What the Content-Type header says of an API call.
///
/// # Errors
/// 400 without the header, 415 for a type that is not one of JSON and protobuf.
pub fn content_type(headers: &HeaderMap) -> Result<ContentType, Refusal> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        return Err(refuse(respond::bad_request(
            "Expecting 'Content-Type' to be present",
        )));
    };
    message_type(value, "Content-Type")
}

fn message_type(value: &HeaderValue, header: &str) -> Result<ContentType, Refusal> {
    match value.to_str().ok().and_then(ContentType::from_header) {
        Some(found @ (ContentType::Json | ContentType::Protobuf)) => Ok(found),
        _ => Err(refuse(respond::text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("Expecting '{header}' of application/json or application/x-protobuf"),
        ))),
    }
}

/// The value of the Accept headers, joined.
pub fn accept(headers: &HeaderMap) -> Option<String> {
    let values: Vec<&str> = headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|it| it.to_str().ok())
        .collect();
    (!values.is_empty()).then(|| values.join(","))
}

/// The type in which to answer an API call.
///
/// # Errors
/// 406 when neither JSON nor protobuf is taken.
pub fn negotiate(headers: &HeaderMap) -> Result<ContentType, Refusal> {
    tepui_proto::media::negotiate(accept(headers).as_deref()).map_err(|_| {
        refuse(respond::text(
            StatusCode::NOT_ACCEPTABLE,
            "Expecting 'Accept' to allow application/json or application/x-protobuf",
        ))
    })
}

/// A decoded call.
#[derive(Debug)]
pub struct Decoded<M> {
    /// The message.
    pub message: M,
    /// The body, when it was protobuf: it holds fields that this version does not know.
    pub raw: Option<Bytes>,
    /// How it came.
    pub content_type: ContentType,
}

/// Reads an API call: method, type, body, in Mesos' order.
///
/// # Errors
/// 405, 400, 415, 413 with a text.
pub async fn call<M: prost::Message + prost::Name + Default + 'static>(
    method: &Method,
    headers: &HeaderMap,
    body: Body,
) -> Result<Decoded<M>, Refusal> {
    call_as(method, headers, body, Ok).await
}

/// As [`call`], and makes something of it, which of a large call takes long as well.
///
/// # Errors
/// As there, and those of `make`.
pub async fn call_as<M: prost::Message + prost::Name + Default, T: Send + 'static>(
    method: &Method,
    headers: &HeaderMap,
    body: Body,
    make: impl FnOnce(Decoded<M>) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    respond::check_method(method, "POST")?;
    let content_type = content_type(headers)?;
    let size: fn() -> Size = match content_type {
        ContentType::Protobuf => Size::of_no_json,
        _ => Size::default,
    };
    let Whole { bytes, place } = read_within(headers, body, size, PATIENCE).await?;
    let work = move |bytes| {
        let made = decode(content_type, bytes).and_then(make);
        drop(place);
        made
    };
    let made = decoding(bytes, work).await;
    let broken = || refuse(respond::bad_request("the body cannot be decoded"));
    made.unwrap_or_else(|| Err(broken()))
}

/// Makes something of the bytes of a message, where that delays nobody when there are many of them; nothing
/// when `make` panics.
pub async fn decoding<T: Send + 'static>(
    bytes: Bytes,
    make: impl FnOnce(Bytes) -> T + Send + 'static,
) -> Option<T> {
    if bytes.len() < DECODE_ASIDE {
        return Some(make(bytes));
    }
    // Never closed.
    let turn = DECODING.acquire().await.ok();
    let work = move || {
        let made = make(bytes);
        drop(turn);
        made
    };
    let made = background_pool::spawn(work).await;
    made.inspect_err(|error| tracing::error!(%error, "a message could not be decoded"))
        .ok()
}

/// Reads the first call of a stream of them (`application/recordio`), whose type is that of
/// `Message-Content-Type`. What comes behind it is left.
///
/// # Errors
/// 400, 408, 415 with a text.
pub async fn first_call<M: prost::Message + prost::Name + Default>(
    headers: &HeaderMap,
    mut body: Body,
) -> Result<Decoded<M>, Refusal> {
    let Some(value) = headers.get("message-content-type") else {
        return Err(refuse(respond::bad_request(
            "Expecting 'Message-Content-Type' to be present",
        )));
    };
    let content_type = message_type(value, "Message-Content-Type")?;
    let mut decoder = recordio::Decoder::new(SMALL);
    let first = async {
        loop {
            let record = decoder.next_record();
            let bad = |reason: String| refuse(respond::bad_request(reason));
            if let Some(record) = record.map_err(|error| bad(error.to_string()))? {
                return Ok(record);
            }
            match body.frame().await {
                None => return Err(bad("the stream ends before its first call".to_owned())),
                Some(Ok(frame)) => decoder.push(frame.data_ref().map_or(&[], |it| it)),
                Some(Err(error)) => return Err(unreadable(&error)),
            }
        }
    };
    let record = timeout(PATIENCE, first).await.map_err(|_| too_slow())??;
    decode(content_type, record)
}

/// Decodes a body.
///
/// # Errors
/// 400 that names the field.
pub fn decode<M: prost::Message + prost::Name + Default>(
    content_type: ContentType,
    body: Bytes,
) -> Result<Decoded<M>, Refusal> {
    let bad = |error: String| refuse(respond::bad_request(error));
    let (message, raw) = match content_type {
        ContentType::Json => {
            let message = json::decode(&body).or_else(|error| match std::str::from_utf8(&body) {
                Ok(_) => Err(error),
                Err(_) => json::decode(String::from_utf8_lossy(&body).as_bytes()),
            });
            (message.map_err(|error| bad(error.to_string()))?, None)
        }
        _ => {
            let message = wire::decode(body.clone());
            let readable = message
                .is_err()
                .then(|| non_utf8::readable(&M::full_name(), &body));
            let (message, body) = match readable.flatten().map(Bytes::from) {
                Some(readable) => (wire::decode(readable.clone()), readable),
                None => (message, body),
            };
            (message.map_err(|error| bad(error.to_string()))?, Some(body))
        }
    };
    Ok(Decoded {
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
        read.map_err(|refusal| refusal.status().as_u16())
    }

    #[tokio::test]
    async fn a_large_body_has_its_place_until_nobody_holds_it() {
        let room: &'static Room = Box::leak(Box::new(Room::new(10)));
        let enter = || room.enter(10, 10, Duration::ZERO);
        let whole = Whole {
            bytes: Bytes::from_static(b"0123456789"),
            place: Some(enter().await),
        };
        let part = whole.into_bytes().slice(3..5);
        let mut next = std::pin::pin!(enter());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(next.as_mut().poll(&mut context).is_pending());
        assert_eq!(part, "34");
        drop(part);
        next.await;
    }

    #[tokio::test]
    async fn compressed_bodies_are_bounded() {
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

    /// A body that comes in pieces of 64 KiB, `count` of them, and how many were read.
    fn pieces(count: usize) -> (Body, std::sync::Arc<std::sync::atomic::AtomicUsize>) {
        let read = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let counter = read.clone();
        let piece = Bytes::from(vec![b' '; 64 << 10]);
        let pieces = (0..count).map(move |_| {
            counter.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Ok::<_, std::convert::Infallible>(piece.clone())
        });
        (Body::from_stream(futures_util::stream::iter(pieces)), read)
    }

    #[tokio::test]
    async fn bodies_in_pieces_are_whole_and_large_ones_refused() {
        let (body, _) = pieces(100);
        assert_eq!(
            read(&HeaderMap::new(), body).await.unwrap().len(),
            100 << 16
        );
        // No more is read than is needed to know.
        let (body, count) = pieces(1100);
        let refusal = read(&HeaderMap::new(), body).await.unwrap_err();
        assert_eq!(refusal.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(count.load(std::sync::atomic::Ordering::Relaxed), 1025);
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, (1100u64 << 16).into());
        let (body, count) = pieces(1100);
        let refusal = read(&headers, body).await.unwrap_err();
        assert_eq!(refusal.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(count.load(std::sync::atomic::Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_body_that_stops_gives_its_connection_and_place_away() {
        let stopped = |first: usize| {
            let first = Bytes::from(vec![b' '; first]);
            let first = futures_util::stream::once(std::future::ready(Ok::<
                _,
                std::convert::Infallible,
            >(first.clone())));
            let body = futures_util::StreamExt::chain(first, futures_util::stream::pending());
            tokio::spawn(async {
                let body = Body::from_stream(body);
                let patience = Duration::from_millis(20);
                read_within(&HeaderMap::new(), body, Size::default, patience).await
            })
        };
        // More large ones than there are places.
        let mut sizes = vec![SMALL + 1; 9];
        sizes.extend([1, SMALL]);
        for refusal in sizes.into_iter().map(stopped).collect::<Vec<_>>() {
            let refusal = refusal.await.unwrap().unwrap_err();
            assert_eq!(refusal.status(), StatusCode::REQUEST_TIMEOUT);
        }
    }

    #[tokio::test]
    async fn bodies_that_stop_hold_no_other_up() {
        let stopped = || {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_LENGTH, (MAX_BODY as u64).into());
            let first = Ok::<_, std::convert::Infallible>(Bytes::from(vec![b' '; SMALL + 1]));
            let first = futures_util::stream::once(std::future::ready(first));
            let body = futures_util::StreamExt::chain(first, futures_util::stream::pending());
            tokio::spawn(async move { read(&headers, Body::from_stream(body)).await.is_ok() })
        };
        let stopped: Vec<_> = (0..9).map(|_| stopped()).collect();
        let whole = read(&HeaderMap::new(), Body::from(vec![b' '; SMALL + 1])).await;
        assert_eq!(whole.unwrap().len(), SMALL + 1);
        assert!(
            stopped.iter().all(|it| !it.is_finished()),
            "nobody had to go"
        );
        for it in stopped {
            it.abort();
        }
    }

    #[tokio::test]
    async fn a_body_of_a_million_objects_is_413() {
        let body = |count| Body::from(format!("[{}0]", "{\"a\":0},".repeat(count)));
        assert!(read(&HeaderMap::new(), body(100_000)).await.is_ok());
        let refusal = read(&HeaderMap::new(), body(1_000_000)).await.unwrap_err();
        assert_eq!(refusal.status(), StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[tokio::test]
    async fn a_body_beyond_the_limit_is_413() {
        let large = Body::from(vec![0; MAX_BODY + 1]);
        let refusal = read(&HeaderMap::new(), large).await.unwrap_err();
        assert_eq!(refusal.status(), StatusCode::PAYLOAD_TOO_LARGE);
    }
}
