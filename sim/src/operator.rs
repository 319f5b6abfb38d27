//! Who operates the cluster: one order after the other, to whoever leads.

use crate::{
    checkers::operator_requests::OperatorRequestOutcome,
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, SimHost},
    trace::note,
};
use std::collections::{BTreeSet, VecDeque};
use tepui_master_machine::input::OperatorRequest;

/// A master has this long to answer.
const REQUEST_TIMEOUT: u64 = 5 * SECOND;

/// What the operator waits for.
#[derive(Debug)]
pub enum SimOperatorEvent {
    /// The next order, or the same one again.
    SendNext,
    /// The answer has had its time.
    Timeout(ConnId),
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct SimOperator {
    /// Agents whose machines it believes to be down.
    pub(crate) down_agents: BTreeSet<usize>,
    queue: VecDeque<usize>,
    in_flight: Option<(usize, ConnId)>,
    target: usize,
}

impl SimOperator {
    /// Something is to be done; the number of the order.
    pub fn submit(&mut self, core: &mut SimContext, request: OperatorRequest) -> usize {
        note!(core, SimHost::Operator, "submits {request:?}");
        let number = core.checkers.operator_requests.on_request_sent(request);
        self.queue.push_back(number);
        if self.queue.len() == 1 && self.in_flight.is_none() {
            self.send_next(core);
        }
        number
    }

    fn send_next(&mut self, core: &mut SimContext) {
        if self.in_flight.is_some() {
            return;
        }
        if let Some(number) = self.queue.front().copied() {
            let conn = core.open(
                SimHost::Operator,
                self.target,
                OpenRequest::OperatorRequest(number),
            );
            self.in_flight = Some((number, conn));
            core.schedule_after(
                REQUEST_TIMEOUT,
                WorldEvent::Operator(SimOperatorEvent::Timeout(conn)),
            );
        }
    }

    /// Something that it waited for.
    pub fn handle(&mut self, core: &mut SimContext, event: SimOperatorEvent) {
        match event {
            SimOperatorEvent::SendNext => self.send_next(core),
            SimOperatorEvent::Timeout(conn) => {
                if self.in_flight.is_some_and(|it| it.1 == conn) {
                    core.send(conn, ConnEnd::Server, SimFrame::Closed);
                    self.finish_request(core, OperatorRequestOutcome::Unknown);
                }
            }
        }
    }

    fn finish_request(&mut self, core: &mut SimContext, outcome: OperatorRequestOutcome) {
        if let Some((number, _)) = self.in_flight.take() {
            note!(
                core,
                SimHost::Operator,
                "request {number} finished: {outcome:?}"
            );
            let verdict = core
                .checkers
                .operator_requests
                .check_outcome(number, outcome);
            core.report_if_err("orders", verdict);
            self.queue.pop_front();
            core.schedule_after(MILLI, WorldEvent::Operator(SimOperatorEvent::SendNext));
        }
    }

    /// A frame of a master.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        core.net.mark_read(conn, ConnEnd::Client);
        if self.in_flight.is_none_or(|it| it.1 != conn) {
            return;
        }
        match frame {
            SimFrame::Response(status, _) if status < 300 => {
                self.finish_request(core, OperatorRequestOutcome::Accepted)
            }
            SimFrame::Response(..) => self.finish_request(core, OperatorRequestOutcome::Rejected),
            SimFrame::NotLeader(leader) => {
                // It was not taken: the same again, elsewhere.
                self.in_flight = None;
                let masters = core.shape.masters;
                self.target = leader.unwrap_or((self.target + 1) % masters);
                core.schedule_after(
                    200 * MILLI,
                    WorldEvent::Operator(SimOperatorEvent::SendNext),
                );
            }
            SimFrame::Closed => {
                self.target = (self.target + 1) % core.shape.masters;
                self.finish_request(core, OperatorRequestOutcome::Unknown);
            }
            _ => {}
        }
    }
}
