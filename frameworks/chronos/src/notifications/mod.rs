//! Notifies job owners when a job is removed or disabled, or when a run has exhausted its retries.
//!
//! ```text
//!  stored notifications ──▶ NotificationMessage ──┬─ one per owner ──▶ SMTP server
//!                                                 ├─ one per owner ──▶ --http_notification_url
//!                                                 └─ one in total ───▶ Slack, Mattermost
//! ```
//!
//! Each channel works through the notifications at its own pace, with a separate queue per job
//! ([`NotificationQueue`]), so a stalled delivery delays neither other channels nor other jobs. A
//! notification is deleted once all channels have processed it. After a failover, the next leader
//! sends the remaining ones.

mod chat;
mod fair_queue;
mod mail;
mod message;
mod webhook;

use crate::flags::Flags;
use fair_queue::NotificationQueue;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use mail::Mailer;
use message::NotificationMessage;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tepui_chronos_machine::{
    ChronosScheduler, Job, command::ChronosCommand, notification::OwnerNotification,
};
use tepui_framework_runtime::{LeaderLocation, SchedulerHandle, machine::Timestamp};
use tepui_service::startup_errors::StartupErrors;
use tokio::task::JoinSet;
use webhook::{PayloadFormat, Webhook};

/// The delays before each retry of a failed delivery.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

/// Maximum number of owners notified per job. Larger groups should use a mailing list.
const MAX_RECIPIENTS: usize = 20;

/// A message and its recipient.
#[derive(Clone, Debug)]
struct Envelope {
    message: Arc<NotificationMessage>,
    /// One of the job's owners, or `None` if the message has no specific recipient.
    to: Option<String>,
}

/// A failed delivery.
#[derive(Debug)]
struct DeliveryError {
    reason: String,
    /// Whether a retry would fail in the same way.
    is_permanent: bool,
}

/// A channel through which owners are notified.
enum NotificationChannel {
    Mail(Arc<Mailer>),
    Webhook(Webhook),
}

/// The configured notification channels, and the cluster name for message subjects.
pub(crate) struct Notifier {
    channels: Vec<NotificationChannel>,
    cluster_name: Option<String>,
}

impl Notifier {
    /// Builds the channels from the flags. Invalid flags are added to `errors`.
    pub(crate) fn from_flags(flags: &Flags, errors: &mut StartupErrors) -> Notifier {
        let mail = errors.unwrap_or(Mailer::from_flags(flags), None);
        let credentials = flags.http_notification_credentials.as_ref();
        let webhooks = [
            (
                &flags.http_notification_url,
                PayloadFormat::Chronos,
                credentials,
            ),
            (&flags.slack_url, PayloadFormat::Slack, None),
            (&flags.mattermost_url, PayloadFormat::Mattermost, None),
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

    /// Returns whether any channel is configured.
    pub(crate) fn has_channels(&self) -> bool {
        !self.channels.is_empty()
    }

    /// Returns whether email is configured.
    pub(crate) fn has_mail(&self) -> bool {
        self.channels
            .iter()
            .any(|it| matches!(it, NotificationChannel::Mail(_)))
    }

    /// Sends notifications whenever this process is the leader. Never returns.
    ///
    /// `url` is the URL of this scheduler's web UI.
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
            // The tasks are aborted when the leader changes, because `tasks` is dropped.
            scheduler.wait_for_leader_change(&leader).await;
        }
    }
}

/// Dispatches notifications during one leader term.
struct TermDispatcher {
    scheduler: SchedulerHandle<ChronosScheduler>,
    cluster_name: Option<String>,
    url: String,
    /// For each channel, the time up to which it has processed all notifications.
    delivered_until: Mutex<Vec<Timestamp>>,
}

impl TermDispatcher {
    /// Sends all pending and future notifications through one channel.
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

    /// Sends a notification to the job's owners through one channel. Returns `at`, which identifies
    /// it.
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

    /// Records that a channel has processed all notifications up to `at`, and deletes those that
    /// every channel has processed.
    async fn acknowledge(&self, channel_index: usize, at: Timestamp) {
        let low_watermark = {
            let mut delivered_until = self.delivered_until.lock();
            let low_watermark =
                |delivered_until: &[Timestamp]| delivered_until.iter().min().copied();
            let before = low_watermark(&delivered_until);
            delivered_until[channel_index] = at;
            low_watermark(&delivered_until).filter(|it| Some(*it) != before)
        };
        if let Some(low_watermark) = low_watermark {
            // If this command is lost, the next leader sends the notifications again.
            let _ = self
                .scheduler
                .execute(ChronosCommand::AcknowledgeNotifications(low_watermark))
                .await;
        }
    }
}

/// Sends a message, retrying transient failures after [`RETRY_DELAYS`].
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

    /// Returns the recipient of each message to send. `None` stands for a message without a
    /// specific recipient.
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
