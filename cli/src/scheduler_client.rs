//! The way to a scheduler of ours, of services or of jobs: where it is, and how it is asked.

use crate::{Context, exit_code::Kind};
use anyhow::Result;
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{Api, Error, Response, StatusCode, list, text};

/// For an answer that is no JSON.
const PATIENCE: Duration = Duration::from_secs(30);

/// What one is called, and where it is looked for.
#[derive(Debug)]
pub(crate) struct Profile {
    /// As people call what it runs.
    pub(crate) what: &'static str,
    pub(crate) binary: &'static str,
    /// The option that names its place.
    pub(crate) option: &'static str,
    /// Where it is when the masters know of none.
    pub(crate) near: &'static str,
    /// What it is called among frameworks, unless somebody has named it otherwise.
    pub(crate) name: &'static str,
    /// What to do about something that is there already.
    pub(crate) conflict: Option<&'static str>,
}

/// One that answers.
pub(crate) struct Scheduler {
    api: Api,
    host: String,
    profile: &'static Profile,
}

impl Scheduler {
    /// At `named`, or where the framework says that people find it.
    pub(crate) async fn find(
        context: &Context,
        profile: &'static Profile,
        named: Option<&str>,
    ) -> Result<Scheduler> {
        if let Some(named) = named {
            let host = plain(named).to_owned();
            let api = context.api_at(vec![host.clone()])?;
            return Ok(Scheduler { api, host, profile });
        }
        let known = known(context, profile).await?;
        let host = known.unwrap_or_else(|| profile.near.to_owned());
        // Any framework may say that it is this one, and that people find it there.
        let stranger = Context {
            credentials: None,
            ..context.clone()
        };
        let api = stranger.api_at(vec![host.clone()])?;
        Ok(Scheduler { api, host, profile })
    }

    /// Asks, and reads the reason of a refusal.
    pub(crate) async fn ask(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let answer = self.api.request(method, path, query, body).await;
        answer.map_err(|error| self.explained(error))
    }

    /// What is at a path, whose answer is a text.
    pub(crate) async fn read(&self, path: &str) -> Result<String> {
        let answer = self.api.read(path, &[], "text/plain", PATIENCE).await;
        let answer: Response = answer.map_err(|error| self.explained(error))?;
        let taken = tepui_operator_api::taken(answer).await;
        let taken = taken.map_err(|error| self.explained(error))?;
        Ok(taken.text().await?)
    }

    fn explained(&self, error: Error) -> anyhow::Error {
        let Profile {
            what,
            binary,
            option,
            ..
        } = self.profile;
        match error {
            Error::Unreachable { .. } => {
                let text = format!(
                    "{what} at {} cannot be asked; is {binary} running? ({option} names another \
                     place)",
                    self.host
                );
                Kind::NoMaster.error(text)
            }
            Error::NoAccount(_) => {
                let text = format!(
                    "{what} at {host} wants to know who you are: say {option}={host} if it may have your password",
                    host = self.host
                );
                Kind::Usage.error(text)
            }
            Error::Refused { status, said } => refused(status, &said, self.profile.conflict),
            error => error.into(),
        }
    }
}

/// `host:port` of an address that may be a URL.
fn plain(address: &str) -> &str {
    let host = address.split_once("://").map_or(address, |it| it.1);
    host.split('/').next().unwrap_or(host)
}

/// Where the masters know of such a scheduler.
async fn known(context: &Context, profile: &Profile) -> Result<Option<String>> {
    let frameworks = context.api()?.master("/frameworks", &[]).await?;
    let frameworks = list(frameworks, "frameworks")?;
    let active = frameworks.iter().filter(|it| it["active"] == true);
    let urls = active.filter(|it| text(it, "name") == profile.name);
    let mut urls: Vec<&str> = urls.map(|it| text(it, "webui_url")).collect();
    urls.retain(|it| !it.is_empty());
    match urls.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(plain(one).to_owned())),
        several => {
            let several = several.join(" or ");
            let text = format!("there are several of them: {}={several}", profile.option);
            Err(Kind::Usage.error(text))
        }
    }
}

/// `{"message", "details": [{"path", "errors"}], "deployments"}` in a few lines.
fn refused(status: StatusCode, said: &str, conflict: Option<&str>) -> anyhow::Error {
    let said: Value = serde_json::from_str(said).unwrap_or_else(|_| Value::from(said));
    let message = said["message"].as_str().or(said.as_str());
    let message = message.filter(|it| !it.is_empty());
    let mut lines = vec![message.map_or_else(|| status.to_string(), str::to_owned)];
    if let Some(detail) = said["details"].as_str() {
        lines.push(format!("  {detail}"));
    }
    for detail in said["details"].as_array().into_iter().flatten() {
        let errors = detail["errors"].as_array().into_iter().flatten();
        for error in errors.filter_map(Value::as_str) {
            lines.push(format!("  {}: {error}", text(detail, "path")));
        }
    }
    for deployment in said["deployments"].as_array().into_iter().flatten() {
        lines.push(format!("  deployment {}", text(deployment, "id")));
    }
    let locked = said["deployments"].as_array();
    if status == StatusCode::CONFLICT && locked.is_none() {
        lines.extend(conflict.map(|it| format!("  {it}")));
    }
    let text = lines.join("\n");
    match status {
        StatusCode::NOT_FOUND => Kind::NotFound.error(text),
        _ => anyhow::anyhow!(text),
    }
}

/// Why an offer was of no use, in words and not in Marathon's.
pub(crate) fn meaning(reason: &str) -> &str {
    match reason {
        "UnfulfilledRole" => "what is offered is reserved to others",
        "UnfulfilledConstraint" => "a constraint keeps it from there",
        "NoCorrespondingReservationFound" => "its volumes are elsewhere",
        "AgentMaintenance" => "the machine is or will be taken down",
        "InsufficientCpus" => "too few cpus",
        "InsufficientMemory" => "too little memory",
        "InsufficientDisk" => "too little disk",
        "InsufficientGpus" => "too few gpus",
        "InsufficientPorts" => "its ports are not free",
        "DeclinedScarceResources" => "the agent has gpus, which it does not need",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_name_their_fields() {
        let said = r#"{"message": "Object is not valid",
            "details": [{"path": "/cpus", "errors": ["must be more"]}]}"#;
        let refused = |status, said| refused(status, said, Some("--update")).to_string();
        let text = refused(StatusCode::UNPROCESSABLE_ENTITY, said);
        assert_eq!(text, "Object is not valid\n  /cpus: must be more");
        assert_eq!(refused(StatusCode::BAD_GATEWAY, "gone"), "gone");
        assert_eq!(refused(StatusCode::NOT_FOUND, ""), "404 Not Found");
        assert_eq!(refused(StatusCode::CONFLICT, "there"), "there\n  --update");
        assert_eq!(plain("http://a:8080/ui"), "a:8080");
    }
}
