//! `tepui ui`: prints the URL of the web UI and opens it in a browser.

use crate::{Context, lists::pages::get_json, output};
use anyhow::Result;
use serde_json::json;
use std::{
    io::{self, IsTerminal},
    process::{Command, ExitCode, Stdio},
};
use tepui_operator_api::text;

/// Options of `tepui ui`.
#[derive(Debug, clap::Args)]
pub(crate) struct UiOptions {
    /// Print the URL without opening a browser
    #[arg(long)]
    print: bool,
}

/// Prints the URL, and opens it if the session is interactive and has a graphical display.
pub(crate) async fn run(context: &Context, options: UiOptions) -> Result<ExitCode> {
    let overview = get_json(&context.api()?, "overview", &[]).await?;
    // Every master serves the UI. Prefer the leader, which is known to be up.
    let first_master = context.masters().into_iter().next().unwrap_or_default();
    let master = match text(&overview, "leader") {
        "" => &first_master,
        leader => leader,
    };
    let scheme = if context.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let url = format!("{scheme}://{master}/ui/");
    output::print_result(context, &json!({ "url": url }), &url)?;
    let is_set = |name| std::env::var_os(name).is_some_and(|it| !it.is_empty());
    let has_display = is_set("DISPLAY") || is_set("WAYLAND_DISPLAY");
    if !options.print && !context.json && has_display && io::stdout().is_terminal() {
        let quiet = Stdio::null;
        let mut browser = Command::new("xdg-open");
        browser
            .arg(&url)
            .stdin(quiet())
            .stdout(quiet())
            .stderr(quiet());
        // If this fails, the user can still open the printed URL.
        let _ = browser.spawn();
    }
    Ok(ExitCode::SUCCESS)
}
