//! Paginated requests to the master's list endpoints.

use crate::exit_code::FailureKind;
use anyhow::{Context as _, Result, anyhow};
use serde_json::Value;
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tepui_operator_api::{Api, Error, Response, StatusCode, error_for_status, is_stale, list};

/// Maximum number of rows that the master returns per page.
pub(crate) const MAX_PAGE_SIZE: usize = 1000;
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Query parameters that are set by the flag of the same name.
const FLAG_PARAMS: [&str; 5] = ["where", "sort", "columns", "from", "to"];

/// A query against a list endpoint.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListQuery {
    /// Path relative to `/tepui/v1/`.
    pub(crate) path: &'static str,
    pub(crate) filter: String,
    pub(crate) sort: String,
    /// Comma-separated fields to return; empty for all fields.
    pub(crate) columns: String,
    /// Query parameters specific to this list.
    pub(crate) extra_params: Vec<(&'static str, String)>,
    /// Whether the user set the parameters with flags, so that errors must name the flags.
    pub(crate) is_from_flags: bool,
}

impl ListQuery {
    /// Returns the non-empty query parameters. The master applies its defaults for the others.
    pub(crate) fn to_params(&self) -> Vec<(&'static str, &str)> {
        let params = [
            ("where", self.filter.as_str()),
            ("sort", &self.sort),
            ("columns", &self.columns),
        ];
        let extra = self
            .extra_params
            .iter()
            .map(|(name, it)| (*name, it.as_str()));
        let params = params.into_iter().chain(extra);
        params.filter(|(_, it)| !it.is_empty()).collect()
    }

    /// Fetches all pages into memory. Use it only for queries with few results.
    pub(crate) async fn fetch_all(self, api: &Api) -> Result<Vec<Value>> {
        let mut pages = Paginator::new(api.clone(), self);
        let mut all_rows = Vec::new();
        loop {
            let rows = pages.next_page(usize::MAX).await?;
            if rows.is_empty() {
                return Ok(all_rows);
            }
            all_rows.extend(rows);
        }
    }
}

/// Fetches the pages of a list in order.
#[derive(Debug)]
pub(crate) struct Paginator {
    api: Api,
    query: ListQuery,
    /// The `after` parameter for the next page, or `None` after the last page.
    cursor: Option<String>,
    /// Total number of rows that match the query.
    pub(crate) matched: usize,
}

impl Paginator {
    pub(crate) fn new(api: Api, query: ListQuery) -> Paginator {
        Paginator {
            api,
            query,
            cursor: Some(String::new()),
            matched: 0,
        }
    }

    /// Fetches up to `max_rows` further rows. Returns an empty vector at the end.
    pub(crate) async fn next_page(&mut self, max_rows: usize) -> Result<Vec<Value>> {
        let Some(after) = self.cursor.take() else {
            return Ok(Vec::new());
        };
        let limit = max_rows.min(MAX_PAGE_SIZE).to_string();
        let mut params = self.query.to_params();
        params.push(("limit", &limit));
        if !after.is_empty() {
            params.push(("after", &after));
        }
        let response = get_json(&self.api, self.query.path, &params).await;
        let response = response.map_err(|it| name_flag(it, self.query.is_from_flags))?;
        self.cursor = response["next"].as_str().map(str::to_owned);
        // Keep the count from the first page; later pages also count rows added in the meantime.
        if after.is_empty() {
            let matched = response["matched"].as_u64().unwrap_or_default();
            self.matched = usize::try_from(matched).unwrap_or(usize::MAX);
        }
        Ok(list(response, "rows")?)
    }
}

/// Sends a GET request to an endpoint in docs/reference/web-api.md and parses the JSON response.
///
/// # Errors
/// No master is reachable, or [`check_response`] fails.
pub(crate) async fn get_json(api: &Api, path: &str, query: &[(&str, &str)]) -> Result<Value> {
    let path = format!("/tepui/v1/{path}");
    let response = api
        .read(&path, query, "application/json", REQUEST_TIMEOUT)
        .await?;
    let response = check_response(response, &path).await?.text().await?;
    serde_json::from_str(&response).with_context(|| format!("{path} did not return valid JSON"))
}

/// Converts an error status into a CLI error. Warns once per process if a response is stale.
///
/// # Errors
/// The master rejected the request, or runs an older release without this endpoint.
pub(crate) async fn check_response(response: Response, path: &str) -> Result<Response> {
    static STALE_WARNING_PRINTED: AtomicBool = AtomicBool::new(false);
    if is_stale(&response) && !STALE_WARNING_PRINTED.swap(true, Relaxed) {
        eprintln!(
            "tepui: warning: no leader elected; showing the last known state, which may be stale"
        );
    }
    error_for_status(response)
        .await
        .map_err(|error| match error {
            Error::Refused { status, said: body } if status == StatusCode::BAD_REQUEST => {
                FailureKind::Usage.error(body)
            }
            Error::Refused { status, said: body } if status == StatusCode::NOT_FOUND => {
                if body.contains("nothing at this path") {
                    anyhow!("the master does not support {path}; it runs an older release")
                } else {
                    FailureKind::NotFound.error(body)
                }
            }
            other => other.into(),
        })
}

/// Rewrites the master's rejection of a query parameter to name the flag, if a flag set the
/// parameter. The master's message starts with the parameter's name. Other errors are unchanged.
pub(super) fn name_flag(error: anyhow::Error, is_from_flags: bool) -> anyhow::Error {
    let is_rejection = FailureKind::from_error(&error) == Some(FailureKind::Usage);
    let message = error.to_string();
    let param = message.split([' ', ':']).next().unwrap_or_default();
    if is_from_flags && is_rejection && FLAG_PARAMS.contains(&param) {
        FailureKind::Usage.error(format!("--{message}"))
    } else {
        error
    }
}

/// Quotes and escapes a value for use in a filter condition.
pub(crate) fn quote_value(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_parameter_is_reported_as_its_flag() {
        for message in [
            "where: unknown field \"sate\"; expected one of id, state",
            "where has unbalanced quotes: expected a closing \"",
            "sort has 5 fields: expected at most 4",
            "columns: unknown field \"x\"; expected one of id, state",
            "from is \"x\": expected seconds since the epoch",
        ] {
            let error = name_flag(FailureKind::Usage.error(message), true);
            assert_eq!(error.to_string(), format!("--{message}"));
            assert_eq!(FailureKind::from_error(&error), Some(FailureKind::Usage));
        }
    }

    #[test]
    fn errors_that_no_flag_caused_are_unchanged() {
        for (kind, message, is_from_flags) in [
            (FailureKind::Usage, "where has 5000 bytes", false),
            (FailureKind::Usage, "after is not a valid cursor", true),
            (FailureKind::Usage, "too many requests", true),
            (FailureKind::NotFound, "sort not found", true),
        ] {
            let error = name_flag(kind.error(message), is_from_flags);
            assert_eq!(error.to_string(), message);
            assert_eq!(FailureKind::from_error(&error), Some(kind));
        }
    }
}
