//! Shared code of the `import` commands: HTTP clients for the source and target schedulers, and the
//! confirmation prompt.

use anyhow::{Context as _, Result, bail};
use clap::Parser;
use http::Uri;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{
    io::{self, IsTerminal as _, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tepui_operator_api::{Api, Error, StatusCode, Tls, text};

/// Timeout of each request to the source or target scheduler.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Authentication and TLS flags for the source and target schedulers.
#[derive(Debug, clap::Args)]
pub struct ImportAuthArgs {
    /// File with USER:PASSWORD for the source scheduler
    #[arg(
        long = "from_credentials",
        alias = "from-credentials",
        value_name = "FILE"
    )]
    from_credentials: Option<PathBuf>,
    /// File with USER:PASSWORD for the target scheduler
    #[arg(long = "to_credentials", alias = "to-credentials", value_name = "FILE")]
    to_credentials: Option<PathBuf>,
    /// CA certificates for verifying https URLs (PEM)
    #[arg(long = "tls_ca_file", alias = "tls-ca-file", value_name = "FILE")]
    tls_ca_file: Option<PathBuf>,
}

impl ImportAuthArgs {
    /// Creates the clients for the source and target schedulers from their URLs.
    ///
    /// # Errors
    /// A URL is invalid, or a file cannot be read.
    pub fn create_clients(&self, from: &str, to: &str) -> Result<(ImportClient, ImportClient)> {
        let tls = self.tls_ca_file.clone().map(Tls::new);
        let source = ImportClient::new(
            from,
            "--from_credentials",
            self.from_credentials.as_deref(),
            tls.as_ref(),
        )?;
        let target = ImportClient::new(
            to,
            "--to_credentials",
            self.to_credentials.as_deref(),
            tls.as_ref(),
        )?;
        Ok((source, target))
    }
}

/// Runs an import command with the arguments that follow `name` on the command line. Exits with a
/// failure if `import` fails or returns `false`, which means that some items could not be imported.
pub async fn run<O: Parser>(
    name: &str,
    arguments: impl Iterator<Item = String>,
    import: impl AsyncFnOnce(O) -> Result<bool>,
) -> ExitCode {
    let options = match O::try_parse_from(std::iter::once(name.to_owned()).chain(arguments)) {
        Ok(options) => options,
        Err(error) => {
            // Ignore write errors: the pipe may be closed.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match import(options).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Writes `text` to stdout and flushes it.
pub fn print_stdout(text: &str) {
    // Ignore write errors: the pipe may be closed.
    let _ = io::stdout().write_all(text.as_bytes());
    let _ = io::stdout().flush();
}

/// Asks the user to confirm the printed plan, unless `yes` is set. Returns `false` without asking
/// if stdin is not a terminal.
///
/// # Errors
/// Reading from stdin fails.
pub fn confirm(yes: bool) -> Result<bool> {
    if yes {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        print_stdout("\nno changes were made; pass --yes to apply this plan\n");
        return Ok(false);
    }
    print_stdout("\nContinue? [y/N] ");
    let mut input = String::new();
    io::stdin().read_line(&mut input)?;
    let confirmed = matches!(input.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    if !confirmed {
        print_stdout("no changes were made\n");
    }
    Ok(confirmed)
}

/// An HTTP client for the source or the target scheduler of an import.
#[derive(Debug)]
pub struct ImportClient {
    api: Api,
    /// The flag that sets this scheduler's credentials.
    credentials_flag: &'static str,
    /// The base URL, without credentials.
    pub url: String,
}

/// The scheduler rejected a request without applying it. Holds the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RequestRejected(pub String);

/// Returns the part of a URL after any credentials, which is safe to print.
fn strip_credentials(url: &str) -> &str {
    url.rsplit_once('@').map_or(url, |it| it.1)
}

impl ImportClient {
    /// Creates a client for `url`. `credentials` names a file that is used instead of credentials
    /// in the URL, and `credentials_flag` is the flag that sets it.
    ///
    /// # Errors
    /// The URL is invalid, or a file cannot be read.
    pub fn new(
        url: &str,
        credentials_flag: &'static str,
        credentials: Option<&Path>,
        tls: Option<&Tls>,
    ) -> Result<ImportClient> {
        let full_url = if url.contains("://") {
            url.to_owned()
        } else {
            format!("http://{url}")
        };
        let uri: Uri = full_url
            .parse()
            .with_context(|| format!("{:?} is not a valid URL", strip_credentials(url)))?;
        let authority = uri
            .authority()
            .with_context(|| format!("{:?} has no host", strip_credentials(url)))?;
        let decode = |it: &str| percent_decode_str(it).decode_utf8_lossy().into_owned();
        let (url_credentials, host) = match authority.as_str().rsplit_once('@') {
            Some((credentials, host)) => (Some(split_credentials(credentials).map(decode)), host),
            None => (None, authority.as_str()),
        };
        // Keep the path, since the scheduler may be behind a reverse proxy.
        let host = format!("{host}{}", uri.path().trim_end_matches('/'));
        // A scheduler with many definitions can be slow to respond.
        let mut api = Api::new([host.clone()])?.read_timeout(REQUEST_TIMEOUT)?;
        let scheme = uri.scheme_str().unwrap_or("http");
        match (scheme, tls) {
            ("http", _) => {}
            ("https", Some(tls)) => api = api.tls(tls).context("--tls_ca_file")?,
            ("https", None) => {
                bail!(
                    "https://{host}: https requires --tls_ca_file with the CA that signed the \
                     server's certificate"
                )
            }
            _ => bail!("{scheme}://{host}: expected http:// or https://"),
        }
        let credentials = match credentials {
            Some(file) => Some(read_credentials_file(file).context(credentials_flag)?),
            None => url_credentials,
        };
        if let Some([principal, secret]) = credentials {
            api = api.credentials(&principal, &secret);
        }
        Ok(ImportClient {
            api,
            credentials_flag,
            url: format!("{scheme}://{host}"),
        })
    }

    /// Sends a request and returns the JSON response, or null if the body is empty.
    ///
    /// # Errors
    /// Returns the scheduler's error message, or the connection error.
    pub async fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let result = self.api.request(method, path, &[], body).await;
        result.map_err(|error| self.to_import_error(error))
    }

    fn to_import_error(&self, error: Error) -> anyhow::Error {
        match error {
            Error::Refused {
                status,
                said: response_body,
            } if is_definite_rejection(status) => {
                RequestRejected(format_error_body(status, &response_body)).into()
            }
            Error::Refused {
                status,
                said: response_body,
            } => anyhow::anyhow!(format_error_body(status, &response_body)),
            Error::Unreachable { source: None, .. } => {
                anyhow::anyhow!("cannot connect to {}", self.url)
            }
            Error::Unreachable {
                source: Some(source),
                ..
            } => anyhow::Error::new(source).context(format!("cannot connect to {}", self.url)),
            Error::NoAccount(_) => anyhow::anyhow!(
                "{} requires authentication: pass {}=FILE, or put USER:PASSWORD in the URL",
                self.url,
                self.credentials_flag
            ),
            Error::WrongAccount {
                said: response_body,
                ..
            } => {
                anyhow::anyhow!("{} rejected the credentials: {response_body}", self.url)
            }
            error => error.into(),
        }
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// See [`ImportClient::request`].
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.request("GET", path, &Value::Null).await
    }

    /// Sends a GET request and returns the plain-text response.
    ///
    /// # Errors
    /// See [`ImportClient::request`].
    pub async fn get_text(&self, path: &str) -> Result<String> {
        let read = async {
            let response = self.api.read(path, &[], "text/plain", REQUEST_TIMEOUT);
            let response = tepui_operator_api::error_for_status(response.await?).await?;
            Ok::<_, Error>(response.text().await?)
        };
        read.await.map_err(|error| self.to_import_error(error))
    }

    /// Sends a GET request to an endpoint that the scheduler may lack. Returns null for 404.
    ///
    /// # Errors
    /// See [`ImportClient::request`].
    pub async fn get_optional(&self, path: &str) -> Result<Value> {
        match self.api.request("GET", path, &[], &Value::Null).await {
            Err(Error::Refused { status, .. }) if status == StatusCode::NOT_FOUND => {
                Ok(Value::Null)
            }
            result => result.map_err(|error| self.to_import_error(error)),
        }
    }
}

/// Splits `USER:PASSWORD`, or `USER PASSWORD` with any number of spaces and tabs.
fn split_credentials(credentials: &str) -> [&str; 2] {
    let end = credentials.find([':', ' ', '\t']);
    let (principal, rest) = credentials.split_at(end.unwrap_or(credentials.len()));
    let secret = rest.strip_prefix(':').unwrap_or(rest.trim_start());
    [principal, secret]
}

/// Returns the user and the password of the first account in a credentials file.
fn read_credentials_file(file: &Path) -> Result<[String; 2]> {
    let text = tepui_text_file::read(file).with_context(|| file.display().to_string())?;
    let Some((number, line)) = tepui_text_file::lines(&text).next() else {
        bail!(
            "{}: the file is empty; expected USER:PASSWORD",
            file.display()
        );
    };
    match split_credentials(line) {
        [user, password] if !user.is_empty() && !password.is_empty() && !user.starts_with('{') => {
            Ok([user, password].map(str::to_owned))
        }
        // The line may hold a password, so it is not shown.
        _ => bail!("{}: line {number}: expected USER:PASSWORD", file.display()),
    }
}

fn json_array<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns whether a status guarantees that nothing was changed: any 4xx, or 507 for an exceeded
/// quota.
fn is_definite_rejection(status: StatusCode) -> bool {
    status.is_client_error() || status == StatusCode::INSUFFICIENT_STORAGE
}

/// Formats an error body of the form `{"message", "details": [{"path", "errors"}]}` as one line.
fn format_error_body(status: StatusCode, body: &str) -> String {
    let body: Value = serde_json::from_str(body).unwrap_or_else(|_| Value::from(body));
    let mut reasons = Vec::new();
    for detail in json_array(&body, "details") {
        for error in json_array(detail, "errors")
            .iter()
            .filter_map(Value::as_str)
        {
            reasons.push(format!("{}: {error}", text(detail, "path")));
        }
    }
    match (
        reasons.is_empty(),
        body["message"].as_str().or(body.as_str()),
    ) {
        (false, _) => reasons.join("; "),
        (true, Some(message)) if !message.is_empty() => message.to_owned(),
        _ => status.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_may_contain_credentials_and_a_path() {
        let new_client = |url: &str| ImportClient::new(url, "--from_credentials", None, None);
        let client = new_client("http://ann:s3cret@old:8080/marathon/").unwrap();
        assert_eq!(client.url, "http://old:8080/marathon");
        assert_eq!(new_client("old:8080").unwrap().url, "http://old:8080");
        for (url, text) in [
            ("https://old", "requires --tls_ca_file"),
            ("ftp://old", "expected http"),
            ("http://", "not a valid URL"),
        ] {
            let error = format!("{:#}", new_client(url).unwrap_err());
            assert!(error.contains(text), "{url}: {error}");
        }
    }

    #[test]
    fn credentials_file_is_read_as_editors_save_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("account");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_credentials_file(&file).map_err(|it| it.to_string())
        };
        for bytes in [
            &b"a:#b"[..],
            b"\xef\xbb\xbf# old: scheduler\r\n\r\na:#b\r\n",
            b"\xff\xfea\0:\0#\0b\0\r\0\n\0",
            b"  a \t #b \n",
        ] {
            assert_eq!(read(bytes), Ok(["a".into(), "#b".into()]), "{bytes:?}");
        }
        for (bytes, expected) in [
            (&b"# a:b\n"[..], "is empty"),
            (b"\nhunter2\n", "line 2: expected USER:PASSWORD"),
            (b"{\"secret\": \"hunter2\"}", "line 1: expected"),
        ] {
            let error = read(bytes).unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn error_body_is_formatted_as_one_line() {
        let body = r#"{"message": "Object is not valid", "details": [
            {"path": "/a", "errors": ["b", "c"]}, {"path": "/d", "errors": ["e"]}]}"#;
        let format_body = |body| format_error_body(StatusCode::UNPROCESSABLE_ENTITY, body);
        assert_eq!(format_body(body), "/a: b; /a: c; /d: e");
        assert_eq!(format_body("gone"), "gone");
        assert_eq!(format_body(""), "422 Unprocessable Entity");
    }
}
