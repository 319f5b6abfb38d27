//! TCP and HTTP checks: which addresses they try, and from which network namespace.
//!
//! On Linux, namespaces are per thread, so a check inside a container with its own network runs on
//! a dedicated thread that enters the namespace and exits afterwards.

use super::request::{self, CheckResponse, HttpRequest};
use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::{fd::AsFd, unix::fs::MetadataExt},
    time::Duration,
};
use tepui_model::wire;

/// Upper limit on any check's timeout, so that its thread eventually exits.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// The endpoint and protocol of a network check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckTarget {
    /// The request to send; `None` to only open a TCP connection.
    http: Option<HttpRequest>,
    port: u16,
    ipv6: bool,
    /// Addresses at which the task may listen, in the order tried. The next is tried only if one
    /// refuses the connection or is unreachable.
    hosts: Vec<IpAddr>,
}

fn loopback(ipv6: bool) -> IpAddr {
    if ipv6 {
        Ipv6Addr::LOCALHOST.into()
    } else {
        Ipv4Addr::LOCALHOST.into()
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
            http: None,
            port,
            ipv6,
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
            http: Some(HttpRequest {
                scheme: scheme.to_owned(),
                host_name: None,
                path: path.to_owned(),
                follow_redirects: true,
                max_body_len: 0,
            }),
            ..tcp
        })
    }

    /// Sets whether redirects are followed, and how many bytes of the body are returned.
    pub fn with_http_options(mut self, follow: bool, body_bytes: usize) -> CheckTarget {
        if let Some(http) = &mut self.http {
            (http.follow_redirects, http.max_body_len) = (follow, body_bytes);
        }
        self
    }

    /// Adds addresses to try when the earlier ones refuse the connection.
    pub fn with_fallback_hosts(
        mut self,
        fallback_hosts: impl IntoIterator<Item = IpAddr>,
    ) -> CheckTarget {
        let ipv6 = self.ipv6;
        for host in fallback_hosts.into_iter().filter(|it| it.is_ipv6() == ipv6) {
            if !self.hosts.contains(&host) {
                self.hosts.push(host);
            }
        }
        self
    }

    /// Replaces the port and the addresses. IPv4 addresses are tried first, or not at all if the
    /// check asks for IPv6. Without a usable address, the loopback address remains.
    pub fn at(mut self, mut hosts: Vec<IpAddr>, port: u16) -> CheckTarget {
        hosts.retain(|it| it.is_ipv6() || !self.ipv6);
        hosts.sort_by_key(IpAddr::is_ipv6);
        if !hosts.is_empty() {
            self.hosts = hosts;
        }
        CheckTarget { port, ..self }
    }

    /// Runs the check once, in the agent's network namespace. An HTTP request is addressed to
    /// `host_name`. It follows no redirects, which would let a task read from any host that the
    /// agent can reach.
    ///
    /// # Errors
    /// Returns a human-readable message if there was no response.
    pub async fn run_on_host(
        mut self,
        host_name: Option<&str>,
        timeout: Option<Duration>,
    ) -> Result<CheckResponse, String> {
        if let Some(http) = &mut self.http {
            http.follow_redirects = false;
            http.host_name = match host_name.map(url::Host::parse) {
                Some(Ok(url::Host::Domain(name))) => Some(name),
                _ => None,
            };
        }
        self.run_here(true, timeout).await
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
        let check = self.run_here(namespace.is_none(), timeout);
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

    /// Tries each address in turn, in the current thread's network namespace. If none is reachable,
    /// returns the first error.
    async fn run_here(
        self,
        in_agent_network: bool,
        timeout: Option<Duration>,
    ) -> Result<CheckResponse, String> {
        let limit = timeout.map_or(MAX_TIMEOUT, |it| it.min(MAX_TIMEOUT));
        let attempts = async {
            let mut first_error = None;
            for host in &self.hosts {
                let address = SocketAddr::new(*host, self.port);
                let result = match &self.http {
                    Some(http) => http.send(address, in_agent_network, limit).await,
                    None => request::connect(address).await,
                };
                match result {
                    Err(error) if error.is_unreachable => {
                        first_error.get_or_insert(error.message);
                    }
                    other => return other.map_err(|it| it.message),
                }
            }
            Err(first_error.unwrap_or_default())
        };
        let result = tokio::time::timeout(limit, attempts).await;
        result.unwrap_or_else(|_| Err(format!("timed out after {} ms", limit.as_millis())))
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

    #[test]
    fn explicit_addresses_replace_loopback_and_ipv4_comes_first() {
        let [v6, v4]: [IpAddr; 2] = ["fd00::7", "127.0.0.7"].map(|it| it.parse().unwrap());
        let hosts = |ipv6, hosts| CheckTarget::tcp(80, ipv6).unwrap().at(hosts, 81).hosts;
        assert_eq!(hosts(false, vec![v6, v4]), [v4, v6]);
        assert_eq!(hosts(false, vec![v6]), [v6]);
        assert_eq!(hosts(true, vec![v4, v6]), [v6]);
        assert_eq!(hosts(false, vec![]), [loopback(false)]);
    }

    #[tokio::test]
    async fn check_on_host_names_the_host_and_follows_no_redirect() {
        let listener = tokio::net::TcpListener::bind("127.0.0.9:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(client.read_u8().await.unwrap());
            }
            let response = b"HTTP/1.1 302 Found\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";
            client.write_all(response).await.unwrap();
            String::from_utf8(request).unwrap()
        });
        let target = CheckTarget::http(80, false, "http", "/a b/ä?q=x y").unwrap();
        let target = target.at(vec![address.ip()], address.port());
        let response = target.run_on_host(Some("agent.test"), None).await;
        assert_eq!(response.unwrap().status, 302);
        let request = server.await.unwrap();
        let host = format!("host: agent.test:{}\r\n", address.port());
        assert!(
            request.starts_with("GET /a%20b/%C3%A4?q=x%20y "),
            "{request}"
        );
        assert!(request.contains(&host), "{request}");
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
