//! One look at a task over the network: connect, or ask over HTTP.
//!
//! The loopback address of the task's network namespace is asked first. Namespaces belong to threads
//! in Linux, so a look at a container with its own network runs on a thread of its own that enters the
//! namespace and dies afterwards.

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

/// Redirections that are followed.
const MAX_REDIRECTS: usize = 10;
/// Longest time of a look, whatever its own limit is: its thread has to end some day.
const LONGEST: Duration = Duration::from_secs(3600);
/// Bytes of the name of a body's type. The task answers what it likes, and every status of it says so.
const MAX_CONTENT_TYPE: usize = 255;

/// What to look at over the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    kind: Kind,
    port: u16,
    /// Where the task may listen, in the order in which they are tried; the next one when nobody
    /// listens there.
    hosts: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    /// Connect.
    Tcp,
    /// GET.
    Http {
        scheme: String,
        path: String,
        follows: bool,
        /// Bytes of the body that are wanted.
        body: usize,
    },
}

/// What came back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    /// Of HTTP; 0 for a connection.
    pub status: u32,
    /// What the body is, when it was wanted.
    pub content_type: Option<String>,
    /// As much of it as was wanted.
    pub body: Vec<u8>,
}

/// Why nothing came back.
struct Miss {
    nobody_listens: bool,
    text: String,
}

impl Miss {
    fn new(text: String) -> Miss {
        Miss {
            nobody_listens: false,
            text,
        }
    }

    fn of(what: &str, error: &(dyn Error + 'static)) -> Miss {
        Miss {
            nobody_listens: is_refused(error),
            text: format!("{what}: {}", tepui_errors::chain(error)),
        }
    }
}

/// Whether an error comes of a port on which nobody listens.
fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
        || error.source().is_some_and(is_refused)
}

/// For tasks on our own network; those that follow redirections, and those that do not.
static CLIENTS: LazyLock<[Result<reqwest::Client, String>; 2]> =
    LazyLock::new(|| [client(false), client(true)]);

fn client(follows: bool) -> Result<reqwest::Client, String> {
    tepui_tls::install_crypto();
    let redirections = match follows {
        true => reqwest::redirect::Policy::limited(MAX_REDIRECTS),
        false => reqwest::redirect::Policy::none(),
    };
    // As Mesos has it: whoever runs in the container answers for itself, so its certificate
    // proves nothing.
    reqwest::Client::builder()
        .redirect(redirections)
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

/// Whether a health check asks by IPv6.
pub(crate) fn is_ipv6(protocol: Option<i32>) -> bool {
    protocol == Some(wire::network_info::Protocol::IPv6 as i32)
}

impl Target {
    /// A connection to this port.
    ///
    /// # Errors
    /// It is not a port.
    pub fn tcp(port: u32, ipv6: bool) -> Result<Target, String> {
        let port = u16::try_from(port).map_err(|_| format!("port {port} is too large"))?;
        Ok(Target {
            kind: Kind::Tcp,
            port,
            hosts: vec![loopback(ipv6)],
        })
    }

    /// An answer to GET; the last one behind redirections.
    ///
    /// # Errors
    /// It is not a port.
    pub fn http(port: u32, ipv6: bool, scheme: &str, path: &str) -> Result<Target, String> {
        let tcp = Target::tcp(port, ipv6)?;
        Ok(Target {
            kind: Kind::Http {
                scheme: scheme.to_owned(),
                path: path.to_owned(),
                follows: true,
                body: 0,
            },
            ..tcp
        })
    }

    /// Changes whether redirections are followed, and how much of the body is wanted.
    pub fn answered(mut self, with_redirections: bool, bytes: usize) -> Target {
        if let Kind::Http { follows, body, .. } = &mut self.kind {
            (*follows, *body) = (with_redirections, bytes);
        }
        self
    }

    /// Looks at these addresses as well when nobody listens at the ones before.
    pub fn or_at(mut self, others: impl IntoIterator<Item = IpAddr>) -> Target {
        let ipv6 = self.hosts[0].is_ipv6();
        for it in others.into_iter().filter(|it| it.is_ipv6() == ipv6) {
            if !self.hosts.contains(&it) {
                self.hosts.push(it);
            }
        }
        self
    }

    /// Looks once, in the network namespace of a process.
    ///
    /// # Errors
    /// Why nothing came back, for people.
    pub async fn look(self, pid: u32, timeout: Option<Duration>) -> Result<Answer, String> {
        let namespace = match foreign_namespace(pid) {
            Ok(it) => it,
            Err(error) => return Err(format!("network of process {pid}: {error}")),
        };
        let limit = timeout.map_or(LONGEST, |it| it.min(LONGEST));
        let own_network = namespace.is_none();
        let timed = async move {
            match tokio::time::timeout(limit, self.ask(own_network)).await {
                Ok(result) => result,
                Err(_) => Err(format!("timed out after {} ms", limit.as_millis())),
            }
        };
        let Some(namespace) = namespace else {
            return timed.await;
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
                .map_err(|error| format!("enter the task's network: {error}"))
                .and_then(|()| {
                    // Its helper threads are born in the same namespace.
                    tokio::runtime::Builder::new_current_thread()
                        .enable_all()
                        .build()
                        .map_err(|error| error.to_string())
                })
                .and_then(|runtime| {
                    runtime.block_on(async {
                        tokio::select! {
                            result = timed => result,
                            // The container has ended meanwhile.
                            () = sender.closed() => Err("nobody waits for it".to_owned()),
                        }
                    })
                });
                let _ = sender.send(result);
            });
        thread.map_err(|error| format!("start a thread: {error}"))?;
        receiver
            .await
            .unwrap_or_else(|_| Err("the checking thread died".into()))
    }

    /// Asks one address after the other; the first one's reason is told when nobody listens at any.
    async fn ask(self, own_network: bool) -> Result<Answer, String> {
        let mut first = None;
        for host in &self.hosts {
            let address = SocketAddr::new(*host, self.port);
            match self.kind.ask(address, own_network).await {
                Err(miss) if miss.nobody_listens => {
                    first.get_or_insert(miss.text);
                }
                other => return other.map_err(|it| it.text),
            }
        }
        Err(first.unwrap_or_default())
    }
}

impl Kind {
    async fn ask(&self, address: SocketAddr, own_network: bool) -> Result<Answer, Miss> {
        let Kind::Http {
            scheme,
            path,
            follows,
            body,
        } = self
        else {
            let connected = tokio::net::TcpStream::connect(address).await;
            return connected
                .map(|_| Answer::default())
                .map_err(|error| Miss::of(&format!("connect to {address}"), &error));
        };
        let client = match own_network {
            true => CLIENTS[usize::from(*follows)].clone(),
            // A client belongs to the runtime, hence to the network, that it was made in.
            false => client(*follows),
        };
        let url = format!("{scheme}://{address}{path}");
        let request = client.map_err(Miss::new)?.get(&url);
        let answer = request.send().await;
        let mut answer = answer.map_err(|error| Miss::of(&format!("GET {url}"), &error))?;
        let mut found = Answer {
            status: answer.status().as_u16().into(),
            ..Answer::default()
        };
        if *body == 0 {
            return Ok(found);
        }
        let content_type = answer.headers().get(reqwest::header::CONTENT_TYPE);
        found.content_type = content_type.map(|it| {
            let mut text = String::from_utf8_lossy(it.as_bytes()).into_owned();
            text.truncate(text.floor_char_boundary(MAX_CONTENT_TYPE));
            text
        });
        // A body that breaks off, or never ends, has a beginning all the same.
        while found.body.len() < *body
            && let Ok(Some(chunk)) = answer.chunk().await
        {
            found.body.extend_from_slice(&chunk);
        }
        found.body.truncate(*body);
        Ok(found)
    }
}

/// The network namespace of a process, unless it is our own.
fn foreign_namespace(pid: u32) -> io::Result<Option<File>> {
    let its = File::open(format!("/proc/{pid}/ns/net"))?;
    let ours = std::fs::metadata("/proc/self/ns/net")?;
    let metadata = its.metadata()?;
    let same = (metadata.dev(), metadata.ino()) == (ours.dev(), ours.ino());
    Ok((!same).then_some(its))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn look(target: Target) -> Result<Answer, String> {
        let patience = Some(Duration::from_secs(10));
        target.look(std::process::id(), patience).await
    }

    #[tokio::test]
    async fn a_task_may_listen_at_its_own_address_only() {
        let elsewhere: IpAddr = "127.0.0.9".parse().unwrap();
        let listener = tokio::net::TcpListener::bind((elsewhere, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port().into();
        let target = Target::tcp(port, false).unwrap();
        let alone = look(target.clone()).await.unwrap_err();
        assert!(alone.contains("127.0.0.1"), "{alone}");
        let others = ["::1".parse().unwrap(), elsewhere];
        assert_eq!(look(target.or_at(others)).await, Ok(Answer::default()));
    }

    /// The port of a task that answers every request so.
    async fn answering(answer: String) -> u32 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port().into();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut request = [0; 1024];
                let _ = client.read(&mut request).await;
                let _ = client.write_all(answer.as_bytes()).await;
            }
        });
        port
    }

    #[tokio::test]
    async fn a_type_is_cut_between_characters() {
        let content_type = "ä".repeat(1000);
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\n\r\nhello");
        let port = answering(answer).await;
        let target = Target::http(port, false, "http", "/").unwrap();
        let answer = look(target.answered(false, 5)).await.unwrap();
        assert_eq!(answer.content_type, Some("ä".repeat(127)));
    }

    #[tokio::test]
    async fn a_redirection_is_an_answer_and_a_body_has_a_bound() {
        // It promises more than it ever sends.
        let answer = "HTTP/1.1 302 Found\r\nlocation: http://nowhere.invalid/\r\n\
                      content-type: text/plain\r\ncontent-length: 99\r\n\r\nhello, world";
        let port = answering(answer.to_owned()).await;
        let target = Target::http(port, false, "http", "/").unwrap();
        assert!(look(target.clone()).await.is_err());
        let answer = look(target.answered(false, 5)).await.unwrap();
        assert_eq!(answer.status, 302);
        assert_eq!(answer.content_type.as_deref(), Some("text/plain"));
        assert_eq!(answer.body, b"hello");
    }
}
