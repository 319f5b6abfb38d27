//! Turns offers into the tasks of a run, and starts to copy their output.

use super::{RunTask, TaskRunner, placement, stream_output::OutputStreamer};
use crate::sandbox::{self, AgentLocation, TaskLogReader};
use anyhow::{Context as _, Result};
use tepui_framework_machine::gang::{COUNT_VARIABLE, INDEX_VARIABLE, set_variable};
use tepui_model::label::{READER, STDIN};
use tepui_scheduler_api::{call, v1};
use tepui_workload::request::PRIORITY_LABEL;

impl TaskRunner<'_> {
    /// Launches the pending tasks that fit, without waiting for the others.
    pub(super) async fn launch_each(&mut self, mut offers: Vec<v1::Offer>) -> Result<()> {
        let launched = Vec::from_iter(self.tasks.iter().filter_map(|it| it.agent.as_ref()));
        placement::sort_offers(&mut offers, self.options, &launched);
        for offer in offers {
            let next = self.tasks.iter().position(|it| it.agent.is_none());
            // Launch one task per offer. The remainder is offered again immediately, for
            // the next task.
            match next {
                Some(next) if self.fits(&offer).await => self.launch(next, &offer).await?,
                _ => self.decline(offer.id),
            }
        }
        Ok(())
    }

    async fn launch(&mut self, index: usize, offer: &v1::Offer) -> Result<()> {
        let (task, source) = self.assign(index, offer)?;
        // Do not filter the remainder of the offer, which the other instances need.
        let filters = (self.tasks.len() > 1).then_some(v1::Filters {
            refuse_seconds: Some(0.0),
        });
        self.demand.before_launch(self.pending_tasks()).await;
        self.driver.launch(offer, vec![task], filters).await?;
        self.follow_output(index, source);
        Ok(())
    }

    /// Makes a task pending again, because its offer was withdrawn before the launch arrived.
    pub(super) async fn await_another_offer(&mut self, index: usize) {
        let pending = RunTask::new(self.tasks[index].id.clone());
        if let Some(output) = std::mem::replace(&mut self.tasks[index], pending).output {
            output.abort();
        }
        let is_any_launched = !self.active_tasks().is_empty();
        (self.progress).send_modify(|progress| progress.launched = is_any_launched);
        self.demand.report(self.pending_tasks()).await;
        if let Ok(permit) = self.driver.reserve().await {
            permit.call(call::revive(Vec::new()));
        }
    }

    /// Records that a task goes to the offer's agent. Returns the task and a reader of its output.
    pub(super) fn assign(
        &mut self,
        index: usize,
        offer: &v1::Offer,
    ) -> Result<(v1::TaskInfo, TaskLogReader)> {
        let id = self.tasks[index].id.clone();
        let address = offer.url.as_ref().map(|url| &url.address);
        let address = address.and_then(format_address);
        let address = address.context("the offer does not include the agent's address")?;
        let (mut task, ports) = self.spec.build_task(self.options, &id, offer);
        for (name, value) in [(INDEX_VARIABLE, index), (COUNT_VARIABLE, self.tasks.len())] {
            // `--env` takes precedence.
            let environment = task.command.iter().flat_map(|it| &it.environment);
            if !environment
                .flat_map(|it| &it.variables)
                .any(|it| it.name == name)
            {
                set_variable(&mut task, name, value.to_string());
            }
        }
        let reader = sandbox::new_reader_id();
        let priority = self.options.priority.map(|it| it.to_string());
        let labels = [
            priority.as_deref().map(|it| (PRIORITY_LABEL, it)),
            self.reads_sandbox().then_some((READER, reader.as_str())),
            self.options.interactive.then_some((STDIN, "true")),
        ];
        for (key, value) in labels.into_iter().flatten() {
            task.labels.get_or_insert_default().labels.push(v1::Label {
                key: key.to_owned(),
                value: Some(value.to_owned()),
            });
        }
        let host = address
            .rsplit_once(':')
            .map_or(address.as_str(), |(host, _)| host);
        let ports = ports.iter().map(|(task_port, host_port)| {
            let location = format!("{host}:{host_port}");
            eprintln!("tepui: port {task_port} of {id} is published at {location}");
            location
        });
        let ports = ports.collect();
        let location = AgentLocation {
            agent: offer.agent_id.value.clone(),
            address,
            is_absent: false,
        };
        let tasks_done = self.tasks_done.subscribe();
        let source = TaskLogReader::new(
            &self.api,
            location,
            &self.framework_id,
            &id,
            &reader,
            tasks_done,
        );
        self.progress.send_modify(|it| it.launched = true);
        self.tasks[index].ports = ports;
        self.tasks[index].agent = Some(offer.agent_id.clone());
        Ok((task, source))
    }

    /// Starts to copy the output of a launched task.
    pub(super) fn follow_output(&mut self, index: usize, source: TaskLogReader) {
        // With MPI, the output of all ranks arrives through the first task.
        let has_prefix = self.tasks.len() > 1 && (index > 0 || !self.options.mpi);
        let prefix = has_prefix.then(|| format!("{} | ", self.tasks[index].id));
        let start = || OutputStreamer::start(&source, self.json, prefix, &self.error_sender);
        self.tasks[index].output = self.reads_sandbox().then(start);
        self.tasks[index].unread_output = self.options.tty.then_some(source);
    }

    fn reads_sandbox(&self) -> bool {
        !self.options.detach && !self.options.tty
    }
}

/// Formats an address as `host:port`, with IPv6 addresses in brackets.
fn format_address(address: &v1::Address) -> Option<String> {
    let host = address.ip.as_ref().or(address.hostname.as_ref())?;
    Some(if host.contains(':') {
        format!("[{host}]:{}", address.port)
    } else {
        format!("{host}:{}", address.port)
    })
}
