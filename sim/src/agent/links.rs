//! Agent links: connecting to the masters, following the leader, and closing dead connections.

use super::{
    AgentEvent, CONNECT_TIMEOUT, INITIAL_BACKOFF, KEEP_ALIVE_INTERVAL, LEADER_ANNOUNCEMENT_TIMEOUT,
    MAX_BACKOFF, SimAgent,
};
use crate::{
    core::SimContext,
    network::{ConnEnd, ConnId, OpenRequest, SimFrame},
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use tepui_agent_machine::{
    input::{AgentInput, LinkId},
    model::wire,
};
use tepui_protocol::link::{self, master_message};

/// Begins the invalid messages that a fault injects. They always make the master close the link.
pub(crate) const FIRST_INVALID_MESSAGE: link::agent_message::Kind =
    link::agent_message::Kind::CommandsDone(link::CommandsDone { up_to: u64::MAX });

impl SimAgent {
    pub(super) fn connect_to_master(&mut self, core: &mut SimContext, master: usize, attempt: u64) {
        let host = self.host();
        let Some(process) = &mut self.process else {
            return;
        };
        let master_link = &mut process.master_links[master];
        if master_link.conn.is_some() || master_link.attempt != attempt || process.stopped {
            return;
        }
        let conn = core.open(host, master, OpenRequest::AgentLink);
        master_link.conn = Some(conn);
        master_link.has_mandatory_delay = false;
        master_link.open = false;
        master_link.has_received = false;
        process.master_by_conn.insert(conn, master);
        self.schedule(core, CONNECT_TIMEOUT, AgentEvent::ConnectTimeout(conn));
    }

    /// Drops the connection to a master and schedules a reconnect with backoff.
    fn schedule_reconnect(&mut self, core: &mut SimContext, conn: ConnId, delay: Option<u64>) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(master) = process.master_by_conn.remove(&conn) else {
            return;
        };
        let master_link = &mut process.master_links[master];
        let was_open = std::mem::take(&mut master_link.open);
        let session = master_link.session.take();
        master_link.conn = None;
        master_link.attempt += 1;
        let attempt = master_link.attempt;
        let max_wait = match (was_open, delay) {
            (true, delay) => {
                master_link.backoff = INITIAL_BACKOFF;
                delay.unwrap_or(INITIAL_BACKOFF).max(INITIAL_BACKOFF)
            }
            (false, _) => {
                master_link.backoff = (master_link.backoff * 2).min(MAX_BACKOFF);
                master_link.backoff
            }
        };
        master_link.has_mandatory_delay = was_open && max_wait > INITIAL_BACKOFF;
        let wait = core.random.between(max_wait / 2, max_wait);
        self.schedule(core, wait, AgentEvent::Connect(master, attempt));
        if let Some((link, _)) = session {
            self.end_session(core, link);
        }
        if was_open {
            self.reconnect_others_soon(core, master);
        }
    }

    fn end_session(&mut self, core: &mut SimContext, link: LinkId) {
        if let Some(process) = &mut self.process {
            process.links.remove(&link);
            self.enqueue_input(core, AgentInput::LinkDown { link });
        }
    }

    /// Reports a link to the state machine, which happens only once its master is the leader.
    fn begin_session(&mut self, core: &mut SimContext, master: usize, conn: ConnId, term: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        process.links_created += 1;
        let link = LinkId(process.links_created);
        process.links.insert(link, conn);
        let previous = process.master_links[master].session.replace((link, term));
        if let Some((previous, _)) = previous {
            self.end_session(core, previous);
        }
        self.enqueue_input(core, AgentInput::LinkUp { link, term });
    }

    /// Treats a silent master as the leader: a master of an older release sends no announcement,
    /// and rejects the link unless it leads.
    pub(super) fn handle_announcement_timeout(&mut self, core: &mut SimContext, conn: ConnId) {
        let Some(process) = &self.process else { return };
        if let Some(master) = process.master_by_conn.get(&conn).copied()
            && process.master_links[master].open
            && !process.master_links[master].has_received
        {
            self.begin_session(core, master, conn, 0);
        }
    }

    /// Reconnects early to the other masters, since one of them may be the new leader.
    fn reconnect_others_soon(&mut self, core: &mut SimContext, except: usize) {
        for master in (0..core.shape.masters).filter(|it| *it != except) {
            self.reconnect_soon(core, master);
        }
    }

    fn reconnect_soon(&mut self, core: &mut SimContext, master: usize) {
        let Some(master_link) = self.process.as_mut().map(|it| &mut it.master_links[master]) else {
            return;
        };
        if master_link.conn.is_none() && !master_link.has_mandatory_delay {
            master_link.attempt += 1;
            let attempt = master_link.attempt;
            self.schedule(
                core,
                INITIAL_BACKOFF / 4,
                AgentEvent::Connect(master, attempt),
            );
        }
    }

    pub(super) fn close(&mut self, core: &mut SimContext, conn: ConnId, after: u64) {
        core.send(conn, ConnEnd::Server, SimFrame::Closed);
        self.schedule_reconnect(core, conn, Some(after));
    }

    /// Pings the master, or closes the link if nothing has arrived for two intervals.
    pub(super) fn handle_keep_alive(&mut self, core: &mut SimContext, conn: ConnId) {
        let Some(process) = &self.process else { return };
        let Some(master) = process.master_by_conn.get(&conn).copied() else {
            return;
        };
        if core.now - process.master_links[master].last_received_at >= 2 * KEEP_ALIVE_INTERVAL {
            self.close(core, conn, 0);
            return;
        }
        core.send(conn, ConnEnd::Server, SimFrame::Ping);
        self.schedule(core, KEEP_ALIVE_INTERVAL, AgentEvent::KeepAlive(conn));
    }

    pub(super) fn handle_connect_timeout(&mut self, core: &mut SimContext, conn: ConnId) {
        let is_connecting = self.process.as_ref().is_some_and(|process| {
            process
                .master_by_conn
                .get(&conn)
                .is_some_and(|master| !process.master_links[*master].open)
        });
        if is_connecting {
            core.send(conn, ConnEnd::Server, SimFrame::Closed);
            self.schedule_reconnect(core, conn, None);
        }
    }

    pub(super) fn follow_leader(&mut self, core: &mut SimContext, address: &str) {
        if let Some(master) = crate::world::master_at(address) {
            self.reconnect_soon(core, master);
        }
    }

    /// Handles a frame from a master.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        core.net.mark_read(conn, ConnEnd::Client);
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(master) = process.master_by_conn.get(&conn).copied() else {
            return;
        };
        process.master_links[master].last_received_at = core.now;
        match frame {
            SimFrame::Accepted(_) => {
                self.schedule(core, KEEP_ALIVE_INTERVAL, AgentEvent::KeepAlive(conn));
                let Some(process) = &mut self.process else {
                    return;
                };
                process.master_links[master].open = true;
                process.master_links[master].backoff = INITIAL_BACKOFF;
                self.schedule(
                    core,
                    LEADER_ANNOUNCEMENT_TIMEOUT,
                    AgentEvent::AnnouncementTimeout(conn),
                );
            }
            SimFrame::ToAgent(bytes) => match link::MasterMessage::decode(bytes) {
                Ok(message) => self.handle_master_message(core, master, conn, message),
                Err(error) => core.report_violation(
                    "wire",
                    format!("cannot decode a message from a master: {error}"),
                ),
            },
            SimFrame::Closed => self.schedule_reconnect(core, conn, None),
            SimFrame::Open(_)
            | SimFrame::Ping
            | SimFrame::Pong
            | SimFrame::NotLeader(_)
            | SimFrame::FromAgent(_)
            | SimFrame::Call(_)
            | SimFrame::Event(_)
            | SimFrame::StateResponse(_)
            | SimFrame::WatchEvent(_)
            | SimFrame::Response(..) => {}
        }
    }

    /// Sends invalid messages on every link to a leader.
    pub fn send_invalid_messages(&mut self, core: &mut SimContext) {
        use link::agent_message::Kind;
        let Some(process) = &self.process else { return };
        let uuid: Bytes = core.random.next().to_le_bytes().repeat(2).into();
        let framework_id = "no framework".to_owned();
        let status = wire::TaskStatus {
            task_id: wire::TaskId {
                value: "no task".to_owned(),
            },
            state: core.random.below(20) as i32,
            uuid: Some(uuid.clone()),
            ..wire::TaskStatus::default()
        };
        let kinds = [
            FIRST_INVALID_MESSAGE,
            Kind::CommandsDone(link::CommandsDone { up_to: 0 }),
            Kind::TaskUpdate(link::TaskUpdate {
                framework_id: framework_id.clone(),
                status_payload: status.encode_to_vec().into(),
                latest_state: 99,
            }),
            Kind::TaskUpdate(link::TaskUpdate {
                framework_id: framework_id.clone(),
                status_payload: uuid.clone(),
                latest_state: 1,
            }),
            Kind::OperationUpdate(link::OperationUpdate {
                framework_id: framework_id.clone(),
                operation_uuid: "no operation".to_owned(),
                status_payload: uuid.clone(),
                latest_state: 1,
            }),
            Kind::ExecutorExited(link::ExecutorExited {
                framework_id: framework_id.clone(),
                executor_id: String::new(),
                status: -1,
                container_id: String::new(),
            }),
            Kind::ExecutorMessage(link::ExecutorMessage {
                framework_id,
                executor_id: String::new(),
                data: uuid,
            }),
            Kind::Pong(link::Pong { connected: false }),
            Kind::Attach(link::Attach::default()),
            Kind::Register(Box::default()),
        ];
        let conns: Vec<ConnId> = process.links.values().copied().collect();
        for conn in conns {
            for kind in kinds.clone() {
                let message = link::AgentMessage { kind: Some(kind) };
                let frame = SimFrame::FromAgent(message.encode_to_vec().into());
                core.send(conn, ConnEnd::Server, frame);
            }
        }
    }

    fn handle_master_message(
        &mut self,
        core: &mut SimContext,
        master: usize,
        conn: ConnId,
        message: link::MasterMessage,
    ) {
        let Some(process) = &mut self.process else {
            return;
        };
        let master_link = &mut process.master_links[master];
        master_link.has_received = true;
        if let Some(master_message::Kind::Leader(leader)) = &message.kind {
            let term = message.fence.as_ref().map_or(0, |it| it.term);
            match master_link.session {
                // The master is not the leader, so any session on this link ends.
                session if !leader.here => {
                    let ended = session.map(|it| it.0);
                    master_link.session = None;
                    if let Some(link) = ended {
                        self.end_session(core, link);
                    }
                    self.follow_leader(core, &leader.address);
                }
                Some((_, current)) if current == term => {}
                _ => self.begin_session(core, master, conn, term),
            }
        }
        if core.trace.keeps_lines() {
            let text = format!("{:?}", message.kind);
            let text: String = text.chars().take(160).collect();
            note!(core, self.host(), "receives from master {master}: {text}");
        }
        let process = self.process.as_ref();
        if let Some((link, _)) = process.and_then(|it| it.master_links[master].session) {
            let message = Box::new(message);
            self.enqueue_input(core, AgentInput::Master { link, message });
        }
    }
}

/// Formats an agent message as one trace line.
pub(super) fn summarize_message(message: &link::AgentMessage) -> String {
    match &message.kind {
        Some(link::agent_message::Kind::TaskUpdate(it)) => {
            let status = wire::TaskStatus::decode(it.status_payload.clone()).unwrap_or_default();
            format!(
                "{} is {}",
                status.task_id.value,
                status.state().as_str_name()
            )
        }
        Some(link::agent_message::Kind::Register(it)) => {
            format!("Register {} with {} tasks", it.agent_id, it.tasks.len())
        }
        kind => {
            let text = format!("{kind:?}");
            text.chars().take(160).collect()
        }
    }
}
