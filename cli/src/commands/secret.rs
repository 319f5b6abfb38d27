//! `tepui secret`: manages the secrets that `tepui-marathon` stores for services, jobs and the
//! tasks of other frameworks.

use crate::{
    Context,
    commands::service::client::MarathonClient,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{IsTerminal as _, Read as _},
    path::PathBuf,
    process::ExitCode,
};
use tepui_operator_api::{list, text};

const COLUMNS: &[TableColumn] = &[("SECRET", |it| text(it, "name").to_owned())];

/// Options of `tepui secret`.
#[derive(Debug, clap::Args)]
pub(crate) struct SecretOptions {
    /// Address of the service scheduler, `tepui-marathon` (default: reached through the masters)
    #[arg(long, global = true, env = "TEPUI_SERVICES", value_name = "HOST:PORT")]
    services: Option<String>,
    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Debug, clap::Subcommand)]
enum SecretCommand {
    /// List the names of secrets; their values cannot be read
    #[command(visible_alias = "ls")]
    List,
    /// Create a secret or replace its value; running instances keep the old value
    #[command(visible_aliases = ["create", "put"])]
    Set {
        /// Name of the secret, such as db/password
        #[arg(value_parser = parse_name)]
        name: String,
        /// The value, which other users of this host can see in `ps` (default, or -: read it from
        /// standard input)
        value: Option<String>,
        /// Read the value from this file, byte for byte; - for standard input
        #[arg(
            short,
            long,
            visible_alias = "from-file",
            value_name = "FILE",
            conflicts_with = "value"
        )]
        file: Option<PathBuf>,
    },
    /// Delete a secret; services, jobs and tasks that use it can no longer start
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        /// Name of the secret
        #[arg(value_parser = parse_name)]
        name: String,
    },
}

/// Runs a `tepui secret` subcommand.
pub(crate) async fn run(context: &Context, options: SecretOptions) -> Result<ExitCode> {
    let client = MarathonClient::connect(context, options.services.as_deref()).await?;
    match options.command {
        SecretCommand::List => {
            let names = client
                .request("GET", "/v2/secrets", &[], &Value::Null)
                .await?;
            let names = list(names, "secrets")?;
            let rows: Vec<Value> = names.iter().map(|it| json!({ "name": it })).collect();
            let empty_message = "no secrets found; create one with `tepui secret set NAME`";
            output::print_table_or(context, &rows, COLUMNS, empty_message)?;
        }
        SecretCommand::Set { name, value, file } => {
            let value = read_value(value, file)?;
            confirm::prompt(context, Impact::Normal, &format!("Set the secret {name}?"))?;
            client.put_bytes(&secret_path(&name), &value).await?;
            let result = json!({ "name": name, "bytes": value.len() });
            let size = output::format_count(value.len(), "byte");
            output::print_result(context, &result, &format!("stored secret {name} ({size})"))?;
            print_warnings(&client, &name).await;
        }
        SecretCommand::Delete { name } => {
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Delete the secret {name}?"),
            )?;
            client
                .request("DELETE", &secret_path(&name), &[], &Value::Null)
                .await?;
            let message = format!("deleted secret {name}");
            output::print_result(context, &json!({ "name": name }), &message)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Tells where a secret that was just set has no effect yet. It is stored, so a failed lookup is
/// no error.
async fn print_warnings(client: &MarathonClient, name: &str) {
    let (info, apps) = tokio::join!(client.fetch_info(), client.fetch_apps(&[]));
    let features = info["marathon_config"]["features"].as_array();
    if features.is_some_and(|it| !it.contains(&json!("secrets"))) {
        eprintln!(
            "tepui: warning: services cannot use secrets until tepui-marathon is started with \
             --enable_features secrets; after `tepui init`, see `tepui host settings defaults`"
        );
    }
    for app in apps.unwrap_or_default() {
        let mut secrets = app.json["secrets"].as_object().into_iter().flatten();
        let is_user = secrets.any(|it| text(it.1, "source").trim_start_matches('/') == name);
        if is_user && app.counts().tasks_running + app.counts().tasks_staged > 0 {
            let id = app.id();
            eprintln!(
                "tepui: warning: {id} still runs with the old value; `tepui service restart {id}` \
                 gives it the new one"
            );
        }
    }
}

/// Accepts a name that stays the same as a URL path. The scheduler ignores a leading slash.
fn parse_name(input: &str) -> Result<String, String> {
    let name = input.trim_start_matches('/');
    if name.split('/').any(|it| matches!(it, "" | "." | "..")) {
        Err("expected a name such as db/password, without empty, . or .. parts".into())
    } else {
        Ok(name.to_owned())
    }
}

pub(crate) fn secret_path(name: &str) -> String {
    let encoded = name.bytes().map(|byte| match byte {
        b'/' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    });
    format!("/v2/secrets/{}", encoded.collect::<String>())
}

/// Returns the value from the command line, the file or standard input. It is not decoded, because
/// a secret may be binary.
fn read_value(value: Option<String>, file: Option<PathBuf>) -> Result<Vec<u8>> {
    let bytes = match (
        value.filter(|it| it != "-"),
        file.filter(|it| it.as_os_str() != "-"),
    ) {
        (Some(value), _) => value.into_bytes(),
        (None, Some(file)) => std::fs::read(&file).with_context(|| {
            FailureKind::Usage.with_message(format!("cannot read --file={}", file.display()))
        })?,
        (None, None) => {
            let mut stdin = std::io::stdin();
            if stdin.is_terminal() {
                eprintln!("tepui: type the value, then press Ctrl-D twice");
            }
            let mut bytes = Vec::new();
            stdin.read_to_end(&mut bytes)?;
            bytes
        }
    };
    ensure!(
        !bytes.is_empty(),
        FailureKind::Usage
            .error("the value is empty; pass it as an argument, with --file or on standard input")
    );
    if bytes.iter().position(|it| *it == b'\n') == Some(bytes.len() - 1) {
        eprintln!(
            "tepui: warning: the line break at the end is part of the value; `printf %s VALUE` \
             writes none"
        );
    }
    if [&b"\xEF\xBB\xBF"[..], b"\xFF\xFE", b"\xFE\xFF"]
        .iter()
        .any(|it| bytes.starts_with(it))
    {
        eprintln!(
            "tepui: warning: the byte order mark at the start is part of the value; save text as \
             plain UTF-8"
        );
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_reach_the_scheduler_unchanged() {
        let name = parse_name("/db/a b?#%").unwrap();
        assert_eq!(secret_path(&name), "/v2/secrets/db/a%20b%3F%23%25");
        for invalid in ["", "/", "a//b", "../apps/web", "a/"] {
            assert!(parse_name(invalid).is_err(), "{invalid}");
        }
    }
}
