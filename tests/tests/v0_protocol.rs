//! The v0 (libprocess) protocol against real processes, with a client that can misbehave.
//! `tests/v0/` runs third-party drivers.

use anyhow::{Context as _, Result, ensure};
use prost::Name;
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
};
use tempfile::NamedTempFile;
use tepui_libprocess::{Message, Pid, cram_md5};
use tepui_proto::mesos::{self, internal as v0, v1};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response},
};

const ENABLE: &str = "--enable_v0_api";

/// A libprocess actor that talks to one server.
struct Actor {
    pid: String,
    server: Pid,
    listener: TcpListener,
    link: Option<BufReader<TcpStream>>,
}

impl Actor {
    /// Listens on `ip`. Its own connections come from 127.0.0.1.
    fn at(ip: &str, server: Pid) -> Result<Actor> {
        let listener = TcpListener::bind((ip, 0))?;
        listener.set_nonblocking(true)?;
        Ok(Actor {
            pid: format!("test(1)@{}", listener.local_addr()?),
            server,
            listener,
            link: None,
        })
    }

    fn scheduler(cluster: &Cluster) -> Result<Actor> {
        Actor::at("127.0.0.1", Pid::new("master", cluster.master.address)?)
    }

    fn post(&self, message: &Message) -> Result<Response> {
        let path = format!("/{}/{}", self.server.actor(), message.name);
        let headers = [("Libprocess-From", self.pid.as_str())];
        http::send(
            self.server.address(),
            "POST",
            &path,
            &headers,
            &message.body,
        )
    }

    fn send(&self, message: &impl Name) -> Result<()> {
        let response = self.post(&Message::new(message))?;
        ensure!(response.status == 202, "{}", response.text());
        Ok(())
    }

    /// Writes the messages back to back, and closes its sockets without reading a response.
    fn send_and_exit(self, messages: &[Message]) -> Result<()> {
        let from = self.pid.parse()?;
        let requests = messages
            .iter()
            .flat_map(|it| it.to_request(&from, &self.server));
        let mut socket = TcpStream::connect(self.server.address())?;
        Ok(socket.write_all(&Vec::from_iter(requests))?)
    }

    fn expect_refusal(&self, message: &Message, status: u16, reason: &str) -> Result<()> {
        let response = self.post(message)?;
        let text = response.text();
        ensure!(
            response.status == status && text.contains(reason),
            "{} {text}",
            response.status
        );
        Ok(())
    }

    /// Returns the next message, accepting the server's connection if there is none.
    fn next(&mut self) -> Result<Message> {
        if self.link.is_none() {
            let accept = || Ok(Some(self.listener.accept()?.0));
            let socket = wait_for("a callback", DEFAULT_TIMEOUT, accept)?;
            socket.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
            self.link = Some(BufReader::new(socket));
        }
        let link = self.link.as_mut().context("no link")?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(link.read_line(&mut head)? > 0, "the link was closed");
        }
        ensure!(
            head.contains(&format!("Libprocess-From: {}\r\n", self.server)),
            "{head}"
        );
        let word_after = |prefix| head.split(prefix).nth(1)?.split_whitespace().next();
        let mut body = vec![0; word_after("Content-Length: ").context("length")?.parse()?];
        link.read_exact(&mut body)?;
        Ok(Message {
            name: word_after("POST /test(1)/").context("path")?.to_owned(),
            body: body.into(),
        })
    }

    /// Skips messages until one has the type `M`.
    fn expect<M: Name + Default>(&mut self) -> Result<M> {
        loop {
            let message = self.next().context(M::NAME)?;
            if message.name == M::full_name() {
                return Ok(message.decode()?);
            }
        }
    }

    fn register(&mut self) -> Result<v1::FrameworkId> {
        self.send(&subscribe(None, false))?;
        Ok(self
            .expect::<v0::FrameworkRegisteredMessage>()?
            .framework_id)
    }

    fn expect_error(&mut self, reason: &str) -> Result<()> {
        let error = self.expect::<v0::FrameworkErrorMessage>()?.message;
        ensure!(error.contains(reason), "{error}");
        self.link = None;
        Ok(())
    }

    /// Returns the name of the message that ends the exchange.
    fn authenticate(&mut self, principal: &str, secret: &str) -> Result<String> {
        let pid = self.pid.clone();
        self.send(&v0::AuthenticateMessage { pid })?;
        let mut offered: v0::AuthenticationMechanismsMessage = self.expect()?;
        let mechanism = offered.mechanisms.remove(0);
        self.send(&v0::AuthenticationStartMessage { mechanism })?;
        let challenge = self.expect::<v0::AuthenticationStepMessage>()?.data;
        let data = format!("{principal} {}", cram_md5::digest(secret, &challenge)).into();
        self.send(&v0::AuthenticationStepMessage { data })?;
        let outcome = self.next()?.name;
        self.link = None;
        Ok(outcome)
    }
}

/// Returns the call with which libmesos 1.x registers.
fn subscribe(id: Option<&v1::FrameworkId>, force: bool) -> mesos::scheduler::Call {
    mesos::scheduler::Call {
        r#type: Some(v1::scheduler::call::Type::Subscribe.into()),
        subscribe: Some(mesos::scheduler::call::Subscribe {
            framework_info: v1::FrameworkInfo {
                id: id.cloned(),
                user: "root".to_owned(),
                name: "v0".to_owned(),
                failover_timeout: Some(600.0),
                ..Default::default()
            },
            force: Some(force),
            ..Default::default()
        }),
    }
}

fn v0_call(call: Value) -> Result<Message> {
    let call: v1::scheduler::Call = tepui_proto::json::decode(call.to_string().as_bytes())?;
    Ok(Message {
        name: "mesos.scheduler.Call".to_owned(),
        ..Message::new(&call)
    })
}

fn frameworks(master: SocketAddr) -> Result<Vec<Value>> {
    let state = http::get(master, "/frameworks")?;
    state["frameworks"]
        .as_array()
        .cloned()
        .context("frameworks")
}

fn credentials_file() -> Result<NamedTempFile> {
    let file = NamedTempFile::new()?;
    std::fs::write(&file, "alice right\nbob right\n")?;
    Ok(file)
}

#[test]
fn refusal_names_the_flag_when_the_protocol_is_off() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[])?;
    let register = Message::new(&subscribe(None, false));
    Actor::scheduler(&cluster)?.expect_refusal(&register, 403, ENABLE)?;
    let executor = Actor::at(
        "127.0.0.1",
        Pid::new("slave(1)", cluster.agents[0].address)?,
    )?;
    let register = Message::new(&v0::RegisterExecutorMessage::default());
    executor.expect_refusal(&register, 403, ENABLE)
}

#[test]
fn malformed_messages_and_foreign_addresses_are_refused() -> Result<()> {
    let cluster = Cluster::start(&[ENABLE])?;
    let mut scheduler = Actor::scheduler(&cluster)?;
    let register = Message::new(&subscribe(None, false));
    let mut truncated = register.clone();
    truncated.body.truncate(9);
    scheduler.expect_refusal(&truncated, 400, "invalid protobuf")?;
    let shutdown = Message::new(&v0::ShutdownExecutorMessage {});
    scheduler.expect_refusal(&shutdown, 400, "ShutdownExecutorMessage")?;
    let kill = v0_call(json!({"type": "KILL", "framework_id": {"value": "f"}}))?;
    scheduler.expect_refusal(&kill, 400, "kill")?;
    scheduler.pid = scheduler.pid.replace("127.0.0.1", "localhost");
    scheduler.expect_refusal(&register, 400, "LIBPROCESS_IP")?;

    // No connection can be made to the broadcast address, even without the check.
    let mut unlisted = Actor::at("127.0.0.1", scheduler.server.clone())?;
    unlisted.pid = unlisted.pid.replace("127.0.0.1", "255.255.255.255");
    unlisted.expect_refusal(&register, 403, "--v0_callback_networks")?;
    let pid = unlisted.pid.clone();
    let authenticate = Message::new(&v0::AuthenticateMessage { pid });
    unlisted.expect_refusal(&authenticate, 403, "--v0_callback_networks")?;
    let mut on_loopback = Actor::at("127.0.1.1", scheduler.server)?;
    on_loopback.register()?;
    ensure!(frameworks(cluster.master.address)?[0]["pid"] == on_loopback.pid);
    Ok(())
}

#[test]
fn retries_failover_and_disconnection() -> Result<()> {
    let cluster = Cluster::start(&[ENABLE])?;
    let master = cluster.master.address;
    let mut first = Actor::scheduler(&cluster)?;
    let id = first.register()?;
    ensure!(first.register()? == id && frameworks(master)?.len() == 1);
    first.send(&subscribe(Some(&id), false))?;
    first.expect::<v0::FrameworkReregisteredMessage>()?;

    let mut second = Actor::scheduler(&cluster)?;
    let framework_id = id.clone();
    let unregister = v0::UnregisterFrameworkMessage { framework_id };
    second.send(&unregister)?;
    second.send(&subscribe(Some(&id), false))?;
    second.expect_error("failed over")?;
    let mut third = Actor::scheduler(&cluster)?;
    third.send(&subscribe(Some(&id), true))?;
    ensure!(
        third
            .expect::<v0::FrameworkRegisteredMessage>()?
            .framework_id
            == id
    );
    first.expect_error("failed over")?;
    first.send(&unregister)?;

    third.link = None;
    wait_for("the disconnection", DEFAULT_TIMEOUT, || {
        Ok((frameworks(master)?[0]["connected"] == false).then_some(()))
    })?;
    third.send(&unregister)?;
    third.expect_error("Framework disconnected")
}

#[test]
fn accounts_require_cram_md5_and_acls_apply() -> Result<()> {
    let file = credentials_file()?;
    let credentials = format!("--credentials={}", file.path().display());
    let acls = json!({"register_frameworks": [
        {"principals": {"values": ["bob"]}, "roles": {"type": "NONE"}},
    ]});
    let acls = format!("--acls={acls}");
    // The v1 scheduler API stays open, which must not open the v0 protocol.
    let only_agents = "--authenticate_agents";
    let cluster = Cluster::start(&[ENABLE, &credentials, &acls, only_agents])?;
    let register = subscribe(None, false);

    let mut guest = Actor::scheduler(&cluster)?;
    ensure!(
        guest
            .authenticate("alice", "wrong")?
            .ends_with("FailedMessage")
    );
    ensure!(guest.authenticate("nobody", "")?.ends_with("FailedMessage"));
    guest.send(&register)?;
    guest.expect_error("requires authentication")?;

    let mut bob = Actor::scheduler(&cluster)?;
    ensure!(
        bob.authenticate("bob", "right")?
            .ends_with("CompletedMessage")
    );
    bob.send(&register)?;
    bob.expect_error("not authorized")?;

    let mut alice = Actor::scheduler(&cluster)?;
    alice.authenticate("alice", "right")?;
    alice.register()?;
    let framework = &frameworks(cluster.master.address)?[0];
    ensure!(framework["principal"] == "alice" && framework["pid"].is_null());

    wait_for("throttling", DEFAULT_TIMEOUT, || {
        Ok(guest
            .authenticate("alice", "wrong")?
            .ends_with("ErrorMessage")
            .then_some(()))
    })
}

#[test]
fn with_teams_only_a_deployer_registers_and_only_while_it_is_one() -> Result<()> {
    use crate::teams::site::{Client, private_file};
    let (dir, others) = (
        tempfile::tempdir()?,
        ["agent", "balancer", "dns", "autoscaler"],
    );
    let names = ["ops", "deployer", "viewer", "neighbor", "plain"]
        .iter()
        .chain(&others);
    let accounts = String::from_iter(names.map(|it| format!("{it} secret-of-{it}\n")));
    let credentials = private_file(dir.path(), "credentials", &accounts)?;
    let cluster = Cluster::start(&[ENABLE, &credentials, "--operators=ops"])?;
    let ops = Client::account(cluster.master.address, "ops");
    let grants = String::from_iter(others.map(|it| format!(" --grant {it}={it}")));
    wait_for("teams", DEFAULT_TIMEOUT, || {
        ops.run(&format!("auth enable{grants}")).map(Some)
    })?;
    for line in [
        "team create shop",
        "team create lab",
        "auth grant deployer deployer --team shop",
        "auth grant viewer viewer --team shop",
        "auth grant neighbor deployer --team lab",
    ] {
        ops.run(line)?;
    }
    let mut register = subscribe(None, false);
    #[allow(deprecated)]
    register
        .subscribe
        .iter_mut()
        .for_each(|it| it.framework_info.role = Some("shop".into()));
    let actor = |name: &str| {
        let mut actor = Actor::scheduler(&cluster)?;
        if !name.is_empty() {
            actor.authenticate(name, &format!("secret-of-{name}"))?;
        }
        actor.send(&register).map(|()| actor)
    };
    let mut deployer = actor("deployer")?;
    let id = deployer
        .expect::<v0::FrameworkRegisteredMessage>()?
        .framework_id;
    for name in ["", "viewer", "neighbor", "plain"].iter().chain(&others) {
        let mut other = actor(name)?;
        other.expect_error(if name.is_empty() {
            "requires authentication"
        } else {
            "in team 'shop'"
        })?;
        // Every other call needs the sender's own subscription.
        for kind in (2..32).filter_map(|it| v1::scheduler::call::Type::try_from(it).ok()) {
            other.post(&v0_call(
                json!({"type": kind.as_str_name(), "framework_id": {"value": id.value}}),
            )?)?;
        }
    }
    let framework = ops.get("/frameworks")?.json()?["frameworks"][0].take();
    ensure!(
        framework["active"] == true && framework["user"] == "tepui-team-shop",
        "{framework}"
    );
    ops.run("auth revoke deployer deployer --team shop")?;
    deployer.expect_error("revoked")
}

/// Launches the task `t` on an executor whose part the test plays. Its container reveals the agent's
/// private PID in the file `slave_pid`, and exits when that is deleted.
fn launch_executor(
    cluster: &Cluster,
    scheduler: &Actor,
    framework_id: &v1::FrameworkId,
    offer: &v1::Offer,
) -> Result<Pid> {
    let pid_file = cluster.dir().join("slave_pid");
    let command = format!(
        "echo \"$MESOS_SLAVE_PID\" >{0}; while [ -e {0} ]; do sleep 0.05; done",
        pid_file.display()
    );
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let task = json!({
        "name": "t",
        "task_id": {"value": "t"},
        "agent_id": {"value": offer.agent_id.value},
        "resources": [scalar("cpus", 0.1), scalar("mem", 64.0)],
        "executor": {"executor_id": {"value": "e"}, "command": {"value": command}},
    });
    scheduler.post(&v0_call(json!({
        "type": "ACCEPT",
        "framework_id": {"value": framework_id.value},
        "accept": {
            "offer_ids": [{"value": offer.id.value}],
            "operations": [{"type": "LAUNCH", "launch": {"task_infos": [task]}}],
        },
    }))?)?;
    wait_for("the executor", DEFAULT_TIMEOUT, || {
        Ok(Some(std::fs::read_to_string(&pid_file)?.trim().parse()?))
    })
}

#[test]
fn executor_needs_its_private_pid_and_survives_an_agent_restart() -> Result<()> {
    let file = credentials_file()?;
    let credentials = format!("--http_credentials={}", file.path().display());
    let agent_flags = [ENABLE, &credentials, "--no-switch_user"];
    let mut cluster = Cluster::start(&[ENABLE])?;
    cluster.add_agent(&agent_flags)?;
    let mut scheduler = Actor::scheduler(&cluster)?;
    let framework_id = scheduler.register()?;
    let offered: v0::ResourceOffersMessage = scheduler.expect()?;
    let offer = &offered.offers[0];

    let private_pid = launch_executor(&cluster, &scheduler, &framework_id, offer)?;

    let executor_id = v1::ExecutorId { value: "e".into() };
    let register = v0::RegisterExecutorMessage {
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
    };
    let outsider = Actor::at("127.0.0.1", offered.pids[0].parse()?)?;
    outsider.expect_refusal(&Message::new(&register), 403, "MESOS_SLAVE_PID")?;
    let mut executor = Actor::at("127.0.0.1", private_pid.clone())?;
    executor.send(&register)?;
    let task = executor.expect::<v0::RunTaskMessage>()?.task;
    let other_process = Actor::at("127.0.0.1", private_pid.clone())?;
    other_process.expect_refusal(&Message::new(&register), 403, "not registered")?;
    // The v1 library of libmesos puts the actor name before its paths.
    let health = format!("/{}/health", private_pid.actor());
    ensure!(http::send(private_pid.address(), "GET", &health, &[], &[])?.status == 200);

    cluster.restart_agent(0, &agent_flags)?;
    executor.link = None;
    executor.expect::<v0::ReconnectExecutorMessage>()?;
    let update = v0::StatusUpdate {
        framework_id: framework_id.clone(),
        status: v1::TaskStatus {
            task_id: task.task_id.clone(),
            state: v1::TaskState::TaskRunning.into(),
            ..Default::default()
        },
        uuid: Some(vec![7; 16].into()),
        ..Default::default()
    };
    executor.send(&v0::ReregisterExecutorMessage {
        executor_id,
        framework_id: framework_id.clone(),
        tasks: vec![task],
        updates: vec![update],
    })?;
    executor.expect::<v0::ExecutorReregisteredMessage>()?;
    ensure!(
        executor
            .expect::<v0::StatusUpdateAcknowledgementMessage>()?
            .uuid
            == vec![7; 16]
    );
    let update = scheduler.expect::<v0::StatusUpdateMessage>()?.update;
    ensure!(
        update.status.state() == v1::TaskState::TaskRunning,
        "{update:?}"
    );

    scheduler.send(&v0::UnregisterFrameworkMessage { framework_id })?;
    executor.expect::<v0::ShutdownExecutorMessage>().map(drop)
}

#[test]
fn messages_take_effect_before_the_exit_of_their_sender() -> Result<()> {
    let mut cluster = Cluster::start(&[ENABLE])?;
    cluster.add_agent(&[ENABLE, "--no-switch_user"])?;
    let mut scheduler = Actor::scheduler(&cluster)?;
    let framework_id = scheduler.register()?;
    let offered: v0::ResourceOffersMessage = scheduler.expect()?;
    let agent = launch_executor(&cluster, &scheduler, &framework_id, &offered.offers[0])?;
    let mut executor = Actor::at("127.0.0.1", agent)?;
    let executor_id = v1::ExecutorId { value: "e".into() };
    executor.send(&v0::RegisterExecutorMessage {
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
    })?;
    let task_id = executor.expect::<v0::RunTaskMessage>()?.task.task_id;
    let update = |number: u8, state: v1::TaskState| {
        let update = v0::StatusUpdate {
            framework_id: framework_id.clone(),
            executor_id: Some(executor_id.clone()),
            status: v1::TaskStatus {
                task_id: task_id.clone(),
                state: state.into(),
                ..Default::default()
            },
            uuid: Some(vec![number; 16].into()),
            ..Default::default()
        };
        Message::new(&v0::StatusUpdateMessage {
            update,
            ..Default::default()
        })
    };
    let mut updates = Vec::from_iter((1..20).map(|it| update(it, v1::TaskState::TaskRunning)));
    updates.push(update(20, v1::TaskState::TaskFinished));
    executor.send_and_exit(&updates)?;
    std::fs::remove_file(cluster.dir().join("slave_pid"))?;
    let master = cluster.master.address;
    let state = wait_for("the end of the task", DEFAULT_TIMEOUT, || {
        let state = frameworks(master)?[0]["tasks"][0]["state"].clone();
        Ok((state != "TASK_STAGING" && state != "TASK_RUNNING").then_some(state))
    })?;
    ensure!(state == "TASK_FINISHED", "{state}");

    let kill = json!({"task_id": {"value": "unknown"}});
    let kill = json!({"type": "KILL", "framework_id": {"value": framework_id.value}, "kill": kill});
    let mut calls = vec![v0_call(kill)?; 50];
    calls.push(Message::new(&v0::UnregisterFrameworkMessage {
        framework_id,
    }));
    scheduler.send_and_exit(&calls)?;
    wait_for("the teardown", DEFAULT_TIMEOUT, || {
        Ok(frameworks(master)?.is_empty().then_some(()))
    })
}
