//! Test support: a fake master on a real socket, and a wrapper around the real agent binary.

use prost::Message;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tepui_agent_machine::model::{Resources, wire};
use tepui_protocol::link::agent_link_server::{AgentLink, AgentLinkServer};
use tepui_protocol::{
    link::{self, AgentMessage, MasterMessage, agent_message, master_message},
    log,
};
use tepui_test_support::{
    binaries::binary,
    http,
    ports::free_address,
    process::Signal,
    server::{ServerProcess, daemon_command},
    wait::wait_for,
};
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
            static NEXT_LINK: AtomicU64 = AtomicU64::new(1);
            let link = NEXT_LINK.fetch_add(1, Ordering::Relaxed);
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
    /// The address of its only agent. It is part of the agent's identity, so a restart keeps it.
    agent_address: SocketAddr,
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
            agent_address: free_address().unwrap(),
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
                // The agent may have repeated its registration before it saw the rejection.
                let is_register = matches!(frame.kind, Some(agent_message::Kind::Register(_)));
                if is_register && !self.links.lock().unwrap().contains_key(&link) {
                    continue;
                }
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
            ..Default::default()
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

/// A running agent process.
pub struct AgentProcess {
    server: ServerProcess,
    work_dir: PathBuf,
    master: SocketAddr,
    /// Apart from the work directory, which one test fills up.
    _log_dir: TempDir,
}

fn agent_command(work_dir: &Path, address: SocketAddr, master: SocketAddr) -> Command {
    let mut launcher_dir = binary("tepui-shim");
    launcher_dir.pop();
    let flags = [
        "--containerizers=process",
        "--resources=cpus:4;mem:1024;disk:1000;ports:[31000-31009]",
        "--registration_backoff_factor=50ms",
        &format!("--master={master}"),
        &format!("--launcher_dir={}", launcher_dir.display()),
    ];
    daemon_command("tepui-agent", work_dir, address, &flags).unwrap()
}

impl AgentProcess {
    pub fn start(work_dir: &Path, master: &FakeMaster) -> AgentProcess {
        AgentProcess::start_with(work_dir, master, &[])
    }

    pub fn start_with(work_dir: &Path, master: &FakeMaster, flags: &[&str]) -> AgentProcess {
        let (address, log_dir) = (master.agent_address, tempfile::tempdir().unwrap());
        let mut command = agent_command(work_dir, address, master.address);
        let server = ServerProcess::spawn(command.args(flags), log_dir.path(), address);
        let server = server.and_then(ServerProcess::listening).unwrap();
        wait_for("the agent", TIMEOUT, || {
            http::get(address, "/version").map(Some)
        })
        .unwrap();
        AgentProcess {
            server,
            work_dir: work_dir.to_owned(),
            master: master.address,
            _log_dir: log_dir,
        }
    }

    /// Starts an agent that must refuse to run, and returns its error output.
    pub fn refusal(work_dir: &Path, master: &FakeMaster) -> String {
        let (address, log_dir) = (master.agent_address, tempfile::tempdir().unwrap());
        let mut command = agent_command(work_dir, address, master.address);
        let mut server = ServerProcess::spawn(&mut command, log_dir.path(), address).unwrap();
        assert_eq!(server.wait_for_exit(TIMEOUT).unwrap().code(), Some(1));
        server.output()
    }

    /// Kills the agent with SIGKILL.
    pub fn crash(&mut self) {
        self.server.kill().unwrap();
    }

    /// Sends a signal, waits for the agent to exit, and returns its exit code.
    pub fn signal(&mut self, signal: Signal) -> Option<i32> {
        self.server.signal(signal).unwrap();
        self.server.wait_for_exit(TIMEOUT).unwrap().code()
    }

    /// Sends an HTTP request and returns the status code and body.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let response =
            http::send(self.server.address, method, path, headers, body.as_bytes()).unwrap();
        (response.status, response.text())
    }

    /// Sends a GET request and returns the JSON response.
    pub fn get(&self, path: &str) -> serde_json::Value {
        http::get(self.server.address, path).unwrap()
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
        let _ = self.server.kill();
        // A restarted agent may hold the old port.
        let address = (self.server.address.ip(), 0).into();
        let mut cleanup = agent_command(&self.work_dir, address, self.master);
        let _ = cleanup
            .arg("--recover=cleanup")
            .stdout(Stdio::null())
            .status();
    }
}
