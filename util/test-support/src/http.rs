//! A minimal blocking HTTP/1.1 client. It sends exactly the headers it is given and
//! exposes chunk boundaries.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// How long a test waits for anything before it fails.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Read timeout for the response to a small request. A timeout is treated as no response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A complete HTTP response.
#[derive(Debug)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Headers, with lowercase names.
    pub headers: Vec<(String, String)>,
    /// The body, with the transfer encoding removed.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// Returns the body as a string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// If the body is not valid JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_slice(&self.body)
            .with_context(|| format!("not JSON ({}): {:?}", self.status, self.text()))
    }
}

fn find_header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(header_name, _)| header_name.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.as_str())
}

/// Serializes a request line, `Host` and exactly these other headers.
pub fn request_head(host: &str, method: &str, path: &str, headers: &[(&str, &str)]) -> String {
    let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n");
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head + "\r\n"
}

/// Serializes a request, adding `Host` and `Content-Length`.
pub fn request_bytes(method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let length = body.len().to_string();
    let mut headers = headers.to_vec();
    if !body.is_empty() || matches!(method, "POST" | "PUT" | "PATCH") {
        headers.push(("Content-Length", &length));
    }
    [
        request_head("test", method, path, &headers).as_bytes(),
        body,
    ]
    .concat()
}

/// A connection that is reused for sequential requests.
#[derive(Debug)]
pub struct KeepAliveConnection(BufReader<TcpStream>);

impl KeepAliveConnection {
    /// Connects to `address`.
    ///
    /// # Errors
    /// If the server is unreachable.
    pub fn open(address: SocketAddr) -> Result<KeepAliveConnection> {
        Ok(KeepAliveConnection(BufReader::new(connect(address)?)))
    }

    /// Sends one request and reads the whole response. Returns `None` if the server closes the
    /// connection without responding.
    ///
    /// # Errors
    /// If the response is not valid HTTP.
    pub fn exchange(&mut self, request: &[u8]) -> Result<Option<Response>> {
        let reader = &mut self.0;
        // A debug build on a busy host decodes large requests slowly.
        let decoding_time = Duration::from_secs(2 * (request.len() as u64 >> 20));
        let timeout = RESPONSE_TIMEOUT + decoding_time;
        reader.get_ref().set_read_timeout(Some(timeout))?;
        // The server may reject the request and close the connection before reading all of it.
        let _ = reader.get_mut().write_all(request);
        read_response(reader, request)
    }
}

/// Reads the response to `request`. Returns `None` if there is none.
///
/// # Errors
/// If the response is not valid HTTP.
pub fn read_response(reader: &mut impl BufRead, request: &[u8]) -> Result<Option<Response>> {
    let Some((status, headers)) = read_head(reader)? else {
        return Ok(None);
    };
    let mut body = Vec::new();
    if request.starts_with(b"HEAD ") || status == 204 || status == 304 {
        // These responses have no body, regardless of their headers.
    } else if find_header(&headers, "transfer-encoding").is_some_and(|it| it.contains("chunked")) {
        while let Some(chunk) = read_chunk(reader)? {
            body.extend_from_slice(&chunk);
        }
    } else if let Some(length) = find_header(&headers, "content-length") {
        body.resize(length.parse().context("content-length")?, 0);
        reader
            .read_exact(&mut body)
            .context("reading the response body")?;
    }
    Ok(Some(Response {
        status,
        headers,
        body,
    }))
}

/// Calls [`KeepAliveConnection::exchange`] on a new connection.
///
/// # Errors
/// If the server is unreachable or the response is not valid HTTP.
pub fn exchange(address: SocketAddr, request: &[u8]) -> Result<Option<Response>> {
    KeepAliveConnection::open(address)?.exchange(request)
}

/// Builds a request and sends it with [`exchange`].
///
/// # Errors
/// As for [`exchange`], and if there is no response.
pub fn send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response> {
    exchange(address, &request_bytes(method, path, headers, body))?
        .with_context(|| format!("{method} {path}: connection closed or timed out"))
}

/// Sends a GET request and parses the response as JSON.
///
/// # Errors
/// If the status is not 200 or the body is not JSON.
pub fn get(address: SocketAddr, path: &str) -> Result<Value> {
    let response = send(address, "GET", path, &[], &[])?;
    if response.status != 200 {
        bail!(
            "GET {path} returned {}: {}",
            response.status,
            response.text()
        );
    }
    response.json()
}

/// Sends a POST request with a JSON body.
///
/// # Errors
/// If there is no response.
pub fn post(
    address: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> Result<Response> {
    let mut all_headers = vec![
        ("Content-Type", "application/json"),
        ("Accept", "application/json"),
    ];
    all_headers.extend_from_slice(headers);
    send(
        address,
        "POST",
        path,
        &all_headers,
        body.to_string().as_bytes(),
    )
}

fn connect(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, DEFAULT_TIMEOUT)
        .with_context(|| format!("connecting to {address}"))?;
    stream.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
    stream.set_write_timeout(Some(DEFAULT_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

type ResponseHead = (u16, Vec<(String, String)>);

fn read_head(reader: &mut impl BufRead) -> Result<Option<ResponseHead>> {
    loop {
        let mut line = String::new();
        // A connection reset or timeout is treated like a close.
        if reader.read_line(&mut line).unwrap_or(0) == 0 {
            return Ok(None);
        }
        let status: u16 = line
            .split_whitespace()
            .nth(1)
            .and_then(|it| it.parse().ok())
            .with_context(|| format!("not a status line: {line:?}"))?;
        let mut headers = Vec::new();
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            let line = line.trim_end();
            if line.is_empty() {
                break;
            }
            let (name, value) = line
                .split_once(':')
                .with_context(|| format!("not a header: {line:?}"))?;
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        if status != 100 {
            return Ok(Some((status, headers)));
        }
    }
}

/// Returns whether the error is a broken connection, as opposed to a read timeout.
fn is_disconnect(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<std::io::Error>();
    error.is_some_and(|it| !matches!(it.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

/// Reads one chunk. Returns `None` for the final empty chunk or a closed connection.
fn read_chunk(reader: &mut impl BufRead) -> Result<Option<Vec<u8>>> {
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let length = usize::from_str_radix(line.trim(), 16)
        .with_context(|| format!("not a chunk length: {line:?}"))?;
    let mut chunk = vec![0; length + 2];
    reader.read_exact(&mut chunk)?;
    chunk.truncate(length);
    Ok((length > 0).then_some(chunk))
}

/// An open streaming response.
#[derive(Debug)]
pub struct StreamingResponse {
    /// Status code.
    pub status: u16,
    /// Headers, with lowercase names.
    pub headers: Vec<(String, String)>,
    reader: BufReader<TcpStream>,
}

impl StreamingResponse {
    /// Sends a request and reads the status line and headers of the response.
    ///
    /// # Errors
    /// If there is no response.
    pub fn open(address: SocketAddr, request: &[u8]) -> Result<StreamingResponse> {
        let mut stream = connect(address)?;
        stream.write_all(request)?;
        let mut reader = BufReader::new(stream);
        let (status, headers) =
            read_head(&mut reader)?.context("connection closed without a response")?;
        Ok(StreamingResponse {
            status,
            headers,
            reader,
        })
    }

    /// Returns the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    /// Reads until the connection closes, and fails if the response was complete by then.
    ///
    /// # Errors
    /// Also if the connection stays open.
    pub fn expect_broken(mut self) -> Result<()> {
        let mut rest = Vec::new();
        std::io::Read::read_to_end(&mut self.reader, &mut rest)?;
        anyhow::ensure!(!rest.ends_with(b"0\r\n\r\n"), "the response is complete");
        Ok(())
    }

    /// Returns the next `RecordIO` record, or `None` at the end of the stream. Each chunk must hold
    /// exactly one record.
    ///
    /// # Errors
    /// If the read times out (by default after [`DEFAULT_TIMEOUT`]) or a chunk is not exactly one
    /// record.
    pub fn next_record(&mut self) -> Result<Option<Vec<u8>>> {
        let Some(chunk) = read_chunk(&mut self.reader).context("reading the next record")? else {
            return Ok(None);
        };
        let newline = chunk
            .iter()
            .position(|byte| *byte == b'\n')
            .context("record has no length prefix")?;
        let length: usize = std::str::from_utf8(&chunk[..newline])?.parse()?;
        let record = &chunk[newline + 1..];
        if record.len() != length {
            bail!(
                "chunk holds {} bytes, but the record length is {length}",
                record.len()
            );
        }
        Ok(Some(record.to_vec()))
    }

    /// Returns the next raw chunk, or `None` if the stream has ended, cleanly or not.
    ///
    /// # Errors
    /// If the read times out (by default after [`DEFAULT_TIMEOUT`]).
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>> {
        match read_chunk(&mut self.reader) {
            Err(error) if is_disconnect(&error) => Ok(None),
            chunk => chunk,
        }
    }

    /// Sets how long [`StreamingResponse::next_record`] waits.
    ///
    /// # Errors
    /// If the socket option cannot be set.
    pub fn set_read_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.reader.get_ref().set_read_timeout(Some(timeout))?)
    }
}
