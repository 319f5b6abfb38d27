//! The task behind one link: connects with backoff, and passes a leader's messages on.

use super::legacy_link;
use super::{
    ActiveLink, CONNECT_TIMEOUT, LinkControl, MasterLinks, MasterMessageStream,
    executor_message_len,
};
use crate::shell::{condition_reports::build_report, conditions::HostConditions};
use futures_util::{StreamExt as _, TryStreamExt as _};
use rand::RngExt;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::input::{AgentInput, LinkId};
use tepui_protocol::link::{AgentMessage, Leader, MasterMessage, master_message};
use tepui_protocol::link::{HeldCopies, agent_message};
use tokio::{
    sync::{Notify, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

/// Capacity of a link's send queue: enough for a registration and the status updates of all tasks
/// on a large host. A link that overflows it is too slow and is closed.
const MAX_QUEUED_FRAMES: usize = 16_384;
/// Initial limit of the reconnect delay. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum backoff when a master rejects the agent, which takes operator action to fix.
const MAX_REJECTED_BACKOFF: Duration = Duration::from_secs(60);
/// Delay before retrying an address that leads to an already linked master.
const DUPLICATE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Time without messages after which a link to the leader is dropped (`15 s * 5`), unless the
/// master sets another value at registration. Idle links rely on the transport's keepalive.
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(75);
/// How long to wait for a master's first message. A master of an older release sends no invitation;
/// it must be the leader, or it would have rejected the link.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The period during which a link's master is the leader. Dropping it reports `LinkDown` to the
/// state machine, however the session ends.
struct LeaderSession {
    links: Arc<MasterLinks>,
    link: LinkId,
    term: u64,
}

impl LeaderSession {
    async fn begin(
        links: &Arc<MasterLinks>,
        connection: &LinkConnection,
        term: u64,
        is_older: bool,
    ) -> LeaderSession {
        let held = HeldCopies {
            directory_hash: links.directory.hash(),
            networks_hash: links.networks.hash(),
        };
        let link = {
            let mut state = links.lock();
            state.last_link_id += 1;
            let link = LinkId(state.last_link_id);
            let active = ActiveLink {
                queued_message_bytes: connection.queued_message_bytes.clone(),
                frames: connection.frames.clone(),
                control: connection.control.clone(),
                is_older,
            };
            if !is_older && held != HeldCopies::default() {
                let kind = Some(agent_message::Kind::HeldCopies(held));
                active.send_report(AgentMessage { kind });
            }
            // Before the registration, so that the leader never offers a faulty host.
            if state.conditions != HostConditions::default() {
                active.send_report(build_report(state.conditions, &state.agent_id));
            }
            if let Some(report) = &state.network_report {
                active.send_report(report.clone());
            }
            state.active.insert(link, active);
            link
        };
        let session = LeaderSession {
            links: links.clone(),
            link,
            term,
        };
        links.inbox.send(AgentInput::LinkUp { link, term }).await;
        session
    }
}

impl Drop for LeaderSession {
    fn drop(&mut self) {
        self.links.lock().active.remove(&self.link);
        let (inbox, link) = (self.links.inbox.clone(), self.link);
        self.links
            .runtime
            .spawn(async move { inbox.send(AgentInput::LinkDown { link }).await });
    }
}

/// A connected link. Dropping it removes its entries from the [`LinkTable`].
struct LinkConnection {
    links: Arc<MasterLinks>,
    address: String,
    queued_message_bytes: Arc<AtomicUsize>,
    frames: mpsc::Sender<AgentMessage>,
    control: Arc<LinkControl>,
}

impl Drop for LinkConnection {
    fn drop(&mut self) {
        let mut state = self.links.lock();
        if let Some(task) = state.tasks.get_mut(&self.address) {
            task.control = None;
        }
        state.linked.retain(|_, linked| *linked != self.address);
    }
}

/// How a connection attempt ended.
enum LinkAttemptOutcome {
    /// The connection failed; retry with backoff.
    Failed,
    /// The master rejected the agent; retry with backoff, which wakeups do not shorten.
    Rejected,
    /// The link closed while the agent was waiting for the response to its registration. This may
    /// recur on every attempt.
    ClosedWhileRegistering,
    /// The same master is already linked through another address.
    Duplicate,
    /// An established link closed, optionally with a requested reconnect delay.
    Closed(Option<Duration>),
}

/// Maintains the link to one master for as long as any source lists its address.
pub(super) async fn maintain_link(links: Arc<MasterLinks>, address: String, wake: Arc<Notify>) {
    let mut backoff = INITIAL_BACKOFF;
    let mut reported = false;
    loop {
        {
            let mut state = links.lock();
            if !state.is_wanted(&address) {
                state.tasks.remove(&address);
                return;
            }
        }
        let (delay, ignore_wakeups) = match run_link_attempt(&links, &address, &mut reported).await
        {
            LinkAttemptOutcome::Failed => {
                backoff = (backoff * 2).min(MAX_BACKOFF);
                (backoff, false)
            }
            LinkAttemptOutcome::Rejected => {
                backoff = (backoff * 2).min(MAX_REJECTED_BACKOFF);
                (backoff, true)
            }
            LinkAttemptOutcome::ClosedWhileRegistering => {
                links.record_registration_failure(
                    &address,
                    "the master closed the link without responding",
                );
                backoff = (backoff * 2).min(MAX_REJECTED_BACKOFF);
                (backoff, false)
            }
            LinkAttemptOutcome::Duplicate => (DUPLICATE_RETRY_INTERVAL, false),
            LinkAttemptOutcome::Closed(retry_delay) => {
                reported = false;
                backoff = INITIAL_BACKOFF;
                // Another address of this master may work, or another master may now be the leader.
                links.wake_other_tasks(&address);
                let delay = retry_delay.unwrap_or(INITIAL_BACKOFF).max(INITIAL_BACKOFF);
                (delay, delay > INITIAL_BACKOFF)
            }
        };
        // Add jitter (50 to 100 % of the delay), so that a cluster's agents do not all reconnect at
        // once.
        let delay = delay.mul_f64(rand::rng().random_range(0.5..1.0));
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            // Leader changes come in bursts, so debounce the wakeup.
            () = wake.notified(), if !ignore_wakeups => {
                tokio::time::sleep(INITIAL_BACKOFF / 4).await;
            }
        }
    }
}

async fn run_link_attempt(
    links: &Arc<MasterLinks>,
    address: &str,
    reported: &mut bool,
) -> LinkAttemptOutcome {
    let mut report = |error: String| {
        // Log only the first of consecutive failures.
        if !std::mem::replace(reported, true) {
            tracing::info!(
                master = address,
                error,
                "cannot connect to the master; retrying"
            );
        }
        LinkAttemptOutcome::Failed
    };
    let (frames, queue) = mpsc::channel(MAX_QUEUED_FRAMES);
    let queued_message_bytes = Arc::new(AtomicUsize::new(0));
    let queued_bytes = queued_message_bytes.clone();
    let queue = ReceiverStream::new(queue).inspect(move |frame| {
        queued_bytes.fetch_sub(executor_message_len(frame), Relaxed);
    });
    let stream = match links.attach(address, queue).await {
        Ok(stream) => stream,
        Err(status) => {
            // Followers of older releases reject the link and name the leader in a header.
            let leader = status
                .metadata()
                .get("tepui-leader")
                .and_then(|it| it.to_str().ok());
            if let Some(leader) = leader
                && leader != address
            {
                links.follow_leader(leader);
            }
            let is_rejected = matches!(
                status.code(),
                Code::Unauthenticated | Code::PermissionDenied
            );
            return match report(status.message().to_owned()) {
                LinkAttemptOutcome::Failed if is_rejected => LinkAttemptOutcome::Rejected,
                outcome => outcome,
            };
        }
    };
    let connection = LinkConnection {
        links: links.clone(),
        address: address.to_owned(),
        queued_message_bytes,
        frames,
        control: Arc::default(),
    };
    match links.lock().tasks.get_mut(address) {
        Some(task) => task.control = Some(connection.control.clone()),
        None => return LinkAttemptOutcome::Failed,
    }
    tracing::debug!(master = address, "link established");
    tokio::select! {
        outcome = receive_messages(links, &connection, stream) => outcome,
        retry_delay = connection.control.closed() => LinkAttemptOutcome::Closed(Some(retry_delay)),
    }
}

/// Forwards a leader's messages to the state machine until the link closes or times out.
async fn receive_messages(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    mut stream: MasterMessageStream,
) -> LinkAttemptOutcome {
    let master = connection.address.as_str();
    let mut session: Option<LeaderSession> = None;
    let mut ping_timeout = DEFAULT_PING_TIMEOUT;
    let mut received_any = false;
    // Until the master announces its link version.
    let mut is_older = true;
    // The agent registers as soon as it is invited.
    let mut is_registering = false;
    let close_outcome = |is_registering| {
        if is_registering {
            LinkAttemptOutcome::ClosedWhileRegistering
        } else {
            LinkAttemptOutcome::Closed(None)
        }
    };
    loop {
        let message = match (&session, received_any) {
            (Some(_), _) => timeout(ping_timeout, stream.try_next()).await,
            (None, true) => Ok(stream.try_next().await),
            (None, false) => timeout(INVITATION_TIMEOUT, stream.try_next()).await,
        };
        let mut message = match message {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => {
                tracing::info!(master, "the master closed the link");
                return close_outcome(is_registering);
            }
            Ok(Err(error)) => {
                tracing::info!(master, error, "the link to the master failed");
                return close_outcome(is_registering);
            }
            Err(_) if session.is_none() => {
                received_any = true;
                session = Some(LeaderSession::begin(links, connection, 0, true).await);
                continue;
            }
            Err(_) => {
                tracing::warn!(
                    master,
                    ?ping_timeout,
                    "no message from the master within the ping timeout; closing the link"
                );
                return LinkAttemptOutcome::Closed(None);
            }
        };
        received_any = true;
        if is_older {
            legacy_link::upgrade(&mut message);
        }
        let message = match (message.kind, &session) {
            (Some(master_message::Kind::DirectoryUpdate(update)), Some(_)) => {
                if !links.directory.update(update) {
                    // A former leader has changed the copy meanwhile. A new link gets a whole one.
                    return LinkAttemptOutcome::Closed(None);
                }
                continue;
            }
            (Some(master_message::Kind::NetworkUpdate(update)), Some(_)) => {
                links
                    .networks
                    .update(&message.fence.unwrap_or_default(), &update);
                continue;
            }
            (Some(master_message::Kind::AddressUpdate(update)), Some(_)) => {
                if !links.networks.addresses.update(update) {
                    return LinkAttemptOutcome::Closed(None);
                }
                continue;
            }
            (Some(master_message::Kind::TeamDiskLimits(limits)), Some(_)) => {
                links.team_disk_limits.send_replace(limits);
                continue;
            }
            (Some(master_message::Kind::ArchiveMode(mode)), Some(_)) => {
                links.archive.mode.send_replace(Some(mode));
                continue;
            }
            (Some(master_message::Kind::ArchiveReply(reply)), Some(_)) => {
                links.archive.deliver(reply);
                continue;
            }
            (Some(master_message::Kind::Fetch(fetch)), Some(_)) => {
                links.reverse_proxy.handle_fetch(links, master, fetch);
                continue;
            }
            (kind, _) => MasterMessage { kind, ..message },
        };
        match &message.kind {
            Some(master_message::Kind::Leader(leader)) => {
                is_older = leader.link_version == 0;
                if links.is_duplicate(&leader.own, master) {
                    return LinkAttemptOutcome::Duplicate;
                }
                let term = message.fence.as_ref().map_or(0, |it| it.term);
                let previous_link = session.as_ref().map(|it| it.link);
                session = handle_leader_message(links, connection, session, leader, term).await;
                let current_link = session.as_ref().map(|it| it.link);
                is_registering =
                    current_link.is_some() && (is_registering || current_link != previous_link);
            }
            Some(master_message::Kind::Registered(it)) => {
                tracing::info!(master, agent_id = it.agent_id, "registered");
                is_registering = false;
                links.lock().agent_id.clone_from(&it.agent_id);
                links
                    .registered_master
                    .send_replace(Some(master.to_owned()));
                if it.total_ping_timeout_ns > 0 {
                    ping_timeout = Duration::from_nanos(it.total_ping_timeout_ns);
                }
            }
            Some(master_message::Kind::Refused(it)) => {
                links.record_registration_failure(master, &it.message);
            }
            _ => {}
        }
        let is_rejected = matches!(message.kind, Some(master_message::Kind::Refused(_)));
        if let Some(session) = &session {
            let (link, message) = (session.link, Box::new(message));
            links.inbox.send(AgentInput::Master { link, message }).await;
        }
        if is_rejected {
            // The master closes the link now, but the state machine chooses the retry delay. Keep
            // the link in the table so that its `Reconnect` command finds it.
            tokio::time::sleep(CONNECT_TIMEOUT).await;
            return LinkAttemptOutcome::Closed(None);
        }
    }
}

/// Handles a master's announcement of the current leader, and returns the link's new session, if
/// any.
async fn handle_leader_message(
    links: &Arc<MasterLinks>,
    connection: &LinkConnection,
    session: Option<LeaderSession>,
    leader: &Leader,
    term: u64,
) -> Option<LeaderSession> {
    if !leader.here {
        // This master is not the leader, so any session on this link is over.
        drop(session);
        links.follow_leader(&leader.address);
        return None;
    }
    links.set_learned(&leader.masters);
    match session {
        Some(session) if session.term == term => Some(session),
        older => {
            drop(older);
            Some(LeaderSession::begin(links, connection, term, leader.link_version == 0).await)
        }
    }
}
