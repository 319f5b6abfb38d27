//! Agent links of a master. An idle link announces the leader. A new leader turns idle links into
//! sessions, with a limit on outstanding invitations.
//!
//! Replaces `master/src/api/agent_links.rs`.

use super::{MasterEvent, MasterHost, MasterProcess};
use crate::{
    agent::FIRST_INVALID_MESSAGE,
    clock::SECOND,
    core::SimContext,
    network::{ConnEnd, ConnId, SimFrame, SimHost},
    world::address_of,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use tepui_master_machine::{
    flow_control::fair_queue::ConnectionClass,
    input::{ConnectionId, MasterInput},
};
use tepui_protocol::link::{self, agent_message, master_message};

/// An invited agent that has not replied within this time loses its slot to the next agent.
const INVITATION_TIMEOUT: u64 = 5 * SECOND;

/// Session IDs start here, above all connection IDs.
const SESSION_ID_BASE: u64 = 1 << 48;

#[derive(Debug, Default)]
struct AgentLinkState {
    session: Option<ConnectionId>,
    /// Whether the link holds an invitation slot.
    holds_slot: bool,
    /// Whether the session has had invalid messages. The state machine accepts none after them.
    is_spoiled: bool,
    /// The leader last announced on the idle link.
    announced_leader: Option<Option<usize>>,
    /// An uninvited registration and all later messages, held until the invitation.
    buffered: VecDeque<link::AgentMessage>,
}

/// The open agent links.
#[derive(Debug, Default)]
pub(super) struct AgentLinkTable {
    links: BTreeMap<ConnId, AgentLinkState>,
    sessions: BTreeMap<ConnectionId, ConnId>,
    sessions_created: u64,
    slots_in_use: usize,
    /// The leader's fence, set while its state machine is serving.
    fence: Option<link::Fence>,
}

impl AgentLinkTable {
    pub(super) fn is_open(&self, conn: ConnId) -> bool {
        self.links.contains_key(&conn)
    }

    /// Returns the connection of a session.
    pub(super) fn conn_of(&self, session: ConnectionId) -> Option<ConnId> {
        self.sessions.get(&session).copied()
    }

    fn end_session(&mut self, conn: ConnId) -> Option<ConnectionId> {
        let link = self.links.get_mut(&conn)?;
        if std::mem::take(&mut link.holds_slot) {
            self.slots_in_use -= 1;
        }
        link.announced_leader = None;
        link.is_spoiled = false;
        let session = link.session.take()?;
        self.sessions.remove(&session);
        Some(session)
    }
}

/// The principal that agents authenticate as.
const AGENT_PRINCIPAL: &str = "agent";

impl MasterProcess {
    /// Handles a new link from an agent.
    pub(super) fn handle_link_opened(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
    ) {
        self.links.links.insert(conn, AgentLinkState::default());
        core.send(conn, ConnEnd::Client, SimFrame::Accepted(String::new()));
        self.update_idle_links(master, core);
    }

    /// Handles the agent closing its side of a link.
    pub(super) fn handle_link_closed(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
    ) {
        let session = self.links.end_session(conn);
        self.links.links.remove(&conn);
        if let Some(connection) = session {
            let input = MasterInput::AgentDisconnected { connection };
            self.enqueue_final_input(master, core, connection, input);
        }
        self.update_idle_links(master, core);
    }

    /// Closes a link whose session the state machine has ended.
    pub(super) fn close_link(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
    ) {
        if let Some(session) = self.links.end_session(conn) {
            self.thread.queue.close(session);
        }
        self.links.links.remove(&conn);
        core.send(conn, ConnEnd::Client, SimFrame::Closed);
        self.update_idle_links(master, core);
    }

    /// Starts inviting agents once the state machine is serving.
    pub(super) fn activate_links(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        if let Some(leader_term) = &self.thread.leader_term {
            let cluster = leader_term.machine().state().cluster();
            self.links.fence = Some(link::Fence {
                cluster_id: cluster.cluster_id.clone(),
                incarnation: cluster.incarnation,
                term: leader_term.term(),
            });
        }
        self.update_idle_links(master, core);
    }

    /// Makes all links idle when the state machine stops serving.
    pub(super) fn deactivate_links(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        self.links.fence = None;
        let conns: Vec<ConnId> = self.links.links.keys().copied().collect();
        for conn in conns {
            self.links.end_session(conn);
        }
        self.update_idle_links(master, core);
    }

    /// Frees the link's invitation slot, as when the reply to its registration is sent.
    pub(super) fn release_invitation_slot(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
    ) {
        if let Some(link) = self.links.links.get_mut(&conn)
            && std::mem::take(&mut link.holds_slot)
        {
            self.links.slots_in_use -= 1;
            self.update_idle_links(master, core);
        }
    }

    /// Frees the slot of an invitation that timed out.
    pub(super) fn handle_invitation_timeout(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        session: u64,
    ) {
        if let Some(conn) = self.links.conn_of(ConnectionId(session)) {
            self.release_invitation_slot(master, core, conn);
        }
    }

    /// Invites waiting agents if this master is serving, and otherwise announces the leader.
    pub(super) fn update_idle_links(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        let leader = self.leader_hint(core);
        let conns: Vec<ConnId> = self
            .links
            .links
            .iter()
            .filter(|(_, it)| it.session.is_none())
            .filter(|(_, it)| self.links.fence.is_some() || it.announced_leader != Some(leader))
            .map(|(conn, _)| *conn)
            .collect();
        for conn in conns {
            match self.links.fence.clone() {
                Some(fence) => {
                    if self.links.slots_in_use >= core.shape.limits.max_invitations {
                        return;
                    }
                    self.invite(master, core, conn, fence);
                }
                None => {
                    if let Some(link) = self.links.links.get_mut(&conn) {
                        link.announced_leader = Some(leader);
                    }
                    let announcement = link::Leader {
                        address: leader.map(address_of).unwrap_or_default(),
                        here: false,
                        masters: (0..core.shape.masters).map(address_of).collect(),
                        own: address_of(master.number),
                        link_version: tepui_protocol::LINK_VERSION,
                    };
                    send_leader_announcement(core, conn, None, announcement);
                }
            }
        }
    }

    fn invite(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
        fence: link::Fence,
    ) {
        self.links.sessions_created += 1;
        let session = ConnectionId(SESSION_ID_BASE + self.links.sessions_created);
        let Some(link) = self.links.links.get_mut(&conn) else {
            return;
        };
        link.session = Some(session);
        link.holds_slot = true;
        let buffered = std::mem::take(&mut link.buffered);
        self.links.slots_in_use += 1;
        self.links.sessions.insert(session, conn);
        self.thread
            .queue
            .connect(session, ConnectionClass::Agent, ());
        let own = address_of(master.number);
        let announcement = link::Leader {
            address: own.clone(),
            here: true,
            masters: (0..core.shape.masters).map(address_of).collect(),
            own,
            link_version: tepui_protocol::LINK_VERSION,
        };
        send_leader_announcement(core, conn, Some(fence), announcement);
        master.schedule(
            core,
            INVITATION_TIMEOUT,
            MasterEvent::InvitationTimeout(session.0),
        );
        for message in buffered {
            self.handle_agent_message(master, core, conn, message);
        }
    }

    /// Handles a frame from an agent.
    pub(super) fn handle_agent_frame(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
        bytes: Bytes,
    ) {
        match link::AgentMessage::decode(bytes) {
            Ok(message) => self.handle_agent_message(master, core, conn, message),
            Err(error) => {
                core.report_violation("wire", format!("cannot decode an agent frame: {error}"))
            }
        }
    }

    fn handle_agent_message(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        conn: ConnId,
        message: link::AgentMessage,
    ) {
        let Some(link) = self.links.links.get_mut(&conn) else {
            return;
        };
        let Some(connection) = link.session else {
            let uninvited = matches!(
                &message.kind,
                Some(agent_message::Kind::Register(it)) if it.term == 0
            );
            if uninvited || !link.buffered.is_empty() {
                link.buffered.push_back(message);
            }
            return;
        };
        link.is_spoiled |= message.kind == Some(FIRST_INVALID_MESSAGE);
        let is_spoiled = link.is_spoiled;
        if !self.monitor.on_received(connection, &message) {
            return;
        }
        // Only a reply to the master proves that both directions work.
        let is_reply = matches!(
            &message.kind,
            Some(
                agent_message::Kind::Pong(_)
                    | agent_message::Kind::Attach(_)
                    | agent_message::Kind::Register(_)
            )
        );
        if let Some(SimHost::Agent(agent)) = core.net.client(conn)
            && is_reply
            && !is_spoiled
        {
            core.checkers.tasks.on_agent_contact(core.now, agent);
        }
        let input = MasterInput::AgentMessage {
            connection,
            principal: Some(AGENT_PRINCIPAL.into()),
            message: Box::new(message),
        };
        self.enqueue_input(master, core, connection, input);
    }
}

fn send_leader_announcement(
    core: &mut SimContext,
    conn: ConnId,
    fence: Option<link::Fence>,
    announcement: link::Leader,
) {
    let message = link::MasterMessage {
        fence,
        kind: Some(master_message::Kind::Leader(announcement)),
    };
    let frame = SimFrame::ToAgent(message.encode_to_vec().into());
    core.send(conn, ConnEnd::Client, frame);
}
