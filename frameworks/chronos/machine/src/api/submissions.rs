//! `POST submissions`, through which `tepui submit` queues a script.

use super::{
    request::{ApiRequest, HandlerResult},
    response,
    types::{SubmissionRequest, SubmittedJson},
};
use crate::command::{ChronosCommand, ChronosReply};

/// Responds with the script's ID.
pub(super) fn create(request: &ApiRequest<'_>) -> HandlerResult {
    let SubmissionRequest {
        job,
        mut submission,
    } = request.parse_body()?;
    submission.person = None;
    let default_limit = request.snapshot.settings.default_time_limit;
    let default_time_limit = default_limit.map(|limit| limit.as_secs());
    request.submit(
        ChronosCommand::Submit(job, Box::new(submission)),
        move |reply| {
            let ChronosReply::Queued(run) = reply else {
                return response::no_content();
            };
            let id = run
                .job
                .rsplit('-')
                .next()
                .and_then(|digits| digits.parse().ok());
            response::ok(&SubmittedJson {
                id: id.unwrap_or_default(),
                name: run.job.to_string(),
                default_time_limit,
            })
        },
    )
}
