//! `tepui user`: the users whose passwords the masters store.

use super::{change, fetch_directory, grants_of, leaving::CreatedTokens, rows};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::json;
use std::{
    io::{self, IsTerminal as _, Read as _},
    process::ExitCode,
};
use tepui_operator_api::{Api, text};

/// More than the masters accept, so that they can say so.
const MAX_INPUT_BYTES: u64 = 4096;

/// Options of `tepui user`.
#[derive(Debug, clap::Args)]
pub(crate) struct UserOptions {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List the users and accounts that you manage, with their grants
    #[command(visible_alias = "ls")]
    List,
    /// Create a user with a random password, which is printed once; it has no access until granted
    Create(PasswordOptions),
    /// Replace a user's password with a random one, which ends the user's sessions
    Password(PasswordOptions),
    /// Set the Unix account that a person's submitted scripts run as
    Account {
        /// User name, or sso:NAME for a person of single sign-on
        name: String,
        /// Unix account, which must exist on all agents, or "" for none
        account: String,
    },
    /// Remove a user with its grants and own tokens, and list the others that it has created
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// User name
        name: String,
        #[command(flatten)]
        created: CreatedTokens,
    },
}

#[derive(Debug, clap::Args)]
struct PasswordOptions {
    /// User name
    name: String,
    /// Read the password from standard input instead; it has at least 12 characters
    #[arg(long = "password_stdin", alias = "password-stdin")]
    password_stdin: bool,
}

const COLUMNS: [TableColumn; 4] = [
    ("USER", |it| text(it, "name").to_owned()),
    ("PASSWORD", |it| {
        if it["password"] == true {
            "stored"
        } else {
            "elsewhere"
        }
        .to_owned()
    }),
    ("GRANTS", |it| grants_of(it).to_string()),
    ("UNIX ACCOUNT", |user| text(user, "unix_account").to_owned()),
];

/// Runs a `tepui user` subcommand.
pub(crate) async fn run(context: &Context, options: UserOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        UserCommand::List => {
            let directory = fetch_directory(&api).await?;
            let empty_message = "no users found; create one with `tepui user create NAME`";
            output::print_table_or(context, rows(&directory, "users"), &COLUMNS, empty_message)?;
        }
        UserCommand::Create(options) => set_password(context, &api, options, true).await?,
        UserCommand::Password(options) => set_password(context, &api, options, false).await?,
        UserCommand::Account { name, account } => {
            let done = match account.as_str() {
                "" => format!("the scripts of {name} run as the team's user"),
                account => format!("the scripts of {name} run as {account}"),
            };
            let account = Some(account).filter(|account| !account.is_empty());
            let fields = json!({"name": name, "account": account});
            let result = super::change(&api, "set_unix_account", fields).await?;
            output::print_result(context, &result, &done)?;
        }
        UserCommand::Remove { name, created } => {
            let question = format!("Remove user {name}, with its grants and tokens?");
            confirm::prompt(context, Impact::Irreversible, &question)?;
            let done = format!("removed user {name}");
            created
                .end(context, &api, "remove_user", &name, &done)
                .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set_password(
    context: &Context,
    api: &Api,
    options: PasswordOptions,
    is_new: bool,
) -> Result<()> {
    let (name, directory) = (options.name, fetch_directory(api).await?);
    let mut users = rows(&directory, "users").iter();
    let exists = users.any(|it| it["name"] == name && it["password"] == true);
    if is_new {
        ensure!(!exists, "user {name} exists; see `tepui user password`");
    } else {
        ensure!(
            exists,
            FailureKind::NotFound.error(format!(
                "you manage no user {name:?} with a stored password"
            ))
        );
    }
    let password = if options.password_stdin {
        read_password()?
    } else {
        uuid::Uuid::new_v4().simple().to_string()
    };
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Set the password of {name}?"),
    )?;
    change(
        api,
        "set_password",
        json!({"name": name, "password": password}),
    )
    .await?;
    if options.password_stdin {
        output::print_result(
            context,
            &json!({ "name": name }),
            &format!("stored the password of {name}"),
        )
    } else {
        eprintln!("tepui: this is the password of {name}; it cannot be shown again");
        output::print_result(
            context,
            &json!({"name": name, "password": password}),
            &password,
        )
    }
}

pub(super) fn read_password() -> Result<String> {
    let message = "--password_stdin would show the password on this terminal: pipe it in";
    ensure!(
        !io::stdin().is_terminal(),
        FailureKind::Usage.error(message)
    );
    let mut text = String::new();
    io::stdin()
        .take(MAX_INPUT_BYTES)
        .read_to_string(&mut text)?;
    // As --secret_file will read it later.
    Ok(tepui_text_file::secret(text.trim_start_matches('\u{feff}'))?.to_owned())
}
