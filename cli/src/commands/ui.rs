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
    /// Page to open (default: the overview)
    #[arg(value_parser = ["services", "jobs", "tasks", "agents", "events"])]
    page: Option<String>,
}

/// Prints the URL, and opens it if the session is interactive and has a graphical display.
pub(crate) async fn run(context: &Context, options: UiOptions) -> Result<ExitCode> {
    let overview = get_json(&context.api()?, "overview", &[]).await?;
    // Every master serves the UI. A single address has just responded, and may be the only one that
    // the user can reach. Of several, the leader is known to be up.
    let masters = context.masters();
    let master = match (masters.as_slice(), text(&overview, "leader")) {
        ([master], _) | ([master, ..], "") => master.as_str(),
        (_, leader) => leader,
    };
    let scheme = if context.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let page = match options.page.as_deref() {
        Some(section @ ("services" | "jobs")) => format!("{section}/"),
        page => page.unwrap_or_default().to_owned(),
    };
    let url = format!("{scheme}://{master}/ui/{page}");
    output::print_result(context, &json!({ "url": url }), &url)?;
    if !options.print && !context.json {
        open_in_browser(&url);
    }
    Ok(ExitCode::SUCCESS)
}

/// Opens a URL if the session is interactive and has a graphical display.
pub(crate) fn open_in_browser(url: &str) {
    let is_set = |name| std::env::var_os(name).is_some_and(|it| !it.is_empty());
    let has_display = is_set("DISPLAY") || is_set("WAYLAND_DISPLAY");
    let is_web = url.starts_with("https://") || url.starts_with("http://");
    if is_web && has_display && io::stdout().is_terminal() {
        let quiet = Stdio::null;
        let mut browser = Command::new("xdg-open");
        browser
            .arg(url)
            .stdin(quiet())
            .stdout(quiet())
            .stderr(quiet());
        // If this fails, the user can still open the printed URL.
        let _ = browser.spawn();
    }
}
