//! Loads the credentials that authenticate the CLI to masters and agents.

use crate::exit_code::FailureKind;
use anyhow::{Context as _, Result};
use clap::builder::TypedValueParser as _;
use std::path::{Path, PathBuf};
use tepui_auth::teams::secrets;
use tepui_scheduler_api::Credentials;
use tepui_text_file::JsonFile;

/// Hint appended to authentication errors.
pub const CREDENTIALS_HINT: &str = "pass --principal NAME with --secret_file FILE, or set \
                                 TEPUI_PRINCIPAL with TEPUI_SECRET_FILE or TEPUI_SECRET";

/// Adds [`CREDENTIALS_HINT`] to the error if the master responded with 401.
pub fn add_credentials_hint(error: anyhow::Error) -> anyhow::Error {
    use tepui_scheduler_api::Error::Rejected;
    match error.downcast_ref() {
        Some(Rejected { status: 401, .. }) => error.context(CREDENTIALS_HINT),
        _ => error,
    }
}

/// Global authentication options.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct CredentialOptions {
    /// Principal to authenticate as, if masters or agents require authentication
    #[arg(long, global = true, env = "TEPUI_PRINCIPAL", value_name = "NAME")]
    pub principal: Option<String>,
    /// File containing the secret, or both principal and secret in the format of the agent's
    /// --credential flag (`NAME SECRET` or JSON). Alternatively, set TEPUI_SECRET to the secret.
    /// A token is a secret that needs no --principal
    #[arg(
        long = "secret_file",
        alias = "secret-file",
        global = true,
        env = "TEPUI_SECRET_FILE",
        value_parser = clap::builder::OsStringValueParser::new().map(PathBuf::from),
        value_name = "FILE"
    )]
    secret_file: Option<PathBuf>,
}

impl CredentialOptions {
    /// Creates the options as if `--principal` and `--secret_file` had been passed.
    pub fn new(principal: Option<String>, secret_file: Option<PathBuf>) -> CredentialOptions {
        CredentialOptions {
            principal,
            secret_file,
        }
    }

    /// Resolves the credentials. The secret file, if any, overrides `secret`, which comes from the
    /// environment.
    pub(crate) fn credentials(self, secret: Option<String>) -> Result<Option<Credentials>> {
        let (mut principal, mut secret) = (self.principal, secret);
        // Treat an empty environment variable as unset.
        let file = self.secret_file.filter(|it| !it.as_os_str().is_empty());
        if let Some(file) = file {
            let (name, file_secret) = read_secret_file(&file, principal.as_deref())
                .with_context(|| format!("--secret_file {}", file.display()))
                .context(FailureKind::Usage.with_message("cannot read the secret file"))?;
            secret = Some(file_secret);
            principal = principal.or(name);
        }
        let is_set = |it: &String| !it.is_empty();
        // A token contains its principal.
        let token_name = secret.as_deref().and_then(secrets::token_name);
        // That of a provider's token is ignored.
        let is_jwt = secret.as_deref().is_some_and(secrets::is_jwt);
        let principal = token_name.or(principal).filter(is_set);
        match (
            principal.or(is_jwt.then(|| "token".to_owned())),
            secret.filter(is_set),
        ) {
            (Some(principal), Some(secret)) => Ok(Some(Credentials { principal, secret })),
            (None, None) => Ok(None),
            (Some(_), None) => Err(FailureKind::Usage.error(format!(
                "a principal was given without a secret: {CREDENTIALS_HINT}"
            ))),
            (_, Some(_)) => Err(FailureKind::Usage.error(format!(
                "a secret was given without a principal: {CREDENTIALS_HINT}"
            ))),
        }
    }
}

/// Returns the principal, if the file names one, and the secret.
fn read_secret_file(file: &Path, principal: Option<&str>) -> Result<(Option<String>, String)> {
    let text = tepui_text_file::read(file)?;
    // A secret may itself start with a brace.
    let content = tepui_text_file::strip_json_comments(&text);
    if content.trim_start().starts_with('{') && content.contains("\":")
        || content.contains("\"secret\"")
    {
        let json = JsonFile::parse(&text)?.value;
        let entry = match json["credentials"].as_array().map(Vec::as_slice) {
            Some([entry]) => entry,
            _ => &json,
        };
        let field = |name: &str| entry[name].as_str().map(str::to_owned);
        let secret = field("secret")
            .context(r#"expected one credential, as {"principal": "...", "secret": "..."}"#)?;
        return Ok((field("principal"), secret));
    }
    let line = tepui_text_file::secret(&text)?;
    Ok(match parse_credential_line(line, principal) {
        Some((name, secret)) => (Some(name.to_owned()), secret.to_owned()),
        None => (None, line.to_owned()),
    })
}

/// Parses a `name secret` line. Returns `None` if it does not have exactly two words or `name`
/// differs from `principal`; the whole line is then the secret.
fn parse_credential_line<'a>(line: &'a str, principal: Option<&str>) -> Option<(&'a str, &'a str)> {
    let mut words = line.split_whitespace();
    let pair = (words.next()?, words.next()?);
    let matches_principal = principal.is_none_or(|it| it.is_empty() || it == pair.0);
    (matches_principal && !pair.0.starts_with('#') && words.next().is_none()).then_some(pair)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_credentials(
        principal: Option<&str>,
        file: Option<&str>,
        secret: Option<&str>,
    ) -> Result<String> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("secret");
        if let Some(contents) = file {
            std::fs::write(&path, contents)?;
        }
        let options = CredentialOptions {
            principal: principal.map(str::to_owned),
            secret_file: file.map(|_| path),
        };
        let credentials = options.credentials(secret.map(str::to_owned))?;
        Ok(credentials.map_or(String::new(), |it| {
            format!("{} {}", it.principal, it.secret)
        }))
    }

    #[test]
    fn loads_secret_from_file_or_environment() -> Result<()> {
        let json = r#"{"principal": "ops", "secret": "s"}"#;
        let commented = format!("\u{feff}// ours\n{json}");
        for (principal, file, secret, expected) in [
            (None, None, None, ""),
            (Some("a"), Some("s 1\n"), None, "a s 1"),
            (Some("a"), None, Some("s"), "a s"),
            (Some("a"), Some("file"), Some("environment"), "a file"),
            (None, Some(json), None, "ops s"),
            (Some("a"), Some(json), None, "a s"),
            (None, Some("ops  s\n"), None, "ops s"),
            (Some("ops"), Some("ops s"), None, "ops s"),
            (Some("a"), Some("ops s"), None, "a ops s"),
            (None, Some("\u{feff}# ours\r\nops s\r\n"), None, "ops s"),
            (None, Some(commented.as_str()), None, "ops s"),
            (Some("a"), Some("\u{feff}#{s\r\n"), None, "a #{s"),
        ] {
            assert_eq!(load_credentials(principal, file, secret)?, expected);
        }
        for (principal, file, secret) in [
            (Some("a"), None, None),
            (Some("a"), Some("\n"), None),
            (None, Some("s"), None),
            (Some("a"), Some("a s\nb t"), None),
            (Some("a"), Some(r#"{"secret": "s",}"#), None),
            (None, Some(r#"{"secret": "s"}"#), None),
            (None, None, Some("s")),
        ] {
            let error = load_credentials(principal, file, secret).unwrap_err();
            assert_eq!(FailureKind::from_error(&error), Some(FailureKind::Usage));
            assert!(format!("{error:#}").contains("--secret_file"), "{error:#}");
        }
        Ok(())
    }
}
