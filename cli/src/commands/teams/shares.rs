//! A team's use of the shared pools, for `tepui team show`.

use crate::{
    commands::rows,
    output::{self, TableColumn},
};
use futures_util::future::join_all;
use std::io;
use tepui_operator_api::{Api, Error, text};
use tepui_service::auth::shares::{Pool, ShareReport, ShareUse};

const PATH: &str = "/tepui/v1/shares";

const COLUMNS: [TableColumn<ShareUse>; 4] = [
    ("POOL", |row| row.pool.clone()),
    ("USED", |row| row.used.to_string()),
    ("SHARE", |row| row.limit.to_string()),
    ("COUNTS", |row| {
        Pool::from_name(&row.pool).map_or_else(String::new, |pool| pool.to_string())
    }),
];

/// Returns the rows of one server. An earlier release has none.
async fn fetch_from(api: Api, server: &str) -> Vec<ShareUse> {
    match api.master(PATH, &[]).await {
        Ok(json) => (serde_json::from_value::<ShareReport>(json).unwrap_or_default()).shares,
        Err(Error::Unanswered { status, .. }) if status.as_u16() == 404 => Vec::new(),
        Err(error) => {
            eprintln!("tepui: warning: the shares of {server} are missing: {error}");
            Vec::new()
        }
    }
}

/// Returns a team's shares at the masters and at the built-in schedulers that are connected.
pub(super) async fn fetch(api: &Api, team: &str) -> Vec<ShareUse> {
    let gateway = api.master("/tepui/v1/gateway", &[]).await;
    let gateway = gateway.unwrap_or_default();
    let mut requests = vec![fetch_from(api.clone(), "the masters")];
    for kind in ["services", "jobs"] {
        let mut services = rows(&gateway, "services").iter();
        let found = services.find(|row| row["kind"] == kind && row["available"] == true);
        let name = found.map(|row| text(row, "name"));
        requests.extend(name.map(|name| fetch_from(api.service(name), name)));
    }
    let all = join_all(requests).await.into_iter().flatten();
    all.filter(|row| row.team == team).collect()
}

/// Prints the table that follows a team's settings.
pub(super) fn print(shares: &[ShareUse]) -> io::Result<()> {
    if shares.is_empty() {
        return Ok(());
    }
    output::print_line(format_args!(""))?;
    output::print_text_table(shares, &COLUMNS)
}
