//! What owners are told of their jobs: that one was removed or disabled, and that a run has used up its attempts.
//!
//! ```text
//!  news that are stored ──▶ Message ──┬─ a letter for each owner ──▶ mail server
//!                                     ├─ the same ─────────────────▶ --http_notification_url
//!                                     └─ one for all ──────────────▶ Slack, Mattermost
//! ```
//!
//! Each way goes through the news at its own pace, and those of each job have their own turn ([`Turns`]), so that one which
//! stands still delays no other. What all of them have told is forgotten; the rest is told by whoever leads next.

mod webhook;
mod mail;
mod message;
mod fair_queue;

use crate::flags::Flags;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use webhook::{Form, Hook};
use mail::Mail;
use message::Message;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_chronos_machine::{Job, Jobs, command::Ask, notification::News};
use tepui_driver::{Handle, Place, machine::Timestamp};
use tepui_server::startup_errors::Problems;
use tokio::task::JoinSet;
use fair_queue::Turns;

/// Before a letter is sent again.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

/// Owners of a job who are told something. Whoever names more has a list at his mail server.
const OWNERS: usize = 20;

/// A message for somebody.
#[derive(Clone, Debug)]
struct Letter {
    message: Arc<Message>,
    /// One of the job's owners; nobody in particular without.
    to: Option<String>,
}

/// Why a letter was not taken.
#[derive(Debug)]
struct Refusal {
    reason: String,
    /// The same letter will never be taken.
    is_final: bool,
}

/// A way to owners.
enum Way {
    Mail(Arc<Mail>),
    Hook(Hook),
}

/// All ways that there are, and how messages are put.
pub(crate) struct Notices {
    ways: Vec<Way>,
    cluster: Option<String>,
}

impl Notices {
    /// What cannot be used is written down.
    pub(crate) fn read(flags: &Flags, wrong: &mut Problems) -> Notices {
        let mail = wrong.or(Mail::read(flags), None);
        let account = flags.http_notification_credentials.as_ref();
        let hooks = [
            (&flags.http_notification_url, Form::Fields, account),
            (&flags.slack_url, Form::Text, None),
            (&flags.mattermost_url, Form::Text, None),
        ];
        let hooks = hooks.into_iter().filter_map(|(hook, form, account)| {
            let url = hook.as_ref()?.0.clone();
            Some(Way::Hook(Hook::new(url, form, account.cloned())))
        });
        let mail = mail.map(|it| Way::Mail(Arc::new(it)));
        Notices {
            ways: mail.into_iter().chain(hooks).collect(),
            cluster: flags.cluster_name.clone(),
        }
    }

    /// Whether owners hear of anything.
    pub(crate) fn has_ways(&self) -> bool {
        !self.ways.is_empty()
    }

    /// Whether owners get mail.
    pub(crate) fn has_mail(&self) -> bool {
        self.ways.iter().any(|it| matches!(it, Way::Mail(_)))
    }

    /// Tells owners what happens while this process leads. Never ends.
    ///
    /// `url` is where people find this scheduler.
    pub(crate) async fn follow(self, jobs: Handle<Jobs>, url: String) {
        if self.ways.is_empty() {
            return std::future::pending().await;
        }
        let ways: Vec<Arc<Way>> = self.ways.into_iter().map(Arc::new).collect();
        loop {
            let place = jobs.place();
            let round = Arc::new(Round {
                jobs: jobs.clone(),
                cluster: self.cluster.clone(),
                url: url.clone(),
                told: Mutex::new(vec![Timestamp(i64::MIN); ways.len()]),
            });
            let mut tasks = JoinSet::new();
            let here = ways.iter().enumerate().filter(|_| place == Place::Here);
            for (number, way) in here {
                tasks.spawn(round.clone().go(number, way.clone()));
            }
            // They end with the leadership.
            jobs.changed(&place).await;
        }
    }
}

/// What is told in one leadership.
struct Round {
    jobs: Handle<Jobs>,
    cluster: Option<String>,
    url: String,
    /// Up to where each way has come.
    told: Mutex<Vec<Timestamp>>,
}

impl Round {
    /// Tells everything that there is, and then what comes, by one way.
    async fn go(self: Arc<Self>, number: usize, way: Arc<Way>) {
        let mut views = self.jobs.views();
        let (mut turns, mut under_way) = (Turns::new(), FuturesUnordered::new());
        loop {
            let view = views.borrow_and_update().clone();
            let news = view.map(|it| it.state.news).unwrap_or_default();
            let begun = turns.begin(&news).into_iter();
            under_way.extend(begun.map(|(at, it)| self.tell(&way, at, it)));
            tokio::select! {
                Some(at) = under_way.next() => if let Some(told) = turns.end(at, &news) {
                    self.forget(number, told).await;
                },
                changed = views.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    /// Tells all owners of a job by one way. Answers which news it was.
    async fn tell(&self, way: &Arc<Way>, at: Timestamp, news: Arc<News>) -> Timestamp {
        let message = Message::of(at, &news, self.cluster.as_deref(), &self.url);
        let message = Arc::new(message);
        for to in way.readers(&news.job) {
            let message = message.clone();
            deliver(way, Letter { message, to }).await;
        }
        at
    }

    /// One way has told everything up to this. What all have told need not be kept.
    async fn forget(&self, number: usize, at: Timestamp) {
        let all = {
            let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
            let all = |told: &[Timestamp]| told.iter().min().copied();
            let before = all(&told);
            told[number] = at;
            all(&told).filter(|it| Some(*it) != before)
        };
        if let Some(all) = all {
            // Whoever leads next tells it again, should this get lost.
            let _ = self.jobs.ask(Ask::Told(all)).await;
        }
    }
}

/// Sends a letter, some times if need be.
async fn deliver(way: &Arc<Way>, letter: Letter) {
    let (name, subject) = (way.name(), &letter.message.subject);
    let mut pauses = PAUSES.iter();
    loop {
        let Err(Refusal { reason, is_final }) = way.send(&letter).await else {
            tracing::debug!(way = name, subject, "told");
            return;
        };
        let pause = pauses.next().filter(|_| !is_final);
        let Some(pause) = pause else {
            let to = letter.to.as_deref();
            tracing::error!(way = name, subject, to, reason, "nobody was told");
            return;
        };
        tracing::warn!(way = name, subject, reason, "not taken, and sent again");
        tokio::time::sleep(*pause).await;
    }
}

impl Way {
    fn name(&self) -> &'static str {
        match self {
            Way::Mail(_) => "mail",
            Way::Hook(hook) => hook.name(),
        }
    }

    /// For whom there is a letter each.
    fn readers(&self, job: &Job) -> Vec<Option<String>> {
        let owners = job.owner.split(',').map(str::trim);
        let owners = owners.filter(|it| !it.is_empty()).take(OWNERS);
        let owners: Vec<_> = owners.map(|it| Some(it.to_owned())).collect();
        match self {
            Way::Mail(_) => owners,
            Way::Hook(hook) if hook.is_for_each() && !owners.is_empty() => owners,
            Way::Hook(_) => vec![None],
        }
    }

    async fn send(&self, letter: &Letter) -> Result<(), Refusal> {
        match self {
            Way::Hook(hook) => hook.send(letter).await,
            Way::Mail(mail) => {
                let (mail, letter) = (mail.clone(), letter.clone());
                let sent = tokio::task::spawn_blocking(move || mail.send(&letter));
                sent.await.unwrap_or_else(|error| {
                    Err(Refusal {
                        reason: error.to_string(),
                        is_final: true,
                    })
                })
            }
        }
    }
}
