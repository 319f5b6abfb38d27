//! Tells how many tasks of a run wait: the cluster autoscaler through a framework label, and the
//! master with REQUEST.
//!
//! A run that is placed at once reports nothing. The label never counts a launched task: it is
//! lowered before a launch, by half so that a burst of launches needs few updates, and is made exact
//! again shortly afterwards.

use super::options::RunOptions;
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_scheduler_api::{Driver, call, v1};
use tepui_workload::{
    demand::{DEMAND_LABEL, WorkloadDemand},
    request::{WorkloadRequest, request_call},
    runtimes::RuntimeNeed,
};
use tokio::time::Instant;

/// How long the label may be lower than the number of pending tasks.
const REPORT_DELAY: Duration = Duration::from_millis(200);
/// Timeout for asking whether an autoscaler runs.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the label [`DEMAND_LABEL`] of a run's framework current.
pub(super) struct DemandReporter {
    driver: Driver,
    /// The framework's info, without the label.
    framework: v1::FrameworkInfo,
    /// The value of the label. Its `pending` is what was sent last.
    demand: WorkloadDemand,
    runtime: RuntimeNeed,
    networks: Vec<String>,
    priority: i32,
    has_reported: bool,
    /// The count in the last REQUEST. It is exact, or the master would give up room that it has made.
    requested: u32,
    /// When the exact count must be reported.
    due: Option<Instant>,
}

impl DemandReporter {
    pub(super) fn new(
        driver: Driver,
        framework: v1::FrameworkInfo,
        demand: WorkloadDemand,
        runtime: RuntimeNeed,
        options: &RunOptions,
    ) -> Self {
        DemandReporter {
            driver,
            framework,
            demand,
            runtime,
            networks: options.network.iter().cloned().collect(),
            priority: options.priority.unwrap_or(0),
            has_reported: false,
            requested: 0,
            due: None,
        }
    }

    /// Returns when [`Self::report`] must be called.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Handles a subscription. An update may have been lost with the previous connection.
    pub(super) async fn subscribed(&mut self, id: v1::FrameworkId, pending: u32) {
        self.framework.id = Some(id);
        if self.has_reported {
            self.report(pending).await
        } else {
            self.schedule(pending)
        }
    }

    /// Pauses reports until the next subscription.
    pub(super) fn disconnected(&mut self) {
        self.due = None;
    }

    /// Prepares for a launch that leaves `pending` tasks waiting.
    pub(super) async fn before_launch(&mut self, pending: u32) {
        if self.demand.pending > pending {
            self.set_label(pending / 2, false).await;
        }
        self.schedule(pending);
    }

    fn schedule(&mut self, pending: u32) {
        let due = self.due.unwrap_or_else(|| Instant::now() + REPORT_DELAY);
        self.due = (self.demand.pending != pending || self.requested != pending).then_some(due);
    }

    /// Reports the exact count.
    pub(super) async fn report(&mut self, pending: u32) {
        self.set_label(pending, pending == 0).await;
        self.requested = pending;
        let workload = (pending > 0).then(|| WorkloadRequest {
            demand: self.demand.clone(),
            needs_engine: self.runtime.has_image(),
            runtime: Some(self.runtime).filter(|need| need.has_image()),
            networks: self.networks.clone(),
            priority: self.priority.into(),
            ..WorkloadRequest::default()
        });
        if let Ok(permit) = self.driver.reserve().await {
            permit.call(request_call(workload));
        }
    }

    /// Queues an update of the label, ahead of all later calls. The response is ignored, because
    /// the run does not depend on it.
    async fn set_label(&mut self, pending: u32, is_done: bool) {
        let suppressed = if is_done {
            self.framework.roles.clone()
        } else {
            Vec::new()
        };
        (self.demand.pending, self.has_reported, self.due) = (pending, true, None);
        let mut framework = self.framework.clone();
        let labels = &mut framework.labels.get_or_insert_default().labels;
        labels.push(v1::Label {
            key: DEMAND_LABEL.to_owned(),
            value: serde_json::to_string(&self.demand).ok(),
        });
        if let Ok(permit) = self.driver.reserve().await {
            permit.call(call::update_framework(framework, suppressed));
        }
    }
}

/// Returns advice for a waiting run, if the cluster has an autoscaler.
pub(super) async fn autoscaler_hint(api: &Api, patience: u64) -> Option<String> {
    let response = tokio::time::timeout(HINT_TIMEOUT, api.master("/tepui/v1/autoscaler", &[]));
    let is_running = response.await.ok()?.ok()?["running"] == true;
    let advice = match patience {
        0 => String::new(),
        seconds => format!("; to wait longer than {seconds} s, use --patience=0"),
    };
    is_running.then(|| {
        format!(
            "the autoscaler adds a node if a pool fits, which can take minutes (see `tepui \
             autoscaler status`){advice}"
        )
    })
}
