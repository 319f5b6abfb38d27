//! Exchanges a user's password for a personal token, so that the password is stored nowhere.

use crate::{
    Context,
    commands::teams::{change, grants_of, user::read_password, whoami},
    exit_code::FailureKind,
    time_format,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};
use tepui_cli_connection::sessions::LOGIN_TOKEN_PREFIX;

/// The options of `tepui login` for a password.
#[derive(Debug, clap::Args)]
pub(super) struct PasswordOptions {
    /// Sign in with this user's password (default: use single sign-on if it is on, or else ask)
    #[arg(short, long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from standard input instead of asking for it
    #[arg(long = "password_stdin", alias = "password-stdin", requires = "user")]
    password_stdin: bool,
    /// How long the token works that a password is exchanged for
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = time_format::parse_duration)]
    expires: Duration,
}

impl PasswordOptions {
    pub(super) fn is_chosen(&self) -> bool {
        self.user.is_some()
    }

    /// Returns the user and the password.
    fn read_account(&self) -> Result<(String, String)> {
        if let (Some(user), true) = (&self.user, self.password_stdin) {
            return Ok((user.clone(), read_password()?));
        }
        let message =
            "there is no terminal to ask for a password: pass --user NAME --password_stdin";
        ensure!(io::stdin().is_terminal(), FailureKind::Usage.error(message));
        let user = match &self.user {
            Some(user) => user.clone(),
            None => {
                eprint!("User: ");
                let mut line = String::new();
                io::stdin().read_line(&mut line)?;
                line.trim().to_owned()
            }
        };
        let password = rpassword::prompt_password(format!("Password of {user}: "));
        Ok((user, password.context("cannot read the password")?))
    }
}

/// Returns the session: its `token`, `principal`, `grants` and `expires`.
pub(super) async fn sign_in(context: &Context, options: &PasswordOptions) -> Result<Value> {
    // Nobody should type a password for a master that cannot be reached or has no use for it.
    let api = context.api()?;
    ensure!(
        !whoami(&api).await?["grants"].is_null(),
        "signing in needs teams, which are off in this cluster; see `tepui auth enable`"
    );
    let (user, password) = options.read_account()?;
    let api = api.credentials(&user, &password);
    let account = whoami(&api).await?;
    ensure!(
        account["principal"] == user,
        "the user {user:?} is unknown, or the password is wrong"
    );
    let grants = grants_of(&account);
    ensure!(
        !grants.is_empty(),
        "{user} has no access yet; an operator gives it with `tepui auth grant`"
    );
    let seconds = options.expires.as_secs();
    let fields = json!({"name": token_name(&user), "scope": grants, "seconds": seconds});
    let token = change(&api, "create_token", fields).await?["token"].take();
    let expires = time_format::now() as u64 + seconds;
    Ok(json!({"token": token, "principal": user, "grants": grants, "expires": expires}))
}

/// Returns a new name that tells the user, in `tepui token list`, which computer has the token.
fn token_name(user: &str) -> String {
    let mut computer = tepui_discovery::host_name();
    computer.retain(|character| character.is_ascii_alphanumeric() || ".-_".contains(character));
    let suffix: u16 = rand::random();
    format!("{user}/{LOGIN_TOKEN_PREFIX}{computer}-{suffix:04x}")
}
