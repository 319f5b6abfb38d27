//! `ftp` and `ftps` URIs, through the host's `curl`. Mesos uses libcurl, so paths mean the same.

use super::program::Program;
use crate::users::User;
use url::Url;

const INHERITED_VARIABLES: &[&str] = &[
    "ftp_proxy",
    "FTP_PROXY",
    "no_proxy",
    "NO_PROXY",
    "CURL_CA_BUNDLE",
    "SSL_CERT_",
];

/// Returns the program that prints the file.
pub(super) fn download(url: &Url, user: Option<&User>) -> Program {
    // `--disable` skips `.curlrc`, but only as the first argument. `--ftp-skip-pasv-ip` keeps a
    // server from directing the data connection to another host.
    let arguments = "--disable --silent --show-error --fail --globoff --no-buffer \
                     --proto =ftp,ftps --ftp-skip-pasv-ip --config -";
    // A parsed URL contains no line breaks.
    let quoted = url.as_str().replace('\\', "\\\\").replace('"', "\\\"");
    Program {
        path: "curl".into(),
        arguments: arguments.split(' ').map(str::to_owned).collect(),
        // Not an argument, where every user of the host could read the password.
        stdin: format!("url = \"{quoted}\"\n"),
        inherited_variables: INHERITED_VARIABLES,
        user: user.cloned(),
        remedy: "FTP URIs need curl on the agent",
        secrets: url.password().map(str::to_owned).into_iter().collect(),
    }
}

/// Returns the server's response to the `SIZE` command.
pub(super) async fn size(url: &Url, user: Option<&User>) -> Option<u64> {
    let mut program = download(url, user);
    program.arguments.push("--head".into());
    let headers = program.text().await?;
    let mut lines = headers.lines();
    lines.find_map(|it| it.strip_prefix("Content-Length:")?.trim().parse().ok())
}
