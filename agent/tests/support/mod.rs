//! Test support: a fake master on a real socket, and a wrapper around the real agent binary.

use prost::Message;
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tepui_agent_machine::model::{
    Resources,
    link::{self, AgentMessage, MasterMessage, agent_message, master_message},
    log, wire,
};
use tepui_service::proto::tepui::agent::v1::agent_link_server::{AgentLink, AgentLinkServer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for every wait; long enough that reaching it means failure.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// ID of the only framework.
pub const FRAMEWORK_ID: &str = "framework-0000";

type LinkSender = mpsc::Sender<Result<MasterMessage, Status>>;

struct FakeLinkService {
    frames: mpsc::Sender<(u64, AgentMessage)>,
    links: Arc<Mutex<BTreeMap<u64, LinkSender>>>,
}

#[tonic::async_trait]
impl AgentLink for FakeLinkService {
    type AttachStream = ReceiverStream<Result<MasterMessage, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        // A test queues a few messages at a time.
        let (sender, receiver) = mpsc::channel(64);
        let link = {
            let mut links = self.links.lock().unwrap();
            let link = links.last_key_value().map_or(1, |(it, _)| it + 1);
            let invitation = link::Leader {
                here: true,
                ..Default::default()
            };
            let invitation = MasterMessage {
                // No fence: the test may continue with any term, and the agent must send its full
                // state.
                fence: None,
                kind: Some(master_message::Kind::Leader(invitation)),
            };
            let _ = sender.try_send(Ok(invitation));
            links.insert(link, sender);
            link
        };
        let (frames, mut stream) = (self.frames.clone(), request.into_inner());
        tokio::spawn(async move {
            while let Ok(Some(frame)) = stream.message().await {
                let _ = frames.send((link, frame)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn answer(
        &self,
        _: Request<Streaming<link::AnswerPart>>,
    ) -> Result<Response<link::Answered>, Status> {
        Err(Status::not_found("no such forwarded request"))
    }
}

/// A task to launch on the agent.
pub struct TestTask<'a> {
    pub id: &'a str,
    pub command: &'a str,
    pub edit: fn(&mut wire::TaskInfo),
}

impl<'a> TestTask<'a> {
    pub fn new(id: &'a str, command: &'a str) -> TestTask<'a> {
        TestTask {
            id,
            command,
            edit: |_| {},
        }
    }
}

/// A fake master. It keeps no state other than the messages it received.
pub struct FakeMaster {
    pub address: SocketAddr,
    pub term: u64,
    frames: mpsc::Receiver<(u64, AgentMessage)>,
    links: Arc<Mutex<BTreeMap<u64, LinkSender>>>,
    link: u64,
    sequence: u64,
}

impl FakeMaster {
    pub async fn start() -> FakeMaster {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (frames, received) = mpsc::channel(1024);
        let links: Arc<Mutex<BTreeMap<u64, LinkSender>>> = Arc::default();
        let service = FakeLinkService {
            frames,
            links: links.clone(),
        };
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(AgentLinkServer::new(service))
                .serve_with_incoming(incoming),
        );
        FakeMaster {
            address,
            term: 1,
            frames: received,
            links,
            link: 0,
            sequence: 0,
        }
    }

    /// Returns the first message that `select` maps to `Some`. Earlier ones are discarded.
    pub async fn wait_for_message<T>(
        &mut self,
        description: &str,
        mut select: impl FnMut(agent_message::Kind) -> Option<T>,
    ) -> T {
        let selected = async {
            loop {
                let (link, frame) = self
                    .frames
                    .recv()
                    .await
                    .expect("the link service is running");
                if let Some(selected) = frame.kind.and_then(&mut select) {
                    return (link, selected);
                }
            }
        };
        let (link, selected) = tokio::time::timeout(TIMEOUT, selected)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting for {description}"));
        self.link = link;
        selected
    }

    pub async fn send(&self, kind: master_message::Kind) {
        let message = MasterMessage {
            fence: Some(link::Fence {
                cluster_id: "cluster".into(),
                incarnation: 1,
                term: self.term,
            }),
            kind: Some(kind),
        };
        let link = self
            .links
            .lock()
            .unwrap()
            .get(&self.link)
            .cloned()
            .expect("the agent has opened a link");
        link.send(Ok(message)).await.expect("the link is open");
    }

    /// Rejects the agent's registration and closes its link, as a real master does.
    pub async fn reject(&self, reason: &str) {
        let refused = link::Refused {
            message: reason.into(),
            shutdown: false,
        };
        self.send(master_message::Kind::Refused(refused)).await;
        self.links.lock().unwrap().remove(&self.link);
    }

    pub async fn send_command(&mut self, kind: log::command::Kind) {
        self.sequence += 1;
        let command = log::Command {
            sequence: self.sequence,
            kind: Some(kind),
        };
        self.send(master_message::Kind::Command(command)).await;
    }

    /// Waits for the agent's registration and accepts it.
    pub async fn accept_registration(&mut self) -> link::Register {
        let register = self
            .wait_for_message("registration", |it| match it {
                agent_message::Kind::Register(it) => Some(*it),
                _ => None,
            })
            .await;
        let registered = link::Registered {
            agent_id: "agent-S0".into(),
            total_ping_timeout_ns: 75_000_000_000,
            total: register.total.clone(),
            reregistered: !register.agent_id.is_empty(),
        };
        self.send(master_message::Kind::Registered(registered))
            .await;
        register
    }

    pub async fn launch(&mut self, task: TestTask<'_>) {
        let resources = Resources::parse("cpus:0.1;mem:32", "*").unwrap();
        let mut info = wire::TaskInfo {
            name: task.id.into(),
            task_id: wire::TaskId {
                value: task.id.into(),
            },
            agent_id: wire::AgentId {
                value: "agent-S0".into(),
            },
            resources: resources.to_wire(),
            command: Some(wire::CommandInfo {
                value: Some(task.command.into()),
                ..Default::default()
            }),
            ..Default::default()
        };
        (task.edit)(&mut info);
        let resources = Resources::from_wire(&info.resources).unwrap();
        let framework = wire::FrameworkInfo {
            user: String::new(),
            name: "tests".into(),
            ..Default::default()
        };
        self.send_command(log::command::Kind::RunTask(log::RunTask {
            framework_id: FRAMEWORK_ID.into(),
            framework_info_payload: framework.encode_to_vec().into(),
            task_info_payload: info.encode_to_vec().into(),
            resources: resources.allocate(&"*".into()).to_wire(),
            container_id: format!("container-{}", task.id),
            task_id: task.id.into(),
            ..Default::default()
        }))
        .await;
    }

    pub async fn kill(&mut self, task: &str) {
        self.send_command(log::command::Kind::Kill(log::Kill {
            framework_id: FRAMEWORK_ID.into(),
            task_id: task.into(),
            kill_policy_payload: wire::KillPolicy {
                grace_period: Some(wire::DurationInfo {
                    nanoseconds: 1_000_000_000,
                }),
            }
            .encode_to_vec()
            .into(),
        }))
        .await;
    }

    /// Returns the task's next status update and acknowledges it.
    pub async fn next_update(&mut self, task: &str) -> wire::TaskStatus {
        let status = self.next_update_unacknowledged(task).await;
        self.acknowledge(&status).await;
        status
    }

    /// Returns the task's next status update without acknowledging it.
    pub async fn next_update_unacknowledged(&mut self, task: &str) -> wire::TaskStatus {
        let description = format!("update of {task}");
        self.wait_for_message(&description, |it| match it {
            agent_message::Kind::TaskUpdate(it) => {
                let status = wire::TaskStatus::decode(it.status_payload).unwrap();
                (status.task_id.value == task).then_some(status)
            }
            _ => None,
        })
        .await
    }

    pub async fn acknowledge(&self, status: &wire::TaskStatus) {
        self.send(master_message::Kind::AcknowledgeUpdate(
            link::AcknowledgeUpdate {
                framework_id: FRAMEWORK_ID.into(),
                task_id: status.task_id.value.clone(),
                uuid: status.uuid.clone().expect("updates of agents have a uuid"),
                next: Default::default(),
            },
        ))
        .await;
    }

    /// Acknowledges the task's status updates until one has `state`, and returns that one.
    pub async fn wait_for_state(&mut self, task: &str, state: wire::TaskState) -> wire::TaskStatus {
        loop {
            let status = self.next_update(task).await;
            if status.state() == state {
                return status;
            }
            assert!(
                !tepui_agent_machine::model::task::is_terminal(status.state()),
                "{task} should become {state:?}: {status:?}"
            );
        }
    }
}

/// Builds the shim once, next to the agent binary, and returns its directory.
fn launcher_dir() -> PathBuf {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    SHIM.get_or_init(|| {
        let agent = Path::new(env!("CARGO_BIN_EXE_tepui-agent"));
        let profile = agent.parent().expect("profile directory");
        let target = profile.parent().expect("target directory");
        let mut build = Command::new(std::env::var("CARGO").unwrap_or("cargo".into()));
        build
            .args(["build", "-q", "-p", "tepui-shim", "--target-dir"])
            .arg(target);
        if profile.file_name().is_some_and(|it| it == "release") {
            build.arg("--release");
        }
        assert!(
            build.status().expect("run cargo").success(),
            "build the shim"
        );
        profile.to_owned()
    })
    .clone()
}

/// A running agent process.
pub struct AgentProcess {
    child: Child,
    pub address: SocketAddr,
    work_dir: PathBuf,
    master: SocketAddr,
}

fn agent_command(work_dir: &Path, master: SocketAddr) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tepui-agent"));
    command
        .arg(format!("--work_dir={}", work_dir.display()))
        .arg(format!("--master={master}"))
        .arg(format!("--launcher_dir={}", launcher_dir().display()))
        .args(["--port=0", "--containerizers=process"])
        .args(["--resources=cpus:4;mem:1024;disk:1000;ports:[31000-31009]"])
        .arg("--registration_backoff_factor=50ms");
    command
}

impl AgentProcess {
    pub fn start(work_dir: &Path, master: &FakeMaster) -> AgentProcess {
        AgentProcess::start_with(work_dir, master, &[])
    }

    pub fn start_with(work_dir: &Path, master: &FakeMaster, flags: &[&str]) -> AgentProcess {
        // The port is part of the agent's registered identity, so a restarted agent advertises the
        // same one.
        let saved_port = std::fs::read_to_string(work_dir.join("port-of-test"));
        let port = saved_port.ok().and_then(|it| it.parse::<u16>().ok());
        let mut command = agent_command(work_dir, master.address);
        command.args(flags);
        if let Some(port) = port {
            command.arg(format!("--advertise_port={port}"));
        }
        let mut child = command
            .stdout(Stdio::piped())
            .spawn()
            .expect("the agent starts");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("piped");
        BufReader::new(stdout)
            .read_line(&mut line)
            .expect("the agent's first line");
        let address = line
            .split_once("http://")
            .and_then(|(_, rest)| rest.split_whitespace().next())
            .and_then(|it| it.parse().ok())
            .unwrap_or_else(|| panic!("unexpected first line from the agent: {line:?}"));
        let agent = AgentProcess {
            child,
            address,
            work_dir: work_dir.to_owned(),
            master: master.address,
        };
        if port.is_none() {
            let _ = std::fs::write(work_dir.join("port-of-test"), address.port().to_string());
        }
        agent
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the agent with SIGKILL.
    pub fn crash(&mut self) {
        self.child.kill().expect("kill the agent");
        self.child.wait().expect("wait for the agent");
    }

    /// Sends a signal, waits for the agent to exit, and returns its exit code.
    pub fn signal(&mut self, name: &str) -> Option<i32> {
        let status = Command::new("kill")
            .arg(name)
            .arg(self.pid().to_string())
            .status();
        assert!(status.is_ok_and(|it| it.success()));
        self.child.wait().expect("wait for the agent").code()
    }

    /// Sends an HTTP request and returns the status code and body.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let mut socket = TcpStream::connect(self.address).expect("the agent listens");
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: agent\r\nConnection: close\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str(&format!("Content-Length: {}\r\n\r\n{body}", body.len()));
        socket.write_all(head.as_bytes()).expect("send the request");
        let mut response = Vec::new();
        socket
            .read_to_end(&mut response)
            .expect("read the response");
        let response = String::from_utf8_lossy(&response).into_owned();
        let status = response.split(' ').nth(1).and_then(|it| it.parse().ok());
        let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (
            status.unwrap_or_else(|| panic!("invalid HTTP response: {response:?}")),
            body.to_owned(),
        )
    }

    /// Sends a GET request and returns the JSON response.
    pub fn get(&self, path: &str) -> serde_json::Value {
        let (status, body) = self.request("GET", path, &[], "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}"))
    }

    /// Sends an operator API call and returns the JSON response.
    pub fn call(&self, body: &str) -> serde_json::Value {
        let json = [("Content-Type", "application/json")];
        let (status, response) = self.request("POST", "/api/v1", &json, body);
        assert_eq!(status, 200, "{body}: {response}");
        serde_json::from_str(&response).unwrap_or_default()
    }
}

impl Drop for AgentProcess {
    /// Kills the agent and cleans up its tasks.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let mut cleanup = agent_command(&self.work_dir, self.master);
        let _ = cleanup
            .arg("--recover=cleanup")
            .stdout(Stdio::null())
            .status();
    }
}
