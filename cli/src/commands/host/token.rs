//! `tepui host token`: the tokens with which hosts join.

use super::{change, fetch, format_components, rows};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
    time_format,
};
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_operator_api::{Api, list, text};
use tepui_service::auth::hosts::HostComponent;

pub(super) const DEFAULT_LIFETIME: Duration = Duration::from_secs(24 * 3600);
const SHORT_ID_CHARS: usize = 8;

#[derive(Debug, clap::Subcommand)]
pub(super) enum TokenCommand {
    /// Create a token, and print the `tepui join` command with it, once
    Create {
        /// What its hosts may run: master, agent and balancer. A master's host can do everything
        #[arg(value_name = "COMPONENT,...", required = true, value_delimiter = ',')]
        #[arg(value_parser = super::parse_component)]
        components: Vec<HostComponent>,
        /// How long hosts can join with it (default: 24h)
        #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
        expires: Option<Duration>,
    },
    /// List the tokens
    #[command(visible_alias = "ls")]
    List,
    /// Revoke a token; the hosts that have joined with it stay
    #[command(visible_alias = "rm")]
    Revoke {
        /// Its ID in `tepui host token list`
        id: String,
    },
}

const COLUMNS: [TableColumn; 4] = [
    ("ID", |it| {
        text(it, "id").chars().take(SHORT_ID_CHARS).collect()
    }),
    ("COMPONENTS", format_components),
    ("EXPIRES", |it| {
        match it["expires"].as_f64().unwrap_or_default() - time_format::now() {
            left if left > 0.0 => format!("in {}", output::format_duration(left)),
            _ => "expired".to_owned(),
        }
    }),
    ("CREATED BY", |it| text(it, "created_by").to_owned()),
];

/// Creates a token, and returns its `id`, its text as `token`, and the `command` that joins `masters`.
pub(super) async fn create(
    api: &Api,
    components: &[HostComponent],
    lifetime: Duration,
    masters: &str,
) -> Result<Value> {
    let fields = json!({"components": components, "seconds": lifetime.as_secs()});
    let mut created = change(api, "create_token", fields).await?;
    created["command"] = format!("tepui join {masters} --token {}", text(&created, "token")).into();
    Ok(created)
}

pub(super) async fn run(context: &Context, api: &Api, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create {
            components,
            expires,
        } => {
            confirm::prompt(context, Impact::Normal, "Create a join token?")?;
            let members = list(api.members().await?, "masters")?;
            let masters = Vec::from_iter(members.iter().map(|it| text(it, "address"))).join(",");
            let created = create(
                api,
                &components,
                expires.unwrap_or(DEFAULT_LIFETIME),
                &masters,
            )
            .await?;
            output::print_result(context, &created, text(&created, "command"))
        }
        TokenCommand::List => {
            let empty = "no join tokens found; create one with `tepui host token create agent`";
            Ok(output::print_table_or(
                context,
                rows(&fetch(api).await?, "tokens"),
                &COLUMNS,
                empty,
            )?)
        }
        TokenCommand::Revoke { id } => {
            let hosts = fetch(api).await?;
            let ids = rows(&hosts, "tokens").iter().map(|it| text(it, "id"));
            let ids = ids.filter(|it| id.len() >= SHORT_ID_CHARS && it.starts_with(&id));
            let [id] = Vec::from_iter(ids)[..] else {
                let message =
                    format!("no join token has the ID {id:?}; see `tepui host token list`");
                return Err(FailureKind::NotFound.error(message));
            };
            confirm::prompt(context, Impact::Irreversible, "Revoke the join token?")?;
            change(api, "revoke_token", json!({ "id": id })).await?;
            output::print_result(context, &json!({ "id": id }), "revoked the join token")
        }
    }
}
