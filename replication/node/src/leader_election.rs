//! What begins an election, or ends a leadership: noticed here, told by the owner.

use raft::{Raft, StateRole, Storage};

/// Why there is an election, as this node knows it; see [`crate::Ready::unrest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Nobody has led since this node was started.
    Start,
    /// The leader was not heard of for an election time-out.
    Silence,
    /// The connection on which the leader sends broke.
    LinkLost,
    /// The leader hands over, to this node or to another.
    HandedOver,
    /// This node led, and heard of no majority for [`crate::Config::quorum_ticks`].
    NoMajority,
    /// This node led, and its owner had it give up.
    GivenUp,
    /// This node led, and the others have elected somebody else.
    Replaced,
}

impl Cause {
    /// All of them, in order.
    pub const ALL: [Cause; 7] = [
        Cause::Start,
        Cause::Silence,
        Cause::LinkLost,
        Cause::HandedOver,
        Cause::NoMajority,
        Cause::GivenUp,
        Cause::Replaced,
    ];

    /// Its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Start => "start",
            Cause::Silence => "silence",
            Cause::LinkLost => "link_lost",
            Cause::HandedOver => "handed_over",
            Cause::NoMajority => "no_majority",
            Cause::GivenUp => "given_up",
            Cause::Replaced => "replaced",
        }
    }
}

/// Watches the role of consensus. Between two leaders there is one cause, however often somebody
/// asks for votes until the next one is found.
#[derive(Debug)]
pub(crate) struct Unrest {
    role: StateRole,
    // A leader was known, and no cause was told since.
    calm: bool,
    had_leader: bool,
    // What will have been the cause, should there be an election.
    expected: Option<Cause>,
    handing_over: bool,
    news: Option<Cause>,
}

impl Unrest {
    pub(crate) fn new() -> Unrest {
        Unrest {
            role: StateRole::Follower,
            calm: true,
            had_leader: false,
            expected: None,
            handing_over: false,
            news: None,
        }
    }

    /// If an election begins or a leadership ends before the next leader is known, this was it.
    pub(crate) fn expect(&mut self, cause: Cause) {
        self.expected = Some(cause);
    }

    /// After anything that may have changed the role.
    pub(crate) fn look<S: Storage>(&mut self, raft: &Raft<S>) {
        let before = std::mem::replace(&mut self.role, raft.state);
        let lost = before == StateRole::Leader && self.role != StateRole::Leader;
        let begins = before == StateRole::Follower && self.role != StateRole::Follower;
        if self.calm && (lost || begins) {
            let unexpected = match (lost, self.had_leader) {
                (true, _) if self.handing_over => Cause::HandedOver,
                (true, _) => Cause::Replaced,
                (false, true) => Cause::Silence,
                (false, false) => Cause::Start,
            };
            self.news = Some(self.expected.take().unwrap_or(unexpected));
            self.calm = false;
        }
        self.handing_over = raft.lead_transferee.is_some();
        // Whoever has just lost its office may know its successor already.
        if raft.leader_id != 0 {
            self.had_leader = true;
            self.calm = true;
            if !lost {
                self.expected = None;
            }
        }
    }

    pub(crate) fn has_news(&self) -> bool {
        self.news.is_some()
    }

    pub(crate) fn take_news(&mut self) -> Option<Cause> {
        self.news.take()
    }
}
