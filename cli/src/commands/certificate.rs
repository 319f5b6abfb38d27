//! `tepui certificate`: the certificates that the load balancers serve.

use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
    spec_file,
};
use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tepui_https::{
    Private,
    api::{
        ACME_PATH, AcmeUpdate, ExternalBinding, LIST_PATH, List, NewAccount, Row, UPDATE_PATH,
        Update,
    },
};
use tepui_operator_api::text;

const DIRECTORIES: [(&str, &str); 2] = [
    (
        "letsencrypt",
        "https://acme-v02.api.letsencrypt.org/directory",
    ),
    (
        "letsencrypt-staging",
        "https://acme-staging-v02.api.letsencrypt.org/directory",
    ),
];

/// Options of `tepui certificate`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tepui certificate acme letsencrypt --accept-terms --email ops@example.org
  tepui certificate add fullchain.pem privkey.pem
  tepui certificate list")]
pub(crate) struct CertificateOptions {
    #[command(subcommand)]
    command: CertificateCommand,
}

#[derive(Debug, Subcommand)]
enum CertificateCommand {
    /// List the certificates, and the routes that lack one
    #[command(visible_alias = "ls")]
    List,
    /// Store a certificate for all load balancers, in place of one with the same first host name
    Add {
        /// PEM files with the certificate, its chain and its key; - for standard input
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Remove a certificate
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// Its first host name
        name: String,
    },
    /// Have the cluster order and renew the certificates of routes with `https: true`
    Acme(AcmeOptions),
    /// Repeat a failed order now
    Retry {
        /// Host name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct AcmeOptions {
    /// URL of the CA's directory, letsencrypt, letsencrypt-staging, or off
    directory: String,
    /// Accept the CA's terms of service
    #[arg(long)]
    accept_terms: bool,
    /// Address for the CA's notices
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// PEM file with the CA of the directory's own certificate [default: the masters' trusted CAs]
    #[arg(long, value_name = "FILE")]
    directory_ca: Option<PathBuf>,
    /// Key ID of an external account binding
    #[arg(long, value_name = "ID", requires = "eab_key_file")]
    eab_id: Option<String>,
    /// File with the HMAC key of that binding; - for standard input
    #[arg(long, value_name = "FILE", requires = "eab_id")]
    eab_key_file: Option<PathBuf>,
}

const COLUMNS: [TableColumn; 6] = [
    ("HOSTS", |row| text(row, "hosts").to_owned()),
    ("STATE", |row| text(row, "state").to_owned()),
    ("ORIGIN", |row| text(row, "origin").to_owned()),
    ("ISSUER", |row| text(row, "issuer").to_owned()),
    ("EXPIRES", |row| text(row, "expires").to_owned()),
    ("PROBLEM", |row| text(row, "problem").to_owned()),
];

/// Runs a `tepui certificate` subcommand.
pub(crate) async fn run(context: &Context, options: CertificateOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let (path, body, done) = match options.command {
        CertificateCommand::List => {
            print_list(context, api.master(LIST_PATH, &[]).await?)?;
            return Ok(ExitCode::SUCCESS);
        }
        CertificateCommand::Add { files } => {
            let texts: Result<Vec<String>> =
                files.iter().map(|file| read_text("FILE", file)).collect();
            let pem = Private(texts?.join("\n"));
            (
                UPDATE_PATH,
                json!(Update::Add { pem }),
                "stored the certificate".to_owned(),
            )
        }
        CertificateCommand::Remove { name } => {
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Remove the certificate of {name}?"),
            )?;
            let done = format!("removed the certificate of {name}");
            (UPDATE_PATH, json!(Update::Remove { name }), done)
        }
        CertificateCommand::Retry { name } => {
            let done = format!(
                "ordering a certificate for {name}; `tepui certificate list` shows the result"
            );
            (UPDATE_PATH, json!(Update::Retry { name }), done)
        }
        CertificateCommand::Acme(options) if options.directory == "off" => {
            confirm::prompt(context, Impact::Normal, "Stop renewing certificates?")?;
            (
                ACME_PATH,
                json!(AcmeUpdate::Disable {}),
                "certificates are not ordered or renewed".to_owned(),
            )
        }
        CertificateCommand::Acme(options) => {
            let account = new_account(options)?;
            let done = format!(
                "routes with `https: true` get certificates from {}",
                account.directory
            );
            (ACME_PATH, json!(AcmeUpdate::Enable(account)), done)
        }
    };
    api.post(path, &body).await?;
    output::print_result(context, &json!({}), &done)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn read_text(flag: &str, path: &Path) -> Result<String> {
    let (name, bytes) = spec_file::read_bytes(flag, path)?;
    let text = tepui_text_file::decode(&bytes).map(|text| text.to_string());
    text.with_context(|| {
        FailureKind::Usage.with_message(format!("{name} is not text; convert a certificate to PEM"))
    })
}

fn new_account(options: AcmeOptions) -> Result<NewAccount> {
    let AcmeOptions {
        directory,
        accept_terms,
        email,
        directory_ca,
        eab_id,
        eab_key_file,
    } = options;
    ensure!(
        accept_terms,
        FailureKind::Usage.error("read the CA's terms of service, and add --accept-terms")
    );
    let known = DIRECTORIES.iter().find(|(name, _)| *name == directory);
    let key = eab_key_file
        .map(|file| read_text("--eab-key-file", &file))
        .transpose()?;
    Ok(NewAccount {
        directory: known.map_or(directory, |(_, url)| (*url).to_owned()),
        accept_terms,
        email,
        ca: directory_ca
            .map(|file| read_text("--directory-ca", &file))
            .transpose()?,
        binding: eab_id.zip(key).map(|(id, key)| ExternalBinding {
            id,
            key: Private(key),
        }),
    })
}

fn print_list(context: &Context, response: Value) -> Result<()> {
    let list: List = serde_json::from_value(response.clone())?;
    if context.json || list.certificates.is_empty() {
        let advice = match list.directory {
            Some(_) => "no certificates; give a route `https: true`",
            None => "no certificates; see `tepui certificate acme` and `tepui certificate add`",
        };
        return output::print_result(context, &response, advice);
    }
    let rows: Vec<Value> = list.certificates.iter().map(describe).collect();
    Ok(output::print_text_table(&rows, &COLUMNS)?)
}

fn describe(row: &Row) -> Value {
    let time = |seconds: u64| {
        Some(
            jiff::Timestamp::from_second(seconds.try_into().ok()?)
                .ok()?
                .to_string(),
        )
    };
    let retry = row
        .retry_at
        .and_then(time)
        .map(|time| format!(" (next try at {time})"));
    json!({
        "hosts": row.hosts.join(","),
        "state": row.state,
        "origin": row.origin,
        "issuer": row.issuer,
        "expires": row.expires_at.and_then(time),
        "problem": row.problem.clone().map(|problem| problem + &retry.unwrap_or_default()),
    })
}
