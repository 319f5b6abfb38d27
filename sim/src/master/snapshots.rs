//! Rows: written behind the log, and copied to a peer that lags behind it.
//!
//! A ticket alone travels as a message of the log. Who gets one fetches rows first, and goes on as
//! before meanwhile; then the node hears of the ticket, and if it says so they take the place of
//! the rows that were there, before the log that begins behind them is written.

use super::{Body, Event, Fatal, Process};
use crate::{
    clock::SECOND,
    core::{Core, Event as WorldEvent},
    disk::RowStore,
    network::Host,
    trace::note,
};
use bytes::Bytes;
use tepui_master_machine::committed_state::CommittedState;
use tepui_replication_node::{Flush, Input, NodeId, Ticket};
use tepui_state::ClusterState;

/// What the rows' thread is asked for, in order.
#[derive(Debug)]
pub(super) enum RowsWork {
    /// To write what changed.
    Flush {
        flush: Flush,
        /// Rows that changed, encoded.
        changes: Vec<(Bytes, Option<Bytes>)>,
    },
    /// To send everything, as of now, to a master in this life of it.
    Send { to: usize, life: u64 },
}

/// Rows on their way to a peer.
#[derive(Debug)]
pub struct Copied {
    from: usize,
    life: u64,
    rows: RowStore,
}

/// A ticket whose rows are fetched.
#[derive(Debug)]
pub(super) struct Fetch {
    ticket: Ticket,
    message: Bytes,
    from: NodeId,
    tries: usize,
    /// Who was asked last, in which life and until when its answer is waited for.
    asked: Option<(usize, u64, u64)>,
}

/// A peer that was promised rows, as its sender knows it.
#[derive(Debug)]
pub(super) struct Promise {
    life: u64,
    /// It has asked for them: what was sent breaks off when it ends.
    asked: bool,
}

/// A ticket that nobody has asked rows for by then was lost.
const TICKET_PATIENCE: u64 = 2 * SECOND;

/// Tries until the sender of a ticket is told that nothing came of it.
const TRIES: usize = 8;

impl Process {
    /// Everything that is committed, as a backup has it.
    pub(crate) fn back_up(&self) -> RowStore {
        let origin = self.raft.driver.origin();
        RowStore {
            rows: self.committed.state.rows().collect(),
            applied: origin.index,
            stamp: Some(origin),
            copied: true,
        }
    }

    /// Gives the rows' thread what has changed.
    pub(super) fn flush(&mut self, body: &Body, core: &mut Core, flush: Flush) {
        let changes = self.committed.state.take_dirty().encode();
        self.give_rows_work(body, core, RowsWork::Flush { flush, changes });
    }

    fn give_rows_work(&mut self, body: &Body, core: &mut Core, work: RowsWork) {
        self.raft.rows_queue.push_back(work);
        if self.raft.rows_queue.len() == 1 {
            self.begin_rows_work(body, core);
        }
    }

    fn begin_rows_work(&mut self, body: &Body, core: &mut Core) {
        let delay = match self.raft.rows_queue.front() {
            Some(RowsWork::Flush { .. }) => body.sync(core) * 2,
            Some(RowsWork::Send { .. }) => 0,
            None => return,
        };
        self.raft.rows_busy_until = core.now + delay;
        body.later(core, delay, Event::RowsWritten);
    }

    /// The rows' thread has done the first of what it was given.
    pub(super) fn rows_written(&mut self, body: &mut Body, core: &mut Core) -> Result<(), Fatal> {
        let Some(work) = self.raft.rows_queue.pop_front() else {
            return Ok(());
        };
        let flushed = do_rows_work(body, core, work)?;
        self.begin_rows_work(body, core);
        match flushed {
            Some(index) => self.tell(body, core, Input::Flushed(index)),
            None => Ok(()),
        }
    }

    // ------------------------------------------------------------ copies

    /// A ticket was sent.
    pub(super) fn promised(&mut self, body: &Body, core: &mut Core, to: NodeId) {
        let host = core.nodes.get(&to).copied();
        let life = host.map_or(0, |it| core.life(it));
        let asked = false;
        self.promises.insert(to, Promise { life, asked });
        body.later(core, TICKET_PATIENCE, Event::Doubt(to));
    }

    /// Looks whether a peer may still get what it was promised, and tells the node when not.
    pub(super) fn doubt(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        peer: NodeId,
    ) -> Result<(), Fatal> {
        let Some(promise) = self.promises.get(&peer) else {
            return Ok(());
        };
        let host = core.nodes.get(&peer).copied();
        let lives = host.is_some_and(|it| core.life(it) == promise.life);
        if promise.asked && lives {
            body.later(core, TICKET_PATIENCE, Event::Doubt(peer));
            return Ok(());
        }
        self.promises.remove(&peer);
        let arrived = false;
        self.tell(body, core, Input::RowsSent { peer, arrived })
    }

    /// A ticket has come: its rows first.
    pub(super) fn fetch(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        from: NodeId,
        message: Bytes,
        ticket: Ticket,
    ) {
        note!(
            core,
            body.host(),
            "is to have rows as of entry {} and has {}",
            ticket.index,
            self.raft.node().applied()
        );
        self.fetch = Some(Fetch {
            ticket,
            message,
            from,
            tries: 0,
            asked: None,
        });
        self.ask_for_rows(body, core);
    }

    fn ask_for_rows(&mut self, body: &mut Body, core: &mut Core) {
        let Some(fetch) = &mut self.fetch else {
            return;
        };
        fetch.tries += 1;
        let (from, ticket) = (fetch.from, fetch.ticket);
        let source = core.nodes.get(&from).copied();
        // Another member at its address says so at once.
        let is_there = |it: &usize| {
            let ids = core.nodes.iter().filter(|(_, host)| *host == it);
            ids.map(|(id, _)| *id).max() == Some(from)
        };
        let source = source.filter(is_there);
        let source = source.filter(|it| *it != body.number && fetch.tries <= TRIES);
        let Some(source) = source else {
            self.fetch = None;
            self.report_rows(body, core, from, false);
            return;
        };
        let host = Host::Master(source);
        if core.net.is_cut(body.host(), host) || core.is_dark(host) {
            body.later(core, SECOND / 4, Event::RowsCome(None));
            return;
        }
        let event = Event::RowsAsked {
            by: body.number,
            life: body.life,
            ticket,
        };
        let (delay, life) = (core.net.delay(), core.life(source));
        core.after(delay, WorldEvent::Master(source, life, event));
        fetch.asked = Some((source, life, core.now + 2 * SECOND));
        body.later(core, SECOND / 4, Event::RowsCome(None));
    }

    /// Whether rows may still come: the connection breaks with the process at its other end, unless
    /// that went with its machine.
    fn may_come(&self, core: &Core) -> bool {
        let asked = self.fetch.as_ref().and_then(|it| it.asked);
        asked.is_some_and(|(source, life, until)| {
            let lives = core.life(source) == life || core.is_dark(Host::Master(source));
            lives && core.now < until
        })
    }

    /// A peer asks for rows: they are sent as they lie in the store, once they are new enough.
    pub(super) fn rows_asked(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        by: usize,
        life: u64,
        ticket: Ticket,
    ) {
        let node = core.nodes.iter().find(|(_, it)| **it == by);
        if let Some(promise) = node.and_then(|(id, _)| self.promises.get_mut(id)) {
            promise.asked = true;
        }
        // Who asked too early tries again.
        if let Ok(flush) = self.raft.driver.flush_for_peer(ticket.index) {
            self.flush(body, core, flush);
            self.give_rows_work(body, core, RowsWork::Send { to: by, life });
        }
    }

    pub(super) fn rows_come(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        rows: Option<Box<Copied>>,
    ) -> Result<(), Fatal> {
        if rows.is_none() && self.may_come(core) {
            body.later(core, SECOND / 4, Event::RowsCome(None));
            return Ok(());
        }
        let Some(fetch) = &self.fetch else {
            return Ok(());
        };
        let whole = rows.filter(|it| {
            let from = Host::Master(it.from);
            core.life(it.from) == it.life
                && !core.net.is_cut(from, body.host())
                && it.rows.applied >= fetch.ticket.index
        });
        let (Some(copied), false) = (whole, body.full) else {
            self.ask_for_rows(body, core);
            return Ok(());
        };
        let Some(fetch) = self.fetch.take() else {
            return Ok(());
        };
        let Some(origin) = copied.rows.stamp.clone() else {
            return Ok(());
        };
        self.raft.fetched = Some((fetch.from, copied.rows));
        let ticket = fetch.message;
        self.tell(body, core, Input::Rows { ticket, origin })
    }

    /// The rows that were fetched take the place of those that are there.
    pub(super) fn restore(
        &mut self,
        body: &mut Body,
        core: &mut Core,
        begins: Ticket,
    ) -> Result<(), Fatal> {
        // The rows' thread does what it was given before; the raft thread waits for it.
        for work in std::mem::take(&mut self.raft.rows_queue) {
            do_rows_work(body, core, work)?;
        }
        let fetched = self.raft.fetched.take();
        let Some((from, rows)) = fetched.filter(|(_, it)| it.applied == begins.index) else {
            core.violate("raft", "a log begins anew without its rows".to_owned());
            return Ok(());
        };
        note!(
            core,
            body.host(),
            "takes over rows as of entry {}",
            rows.applied
        );
        body.rows = rows;
        core.checkers.durability.rows(body.id, body.rows.applied);
        match ClusterState::load_supporting(body.supported, body.rows.rows.iter()) {
            Ok(state) => self.committed = CommittedState::new(state),
            Err(error) => core.violate("rows", format!("rows of a peer: {error}")),
        }
        core.checkers.history.start(body.number, body.rows.applied);
        self.report_rows(body, core, from, true);
        Ok(())
    }
}

/// What the rows' thread does; the entry as of which rows are durable now.
fn do_rows_work(body: &mut Body, core: &mut Core, work: RowsWork) -> Result<Option<u64>, Fatal> {
    let (to, life) = match work {
        RowsWork::Flush { flush, changes } => {
            if body.full {
                return Err(Fatal("no space left on the rows' disk".to_owned()));
            }
            body.rows.write(changes, flush);
            core.checkers.durability.rows(body.id, body.rows.applied);
            return Ok(Some(body.rows.applied));
        }
        RowsWork::Send { to, life } => (to, life),
    };
    let rows = RowStore {
        copied: true,
        ..body.rows.clone()
    };
    // A hundred megabytes a second, and time enough for something to go wrong.
    let bytes: usize = rows.rows.values().map(Bytes::len).sum();
    let delay = core.net.delay() * 4 + bytes as u64 * 10 + core.random.below(SECOND / 5);
    let copied = Copied {
        from: body.number,
        life: body.life,
        rows,
    };
    let event = Event::RowsCome(Some(Box::new(copied)));
    core.after(delay, WorldEvent::Master(to, life, event));
    Ok(None)
}
