//! Finds the programs of other projects that workloads start, and connects to their HTTP APIs.

use anyhow::{Context as _, Result};
use std::{env, path::PathBuf, time::Duration};

/// Finds a program through the variable with its name in capitals, or else in `PATH`.
pub(super) fn find_program(name: &str) -> Result<PathBuf> {
    let variable = name.to_uppercase();
    if let Some(path) = env::var_os(&variable) {
        let path = Some(PathBuf::from(path)).filter(|it| it.is_file());
        return path.with_context(|| format!("{variable} does not name a file"));
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let found = dirs.map(|it| it.join(name)).find(|it| it.is_file());
    found.with_context(|| format!("{name} is missing: install it, or set {variable} to its path"))
}

/// Returns a client that keeps connections open and gives up on a request after 5 s.
pub(super) fn http_client() -> Result<reqwest::Client> {
    tepui_tls::install_crypto();
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    Ok(builder
        .tcp_nodelay(true)
        .timeout(Duration::from_secs(5))
        .build()?)
}
