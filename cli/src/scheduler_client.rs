//! Discovery and HTTP client for the built-in schedulers, `tepui-marathon` and `tepui-chronos`.

use crate::{
    Context, credentials::CREDENTIALS_HINT, exit_code::FailureKind, field_errors::FieldErrors,
    response::decode,
};
use anyhow::Result;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{Api, Error, StatusCode, error_for_status, list, text};

/// Timeout for plain-text requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The requests that the schedulers' error messages suggest, each with its flag or command.
const SUGGESTED_PARAMS: [(&str, &str); 6] = [
    ("force the promotion", "use --force"),
    (" Use PUT to change this group.", ""),
    (
        "at '/v2/deployments/<DEPLOYMENT_ID>'",
        "with `tepui service deployments`",
    ),
    ("use force=true", "use --force"),
    ("'?force=true'", "--force"),
    (" children=detach", " --children=detach"),
];

/// The names and defaults that distinguish one built-in scheduler from the other.
#[derive(Debug)]
pub(crate) struct SchedulerProfile {
    /// What the scheduler runs: `services` or `jobs`. This is also its `kind` in the gateway's list.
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

/// How requests reach a scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Route {
    /// Through the masters' gateway, with the masters' credentials.
    Gateway,
    /// To addresses that the user gave, with credentials.
    Explicit(String),
    /// To an advertised or the default address, without credentials: any framework can claim a
    /// scheduler's name and advertise any URL.
    Discovered(String),
}

/// A failed request to a scheduler.
pub(crate) struct RequestError {
    /// The status of the response, if there was one.
    pub(crate) status: Option<StatusCode>,
    pub(crate) error: anyhow::Error,
}

/// HTTP client for one scheduler.
pub(crate) struct SchedulerClient {
    api: Api,
    route: Route,
    /// The scheduler's framework name.
    name: String,
    profile: &'static SchedulerProfile,
    context: Context,
    /// The gateway, if it normally serves the scheduler but had no connection to it, as after a
    /// failover. It is used if the scheduler's own port requires a password.
    reconnecting_gateway: Option<Box<SchedulerClient>>,
}

impl SchedulerClient {
    /// Returns the command's connection settings, which also lead to the masters.
    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    /// Creates a client for `address`, which may be a comma-separated list. The default is that of
    /// the saved context, or else the result of [`Self::discover`].
    pub(crate) async fn connect(
        context: &Context,
        profile: &'static SchedulerProfile,
        address: Option<&str>,
    ) -> Result<SchedulerClient> {
        let name = profile.framework_name;
        if let Some(address) = address.or((profile.saved_address)(context)) {
            let hosts = address.split(',').map(|it| strip_url(it.trim()).to_owned());
            let hosts: Vec<String> = hosts.collect();
            let route = Route::Explicit(hosts.join(","));
            let api = context.api_for(hosts)?;
            return Ok(match gateway_name(address) {
                Some(name) => Self::new(context, profile, name, route, api.service(name)),
                None => Self::new(context, profile, name, route, api),
            });
        }
        // After a failover, the masters know the scheduler's URL only once it has subscribed again.
        let (client, reconnecting_gateway) = Self::find_routes(context, profile).await?;
        match client.or(reconnecting_gateway) {
            Some(client) => Ok(client),
            None => Self::anonymous(context, profile, name, profile.default_address.to_owned()),
        }
    }

    /// Creates a client for a command that has no flag for the scheduler's address, and also works
    /// without a scheduler. `variable` is the environment variable that may have the address.
    pub(crate) async fn find(
        context: &Context,
        profile: &'static SchedulerProfile,
        variable: &str,
    ) -> Option<SchedulerClient> {
        let address = std::env::var(variable).ok();
        let address = address.as_deref().filter(|address| !address.is_empty());
        match address.or((profile.saved_address)(context)) {
            Some(address) => Self::connect(context, profile, Some(address)).await.ok(),
            None => Self::discover(context, profile).await.ok()?,
        }
    }

    /// Creates a client that uses the masters' gateway or, if that does not serve the scheduler,
    /// the URL that the framework advertises. Returns `None` if no such framework is active.
    pub(crate) async fn discover(
        context: &Context,
        profile: &'static SchedulerProfile,
    ) -> Result<Option<SchedulerClient>> {
        Ok(Self::find_routes(context, profile).await?.0)
    }

    /// Returns the result of [`Self::discover`]. If that is `None`, also returns the gateway if it
    /// is waiting for the scheduler to reconnect.
    async fn find_routes(
        context: &Context,
        profile: &'static SchedulerProfile,
    ) -> Result<(Option<SchedulerClient>, Option<SchedulerClient>)> {
        let masters = context.api()?;
        let services = match masters.master("/tepui/v1/gateway", &[]).await {
            // Mesos and earlier releases have no gateway.
            Err(Error::Unanswered { .. }) => Vec::new(),
            response => list(response?, "services")?,
        };
        let service = select_service(&services, profile);
        let name = service.map_or(profile.framework_name, |it| text(it, "name"));
        // The copy keeps the connection to the master that responded.
        let gateway = Self::new(
            context,
            profile,
            name,
            Route::Gateway,
            masters.service(name),
        );
        let gateway = match service.filter(|it| it["kind"] == profile.workload) {
            Some(service) if service["available"] == true => return Ok((Some(gateway), None)),
            service => service.map(|_| gateway),
        };
        let Some(mut direct) = Self::discover_direct(context, profile, name).await? else {
            return Ok((None, gateway));
        };
        direct.reconnecting_gateway = gateway.map(Box::new);
        Ok((Some(direct), None))
    }

    async fn discover_direct(
        context: &Context,
        profile: &'static SchedulerProfile,
        name: &str,
    ) -> Result<Option<SchedulerClient>> {
        let host = discover_address(context, profile, name).await?;
        host.map(|it| Self::anonymous(context, profile, name, it))
            .transpose()
    }

    fn anonymous(
        context: &Context,
        profile: &'static SchedulerProfile,
        name: &str,
        host: String,
    ) -> Result<SchedulerClient> {
        let anonymous = Context {
            credentials: None,
            ..context.clone()
        };
        let api = anonymous.api_for(vec![host.clone()])?;
        Ok(Self::new(
            context,
            profile,
            name,
            Route::Discovered(host),
            api,
        ))
    }

    fn new(
        context: &Context,
        profile: &'static SchedulerProfile,
        name: &str,
        route: Route,
        api: Api,
    ) -> SchedulerClient {
        SchedulerClient {
            api,
            route,
            name: name.to_owned(),
            profile,
            context: context.clone(),
            reconnecting_gateway: None,
        }
    }

    /// Sends a JSON request and converts an error response into a readable error.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let send = |api: Api| async move { api.request(method, path, query, body).await };
        self.send(send).await.map_err(|it| it.error)
    }

    /// Sends a GET request and decodes the response.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T> {
        decode(&self.request("GET", path, query, &Value::Null).await?)
    }

    /// Sends arbitrary bytes with PUT.
    pub(crate) async fn put_bytes(&self, path: &str, body: &[u8]) -> Result<()> {
        let send = |api: Api| async move { api.put_bytes(path, body).await };
        self.send(send).await.map_err(|it| it.error)
    }

    /// Fetches a plain-text resource.
    pub(crate) async fn get_text(&self, path: &str) -> Result<String> {
        let send = |api: Api| async move {
            let response = api.read(path, &[], "text/plain", REQUEST_TIMEOUT).await?;
            Ok(error_for_status(response).await?.text().await?)
        };
        self.send(send).await.map_err(|it| it.error)
    }

    /// Runs `request`. After a 401 from the gateway, which had no effect, repeats it at the
    /// scheduler's own port: that may be open, or have accounts where the masters have none.
    pub(crate) async fn send<T, F: Future<Output = Result<T, Error>>>(
        &self,
        request: impl Fn(Api) -> F,
    ) -> Result<T, RequestError> {
        let denial = match request(self.api.clone()).await {
            Err(error) if error.is_unauthorized() => error,
            result => return result.map_err(|it| self.describe(it)),
        };
        if let Some(gateway) = &self.reconnecting_gateway {
            let result = request(gateway.api.clone()).await;
            return result.map_err(|it| gateway.describe(it));
        }
        if self.route != Route::Gateway {
            return Err(self.describe(denial));
        }
        let direct = Self::discover_direct(&self.context, self.profile, &self.name).await;
        let Ok(Some(direct)) = direct else {
            return Err(self.describe(denial));
        };
        let error = match request(direct.api.clone()).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if !matches!(error, Error::Refused { .. }) && self.masters_have_accounts().await {
            Err(self.describe(denial))
        } else {
            Err(direct.describe(error))
        }
    }

    async fn masters_have_accounts(&self) -> bool {
        let Ok(masters) = self.context.api() else {
            return true;
        };
        let identity = masters.master("/tepui/v1/whoami", &[]).await;
        !identity.is_ok_and(|it| it["accounts"] == false)
    }

    fn describe(&self, error: Error) -> RequestError {
        let status = match &error {
            Error::Refused { status, .. } => Some(*status),
            error => error.is_unauthorized().then_some(StatusCode::UNAUTHORIZED),
        };
        let SchedulerProfile {
            workload,
            binary,
            address_flag,
            ..
        } = self.profile;
        let error = match (error, &self.route) {
            (
                Error::Refused {
                    status: StatusCode::BAD_GATEWAY,
                    said,
                },
                Route::Gateway,
            ) => FailureKind::NoMaster.error(said),
            (Error::Refused { status, said: body }, _) => {
                rejection_error(status, &body, self.profile.conflict_hint)
            }
            (Error::NoLeader(reason), Route::Gateway) => FailureKind::NoMaster.error(format!(
                "the scheduler for {workload} is unavailable: {reason}"
            )),
            (
                Error::Unreachable { source, .. },
                Route::Explicit(host) | Route::Discovered(host),
            ) => {
                let source = source.map(anyhow::Error::new);
                let cause = source.map_or(String::new(), |it| format!(": {}", it.root_cause()));
                FailureKind::NoMaster.error(format!(
                    "cannot connect to the scheduler for {workload} at {host}{cause}; is {binary} \
                     running? (use {address_flag} to select another address)"
                ))
            }
            (Error::NoAccount(_), Route::Explicit(host)) => FailureKind::Usage.error(format!(
                "the scheduler for {workload} at {host} requires authentication: {CREDENTIALS_HINT}"
            )),
            (Error::NoAccount(_), Route::Discovered(host)) => FailureKind::Usage.error(format!(
                "the scheduler for {workload} at {host} requires authentication, and the masters \
                 cannot provide it through their gateway; if you trust this address, pass \
                 {address_flag}={host} to send it your credentials"
            )),
            (error, _) => error.into(),
        };
        RequestError { status, error }
    }
}

/// Selects a scheduler from the gateway's list: the one with the default name, even while it is
/// unavailable, or else the only one of its kind.
pub(crate) fn select_service<'a>(
    services: &'a [Value],
    profile: &SchedulerProfile,
) -> Option<&'a Value> {
    let mut named = services.iter();
    let named = named.find(|it| it["name"] == profile.framework_name);
    let mut of_kind = services.iter().filter(|it| it["kind"] == profile.workload);
    named.or(of_kind.next().filter(|_| of_kind.next().is_none()))
}

/// Returns the `host:port` part of an address that may be a URL.
fn strip_url(address: &str) -> &str {
    let host = address.split_once("://").map_or(address, |it| it.1);
    host.split('/').next().unwrap_or(host)
}

/// Returns the framework name in a gateway's URL, `http://MASTER/service/NAME`.
fn gateway_name(address: &str) -> Option<&str> {
    let (_, path) = address.split_once("/service/")?;
    let name = path.split(['/', ',']).next()?.trim();
    Some(name).filter(|it| !it.is_empty())
}

/// Looks up the scheduler's address among the master's active frameworks.
async fn discover_address(
    context: &Context,
    profile: &SchedulerProfile,
    name: &str,
) -> Result<Option<String>> {
    let frameworks = context.api()?.master("/frameworks", &[]).await?;
    let frameworks = list(frameworks, "frameworks")?;
    let active = frameworks.iter().filter(|it| it["active"] == true);
    let urls = active.filter(|it| text(it, "name") == name);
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
    let reworded = SUGGESTED_PARAMS.iter();
    let body = reworded.fold(body.to_owned(), |body, it| body.replace(it.0, it.1));
    let body: Value = serde_json::from_str(&body).unwrap_or_else(|_| Value::from(body));
    if let Some(errors) = FieldErrors::from_response(&body) {
        return errors.into();
    }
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
    let text = lines.join("\n");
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
        "AgentMaintenance" => "host is in or scheduled for maintenance, or its Docker is down",
        "NoDockerEngine" => "it needs the Docker engine, which the host lacks",
        "InsufficientCpus" => "insufficient CPU",
        "InsufficientMemory" => "insufficient memory",
        "InsufficientDisk" => "insufficient disk",
        "InsufficientGpus" => "insufficient GPUs",
        "InsufficientCores" => "too few whole cores are free",
        "InsufficientCustomResources" => "a custom resource is lacking",
        "InsufficientPorts" => "required ports are unavailable",
        "QuotaLimit" => "the quota of its role allows no more",
        "InsufficientRoomForGang" => "there is room for only some members of its gang",
        "HeldForOtherWork" => "the room is held for a larger task that comes first",
        "DeclinedScarceResources" => "agent has GPUs, which the task does not need",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::job::client::CHRONOS;
    use serde_json::json;

    #[test]
    fn another_name_is_selected_only_if_it_is_unambiguous() {
        for (services, expected) in [
            (
                &[("cron", "jobs"), ("chronos", "other")][..],
                Some("chronos"),
            ),
            (&[("marathon", "services"), ("cron", "jobs")], Some("cron")),
            (&[("a", "jobs"), ("b", "jobs")], None),
            (&[("marathon", "services")], None),
        ] {
            let services = services
                .iter()
                .map(|it| json!({"name": it.0, "kind": it.1}));
            let services: Vec<Value> = services.collect();
            let selected = select_service(&services, &CHRONOS);
            assert_eq!(selected.map(|it| text(it, "name")), expected);
        }
    }

    #[tokio::test]
    async fn saved_addresses_get_credentials_unless_a_flag_names_others() -> Result<()> {
        let context = Context {
            jobs: Some("https://a:1/, b:2".to_owned()),
            ..Context::default()
        };
        for (flag, expected) in [(None, "a:1,b:2"), (Some("c:3"), "c:3")] {
            let client = SchedulerClient::connect(&context, &CHRONOS, flag).await?;
            assert_eq!(client.route, Route::Explicit(expected.to_owned()));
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
        assert_eq!(text, "the definition is not valid:\n  cpus: must be more");
        assert_eq!(format_rejection(StatusCode::BAD_GATEWAY, "gone"), "gone");
        assert_eq!(format_rejection(StatusCode::NOT_FOUND, ""), "404 Not Found");
        assert_eq!(
            format_rejection(StatusCode::CONFLICT, "there"),
            "there\n  --update"
        );
        assert_eq!(strip_url("http://a:8080/ui"), "a:8080");
        assert_eq!(gateway_name("http://a:8080/ui"), None);
        assert_eq!(gateway_name("http://a/service/m,http://b"), Some("m"));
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
