//! `tepui sso`: the cluster's OpenID Connect provider.

use super::{change, fetch_directory, grants_of, rows};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output,
};
use anyhow::{Context as _, Result};
use clap::Subcommand;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tepui_operator_api::{Api, text};
use tepui_service::auth::teams::GROUP_PREFIX;

/// Options of `tepui sso`.
#[derive(Debug, clap::Args)]
pub(crate) struct SsoOptions {
    #[command(subcommand)]
    command: SsoCommand,
}

#[derive(Debug, Subcommand)]
enum SsoCommand {
    /// Show the provider, and the groups that have levels
    Show,
    /// Set the provider, in place of all earlier settings; everyone must then sign in again
    Set(Box<ProviderSettings>),
    /// Turn single sign-on off; the groups keep their levels for later
    #[command(visible_aliases = ["rm", "delete"])]
    Remove,
}

#[derive(Debug, clap::Args)]
struct ProviderSettings {
    /// The provider's URL, exactly as its tokens give it in "iss"
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// The ID under which the cluster is registered there
    #[arg(long = "client_id", alias = "client-id", value_name = "ID")]
    client_id: String,
    /// File with that client's secret, unless it is a public client
    #[arg(
        long = "client_secret_file",
        alias = "client-secret-file",
        value_name = "FILE"
    )]
    client_secret_file: Option<PathBuf>,
    /// What access tokens must have in "aud" (default: the client ID)
    #[arg(long)]
    audience: Option<String>,
    /// The provider's other clients whose access tokens are accepted (default: none)
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    clients: Option<Vec<String>>,
    /// What a sign-in asks for, besides openid
    #[arg(
        long,
        value_name = "SCOPE,...",
        value_delimiter = ',',
        default_value = "profile"
    )]
    scopes: Vec<String>,
    /// The claim that names a person, in the audit log too
    #[arg(
        long = "name_claim",
        alias = "name-claim",
        value_name = "CLAIM",
        default_value = "preferred_username"
    )]
    name_claim: String,
    /// The claim with a person's groups; dots lead into objects, as in realm_access.roles
    #[arg(
        long = "groups_claim",
        alias = "groups-claim",
        value_name = "CLAIM",
        default_value = "groups"
    )]
    groups_claim: String,
    /// The provider's CA or self-signed certificate, as PEM (default: those of the masters' hosts)
    #[arg(long = "issuer_ca_file", alias = "issuer-ca-file", value_name = "FILE")]
    issuer_ca_file: Option<PathBuf>,
}

/// Runs a `tepui sso` subcommand.
pub(crate) async fn run(context: &Context, options: SsoOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        SsoCommand::Show => show(context, &api).await?,
        SsoCommand::Set(settings) => {
            let fields = fields_of(&settings)?;
            let question = format!("Let the people of {} sign in?", settings.issuer);
            confirm::prompt(context, Impact::Normal, &question)?;
            change(&api, "set_provider", fields).await?;
            // The caller's own session may have ended.
            let message = format!(
                "with teams on, the people of {} can sign in",
                settings.issuer
            );
            output::print_result(context, &json!({"issuer": settings.issuer}), &message)?;
        }
        SsoCommand::Remove => {
            let question = "Turn single sign-on off, and end its sessions?";
            confirm::prompt(context, Impact::Irreversible, question)?;
            change(&api, "remove_provider", json!({})).await?;
            let result = json!({ "provider": null });
            output::print_result(context, &result, "single sign-on is off")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn fields_of(settings: &ProviderSettings) -> Result<Value> {
    let read = |flag: &str, path: &Path, parse: fn(String) -> Result<String>| {
        let content = tepui_text_file::read(path).map_err(Into::into);
        let message = format!("cannot read --{flag} {}", path.display());
        (content.and_then(parse)).context(FailureKind::Usage.with_message(message))
    };
    let secret = settings.client_secret_file.as_ref().map(|path| {
        read("client_secret_file", path, |it| {
            Ok(tepui_text_file::secret(&it)?.to_owned())
        })
    });
    let ca = settings.issuer_ca_file.as_ref();
    let mut fields = json!({
        "issuer": settings.issuer,
        "client_id": settings.client_id,
        "client_secret": secret.transpose()?,
        "audience": settings.audience,
        "scopes": Vec::from_iter(settings.scopes.iter().flat_map(|it| it.split_whitespace())),
        "name_claim": settings.name_claim,
        "groups_claim": settings.groups_claim,
        "ca": ca.map(|it| read("issuer_ca_file", it, Ok)).transpose()?,
    });
    // Earlier releases refuse the field, even if it is null.
    if let Some(clients) = &settings.clients {
        let names = clients.iter().map(|client| client.trim());
        fields["clients"] = names.filter(|name| !name.is_empty()).collect();
    }
    Ok(fields)
}

/// Describes the clients whose access tokens are accepted.
fn clients_of(provider: &Value) -> String {
    // The masters of earlier releases do not send the field, and check no client.
    if provider["accepts_any_client"] != false {
        return "any; limit them with --clients of `tepui sso set`".to_owned();
    }
    let mut clients = vec![text(provider, "client_id")];
    clients.extend(rows(provider, "clients").iter().filter_map(Value::as_str));
    clients.join(", ")
}

async fn show(context: &Context, api: &Api) -> Result<()> {
    let directory = fetch_directory(api).await?;
    let provider = &directory["provider"];
    let users = rows(&directory, "users").iter();
    let groups = Vec::from_iter(users.filter(|it| text(it, "name").starts_with(GROUP_PREFIX)));
    if context.json || provider.is_null() {
        let result = json!({"provider": provider, "groups": groups});
        let message = "single sign-on is off; turn it on with `tepui sso set`";
        return output::print_result(context, &result, message);
    }
    if directory["enforced"] != true {
        eprintln!("tepui: it works once teams are on; see `tepui auth enable`");
    }
    let scopes = rows(provider, "scopes").iter().filter_map(Value::as_str);
    let groups = groups
        .iter()
        .map(|it| format!("{} ({})", text(it, "name"), grants_of(it)));
    let field = |key| text(provider, key).to_owned();
    Ok(output::print_fields(&[
        ("issuer", field("issuer")),
        ("client ID", field("client_id")),
        ("audience", field("audience")),
        ("clients", clients_of(provider)),
        ("scopes", Vec::from_iter(scopes).join(", ")),
        ("name claim", field("name_claim")),
        ("groups claim", field("groups_claim")),
        ("groups", Vec::from_iter(groups).join(", ")),
    ])?)
}
