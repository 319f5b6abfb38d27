//! TCP and HTTP checks.
//!
//! The loopback address in the task's network namespace is tried first. On Linux, namespaces are
//! per thread, so a check of a container with its own network runs on a dedicated thread that
//! enters the namespace and exits afterwards.

use std::{
    error::Error,
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::{fd::AsFd, unix::fs::MetadataExt},
    sync::LazyLock,
    time::Duration,
};
use tepui_model::wire;

/// Maximum number of redirects followed.
const MAX_REDIRECTS: usize = 10;
/// Upper limit on any check's timeout, so that its thread eventually exits.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum length of the reported `Content-Type`, in bytes. The task controls the value, and it is
/// included in every status update.
const MAX_CONTENT_TYPE_LEN: usize = 255;

/// The endpoint and protocol of a network check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckTarget {
    protocol: CheckProtocol,
    port: u16,
    /// Addresses at which the task may listen, in the order tried. The next is tried only if the
    /// connection is refused.
    hosts: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CheckProtocol {
    /// Open a TCP connection.
    Tcp,
    /// Send an HTTP GET request.
    Http {
        scheme: String,
        path: String,
        follow_redirects: bool,
        /// Maximum number of body bytes to return.
        max_body_len: usize,
    },
}

/// The response to a network check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckResponse {
    /// The HTTP status code; 0 for a TCP check.
    pub status: u32,
    /// The `Content-Type` header, if the body was requested.
    pub content_type: Option<String>,
    /// The body, truncated to the requested length.
    pub body: Vec<u8>,
}

/// A failed attempt to reach one address.
struct AttemptError {
    connection_refused: bool,
    message: String,
}

impl AttemptError {
    fn new(message: String) -> AttemptError {
        AttemptError {
            connection_refused: false,
            message,
        }
    }

    fn from_error(action: &str, error: &(dyn Error + 'static)) -> AttemptError {
        AttemptError {
            connection_refused: is_connection_refused(error),
            message: format!("{action}: {}", tepui_errors::chain(error)),
        }
    }
}

/// Returns whether an error was caused by a refused connection.
fn is_connection_refused(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
        || error.source().is_some_and(is_connection_refused)
}

/// HTTP clients for tasks in the agent's network namespace, indexed by whether they follow
/// redirects.
static CLIENTS: LazyLock<[Result<reqwest::Client, String>; 2]> =
    LazyLock::new(|| [build_client(false), build_client(true)]);

fn build_client(follow_redirects: bool) -> Result<reqwest::Client, String> {
    tepui_tls::install_crypto();
    let redirect_policy = match follow_redirects {
        true => reqwest::redirect::Policy::limited(MAX_REDIRECTS),
        false => reqwest::redirect::Policy::none(),
    };
    // As in Mesos, certificates are not verified: the check talks to the container itself, so its
    // certificate proves nothing.
    reqwest::Client::builder()
        .redirect(redirect_policy)
        .tls_danger_accept_invalid_certs(true)
        .pool_max_idle_per_host(0)
        .no_proxy()
        .build()
        .map_err(|error| error.to_string())
}

fn loopback(ipv6: bool) -> IpAddr {
    match ipv6 {
        true => Ipv6Addr::LOCALHOST.into(),
        false => Ipv4Addr::LOCALHOST.into(),
    }
}

/// Returns whether a health check uses IPv6.
pub(crate) fn is_ipv6(protocol: Option<i32>) -> bool {
    protocol == Some(wire::network_info::Protocol::IPv6 as i32)
}

impl CheckTarget {
    /// Creates a TCP check of this port.
    ///
    /// # Errors
    /// Fails if the port is out of range.
    pub fn tcp(port: u32, ipv6: bool) -> Result<CheckTarget, String> {
        let port = u16::try_from(port).map_err(|_| format!("port {port} is too large"))?;
        Ok(CheckTarget {
            protocol: CheckProtocol::Tcp,
            port,
            hosts: vec![loopback(ipv6)],
        })
    }

    /// Creates an HTTP GET check that follows redirects.
    ///
    /// # Errors
    /// Fails if the port is out of range.
    pub fn http(port: u32, ipv6: bool, scheme: &str, path: &str) -> Result<CheckTarget, String> {
        let tcp = CheckTarget::tcp(port, ipv6)?;
        Ok(CheckTarget {
            protocol: CheckProtocol::Http {
                scheme: scheme.to_owned(),
                path: path.to_owned(),
                follow_redirects: true,
                max_body_len: 0,
            },
            ..tcp
        })
    }

    /// Sets whether redirects are followed, and how many bytes of the body are returned.
    pub fn with_http_options(mut self, follow: bool, body_bytes: usize) -> CheckTarget {
        if let CheckProtocol::Http {
            follow_redirects,
            max_body_len,
            ..
        } = &mut self.protocol
        {
            (*follow_redirects, *max_body_len) = (follow, body_bytes);
        }
        self
    }

    /// Adds addresses to try when the earlier ones refuse the connection.
    pub fn with_fallback_hosts(
        mut self,
        fallback_hosts: impl IntoIterator<Item = IpAddr>,
    ) -> CheckTarget {
        let ipv6 = self.hosts[0].is_ipv6();
        for host in fallback_hosts.into_iter().filter(|it| it.is_ipv6() == ipv6) {
            if !self.hosts.contains(&host) {
                self.hosts.push(host);
            }
        }
        self
    }

    /// Runs the check once, in the network namespace of process `pid`.
    ///
    /// # Errors
    /// Returns a human-readable message if there was no response.
    pub async fn run(self, pid: u32, timeout: Option<Duration>) -> Result<CheckResponse, String> {
        let namespace = match open_foreign_net_namespace(pid) {
            Ok(it) => it,
            Err(error) => {
                return Err(format!(
                    "cannot open the network namespace of process {pid}: {error}"
                ));
            }
        };
        let limit = timeout.map_or(MAX_TIMEOUT, |it| it.min(MAX_TIMEOUT));
        let in_agent_network = namespace.is_none();
        let check = async move {
            match tokio::time::timeout(limit, self.try_hosts(in_agent_network)).await {
                Ok(result) => result,
                Err(_) => Err(format!("timed out after {} ms", limit.as_millis())),
            }
        };
        let Some(namespace) = namespace else {
            return check.await;
        };
        let (mut sender, receiver) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new()
            .name("check".into())
            .stack_size(256 << 10)
            .spawn(move || {
                let result = rustix::thread::move_into_link_name_space(
                    namespace.as_fd(),
                    Some(rustix::thread::LinkNameSpaceType::Network),
                )
                .map_err(|error| format!("cannot enter the task's network namespace: {error}"))
                .and_then(|()| {
                    // The runtime's helper threads inherit this namespace.
                    tokio::runtime::Builder::new_current_thread()
                        .enable_all()
                        .build()
                        .map_err(|error| error.to_string())
                })
                .and_then(|runtime| {
                    runtime.block_on(async {
                        tokio::select! {
                            result = check => result,
                            // The container has exited in the meantime.
                            () = sender.closed() => Err("the check was canceled".to_owned()),
                        }
                    })
                });
                let _ = sender.send(result);
            });
        thread.map_err(|error| format!("cannot start the check thread: {error}"))?;
        receiver
            .await
            .unwrap_or_else(|_| Err("the check thread exited unexpectedly".into()))
    }

    /// Tries each address in turn. If all refuse the connection, returns the first error.
    async fn try_hosts(self, in_agent_network: bool) -> Result<CheckResponse, String> {
        let mut first_error = None;
        for host in &self.hosts {
            let address = SocketAddr::new(*host, self.port);
            match self.protocol.attempt(address, in_agent_network).await {
                Err(error) if error.connection_refused => {
                    first_error.get_or_insert(error.message);
                }
                other => return other.map_err(|it| it.message),
            }
        }
        Err(first_error.unwrap_or_default())
    }
}

impl CheckProtocol {
    async fn attempt(
        &self,
        address: SocketAddr,
        in_agent_network: bool,
    ) -> Result<CheckResponse, AttemptError> {
        let CheckProtocol::Http {
            scheme,
            path,
            follow_redirects,
            max_body_len,
        } = self
        else {
            let connected = tokio::net::TcpStream::connect(address).await;
            return connected
                .map(|_| CheckResponse::default())
                .map_err(|error| {
                    AttemptError::from_error(&format!("cannot connect to {address}"), &error)
                });
        };
        let client = match in_agent_network {
            true => CLIENTS[usize::from(*follow_redirects)].clone(),
            // A client is tied to the runtime that created it, and hence to that network namespace.
            false => build_client(*follow_redirects),
        };
        let url = format!("{scheme}://{address}{path}");
        let request = client.map_err(AttemptError::new)?.get(&url);
        let response = request.send().await;
        let mut response =
            response.map_err(|error| AttemptError::from_error(&format!("GET {url}"), &error))?;
        let mut result = CheckResponse {
            status: response.status().as_u16().into(),
            ..CheckResponse::default()
        };
        if *max_body_len == 0 {
            return Ok(result);
        }
        let content_type = response.headers().get(reqwest::header::CONTENT_TYPE);
        result.content_type = content_type.map(|it| {
            let mut value = String::from_utf8_lossy(it.as_bytes()).into_owned();
            value.truncate(value.floor_char_boundary(MAX_CONTENT_TYPE_LEN));
            value
        });
        // Keep the start of a body that is cut short or never ends.
        while result.body.len() < *max_body_len
            && let Ok(Some(chunk)) = response.chunk().await
        {
            result.body.extend_from_slice(&chunk);
        }
        result.body.truncate(*max_body_len);
        Ok(result)
    }
}

/// Opens the network namespace of a process. Returns `None` if it is the agent's own.
fn open_foreign_net_namespace(pid: u32) -> io::Result<Option<File>> {
    let task_ns = File::open(format!("/proc/{pid}/ns/net"))?;
    let agent_ns = std::fs::metadata("/proc/self/ns/net")?;
    let metadata = task_ns.metadata()?;
    let same = (metadata.dev(), metadata.ino()) == (agent_ns.dev(), agent_ns.ino());
    Ok((!same).then_some(task_ns))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn run_check(target: CheckTarget) -> Result<CheckResponse, String> {
        let timeout = Some(Duration::from_secs(10));
        target.run(std::process::id(), timeout).await
    }

    #[tokio::test]
    async fn fallback_address_is_tried_when_loopback_refuses() {
        let task_address: IpAddr = "127.0.0.9".parse().unwrap();
        let listener = tokio::net::TcpListener::bind((task_address, 0))
            .await
            .unwrap();
        let port = listener.local_addr().unwrap().port().into();
        let target = CheckTarget::tcp(port, false).unwrap();
        let error = run_check(target.clone()).await.unwrap_err();
        assert!(error.contains("127.0.0.1"), "{error}");
        let fallback_hosts = ["::1".parse().unwrap(), task_address];
        assert_eq!(
            run_check(target.with_fallback_hosts(fallback_hosts)).await,
            Ok(CheckResponse::default())
        );
    }

    /// Starts a server that sends `response` to every request, and returns its port.
    async fn serve_response(response: String) -> u32 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port().into();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let _ = client.read(&mut request).await;
                let _ = client.write_all(response.as_bytes()).await;
            }
        });
        port
    }

    #[tokio::test]
    async fn content_type_is_truncated_at_char_boundary() {
        let content_type = "ä".repeat(1000);
        let response = format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\n\r\nhello");
        let port = serve_response(response).await;
        let target = CheckTarget::http(port, false, "http", "/").unwrap();
        let response = run_check(target.with_http_options(false, 5)).await.unwrap();
        assert_eq!(response.content_type, Some("ä".repeat(127)));
    }

    #[tokio::test]
    async fn redirect_can_be_returned_and_body_is_limited() {
        // The declared content length exceeds the body that is sent.
        let response = "HTTP/1.1 302 Found\r\nlocation: http://nowhere.invalid/\r\n\
                      content-type: text/plain\r\ncontent-length: 99\r\n\r\nhello, world";
        let port = serve_response(response.to_owned()).await;
        let target = CheckTarget::http(port, false, "http", "/").unwrap();
        assert!(run_check(target.clone()).await.is_err());
        let response = run_check(target.with_http_options(false, 5)).await.unwrap();
        assert_eq!(response.status, 302);
        assert_eq!(response.content_type.as_deref(), Some("text/plain"));
        assert_eq!(response.body, b"hello");
    }
}
