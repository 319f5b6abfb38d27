//! What binaries do with their flags before anything else: logs, and `--check`.

use crate::{
    accounts::Accounts,
    flags::Start,
    logging, port_owner,
    startup_errors::{Problems, can_read, can_write},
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
pub fn log(binary: &str, start: &Start) -> Result<(), logging::Error> {
    logging::start(binary, &start.common)?;
    if let Some(text) = left_out(start) {
        tracing::warn!("{text}");
    }
    Ok(())
}

fn left_out(start: &Start) -> Option<String> {
    let (list, of) = (&start.left_out, start.original);
    let lines: Vec<String> = list.iter().map(|it| format!("\n  {it}")).collect();
    (!list.is_empty()).then(|| {
        let (count, lines) = (list.len(), lines.concat());
        match count {
            1 => format!("1 setting of {of} has no part here and is left out:{lines}"),
            _ => format!("{count} settings of {of} have no part here and are left out:{lines}"),
        }
    })
}

/// Names in the log what is open to everybody who reaches `address`, a line each.
pub fn open_doors(accounts: &Accounts, address: SocketAddr) {
    for open in accounts.open() {
        // On loopback that is as it should be, for a first look.
        match address.ip().is_loopback() {
            true => tracing::info!(%address, "{open}"),
            false => tracing::warn!(%address, "{open}"),
        }
    }
}

/// Prints what `--check` has found; the exit status says whether the binary would start.
pub fn report(binary: &str, start: &Start, wrong: &Problems) -> ExitCode {
    let mut text = String::new();
    if let Some(left_out) = left_out(start) {
        text = format!("{left_out}\n");
    }
    let list = wrong.list();
    match list.len() {
        0 => text.push_str(&format!("{binary} would start\n")),
        count => {
            text.push_str(&format!("{binary} would not start: {count} to be mended\n"));
            for problem in list {
                text.push_str(&format!("  {problem}\n"));
            }
        }
    }
    // Who reads may have gone.
    let _ = std::io::stdout().write_all(text.as_bytes());
    match list.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Looks whether files can be made in the folder of a flag, if it is given.
pub fn folder(flag: &str, path: Option<&Path>, wrong: &mut Problems) {
    if let Some(path) = path {
        wrong.check(can_write(path).map_err(|it| format!("--{flag}: {it}")));
    }
}

/// Looks whether the file of a flag can be read.
pub fn file(flag: &str, path: &Path, wrong: &mut Problems) {
    wrong.check(can_read(path).map_err(|it| format!("--{flag}: {it}")));
}

/// Looks whether an address can be listened on; with port 0 any port will do.
pub fn port(flag: &str, address: SocketAddr, wrong: &mut Problems) {
    let bound = TcpListener::bind(address).map_err(|error| port_owner::explain(address, &error));
    wrong.check(bound.map(drop).map_err(|it| format!("--{flag}: {it}")));
}

/// A line on standard output, if anybody still reads it.
pub fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
