//! Member 0: runs the user's command, and is the remote shell of its `mpiexec`.

use super::{
    execute,
    request::{self, FINISH, PING},
    settings, variable,
};
use ring::hmac;
use std::{
    env,
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::ffi::OsStrExt,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

/// The `address:port` of each member's launcher.
const LAUNCHERS_VARIABLE: &str = "TEPUI_MPI_LAUNCHERS";
/// The directory in `/proc` of member 0's launcher.
const PROCESS_VARIABLE: &str = "TEPUI_MPI_PROCESS";

/// How long a member may be unreachable. Its agent may still be pulling the image.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(900);
const NOTICE_DELAY: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the command once all members listen, and ends them if it succeeds.
pub fn run(key: &hmac::Key, dir: &Path, command: &mut Command) -> io::Result<u8> {
    let process = fs::canonicalize("/proc/self")?;
    // Open MPI would split the path of a job's sandbox at its colons.
    settings::configure(command, dir, &process.join("exe"))?;
    broadcast(key, PING)?;
    match execute(command.env(PROCESS_VARIABLE, process)) {
        0 => broadcast(key, FINISH).map(|()| 0),
        status => Ok(status),
    }
}

fn broadcast(key: &hmac::Key, request: u8) -> io::Result<()> {
    let launchers: String = variable(LAUNCHERS_VARIABLE)?;
    for (index, address) in (0..).zip(launchers.split(',')).skip(1) {
        let (started_at, mut notice_after) = (Instant::now(), NOTICE_DELAY);
        while let Err(error) = request::send(key, index, address, &[request]) {
            if started_at.elapsed() > MEMBER_TIMEOUT {
                return Err(error);
            }
            if started_at.elapsed() > notice_after {
                eprintln!("tepui: waiting for {error}");
                notice_after *= 2;
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }
    Ok(())
}

/// Joins `words` into a shell command, as `rsh` does, and runs it in the member named `host`.
/// `kind` is the first byte of the request.
pub fn remote_shell(key: &hmac::Key, kind: u8, host: &OsStr, words: &[OsString]) -> io::Result<u8> {
    let launchers: String = variable(LAUNCHERS_VARIABLE)?;
    let launchers = Vec::from_iter(launchers.split(','));
    let index = (1..launchers.len() as u32).find(|it| *host == *settings::host_name(*it));
    let index = index.ok_or_else(|| {
        io::Error::other(format!(
            "{} is not another member of this gang: run mpiexec without a list of hosts",
            host.display()
        ))
    })?;
    let mut words = words.to_vec();
    settings::use_own_address(&mut words, launchers[0]);
    let mut request = [&[kind], words.join(OsStr::new(" ")).as_bytes()].concat();
    // Only what the user's script has set is sent, so each member keeps its index, GPUs and secrets.
    let initial = fs::read(variable::<String>(PROCESS_VARIABLE)? + "/environ")?;
    let initial = Vec::from_iter(initial.split(|it| *it == 0));
    for (name, value) in env::vars_os() {
        let entry = [name.as_bytes(), b"=", value.as_bytes()].concat();
        if !initial.contains(&entry.as_slice()) {
            request.push(0);
            request.extend(entry);
        }
    }
    request::send(key, index, launchers[index as usize], &request)
}
