//! What binaries do with their flags before anything else: logs, and `--check`.

use crate::{
    accounts::AuthConfig,
    flags::StartupInfo,
    logging, port_owner,
    startup_errors::{StartupErrors, check_readable, check_writable},
};
use std::{
    io::Write as _,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::ExitCode,
};

/// Starts the log as the flags say, and names the settings of the original that nothing reads.
///
/// # Errors
/// `--log_dir` cannot be written.
pub fn init_logging(binary: &str, start: &StartupInfo) -> Result<(), logging::Error> {
    logging::init(binary, &start.common)?;
    if let Some(notice) = ignored_settings_notice(start) {
        tracing::warn!("{notice}");
    }
    Ok(())
}

fn ignored_settings_notice(start: &StartupInfo) -> Option<String> {
    let (ignored, product) = (&start.ignored, start.upstream_name);
    let lines: Vec<String> = ignored.iter().map(|it| format!("\n  {it}")).collect();
    (!ignored.is_empty()).then(|| {
        let (count, lines) = (ignored.len(), lines.concat());
        match count {
            1 => format!("ignoring 1 {product} setting that does not apply to Tepui:{lines}"),
            _ => format!("ignoring {count} {product} settings that do not apply to Tepui:{lines}"),
        }
    })
}

/// Names in the log what is open to everybody who reaches `address`, a line each.
pub fn log_unauthenticated_access(accounts: &AuthConfig, address: SocketAddr) {
    for warning in accounts.open_realm_warnings() {
        // On loopback that is as it should be, for a first look.
        match address.ip().is_loopback() {
            true => tracing::info!(%address, "{warning}"),
            false => tracing::warn!(%address, "{warning}"),
        }
    }
}

/// Prints what `--check` has found; the exit status says whether the binary would start.
pub fn print_check_report(binary: &str, start: &StartupInfo, errors: &StartupErrors) -> ExitCode {
    let mut output = String::new();
    if let Some(notice) = ignored_settings_notice(start) {
        output = format!("{notice}\n");
    }
    let messages = errors.messages();
    match messages.len() {
        0 => output.push_str(&format!("{binary}: configuration is valid\n")),
        count => {
            output.push_str(&format!("{binary}: {count} configuration error(s)\n"));
            for message in messages {
                output.push_str(&format!("  {message}\n"));
            }
        }
    }
    // Who reads may have gone.
    let _ = std::io::stdout().write_all(output.as_bytes());
    match messages.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Looks whether files can be made in the folder of a flag, if it is given.
pub fn check_dir(flag: &str, path: Option<&Path>, errors: &mut StartupErrors) {
    if let Some(path) = path {
        errors.check(check_writable(path).map_err(|it| format!("--{flag}: {it}")));
    }
}

/// Looks whether the file of a flag can be read.
pub fn check_file(flag: &str, path: &Path, errors: &mut StartupErrors) {
    errors.check(check_readable(path).map_err(|it| format!("--{flag}: {it}")));
}

/// Looks whether an address can be listened on; with port 0 any port will do.
pub fn check_port(flag: &str, address: SocketAddr, errors: &mut StartupErrors) {
    let bound = TcpListener::bind(address)
        .map_err(|error| port_owner::describe_bind_error(address, &error));
    errors.check(bound.map(drop).map_err(|it| format!("--{flag}: {it}")));
}

/// A line on standard output, if anybody still reads it.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
