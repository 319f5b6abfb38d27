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

mod fair_queue;
mod mail;
mod message;
mod webhook;

use crate::flags::Flags;
use fair_queue::NotificationQueue;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use mail::Mailer;
use message::NotificationMessage;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_chronos_machine::{
    ChronosScheduler, Job, command::ChronosCommand, notification::OwnerNotification,
};
use tepui_driver::{LeaderLocation, SchedulerHandle, machine::Timestamp};
use tepui_server::startup_errors::StartupErrors;
use tokio::task::JoinSet;
use webhook::{PayloadFormat, Webhook};

/// Before a letter is sent again.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

/// Owners of a job who are told something. Whoever names more has a list at his mail server.
const MAX_RECIPIENTS: usize = 20;

/// A message for somebody.
#[derive(Clone, Debug)]
struct Envelope {
    message: Arc<NotificationMessage>,
    /// One of the job's owners; nobody in particular without.
    to: Option<String>,
}

/// Why a letter was not taken.
#[derive(Debug)]
struct DeliveryError {
    reason: String,
    /// The same letter will never be taken.
    is_permanent: bool,
}

/// A way to owners.
enum NotificationChannel {
    Mail(Arc<Mailer>),
    Webhook(Webhook),
}

/// All ways that there are, and how messages are put.
pub(crate) struct Notifier {
    channels: Vec<NotificationChannel>,
    cluster_name: Option<String>,
}

impl Notifier {
    /// What cannot be used is written down.
    pub(crate) fn from_flags(flags: &Flags, errors: &mut StartupErrors) -> Notifier {
        let mail = errors.unwrap_or(Mailer::from_flags(flags), None);
        let credentials = flags.http_notification_credentials.as_ref();
        let webhooks = [
            (
                &flags.http_notification_url,
                PayloadFormat::Chronos,
                credentials,
            ),
            (&flags.slack_url, PayloadFormat::Chat, None),
            (&flags.mattermost_url, PayloadFormat::Chat, None),
        ];
        let webhooks = webhooks
            .into_iter()
            .filter_map(|(webhook, format, credentials)| {
                let url = webhook.as_ref()?.0.clone();
                Some(NotificationChannel::Webhook(Webhook::new(
                    url,
                    format,
                    credentials.cloned(),
                )))
            });
        let mail = mail.map(|it| NotificationChannel::Mail(Arc::new(it)));
        Notifier {
            channels: mail.into_iter().chain(webhooks).collect(),
            cluster_name: flags.cluster_name.clone(),
        }
    }

    /// Whether owners hear of anything.
    pub(crate) fn has_channels(&self) -> bool {
        !self.channels.is_empty()
    }

    /// Whether owners get mail.
    pub(crate) fn has_mail(&self) -> bool {
        self.channels
            .iter()
            .any(|it| matches!(it, NotificationChannel::Mail(_)))
    }

    /// Tells owners what happens while this process leads. Never ends.
    ///
    /// `url` is where people find this scheduler.
    pub(crate) async fn run(self, scheduler: SchedulerHandle<ChronosScheduler>, url: String) {
        if self.channels.is_empty() {
            return std::future::pending().await;
        }
        let channels: Vec<Arc<NotificationChannel>> =
            self.channels.into_iter().map(Arc::new).collect();
        loop {
            let leader = scheduler.leader_location();
            let dispatcher = Arc::new(TermDispatcher {
                scheduler: scheduler.clone(),
                cluster_name: self.cluster_name.clone(),
                url: url.clone(),
                delivered_until: Mutex::new(vec![Timestamp(i64::MIN); channels.len()]),
            });
            let mut tasks = JoinSet::new();
            let active_channels = channels
                .iter()
                .enumerate()
                .filter(|_| leader == LeaderLocation::Local);
            for (channel_index, channel) in active_channels {
                tasks.spawn(
                    dispatcher
                        .clone()
                        .run_channel(channel_index, channel.clone()),
                );
            }
            // They end with the leadership.
            scheduler.wait_for_leader_change(&leader).await;
        }
    }
}

/// What is told in one leadership.
struct TermDispatcher {
    scheduler: SchedulerHandle<ChronosScheduler>,
    cluster_name: Option<String>,
    url: String,
    /// Up to where each way has come.
    delivered_until: Mutex<Vec<Timestamp>>,
}

impl TermDispatcher {
    /// Tells everything that there is, and then what comes, by one way.
    async fn run_channel(self: Arc<Self>, channel_index: usize, channel: Arc<NotificationChannel>) {
        let mut views = self.scheduler.watch_view();
        let (mut queue, mut in_flight) = (NotificationQueue::new(), FuturesUnordered::new());
        loop {
            let view = views.borrow_and_update().clone();
            let pending = view.map(|it| it.state.notifications).unwrap_or_default();
            let started = queue.start_ready(&pending).into_iter();
            in_flight.extend(started.map(|(at, it)| self.notify(&channel, at, it)));
            tokio::select! {
                Some(at) = in_flight.next() => if let Some(delivered_until) = queue.complete(at, &pending) {
                    self.acknowledge(channel_index, delivered_until).await;
                },
                changed = views.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    /// Tells all owners of a job by one way. Answers which news it was.
    async fn notify(
        &self,
        channel: &Arc<NotificationChannel>,
        at: Timestamp,
        notification: Arc<OwnerNotification>,
    ) -> Timestamp {
        let message =
            NotificationMessage::new(at, &notification, self.cluster_name.as_deref(), &self.url);
        let message = Arc::new(message);
        for to in channel.recipients(&notification.job) {
            let message = message.clone();
            deliver(channel, Envelope { message, to }).await;
        }
        at
    }

    /// One way has told everything up to this. What all have told need not be kept.
    async fn acknowledge(&self, channel_index: usize, at: Timestamp) {
        let low_watermark = {
            let mut delivered_until = self
                .delivered_until
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let low_watermark =
                |delivered_until: &[Timestamp]| delivered_until.iter().min().copied();
            let before = low_watermark(&delivered_until);
            delivered_until[channel_index] = at;
            low_watermark(&delivered_until).filter(|it| Some(*it) != before)
        };
        if let Some(low_watermark) = low_watermark {
            // Whoever leads next tells it again, should this get lost.
            let _ = self
                .scheduler
                .execute(ChronosCommand::AcknowledgeNotifications(low_watermark))
                .await;
        }
    }
}

/// Sends a letter, some times if need be.
async fn deliver(channel: &Arc<NotificationChannel>, envelope: Envelope) {
    let (name, subject) = (channel.name(), &envelope.message.subject);
    let mut delays = RETRY_DELAYS.iter();
    loop {
        let Err(DeliveryError {
            reason,
            is_permanent,
        }) = channel.send(&envelope).await
        else {
            tracing::debug!(way = name, subject, "notification sent");
            return;
        };
        let delay = delays.next().filter(|_| !is_permanent);
        let Some(delay) = delay else {
            let to = envelope.to.as_deref();
            tracing::error!(
                way = name,
                subject,
                to,
                reason,
                "failed to send notification; giving up"
            );
            return;
        };
        tracing::warn!(
            way = name,
            subject,
            reason,
            "failed to send notification; will retry"
        );
        tokio::time::sleep(*delay).await;
    }
}

impl NotificationChannel {
    fn name(&self) -> &'static str {
        match self {
            NotificationChannel::Mail(_) => "mail",
            NotificationChannel::Webhook(webhook) => webhook.name(),
        }
    }

    /// For whom there is a letter each.
    fn recipients(&self, job: &Job) -> Vec<Option<String>> {
        let owners = job.owner.split(',').map(str::trim);
        let owners = owners.filter(|it| !it.is_empty()).take(MAX_RECIPIENTS);
        let owners: Vec<_> = owners.map(|it| Some(it.to_owned())).collect();
        match self {
            NotificationChannel::Mail(_) => owners,
            NotificationChannel::Webhook(webhook)
                if webhook.is_per_recipient() && !owners.is_empty() =>
            {
                owners
            }
            NotificationChannel::Webhook(_) => vec![None],
        }
    }

    async fn send(&self, envelope: &Envelope) -> Result<(), DeliveryError> {
        match self {
            NotificationChannel::Webhook(webhook) => webhook.send(envelope).await,
            NotificationChannel::Mail(mail) => {
                let (mail, envelope) = (mail.clone(), envelope.clone());
                let sent = tokio::task::spawn_blocking(move || mail.send(&envelope));
                sent.await.unwrap_or_else(|error| {
                    Err(DeliveryError {
                        reason: error.to_string(),
                        is_permanent: true,
                    })
                })
            }
        }
    }
}
