//! `tepui ui`: the address of the web interface, opened where there is a browser.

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

/// Prints it, and opens it for a person who has a screen.
pub(crate) async fn run(context: &Context, options: UiOptions) -> Result<ExitCode> {
    let overview = get_json(&context.api()?, "overview", &[]).await?;
    // Every master has the pages; the one that leads is there now.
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
        // The address is there to be clicked at where that does not work.
        let _ = browser.spawn();
    }
    Ok(ExitCode::SUCCESS)
}
