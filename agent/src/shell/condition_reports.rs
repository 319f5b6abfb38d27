//! Reports the host's conditions to the leading master. A report bypasses the state machine, so it
//! is sent even while checkpoints cannot be written.

use crate::shell::{conditions::HostConditions, master_links::MasterLinks};
use std::{sync::Arc, time::Duration};
use tepui_protocol::link::{AgentMessage, Conditions, agent_message::Kind};
use tokio::{sync::watch, time::sleep};

/// A report that is not empty is sent again at this interval, for a master that has recovered from a panic.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Builds a report. `agent_id` is empty until the agent has registered.
pub(super) fn build_report(conditions: HostConditions, agent_id: &str) -> AgentMessage {
    let HostConditions {
        disk_pressure,
        engine_down,
        faulty_gpus,
        runtimes,
    } = conditions;
    AgentMessage {
        kind: Some(Kind::Conditions(Conditions {
            agent_id: agent_id.to_owned(),
            disk_pressure,
            engine_down,
            faulty_gpus,
            image_runtimes: runtimes.name().unwrap_or_default().to_owned(),
        })),
    }
}

/// Reports every change, until the agent exits.
pub(crate) async fn run(links: Arc<MasterLinks>, mut conditions: watch::Receiver<HostConditions>) {
    loop {
        let is_empty = *conditions.borrow() == HostConditions::default();
        tokio::select! {
            changed = conditions.changed() => if changed.is_err() {
                return;
            },
            () = sleep(REPEAT_INTERVAL), if !is_empty => {}
        }
        let current = *conditions.borrow_and_update();
        links.report_conditions(current);
    }
}
