//! The names under which hosts have joined, which commands show in place of their agents' hostnames.

use crate::{
    Context,
    lists::{columns::AGENTS, pages::ListQuery},
};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};
use tepui_operator_api::text;

/// A command that asks a scheduler must also work while the masters do not respond.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the name of the host in a row of the masters' lists, or else the agent's hostname.
pub(crate) fn of_row(row: &Value) -> &str {
    row["host_name"].as_str().unwrap_or(text(row, "host"))
}

/// The hosts' names by their agents' hostnames, for the responses that have only the latter.
#[derive(Debug, Default)]
pub(crate) struct HostNames(BTreeMap<String, String>);

impl HostNames {
    /// Asks the masters. There are no names if that fails, as it does with an earlier release.
    pub(crate) async fn fetch(context: &Context) -> HostNames {
        let query = ListQuery {
            path: AGENTS.path,
            filter: "host_name!=".into(),
            columns: "host,host_name".into(),
            ..ListQuery::default()
        };
        let lookup = async { query.fetch_all(&context.api()?).await };
        let Ok(Ok(rows)) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await else {
            return HostNames::default();
        };
        let pair = |row: &Value| (text(row, "host").to_owned(), of_row(row).to_owned());
        HostNames(rows.iter().map(pair).collect())
    }

    /// Returns the name of the host whose agent has this hostname.
    pub(crate) fn get(&self, hostname: &str) -> Option<&str> {
        self.0.get(hostname).map(String::as_str)
    }

    /// Like [`HostNames::get`], but returns the hostname if the host has no name.
    pub(crate) fn display(&self, hostname: &str) -> String {
        self.get(hostname).unwrap_or(hostname).to_owned()
    }
}
