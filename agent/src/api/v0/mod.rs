//! The v0 (libprocess) protocol for executors. Each registered executor has an ordinary
//! subscription, so the state machine sees only v1 calls and events.

mod record;
mod session;

use super::{context::ApiContext, executors};
use axum::{extract::Request, response::Response};
use http::{StatusCode, Uri};
use parking_lot::{Mutex, MutexGuard};
use record::ExecutorRecord;
use session::Session;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tepui_agent_machine::{
    ExecutorStatus,
    model::wire::executor::{Call, call::Type},
};
use tepui_libprocess::{
    Envelope, Inflow, LinkLimits,
    executor::{self, AGENT_ACTOR, AgentRequest},
};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{HttpRejection, MAX_BODY},
        respond,
        routing::percent_decode,
    },
    observability::log_throttle::LogThrottle,
};

const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the v0 protocol on an agent.
pub(super) struct V0Api {
    app: Arc<ApiContext>,
    links: LinkLimits,
    /// By the executor's container ID.
    sessions: Mutex<HashMap<String, Arc<Session>>>,
    log_throttle: LogThrottle,
}

impl V0Api {
    /// Starts reconnecting the executors of the agent's previous run.
    pub(super) fn start(app: Arc<ApiContext>) -> Arc<V0Api> {
        let api = Arc::new(V0Api {
            app,
            links: LinkLimits::default(),
            sessions: Mutex::default(),
            log_throttle: LogThrottle::default(),
        });
        if api.app.settings.flags.enable_v0_api {
            for record in ExecutorRecord::load_all(&api.app.settings.work_dir) {
                api.resume_session(record);
            }
        }
        api
    }

    /// Removes an executor's private actor name from the path of an HTTP call. The v1 library of
    /// libmesos takes its path prefix from `MESOS_SLAVE_PID`.
    pub(super) fn strip_private_actor(&self, uri: &mut Uri) {
        let path = uri.path_and_query().map_or("", |it| it.as_str());
        if path.starts_with("/slave")
            && let Some((actor, rest)) = path[1..].split_once('/')
            && self
                .app
                .executors
                .verify_v0_actor(&percent_decode(actor))
                .is_some()
            && let Ok(stripped) = format!("/{rest}").parse()
        {
            *uri = stripped;
        }
    }

    /// Handles a request that carries a v0 message.
    pub(super) async fn handle(self: Arc<Self>, request: Request) -> Response {
        // An executor may exit right after its last update, which must not cancel the handling.
        respond::optional(match tokio::spawn(self.receive(request)).await {
            Ok(Ok(())) => respond::empty(StatusCode::ACCEPTED),
            Ok(Err(rejection)) => *rejection,
            Err(_) => respond::empty(StatusCode::INTERNAL_SERVER_ERROR),
        })
    }

    async fn receive(self: Arc<Self>, request: Request) -> Result<(), HttpRejection> {
        // Most drivers ignore responses, so refusals are logged too.
        let refuse = |error: ApiError| {
            self.warn("refused a v0 message", &error.message);
            HttpRejection::from(error)
        };
        if !self.app.settings.flags.enable_v0_api {
            return Err(refuse(tepui_libprocess::disabled("agent")));
        }
        let envelope = Envelope::parse(&request).map_err(|it| refuse(it.into()))?;
        let container = self.authenticate(&envelope.actor).map_err(refuse)?;
        let request = envelope.read(request.into_body(), MAX_BODY, executor::to_request);
        let result = match request.await? {
            AgentRequest::Call {
                call,
                is_reregistration,
            } => {
                let handler = self.handle_call(&envelope, container, *call, is_reregistration);
                self.inflow(&envelope).handle(handler).await
            }
            AgentRequest::FrameworkMessage { .. } if container.is_some() => {
                let reason = "only a scheduler may send a FrameworkToExecutorMessage\n";
                Err(ApiError::new(StatusCode::FORBIDDEN, reason))
            }
            AgentRequest::FrameworkMessage {
                framework_id,
                executor_id,
                data,
            } => {
                self.app
                    .executors
                    .send_message(&framework_id, &executor_id, data);
                Ok(())
            }
        };
        result.map_err(refuse)
    }

    /// Returns the container whose private actor name a message is addressed to, or `None` for the
    /// public name, which only an agent without accounts accepts.
    fn authenticate<'a>(&self, actor: &'a str) -> Result<Option<&'a str>, ApiError> {
        let container = self.app.executors.verify_v0_actor(actor);
        let is_open = !self.app.settings.authenticator.current().is_enabled();
        if container.is_some() || (is_open && actor == AGENT_ACTOR) {
            return Ok(container);
        }
        let reason = "this agent accepts v0 messages only from its executors, at the PID in their \
                      MESOS_SLAVE_PID; a scheduler must authenticate with the master\n";
        Err(ApiError::new(StatusCode::FORBIDDEN, reason))
    }

    /// Returns the inflow of the sender's session, or an unused one.
    fn inflow(&self, envelope: &Envelope) -> Inflow {
        let sessions = self.lock_sessions();
        let is_sender =
            |it: &ExecutorRecord| it.pid == envelope.from && it.peer == envelope.peer.ip();
        let session = sessions.values().find(|it| is_sender(&it.record));
        session.map(|it| it.inflow.clone()).unwrap_or_default()
    }

    async fn handle_call(
        self: &Arc<Self>,
        envelope: &Envelope,
        container: Option<&str>,
        call: Call,
        is_reregistration: bool,
    ) -> Result<(), ApiError> {
        let (framework_id, executor_id) = (&call.framework_id.value, &call.executor_id.value);
        let found = self.find_executor(framework_id, executor_id).await;
        let container_id = executors::check_executor(found, &call, container)?.container_id;
        let sender = ExecutorRecord {
            framework_id: framework_id.clone(),
            executor_id: executor_id.clone(),
            container_id,
            pid: envelope.from.clone(),
            peer: envelope.peer.ip(),
            agent_actor: envelope.actor.clone(),
        };
        let is_subscribe = call.r#type() == Type::Subscribe;
        let session = self.lock_sessions().get(&sender.container_id).cloned();
        let session = match session {
            Some(session) if session.record == sender => session,
            None if is_subscribe => self.start_session(sender).await?,
            _ => {
                let reason = format!("{} is not registered as this executor\n", sender.pid);
                return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
            }
        };
        if is_subscribe && !is_reregistration && session.has_subscribed() {
            // A registration lists no tasks, so a repeated one would make the delivered ones lost.
            Ok(())
        } else if is_subscribe {
            session.subscribe(&self.app, call, is_reregistration).await
        } else if session.has_subscribed() {
            executors::submit_call(&self.app, call).await
        } else {
            // The executor repeats this update when it reregisters, after the earlier ones.
            Ok(())
        }
    }

    /// Looks up an executor once recovery has finished, because drivers do not repeat a message.
    /// Returns `None` if the agent is shutting down.
    async fn find_executor(
        &self,
        framework_id: &str,
        executor_id: &str,
    ) -> Option<Option<ExecutorStatus>> {
        let inbox = &self.app.inbox;
        loop {
            if let Some(found) = inbox.executor_status(framework_id, executor_id).await {
                return Some(found);
            }
            inbox.view().await?;
            tokio::time::sleep(RECOVERY_POLL_INTERVAL).await;
        }
    }

    fn lock_sessions(&self) -> MutexGuard<'_, HashMap<String, Arc<Session>>> {
        self.sessions.lock()
    }

    /// Logs a rate-limited warning, because any client can cause it at will.
    fn warn(&self, what: &'static str, problem: &str) {
        if let Some(times) = self.log_throttle.record(what) {
            tracing::warn!(problem = problem.trim_end(), times, "{what}");
        }
    }
}
