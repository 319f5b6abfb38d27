//! The sessions of v0 executors. A session lasts as long as the executor's container. Its task
//! forwards events, and asks the executor to reregister whenever the subscription or the link ends.

use super::{V0Api, record::ExecutorRecord};
use crate::{
    api::{
        context::ApiContext,
        executors::{SubscriptionGuard, open_subscription},
    },
    shell::executors::ExecutorEventReceiver,
};
use http::StatusCode;
use std::{
    collections::hash_map::Entry,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tepui_agent_machine::{
    input::{AgentInput, ExecutorCall},
    model::wire::{
        TaskInfo, TaskState, TaskStatus,
        executor::Call,
        task_status::{Reason, Source},
    },
};
use tepui_libprocess::{
    Callback, Inflow, Link, Pid,
    executor::{self, EventTranslator},
};
use tepui_service::http::api_error::ApiError;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// Pause between attempts to reach an executor.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long an executor has to answer before it is asked to reregister again.
const REREGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Session {
    pub(super) record: ExecutorRecord,
    pub(super) inflow: Inflow,
    /// Hands new subscriptions to the session's task.
    subscriptions: mpsc::Sender<Subscription>,
    /// Whether the executor has subscribed since the agent started.
    has_subscribed: AtomicBool,
}

struct Subscription {
    _guard: SubscriptionGuard,
    events: ExecutorEventReceiver,
    translator: EventTranslator,
}

impl Session {
    pub(super) fn has_subscribed(&self) -> bool {
        self.has_subscribed.load(Ordering::Relaxed)
    }

    pub(super) async fn subscribe(
        &self,
        app: &Arc<ApiContext>,
        call: Call,
        is_reregistration: bool,
    ) -> Result<(), ApiError> {
        let Ok(permit) = self.subscriptions.reserve().await else {
            // The executor has terminated.
            return Ok(());
        };
        let (guard, events, input) = open_subscription(app, call)?;
        // The task must have the new subscription before the state machine closes the old one.
        permit.send(Subscription {
            _guard: guard,
            events,
            translator: EventTranslator::new(is_reregistration),
        });
        app.inbox.send(input).await;
        self.has_subscribed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl V0Api {
    /// Starts the session of an executor that registers for the first time. It connects first, so
    /// that an executor that cannot be reached runs into the registration timeout.
    pub(super) async fn start_session(
        self: &Arc<Self>,
        record: ExecutorRecord,
    ) -> Result<Arc<Session>, ApiError> {
        let callback = self.reserve_callback(&record)?;
        let link = self.connect(&callback, &record).await.map_err(|error| {
            let reason = format!("cannot connect to {}: {error}\n", record.pid);
            ApiError::new(StatusCode::BAD_GATEWAY, reason)
        })?;
        let session = self.spawn_session(record, callback, Some(link));
        let session = session.ok_or_else(|| {
            ApiError::new(StatusCode::CONFLICT, "the executor is already registered\n")
        })?;
        let (record, work_dir) = (session.record.clone(), self.app.settings.work_dir.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || record.save(&work_dir)).await {
            let what = "cannot checkpoint a v0 executor, so it will not survive an agent restart";
            self.warn(what, &error.to_string());
        }
        Ok(session)
    }

    /// Starts the session of an executor of the agent's previous run.
    pub(super) fn resume_session(self: &Arc<Self>, record: ExecutorRecord) {
        match self.reserve_callback(&record) {
            Ok(callback) => drop(self.spawn_session(record, callback, None)),
            Err(error) => {
                self.warn("cannot reconnect a v0 executor", &error.message);
                record.delete(&self.app.settings.work_dir);
            }
        }
    }

    fn reserve_callback(&self, record: &ExecutorRecord) -> Result<Callback, ApiError> {
        let networks = &self.app.settings.flags.v0_callback_networks;
        self.links.reserve(networks, record.peer, &record.pid)
    }

    async fn connect(&self, callback: &Callback, record: &ExecutorRecord) -> io::Result<Link> {
        let own_pid = Pid::new(&record.agent_actor, self.app.identity.address);
        callback.connect(&own_pid.map_err(io::Error::other)?).await
    }

    /// Returns `None` if the container already has a session.
    fn spawn_session(
        self: &Arc<Self>,
        record: ExecutorRecord,
        callback: Callback,
        link: Option<Link>,
    ) -> Option<Arc<Session>> {
        let mut sessions = self.lock_sessions();
        let Entry::Vacant(entry) = sessions.entry(record.container_id.clone()) else {
            return None;
        };
        let (subscriptions, receiver) = mpsc::channel(1);
        let inflow = Inflow::default();
        let inflows = &self.app.executors.v0_inflows;
        inflows
            .lock()
            .insert(record.container_id.clone(), inflow.clone());
        let session = entry.insert(Arc::new(Session {
            inflow,
            record: record.clone(),
            subscriptions,
            has_subscribed: AtomicBool::new(false),
        }));
        tokio::spawn(self.clone().run_session(record, callback, link, receiver));
        Some(session.clone())
    }

    async fn run_session(
        self: Arc<Self>,
        record: ExecutorRecord,
        callback: Callback,
        mut first_link: Option<Link>,
        mut subscriptions: mpsc::Receiver<Subscription>,
    ) {
        loop {
            match self
                .find_executor(&record.framework_id, &record.executor_id)
                .await
            {
                // The agent is shutting down, and its next run needs the record.
                None => return,
                Some(Some(it)) if it.container_id == record.container_id => {}
                Some(_) => break,
            }
            let served = async {
                let mut link = match first_link.take() {
                    Some(link) => link,
                    None => self.reconnect(&callback, &record).await?,
                };
                self.forward_events(&record, &mut link, &mut subscriptions)
                    .await?;
                link.close().await;
                io::Result::Ok(())
            };
            if let Err(error) = served.await {
                tracing::debug!(pid = %record.pid, %error, "the connection to a v0 executor failed");
                sleep(RECONNECT_INTERVAL).await;
            }
        }
        record.delete(&self.app.settings.work_dir);
        let inflows = &self.app.executors.v0_inflows;
        inflows.lock().remove(&record.container_id);
        self.lock_sessions().remove(&record.container_id);
    }

    async fn reconnect(&self, callback: &Callback, record: &ExecutorRecord) -> io::Result<Link> {
        let agent_id = self.app.inbox.view().await.map(|it| it.agent_id);
        let message = executor::reconnect(&agent_id.ok_or(io::ErrorKind::Interrupted)?);
        let mut link = self.connect(callback, record).await?;
        link.send(&message).await?;
        Ok(link)
    }

    /// Waits for a subscription, and forwards its events and those of its successors until one ends.
    async fn forward_events(
        &self,
        record: &ExecutorRecord,
        link: &mut Link,
        subscriptions: &mut mpsc::Receiver<Subscription>,
    ) -> io::Result<()> {
        let Some(mut current) = timeout(REREGISTRATION_TIMEOUT, subscriptions.recv()).await? else {
            return Ok(());
        };
        loop {
            let event = tokio::select! {
                biased;
                error = link.failure() => return Err(error),
                event = current.events.next() => event,
            };
            // The state machine ends a subscription that it has replaced, after its last event.
            let Some(mut event) = event else {
                match subscriptions.try_recv() {
                    Ok(next) => current = next,
                    Err(_) => return Ok(()),
                }
                continue;
            };
            if let Some(launch) = event.launch_group.take() {
                self.fail_task_group(record, launch.task_group.tasks).await;
            } else if let Some(message) = current.translator.translate(event) {
                link.send(&message).await?;
            }
        }
    }

    /// Fails the tasks of a group on the executor's behalf, because v0 has no message for groups.
    async fn fail_task_group(&self, record: &ExecutorRecord, tasks: Vec<TaskInfo>) {
        for task in tasks {
            let status = TaskStatus {
                task_id: task.task_id,
                state: TaskState::TaskFailed.into(),
                source: Some(Source::Agent.into()),
                reason: Some(Reason::TaskGroupInvalid.into()),
                message: Some("a v0 executor cannot run a task group; use LAUNCH".to_owned()),
                uuid: Some(uuid::Uuid::new_v4().as_bytes().to_vec().into()),
                ..TaskStatus::default()
            };
            let input = AgentInput::Executor {
                framework_id: record.framework_id.clone(),
                executor_id: record.executor_id.clone(),
                call: ExecutorCall::Update(Box::new(status)),
            };
            self.app.inbox.send(input).await;
        }
    }
}
