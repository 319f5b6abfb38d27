//! The agents' messages about the archive: they learn whether there is one, ask for addresses in it, and
//! report how their uploads stand.

use super::{Archive, NO_ARCHIVE, TICK, current, results};
use crate::{api::context::AppContext, shell::relay::send_to_agent};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tepui_archive::layout;
use tepui_archive_store::StoreError;
use tepui_master_machine::{input::ConnectionId, model::AgentId};
use tepui_protocol::link::{
    ArchiveMode, ArchiveReply, ArchiveRequest, NewObject, UploadReport, archive_request::Subject,
    master_message::Kind,
};

/// An agent asks again for what is beyond this many open requests.
const MAX_OPEN_REQUESTS: usize = 64;
const MAX_PROBLEM_CHARS: usize = 300;

/// The registered agents that know of archives. Modes are sent under the lock, so they arrive in order.
#[derive(Debug, Default)]
pub(super) struct Agents(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    announced: ArchiveMode,
    links: BTreeMap<ConnectionId, Agent>,
}

#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub id: AgentId,
    pub report: UploadReport,
    /// Each open request holds a copy.
    requests: Arc<()>,
}

impl Agents {
    pub(super) fn list(&self) -> Vec<Agent> {
        self.0.lock().links.values().cloned().collect()
    }
}

/// Why an agent does not get what it asks for.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("{NO_ARCHIVE}")]
    NoArchive,
    #[error("the request is not one that an agent may make")]
    NotAllowed,
    #[error("the leading master does not know the task yet")]
    UnknownTask,
    #[error("the job {0} has no successful run")]
    NoRun(String),
    #[error("the archive has no upload {0}, or no longer all of it; see `tepui archive upload`")]
    NoUpload(String),
    #[error("the job {0} had no outputs in its run; add them, and run it again")]
    NoOutputs(String),
    #[error("of a task of {job}, {problem}")]
    NotArchived { job: String, problem: String },
    #[error("the archive has the outputs of only {found} of the {expected} tasks of {job}")]
    Incomplete {
        job: String,
        found: usize,
        expected: u32,
    },
    #[error("they are in more than {0} objects; split the job")]
    TooMany(usize),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Adds an agent that has registered.
pub(in crate::api) fn add(app: &AppContext, link: ConnectionId, id: &AgentId) {
    let agent = Agent {
        id: id.clone(),
        report: UploadReport::default(),
        requests: Arc::default(),
    };
    announce(app);
    let mut state = app.archive.agents.0.lock();
    state.links.insert(link, agent);
    if !state.announced.location.is_empty() {
        send_to_agent(
            &app.dispatcher,
            link,
            Kind::ArchiveMode(state.announced.clone()),
        );
    }
}

pub(in crate::api) fn remove(app: &AppContext, link: ConnectionId) {
    app.archive.agents.0.lock().links.remove(&link);
}

/// Tells all agents if the archive has changed.
pub(super) fn announce(app: &AppContext) {
    let mut state = app.archive.agents.0.lock();
    let mode = current(app).map_or_default(|archive| ArchiveMode {
        location: archive.settings.location.to_string(),
        max_result_bytes: archive.settings.size_bytes() / 2,
    });
    if mode != state.announced {
        for link in state.links.keys() {
            send_to_agent(&app.dispatcher, *link, Kind::ArchiveMode(mode.clone()));
        }
        state.announced = mode;
    }
}

pub(super) async fn announce_changes(app: &AppContext) {
    loop {
        tokio::time::sleep(TICK).await;
        announce(app);
    }
}

/// Stores an agent's report. One that has missed the end of the archive is told now.
pub(in crate::api) fn record(app: &AppContext, link: ConnectionId, report: &UploadReport) {
    let mut state = app.archive.agents.0.lock();
    if report.is_pending && state.announced.location.is_empty() {
        send_to_agent(
            &app.dispatcher,
            link,
            Kind::ArchiveMode(ArchiveMode::default()),
        );
    }
    if let Some(agent) = state.links.get_mut(&link) {
        let shorten = |problem: &String| problem.chars().take(MAX_PROBLEM_CHARS).collect();
        agent.report = UploadReport {
            problem: report.problem.as_ref().map(shorten),
            ..*report
        };
    }
}

/// Answers a request in the background.
pub(in crate::api) fn answer(app: &Arc<AppContext>, link: ConnectionId, request: ArchiveRequest) {
    let agent = app.archive.agents.0.lock().links.get(&link).cloned();
    let Some(agent) = agent.filter(|agent| Arc::strong_count(&agent.requests) <= MAX_OPEN_REQUESTS)
    else {
        return;
    };
    let app = app.clone();
    tokio::spawn(async move {
        let (
            Agent {
                id: agent,
                requests: _open,
                ..
            },
            id,
        ) = (agent, request.id);
        let reply = grant(&app, &agent, request.subject)
            .await
            .unwrap_or_else(|refusal| ArchiveReply {
                is_temporary: matches!(
                    refusal,
                    Refusal::UnknownTask | Refusal::Incomplete { .. } | Refusal::Store(_)
                ),
                problem: Some(refusal.to_string()),
                ..ArchiveReply::default()
            });
        send_to_agent(
            &app.dispatcher,
            link,
            Kind::ArchiveReply(ArchiveReply { id, ..reply }),
        );
    });
}

async fn grant(
    app: &AppContext,
    agent: &AgentId,
    subject: Option<Subject>,
) -> Result<ArchiveReply, Refusal> {
    let (archive, mut reply) = (
        current(app).ok_or(Refusal::NoArchive)?,
        ArchiveReply::default(),
    );
    match subject.ok_or(Refusal::NotAllowed)? {
        Subject::NewObject(object) => {
            reply.new_object = Some(archive.address_for(agent, &object).await?)
        }
        Subject::InputsOfTask(task) => {
            reply.inputs = results::inputs_of(app, &archive, agent, &task).await?
        }
    }
    Ok(reply)
}

impl Archive {
    async fn address_for(
        &self,
        agent: &AgentId,
        NewObject {
            folder,
            name,
            bytes,
        }: &NewObject,
    ) -> Result<tepui_protocol::link::ObjectAddress, Refusal> {
        let key = layout::agent_object(agent.as_str(), folder, name);
        let key = key
            .filter(|_| *bytes <= results::MAX_INDEX_BYTES)
            .ok_or(Refusal::NotAllowed)?;
        self.new_bytes.fetch_add(*bytes, Relaxed);
        Ok(self.store.upload_address(&key).await?)
    }
}
