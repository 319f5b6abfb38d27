//! What a message says.
//!
//! Its subject is that of Chronos, by which people sort their mail, and so are the fields of its JSON.

use serde_json::{Value, json};
use std::fmt::Write as _;
use tepui_chronos_machine::{
    Job, urls,
    notification::{Cause, Event, News},
    runs::{Cause as Why, Run, Stop},
};
use tepui_driver::machine::Timestamp;

/// Something that owners are told.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// A line.
    pub subject: String,
    /// The rest of it.
    pub body: String,
    /// What it is about.
    pub job: Job,
}

impl Message {
    /// What owners are told of news. `cluster` stands before the subject; `url` is where people find this scheduler.
    pub fn of(at: Timestamp, news: &News, cluster: Option<&str>, url: &str) -> Message {
        let job = &news.job;
        let (what, body) = match &news.event {
            Event::Removed => {
                let body = "It runs no more, and a task that it had is ended.\n".to_owned();
                (format!("Your job '{}' was deleted!", job.name), body)
            }
            Event::Disabled(cause) => {
                let what = format!("job '{}' disabled", job.name);
                (what, disabled(job, *cause))
            }
            Event::Failed(run) => {
                let what = format!("job '{}' failed!", job.name);
                (what, failed(job, run, url))
            }
        };
        let cluster = cluster.map(|it| format!("[{it}] ")).unwrap_or_default();
        Message {
            subject: format!("{cluster}[Chronos] {what}"),
            body: format!("{body}\n{at} {url}\n"),
            job: job.clone(),
        }
    }

    /// With a field for everything, as Chronos has it: all of them texts.
    pub fn fields(&self, to: Option<&str>) -> Value {
        let job = &self.job;
        let fetched = job.fetch.iter().map(|it| it.uri.as_str());
        let uris: Vec<&str> = fetched.chain(job.uris.iter().map(String::as_str)).collect();
        let mut fields = json!({
            "subject": self.subject,
            "message": self.body,
            "job": job.name,
            "command": job.command,
            // As Java writes them: `128.0`.
            "cpus": format!("{:?}", job.cpus),
            "mem": format!("{:?}", job.mem),
            "softError": job.soft_error.to_string(),
            "errorCount": job.tally.error_count.to_string(),
            "errorsSinceLastSuccess": job.tally.errors_since_last_success.to_string(),
            "executor": job.executor,
            "executorFlags": job.executor_flags,
            "lastError": job.tally.last_error,
            "lastSuccess": job.tally.last_success,
            "retries": job.retries.to_string(),
            "successCount": job.tally.success_count.to_string(),
            "uris": uris.join(","),
        });
        if let Some(to) = to {
            fields["to"] = to.into();
        }
        fields
    }

    /// As chats take it.
    pub fn text(&self) -> Value {
        json!({ "text": format!("{}\n{}", self.subject, self.body) })
    }
}

fn disabled(job: &Job, cause: Cause) -> String {
    match cause {
        Cause::Completed => "Its schedule has ended, and the last run has succeeded.\n".to_owned(),
        Cause::Failures(count) => format!(
            "{count} of its runs in a row have failed. When it is mended, `tepui job enable {}` lets it run again.\n",
            job.name
        ),
    }
}

fn failed(job: &Job, run: &Run, url: &str) -> String {
    let mut text = match &run.cause {
        Why::Schedule(due) | Why::Early(due) => format!("The run that was due at {}", due.last),
        Why::Parent(parent) => format!("The run after '{}'", parent.job),
        Why::Manual | Why::Marked | Why::Repeat(_) => "A run that somebody had started".to_owned(),
    };
    // Nothing fails that writes into a text.
    let _ = match (run.stop, job.max_completion_time) {
        (Some(Stop::TimedOut), Some(limit)) => {
            writeln!(text, " took longer than {limit} s (maxCompletionTime).")
        }
        _ if run.failures == 1 => writeln!(text, " has failed."),
        _ => writeln!(text, " has failed {} times.", run.failures),
    };
    if let Some(attempt) = run.attempt() {
        let last = attempt.last.as_ref();
        let said = last.map_or("nothing was heard of it", |it| it.message.as_str());
        let _ = writeln!(text, "\nLast task: {}", attempt.task_id);
        let _ = writeln!(text, "Agent: {}", attempt.hostname);
        if !said.is_empty() {
            let _ = writeln!(text, "Reason: {said}");
        }
        if !attempt.last_lines.is_empty() {
            let _ = writeln!(text, "\nIt wrote last:\n\n{}", attempt.last_lines);
        }
    }
    let _ = writeln!(
        text,
        "\n`tepui job logs {}` prints all of it, and {} shows it.",
        job.name,
        urls::page(url, &run.id)
    );
    text
}
