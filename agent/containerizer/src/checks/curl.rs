//! Repeats an HTTP check with the host's `curl` after a failed TLS handshake.
//!
//! rustls has no CBC suites, no RSA key exchange and nothing older than TLS 1.2. Mesos and Marathon
//! check such servers, and a check needs no secrecy. `curl` inherits the network namespace of the
//! thread that starts it.

use super::request::{CheckResponse, HttpRequest, MAX_REDIRECTS, reported_content_type};
use std::{io, net::SocketAddr, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, BufReader},
    process::Command,
};
use url::Url;

/// The program, which is looked up in the agent's `PATH`.
pub(super) const PROGRAM: &str = "curl";
/// Maximum number of bytes read from a response, including the headers of redirects.
const MAX_OUTPUT_LEN: u64 = 256 << 10;
/// Maximum number of bytes read from the error message.
const MAX_ERROR_LEN: u64 = 512;
/// Enables the suites, key sizes and protocol versions that OpenSSL disables by default.
const ALL_CIPHERS: [&str; 2] = ["--ciphers", "ALL:@SECLEVEL=0"];
/// The exit status of a `curl` whose TLS library does not understand [`ALL_CIPHERS`].
const EXIT_BAD_CIPHER_LIST: i32 = 59;

/// Sends `request` for `url` to `address`. Dropping the future kills the process.
///
/// # Errors
/// Returns a human-readable message if there was no response.
pub(super) async fn get(
    program: &str,
    request: &HttpRequest,
    url: &Url,
    address: SocketAddr,
    timeout: Duration,
) -> Result<CheckResponse, String> {
    let mut cipher_options = &ALL_CIPHERS[..];
    loop {
        let mut command = build_command(program, request, url, address, timeout);
        let spawned = command.args(cipher_options).spawn();
        let mut child = spawned.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "install curl on the agent to check a server with legacy TLS".to_owned()
            }
            _ => format!("cannot run curl: {error}"),
        })?;
        let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
            return Err("cannot read the output of curl".to_owned());
        };
        let mut output = BufReader::new(stdout).take(MAX_OUTPUT_LEN);
        if let Some(response) = read_response(&mut output, request).await {
            return Ok(response);
        }
        if output.limit() == 0 {
            return Err(format!(
                "the response headers exceed {MAX_OUTPUT_LEN} bytes"
            ));
        }
        drop(output);
        let mut message = Vec::new();
        let _ = stderr.take(MAX_ERROR_LEN).read_to_end(&mut message).await;
        let exit_code = child.wait().await.ok().and_then(|it| it.code());
        if exit_code != Some(EXIT_BAD_CIPHER_LIST) || cipher_options.is_empty() {
            return Err(match String::from_utf8_lossy(&message).trim() {
                "" => "curl received no HTTP response".to_owned(),
                message => message.to_owned(),
            });
        }
        cipher_options = &[];
    }
}

fn build_command(
    program: &str,
    request: &HttpRequest,
    url: &Url,
    address: SocketAddr,
    timeout: Duration,
) -> Command {
    let mut command = Command::new(program);
    // `--disable` skips `.curlrc`, but only as the first argument.
    command
        .args(["--disable", "--silent", "--show-error", "--globoff"])
        .args(["--insecure", "--tlsv1", "--http1.1", "--noproxy", "*"])
        .args([
            "--proto",
            "=http,https",
            "--no-buffer",
            "--dump-header",
            "-",
        ])
        .args(["--max-time", &(timeout.as_secs() + 1).to_string()])
        .args(["--url", url.as_str()]);
    if request.follow_redirects {
        command.args(["--location", "--max-redirs", &MAX_REDIRECTS.to_string()]);
    }
    if let Some(name) = &request.host_name {
        let (ip, port) = (address.ip(), address.port());
        command.args(["--resolve", &format!("{name}:{port}:{ip}")]);
    }
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|it| ("PATH", it)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Reads the final response from the output of `curl`: the headers of each response, then the body
/// of the last one. Returns `None` if the output ends before that response.
async fn read_response(
    output: &mut (impl AsyncBufRead + Unpin),
    request: &HttpRequest,
) -> Option<CheckResponse> {
    loop {
        let status_line = read_line(output).await?;
        let status: u32 = status_line.split(' ').nth(1)?.parse().ok()?;
        let (mut content_type, mut has_location) = (None, false);
        while let Some((name, value)) = split_header(&read_line(output).await?) {
            has_location |= name.eq_ignore_ascii_case("location");
            if name.eq_ignore_ascii_case("content-type") {
                content_type = Some(reported_content_type(value.trim().as_bytes()));
            }
        }
        let is_followed = request.follow_redirects && has_location && (300..400).contains(&status);
        if is_followed || (status < 200 && status != 101) {
            continue;
        }
        // Keep the start of a body that is cut short or never ends.
        let mut body = Vec::new();
        let mut start = output.take(request.max_body_len as u64);
        let _ = start.read_to_end(&mut body).await;
        return Some(CheckResponse {
            status,
            content_type: content_type.filter(|_| request.max_body_len > 0),
            body,
        });
    }
}

/// Returns a header's name and value, or `None` for the empty line after the headers.
fn split_header(line: &str) -> Option<(&str, &str)> {
    (!line.is_empty()).then(|| line.split_once(':').unwrap_or_default())
}

/// Reads a complete line, without its terminator.
async fn read_line(output: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut line = Vec::new();
    output.read_until(b'\n', &mut line).await.ok()?;
    let line = line.strip_suffix(b"\n")?.trim_ascii_end();
    Some(String::from_utf8_lossy(line).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use tokio::process::Child;

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn request(follow_redirects: bool, max_body_len: usize) -> HttpRequest {
        HttpRequest {
            scheme: "https".into(),
            host_name: Some("agent.test".into()),
            path: "/moved".into(),
            follow_redirects,
            max_body_len,
        }
    }

    fn openssl(dir: &Path, arguments: &str) -> Command {
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).current_dir(dir);
        command.kill_on_drop(true);
        command
    }

    /// Starts a TLS server that responds with the files in `dir`.
    async fn start_server(dir: &Path, options: &str) -> (Child, SocketAddr) {
        let arguments = format!("s_server -HTTP -accept 127.0.0.1:0 -cert cert -key key {options}");
        let mut command = openssl(dir, &arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut server = command.spawn().expect("openssl is installed");
        let mut output = BufReader::new(server.stdout.as_mut().unwrap());
        let address = loop {
            let line = read_line(&mut output).await.expect("the server starts");
            if let Some(address) = line.strip_prefix("ACCEPT ") {
                break address.parse().unwrap();
            }
        };
        (server, address)
    }

    #[tokio::test]
    async fn servers_with_legacy_tls_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        let new_key = "req -x509 -newkey rsa:2048 -nodes -subj /CN=old -keyout key -out cert";
        let created = openssl(dir.path(), new_key).output().await;
        assert!(created.expect("openssl is installed").status.success());
        for (name, response) in [
            ("moved", "HTTP/1.0 302 Found\r\nLocation: /busy\r\n\r\n"),
            (
                "busy",
                "HTTP/1.0 503 Busy\r\nContent-Type: a/b\r\n\r\nwarming up",
            ),
        ] {
            std::fs::write(dir.path().join(name), response).unwrap();
        }
        for options in [
            "-tls1_2 -cipher ECDHE-RSA-AES128-SHA256",
            "-tls1_2 -cipher AES128-GCM-SHA256",
            "-tls1 -cipher AES128-SHA:@SECLEVEL=0",
        ] {
            let (_server, address) = start_server(dir.path(), options).await;
            let response = request(false, 0).send(address, true, TIMEOUT).await;
            assert_eq!(response.expect(options).status, 302);
            let response = request(true, 4).send(address, true, TIMEOUT).await;
            let expected = CheckResponse {
                status: 503,
                content_type: Some("a/b".into()),
                body: b"warm".into(),
            };
            assert_eq!(response.expect(options), expected);
        }
    }

    #[tokio::test]
    async fn errors_say_what_went_wrong() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let request = request(false, 0);
        let error = request.send(address, true, TIMEOUT).await.unwrap_err();
        assert!(error.message.contains("; curl: ("), "{error:?}");
        let url = Url::parse(&format!("https://{address}/")).unwrap();
        let error = get("no-such-curl", &request, &url, address, TIMEOUT).await;
        assert!(error.unwrap_err().starts_with("install curl"));
    }

    #[tokio::test]
    async fn interim_and_incomplete_responses_do_not_count() {
        let status = async |output: &str| {
            let response = read_response(&mut output.as_bytes(), &request(true, 0)).await;
            response.map(|it| it.status)
        };
        let hints = "HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 204\r\n\r\n";
        assert_eq!(status(hints).await, Some(204));
        assert_eq!(status("HTTP/1.1 304 Same\r\n\r\n").await, Some(304));
        assert_eq!(status("HTTP/1.1 302 Go\r\nlocation: /\r\n\r\n").await, None);
        assert_eq!(status("HTTP/1.1 200 OK\r\n").await, None);
    }
}
