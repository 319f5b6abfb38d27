//! Version information for `--version`, and in the Mesos format, which clients parse.

use std::sync::OnceLock;
use tepui_proto::mesos::v1;

/// The Mesos version whose APIs Tepui implements. Clients compare it to determine which features a
/// master supports.
pub const MESOS: &str = "1.12.0";

/// The Tepui version.
pub const TEPUI: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit that the program was built from. Each `main` passes it in, so that a new commit
/// recompiles no library.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit that the program was built from, or `unknown`.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Returns what `--version` prints after the program's name: `VERSION (COMMIT)`.
pub fn with_commit() -> String {
    format!("{TEPUI} ({})", commit())
}

/// Returns the fields of `/version`, which also begin `/state`, as ordered pairs of name and JSON
/// value.
pub fn fields() -> Vec<(&'static str, String)> {
    vec![
        ("version", format!("\"{MESOS}\"")),
        ("git_tag", format!("\"tepui-{TEPUI}\"")),
        ("build_date", "\"2026-01-01 00:00:00\"".to_owned()),
        ("build_time", "1767225600.0".to_owned()),
        ("build_user", "\"tepui\"".to_owned()),
    ]
}

/// Returns the response to GET_VERSION.
pub fn info() -> v1::VersionInfo {
    v1::VersionInfo {
        version: MESOS.to_owned(),
        build_date: Some("2026-01-01 00:00:00".to_owned()),
        build_time: Some(1_767_225_600.0),
        build_user: Some("tepui".to_owned()),
        git_sha: None,
        git_branch: None,
        git_tag: Some(format!("tepui-{TEPUI}")),
    }
}

/// Returns the body of `/version`.
pub fn json() -> String {
    let fields: Vec<String> = fields()
        .into_iter()
        .map(|(name, value)| format!("\"{name}\":{value}"))
        .collect();
    format!("{{{}}}", fields.join(","))
}
