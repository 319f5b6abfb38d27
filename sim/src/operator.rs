//! The simulated operator, which sends requests to the leader one at a time.

use crate::{
    checkers::operator_requests::OperatorRequestOutcome,
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, SimHost},
    trace::note,
};
use std::collections::{BTreeSet, VecDeque};
use tepui_master_machine::input::OperatorRequest;

/// Timeout for a master's response.
const REQUEST_TIMEOUT: u64 = 5 * SECOND;

/// A timer event of the operator.
#[derive(Debug)]
pub enum SimOperatorEvent {
    /// Send the next request or retry the current one.
    SendNext,
    /// The request on this connection timed out.
    Timeout(ConnId),
}

/// The simulated operator.
#[derive(Debug, Default)]
pub struct SimOperator {
    /// Agents whose hosts the operator has taken down for maintenance.
    pub(crate) down_agents: BTreeSet<usize>,
    queue: VecDeque<usize>,
    in_flight: Option<(usize, ConnId)>,
    target: usize,
}

impl SimOperator {
    /// Queues a request and returns its number.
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

    /// Handles a timer event.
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
            core.report_if_err("operator_requests", verdict);
            self.queue.pop_front();
            core.schedule_after(MILLI, WorldEvent::Operator(SimOperatorEvent::SendNext));
        }
    }

    /// Handles a frame from a master.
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
                // The request was not processed, so retry it at another master.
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
