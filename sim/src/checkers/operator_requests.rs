//! Checks that acknowledged operator requests persist.

use std::collections::BTreeMap;
use tepui_master_machine::input::OperatorRequest;
use tepui_model::wire::{machine_info::Mode, quota::QuotaConfig};
use tepui_protocol::log::AgentState;
use tepui_state::ClusterState;

/// The outcome of an operator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorRequestOutcome {
    /// No response will arrive; the request may or may not have taken effect.
    Unknown,
    /// The master accepted the request.
    Accepted,
    /// The master rejected the request.
    Rejected,
}

#[derive(Debug)]
struct TrackedRequest {
    request: OperatorRequest,
    outcome: Option<OperatorRequestOutcome>,
    // The request is invalid and must be rejected.
    is_invalid: bool,
}

/// Quota limit and guarantee, in whole CPUs.
type CpuQuota = [Option<u64>; 2];

fn cpu_quota(config: &QuotaConfig) -> CpuQuota {
    [&config.limits, &config.guarantees].map(|it| it.get("cpus").map(|it| it.value as u64))
}

/// Tracks the cluster state that acknowledged operator requests imply.
#[derive(Debug, Default)]
pub struct OperatorRequestChecker {
    requests: Vec<TrackedRequest>,
    // The last acknowledged value per role, and whether it is certain (no request had an unknown
    // outcome).
    quotas: BTreeMap<String, (CpuQuota, bool)>,
    weights: BTreeMap<String, (u64, bool)>,
    // Per agent id, whether it is deactivated or draining, and whether that is certain.
    deactivated: BTreeMap<String, (bool, bool)>,
    // The hosts scheduled for maintenance and whether each is down; `None` once that is uncertain.
    maintenance: ExpectedMaintenance,
    // The number of requests from before the last restore. Their responses may arrive after it.
    sent_before_restore: usize,
}

#[derive(Debug)]
struct ExpectedMaintenance(Option<BTreeMap<String, bool>>);

impl Default for ExpectedMaintenance {
    fn default() -> ExpectedMaintenance {
        ExpectedMaintenance(Some(BTreeMap::new()))
    }
}

impl OperatorRequestChecker {
    /// Records a request and returns its index.
    pub fn on_request_sent(&mut self, request: OperatorRequest) -> usize {
        self.requests.push(TrackedRequest {
            request,
            outcome: None,
            is_invalid: false,
        });
        self.requests.len() - 1
    }

    /// Marks a request as one that the master must reject.
    pub fn mark_invalid(&mut self, index: usize) {
        if let Some(tracked) = self.requests.get_mut(index) {
            tracked.is_invalid = true;
        }
    }

    /// Returns the request with this index.
    pub fn request(&self, index: usize) -> Option<OperatorRequest> {
        self.requests.get(index).map(|it| it.request.clone())
    }

    /// Records the outcome of a request.
    ///
    /// # Errors
    /// An invalid request was accepted.
    pub fn check_outcome(
        &mut self,
        index: usize,
        outcome: OperatorRequestOutcome,
    ) -> Result<(), String> {
        let Some(tracked) = self.requests.get_mut(index) else {
            return Ok(());
        };
        if tracked.outcome.is_some() {
            return Ok(());
        }
        tracked.outcome = Some(outcome);
        if outcome == OperatorRequestOutcome::Rejected {
            return Ok(());
        }
        if tracked.is_invalid {
            return match outcome {
                OperatorRequestOutcome::Accepted => Err(format!(
                    "an invalid request was accepted: {:?}",
                    tracked.request
                )),
                OperatorRequestOutcome::Unknown | OperatorRequestOutcome::Rejected => Ok(()),
            };
        }
        let is_certain =
            outcome == OperatorRequestOutcome::Accepted && index >= self.sent_before_restore;
        match &tracked.request {
            OperatorRequest::UpdateQuota { configs, .. } => {
                for it in configs {
                    let expected = self.quotas.entry(it.role.clone());
                    let expected = expected.or_insert((CpuQuota::default(), true));
                    // A request without a response may take effect at any later time.
                    *expected = (
                        if is_certain {
                            cpu_quota(it)
                        } else {
                            expected.0
                        },
                        expected.1 && is_certain,
                    );
                }
            }
            OperatorRequest::UpdateWeights { weights } => {
                for (role, micro) in weights {
                    let expected = self
                        .weights
                        .entry(role.clone())
                        .or_insert((1_000_000, true));
                    *expected = (
                        if is_certain { *micro } else { expected.0 },
                        expected.1 && is_certain,
                    );
                }
            }
            OperatorRequest::DeactivateAgent { agent_id }
            | OperatorRequest::DrainAgent { agent_id, .. }
            | OperatorRequest::DrainAgentGracefully { agent_id, .. }
            | OperatorRequest::ReactivateAgent { agent_id } => {
                let is_reactivation =
                    matches!(tracked.request, OperatorRequest::ReactivateAgent { .. });
                let expected = self.deactivated.entry(agent_id.as_str().to_owned());
                let expected = expected.or_insert((false, true));
                *expected = (
                    if is_certain {
                        !is_reactivation
                    } else {
                        expected.0
                    },
                    expected.1 && is_certain,
                );
            }
            OperatorRequest::UpdateMaintenanceSchedule { schedule } => {
                match &mut self.maintenance.0 {
                    Some(machines) if is_certain => {
                        let ids = schedule.windows.iter().flat_map(|it| &it.machine_ids);
                        let names = ids.filter_map(|it| it.hostname.clone());
                        let mode = |name: String| {
                            let is_down = machines.get(&name).copied().unwrap_or(false);
                            (name, is_down)
                        };
                        *machines = names.map(mode).collect();
                    }
                    _ => self.maintenance.0 = None,
                }
            }
            OperatorRequest::StartMaintenance {
                machines: machine_ids,
            }
            | OperatorRequest::StopMaintenance {
                machines: machine_ids,
            } => {
                let down = matches!(tracked.request, OperatorRequest::StartMaintenance { .. });
                if down {
                    // It removes agents. One that was cut off returns with its ID, but as a new one.
                    for (is_deactivated, is_known) in self.deactivated.values_mut() {
                        *is_known &= !*is_deactivated;
                    }
                }
                match &mut self.maintenance.0 {
                    Some(machines) if is_certain => {
                        for name in machine_ids.iter().filter_map(|it| it.hostname.clone()) {
                            if down {
                                machines.insert(name, true);
                            } else {
                                machines.remove(&name);
                            };
                        }
                    }
                    _ => self.maintenance.0 = None,
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Marks all expectations as uncertain, since a restore may lose acknowledged requests.
    pub fn on_backup_restored(&mut self) {
        self.sent_before_restore = self.requests.len();
        for expected in self.quotas.values_mut() {
            expected.1 = false;
        }
        for expected in self.weights.values_mut() {
            expected.1 = false;
        }
        for expected in self.deactivated.values_mut() {
            expected.1 = false;
        }
        self.maintenance.0 = None;
    }

    /// Returns the number of requests without an outcome.
    pub fn pending_count(&self) -> usize {
        self.requests
            .iter()
            .filter(|it| it.outcome.is_none())
            .count()
    }

    /// Checks that a committed state matches the acknowledged requests exactly.
    pub fn check_persisted(&self, state: &ClusterState) -> Result<(), String> {
        for (role, (expected, _)) in self.quotas.iter().filter(|(_, it)| it.1) {
            let actual = state
                .quota(role)
                .map(|it| cpu_quota(it))
                .unwrap_or_default();
            if actual != *expected {
                return Err(format!(
                    "quota of {role} is {actual:?} cpus, expected {expected:?}"
                ));
            }
        }
        for (role, (micro, _)) in self.weights.iter().filter(|(_, it)| it.1) {
            let actual = state.weight(role).unwrap_or(1_000_000);
            if actual != *micro {
                return Err(format!("weight of {role} is {actual}, expected {micro}"));
            }
        }
        for (id, (deactivated, _)) in self.deactivated.iter().filter(|(_, it)| it.1) {
            let record = state.agent(&id.as_str().into());
            let Some(record) = record.filter(|it| it.state() == AgentState::Admitted) else {
                continue;
            };
            if (record.deactivated || record.drain.is_some()) != *deactivated {
                return Err(format!(
                    "agent {id} is deactivated: {}, draining: {}; expected either of them: \
                     {deactivated}",
                    record.deactivated,
                    record.drain.is_some()
                ));
            }
        }
        if let Some(expected) = &self.maintenance.0 {
            let records = state.maintenance();
            let records = records.iter().flat_map(|it| &it.machines);
            let is_down = |mode: i32| mode == Mode::Down as i32;
            let actual: BTreeMap<String, bool> = records
                .map(|it| (it.hostname.clone(), is_down(it.mode)))
                .collect();
            if actual != *expected {
                return Err(format!(
                    "hosts in maintenance are {actual:?}, expected {expected:?}"
                ));
            }
        }
        Ok(())
    }
}
