//! The I/O shell of the [`HostMonitor`]: pings the agents, probes the hosts of silent ones, and
//! reports the result to the state machine and the endpoint table. It runs in every leader term.

use crate::{
    api::context::AppContext,
    flow_control::input_queue::{ConnectionClass, InputSender},
    shell::machine_thread::ReplicaEvent,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap},
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tepui_endpoints::{
    ProbeTarget,
    host_monitor::{CONNECT_TIMEOUT, Connection, HostMonitor, HostState, ROUND_INTERVAL},
    probe_targets,
};
use tepui_master_machine::{
    input::{ConnectionId, MasterInput},
    model::AgentId,
    output::{Destination, MessageBody, OutboxMessage, SendCondition},
};
use tepui_master_query::view::View;
use tepui_protocol::{link, log};
use tokio::{
    net::TcpStream,
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{MissedTickBehavior, timeout},
};

/// Limits on the tasks of a host and on the hosts that are probed at once, which bound the number of
/// open sockets when many agents fall silent together.
const PROBES_PER_HOST: usize = 4;
const MAX_PROBED_HOSTS: usize = 128;

/// The signs of life on one agent link.
#[derive(Debug, Default)]
pub(crate) struct LinkActivity {
    /// Whether a message has arrived since the last round.
    is_heard: AtomicBool,
    /// Whether the link is not being read, because the state machine is behind.
    is_blocked: AtomicBool,
}

impl LinkActivity {
    pub(crate) fn record_heard(&self) {
        self.is_heard.store(true, Relaxed);
    }

    pub(crate) fn set_blocked(&self, is_blocked: bool) {
        self.is_blocked.store(is_blocked, Relaxed);
    }

    fn take_heard(&self) -> bool {
        self.is_heard.swap(false, Relaxed) || self.is_blocked.load(Relaxed)
    }
}

/// A registered agent's link.
#[derive(Debug)]
struct MonitoredLink {
    connection: ConnectionId,
    activity: Arc<LinkActivity>,
}

/// What the monitor shares with the agent links and the endpoint table.
#[derive(Debug, Default)]
pub(crate) struct AgentMonitor {
    /// The latest link of each agent. A closed one is dropped in the next round.
    links: Mutex<HashMap<AgentId, MonitoredLink>>,
    not_serving: watch::Sender<BTreeSet<AgentId>>,
}

impl AgentMonitor {
    /// Records the link on which an agent has registered. It is monitored until the caller drops
    /// `activity`.
    pub(crate) fn on_agent_connected(
        &self,
        agent: &AgentId,
        connection: ConnectionId,
        activity: Arc<LinkActivity>,
    ) {
        activity.record_heard();
        let link = MonitoredLink {
            connection,
            activity,
        };
        self.links.lock().insert(agent.clone(), link);
    }

    /// Follows the agents whose endpoints must be withdrawn.
    pub(crate) fn subscribe_not_serving(&self) -> watch::Receiver<BTreeSet<AgentId>> {
        self.not_serving.subscribe()
    }
}

/// Monitors the agents whenever this master leads, until it shuts down.
pub(crate) async fn run(app: Arc<AppContext>) {
    let source = app.dispatcher.new_connection_id();
    let producer = app.input_queue.connect(source, ConnectionClass::Client);
    let mut fence = app.shared.subscribe_fence();
    loop {
        let is_leading = fence.borrow_and_update().is_some();
        tokio::select! {
            biased;
            () = app.stop.stopped() => return,
            _ = fence.changed() => {}
            Some(()) = monitor_term(&app, &producer), if is_leading => {}
        }
        app.agent_monitor.not_serving.send_replace(BTreeSet::new());
    }
}

fn is_admitted(view: &View, agent: &AgentId) -> bool {
    let record = view.state().agent(agent);
    record.is_some_and(|it| it.state() == log::AgentState::Admitted)
}

/// Runs the rounds of one leader term. Returns `None` once that has ended.
async fn monitor_term(app: &AppContext, producer: &InputSender<ReplicaEvent>) -> Option<()> {
    let mut monitor = HostMonitor::default();
    let view = app.view.snapshot().await?;
    let agents = view.state().agents().map(|(id, _)| id);
    (agents.filter(|it| is_admitted(&view, it))).for_each(|it| monitor.record_heard(it));
    drop(view);
    let mut rounds = tokio::time::interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut probes, permits) = (JoinSet::new(), Arc::new(Semaphore::new(MAX_PROBED_HOSTS)));
    let mut had_silent = false;
    loop {
        rounds.tick().await;
        for (agent, state) in std::iter::from_fn(|| probes.try_join_next()).flatten() {
            monitor.record_probe(&agent, state);
        }
        let mut due = ping_agents(app, &mut monitor);
        // While all agents answer, the view's thread is left asleep.
        if !due.is_empty() {
            let view = app.view.snapshot().await?;
            monitor.retain_admitted(&mut due, |it| is_admitted(&view, it));
            for agent in due {
                let (view, permits) = (view.clone(), permits.clone());
                probes.spawn(async move {
                    let _permit = permits.acquire().await;
                    let record = view.state().agent(&agent);
                    let address = record.and_then(|it| it.address.parse().ok());
                    let targets = probe_targets(view.state(), &agent);
                    let (tasks, own) = tokio::join!(connect_to_tasks(&targets), connect(address));
                    (agent, HostState::from_probe(&tasks, own))
                });
            }
        }
        let not_serving = monitor.not_serving();
        if *app.agent_monitor.not_serving.borrow() != not_serving {
            app.agent_monitor.not_serving.send_replace(not_serving);
        }
        let silent = monitor.silent();
        if std::mem::replace(&mut had_silent, !silent.is_empty()) || had_silent {
            let input = MasterInput::SilentAgents(Arc::new(silent));
            producer.send(input).await;
        }
    }
}

/// Starts a round and sends its pings, which add to the state machine's much slower ones. Returns the
/// agents whose hosts must be probed.
fn ping_agents(app: &AppContext, monitor: &mut HostMonitor) -> Vec<AgentId> {
    let mut links = app.agent_monitor.links.lock();
    links.retain(|agent, link| {
        if link.activity.take_heard() {
            monitor.record_heard(agent);
        }
        Arc::strong_count(&link.activity) > 1
    });
    let round = monitor.next_round();
    let linked = round.pings.iter().filter_map(|it| links.get(it));
    let pings = linked.map(|it| OutboxMessage {
        to: Destination::Agent(it.connection),
        message: MessageBody::ToAgent(Box::new(link::MasterMessage {
            fence: None,
            kind: Some(link::master_message::Kind::Ping(link::Ping {
                connected: true,
            })),
        })),
        condition: SendCondition::Committed,
    });
    let pings = pings.collect();
    drop(links);
    app.dispatcher.deliver(pings);
    round.probes
}

/// Goes on for as long as connections are refused, because a task need not listen on its port.
async fn connect_to_tasks(targets: &[ProbeTarget]) -> Vec<(Connection, bool)> {
    let mut results = Vec::new();
    for batch in targets.chunks(PROBES_PER_HOST) {
        let connections = join_all(batch.iter().map(|it| connect(Some(it.address)))).await;
        let is_known = batch.iter().map(|it| it.is_known_to_listen);
        results.extend(connections.into_iter().zip(is_known));
        if results.iter().any(|(it, _)| *it != Connection::Refused) {
            break;
        }
    }
    results
}

async fn connect(address: Option<SocketAddr>) -> Connection {
    let Some(address) = address else {
        return Connection::Silent;
    };
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Connection::Accepted,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Connection::Refused,
        _ => Connection::Silent,
    }
}
