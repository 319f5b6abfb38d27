//! Discovery and HTTP client for the built-in schedulers, `tepui-marathon` and `tepui-chronos`.

use crate::{Context, credentials::CREDENTIALS_HINT, exit_code::FailureKind};
use anyhow::Result;
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{Api, Error, Response, StatusCode, list, text};

/// Timeout for plain-text requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Query parameters as the schedulers' error messages suggest them, each with its flag.
const SUGGESTED_PARAMS: [(&str, &str); 3] = [
    ("use force=true", "use --force"),
    ("'?force=true'", "--force"),
    (" children=detach", " --children=detach"),
];

/// The names and defaults that distinguish one built-in scheduler from the other.
#[derive(Debug)]
pub(crate) struct SchedulerProfile {
    /// What the scheduler runs, for messages: `services` or `jobs`.
    pub(crate) workload: &'static str,
    pub(crate) binary: &'static str,
    /// The CLI flag that sets the scheduler's address.
    pub(crate) address_flag: &'static str,
    /// Returns the scheduler's address in the saved context.
    pub(crate) saved_address: fn(&Context) -> Option<&str>,
    /// Address used if the masters know no such framework.
    pub(crate) default_address: &'static str,
    /// The scheduler's default framework name.
    pub(crate) framework_name: &'static str,
    /// Hint appended to a 409 Conflict error about an object that already exists.
    pub(crate) conflict_hint: Option<&'static str>,
}

/// HTTP client for one scheduler.
pub(crate) struct SchedulerClient {
    api: Api,
    host: String,
    /// Whether the user gave the address. Credentials are sent only to such an address.
    is_explicit: bool,
    profile: &'static SchedulerProfile,
}

impl SchedulerClient {
    /// Creates a client for `address`, which may be a comma-separated list. The default is that of
    /// the saved context, or else the web UI URL that the framework advertises.
    pub(crate) async fn connect(
        context: &Context,
        profile: &'static SchedulerProfile,
        address: Option<&str>,
    ) -> Result<SchedulerClient> {
        if let Some(address) = address.or((profile.saved_address)(context)) {
            let hosts = address.split(',').map(|it| strip_url(it.trim()).to_owned());
            let hosts: Vec<String> = hosts.collect();
            let host = hosts.join(",");
            let api = context.api_for(hosts)?;
            return Ok(SchedulerClient {
                api,
                host,
                is_explicit: true,
                profile,
            });
        }
        match SchedulerClient::discover(context, profile).await? {
            Some(client) => Ok(client),
            None => {
                SchedulerClient::anonymous(context, profile, profile.default_address.to_owned())
            }
        }
    }

    /// Creates a client for the web UI URL that the framework advertises. Returns `None` if the
    /// masters know no such framework.
    pub(crate) async fn discover(
        context: &Context,
        profile: &'static SchedulerProfile,
    ) -> Result<Option<SchedulerClient>> {
        let host = discover_address(context, profile).await?;
        host.map(|it| SchedulerClient::anonymous(context, profile, it))
            .transpose()
    }

    fn anonymous(
        context: &Context,
        profile: &'static SchedulerProfile,
        host: String,
    ) -> Result<SchedulerClient> {
        // Send no credentials to a discovered address: any framework can claim this name and
        // advertise any URL.
        let anonymous = Context {
            credentials: None,
            ..context.clone()
        };
        let api = anonymous.api_for(vec![host.clone()])?;
        Ok(SchedulerClient {
            api,
            host,
            is_explicit: false,
            profile,
        })
    }

    /// Sends a JSON request and converts an error response into a readable error.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let response = self.api.request(method, path, query, body).await;
        response.map_err(|error| self.to_cli_error(error))
    }

    /// Sends arbitrary bytes with PUT.
    pub(crate) async fn put_bytes(&self, path: &str, body: &[u8]) -> Result<()> {
        let response = self.api.put_bytes(path, body).await;
        response.map_err(|error| self.to_cli_error(error))
    }

    /// Fetches a plain-text resource.
    pub(crate) async fn get_text(&self, path: &str) -> Result<String> {
        let response = self
            .api
            .read(path, &[], "text/plain", REQUEST_TIMEOUT)
            .await;
        let response: Response = response.map_err(|error| self.to_cli_error(error))?;
        let checked = tepui_operator_api::error_for_status(response).await;
        let checked = checked.map_err(|error| self.to_cli_error(error))?;
        Ok(checked.text().await?)
    }

    /// Returns the underlying client, whose errors have the HTTP status.
    pub(crate) fn api(&self) -> &Api {
        &self.api
    }

    /// Converts an error of [`Self::api`] into a readable error.
    pub(crate) fn to_cli_error(&self, error: Error) -> anyhow::Error {
        let SchedulerProfile {
            workload,
            binary,
            address_flag,
            ..
        } = self.profile;
        match error {
            Error::Unreachable { source, .. } => {
                let source = source.map(anyhow::Error::new);
                let cause = source.map_or(String::new(), |it| format!(": {}", it.root_cause()));
                let message = format!(
                    "cannot connect to the scheduler for {workload} at {}{cause}; is {binary} \
                     running? (use {address_flag} to select another address)",
                    self.host
                );
                FailureKind::NoMaster.error(message)
            }
            Error::NoAccount(_) if self.is_explicit => FailureKind::Usage.error(format!(
                "the scheduler for {workload} at {} requires authentication: {CREDENTIALS_HINT}",
                self.host
            )),
            Error::NoAccount(_) => {
                let message = format!(
                    "the scheduler for {workload} at {host} requires authentication; if you \
                     trust this address, pass {address_flag}={host} to send it your credentials",
                    host = self.host
                );
                FailureKind::Usage.error(message)
            }
            Error::Refused { status, said: body } => {
                rejection_error(status, &body, self.profile.conflict_hint)
            }
            error => error.into(),
        }
    }
}

/// Returns the `host:port` part of an address that may be a URL.
fn strip_url(address: &str) -> &str {
    let host = address.split_once("://").map_or(address, |it| it.1);
    host.split('/').next().unwrap_or(host)
}

/// Looks up the scheduler's address among the master's active frameworks.
async fn discover_address(context: &Context, profile: &SchedulerProfile) -> Result<Option<String>> {
    let frameworks = context.api()?.master("/frameworks", &[]).await?;
    let frameworks = list(frameworks, "frameworks")?;
    let active = frameworks.iter().filter(|it| it["active"] == true);
    let urls = active.filter(|it| text(it, "name") == profile.framework_name);
    let mut urls: Vec<&str> = urls.map(|it| text(it, "webui_url")).collect();
    urls.retain(|it| !it.is_empty());
    match urls.as_slice() {
        [] => Ok(None),
        [url] => Ok(Some(strip_url(url).to_owned())),
        several => {
            let several = several.join(" or ");
            let message = format!(
                "found multiple schedulers; select one with {}={several}",
                profile.address_flag
            );
            Err(FailureKind::Usage.error(message))
        }
    }
}

/// Converts an error body of the form `{"message", "details": [{"path", "errors"}], "deployments"}`
/// into a multi-line error.
fn rejection_error(status: StatusCode, body: &str, conflict_hint: Option<&str>) -> anyhow::Error {
    let body: Value = serde_json::from_str(body).unwrap_or_else(|_| Value::from(body));
    let message = body["message"].as_str().or(body.as_str());
    let message = message.filter(|it| !it.is_empty());
    let mut lines = vec![message.map_or_else(|| status.to_string(), str::to_owned)];
    if let Some(detail) = body["details"].as_str() {
        lines.push(format!("  {detail}"));
    }
    for detail in body["details"].as_array().into_iter().flatten() {
        let errors = detail["errors"].as_array().into_iter().flatten();
        for error in errors.filter_map(Value::as_str) {
            lines.push(format!("  {}: {error}", text(detail, "path")));
        }
    }
    for deployment in body["deployments"].as_array().into_iter().flatten() {
        lines.push(format!("  deployment {}", text(deployment, "id")));
    }
    let blocking_deployments = body["deployments"].as_array();
    if status == StatusCode::CONFLICT && blocking_deployments.is_none() {
        lines.extend(conflict_hint.map(|it| format!("  {it}")));
    }
    let mut text = lines.join("\n");
    for (param, flag) in SUGGESTED_PARAMS {
        text = text.replace(param, flag);
    }
    match status {
        StatusCode::NOT_FOUND => FailureKind::NotFound.error(text),
        _ => anyhow::anyhow!(text),
    }
}

/// Describes one of Marathon's reasons for declining an offer.
pub(crate) fn describe_decline_reason(reason: &str) -> &str {
    match reason {
        "UnfulfilledRole" => "resources are reserved for other roles",
        "UnfulfilledConstraint" => "placement constraint not satisfied",
        "NoCorrespondingReservationFound" => "persistent volumes are on another agent",
        "AgentMaintenance" => "host is in or scheduled for maintenance",
        "InsufficientCpus" => "insufficient CPU",
        "InsufficientMemory" => "insufficient memory",
        "InsufficientDisk" => "insufficient disk",
        "InsufficientGpus" => "insufficient GPUs",
        "InsufficientPorts" => "required ports are unavailable",
        "DeclinedScarceResources" => "agent has GPUs, which the task does not need",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn saved_addresses_get_credentials_unless_a_flag_names_others() -> Result<()> {
        const PROFILE: SchedulerProfile = SchedulerProfile {
            workload: "jobs",
            binary: "tepui-chronos",
            address_flag: "--jobs",
            saved_address: |context| context.jobs.as_deref(),
            default_address: "127.0.0.1:4400",
            framework_name: "chronos",
            conflict_hint: None,
        };
        let context = Context {
            jobs: Some("https://a:1/, b:2".to_owned()),
            ..Context::default()
        };
        for (flag, expected) in [(None, "a:1,b:2"), (Some("c:3"), "c:3")] {
            let client = SchedulerClient::connect(&context, &PROFILE, flag).await?;
            assert_eq!((&*client.host, client.is_explicit), (expected, true));
        }
        Ok(())
    }

    #[test]
    fn rejection_error_lists_invalid_fields() {
        let body = r#"{"message": "Object is not valid",
            "details": [{"path": "/cpus", "errors": ["must be more"]}]}"#;
        let format_rejection =
            |status, body| rejection_error(status, body, Some("--update")).to_string();
        let text = format_rejection(StatusCode::UNPROCESSABLE_ENTITY, body);
        assert_eq!(text, "Object is not valid\n  /cpus: must be more");
        assert_eq!(format_rejection(StatusCode::BAD_GATEWAY, "gone"), "gone");
        assert_eq!(format_rejection(StatusCode::NOT_FOUND, ""), "404 Not Found");
        assert_eq!(
            format_rejection(StatusCode::CONFLICT, "there"),
            "there\n  --update"
        );
        assert_eq!(strip_url("http://a:8080/ui"), "a:8080");
    }

    #[test]
    fn rejection_error_suggests_flags_instead_of_query_parameters() {
        for (body, expected) in [
            (
                "Override with the option '?force=true'.",
                "Override with the option --force.",
            ),
            ("use children=detach", "use --children=detach"),
        ] {
            let error = rejection_error(StatusCode::CONFLICT, body, None);
            assert_eq!(error.to_string(), expected);
        }
    }
}
