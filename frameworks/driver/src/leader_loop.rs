//! One leadership: the machine between the state service, the masters and the doors.

use crate::{
    Options, Service,
    clock::Clock,
    keys::Folder,
    handle::{Question, Shared},
    leader_record::Leader,
    session::{Heard, Way},
};
use std::{
    collections::BTreeMap,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
};
use tepui_driver_machine::{
    Input, Journal, Outcome, Row, Said, Spoilt, Ticket, Unfit, Write, format,
};
use tepui_scheduler_api::{
    Error, Event, Result,
    state::{Commit, Committed, Elected, Expect, State, Variable},
};
use tokio::sync::{mpsc, oneshot};

/// Why a leadership is over.
#[derive(Debug)]
pub(crate) enum End {
    /// Somebody else leads.
    Deposed,
    /// Somebody else may lead.
    Lost(String),
    /// This process cannot lead: another one may.
    Failed(String),
    /// What was asked for last cannot be stored: the machine has to be born again, and nothing else has changed.
    Spoilt(Unfit),
    /// It was asked to make way.
    Resigned,
    /// The process ends.
    Stopped,
}

/// Who may write, and where.
#[derive(Clone)]
pub(crate) struct Pen {
    pub state: State,
    pub folder: Folder,
    pub token: u64,
}

struct Reign<S: Service> {
    journal: Journal<S>,
    clock: Clock,
    pen: Pen,
    shared: Arc<Shared<S>>,
    inbox: mpsc::Receiver<Question<S>>,
    clients: BTreeMap<Ticket, oneshot::Sender<Result<S::Reply, Unfit>>>,
    tickets: u64,
    /// The commit under way.
    storing: Option<Storing>,
    way: Way,
}

type Storing = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// What a reign waits for.
enum Happened<S: Service> {
    Stored(Result<()>),
    Asked(Question<S>),
    Heard(Heard),
    Tick,
}

/// Leads until the end.
pub(crate) async fn run<S: Service>(
    options: &Options<S::Settings>,
    folder: &Folder,
    state: &State,
    shared: &Arc<Shared<S>>,
    elected: &Elected,
) -> End {
    let pen = Pen {
        state: state.clone(),
        folder: folder.clone(),
        token: elected.token(),
    };
    let reign = async {
        match Reign::begin(options, pen, shared.clone()).await {
            Ok(reign) => reign.go_on().await,
            Err(end) => end,
        }
    };
    let deposed = async {
        let mut standing = shared.standing.subscribe();
        let newer = |it: &(u64, Leader)| it.0 > elected.token();
        // The sender lives as long as this.
        let _ = standing
            .wait_for(|it| it.other.as_ref().is_some_and(newer))
            .await;
    };
    tokio::select! {
        end = reign => end,
        () = elected.lost() => End::Lost("the masters were not reached in time".to_owned()),
        () = deposed => End::Deposed,
        () = shared.resign.notified() => End::Resigned,
        () = shared.told_to_stop() => End::Stopped,
    }
}

impl<S: Service> Reign<S> {
    async fn begin(
        options: &Options<S::Settings>,
        pen: Pen,
        shared: Arc<Shared<S>>,
    ) -> Result<Reign<S>, End> {
        let lost = |error: Error| End::Lost(error.to_string());
        let (rows, framework, marker) = tokio::try_join!(
            pen.state.list(pen.folder.rows.clone()),
            pen.state.get(pen.folder.framework.clone()),
            pen.state.get(pen.folder.format.clone()),
        )
        .map_err(lost)?;
        // A newer leader may have raised the version while this process waited for the election.
        let marker = marker.as_ref().map(|variable| &*variable.value);
        format::check(marker, S::FORMAT_VERSION).map_err(|error| End::Failed(error.to_string()))?;
        let clock = Clock::start();
        let rows = rows.into_iter().map(|it| row(&pen.folder, it)).collect();
        let settings = options.settings.clone();
        let birth = || Journal::<S>::birth(settings, rows, clock.now(), rand::random());
        let (journal, mut outcome) = guard(birth)?.map_err(|bad| End::Failed(bad.to_string()))?;
        let version = S::FORMAT_VERSION.to_string();
        if marker != Some(version.as_bytes()) {
            let commit = pen.commit().set(&pen.folder.format, version);
            pen.write(commit).await.map_err(not_stored)?;
        }
        let way = Way::new(options, pen.clone(), framework).await;
        let way = way.map_err(not_stored)?;
        // Who waits for a leader reads at once when there is one, and must not find nothing.
        if let Some(view) = outcome.say.view.take() {
            shared.view.send_replace(Some(view));
        }
        let mut reign = Reign {
            inbox: shared.begin(pen.token),
            journal,
            clock,
            pen,
            shared,
            clients: BTreeMap::new(),
            tickets: 0,
            storing: None,
            way,
        };
        reign.perform(outcome)?;
        Ok(reign)
    }

    async fn go_on(mut self) -> End {
        loop {
            let happened = self.next().await;
            match self.take(happened).await {
                Ok(Some(outcome)) => {
                    if let Err(end) = self.perform(outcome) {
                        return end;
                    }
                }
                Ok(None) => {}
                Err(end) => return end,
            }
        }
    }

    async fn next(&mut self) -> Happened<S> {
        // Behind what waits to be stored or said, others wait at their doors and in their sockets.
        let is_full = self.journal.is_full();
        let takes = !is_full && !self.way.is_full();
        let deadline = self.journal.next_deadline();
        let framework = || self.journal.machine().framework();
        let stored = async {
            match &mut self.storing {
                Some(storing) => storing.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            result = stored => Happened::Stored(result),
            heard = self.way.next(takes, framework) => Happened::Heard(heard),
            Some(question) = self.inbox.recv(), if takes => Happened::Asked(question),
            // A full journal has a commit under way, and its end comes first.
            () = self.clock.sleep_until(deadline), if !is_full => Happened::Tick,
        }
    }

    async fn take(&mut self, happened: Happened<S>) -> Result<Option<Outcome<S>>, End> {
        let input = match happened {
            Happened::Stored(result) => {
                self.storing = None;
                result.map_err(not_stored)?;
                return Ok(Some(self.journal.stored(self.clock.now().at)));
            }
            Happened::Asked((ask, client)) => {
                self.tickets += 1;
                let ticket = Ticket(self.tickets);
                self.clients.insert(ticket, client);
                Input::Ask(ticket, ask)
            }
            Happened::Heard(heard) => {
                if let Heard::Event(event) = &heard
                    && let Event::Subscribed { master, .. } = &**event
                {
                    self.shared.master.send_replace(master.clone());
                }
                match self.way.input(heard).await.map_err(not_stored)? {
                    Some(input) => input,
                    None => return Ok(None),
                }
            }
            Happened::Tick => Input::Tick,
        };
        let tally = &self.shared.tally;
        match &input {
            Input::Offers(offers) => tally.offers.add(offers.len()),
            Input::Status(_) => tally.statuses.add(1),
            _ => {}
        }
        let now = self.clock.now();
        let outcome = guard(|| self.journal.step(now, input))?;
        tally.steps.add(1);
        tally.busy_us.add_time(self.clock.now().at - now.at);
        Ok(Some(outcome))
    }

    fn perform(&mut self, outcome: Outcome<S>) -> Result<(), End> {
        let Said {
            call,
            reply,
            tell,
            view,
        } = outcome.say;
        // Whoever is answered finds what was done.
        if let Some(view) = view {
            self.shared.view.send_replace(Some(view));
        }
        self.shared.notes.put(tell);
        for (ticket, reply) in reply {
            if let Some(client) = self.clients.remove(&ticket) {
                // It may have gone.
                let _ = client.send(Ok(reply));
            }
        }
        self.shared.tally.calls.add(call.len());
        self.way.say(call);
        if let Some(writes) = outcome.store {
            self.shared.tally.commits.add(1);
            self.shared.tally.rows.add(writes.len());
            self.storing = Some(Box::pin(store(self.pen.clone(), writes)));
        }
        for unfit in outcome.left_out {
            tracing::error!(%unfit, "something that happened cannot be stored, and is forgotten at the next change of leader");
        }
        let Some(Spoilt { ticket, unfit }) = outcome.spoilt else {
            return Ok(());
        };
        if let Some(client) = self.clients.remove(&ticket) {
            // It may have gone.
            let _ = client.send(Err(unfit.clone()));
        }
        Err(End::Spoilt(unfit))
    }
}

/// A step that panics is a fault of the machine; nothing of it has left.
fn guard<T>(step: impl FnOnce() -> T) -> Result<T, End> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|_| {
        let reason = "a step of the scheduler has panicked, which is a fault of it";
        End::Failed(reason.to_owned())
    })
}

fn row(folder: &Folder, variable: Variable) -> Row {
    let name = variable.name.strip_prefix(&folder.rows);
    Row {
        name: name.unwrap_or(&variable.name).to_owned(),
        value: variable.value,
    }
}

/// Writes all of it, if this leadership is still the last one.
async fn store(pen: Pen, writes: Vec<Write>) -> Result<()> {
    let rows = &pen.folder.rows;
    let commit = writes.into_iter().fold(pen.commit(), |all, it| match it {
        Write::Put(row) => all.set(format!("{rows}{}", row.name), row.value),
        Write::Remove(name) => all.expunge(format!("{rows}{name}")),
    });
    pen.write(commit).await
}

impl Pen {
    /// Something to write that holds only for this leadership.
    pub fn commit(&self) -> Commit {
        Commit::new().expect(&self.folder.leader, Expect::Version(self.token))
    }

    /// Stores it.
    ///
    /// # Errors
    /// Also when somebody else leads: [`Error::Closed`].
    pub async fn write(&self, commit: Commit) -> Result<()> {
        match self.state.commit(commit).await? {
            Committed::Done(_) => Ok(()),
            Committed::Unmet(_) => Err(Error::Closed),
        }
    }
}

fn not_stored(error: Error) -> End {
    match error {
        Error::Closed => End::Deposed,
        // The quota, or a right that is missing.
        Error::Rejected { .. } => End::Failed(format!("what it decides is not stored: {error}")),
        other => End::Lost(other.to_string()),
    }
}
