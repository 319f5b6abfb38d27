//! Startup steps shared by the daemons: logging setup and `--check`.

use crate::{
    flags::StartupInfo,
    http::port_owner,
    observability::logging,
    security::accounts::AuthConfig,
    startup_errors::{StartupErrors, check_readable, check_writable},
};
use std::{
    io::Write as _,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::ExitCode,
};

/// Initializes logging from the flags, and warns about settings that are ignored or look like
/// mistakes.
///
/// # Errors
/// `--log_dir` is not writable.
pub fn init_logging(binary: &str, start: &StartupInfo) -> Result<(), logging::Error> {
    logging::init(binary, &start.common)?;
    if let Some(notice) = ignored_settings_notice(start) {
        tracing::warn!("{notice}");
    }
    for warning in &start.warnings {
        tracing::warn!("{warning}");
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

/// Logs one line for each realm that unauthenticated clients can access at `address`.
pub fn log_unauthenticated_access(accounts: &AuthConfig, address: SocketAddr) {
    for warning in accounts.open_realm_warnings() {
        // On loopback this is expected when trying Tepui out, so it is not a warning.
        if address.ip().is_loopback() {
            tracing::info!(%address, "{warning}")
        } else {
            tracing::warn!(%address, "{warning}")
        }
    }
}

/// Prints the result of `--check`. The exit code indicates whether the daemon would start.
pub fn print_check_report(binary: &str, start: &StartupInfo, errors: &StartupErrors) -> ExitCode {
    let mut output = String::new();
    if let Some(notice) = ignored_settings_notice(start) {
        output = format!("{notice}\n");
    }
    for warning in &start.warnings {
        output.push_str(&format!("warning: {warning}\n"));
    }
    let messages = errors.messages();
    match messages.len() {
        0 => output.push_str(&format!("{binary}: configuration is valid\n")),
        count => {
            let noun = if count == 1 { "error" } else { "errors" };
            output.push_str(&format!("{binary}: {count} configuration {noun}\n"));
            for message in messages {
                output.push_str(&format!("  {message}\n"));
            }
        }
    }
    // The reader may have closed the pipe.
    let _ = std::io::stdout().write_all(output.as_bytes());
    if messages.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Checks that the directory named by `flag` is writable, if the flag is set.
pub fn check_dir(flag: &str, path: Option<&Path>, errors: &mut StartupErrors) {
    if let Some(path) = path {
        errors.check(check_writable(path).map_err(|it| format!("--{flag}: {it}")));
    }
}

/// Checks that the file named by `flag` is readable.
pub fn check_file(flag: &str, path: &Path, errors: &mut StartupErrors) {
    errors.check(check_readable(path).map_err(|it| format!("--{flag}: {it}")));
}

/// Checks that `address` can be bound. Port 0 stands for any free port.
pub fn check_port(flag: &str, address: SocketAddr, errors: &mut StartupErrors) {
    let bound = TcpListener::bind(address)
        .map_err(|error| port_owner::describe_bind_error(address, &error));
    errors.check(bound.map(drop).map_err(|it| format!("--{flag}: {it}")));
}

/// Runs a server to completion on a runtime of its own, with one worker thread for each CPU unless
/// `worker_threads` is set.
pub fn block_on(
    binary: &str,
    worker_threads: Option<usize>,
    server: impl Future<Output = ExitCode>,
) -> ExitCode {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(count) = worker_threads {
        builder.worker_threads(count);
    }
    match builder.enable_all().build() {
        Ok(runtime) => runtime.block_on(server),
        Err(error) => {
            eprintln!("{binary}: cannot start: {error}");
            ExitCode::FAILURE
        }
    }
}

/// A server that is starting. It is boxed so that its code is compiled once, in the server's crate,
/// and not again in every crate that awaits it.
pub type Starting<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Prints a line to standard output, ignoring errors such as a closed pipe.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
