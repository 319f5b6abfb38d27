//! Links of agents: idle ones say who leads, and a machine's birth turns them into sessions, so
//! many at a time as come back with an answer.
//!
//! What stands here is what `master/src/shell/agent_links.rs` does.

use super::{MasterEvent, MasterHost, MasterProcess};
use crate::{
    clock::SECOND,
    core::SimContext,
    network::{ConnEnd, ConnId, SimFrame, SimHost},
    world::address_of,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use tepui_master_machine::{
    fair_queue::ConnectionClass,
    input::{ConnectionId, MasterInput},
    model::link::{self, agent_message, master_message},
};

/// An invited agent that has not answered for so long gives its place to the next one.
const INVITATION_TIMEOUT: u64 = 5 * SECOND;

/// Sessions have numbers beyond those of connections.
const SESSION_ID_BASE: u64 = 1 << 48;

#[derive(Debug, Default)]
struct AgentLinkState {
    session: Option<ConnectionId>,
    /// Holds one of the places for invitations.
    holds_slot: bool,
    /// What an idle link was told last.
    announced_leader: Option<Option<usize>>,
    /// Registered without having been invited, and waits with everything behind it.
    buffered: VecDeque<link::AgentMessage>,
}

/// Links of agents.
#[derive(Debug, Default)]
pub(super) struct AgentLinkTable {
    links: BTreeMap<ConnId, AgentLinkState>,
    sessions: BTreeMap<ConnectionId, ConnId>,
    sessions_created: u64,
    slots_in_use: usize,
    /// A machine serves: its fence.
    fence: Option<link::Fence>,
}

impl AgentLinkTable {
    pub(super) fn is_open(&self, conn: ConnId) -> bool {
        self.links.contains_key(&conn)
    }

    /// The connection of a session.
    pub(super) fn conn_of(&self, session: ConnectionId) -> Option<ConnId> {
        self.sessions.get(&session).copied()
    }

    fn end_session(&mut self, conn: ConnId) -> Option<ConnectionId> {
        let link = self.links.get_mut(&conn)?;
        if std::mem::take(&mut link.holds_slot) {
            self.slots_in_use -= 1;
        }
        link.announced_leader = None;
        let session = link.session.take()?;
        self.sessions.remove(&session);
        Some(session)
    }
}

impl MasterProcess {
    /// An agent opens a link.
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

    /// Its half has ended.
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

    /// The machine has done with a session: the link ends with it.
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

    /// A machine serves from now on.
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

    /// It does not any more: links are idle again.
    pub(super) fn deactivate_links(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        self.links.fence = None;
        let conns: Vec<ConnId> = self.links.links.keys().copied().collect();
        for conn in conns {
            self.links.end_session(conn);
        }
        self.update_idle_links(master, core);
    }

    /// An answer to an invitation leaves: its place is free.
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

    /// An invitation has had its time.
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

    /// Invites who waits for it, or tells who leads.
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

    /// A frame of an agent.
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
        // Only what answers the master shows that both ways are open.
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
        {
            core.checkers.tasks.on_agent_contact(core.now, agent);
        }
        let input = MasterInput::AgentMessage {
            connection,
            principal: None,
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
